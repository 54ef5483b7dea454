import { Readable } from 'node:stream';
import type { ClusterNode } from '../../src/config/cluster.ts';
import type { ManagedNode } from '../../src/health/connect/managed-node.ts';
import type { CompleteAgent } from '../../src/machines/agent.ts';
import type { NodeFacts } from '../../src/machines/node-facts.ts';
import { makeNodeFiles, type NodeFile } from '../../src/node-files/node-files.ts';
import type { ApplyContext, ClusterView, Observer } from '../../src/rollout/control-plane/observer.ts';
import type { ReadinessInput } from '../../src/rollout/control-plane/readiness.ts';
import type { ApplyEvent } from '../../src/rollout/events.ts';
import { observedDigest } from '../../src/rollout/plan/plan-document.ts';
import type { FileChange, NodePlan } from '../../src/rollout/plan/types.ts';
import type { RevisionStep, StepExpectations } from '../../src/rollout/step.ts';
import { BootstrapError } from '../../src/util/errors.ts';

export const GOOD: ReadinessInput = {
  kubelet: undefined,
  runtime: undefined,
  startErrors: new Map(),
  pods: [],
  crashes: new Map(),
  mirrors: new Map(),
  lingering: [],
  apiServer: undefined,
  etcd: undefined,
  controllerManager: undefined,
  scheduler: undefined,
  certificates: [],
};

export const lost = (node: string) => new BootstrapError('unreachable', 'the connection broke', { node });

/** A file that the nodes do not have. */
const FILE: NodeFile = {
  path: '/etc/kubernetes/x',
  content: Buffer.from('x'),
  mode: 0o644,
  owner: 'root:root',
  sensitive: false,
  effect: { kind: 'none' },
};

const FACTS: NodeFacts = {
  hostname: 'cp',
  clock: Date.parse('2030-01-01T00:00:00Z'),
  bootId: 'a',
  needsReboot: false,
  kubelet: { active: 'active', enabled: 'enabled' },
  disk: { freeBytes: 1e9, writable: true },
  etcdData: ['/var/lib/etcd'],
  files: new Map(),
  manifests: [],
  revisions: [],
  current: 1,
  index: [],
  transaction: undefined,
  lock: undefined,
  backup: undefined,
  restore: undefined,
  reverted: undefined,
};

export const CHANGE: FileChange = {
  kind: 'change',
  path: '/etc/kubernetes/manifests/etcd.yaml',
  effect: { kind: 'manifest', pod: 'etcd' },
  sensitive: false,
  before: { sha256: 'a', mode: 0o600, owner: 'root:root' },
  after: { sha256: 'b', mode: 0o600, owner: 'root:root' },
  rewritten: true,
  diff: undefined,
  certificates: undefined,
};

const PLAN: Omit<NodePlan, 'node'> = {
  digest: 'd',
  observed: 'o',
  currentRevision: 1,
  recorded: false,
  changes: [CHANGE],
  drift: [],
  strays: [],
  clashes: [],
  kubelet: 'none',
  kubeletWhy: [],
  discardsKubeletCertificate: false,
  pods: [],
  unfinished: undefined,
};

export const planNothing = (node: string): NodePlan => ({ ...PLAN, node, changes: [] });

/** Three simulated control-plane nodes that record all calls and succeed, unless a test overrides a call. */
export function fakeCluster(names: readonly string[] = ['cp1', 'cp2', 'cp3']) {
  const calls: string[] = [];
  const events: ApplyEvent[] = [];
  const facts = new Map<string, Partial<NodeFacts>>();
  /** The last words of a crashed etcd, by node. */
  const etcdLogs = new Map<string, readonly string[]>();
  const interrupted = new AbortController();
  /** Overrides for calls, by `cp1 activate` or `cp1 proofs`. */
  const instead = new Map<string, () => Promise<unknown>>();
  const began = new Map<string, StepExpectations>();

  const act = async <T>(node: string, verb: string, value: T): Promise<T> => {
    calls.push(`${node} ${verb}`);
    const other = await instead.get(`${node} ${verb.split(' ')[0]}`)?.();
    return other === undefined ? value : (other as T);
  };
  const agentOf = (node: string): CompleteAgent => ({
    node,
    facts: () => act(node, 'facts', { ...FACTS, ...facts.get(node) }),
    read: () => act(node, 'read', new Map<string, Buffer>()),
    lock: () => act(node, 'lock', undefined),
    unlock: () => act(node, 'unlock', undefined),
    keepLock: () => act(node, 'keep', undefined),
    stage: () => act(node, 'stage', 2),
    activate: (revision, { confirmSeconds }) =>
      act(node, `activate ${revision} ${confirmSeconds}`, { placed: ['/x'], removed: [] }),
    commit: (revision, how) => act(node, `commit ${revision}${how ? ` ${how}` : ''}`, undefined),
    rollBack: () => act(node, 'revert', { kept: [] }),
    claim: () => act(node, 'claim', undefined),
    forget: (revisions) => act(node, `forget ${revisions.join(' ')}`, undefined),
    kubelet: () => act(node, 'kubelet', 'active'),
    kubeletIdentity: () => act(node, 'kubelet-identity', ''),
    restartKubeletWithout: () => act(node, 'renew-serving', undefined),
    restartPod: () => act(node, 'restart-pod', undefined),
    renewKubelet: () => act(node, 'renew-kubelet', undefined),
    reboot: () => act(node, 'reboot', undefined),
    remains: () => act(node, 'remains', undefined),
    reset: () => act(node, 'reset', { needsReboot: false }),
    pods: () => act(node, 'pods', []),
    runtimePods: () => act(node, 'runtime', { source: 'none', pods: [] } as const),
    ends: () => act(node, 'ends', []),
    images: async () => ({ missing: [], unreachable: new Set(), architecture: 'amd64' }),
    checkRuntime: async () => () => [],
    podCas: async () => () => [],
    pull: () => act(node, 'pull', { missing: new Map() }),
    logs: () => act(node, 'logs', ''),
    containerLogs: () => act(node, 'container-logs', []),
    runtimePlaces: async () => () => [],
    processes: async () => () => [],
    restartProcesses: (pods) => act(node, `restart ${pods.join(' ')}`, []),
    restartRuntime: (unit) => act(node, `restart-runtime ${unit}`, undefined),
    noteRepairs: (failed) => act(node, `note-repairs ${failed.map(({ problem }) => problem).join(' ')}`, undefined),
    startRuntime: (unit) => act(node, `start ${unit}`, undefined),
    resetPodNetwork: () => act(node, 'reset pod network', undefined),
    damage: async () => (word) => (word === 'log' ? (etcdLogs.get(node) ?? []).map((line) => [line]) : []),
    discardMember: () => act(node, 'discard-member', undefined),
    readPart: async () => Buffer.alloc(0),
    removeRoutes: () => act(node, 'remove-routes', undefined),
    beginRestore: () => act(node, 'begin-restore', undefined),
    cancelRestore: () => act(node, 'cancel-restore', undefined),
    giveSnapshot: () => Readable.from([]),
    forgetRollback: () => act(node, 'forget-rollback', undefined),
    noteRollback: () => act(node, 'note-rollback', undefined),
    noteDirectory: () => act(node, 'note-directory', undefined),
    setInstance: () => act(node, 'instance', undefined),
    deleteSnapshots: () => act(node, 'delete-snapshots', undefined),
    keepSnapshot: () => act(node, 'keep-snapshot', undefined),
    uploadOnce: () => act(node, 'upload-once', true),
    leave: () => act(node, 'leave', undefined),
    releaseAddress: () => act(node, 'releaseAddress', undefined),
    takeSnapshot: () => act(node, 'take-snapshot', undefined),
    trySnapshot: () => act(node, 'try-snapshot', { revision: 1, keys: 0 }),
    awaitRestore: () => act(node, 'await-restore', undefined),
    prepareRestore: () => act(node, 'prepare-restore', undefined),
    placeRestored: () => act(node, 'place-restored', undefined),
    apiServer: (what) => act(node, `apiserver ${what}`, undefined),
    moveManifests: () => act(node, 'manifests', undefined),
    endRestore: () => act(node, 'end-restore', undefined),
    backups: async () => [],
    upload: () => act(node, 'upload', undefined),
    open: () => act(node, 'open', undefined),
    opened: () => act(node, 'opened', undefined),
  });
  const controlPlane = names.map(
    (name): ManagedNode => ({
      name,
      nodeName: name,
      node: { name, etcd: { dataDir: '/var/lib/etcd' } } as ClusterNode,
      fileSet: makeNodeFiles(name, [], [FILE]),
      digest: 'd',
      agent: agentOf(name),
      updates: { list: async () => ({ packages: [], warnings: [] }) },
      recheck: async () => new Map(),
      inspect: async () => ({ node: name, lines: new Map(), skew: 0, uncertainty: 0 }),
      monitor: async () => void (await instead.get(`${name} monitor`)?.()),
      probe: async () => undefined,
      kubeletHealth: async () => ({ ok: true, failing: [], seen: 'ok' }),
    }),
  );
  const view: ClusterView = {
    readyApis: new Set(names),
    etcd: {
      answering: new Set(names),
      dead: new Set(),
      healthy: new Set(names),
      leader: undefined,
      versions: new Map(),
      worksAs: undefined,
      members: [],
      mayNotLose: () => [],
      mayNotAdd: () => [],
      mayNotRemove: () => [],
    },
  };
  const observer: Observer = {
    learn: () => {},
    refresh: async () => {},
    asFound: async (controlPlaneNode) => controlPlaneNode,
    begin: async ({ name }, beginning) => {
      began.set(name, beginning);
    },
    cluster: () => act('all', 'cluster', view),
    kubelets: () => act('all', 'kubelets', new Map<string, string>()),
    readiness: ({ name }) => act(name, 'proofs', GOOD),
    watch: () => undefined,
    moveLeader: async () => undefined,
    changeMembers: () => act('all', 'members', undefined),
  };
  const context: ApplyContext = {
    observer,
    onEvent: (event) => events.push(event),
    signal: interrupted.signal,
    readySeconds: 20,
    gateSeconds: 10,
    confirmSeconds: 600,
  };
  const fleet = { controlPlane, nodes: names };
  const stepOf = (name: string, more: Partial<NodePlan> = {}, hasRollbackTarget = true): RevisionStep => {
    const node = controlPlane.find((each) => each.name === name);
    if (!node) throw new Error(name);
    const observed = observedDigest({ ...FACTS, ...facts.get(name) }, node.fileSet);
    return { node, plan: { ...PLAN, node: name, observed, ...more }, revision: 2, hasRollbackTarget, wasActive: true };
  };
  /** The calls that change a node. */
  const changes = () => calls.filter((call) => /^cp\d (?:activate|renew|commit|revert)/.test(call));
  return {
    calls,
    changes,
    events,
    etcdLogs,
    facts,
    instead,
    began,
    interrupted,
    controlPlane,
    view,
    observer,
    context,
    fleet,
    stepOf,
  };
}

/** Fails the given number of times and then succeeds. */
export function failing(times: number, error: Error): () => Promise<undefined> {
  let left = times;
  return async () => {
    left -= 1;
    if (left >= 0) throw error;
    return undefined;
  };
}
