/** Reads everything that health checks need to know about one node into a `NodeState`. The caller selects the parts. */

import type { ApiClient } from '../../clients/api-client.ts';
import { readManifest } from '../../kubernetes/api/manifest.ts';
import type { Node } from '../../kubernetes/api/objects.ts';
import type { NodeFacts } from '../../machines/node-facts.ts';
import type { Records } from '../../machines/node-script.ts';
import type { PreflightQuestions } from '../../machines/preflight.ts';
import { REVISIONS } from '../../machines/revisions.ts';
import type { RuntimePods } from '../../machines/runtime-pods.ts';
import type { NodeFiles } from '../../node-files/node-files.ts';
import { type Certificate, certificatesIn } from '../../pki/x509/certificate.ts';
import { MANIFESTS, POD_COMPONENTS, PORTS, type PodComponent } from '../../render/layout.ts';
import { nameOnNode } from '../../render/static-pods/static-pod.ts';
import { BootstrapError, errorTextOn, isTimeout } from '../../util/errors.ts';
import { requireFact, toFact } from '../../util/fact.ts';
import { below } from '../../util/json.ts';
import { oneLine } from '../../util/text.ts';
import { KUBELET_OWN } from '../certificates/inventory.ts';
import { LOOPBACK_NAME } from '../certificates/loopback.ts';
import { type ServedCertificate, servedToClients } from '../certificates/served.ts';
import { type Drift, findUnwantedDrift, unmanagedManifests } from '../checks/drift.ts';
import { keepsExiting } from '../checks/work/kubelet.ts';
import type { Health } from '../components/component-health.ts';
import type { ManagedNode } from '../connect/managed-node.ts';
import { COMPONENTS_WITH_HEALTH, type NodeClient } from '../connect/node-client.ts';
import { type Containers, isBalancer, NO_CONTAINERS, readContainers } from '../pods/containers.ts';
import { desiredPods, kubeletHealthPort } from '../pods/desired.ts';
import { type ManifestPod, manifestPod } from '../pods/manifest.ts';
import { type MirrorPod, mirrorPods } from '../pods/mirror-pod.ts';
import { hasOwnLog, KUBELET_LINES, podStartErrors } from '../pods/problems.ts';
import { judgePod } from '../pods/verdict.ts';
import { judgeKubelet, type KubeletVerdict } from '../readiness/kubelet.ts';
import { type ClusterState, type MachineFacts, readMachineFacts } from './cluster-state.ts';
import { findNode, readLease } from './node-objects.ts';

/** All components of a control-plane node, in the order in which they are shown. */
export type NodeComponent = 'kubelet' | PodComponent;

/** The observed state of a node. Parts that were not requested are empty or undefined. */
export interface NodeState {
  readonly node: string;
  /** A worker: its only component is the kubelet. */
  readonly isWorker?: boolean;
  readonly contact: Contact;
  /** The contents of requested files that exist. */
  readonly contents: ReadonlyMap<string, Buffer>;
  /** The manifests among them, in the order in which the kubelet reads them. */
  readonly manifests: readonly ManifestSeen[];
  /** Certificates that the kubelet requested itself, as PEM; '' if there are none. */
  readonly kubeletIdentity: string;
  readonly runtime: RuntimePods | undefined;
  /** Mirror pods of the control plane by component; undefined if no API server responds. */
  readonly pods: ReadonlyMap<PodComponent, MirrorPod> | undefined;
  /** The API server's response to mirror pods of the control plane that it rejects. Only `status` reads it. */
  readonly rejectedMirrors?: ReadonlyMap<PodComponent, string>;
  /** The results of the health endpoints that were checked. */
  readonly health: Readonly<Partial<Record<Exclude<NodeComponent, 'etcd'>, Health>>>;
  /** The last log lines of unhealthy pods and the kubelet, by component. */
  readonly logs: ReadonlyMap<string, string>;
  /** Why unhealthy pods do not start, according to the container runtime, by pod. */
  readonly startErrors: ReadonlyMap<string, string>;
  /** Certificates in the requested files, and the kubelet's own. */
  readonly certificates: readonly CertificateSeen[];
  /** Certificates presented in TLS handshakes. */
  readonly served: readonly ServedCertificate[];
  /** The certificate that its API server has generated at startup for its requests to itself (`LOOPBACK_NAME`). */
  readonly loopback?: Certificate | undefined;
  readonly drift: readonly Drift[];
  /** Files in the manifests directory that bootstrap does not manage. */
  readonly strays: readonly string[];
  /** The version in the Node object, such as `v1.36.2`; undefined if it could not be read. */
  readonly kubeletVersion: string | undefined;
  /** Its Node object; undefined if it could not be read. */
  readonly object: Node | 'missing' | undefined;
  /** Whether its kubelet reports; undefined if no API server responds. */
  readonly heartbeat?: KubeletVerdict | undefined;
  readonly containers: Containers;
  /** The report of `preflight.sh recheck`, and of `diagnose` if something is unhealthy. */
  readonly machine: Records;
}

type Contact =
  | Reached
  | {
      readonly kind: 'unreachable';
      readonly why: string;
      readonly hint?: string | undefined;
      readonly timedOut: boolean;
    }
  // the node was only checked through the API
  | { readonly kind: 'api'; readonly isKnown: boolean };

interface Reached extends MachineFacts {
  readonly kind: 'reached';
}

export interface ReachedNode extends NodeState {
  readonly contact: Reached;
}

export function isReached(state: NodeState): state is ReachedNode {
  return state.contact.kind === 'reached';
}

export interface ManifestSeen extends ManifestPod {
  readonly path: string;
}

export interface CertificateSeen extends Pick<Certificate, 'notBefore' | 'notAfter' | 'fingerprint'> {
  readonly path: string;
  /** The node renews this certificate itself (spec.pki.extendOnNodes). */
  readonly isExtendable?: boolean;
}

export interface NodeParts {
  /** Shares the facts of the machine with other checks. */
  readonly state?: ClusterState | undefined;
  /** Without `state`: files to check, in addition to those of its file set and its current revision. */
  readonly paths?: readonly string[];
  /** Files whose contents to read, depending on the facts; must not contain secrets. */
  readonly contents?: (facts: NodeFacts) => readonly string[];
  /** The certificate of the kubelet, and those that the processes serve. */
  readonly identity?: boolean;
  readonly runtime?: boolean;
  /** Check the processes, also through the API. */
  readonly processes?: Processes;
}

interface Processes {
  /** Undefined for a worker. */
  readonly nodeClient: NodeClient | undefined;
  /** Undefined if no API server responds. */
  readonly api: ApiClient | undefined;
  readonly questions: PreflightQuestions;
}

/**
 * Reads the state of a node.
 * @throws BootstrapError if it cannot be read
 */
export async function readNodeState(node: ManagedNode, parts: NodeParts = {}): Promise<ReachedNode> {
  const { fileSet, name } = node;
  // Not awaited here, so that it runs in parallel with the following reads.
  const pendingReport = parts.processes && readMachineReport(node, parts.processes);
  const machine = parts.state
    ? requireFact(await parts.state.readMachine(node))
    : await readMachineFacts(node, parts.paths);
  const { facts } = machine;

  const paths = [...new Set(parts.contents?.(facts))];
  const { nodeClient } = parts.processes ?? {};
  const [served, loopback, runtime, { contents, kubeletIdentity }, processes] = await Promise.all([
    nodeClient && parts.identity ? servedToClients(fileSet, nodeClient) : [],
    parts.identity ? nodeClient?.certificate('kube-apiserver', undefined, LOOPBACK_NAME) : undefined,
    parts.runtime ? runtimeOf(node) : undefined,
    readFiles(node, paths, parts),
    parts.processes && pendingReport ? checkProcesses(node, facts, parts.processes, pendingReport) : undefined,
  ]);

  const manifests = manifestsIn(contents);
  // no process uses files in stored revisions
  const used = [...contents].filter(([path]) => !path.startsWith(`${REVISIONS}/`));
  const state: ReachedNode = {
    ...NOTHING_SEEN,
    node: name,
    contact: { kind: 'reached', ...machine },
    contents,
    manifests,
    kubeletIdentity,
    runtime,
    served,
    loopback: typeof loopback?.certificate === 'string' ? undefined : loopback?.certificate,
    certificates: certificatesSeen(new Map([...used, [KUBELET_OWN, Buffer.from(kubeletIdentity)]])),
    drift: findUnwantedDrift(fileSet, facts),
    strays: unmanagedManifests(fileSet, facts),
    ...processes?.state,
  };
  if (!processes || !runtime) return state;

  return { ...state, ...(await explainUnhealthyPods(node, processes, manifests, runtime)) };
}

/** The reads run one after the other, because each further script in parallel would need its own root shell. */
async function readFiles({ agent }: ManagedNode, paths: readonly string[], { identity }: NodeParts) {
  const contents = paths.length ? await agent.read(paths) : new Map<string, Buffer>();
  const kubeletIdentity = identity ? await agent.kubeletIdentity() : '';
  return { contents, kubeletIdentity };
}

function manifestsIn(contents: ReadonlyMap<string, Buffer>): readonly ManifestSeen[] {
  return [...contents]
    .filter(([path]) => path.startsWith(`${MANIFESTS}/`))
    .map(([path, content]): ManifestSeen => {
      const manifest = readManifest(content);
      return { path, ...manifestPod(below(manifest, 'kind') === 'Pod' ? manifest : undefined) };
    })
    .sort((a, b) => (a.path < b.path ? -1 : 1));
}

export const NOTHING_SEEN = {
  contents: new Map(),
  manifests: [],
  kubeletIdentity: '',
  runtime: undefined,
  pods: undefined,
  health: {},
  logs: new Map(),
  startErrors: new Map(),
  certificates: [],
  served: [],
  drift: [],
  strays: [],
  kubeletVersion: undefined,
  object: undefined,
  containers: NO_CONTAINERS,
  machine: new Map(),
} as const;

export interface NodesReached {
  readonly reached: readonly ManagedNode[];
  readonly unreachable: ReadonlyMap<string, BootstrapError>;
  readonly signal: AbortSignal;
}

/**
 * Reads several nodes in parallel. Errors are returned in the state of the node.
 * @param names of the nodes; the result has their order
 * @throws only the signal's reason
 */
export function readNodeStates(
  names: readonly string[],
  { reached, unreachable, signal }: NodesReached,
  read: (node: ManagedNode) => Promise<NodeState>,
): Promise<readonly NodeState[]> {
  return Promise.all(
    names.map(async (name) => {
      const node = reached.find((each) => each.name === name);
      try {
        return node ? await read(node) : unreachableNode(name, unreachable.get(name) ?? 'cannot connect to it');
      } catch (error) {
        return unreachableNode(name, error);
      } finally {
        signal.throwIfAborted();
      }
    }),
  );
}

/** The state of a node that cannot be read because of this error. */
export function unreachableNode(node: string, error: unknown): NodeState {
  const why = errorTextOn(node, error);
  const hint = error instanceof BootstrapError ? error.hint : undefined;
  return { ...NOTHING_SEEN, node, contact: { kind: 'unreachable', why, hint, timedOut: isTimeout(error) } };
}

/**
 * The certificates in files of a node, by path, including CA bundles. Other files are ignored, also damaged ones, which are
 * reported as changed files.
 */
export function certificatesSeen(files: ReadonlyMap<string, Buffer>): readonly CertificateSeen[] {
  return [...files].flatMap(([path, content]) => {
    const certificates = certificatesIn(content.toString());
    return certificates.map(({ notBefore, notAfter, fingerprint, isExtendable }) => ({
      path,
      notBefore,
      notAfter,
      fingerprint,
      ...(isExtendable && { isExtendable }),
    }));
  });
}

/** The pods in the container runtime. An error is returned, so that the other parts can still be read. */
export function runtimeOf({ agent, name }: ManagedNode): Promise<RuntimePods> {
  return agent.runtimePods().catch((error: unknown) => {
    const problem = oneLine(errorTextOn(name, error));
    return { source: 'none', pods: [], problem, timedOut: isTimeout(error) };
  });
}

const readMachineReport = async (node: ManagedNode, { questions }: Processes) => ({
  machine: await node.recheck('recheck', questions).catch(() => NOTHING_SEEN.machine),
  containers: await readContainers(node).catch(() => NO_CONTAINERS),
});

/**
 * Checks the health endpoints, mirror pods, Node and Lease of a node, and reads the logs of its unhealthy components. A machine
 * without a revision is not a node yet, so its logs and its report are left out.
 */
async function checkProcesses(
  node: ManagedNode,
  facts: NodeFacts,
  { nodeClient, api, questions }: Processes,
  pendingReport: ReturnType<typeof readMachineReport>,
) {
  const { fileSet, name } = node;
  const hasRevision = facts.current !== undefined;
  const [kubelet, ofPods, pods, registration, lease, { containers, machine }] = await Promise.all([
    node.kubeletHealth(kubeletHealthPort(fileSet) ?? PORTS.kubeletHealth),
    Promise.all(COMPONENTS_WITH_HEALTH.map(async (name) => [name, await nodeClient?.health(name)] as const)),
    nodeClient && api && readComponentPods(api, fileSet),
    api && toFact(findNode(api, name)),
    api && toFact(readLease(api, name)),
    pendingReport.then((found) => (hasRevision ? found : NOTHING_SEEN)),
  ]);

  const health: NodeState['health'] = { kubelet, ...Object.fromEntries(ofPods.filter(([, each]) => each)) };
  const components: readonly NodeComponent[] = nodeClient ? ['kubelet', ...POD_COMPONENTS] : ['kubelet'];
  const isUnhealthy = (component: NodeComponent) => {
    if (component === 'kubelet') return !kubelet.ok;
    // etcd's health is not in `health`. It is suspect if the API server is unhealthy, because its mirror pod is then out of date.
    const own = health[component === 'etcd' ? 'kube-apiserver' : component];
    return !own?.ok || !pods?.get(component)?.ready;
  };
  const unhealthy = components.filter(isUnhealthy);

  const heartbeat = lease && judgeKubelet({ lease, clock: facts.clock });
  const hasExited = keepsExiting(facts.kubeletProcess);
  const needLogs = new Set(unhealthy);
  if (hasExited || heartbeat?.kind === 'silent') needLogs.add('kubelet');
  const logs = hasRevision ? await Promise.all([...needLogs].map((each) => readLog(node, each, hasExited))) : [];

  const object = registration?.isKnown ? (registration.value ?? ('missing' as const)) : undefined;
  const nodeInfo = object === 'missing' ? undefined : object?.status?.nodeInfo;
  const kubeletVersion = nodeInfo?.kubeletVersion || undefined;
  const state = {
    health,
    pods,
    logs: new Map(logs.filter(([, text]) => text)),
    kubeletVersion,
    object,
    heartbeat,
    containers,
    machine,
  };
  return { state, unhealthy, questions };
}

/**
 * The last lines of a component's log. The kubelet needs more, because its log also has the lines of systemd.
 * @param hasExited the kubelet has exited, so the lines of its next process may follow the error
 */
async function readLog({ agent }: ManagedNode, name: string, hasExited = false) {
  const kubeletLines = hasExited ? KUBELET_LINES : 30;
  const lines = name === 'kubelet' ? kubeletLines : 5;
  return [name, await agent.logs(name, lines, 'fatal')] as const;
}

/** Adds why unhealthy pods do not start, and drops logs that belong to earlier pods of the same name. */
async function explainUnhealthyPods(
  node: ManagedNode,
  { state: { logs, machine }, unhealthy, questions }: Awaited<ReturnType<typeof checkProcesses>>,
  manifests: readonly ManifestSeen[],
  runtime: RuntimePods,
) {
  const { agent, name } = node;
  const all = manifests.flatMap(({ pod, digest, containers }) =>
    pod === undefined ? [] : [{ pod, name: nameOnNode(pod, name), digest, containers }],
  );
  const balancers = all.filter(
    (each) => isBalancer(each.pod) && !['running', 'unknown'].includes(judgePod(each, { runtime }).state),
  );
  const pods = [...all.filter(({ pod }) => unhealthy.some((component) => component === pod)), ...balancers];

  // `machine` is empty if the machine has no revision, or its first report has failed. The longer `diagnose` is then skipped
  // too.
  const needsDiagnosis = machine.size > 0 && (unhealthy.length + balancers.length > 0 || runtime.problem !== undefined);
  const [startErrors, balancerLogs, diagnosis] = await Promise.all([
    podStartErrors(agent, pods, runtime).catch(() => new Map<string, string>()),
    Promise.all(balancers.map(({ pod }) => readLog(node, pod))),
    needsDiagnosis ? node.recheck('diagnose', questions).catch(() => []) : [],
  ]);

  const withOldLog = new Set(pods.filter((each) => !hasOwnLog(judgePod(each, { runtime }))).map(({ pod }) => pod));
  const errors = pods.map((each) => [each.pod, startErrors.get(each.name) ?? ''] as const).filter(([, why]) => why);
  return {
    logs: new Map([...logs, ...balancerLogs].filter(([pod]) => !withOldLog.has(pod))),
    startErrors: new Map(errors),
    machine: new Map([...machine, ...diagnosis]),
  };
}

async function readComponentPods(api: ApiClient, fileSet: NodeFiles): Promise<NodeState['pods']> {
  const wanted = desiredPods(fileSet).flatMap(({ component: name, ...pod }) => {
    const component = POD_COMPONENTS.find((one) => one === name);
    return component ? [{ ...pod, component }] : [];
  });
  const names = wanted.map(({ name }) => name);
  const found = await mirrorPods(api, names, { node: fileSet.node, pods: wanted }).catch(() => undefined);
  if (!found) return undefined;

  const pods = new Map<PodComponent, MirrorPod>();
  for (const { component, name } of wanted) {
    const pod = found.get(name);
    if (pod) pods.set(component, pod);
  }
  return pods;
}
