import { kubeletProblem } from '../../health/components/component-health.ts';
import { factsRequest, type ManagedNode } from '../../health/connect/managed-node.ts';
import { type DesiredPod, desiredPods, kubeletHealthPort } from '../../health/pods/desired.ts';
import {
  hasRunningContainer,
  instancesOf,
  judgePod,
  type PodsBefore,
  type PodVerdict,
} from '../../health/pods/verdict.ts';
import { type HeartbeatTracker, trackHeartbeats } from '../../health/readiness/heartbeat.ts';
import { hasValidLease, judgeKubelet } from '../../health/readiness/kubelet.ts';
import { type ComponentUptime, judgeNode } from '../../health/readiness/node.ts';
import type { PodRun } from '../../machines/agent.ts';
import type { RuntimePod, RuntimePods } from '../../machines/runtime-pods.ts';
import { foundFile, makeNodeFiles } from '../../node-files/node-files.ts';
import { KUBELET_CONFIG, KUBELET_DROP_IN } from '../../render/layout.ts';
import { podNameOf } from '../../render/static-pods/static-pod.ts';
import { blame, type FailedCheck } from '../../util/failed-check.ts';
import { count } from '../../util/text.ts';
import type { CheckFailure } from '../control-plane/readiness.ts';
import type { NodeChecks, StepExpectations } from '../step.ts';
import type { WorkerContext } from './roll-out.ts';

/**
 * The readiness checks of a worker after its update. They query the kubelet and the container runtime on the node, because its
 * static pods must also be checked without an API. An "instance" of a static pod is one copy of it in the container runtime:
 * while a manifest is replaced, the old and the new instance can exist side by side. `runtime.source` says how the pods were
 * read: with crictl, from cgroups, or not at all (`none`), in which case only their log files are known.
 */

export interface WorkerPodsInput {
  /** Why the kubelet is not healthy, if it is not. */
  readonly kubelet: CheckFailure;
  /** The pods that the step starts or replaces. */
  readonly pods: readonly DesiredPod[];
  /** Names of the pods that must disappear, as on the node: `default/static-web-node01`. */
  readonly stops: readonly string[];
  readonly runtime: RuntimePods;
  /** Restarts according to the log files on the node; used only if the container runtime cannot be queried. */
  readonly runs: readonly PodRun[];
  /** The pods before the step. Empty if an earlier run had already activated the revision. */
  readonly before: PodsBefore;
}

/**
 * Whether a node runs its new revision correctly, according to its kubelet and container runtime. Does not use the API.
 * @returns `pending`: the failed checks. `signature` changes whenever a container is
 *   restarted. `unchecked`: what could not be checked and is assumed to work
 */
export function checkWorkerPods(input: WorkerPodsInput) {
  const { kubelet, pods, stops, runtime } = input;
  // only pods from manifest files count, because the kubelet may also get the same pod from a URL
  const judged = pods.map((pod) => ({ pod, verdict: judgePod(pod, { ...input, via: 'file' }) }));

  const unready = judged.flatMap(({ pod, verdict }) =>
    explainUnreadyPod(pod, verdict, runtime).flatMap((check) => blame(pod.component, check)),
  );
  const lingering = listLingeringPods(input).flatMap((name) =>
    blame(name, { code: 'lingering', message: 'the pod still runs, although its manifest was removed' }),
  );

  return {
    pending: [...blame('kubelet', kubelet), ...unready, ...lingering],
    hasFailed: judged.some(({ verdict }) => verdict.hasFailed),
    signature: JSON.stringify(
      judged.map(({ verdict: { pod, restarts } }) => [pod?.uid, restarts, pod?.containers.map(({ id }) => id)]),
    ),
    unchecked: describeUnchecked(judged, stops, runtime),
  };
}

function describeUnchecked(
  judged: readonly { readonly pod: DesiredPod; readonly verdict: PodVerdict }[],
  stops: readonly string[],
  runtime: RuntimePods,
): string[] {
  const why = runtime.problem === undefined ? 'crictl is not installed on the node' : `crictl: ${runtime.problem}`;
  if (runtime.source === 'none')
    return [
      ...judged.map(({ pod }) => `${pod.component}: it has written a log, but could not be checked (${why})`),
      ...stops.map((name) => `${name}: whether it has terminated could not be checked (${why})`),
    ];

  return judged.flatMap(({ pod, verdict }) =>
    listUncheckedContainers(verdict, runtime).map(
      ({ name }) => `${pod.component}: the pod runs, but its container ${name} could not be checked (${why})`,
    ),
  );
}

/** Without crictl, pods are read from cgroups. These show that a pod runs, but not always which of its containers do. */
const listUncheckedContainers = ({ lacking }: PodVerdict, { source }: RuntimePods): PodVerdict['lacking'] =>
  source === 'cgroup' ? lacking.filter(({ state }) => state === 'unknown') : [];

const CONTAINER_STATE_TEXTS = {
  missing: 'does not exist yet',
  created: 'has not started yet',
  exited: 'has exited',
  unknown: 'is in an unknown state',
} as const;

/** Why a pod is not ready. */
function explainUnreadyPod(
  { containers }: DesiredPod,
  verdict: PodVerdict,
  runtime: RuntimePods,
): readonly FailedCheck[] {
  const { state, isOld, hasOther: hasOtherInstance, hasFailed, crashes, pod, lacking } = verdict;
  if (isOld || (state === 'absent' && hasOtherInstance))
    return [{ code: 'old-pod', message: 'the pod is still the old one' }];
  if (runtime.source === 'none') {
    if (state === 'absent') return [{ code: 'starting', message: 'has written no log yet' }];
    // whether the container runs cannot be checked: the same restart count in two checks must be enough
    return hasFailed ? [{ code: 'crashing', message: `crashes (${count(crashes, 'restart')})` }] : [];
  }
  if (!pod) return [{ code: 'starting', message: 'does not run yet' }];

  const unchecked = listUncheckedContainers(verdict, runtime);
  const unready = lacking.filter((container) => !unchecked.includes(container));

  const checks: FailedCheck[] = [];
  if (!pod.ready) checks.push({ code: 'starting', message: 'its sandbox is not up yet' });
  checks.push(...unready.map((container) => explainUnreadyContainer(container, containers)));
  if (hasOtherInstance) checks.push({ code: 'old-pod', message: 'its old pod has not terminated yet' });
  return checks;
}

function explainUnreadyContainer(
  { name, state, restarts }: PodVerdict['lacking'][number],
  containers: DesiredPod['containers'],
): FailedCheck {
  if (!restarts) return { code: 'starting', message: `its container ${name} ${CONTAINER_STATE_TEXTS[state]}` };

  const isOnlyContainer = containers.length === 1 && containers.includes(name);
  const crashes = `crashes (${count(restarts, 'restart')})`;
  return { code: 'crashing', message: isOnlyContainer ? crashes : `its container ${name} ${crashes}` };
}

/** Pods that must disappear but still run. If their source is unknown, only pods that existed before the step count. */
function listLingeringPods({ stops, runtime, before }: WorkerPodsInput): readonly string[] {
  const isFromManifest = ({ configSource, uid }: RuntimePod) =>
    configSource === 'file' || (configSource === undefined && before.pods.some((pod) => pod.uid === uid));
  return stops.filter((name) =>
    instancesOf(runtime, name).some((pod) => hasRunningContainer(pod) && isFromManifest(pod)),
  );
}

interface WorkerCheckOptions {
  /** Milliseconds for which the pods must run without a restart. */
  readonly settleMs: number;
  /** An earlier run has activated the revision: the existing pods may already be the desired ones. */
  readonly isPlaced: boolean;
  /** The kubelet was active before the step. */
  readonly wasActive: boolean;
  readonly readLease?: WorkerContext['readLease'];
}

const NO_PREVIOUS_PODS: PodsBefore = { pods: [], runs: [] };
const NO_RUNTIME_PODS: RuntimePods = { source: 'crictl', pods: [] };

/**
 * The readiness checks for workers and nodes without an API. The kubelet must be healthy, started pods must run, and removed pods
 * must be gone, in two checks without a restart in between. A kubelet that sent heartbeats before must do so again after its
 * restart.
 */
export function createWorkerChecks(
  node: ManagedNode,
  { settleMs, isPlaced, wasActive, readLease }: WorkerCheckOptions,
): NodeChecks {
  const { name, agent, fileSet } = node;
  // `begin` is called before each action of a step. Only the first call records the pods, because they are replaced later
  let before: PodsBefore | undefined;
  let step: StepExpectations = { stops: [], changed: [], heartbeat: false };
  // since when the pods have been ready without a restart
  let stable: { readonly signature: string; readonly since: number } | undefined;
  let lastUnchecked: readonly string[] = [];
  let heartbeats: HeartbeatTracker | undefined;

  // the pods that ran before an earlier run activated its revision are unknown
  const podsBefore = (): PodsBefore => (before && !isPlaced ? before : NO_PREVIOUS_PODS);

  const measureStability = (signature: string): ComponentUptime => {
    if (stable?.signature !== signature) stable = { signature, since: performance.now() };
    const kubelet = step.heartbeat ? ['kubelet'] : [];
    const components = step.changed.length ? step.changed : kubelet;
    return { components, ms: performance.now() - stable.since, requiredMs: settleMs };
  };

  return {
    async begin(expectations) {
      step = expectations;
      stable = undefined;
      const expectsHeartbeats = step.heartbeat && (await hasKubeletHeartbeat(node, readLease));
      heartbeats = expectsHeartbeats ? trackHeartbeats() : undefined;

      if (before || !hasPodChanges(step)) return;
      const [{ pods }, runs] = await Promise.all([agent.runtimePods(), agent.pods()]);
      before = { pods, runs };
    },

    async isReady() {
      const { changed, stops } = step;
      // read the Lease first: if the new kubelet's first renewal is missed, the next one takes ten seconds
      const heartbeat = readLease && heartbeats?.add(await readLease(name));
      const kubelet = await kubeletProblem(node, kubeletHealthPort(fileSet));
      const runtime = hasPodChanges(step) ? await agent.runtimePods() : NO_RUNTIME_PODS;

      const { pending, hasFailed, signature, unchecked } = checkWorkerPods({
        kubelet,
        pods: desiredPods(fileSet).filter(({ component }) => changed.includes(component)),
        stops,
        runtime,
        runs: runtime.source === 'none' ? await agent.pods() : [],
        before: podsBefore(),
      });

      lastUnchecked = unchecked;
      if (pending.length) stable = undefined;
      const stability = pending.length ? undefined : measureStability(signature);
      return judgeNode({ failures: pending, isCrashLoop: hasFailed, heartbeat, stability });
    },

    unchecked: () => lastUnchecked,

    async isReadyAsBefore() {
      if (!wasActive) return { kind: 'good' };

      const kubelet = await kubeletProblem(node, await readKubeletHealthPort(node));
      const runtime = await agent.runtimePods();

      const stopped = listStoppedPods(podsBefore(), runtime).flatMap((name) =>
        blame(name, { code: 'starting', message: 'does not run again yet' }),
      );
      return judgeNode({ failures: [...blame('kubelet', kubelet), ...stopped] });
    },
  };
}

/** The names of the pods from manifest files that ran before the step, and do not run now. */
function listStoppedPods(before: PodsBefore, runtime: RuntimePods): readonly string[] {
  if (runtime.source === 'none') return [];

  const isRunning = (pod: RuntimePod) => pod.ready && hasRunningContainer(pod);
  return before.pods
    .filter((pod) => pod.configSource !== 'http' && pod.configSource !== 'api' && isRunning(pod))
    .map(({ namespace, name }) => podNameOf(namespace, name))
    .filter((name) => !instancesOf(runtime, name).some(isRunning));
}

/** A worker may be standalone, or cut off from the API already. Then a step cannot expect heartbeats from it. */
async function hasKubeletHeartbeat(node: ManagedNode, readLease: WorkerContext['readLease']): Promise<boolean> {
  const lease = await readLease?.(node.name);
  if (!lease?.isKnown) return false;
  const { clock } = await node.agent.facts(factsRequest(node));
  return hasValidLease(judgeKubelet({ lease, clock }));
}

const hasPodChanges = ({ changed, stops }: StepExpectations): boolean => changed.length + stops.length > 0;

/** The port of the kubelet's health check, according to the current files on the node. */
async function readKubeletHealthPort({ agent, name }: ManagedNode): Promise<number | undefined> {
  const found = await agent.read([KUBELET_CONFIG, KUBELET_DROP_IN]);
  const files = [...found].map(([path, content]) => foundFile(path, content, { kind: 'kubelet' }));
  return kubeletHealthPort(makeNodeFiles(name, [], files));
}
