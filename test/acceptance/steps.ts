import { copyFileSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { isIP } from 'node:net';
import { join } from 'node:path';
import { parseDocument } from 'yaml';
import { CLIENTS, checksOf, expectSame, problemsOf } from './checks.ts';
import type { Options } from './options.ts';
import { machinesOf, NAME, quickStart } from './readme.ts';
import type { Session } from './session.ts';

export interface Step {
  readonly name: string;
  /** Why it is left out. */
  readonly skipped?: string | false;
  /** @returns what it has seen @throws Error with one line that says what is wrong */
  run(): Promise<string>;
}

const DENY_ALL = {
  apiVersion: 'networking.k8s.io/v1',
  kind: 'NetworkPolicy',
  metadata: { name: 'web' },
  spec: { podSelector: { matchLabels: { app: 'web' } }, policyTypes: ['Ingress'] },
};

/** Overwrites the header of the database, like a power failure can, so that etcd cannot start again. */
const DAMAGE = `pid=$(pidof etcd) && kill -STOP $pid &&
dd if=/dev/zero of=/var/lib/etcd/member/snap/db bs=4k count=2 conv=notrunc,nocreat status=none && kill -KILL $pid`;

/** Each step needs the ones before it. The first one changes nothing. */
export function stepsOf(options: Options, session: Session): readonly Step[] {
  const { from, to, isMinorUpgrade } = options;
  const { dir, shell, ssh, asRoot, bootstrap, kubectl, eventually } = session;
  const machines = machinesOf(options);
  const { onEach, callService, serviceResponds, noCluster, runs, healthy } = checksOf(session, machines);
  const addresses: string[] = [];
  const readme = () => quickStart(options, addresses);
  const create = (object: object) => kubectl(['create', '-f', '-'], JSON.stringify(object));
  const write = (name: string) => kubectl(['create', 'configmap', name]);
  const exists = async (name: string) => (await kubectl(['get', 'configmap', name, '--ignore-not-found'])) !== '';
  const noUpgrade = from === to && '--from and --to are the same';

  async function upgrade(args: readonly string[], version: string): Promise<void> {
    await bootstrap(['upgrade', ...args, '--yes']);
    for (const program of ['kube-apiserver', 'kube-controller-manager', 'kube-scheduler']) await runs(program, version);
    await healthy();
  }

  return [
    {
      name: 'machines',
      async run() {
        const version = await shell('bootstrap --version');
        await shell('kubectl version --client');
        await noCluster('already has a cluster');
        const systems = new Set<string>();
        await onEach(async (machine) => {
          // HOST can be a name, or the public address of a machine behind NAT
          const [, , address = ''] = (await ssh(machine, 'printenv SSH_CONNECTION')).split(' ');
          if (!isIP(address)) throw new Error(`${machine.host}: SSH_CONNECTION does not contain its address`);
          addresses.push(address);
          systems.add(await asRoot(machine, '. /etc/os-release; echo "$PRETTY_NAME ($(uname -m))"'));
        });
        return `${[...systems].join(', ')}; ${version}`;
      },
    },
    {
      name: 'quick start',
      async run() {
        mkdirSync(join(dir, NAME), { mode: 0o700 });
        if (options.sshConfig) copyFileSync(options.sshConfig, join(dir, NAME, 'ssh_config'));
        const { init, apply, deploy } = readme();
        for (const command of [init, apply, deploy]) await shell(command);
        for (const program of ['kube-apiserver', 'kubelet']) await runs(program, from);
        const runtime = 'jsonpath={.status.nodeInfo.containerRuntimeVersion}';
        return `Kubernetes ${from}, ${await kubectl(['get', 'node', 'cp1', '-o', runtime])}`;
      },
    },
    {
      name: 'Service',
      async run() {
        await create(CLIENTS);
        await healthy();
        return 'responds at its name to a pod on each node';
      },
    },
    {
      name: 'changed flag',
      async run() {
        const [flag, value] = ['service-node-port-range', '29000-32767'];
        const file = join(dir, NAME, 'cluster.yaml');
        const cluster = parseDocument(readFileSync(file, 'utf8'));
        cluster.setIn(['spec', 'apiServer', 'extraArgs', flag], value);
        writeFileSync(file, cluster.toString());
        await bootstrap(['plan'], { status: [2] });
        await bootstrap(['apply', '--yes']);
        await onEach(async (machine) => {
          const script = `tr '\\0' '\\n' </proc/$(pidof -s kube-apiserver)/cmdline | sed -n 's/^--${flag}=//p'`;
          expectSame(`--${flag} of kube-apiserver on ${machine.name}`, await asRoot(machine, script), value);
        });
        await healthy();
        await kubectl(['create', 'service', 'nodeport', 'low', '--tcp=80', '--node-port=29000', '--dry-run=server']);
        await bootstrap(['plan']);
        return `all API servers run with --${flag}`;
      },
    },
    {
      name: 'upgrade',
      skipped: noUpgrade,
      async run() {
        await upgrade(['--to', to], to);
        await write('upgraded');
        return `the control plane runs ${to}`;
      },
    },
    {
      name: 'undo',
      skipped: noUpgrade,
      async run() {
        // a new patch has neither --undo nor --finish
        await upgrade(isMinorUpgrade ? ['--undo'] : ['--to', from], from);
        if (!(await exists('upgraded'))) throw new Error(`the ConfigMap that was created with ${to} is lost`);
        return `the control plane runs ${from}, with all data`;
      },
    },
    {
      name: 'finished upgrade',
      skipped: noUpgrade,
      async run() {
        await upgrade(['--to', to], to);
        if (isMinorUpgrade) await upgrade(['--finish'], to);
        await runs('kubelet', to);
        return `the control plane and the kubelets run ${to}`;
      },
    },
    {
      name: 'restore',
      async run() {
        await write('before-snapshot');
        await bootstrap(['etcd', 'snapshot', '--out', 'snapshot.db']);
        await write('after-snapshot');
        await onEach((machine) => asRoot(machine, DAMAGE));
        await eventually('`bootstrap status` reports three damaged etcd members', async () => {
          const damaged = (await problemsOf(bootstrap)).filter(({ code }) => code === 'etcd-damaged');
          expectSame('their number', `${damaged.length}`, '3');
        });
        await bootstrap(['recover', '--from', 'snapshot.db', '--yes']);
        await healthy();
        if (!(await exists('before-snapshot'))) throw new Error('a ConfigMap from before the snapshot is lost');
        if (await exists('after-snapshot')) throw new Error('a ConfigMap from after the snapshot still exists');
        return 'with etcd down on all nodes; the data is that of the snapshot';
      },
    },
    {
      name: 'reboot',
      async run() {
        for (const machine of machines.slice(0, 1)) {
          const bootId = () => ssh(machine, 'cat /proc/sys/kernel/random/boot_id');
          const before = await bootId();
          await bootstrap(['nodes', 'reboot', machine.name, '--yes']);
          if ((await bootId()) === before) throw new Error(`${machine.name} has not rebooted`);
        }
        await healthy();
        return 'cp1 is ready again, and the Service responds';
      },
    },
    {
      name: 'NetworkPolicy',
      skipped: !options.networkPolicy && 'needs --network-policy',
      async run() {
        await create(DENY_ALL);
        await eventually('the NetworkPolicy blocks the Service', () =>
          onEach(async (machine) => {
            const page = await callService(machine);
            if (page.includes('Welcome to nginx')) throw new Error(`it still responds to the pod on ${machine.name}`);
          }),
        );
        const ingress = [{ from: [{ podSelector: CLIENTS.spec.selector }] }];
        await kubectl(['patch', 'networkpolicy', 'web', '--type=merge', '-p', JSON.stringify({ spec: { ingress } })]);
        await serviceResponds();
        await kubectl(['delete', 'networkpolicy', 'web']);
        return 'blocks the pods, and then allows them';
      },
    },
    {
      name: 'reset',
      skipped: options.keep && '--keep',
      async run() {
        await shell(readme().reset);
        await noCluster('still has parts of the cluster');
        return 'no machine has files or processes of the cluster';
      },
    },
  ];
}
