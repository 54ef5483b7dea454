/** Compares the pods of a node with those before its restart. It reads only these pods, and their events. */

import { type ApiClient, listPodsOn } from '../../clients/api-client.ts';
import { judgePodStop, type RunningPod, type StopKind, summarizePod } from '../../health/pods/stopped.ts';
import { readNode } from '../../health/state/node-objects.ts';
import { isMirrorPod, isServing, PATHS, uidOf } from '../../kubernetes/api/objects.ts';
import { mapConcurrent } from '../../util/concurrency.ts';
import { listed, oneLine } from '../../util/text.ts';
import { formatCheckKey, parseCheckKey } from './check-key.ts';
import { failedOutcome } from './steps/steps.ts';
import type { CheckOutcome } from './verdict.ts';

export interface PodsBeforeRestart {
  readonly pods: readonly RunningPod[];
  /** The kinds of stops that count as failures: the restart can cause them, and the plan has not announced them. */
  readonly kinds: readonly StopKind[];
}

/**
 * The ready pods of a node, without static pods, which have their own checks.
 * @throws ProbeError
 */
export async function readRunningPods(
  api: ApiClient,
  node: string,
  kinds: readonly StopKind[],
  signal: AbortSignal,
): Promise<PodsBeforeRestart> {
  const pods = (await listPodsOn(api, node, signal))
    .filter((pod) => isServing(pod) && !isMirrorPod(pod))
    .map(summarizePod);

  const object = kinds.includes('evicted') ? await readNode(api, node, { signal }) : undefined;
  const isEvicting = object?.status?.conditions?.some(
    ({ type, status }) => type?.endsWith('Pressure') && status === 'True',
  );
  // if the node is already under pressure, evictions do not count: the new thresholds may be the remedy
  return { pods, kinds: isEvicting ? kinds.filter((kind) => kind !== 'evicted') : kinds };
}

/**
 * Events are also read for this many pods that look unchanged: during its grace period, only events show that a pod is being
 * recreated. A setting that recreates pods affects all of them, so a few are enough.
 */
const SAMPLE_SIZE = 5;

/** A failure must last this long, so it is read again: the pod may only have been deleted between the reads of pods and events. */
const CONFIRMATION_SECONDS = 1;

export const isAboutStoppedPods = ({ key }: Pick<CheckOutcome, 'key'>): boolean =>
  parseCheckKey(key).kind === 'stopped-pods';

/**
 * @returns a failed check if the restart has stopped pods.
 * @throws ProbeError
 */
export async function findStoppedPods(
  api: ApiClient,
  node: string,
  { pods, kinds }: PodsBeforeRestart,
  signal: AbortSignal,
): Promise<readonly CheckOutcome[]> {
  if (!pods.length) return [];

  const currentPods = new Map((await listPodsOn(api, node, signal)).map((pod) => [uidOf(pod), pod]));
  const judge = async (before: RunningPod) => {
    const { uid, namespace, name, containerIds } = before;
    const pod = currentPods.get(uid);
    const looksSame = pod && isServing(pod) && summarizePod(pod).containerIds === containerIds;
    const isSample = kinds.includes('recreated') && pods.indexOf(before) < SAMPLE_SIZE;

    let stop = judgePodStop(before, pod, []);
    if (!stop && (!looksSame || isSample)) {
      const query = { fieldSelector: `involvedObject.uid=${uid}` };
      stop = judgePodStop(before, pod, await api.list(PATHS.events.in(namespace), { query, signal }));
    }
    return stop && kinds.includes(stop.kind) ? [{ ...stop, name: `${namespace}/${name}` }] : [];
  };

  const stopped = (await mapConcurrent(pods, judge)).flat();
  const [first] = stopped;
  if (!first) return [];

  const names = stopped.map(({ name }) => name);
  const text = `${node}: the restart has stopped running pods: ${listed(names, 10)} (${oneLine(first.evidence, 300)})`;
  const key = formatCheckKey({ kind: 'stopped-pods', node });
  return [{ key, node, ...failedOutcome(text), seconds: CONFIRMATION_SECONDS }];
}
