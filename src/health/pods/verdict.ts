/**
 * Decides whether a static pod runs as desired. The source is the container runtime, the pod's log files, or its
 * mirror pod in the API.
 *
 * A *step* is the installation of one revision on a node during a rollout. An *instance* is one sandbox of a pod in the runtime:
 * the old and the new version of a pod can exist at the same time.
 */

import type { PodRun } from '../../machines/agent.ts';
import type { RuntimeContainer, RuntimePod, RuntimePods } from '../../machines/runtime-pods.ts';
import { podNameOf } from '../../render/static-pods/static-pod.ts';
import type { DesiredPod } from './desired.ts';
import { digestIn } from './manifest.ts';
import type { MirrorPod } from './mirror-pod.ts';

/**
 * After this many restarts during back-off, a container counts as failed: one or two are normal while the other components of
 * its node start, and the third one is 30 s after the first (kubelet, MaxContainerBackOff: 10 s doubled).
 */
const MAX_RESTARTS = 3;

/** Milliseconds after which a pod whose containers do not all exist counts as failed. */
const CREATION_MS = 60_000;

/** Milliseconds after which a pod that is not ready counts as failed; the same limit as in kubeadm. */
export const READINESS_MS = 4 * 60_000;

/** Temporary reasons for waiting. All others (CrashLoopBackOff, ErrImagePull, …) are errors. */
export const STARTING_REASONS = new Set(['ContainerCreating', 'PodInitializing']);

export interface PodVerdict {
  readonly state: PodState;
  /** The existing pod comes from a different manifest than the desired one. */
  readonly isOld: boolean;
  /** Restarts since the current step of a rollout began, if the pod is not running as desired; 0 if unknown. */
  readonly crashes: number;
  /** It has crashed too often to recover automatically. */
  readonly hasFailed: boolean;
  /** Total restarts of all its containers, according to the runtime. */
  readonly restarts: number;
  /** When the last of its containers started, ISO 8601 by the node's clock. */
  readonly since: string | undefined;
  /** The pod in the container runtime, if that was queried. */
  readonly pod: RuntimePod | undefined;
  /** Containers that should be running but are not. */
  readonly lacking: readonly LackingContainer[];
  /** An older pod of the same name still has running containers. */
  readonly hasOther: boolean;
  /** It was created too recently to expect that it is running. */
  readonly isYoung: boolean;
}

type PodState =
  /** All long-running containers are running; with the API, the pod is ready. */
  | 'running'
  /** Starting, within the time limit. */
  | 'starting'
  /** Not started within the time limit, or with a permanent error. */
  | 'waiting'
  /** A container that should be running has exited. */
  | 'exited'
  /** Its sandbox is not ready. */
  | 'down'
  | 'absent'
  /** The source of information is unavailable. */
  | 'unknown';

interface LackingContainer {
  readonly name: string;
  readonly state: Exclude<RuntimeContainer['state'], 'running'> | 'missing';
  /** Since the step began. */
  readonly restarts: number;
}

/** The pods and logs before a step installed its revision. */
export interface PodsBefore {
  readonly pods: readonly RuntimePod[];
  readonly runs: readonly PodRun[];
}

/** The node's container runtime, which also works without the API and the kubelet. */
export interface ByRuntime {
  readonly runtime: RuntimePods | undefined;
  /** Milliseconds since the epoch by the node's clock; without it, no time limits apply. */
  readonly now?: number;
  /** Only consider pods that the kubelet has from this source. */
  readonly via?: 'file' | 'http' | undefined;
  /** Only consider changes since then. Without annotations (cgroups, logs), this also distinguishes new pods from old ones. */
  readonly before?: PodsBefore;
  /** Log files on the node: the only information if the runtime cannot be queried. */
  readonly runs?: readonly PodRun[];
}

/** The API, to which the kubelet reports readiness; also proves that the kubelet is connected. */
export interface ByApi {
  /** By name; undefined if no API server responds. */
  readonly mirrors: ReadonlyMap<string, MirrorPod> | undefined;
  readonly now?: number;
  /** Restarts since the step began, by name, from the node's disk: the API does not know them while its server is down. */
  readonly crashes?: ReadonlyMap<string, number>;
}

type ExpectedPod = Omit<DesiredPod, 'component'>;

/** The state of a pod of a node, from the best source in `by`. Log files are only used if the runtime cannot be queried. */
export function judgePod(desired: ExpectedPod, by: ByRuntime | ByApi): PodVerdict {
  if ('mirrors' in by) return judgeMirror(desired, by);
  if (by.runtime && by.runtime.source !== 'none') return judgeRuntime(desired, by, by.runtime);
  return by.runs ? judgeLogs(desired.name, by.runs, by.before?.runs ?? []) : UNKNOWN;
}

const UNKNOWN: PodVerdict = {
  state: 'unknown',
  isOld: false,
  crashes: 0,
  hasFailed: false,
  restarts: 0,
  since: undefined,
  pod: undefined,
  lacking: [],
  hasOther: false,
  isYoung: false,
};

const crashVerdict = (crashes: number) => ({ crashes, hasFailed: crashes >= MAX_RESTARTS });

function judgeMirror({ name, digest }: ExpectedPod, { mirrors, now, crashes }: ByApi): PodVerdict {
  const mirror = mirrors?.get(name);
  const crashInfo = crashVerdict(crashes?.get(name) ?? 0);
  if (!mirror) return { ...UNKNOWN, ...crashInfo, state: mirrors ? 'absent' : 'unknown' };

  const state = mirrorState(mirror, now);
  const isOld = digestIn(mirror.annotations) !== digest;
  if (state === 'running' && !isOld) return { ...UNKNOWN, state, isOld };
  return { ...UNKNOWN, ...crashInfo, state, isOld };
}

/** @param now milliseconds since the epoch by the node's clock; without it, no time limit applies */
export function mirrorState({ waitingReason, phase, ready, startedAt }: MirrorPod, now?: number): PodState {
  if (waitingReason !== undefined && !STARTING_REASONS.has(waitingReason)) return 'waiting';
  if (phase === 'Failed' || phase === 'Succeeded') return 'exited';
  if (ready) return 'running';
  return isWithin(READINESS_MS, startedAt, now) === false ? 'waiting' : 'starting';
}

function judgeRuntime({ name, digest, containers }: ExpectedPod, by: ByRuntime, runtime: RuntimePods): PodVerdict {
  const { now, via, before } = by;
  const instances = instancesOf(runtime, name).filter(
    ({ configSource }) => via === undefined || configSource === undefined || configSource === via,
  );
  // Only crictl shows the digest of a pod. Without it, a pod counts as the desired one if it did not exist before.
  const isDesired = ({ uid, annotations }: RuntimePod) =>
    runtime.source === 'crictl' ? digestIn(annotations) === digest : !before?.pods.some((pod) => pod.uid === uid);
  // Prefer a ready instance of the desired version, then any ready instance.
  const pod =
    instances.find((each) => each.ready && isDesired(each)) ??
    instances.find(({ ready }) => ready) ??
    // the record of a terminated sandbox is kept for about a minute: use it only for the desired pod
    instances.find((each) => digest !== undefined && isDesired(each));
  const hasOther = instances.some((each) => each !== pod && hasRunningContainer(each));
  if (!pod) return { ...UNKNOWN, state: 'absent', hasOther };

  const names = containers.length ? containers : pod.containers.map((container) => container.name);
  const earlier = before?.pods.find(({ uid }) => uid === pod.uid)?.containers ?? [];
  const lacking = lackingOf(pod, names, earlier);
  const isYoung = isWithin(CREATION_MS, pod.createdAt, now) === true;
  const state = pod.ready ? stateOfContainers(names, lacking, isYoung) : 'down';
  const since = state === 'running' ? lastStart(pod, names) : undefined;

  const isOld = !isDesired(pod);
  // Restarts of an old pod do not count for the new one. Init containers (not in `names`) do not count either, because they may
  // succeed after some attempts.
  const crashing = isOld ? [] : lacking.filter((each) => each.state !== 'unknown' && names.includes(each.name));
  return {
    state,
    isOld,
    ...crashVerdict(Math.max(0, ...crashing.map((each) => each.restarts))),
    restarts: pod.containers.reduce((sum, each) => sum + each.restarts, 0),
    since,
    pod,
    lacking,
    hasOther,
    isYoung: isYoung || isWithin(CREATION_MS, since, now) === true,
  };
}

function stateOfContainers(names: readonly string[], lacking: readonly LackingContainer[], isYoung: boolean): PodState {
  if (lacking.some((each) => each.state === 'exited')) return 'exited';
  if (lacking.some((each) => each.state !== 'unknown')) return isYoung ? 'starting' : 'waiting';
  return lacking.length || !names.length ? 'unknown' : 'running';
}

function lastStart({ containers }: RuntimePod, names: readonly string[]): string | undefined {
  const times = containers.filter(({ name }) => names.includes(name)).map(({ startedAt }) => startedAt);
  return times.filter(Boolean).sort().at(-1);
}

/**
 * The containers among `names` that do not run, and the failing init containers that they may be waiting for.
 * @param earlier the containers before the step; their restarts are subtracted
 */
function lackingOf({ containers }: RuntimePod, names: readonly string[], earlier: readonly RuntimeContainer[]) {
  const restartsOf = ({ name, restarts }: RuntimeContainer) =>
    Math.max(0, restarts - (earlier.find((each) => each.name === name)?.restarts ?? 0));
  const lacking = names.flatMap((name): readonly LackingContainer[] => {
    const container = containers.find((each) => each.name === name);
    if (!container) return [{ name, state: 'missing', restarts: 0 }];
    const { state } = container;
    return state === 'running' ? [] : [{ name, state, restarts: restartsOf(container) }];
  });
  if (!lacking.some(({ state }) => state === 'missing' || state === 'created')) return lacking;

  // the missing containers may be waiting for an init container that was restarted and has exited again
  const failing = containers.filter(
    ({ name, state, restarts }) => !names.includes(name) && state === 'exited' && restarts > 0,
  );
  return lacking.concat(failing.map((each) => ({ name: each.name, state: 'exited', restarts: restartsOf(each) })));
}

/** A log file shows that a container of the new pod has started, but not whether it is still running. */
function judgeLogs(name: string, runs: readonly PodRun[], before: readonly PodRun[]): PodVerdict {
  // a pod that was stopped and started again keeps its UID, and continues with the next log file
  const firstNewAttempt = ({ uid }: PodRun): number => (before.find((each) => each.uid === uid)?.restarts ?? -1) + 1;
  const run = runs.find((each) => each.pod === name && each.restarts >= firstNewAttempt(each));
  if (!run) return { ...UNKNOWN, state: 'absent' };
  return { ...UNKNOWN, ...crashVerdict(run.restarts - firstNewAttempt(run)), restarts: run.restarts };
}

/** Undefined if one of the times is unknown. */
function isWithin(limit: number, start: string | undefined, now: number | undefined): boolean | undefined {
  const age = (now ?? Number.NaN) - Date.parse(start ?? '');
  return Number.isNaN(age) ? undefined : age <= limit;
}

/**
 * All pods of that name, newest first; several if an old one is still terminating, or two sources declare it.
 * @param name including the node name: `default/static-web-cp1`
 */
export function instancesOf(runtime: RuntimePods | undefined, name: string): readonly RuntimePod[] {
  return runtime?.pods.filter((pod) => podNameOf(pod.namespace, pod.name) === name) ?? [];
}

export function hasRunningContainer({ containers }: Pick<RuntimePod, 'containers'>): boolean {
  // with cgroups, a pod without processes does not exist, and the state of its containers may be unknown
  return containers.some(({ state }) => state === 'running' || state === 'unknown');
}
