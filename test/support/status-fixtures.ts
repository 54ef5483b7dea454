import type { ServedCertificate, Server } from '../../src/health/certificates/served.ts';
import type { ClusterObservation } from '../../src/health/checks/status/observe.ts';
import type { Health } from '../../src/health/components/component-health.ts';
import type { EtcdMemberView, EtcdView } from '../../src/health/etcd/quorum.ts';
import type { MirrorPod } from '../../src/health/pods/mirror-pod.ts';
import type { ClusterState } from '../../src/health/state/cluster-state.ts';
import { type CertificateSeen, type NodeState, unreachableNode } from '../../src/health/state/node-state.ts';
import type { NodeFacts } from '../../src/machines/node-facts.ts';
import { makeNodeFiles, type NodeFiles, nodeFilesDigest } from '../../src/node-files/node-files.ts';
import type { Certificate } from '../../src/pki/x509/certificate.ts';
import { POD_COMPONENTS, type PodComponent } from '../../src/render/layout.ts';
import { known } from '../../src/util/fact.ts';
import { member } from './member-fixtures.ts';

/** 2026-11-23T12:00:00Z. */
export const NOW = Date.UTC(2026, 10, 23, 12);
export const DAY = 86_400_000;
const HEALTHY: Health = { ok: true, failing: [], seen: 'ok' };
export const REFUSED: Health = { ok: false, failing: [], seen: 'connection refused' };

export function bundleOf(node: string, content = 'a'): NodeFiles {
  const file = { path: '/etc/kubernetes/x', content: Buffer.from(content), mode: 0o600, owner: 'root:root' };
  return makeNodeFiles(node, [], [{ ...file, sensitive: false, effect: { kind: 'none' } }]);
}

export function facts(node: string, change: Partial<NodeFacts> = {}): NodeFacts {
  const digest = nodeFilesDigest(bundleOf(node));
  const revision = { at: '2026-11-20T09:00:00Z', by: 'ann@desk' };
  return {
    hostname: node,
    clock: NOW,
    bootId: 'a',
    needsReboot: false,
    kubelet: { active: 'active', enabled: 'enabled' },
    disk: { freeBytes: 20 * 1024 ** 3, writable: true },
    etcdData: ['/var/lib/etcd'],
    files: new Map(),
    manifests: POD_COMPONENTS.map((component) => `${component}.yaml`),
    revisions: [
      { number: 3, digest: 'old', ...revision },
      { number: 4, digest, ...revision },
    ],
    current: 4,
    index: [],
    transaction: undefined,
    lock: undefined,
    backup: undefined,
    restore: undefined,
    reverted: undefined,
    ...change,
  };
}

export function pod(change: Partial<MirrorPod> = {}): MirrorPod {
  return {
    labels: {},
    annotations: { 'bootstrap/manifest-digest': 'm1' },
    ready: true,
    phase: 'Running',
    restarts: 0,
    waitingReason: undefined,
    waitingMessage: undefined,
    lastTermination: undefined,
    startedAt: '2026-11-20T09:01:00Z',
    configHash: undefined,
    isDeleted: false,
    ...change,
  };
}

/** A pod that crashes again and again. */
export const CRASHING = pod({
  ready: false,
  restarts: 7,
  waitingReason: 'CrashLoopBackOff',
  waitingMessage: 'back-off 5m0s restarting failed container',
  lastTermination: { exitCode: 1, reason: 'Error', message: '' },
  startedAt: undefined,
});

export function certificate(node: string, file: string, days = 364, life = 365): CertificateSeen {
  return {
    path: `/etc/kubernetes/pki/${file}.crt`,
    notAfter: NOW + (days + 0.5) * DAY,
    notBefore: NOW + (days + 0.5 - life) * DAY,
    fingerprint: `${file} ${/ca$/.test(file) ? '' : node} ${days}`,
  };
}

/** What a server shows in place of what is in its file. */
export function served(server: Server, { path, ...seen }: CertificateSeen, port = 6443): ServedCertificate {
  return { server, port, path, certificate: seen as Certificate };
}

export function reached(change: Partial<NodeFacts> = {}, node = 'cp1'): NodeState['contact'] {
  return { kind: 'reached', facts: facts(node, change), clock: { sent: NOW - 20, received: NOW + 20 } };
}

export function nodeOf(node: string, change: Partial<NodeState> = {}): NodeState {
  const each = <T>(value: T) => new Map<PodComponent, T>(POD_COMPONENTS.map((component) => [component, value]));
  return {
    ...unreachableNode(node, ''),
    contact: reached({}, node),
    pods: each(pod()),
    health: {
      kubelet: HEALTHY,
      'kube-apiserver': HEALTHY,
      'kube-controller-manager': HEALTHY,
      'kube-scheduler': HEALTHY,
    },
    manifests: POD_COMPONENTS.map((pod) => ({
      path: `/etc/kubernetes/manifests/${pod}.yaml`,
      pod,
      digest: 'm1',
      containers: [pod],
    })),
    logs: new Map(),
    certificates: [
      certificate(node, 'apiserver'),
      certificate(node, 'etcd/server', 364),
      certificate(node, 'ca', 3649, 3650),
    ],
    served: [],
    drift: [],
    strays: [],
    kubeletVersion: 'v1.36.2',
    ...change,
  };
}

export function etcdOf(members: readonly EtcdMemberView[]): { readonly kind: 'seen'; readonly view: EtcdView } {
  const voters = members.filter(({ voter }) => voter);
  return {
    kind: 'seen',
    view: {
      members,
      needed: Math.floor(voters.length / 2) + 1,
      healthyVoters: voters.filter(({ healthy }) => healthy).length,
      leader: members.find(({ leader }) => leader)?.name,
      disagreements: [],
      deadNodes: [],
      slowNodes: [],
    },
  };
}

export const NAMES = ['cp1', 'cp2', 'cp3'] as const;

/** A cluster of three in which all is well. */
export function wellCluster(change: Partial<ClusterObservation> = {}): ClusterObservation {
  return {
    name: 'prod',
    kubernetesVersion: 'v1.36.2',
    endpoint: 'api.prod.example.com:6443',
    nodes: NAMES.map((name) => nodeOf(name)),
    members: NAMES,
    etcd: etcdOf(NAMES.map((name) => member(name))),
    ...change,
  };
}

/** Changes the observed state of one node. */
export function withNode(name: string, change: Partial<NodeState>, rest: Partial<ClusterObservation> = {}) {
  return wellCluster({ nodes: NAMES.map((each) => nodeOf(each, each === name ? change : {})), ...rest });
}

/** Changes the observed state of one etcd member. */
export function withMember(name: string, change: Partial<EtcdMemberView>): Pick<ClusterObservation, 'etcd'> {
  return { etcd: etcdOf(NAMES.map((each) => member(each, each === name ? change : {}))) };
}

export const BUNDLES = NAMES.map((name) => bundleOf(name));

/** The pods of a node with one of them in another state. */
export function podsWith(component: PodComponent, seen: MirrorPod | undefined): NodeState['pods'] {
  const pods = new Map<PodComponent, MirrorPod>(POD_COMPONENTS.map((each) => [each, pod()]));
  if (seen) pods.set(component, seen);
  else pods.delete(component);
  return pods;
}

export function healthWith(change: NodeState['health']): NodeState['health'] {
  return { ...nodeOf('x').health, ...change };
}

/** A state with these clients, whose machines are this one. */
export const stateOf = (
  nodeClients: ClusterState['nodeClients'],
): Pick<ClusterState, 'nodeClients' | 'readMachine'> => ({
  nodeClients,
  readMachine: async ({ name }) => {
    const now = Date.now();
    return known({ facts: { hostname: name, clock: now } as NodeFacts, clock: { sent: now, received: now } });
  },
});
