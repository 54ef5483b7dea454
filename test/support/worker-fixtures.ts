import { createHash } from 'node:crypto';
import { Readable } from 'node:stream';
import type { ClusterNode } from '../../src/config/cluster.ts';
import type { WorkerNode } from '../../src/health/connect/managed-node.ts';
import { desiredPods } from '../../src/health/pods/desired.ts';
import type { CompleteAgent } from '../../src/machines/agent.ts';
import type { NodeFacts } from '../../src/machines/node-facts.ts';
import type { RuntimeContainer, RuntimePod, RuntimePods } from '../../src/machines/runtime-pods.ts';
import { makeNodeFiles, type NodeFile, type NodeFiles, nodeFilesDigest } from '../../src/node-files/node-files.ts';
import type { ApplyEvent } from '../../src/rollout/events.ts';
import { planWorkers, type WorkerPlan } from '../../src/rollout/workers/plan.ts';
import type { WorkerContext } from '../../src/rollout/workers/roll-out.ts';
import { BootstrapError } from '../../src/util/errors.ts';
import { bareNode, MANIFESTS, nodeWith } from './plan-fixtures.ts';

const complete = (agent: CompleteAgent) => agent;

export const hex = (text: string): string => createHash('sha256').update(text).digest('hex');

/** `default/web` with an image that represents all contents of a manifest. */
export function webFile(image: string, name = 'web'): NodeFile {
  const digest = hex(image);
  const manifest = `apiVersion: v1
kind: Pod
metadata:
  name: ${name}
  annotations: {bootstrap/inputs-digest: ${hex('')}, bootstrap/manifest-digest: ${digest}}
spec:
  containers:
    - {name: web, image: ${image}}
`;
  return {
    path: `${MANIFESTS}/default_${name}.yaml`,
    content: Buffer.from(manifest),
    mode: 0o600,
    owner: 'root:root',
    sensitive: false,
    effect: { kind: 'manifest', pod: `default/${name}` },
  };
}

export function kubeletFile(text = 'kind: KubeletConfiguration\n'): NodeFile {
  return {
    path: '/var/lib/kubelet/config.yaml',
    content: Buffer.from(text),
    mode: 0o600,
    owner: 'root:root',
    sensitive: false,
    effect: { kind: 'kubelet' },
  };
}

export const kubeconfigFile = (server: string): NodeFile => ({
  path: '/etc/kubernetes/kubelet.conf',
  content: Buffer.from(`clusters:\n- cluster:\n    server: https://${server}\n`),
  mode: 0o600,
  owner: 'root:root',
  sensitive: false,
  effect: { kind: 'kubelet' },
});

export const bundleOf = (node: string, ...files: readonly NodeFile[]): NodeFiles =>
  makeNodeFiles(node, [], [kubeletFile(), ...files]);

interface Transaction {
  readonly to: number;
  readonly fileSet: NodeFiles;
  readonly state: 'placed' | 'placing';
}

/** A simulated worker whose calls succeed and whose kubelet runs its manifests; tests can override that. */
export function fakeHost(name: string, wanted: NodeFiles, current?: NodeFiles) {
  const calls: string[] = [];
  const staged = new Map<number, NodeFiles>(current ? [[1, current]] : []);
  let committed = current;
  let number = current ? 1 : 0;
  let transaction: Transaction | undefined;
  let isKubeletUp = current !== undefined;
  const host = {
    calls,
    /** Called with the name of each call. */
    onCall: (_verb: string): void => undefined,
    /** Overrides for calls. If one returns undefined, the normal call follows. */
    instead: new Map<string, () => Promise<unknown>>(),
    /** Changes to the state that the container runtime reports for a pod; `gone` if it has none. */
    pods: new Map<string, () => Partial<RuntimePod> | 'gone'>(),
    source: 'crictl' as RuntimePods['source'],
    problem: undefined as string | undefined,
    kubeletLog: '',
    /** Unreachable API endpoints, with the reason. */
    cutOff: new Map<string, string>(),
    health: { ok: true, failing: [], seen: 'ok' } as { ok: boolean; failing: string[]; seen: string },
    /** Leaves an unconfirmed revision of an earlier run. */
    leave(fileSet: NodeFiles, state: Transaction['state'] = 'placed') {
      transaction = { to: number + 1, fileSet, state };
      staged.set(number + 1, fileSet);
    },
    /** The current files. */
    placed: (): NodeFiles | undefined => transaction?.fileSet ?? committed,
    revision: (): number => number,
    isUnconfirmed: (): boolean => transaction !== undefined,
  };
  const act = async <T>(verb: string, value: () => T): Promise<T> => {
    calls.push(verb);
    host.onCall(verb);
    const other = await host.instead.get(verb.split(' ')[0] ?? '')?.();
    return other === undefined ? value() : (other as T);
  };
  const facts = (): NodeFacts => {
    const there = host.placed();
    const base = there ? nodeWith(there, number).facts : bareNode().facts;
    const index = committed ? nodeWith(committed, number).facts.index : [];
    return {
      ...base,
      etcdData: [],
      index,
      current: committed ? number : undefined,
      kubelet: { active: isKubeletUp ? 'active' : 'inactive', enabled: isKubeletUp ? 'enabled' : 'disabled' },
      transaction: transaction && {
        state: transaction.state,
        to: transaction.to,
        from: number,
        digest: nodeFilesDigest(transaction.fileSet),
      },
    };
  };
  const runs = (): readonly RuntimePod[] => {
    const there = host.placed();
    if (!there || !isKubeletUp) return [];
    return desiredPods(there).flatMap(({ component, name: called, digest = '', containers }) => {
      const other = host.pods.get(component)?.() ?? {};
      if (other === 'gone') return [];
      const [namespace = '', pod = ''] = called.split('/');
      return [
        {
          namespace,
          name: pod,
          uid: hex(`${called}${digest}`).slice(0, 32),
          configSource: 'file',
          annotations: { 'bootstrap/manifest-digest': digest },
          ready: true,
          containers: containers.map((each) => running(each)),
          ...other,
        },
      ];
    });
  };
  const node: WorkerNode = {
    name,
    nodeName: name,
    node: { name, etcd: { dataDir: '/var/lib/etcd' } } as ClusterNode,
    fileSet: wanted,
    digest: nodeFilesDigest(wanted),
    monitor: async () => {},
    updates: { list: async () => ({ packages: [], warnings: [] }) },
    recheck: async () => new Map(),
    inspect: async () => ({ node: name, lines: new Map(), skew: 0, uncertainty: 0 }),
    probe: async () => undefined,
    // a kubelet that is not active does not respond
    kubeletHealth: async () =>
      (await host.instead.get('kubelet')?.()) === undefined
        ? host.health
        : { ok: false, failing: [], seen: 'connection refused' },
    reachesApi: ({ host: to }) => act(`reaches ${to}`, () => host.cutOff.get(to)),
    agent: complete({
      node: name,
      facts: () => act('facts', facts),
      read: (paths) =>
        act('read', () => {
          const files = host.placed()?.files.filter(({ path }) => paths.includes(path)) ?? [];
          return new Map(files.map(({ path, content }) => [path, content]));
        }),
      lock: () => act('lock', () => undefined),
      unlock: () => act('unlock', () => undefined),
      keepLock: () => act('keep', () => undefined),
      stage: (fileSet) =>
        act('stage', () => {
          staged.set(number + 1, fileSet);
          return number + 1;
        }),
      activate: (revision, { kubelet, later, confirmSeconds }) =>
        act(`activate ${revision} ${kubelet}${later ? '-later' : ''} ${confirmSeconds}`, () => {
          const fileSet = staged.get(revision);
          if (!fileSet) throw new BootstrapError('refused', `${name}: this node has no revision ${revision}`);
          transaction = { to: revision, fileSet, state: 'placed' };
          if (kubelet !== 'none') isKubeletUp = true;
          return { placed: fileSet.files.map(({ path }) => path), removed: [] };
        }),
      commit: (revision) =>
        act(`commit ${revision}`, () => {
          committed = transaction?.fileSet;
          number = revision;
          transaction = undefined;
        }),
      rollBack: () =>
        act('revert', () => {
          transaction = undefined;
          return { kept: [] };
        }),
      claim: () => act('claim', () => undefined),
      forget: () => act('forget', () => undefined),
      kubelet: () => act('kubelet', () => (isKubeletUp ? 'active' : 'inactive')),
      kubeletIdentity: () => act('kubelet-identity', () => ''),
      restartKubeletWithout: () => act('renew-serving', () => undefined),
      restartPod: () => act('restart-pod', () => undefined),
      renewKubelet: () => act('renew-kubelet', () => undefined),
      reboot: () => act('reboot', () => undefined),
      remains: () => act('remains', () => undefined),
      reset: () => act('reset', () => ({ needsReboot: false })),
      pods: () =>
        act('pods', () =>
          runs().map(({ namespace, name: pod, uid, containers }) => ({
            pod: `${namespace}/${pod}`,
            uid,
            restarts: Math.max(0, ...containers.map(({ restarts }) => restarts)),
          })),
        ),
      ends: async () => [],
      images: async () => ({ missing: [], unreachable: new Set(), architecture: 'amd64' }),
      checkRuntime: async () => () => [],
      podCas: async () => () => [],
      pull: async () => ({ missing: new Map() }),
      runtimePods: () =>
        act('runtime', () => ({
          source: host.source,
          pods: host.source === 'none' ? [] : runs(),
          ...(host.problem !== undefined && { problem: host.problem }),
        })),
      logs: (pod) => act(`logs ${pod}`, () => (pod === 'kubelet' ? host.kubeletLog : `${pod} says why`)),
      containerLogs: () => act('container-logs', () => []),
      runtimePlaces: async () => () => [],
      damage: async () => () => [],
      processes: async () => () => [],
      restartProcesses: () => act('restart processes', () => []),
      restartRuntime: () => act('restart runtime', () => undefined),
      noteRepairs: () => act('note repairs', () => undefined),
      startRuntime: () => act('start runtime', () => undefined),
      resetPodNetwork: () => act('reset pod network', () => undefined),
      discardMember: () => act('discard-member', () => undefined),
      readPart: async () => Buffer.alloc(0),
      removeRoutes: () => act('remove-routes', () => undefined),
      beginRestore: () => act('begin-restore', () => undefined),
      cancelRestore: () => act('cancel-restore', () => undefined),
      giveSnapshot: () => Readable.from([]),
      forgetRollback: () => act('forget-rollback', () => undefined),
      noteRollback: () => act('note-rollback', () => undefined),
      noteDirectory: () => act('note-directory', () => undefined),
      setInstance: () => act('instance', () => undefined),
      deleteSnapshots: () => act('delete-snapshots', () => undefined),
      keepSnapshot: () => act('keep-snapshot', () => undefined),
      uploadOnce: () => act('upload-once', () => true),
      leave: () => act('leave', () => undefined),
      releaseAddress: () => act('releaseAddress', () => undefined),
      takeSnapshot: () => act('take-snapshot', () => undefined),
      trySnapshot: () => act('try-snapshot', () => ({ revision: 1, keys: 0 })),
      awaitRestore: () => act('await-restore', () => undefined),
      prepareRestore: () => act('prepare-restore', () => undefined),
      placeRestored: () => act('place-restored', () => undefined),
      apiServer: () => act('apiserver', () => undefined),
      moveManifests: () => act('manifests', () => undefined),
      endRestore: () => act('end-restore', () => undefined),
      backups: async () => [],
      upload: () => act('upload', () => undefined),
      open: () => act('open', () => undefined),
      opened: () => act('opened', () => undefined),
    }),
  };
  return { calls, host, node };
}

export const running = (name: string, more: Partial<RuntimeContainer> = {}): RuntimeContainer => ({
  name,
  id: hex(`${name}${more.restarts ?? 0}`),
  image: 'web',
  state: 'running',
  restarts: 0,
  ...more,
});

/** A rollout on these workers that records its events and all changes in their order. */
export function fakeRun(hosts: readonly ReturnType<typeof fakeHost>[]) {
  const events: ApplyEvent[] = [];
  const controller = new AbortController();
  const context: WorkerContext = {
    onEvent: (event) => events.push(event),
    signal: controller.signal,
    readySeconds: 60,
    bootSeconds: 120,
    confirmSeconds: 600,
    settleMs: 5000,
    who: 'bootstrap apply by ann@desk (process 1)',
    deliver: ({ agent, fileSet, digest }) => agent.stage(fileSet, digest, 'ann@desk'),
    now: () => 0,
  };
  const order: string[] = [];
  for (const { host, node } of hosts) {
    host.onCall = (verb) => {
      if (/^(?:activate|commit|revert)/.test(verb)) order.push(`${node.name} ${verb}`);
    };
  }
  const plan = async (): Promise<readonly WorkerPlan[]> => {
    const planned = await planWorkers(
      hosts.map(({ node }) => node),
      { now: () => Date.UTC(2026, 6, 28, 12) },
    );
    order.length = 0;
    return planned.plans;
  };
  return { events, controller, context, order, plan };
}
