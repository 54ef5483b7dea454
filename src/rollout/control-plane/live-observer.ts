import { posix } from 'node:path';
import type { ApiClient } from '../../clients/api-client.ts';
import { podsOn, watchObjects } from '../../clients/api-watch.ts';
import { servedToClients } from '../../health/certificates/served.ts';
import { healthFailure, kubeletProblem } from '../../health/components/component-health.ts';
import type { ManagedNode } from '../../health/connect/managed-node.ts';
import {
  type ComponentWithHealth,
  type EtcdProbeDepth,
  firstAnswer,
  type NodeClient,
} from '../../health/connect/node-client.ts';
import { etcdReports } from '../../health/etcd/etcd-report.ts';
import { type EtcdView, etcdView } from '../../health/etcd/quorum.ts';
import { desiredPods, kubeletHealthPort, manifestsOf } from '../../health/pods/desired.ts';
import { type MirrorPod, mirrorPods } from '../../health/pods/mirror-pod.ts';
import { judgePod } from '../../health/pods/verdict.ts';
import { type HeartbeatTracker, readKubeletLease, trackHeartbeats } from '../../health/readiness/heartbeat.ts';
import { leasePath, listNodes } from '../../health/state/node-objects.ts';
import { runtimeOf } from '../../health/state/node-state.ts';
import { nameOf } from '../../kubernetes/api/manifest.ts';
import type { PodRun } from '../../machines/agent.ts';
import { foundFile, makeNodeFiles, manifestEffect } from '../../node-files/node-files.ts';
import { isSameOrExtended } from '../../pki/checks/newer.ts';
import { certificatesIn } from '../../pki/x509/certificate.ts';
import { COMPONENT_MANIFESTS, KUBELET_CONFIG, POD_COMPONENTS, type PodComponent } from '../../render/layout.ts';
import { fileTexts, type ManifestText } from '../../render/manifests/process.ts';
import { BootstrapError, errorText, isTimeout } from '../../util/errors.ts';
import { blame, type FailedCheck } from '../../util/failed-check.ts';
import { withSlowHint } from '../../util/timeouts.ts';
import { MIN_READY_MS, type StepExpectations } from '../step.ts';
import {
  clusterView,
  moveLeaderFrom,
  NO_START_ERRORS,
  type Observer,
  readStartErrors,
  type StartErrors,
} from './observer.ts';
import { type CheckFailure, checkReadiness, type ReadinessInput } from './readiness.ts';

/**
 * Implements `Observer` (`observer.ts`) with connections to the control-plane nodes. Most of this file gathers the
 * facts that `readiness.ts` judges: first quick checks (health endpoints, mirror pods), then slow ones (kubelet,
 * crashes, served certificates).
 */

/**
 * Milliseconds for which the results of the slow checks are reused while the quick ones still fail. Slow checks start processes on the
 * node, and running them often would delay the pods that are starting there.
 */
const RECHECK_MS = 5000;
/** Milliseconds for which the checks of all nodes share one view of etcd. */
const SHARED_VIEW_MS = 400;

type KubeletReadiness = Pick<ReadinessInput, 'kubelet' | 'heartbeat' | 'stability'>;
type SlowChecks = Pick<ReadinessInput, 'crashes' | 'certificates'> & KubeletReadiness & StartErrors;
const NO_SLOW_FAILURES: SlowChecks = { kubelet: undefined, crashes: new Map(), certificates: [], ...NO_START_ERRORS };

/** State of a node that is kept between two checks. */
interface Memory extends Pick<StepExpectations, 'isFirstBoot'> {
  /** `performance.now()` until which pods that have not crashed are assumed to be starting. */
  readonly startingUntil?: number;
  /** Restarts that are not crashes, by pod UID: those before the step, and those while etcd or kube-apiserver was down. */
  restarts: ReadonlyMap<string, number>;
  /** The mirror pods that must disappear, because the step removes their manifests. */
  readonly stops: readonly string[];
  /** User-defined static pods that must be checked. */
  readonly changed: ReadonlySet<string>;
  /** The renewals of the kubelet's Lease that were seen so far; undefined if the step does not wait for a heartbeat. */
  readonly renewals?: HeartbeatTracker | undefined;
  /** `performance.now()` at the first of the consecutive checks in which the kubelet was healthy. */
  healthySince?: number | undefined;
  /** The last results of the slow checks, and their `performance.now()`. */
  slow?: { readonly at: number; readonly seen: SlowChecks };
}

const COMPONENTS: ReadonlySet<string> = new Set(POD_COMPONENTS);

/**
 * Observes running control-plane nodes.
 * @param nodeClients clients of the reachable nodes
 * @param nodes all nodes of the cluster
 * @param hasOwnEtcd false with an external etcd
 */
export function liveObserver(
  nodeClients: ReadonlyMap<string, NodeClient>,
  nodes: readonly string[],
  hasOwnEtcd = true,
): Observer {
  const nodeClientOf = (name: string): NodeClient => {
    const nodeClient = nodeClients.get(name);
    if (!nodeClient) throw new Error(`${name} is not connected`);
    return nodeClient;
  };

  const readEtcd = async (how: EtcdProbeDepth): Promise<EtcdView> =>
    etcdView(await etcdReports(nodes, nodeClients, how));
  let recent: { readonly at: number; readonly view: Promise<EtcdView> } | undefined;
  const readEtcdShared = (): Promise<EtcdView> => {
    if (!recent || performance.now() - recent.at > SHARED_VIEW_MS)
      recent = { at: performance.now(), view: readEtcd('answers') };
    return recent.view;
  };

  const memories = new Map<string, Memory>();
  const memoryOf = (name: string) =>
    memories.getOrInsertComputed(name, () => ({ restarts: new Map(), stops: [], changed: new Set<string>() }));

  return {
    begin: async ({ name, agent }, { stops, changed, heartbeat, isFirstBoot, startSeconds = 0 }) => {
      memories.set(name, {
        isFirstBoot,
        startingUntil: performance.now() + startSeconds * 1000,
        restarts: restartsIn(await agent.pods()),
        stops,
        changed: new Set(changed),
        renewals: heartbeat ? trackHeartbeats() : undefined,
      });
    },

    learn: (node, manifests) => nodeClientOf(node.name).learn(manifests),

    refresh: async (node, instead = []) =>
      nodeClientOf(node.name).learn([...(await readFiles(node, COMPONENT_MANIFESTS)), ...instead]),

    asFound: async (node) => {
      const found = await readFiles(node, [...COMPONENT_MANIFESTS, KUBELET_CONFIG]);
      const files = found.map(({ path, text }) => {
        const isConfig = path === KUBELET_CONFIG;
        const effect = isConfig ? ({ kind: 'kubelet' } as const) : manifestEffect(posix.basename(path, '.yaml'));
        return foundFile(path, Buffer.from(text), effect);
      });
      return { ...node, fileSet: makeNodeFiles(node.name, [], files) };
    },

    cluster: async (state) => {
      const clients = state?.nodeClients ?? nodeClients;
      const ifReady = async ([name, client]: [string, NodeClient]) =>
        (await client.health('kube-apiserver')).ok ? [name] : [];
      const [reports, ready] = await Promise.all([
        etcdReports(nodes, clients, 'certain'),
        Promise.all([...clients].map(ifReady)),
      ]);
      return clusterView(etcdView(reports), new Set(ready.flat()), nodes, hasOwnEtcd);
    },

    kubelets: () =>
      firstAnswer([...nodeClients.values()], kubeletsOf).catch((error: unknown) =>
        withSlowHint(isTimeout(error), errorText(error)),
      ),

    readiness: (node) => readinessOf(node, nodeClientOf(node.name), nodeClients, readEtcdShared, memoryOf(node.name)),

    watch: (node) => {
      const othersFirst = [...nodeClients.values()].sort((a, b) => Number(a.node === node) - Number(b.node === node));
      return watchObjects(othersFirst, [podsOn(node), leasePath(node)]);
    },

    moveLeader: async (node) => {
      const own = nodeClients.get(node);
      const [other] = nodeClients.values();
      return moveLeaderFrom(node, await readEtcd('answers'), (url) => own?.etcdClient() ?? other?.etcdClient(url));
    },

    changeMembers: async (change) => {
      const { members } = await readEtcd('answers');
      const voters = members.filter(({ healthy, voter }) => healthy && voter);
      const [client] = voters.flatMap(({ endpointNode = '' }) => nodeClients.get(endpointNode) ?? []);
      if (!client) throw new BootstrapError('unreachable', 'no etcd member with a quorum responds');

      await change(await client.etcdClient());
    },
  };
}

const readFiles = async ({ agent }: ManagedNode, paths: readonly string[]): Promise<readonly ManifestText[]> =>
  fileTexts(paths, await agent.read(paths));

/** Gathers the input of `checkReadiness` for one poll. While the quick checks fail, the slow ones run only every `RECHECK_MS`. */
async function readinessOf(
  node: ManagedNode,
  nodeClient: NodeClient,
  nodeClients: ReadonlyMap<string, NodeClient>,
  etcd: () => Promise<EtcdView>,
  memory: Memory,
): Promise<ReadinessInput> {
  nodeClient.learn(manifestsOf(node.fileSet));
  const pods = desiredPods(node.fileSet).filter(
    ({ component }) => COMPONENTS.has(component) || memory.changed.has(component),
  );

  const has = (component: PodComponent) => pods.some((pod) => pod.component === component);
  const healthOf = async (component: ComponentWithHealth): Promise<CheckFailure> =>
    has(component) ? healthFailure(await nodeClient.health(component)) : undefined;

  const [apiServer, view] = await Promise.all([healthOf('kube-apiserver'), has('etcd') ? etcd() : undefined]);
  const isOwnApiUp = apiServer === undefined;
  // at first boot, the other API servers are starting too, and have no mirror pods of this node until its own is up
  const others = memory.isFirstBoot ? [] : [...nodeClients.values()].filter((other) => other !== nodeClient);
  const apiServers = isOwnApiUp ? [nodeClient] : others;
  const podNames = [...pods.map(({ name }) => name), ...memory.stops];
  const ownPods = isOwnApiUp ? { node: node.name, pods } : undefined;
  const [controllerManager, scheduler, mirrors] = await Promise.all([
    isOwnApiUp ? healthOf('kube-controller-manager') : undefined,
    isOwnApiUp ? healthOf('kube-scheduler') : undefined,
    firstAnswer(apiServers, (api) =>
      mirrorPods(api, podNames, ownPods, { seconds: 5, onlyApi: memory.isFirstBoot }),
    ).catch(() => undefined),
    // read the Lease before the new kubelet first renews it, because the second renewal is ten seconds later
    memory.renewals?.times.size === 0 ? readKubeletLease(apiServers, node.name).then(memory.renewals.add) : undefined,
  ]);

  const etcdProblem = view && checkEtcd(view, node.name);
  const doAllRespond =
    isOwnApiUp && [etcdProblem, controllerManager, scheduler].every((failure) => failure === undefined);
  const quickChecks = {
    pods,
    mirrors: mirrors && doAllRespond ? await withStartTimes(node, pods, mirrors) : mirrors,
    lingering: memory.stops.filter((name) => !mirrors || mirrors.has(name)),
    apiServer,
    etcd: etcdProblem,
    controllerManager,
    scheduler,
  };

  const passesQuickChecks = checkReadiness({ ...quickChecks, ...NO_SLOW_FAILURES }).kind === 'good';
  if (!passesQuickChecks) {
    // at the first check no pod can have started or crashed yet
    memory.slow ??= { at: performance.now(), seen: NO_SLOW_FAILURES };
    if (performance.now() - memory.slow.at < RECHECK_MS) return { ...quickChecks, ...memory.slow.seen };
  }

  const [kubelet, runs, certificates] = await Promise.all([
    observeKubelet(node, apiServers, memory),
    node.agent.pods(),
    checkCertificates(node, nodeClient),
  ]);

  const startErrors = passesQuickChecks ? NO_START_ERRORS : await findStartErrors(node, pods, runs, memory);

  // restarts of a component whose dependency is down are added to the baseline, so that they do not count as crashes
  const isExcused = (need: 'etcd' | 'apiServer' | undefined) => need !== undefined && quickChecks[need] !== undefined;
  const excused = new Set(
    pods.filter(({ component }) => isExcused(DEPENDENCY_OF.get(component))).map(({ name }) => name),
  );
  const excusedRestarts = restartsIn(runs.filter(({ pod }) => excused.has(pod)));
  memory.restarts = new Map([...memory.restarts, ...excusedRestarts]);

  const seen = { ...kubelet, crashes: crashesIn(runs, memory.restarts), certificates, ...startErrors };
  memory.slow = { at: performance.now(), seen };
  return { ...quickChecks, ...seen };
}

async function findStartErrors(
  node: ManagedNode,
  pods: ReadinessInput['pods'],
  runs: readonly PodRun[],
  { startingUntil = 0 }: Memory,
): Promise<StartErrors> {
  const isStarting = performance.now() < startingUntil && runs.every(({ restarts }) => restarts === 0);
  return isStarting ? NO_START_ERRORS : readStartErrors(node, pods);
}

/**
 * Asks the container runtime about components whose new mirror pod has no status yet. In a new cluster, the kubelet sends it up to ten
 * seconds later, and API servers do not have the permission to ask the kubelet yet.
 */
async function withStartTimes(
  node: ManagedNode,
  pods: ReadinessInput['pods'],
  mirrors: ReadonlyMap<string, MirrorPod>,
) {
  const withLateStatus = pods.filter((pod) => {
    if (!mirrors.has(pod.name)) return false;

    const { state, isOld } = judgePod(pod, { mirrors });
    if (pod.component === 'kube-vip') return state !== 'running' && !isOld;
    return COMPONENTS.has(pod.component) && state === 'starting' && !isOld && !mirrors.get(pod.name)?.startedAt;
  });
  if (!withLateStatus.length) return mirrors;

  const runtime = await runtimeOf(node);
  if (runtime.source !== 'crictl') return mirrors;

  const completed = new Map(mirrors);
  for (const pod of withLateStatus) {
    const mirror = mirrors.get(pod.name);
    const { since, isOld, hasOther } = judgePod(pod, { runtime });
    if (!mirror || isOld || hasOther) continue;

    // kube-vip has no readiness probe, and its mirror pod can show an exit for a minute after its restart
    const isRunning = pod.component === 'kube-vip' && since !== undefined;
    completed.set(pod.name, {
      ...mirror,
      startedAt: since,
      ...(isRunning && { ready: true, waitingReason: undefined }),
    });
  }
  return completed;
}

/** What each component requires. It exits if this is unavailable, which does not count as a crash. */
const DEPENDENCY_OF: ReadonlyMap<string, 'etcd' | 'apiServer'> = new Map([
  ['kube-apiserver', 'etcd'],
  ['kube-controller-manager', 'apiServer'],
  ['kube-scheduler', 'apiServer'],
  ['kube-vip', 'apiServer'],
]);

const restartsIn = (runs: readonly PodRun[]): ReadonlyMap<string, number> =>
  new Map(runs.map(({ uid, restarts }) => [uid, restarts]));

/** Restarts since `before`. If a pod has had several UIDs, the highest number counts. */
function crashesIn(runs: readonly PodRun[], before: ReadonlyMap<string, number>): ReadonlyMap<string, number> {
  const crashes = new Map<string, number>();
  for (const { pod, uid, restarts } of runs) {
    const baseline = before.get(uid) ?? 0;
    // a pod that was re-created from the same manifest starts counting from zero
    crashes.set(pod, Math.max(crashes.get(pod) ?? 0, restarts < baseline ? restarts : restarts - baseline));
  }
  return crashes;
}

/** Checks the kubelet's health. After a restart, it must also renew its Lease, and stay healthy for `MIN_READY_MS`. */
async function observeKubelet(
  node: ManagedNode,
  servers: readonly NodeClient[],
  memory: Memory,
): Promise<KubeletReadiness> {
  const { renewals } = memory;
  const kubelet = await kubeletProblem(node, kubeletHealthPort(node.fileSet));

  const now = performance.now();
  const since = memory.healthySince ?? now;
  memory.healthySince = kubelet === undefined ? since : undefined;
  if (kubelet !== undefined || !renewals) return { kubelet };

  const heartbeat = renewals.add(await readKubeletLease(servers, node.name));
  // a new node has no Lease yet, and its mirror pods show that its kubelet can connect
  if (heartbeat.kind === 'no-lease') return { kubelet };
  // the first Lease time and two renewals show that the kubelet has run long enough, even if its health was first checked late
  if (renewals.times.size > 2) return { kubelet, heartbeat };
  return { kubelet, heartbeat, stability: { components: ['kubelet'], ms: now - since, requiredMs: MIN_READY_MS } };
}

async function kubeletsOf(api: ApiClient): Promise<ReadonlyMap<string, string>> {
  const nodes = await listNodes(api);
  return new Map(nodes.map((node) => [nameOf(node), node.status?.nodeInfo?.kubeletVersion ?? '']));
}

function checkEtcd({ members, disagreements, slowNodes }: EtcdView, node: string): CheckFailure {
  const member = members.find(({ endpointNode }) => endpointNode === node);
  if (!member) return { code: 'starting', message: 'no member answers on this node yet' };
  if (!member.healthy)
    return { code: 'unhealthy', message: member.problem ?? 'not healthy', timedOut: slowNodes.includes(node) };
  if (!member.voter) return { code: 'starting', message: 'is a learner' };
  return disagreements[0];
}

/** Each component must serve the certificate that is installed on the node. */
async function checkCertificates({ fileSet }: ManagedNode, nodeClient: NodeClient): Promise<readonly FailedCheck[]> {
  const served = await servedToClients(fileSet, nodeClient);
  return served.flatMap(({ server, path = '', certificate }) => {
    const [desired] = certificatesIn(String(fileSet.files.find((file) => file.path === path)?.content ?? ''));
    if (!desired) return [];
    if (typeof certificate === 'string') return blame(server, { code: 'certificate', message: 'shows no certificate' });
    if (isSameOrExtended(certificate, desired)) return [];
    return blame(server, { code: 'certificate', message: `serves another certificate than ${posix.basename(path)}` });
  });
}
