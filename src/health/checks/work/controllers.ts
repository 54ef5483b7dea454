/** Checks that the scheduler and the controllers make progress. A process can be healthy and lead, but still process nothing. */

import { type ApiClient, type ApiRequest, bodyOf, isSuccess } from '../../../clients/api-client.ts';
import { fullName } from '../../../kubernetes/api/manifest.ts';
import type { ApiObject, ApiPath, List, Pod } from '../../../kubernetes/api/objects.ts';
import { conditionOf, isTerminating, PATHS, uidOf } from '../../../kubernetes/api/objects.ts';
import { CONTROLLERS } from '../../../kubernetes/rules/disabled-work.ts';
import { pause } from '../../../util/concurrency.ts';
import type { JsonMap } from '../../../util/json.ts';
import { oneLine } from '../../../util/text.ts';
import { scaled } from '../../../util/timeouts.ts';
import { type Finding, finding } from '../../causes/table.ts';
import { isObserved, type WorkloadObject } from '../../pods/workload-rollout.ts';
import type { Candidate } from './candidates.ts';

interface ProgressInput {
  readonly api: Pick<ApiClient, 'request'>;
  readonly signal: AbortSignal;
}

/** Milliseconds for which an object may stay unprocessed without being a problem, for example during a leader election. */
const PATIENCE_MS = scaled(30_000);

/** How long a component is watched: one that is busy, but not stuck, makes some progress in this time. */
const PROGRESS_SECONDS = scaled(3);

/** Only one page is read, so that the requests do not grow with the cluster. */
const PAGE_SIZE = 50;

async function firstPage<T extends JsonMap>({ api, signal }: ProgressInput, path: ApiPath<T>, options: ApiRequest) {
  const answer = await api.request('GET', path, { ...options, query: { ...options.query, limit: PAGE_SIZE }, signal });
  if (!isSuccess(answer)) return {};
  return bodyOf<List<T>>(answer) ?? {};
}

/** Milliseconds since its last change, except for those of its status. */
function sinceChange({ metadata }: ApiObject, now: number): number {
  const changes = (metadata?.managedFields ?? [])
    .filter(({ subresource }) => subresource !== 'status')
    .flatMap(({ time }) => time ?? []);
  return now - Math.max(...[metadata?.creationTimestamp ?? '', ...changes].map(Date.parse));
}

/**
 * Whether a pod has waited too long for the scheduler, which sets the condition PodScheduled with each decision. Pods that may
 * wait for a gate, a device, a volume or a preemption can lack that condition for good reason, and do not count.
 */
export const awaitsDecision = (pod: Pod, now: number): boolean =>
  !conditionOf(pod, 'PodScheduled') &&
  !isTerminating(pod) &&
  !pod.spec?.schedulingGates?.length &&
  !pod.spec?.resourceClaims?.length &&
  !pod.spec?.volumes?.some((volume) => volume.persistentVolumeClaim || volume.ephemeral) &&
  !pod.status?.nominatedNodeName &&
  sinceChange(pod, now) > PATIENCE_MS;

/**
 * Whether pods of the default scheduler wait, while it decides nothing.
 * @throws ProbeError
 */
export async function checkScheduling(input: ProgressInput): Promise<readonly Finding[]> {
  const fieldSelector = 'spec.nodeName=,spec.schedulerName=default-scheduler,status.phase=Pending';
  const { items = [], metadata } = await firstPage(input, PATHS.pods.all, { query: { fieldSelector } });
  const waiting = items.filter((pod) => awaitsDecision(pod, Date.now()));
  if (!waiting.length) return [];

  // Any event shows that the scheduler works: a bound pod leaves this selection (DELETED), and one that fits nowhere is MODIFIED.
  const { text: events } = await input.api.request('GET', PATHS.pods.all, {
    query: { fieldSelector, watch: true, resourceVersion: metadata?.resourceVersion, timeoutSeconds: PROGRESS_SECONDS },
    lines: /^\{"type":"(DELETED|MODIFIED)"/,
    signal: input.signal,
  });
  const pods = waiting.map((pod) => oneLine(fullName(pod)));
  return events ? [] : [finding('error', 'pods-unscheduled', { pods }, { component: 'kube-scheduler' })];
}

const KINDS = [
  ['deployment', 'Deployment', PATHS.deployments.all],
  ['replicaset', 'ReplicaSet', PATHS.replicaSets.all],
  ['daemonset', 'DaemonSet', PATHS.daemonSets.all],
] as const;

export const isBehind = (object: WorkloadObject, now: number): boolean =>
  !isObserved(object) && !isTerminating(object) && sinceChange(object, now) > PATIENCE_MS;

/**
 * Finds controllers that have stopped processing changes (`metadata.generation`). An unprocessed object does not prove that: it may
 * fail, like a Deployment whose quota is used up. So a controller is not reported if its work queue is empty or makes progress.
 * @throws ProbeError
 */
export async function checkGenerations(input: ProgressInput, candidates: readonly Candidate[]) {
  const found = KINDS.map(async ([controller, kind, path]): Promise<readonly Finding[]> => {
    const listBehind = async (options: ApiRequest = {}) => {
      const page = await firstPage<WorkloadObject>(input, path as string, options);
      return (page.items ?? []).filter((each) => isBehind(each, Date.now()));
    };

    const objects = await listBehind();
    if (!objects.length) return [];

    const before = (await leaderQueues(candidates))?.get(controller);
    if (before && !before.waiting) return [];

    await pause(PROGRESS_SECONDS * 1000, input.signal);
    const after = (await leaderQueues(candidates))?.get(controller);
    const stillBehind = await listBehind({ readAgain: true });
    const lasting = stillBehind.filter((each) => objects.some((old) => uidOf(old) === uidOf(each)));
    const hasProgressed = after !== undefined && after.done !== before?.done;
    if (!lasting.length || hasProgressed) return [];

    const evidence = { controller, objects: lasting.map((each) => oneLine(`${kind} ${fullName(each)}`)) };
    return [finding('error', 'controller-behind', evidence, { component: 'kube-controller-manager' })];
  });
  return (await Promise.all(found)).flat();
}

export interface Queue {
  readonly waiting: number;
  readonly done: number;
}

const QUEUE_METRIC = /^workqueue_(depth|work_duration_seconds_count)\{name="(\w+)"\} (\S+)$/;

/** The queues of the controllers that run, by their name. Pure. */
export function queuesIn(metrics: readonly string[]): ReadonlyMap<string, Queue> {
  const samples = metrics.map((line) => {
    const [, metric, queue, value] = QUEUE_METRIC.exec(line) ?? [];
    return { metric, queue, value };
  });

  const queues = new Map<string, Queue>();
  for (const { name, queue } of CONTROLLERS) {
    const read = (metric: string) => samples.find((each) => each.metric === metric && each.queue === queue)?.value;
    const waiting = read('depth');
    const done = read('work_duration_seconds_count') ?? 0;
    if (waiting !== undefined) queues.set(name, { waiting: Number(waiting), done: Number(done) });
  }
  return queues;
}

/**
 * The work queues of the leading controller manager; standbys have none. It queues all existing objects when it starts.
 * @returns undefined if no queues were found, and the leader may be a process whose metrics cannot be read
 */
async function leaderQueues(candidates: readonly Candidate[]): Promise<ReadonlyMap<string, Queue> | undefined> {
  const managers = candidates.filter(({ component }) => component === 'kube-controller-manager');
  const all = await Promise.all(managers.map(({ client }) => client.controllerMetrics(QUEUE_METRIC)));
  const queues = queuesIn(all.flatMap((lines) => lines ?? []));
  const haveAllResponded = all.length > 0 && !all.includes(undefined);
  return queues.size || haveAllResponded ? queues : undefined;
}
