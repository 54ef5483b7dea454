import { expect, test } from 'vitest';
import { modeOf } from '../../../src/rollout/plan/mode.ts';
import type { NodeSituation } from '../../../src/rollout/plan/order.ts';
import type { Mode, NodePlan } from '../../../src/rollout/plan/types.ts';
import { BootstrapError } from '../../../src/util/errors.ts';
import { printed } from '../../support/printed.ts';

/**
 * A cluster is written as the traits of cp1, cp2 and so on, with commas between the nodes. A node without traits has etcd data, a
 * confirmed revision, valid certificates and nothing to change. Its member does not respond, but may be running.
 */
const parse = (cluster: string) =>
  cluster
    .split(',')
    .map((traits, i) => ({ node: `cp${i + 1}`, is: (trait: string) => traits.split(' ').includes(trait) }));

type Node = ReturnType<typeof parse>[number];

function situationOf({ node, is }: Node): NodeSituation {
  const change = (['placing', 'placed'] as const).find(is);
  const restore = (['awaited', 'prepared', 'mixed'] as const).find(is);
  const revision = (number: number, by: string) => ({ number, by, digest: '', at: '' });
  return {
    node,
    facts: {
      kubelet: { active: 'active', enabled: 'enabled' },
      etcdData: is('empty') ? [] : ['/var/lib/etcd'],
      revisions: is('new') ? [] : [revision(1, 'ann@desk'), revision(2, is('user-data') ? 'user-data' : 'ann@desk')],
      current: is('new') ? undefined : 2,
      transaction: change && { state: change, from: 2, to: 3, digest: 'placed' },
      restore: restore && { state: restore, sha256: '', time: '' },
    },
    expired: {
      certificates: [],
      etcd: is('expired'),
      kubelet: undefined,
      wanted: is('unrenewed') ? ['/etc/kubernetes/pki/etcd/server.crt'] : [],
      ...(is('ca') && { authorities: ['etcd'] }),
    },
  };
}

function planOf({ node, is }: Node): NodePlan {
  const plan: Partial<NodePlan> = {
    node,
    digest: is('edited') ? 'edited' : 'placed',
    recorded: !is('edited'),
    changes: [],
    pods: is('restarts') ? [{ pod: 'etcd', kind: 'restart', why: [] }] : [],
  };
  return plan as NodePlan;
}

interface Options {
  readonly isExternal?: boolean;
  readonly needsRecovery?: boolean;
  readonly createsNewEtcd?: boolean;
  readonly joining?: ReadonlySet<string>;
}

function decide(cluster: string, options: Options = {}): string {
  const nodes = parse(cluster);
  const named = (...traits: string[]) => new Set(nodes.filter(({ is }) => traits.some(is)).map(({ node }) => node));
  const etcd = {
    answering: named('healthy', 'responds'),
    healthy: named('healthy'),
    dead: named('dead'),
    leader: undefined,
    old: named('old'),
    ...(named('stuck').size > 0 && { stuck: named('stuck') }),
    ...(named('slow').size > 0 && { slow: [...named('slow')] }),
  };
  const situation = {
    ...options,
    nodes: nodes.map(situationOf),
    etcd: options.isExternal ? undefined : etcd,
    readyApis: named('api'),
  };

  try {
    return modeOf(situation, nodes.map(planOf), options);
  } catch (error) {
    if (error instanceof BootstrapError && error.code === 'refused') return `${error.message}; ${error.hint}`;
    throw error;
  }
}

const SILENT = /^no etcd member responds/;

test.each<[string, string, Mode | RegExp, Options?]>([
  ['an external etcd and a ready API', 'empty api, empty', 'rolling', { isExternal: true }],
  ['an external etcd and a stopped API', 'empty, empty new', 'cold-start', { isExternal: true }],
  ['an external etcd and new machines', 'empty new, empty new', 'first-boot', { isExternal: true }],

  ['new machines', 'empty new, empty new, empty new', 'first-boot'],
  ['machines that have only run their user-data', 'empty user-data', 'first-boot'],
  ['data that is lost everywhere', 'empty, empty new, empty', /^etcd has run on cp1, cp3, but.*disk is mounted/],
  ['lost data during a recovery', 'empty, empty, empty', 'first-boot', { createsNewEtcd: true }],
  ['an interrupted restore', 'healthy, mixed, healthy', /^an etcd restore was interrupted on cp2; run/],
  ['a restore that was only prepared', 'prepared dead', 'cold-start'],
  ['members that await a snapshot', 'awaited, empty, empty', 'first-boot'],
  ['a quorum that awaits a snapshot', 'awaited healthy', 'rolling'],
  ['other data next to members that await a snapshot', 'awaited dead, dead, dead', 'cold-start'],
  ['an interrupted first boot', 'new placed responds, new empty, new empty', 'first-boot'],
  ['a first boot that was rolled back', 'new dead, new empty, new empty', 'first-boot'],
  ['a first boot that has a quorum', 'new placed healthy, new placed healthy, new empty', 'rolling'],
  ['an election in a kubeadm cluster', 'new responds, new responds, new dead', 'rolling'],

  ['a healthy cluster', 'healthy, healthy, healthy', 'rolling'],
  ['one member that responds', 'responds restarts, dead, dead', 'rolling'],
  ['a joining member', 'healthy, healthy, empty new', 'rolling', { joining: new Set(['cp3']) }],
  [
    'a member without data',
    'healthy, healthy, empty',
    /^cp3 has no etcd data, unlike cp1, cp2 \(members that respond: cp1, cp2\).*can join/,
  ],
  [
    'a majority without data',
    'dead, empty, empty',
    /^cp2, cp3 have no etcd data.*no member responds.*bootstrap recover/,
    { needsRecovery: true },
  ],

  ['an expired minority', 'healthy, healthy, expired', 'rolling'],
  ['an expired majority that is still connected', 'healthy, healthy expired, healthy expired', 'renewal'],
  ['an expired member and a stopped one', 'healthy, dead, expired', 'renewal'],
  ['expired certificates in the cluster directory', 'expired, expired unrenewed, expired', /cluster directory: cp2/],
  ['an expired etcd CA', 'responds, expired ca restarts, expired ca', 'cold-start'],
  ['expired certificates and other changes', 'dead, expired ca restarts, expired', /would change too: cp2: etcd/],
  ['expired certificates and other changes while nothing runs', 'dead expired restarts', 'cold-start'],

  ['a single member with a removed CA', 'old restarts', 'cold-start'],
  ['a minority with a removed CA', 'healthy, old restarts, healthy', 'rolling'],
  ['a majority with a removed CA', 'old restarts, dead, old restarts', /other data than cp2.*--node cp1 --node cp3/],
  ['only members with a removed CA', 'old restarts, old restarts, old restarts', 'cold-start'],
  ['members with a removed CA that would keep it', 'old restarts, old, old', /apply` for all control-plane nodes/],

  ['stopped members', 'dead edited, dead new, dead', 'cold-start'],
  ['stuck members', 'stuck, stuck, dead', 'cold-start'],
  ['stuck members and new files', 'stuck, stuck edited, dead', SILENT],
  ['a member that may be running', 'stuck, , dead', /may still run on cp1, cp2, so.*bootstrap status/],
  ['slow members', 'slow, , slow', /^etcd on cp1, cp3 is slow.*BOOTSTRAP_TIMEOUT_FACTOR/],
  ['a renewal that has installed its files', 'placed, , ', 'renewal'],
  ['a renewal that has installed only some files', 'placing, , ', SILENT],
  ['installed files on a new node', 'new placed, , ', SILENT],
  ['installed files of a different plan', 'placed, placed edited, ', SILENT],
  ['installed files and a restart', 'placed, restarts, ', SILENT],
])('the rollout mode for %s', (...[, cluster, expected, options]) => {
  const mode = decide(cluster, options);
  if (expected instanceof RegExp) expect(printed(mode)).toMatch(expected);
  else expect(mode).toBe(expected);
});
