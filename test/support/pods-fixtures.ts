import type { MirrorPod } from '../../src/health/pods/mirror-pod.ts';
import type { DeclaredPod, MirrorsSeen, ObservedPods } from '../../src/health/pods/observe.ts';
import { comparePods } from '../../src/health/pods/state.ts';
import { type ManifestSeen, type NodeState, unreachableNode } from '../../src/health/state/node-state.ts';
import type { RuntimeContainer, RuntimePod, RuntimePods } from '../../src/machines/runtime-pods.ts';
import { manifestFile, parsePodName, podNameOf, stoppedFile } from '../../src/render/static-pods/static-pod.ts';
import { bareNode } from './plan-fixtures.ts';

export const NOW = Date.parse('2026-11-24T12:00:00Z');
const LONG_AGO = '2026-11-24T10:00:00.000Z';
export const JUST_NOW = '2026-11-24T11:59:58.000Z';

/** Digests are 64 hex digits; these differ in their first digit. */
export const digest = (letter: string): string => letter.repeat(64);
export const NEW = digest('a');
export const OLD = digest('b');

const WEB = { namespace: 'default', name: 'static-web' };
export const FILE = manifestFile(WEB);
export const KEPT = stoppedFile(WEB);
export const POLLS = '/etc/kubernetes/static-pods-ca/ca-bundle.crt';
const UID = 'f'.repeat(32);

export function declared(more: Partial<DeclaredPod> = {}): DeclaredPod {
  const { namespace = WEB.namespace, name = WEB.name, via = 'file', isStopped = false } = more;
  const path = isStopped ? stoppedFile({ namespace, name }) : manifestFile({ namespace, name });
  return {
    node: 'cp1',
    namespace,
    name,
    podName: podNameOf(namespace, name),
    via,
    isStopped,
    at: {
      path: 'spec.staticPods[0]',
      origin: { kind: 'file', place: { file: 'cluster.yaml', line: 12, column: 7 } },
    },
    source: 'static-web.yaml',
    manifest: { metadata: { name }, spec: { containers: [{ name: 'web' }] } },
    digest: via === 'http' && isStopped ? undefined : NEW,
    file: via === 'file' ? { path, sha256: 'new' } : undefined,
    ...more,
  };
}

export function container(more: Partial<RuntimeContainer> = {}): RuntimeContainer {
  return { name: 'web', id: 'c0ffee', image: 'nginx', state: 'running', restarts: 0, startedAt: LONG_AGO, ...more };
}

export function runtimePod({
  digest: carried = NEW,
  ...more
}: Partial<RuntimePod> & { digest?: string } = {}): RuntimePod {
  return {
    namespace: WEB.namespace,
    name: 'static-web-cp1',
    uid: UID,
    configSource: 'file',
    annotations: carried ? { 'bootstrap/manifest-digest': carried } : {},
    ready: true,
    createdAt: LONG_AGO,
    containers: [container()],
    ...more,
  };
}

export function manifest(more: Partial<ManifestSeen> = {}): ManifestSeen {
  return { path: FILE, pod: 'default/static-web', digest: NEW, containers: ['web'], ...more };
}

export function mirror(more: Partial<MirrorPod> = {}): MirrorPod {
  return {
    labels: { role: 'myrole' },
    annotations: { 'kubernetes.io/config.mirror': UID },
    ready: true,
    phase: 'Running',
    restarts: 0,
    waitingReason: undefined,
    waitingMessage: undefined,
    lastTermination: undefined,
    startedAt: LONG_AGO,
    configHash: UID,
    isDeleted: false,
    ...more,
  };
}

interface NodeGiven {
  readonly node?: string;
  /** Why it cannot be reached. */
  readonly unreachable?: string;
  readonly kubelet?: string;
  readonly isChanging?: boolean;
  /** What the last revision has left there, and what lies there now: path → SHA-256. */
  readonly index?: ReadonlyMap<string, string>;
  readonly files?: ReadonlyMap<string, string>;
  readonly manifests?: readonly ManifestSeen[];
  readonly runtime?: RuntimePods;
  readonly pods?: readonly RuntimePod[];
  /** Pod → what the kubelet has logged of it, and what it has written itself. */
  readonly kubeletSays?: ReadonlyMap<string, string>;
  readonly podSays?: ReadonlyMap<string, string>;
}

/** By default a node on which the declared pod is in place and runs. */
export function node(given: NodeGiven = {}): NodeState {
  const { node: name = 'cp1', pods = [runtimePod()], isChanging = false, unreachable, kubelet = 'active' } = given;
  const { index = new Map([[FILE, 'new']]), files = new Map([[FILE, 'new']]) } = given;
  const state = { mode: 0o600, owner: 'root:root' };
  const kubeletLines = [...(given.kubeletSays ?? [])].map(([podName, text]) => {
    const { namespace, name: pod } = parsePodName(podName);
    return `E1124 11:59:59.000000       1 pod_workers.go:1] ${JSON.stringify(text)} pod="${namespace}/${pod}-${name}"`;
  });
  if (unreachable !== undefined) return unreachableNode(name, new Error(unreachable));
  return {
    ...unreachableNode(name, ''),
    contact: {
      kind: 'reached',
      clock: { sent: NOW, received: NOW },
      facts: {
        ...bareNode().facts,
        clock: NOW,
        kubelet: { active: kubelet, enabled: 'enabled' },
        index: [...index].map(([path, sha256]) => ({ path, sha256, ...state, effect: 'none' })),
        files: new Map([...files].map(([path, sha256]) => [path, { type: 'file', sha256, ...state }])),
        transaction: isChanging ? { state: 'placed', to: 4, from: 3, digest: 'd' } : undefined,
      },
    },
    manifests: given.manifests ?? [manifest()],
    runtime: given.runtime ?? { source: 'crictl', pods },
    logs: new Map([['kubelet', kubeletLines.join('\n')], ...(given.podSays ?? [])]),
  };
}

export const shown = (...pods: readonly (readonly [string, MirrorPod])[]): MirrorsSeen => ({
  kind: 'seen',
  pods: new Map(pods),
});

export interface Given {
  readonly pods?: readonly DeclaredPod[];
  readonly nodes?: readonly NodeState[];
  readonly mirrors?: MirrorsSeen;
  /** Pod → digest, of cp1. */
  readonly published?: Readonly<Record<string, string>>;
  /** Manifests of the control plane on cp1. */
  readonly others?: readonly string[];
}

export function truth({
  pods = [declared()],
  nodes = [node()],
  mirrors = { kind: 'none' },
  published,
  others = [],
}: Given) {
  const seen: ObservedPods = {
    nodes,
    mirrors,
    published: published && new Map([['cp1', new Map(Object.entries(published))]]),
  };
  const manifests = new Map([
    [
      'cp1',
      new Map([
        ...pods.flatMap(({ file, podName, isStopped }) => (file && !isStopped ? [[file.path, podName] as const] : [])),
        ...others.map((name) => [`/etc/kubernetes/manifests/${name}.yaml`, name] as const),
      ]),
    ],
  ]);
  return comparePods({ declared: pods, manifests }, seen);
}

/** Compares the given pods, and returns the rows and the problems as short texts. */
export function comparisonOf(given: Given) {
  const { rows, problems } = truth(given);
  return {
    rows: rows.map(({ pod, source, run, mirror }) => `${pod} ${source}/${run.state}/${mirror.kind}`),
    problems: problems.map(
      ({ code, component, message }) => `${code}${component === undefined ? ' (node)' : ''}: ${message}`,
    ),
  };
}
