import { expect } from 'vitest';
import { parse } from 'yaml';
import { blocksOf } from '../../support/manual.ts';
import { bootstrap } from '../support/bootstrap.ts';
import { shelveAge } from '../support/bucket.ts';
import { whyCiliumIsMissing, withCilium } from '../support/cilium.ts';
import { ENDPOINT, edit, must, NAMES, sshToRig } from '../support/cluster.ts';
import { bootWith, OUT } from '../support/first-boot.ts';
import { etcdMembers } from '../support/kube.ts';
import { VERSION } from '../support/places.ts';
import { commandsIn, forRig } from '../support/quick-start.ts';
import { rig } from '../support/rig.ts';
import { finishChecklist, followChecklist, stopBucket } from './checklist.ts';
import { ETCD_HOSTS, externalEtcdOptions, startExternalEtcd } from './external-etcd.ts';
import type { Family } from './traffic.ts';

export interface Kind {
  readonly name: string;
  readonly families: readonly Family[];
  /** The value of `RIG_IPV6` for its hosts. */
  readonly ipv6?: 'only' | 'dual';
  readonly enforcesPolicies?: true;
  /** The machines of an external etcd. */
  readonly etcdHosts?: readonly string[];
  /** The reason to skip a kind whose optional programs are missing. */
  whySkipped?(): string | undefined;
  /** Starts the hosts, and creates the cluster from an empty directory. */
  create(): Promise<unknown>;
  /** Prepares a new machine. */
  prepare?(host: string): Promise<unknown>;
  /** Stops what `create` has started besides the hosts. */
  stop?(): void;
  /** Steps of only this kind, which follow the creation. */
  readonly ownSteps?: Readonly<Record<string, () => Promise<unknown>>>;
}

/** Such as `cp1=10.99.0.11,fd99::11`. */
export function nodeArgument(name: string, families: readonly Family[]): string {
  const number = (name.startsWith('cp') ? 10 : 100) + Number(name.at(-1));
  return `${name}=${families.map((family) => (family === 'IPv4' ? `10.99.0.${number}` : `fd99::${number}`))}`;
}

/** `init` chooses the ranges of pods and Services. */
async function init(nodes: readonly string[], families: readonly Family[], options: string): Promise<void> {
  must(
    await bootstrap(
      'init',
      ...nodes.flatMap((name) => ['--node', nodeArgument(name, families)]),
      ...options.split(' '),
      ...['--kubernetes-version', VERSION],
    ),
  );
  edit({
    'spec.ssh': sshToRig(),
    'spec.kubelet.config.failCgroupV1': false,
    'spec.proxy.config.conntrack.maxPerCore': 0,
  });
}

const apply = async (...options: readonly string[]) => must(await bootstrap('apply', '--yes', ...options));

async function grow(): Promise<void> {
  const page = 'docs/guides/nodes.md';
  const example = blocksOf(page, 'yaml').find((block) => block.includes('profiles: [ha]'));
  const { profiles, ...settings } = parse(forRig(example ?? '')).spec;
  edit({ 'spec.profiles': [...profiles, 'small'] });
  for (const [field, value] of Object.entries(settings)) edit({ [`spec.${field}`]: value });

  const [command = ''] = commandsIn(page, 'Grow from one node to three');
  must(await bootstrap(...forRig(command).split(' ').slice(1), '--yes'));
  expect((await etcdMembers()).healthy).toBe(3);
}

export const KINDS: readonly Kind[] = [
  {
    name: 'the production checklist, with kube-vip',
    families: ['IPv4'],
    enforcesPolicies: true,
    create: followChecklist,
    ownSteps: { 'passes the rest of the checklist': finishChecklist },
    prepare: shelveAge,
    stop: stopBucket,
  },
  {
    name: 'IPv6 only, with HAProxy and keepalived',
    families: ['IPv6'],
    ipv6: 'only',
    async create() {
      await rig('up', '3');
      await init(NAMES, this.families, '--profile ha --endpoint fd99::20 --load-balancer haproxy-keepalived');
      await apply();
    },
  },
  {
    name: 'dual stack from user-data, with the local load balancer and nftables',
    families: ['IPv4', 'IPv6'],
    ipv6: 'dual',
    enforcesPolicies: true,
    async create() {
      await init(NAMES, this.families, '--profile ha --load-balancer local');
      edit({ 'spec.proxy.config.mode': 'nftables', 'spec.networking.networkPolicy': true });
      must(await bootstrap('user-data', '--provider', 'nocloud', '--out', OUT));
      await bootWith(NAMES);
      await apply('--objects');
    },
  },
  {
    name: 'external etcd, with an external load balancer and RSA keys',
    families: ['IPv4'],
    etcdHosts: ETCD_HOSTS,
    async create() {
      await rig('up', '2');
      await startExternalEtcd();
      const settings = `--set spec.pki.algorithm=RSA-2048 ${externalEtcdOptions()}`;
      await init(['cp1', 'cp2'], this.families, `--profile ha-external-etcd --endpoint ${ENDPOINT} ${settings}`);
      edit({ 'spec.loadBalancer.shutdownDelay': '6s' });
      await apply();
    },
  },
  {
    name: 'one small node that grows to three',
    families: ['IPv4'],
    async create() {
      await rig('up', '3');
      await init(['cp1'], this.families, '--profile single,small');
      await apply();
    },
    ownSteps: { 'grows as the guide says': grow },
  },
  {
    name: 'Cilium instead of kube-proxy',
    families: ['IPv4'],
    enforcesPolicies: true,
    whySkipped: whyCiliumIsMissing,
    async create() {
      await rig('up', '3');
      await init(NAMES, this.families, `--profile ha --endpoint ${ENDPOINT}`);
      edit({ 'spec.loadBalancer.shutdownDelay': '6s', 'spec.proxy': { disabled: true }, ...withCilium() });
      await apply();
    },
  },
];
