import { type ApiClient, isSuccess } from '../../clients/api-client.ts';
import { patchObject, pendingIfSilent, rejection, retryFor } from '../../clients/api-retry.ts';
import { watchObjects } from '../../clients/api-watch.ts';
import { unlessRejected } from '../../health/addons.ts';
import { diagnose, type Problem, withSubject } from '../../health/causes/diagnose.ts';
import { annotateRecord, recordAnnotation } from '../../health/generations.ts';
import { isUp, type OwnWorkload, ownWorkloads } from '../../health/network/pods.ts';
import { mirrorPodOf } from '../../health/pods/mirror-pod.ts';
import { podFindings, podsOf, readWorkload, rejectedPods, targetOf } from '../../health/work/workloads.ts';
import { rolloutOf, type WorkloadObject } from '../../health/workload-rollout.ts';
import { isReady, nodeNameOf, PATHS, type Pod, uidOf } from '../../kubernetes/objects.ts';
import { type ClusterObject, objectName, objectPath } from '../../render/cluster/object.ts';
import { PORTS } from '../../render/layout.ts';
import { applyOne } from '../../rollout/objects/server-side-apply.ts';
import { SETTLE_MS } from '../../rollout/step.ts';
import { BootstrapError, errorText } from '../../util/errors.ts';
import type { Pending } from '../../util/failed-check.ts';
import { below, isMap, type JsonMap, jsonText, parseJson, textAt, withEntries } from '../../util/json.ts';
import { sha256 } from '../../util/sha256.ts';
import { isoSeconds, listed } from '../../util/text.ts';
import { scaled } from '../../util/timeouts.ts';
import { type CheckResult, checkResult, waitFor } from '../../util/wait.ts';
import { changingApi, desiredObjects, objectDiff } from './api-objects.ts';
import { lastingOnes } from './regressions.ts';
import { type ApiContext, type ApiInput, apiTask, shared } from './task.ts';

/** Changes of kube-proxy, flannel and CoreDNS are tried on their first new pod, and reverted if that fails. */

interface PlannedWorkload {
  readonly own: OwnWorkload;
  /** The desired DaemonSet or Deployment, and its ConfigMap. */
  readonly objects: readonly ClusterObject[];
  /** Only its ConfigMap changes. CoreDNS would reload that minutes later, in all pods at once. */
  readonly needsRestart: boolean;
}

/** The existing workloads whose pods the plan replaces. */
export const plannedWorkloads = shared(async (input: ApiInput): Promise<readonly PlannedWorkload[]> => {
  const { changes = [] } = (await objectDiff(input).catch(() => undefined)) ?? {};
  const changesAt = (object: string, start: string) =>
    changes.some((each) => each.object === object && each.fields.some((field) => field.startsWith(start)));
  return ownWorkloads(input.loaded.cluster).flatMap((own) => {
    const names = [objectName(own), objectName({ ...own, kind: 'ConfigMap', name: own.config })] as const;
    const objects = desiredObjects(input)?.objects.filter((each) => names.includes(objectName(each))) ?? [];
    const hasNewPods = changesAt(names[0], 'spec.template');
    const isCreated = changes.some(({ kind, object }) => kind === 'create' && object === names[0]);
    const needsRestart = own.workload === 'CoreDNS' && !hasNewPods && !isCreated && changesAt(names[1], 'data');
    return hasNewPods || needsRestart ? [{ own, objects, needsRestart }] : [];
  });
});

interface WorkloadChange extends PlannedWorkload {
  /** In the order of `objects`. */
  readonly previous: readonly (JsonMap | undefined)[];
  readonly pods: readonly Pod[];
}

/** The workloads that worked, and that this run changes; without those that it has reverted. */
export const workloadChanges = shared((_: ApiInput) => new Map<OwnWorkload, WorkloadChange>());

/** Annotates the ConfigMap `kube-system/bootstrap` with the digests of the changes that were reverted last. */
const REVERTED = 'reverted';

const digestOf = ({ objects }: PlannedWorkload): string =>
  sha256(jsonText(objects.map(({ data }) => data))).slice(0, 16);

/** The planned changes that an earlier run has reverted. */
export async function revertedBefore(input: ApiInput): Promise<readonly string[]> {
  const planned = await plannedWorkloads(input);
  const digests = input.api && planned.length ? await recordAnnotation(input.api, REVERTED) : '';
  return planned.filter((each) => digests.includes(digestOf(each))).map(({ own }) => own.workload);
}

/** A pod without a readiness probe is ready as soon as it starts, so a DaemonSet would replace all pods before the first one crashes. */
const HOLD_SECONDS = 10;

async function patchSpec(api: ApiClient, own: OwnWorkload, spec: JsonMap, signal: AbortSignal): Promise<void> {
  const answer = await patchObject(api, objectPath(own), { spec }, retryFor(scaled(60), signal));
  if (!isSuccess(answer)) throw rejection(answer, `change ${objectName(own)}`);
}

/** As `kubectl rollout restart` does it. */
const restartedAt = (time: string | null) => ({
  template: { metadata: { annotations: { 'kubectl.kubernetes.io/restartedAt': time } } },
});

const liveOf = ({ objects, previous, own }: WorkloadChange): WorkloadObject | undefined =>
  previous[objects.findIndex(({ kind }) => kind === own.kind)];

const isHeld = (change: WorkloadChange): boolean =>
  change.own.kind === 'DaemonSet' && [0, HOLD_SECONDS].includes(liveOf(change)?.spec?.minReadySeconds ?? 0);

/** Before the API objects change: keeps their previous versions. */
export const recordWorkloads = apiTask(async (input) => {
  const planned = await plannedWorkloads(input);
  if (!planned.length) return undefined;
  const run = async ({ signal }: ApiContext) => {
    const api = await changingApi(input);
    for (const each of planned) {
      const previous = await Promise.all(each.objects.map((object) => api.get(objectPath(object), { signal })));
      const change = { ...each, previous, pods: await podsOf({ api, signal }, each.own) };
      // what does not work cannot break
      if (!change.pods.some(isReady)) continue;
      workloadChanges(input).set(each.own, change);
      if (isHeld(change)) await patchSpec(api, each.own, { minReadySeconds: HOLD_SECONDS }, signal);
    }
  };
  const restart = {
    label: 'restart',
    rows: ['CoreDNS: its Corefile changes, so its pods are replaced one at a time'],
    summary: ['CoreDNS restarts'],
    restarts: ['CoreDNS'],
    data: {},
  };
  return { run, ...(planned.some(({ needsRestart }) => needsRestart) && { part: restart }) };
});

/** Seconds for the first new pod, which may have to pull its image. */
const FIRST_POD_SECONDS = scaled(90);

/** After the objects of this kind have changed. */
const firstPodsTask = (kind: OwnWorkload['kind']) =>
  apiTask(async (input) => {
    const planned = (await plannedWorkloads(input)).filter(({ own }) => own.kind === kind);
    if (!planned.length) return undefined;
    const run = async (context: ApiContext) => {
      const { signal } = context;
      const api = await changingApi(input);
      for (const { own, needsRestart } of planned)
        if (needsRestart) await patchSpec(api, own, restartedAt(isoSeconds(Date.now())), signal);
      const changes = planned.flatMap(({ own }) => workloadChanges(input).get(own) ?? []);
      const found = await Promise.all(changes.map((change) => awaitFirstPod(input, context, change)));
      const failed = changes.filter((_, i) => found[i]?.length);
      const lines = failed.length ? await revertWorkloads(input, context, failed) : [];
      for (const change of changes)
        if (isHeld(change)) await patchSpec(api, change.own, { minReadySeconds: null }, signal);
      if (!failed.length) return;
      const names = listed(failed.map(({ own }) => own.workload));
      const message = [
        `the change breaks ${names}:`,
        ...found.flat().map((each) => `  ${withSubject(each)}`),
        ...lines,
      ];
      throw new BootstrapError('failed', message.join('\n'), { hint: found.flat()[0]?.hint ?? '' });
    };
    return { step: `the first new pod of ${listed(planned.map(({ own }) => own.workload))}`, run };
  });

export const checkFirstNetworkPods = firstPodsTask('DaemonSet');
export const checkFirstDnsPod = firstPodsTask('Deployment');

/** @returns why the new pods fail; empty once one of them works, or if none has shown a result in time */
async function awaitFirstPod(input: ApiInput, { run, signal }: ApiContext, change: WorkloadChange) {
  const { own } = change;
  const api = await changingApi(input);
  const request = { cluster: input.loaded.cluster, api, signal };
  const old = new Set(change.pods.map(uidOf));
  const failedOn = new Set(change.pods.filter((pod) => !isReady(pod)).map(targetOf));
  const lasting = lastingOnes();
  let broken: readonly Problem[] = [];
  const look = async (): Promise<CheckResult> => {
    const [live, all] = await Promise.all([readWorkload(request, own), podsOf(request, own)]);
    const pods = all.filter((pod) => !old.has(uidOf(pod)));
    if (!live || pods.some((pod) => isUp({ ...request, settleMs: SETTLE_MS }, pod))) return { kind: 'good' };
    if (rolloutOf(own.kind, live).kind === 'failed') return { kind: 'good' };
    const isOnWorkingNode = async (pod: Pod) =>
      !failedOn.has(targetOf(pod)) && (!nodeNameOf(pod) || isReady(await api.get(PATHS.nodes.named(nodeNameOf(pod)))));
    const found = await Promise.all(
      pods.map(async (pod) => ((await isOnWorkingNode(pod)) ? podFindings(request, own, pod) : [])),
    );
    const rejected = await rejectedPods(request, own, live);
    const problems = [...found.flat(), ...rejected].flatMap((each) => diagnose([each]));
    const isCrashing = pods.some((pod, i) => found[i]?.length && mirrorPodOf(pod).restarts > 1);
    // one crash may be an accident
    const certain = pods.some((pod) => isReady(pod)) ? [] : problems;
    broken = isCrashing ? problems : lasting(certain);
    return {
      kind: broken.length ? 'failed' : 'pending',
      pending: problems.length ? problems.map(withSubject) : ['it'],
    };
  };
  const pending = await waitFor<Pending>(() => look().catch(pendingIfSilent), {
    ...{ seconds: FIRST_POD_SECONDS, signal, pauseMs: 500, watch: watchObjects(api, [own.pods]) },
    onPending: ([first]) =>
      run.waiting(`waiting for the first new pod of ${own.workload}${first === 'it' ? '' : `: ${first}`}`),
  });
  if (pending.length && !broken.length)
    run.warn(`no new pod of ${own.workload} is ready yet`, '`bootstrap status` shows whether it fails');
  return broken;
}

/** Seconds for which a command waits until all pods are replaced. That takes much longer in a large cluster. */
const ROLLOUT_SECONDS = scaled(90);

/** @returns whether all pods of these workloads were replaced, or fail */
export async function awaitRollouts(input: ApiInput, { run, signal }: ApiContext, all: readonly OwnWorkload[]) {
  if (!all.length) return true;
  const api = await changingApi(input);
  const look = async () => {
    const states = await Promise.all(
      all.map(async (own) => {
        const state = rolloutOf(own.kind, await readWorkload({ api, signal }, own));
        return state.kind === 'pending' ? state.pending.map((what) => `${own.workload} ${what}`) : [];
      }),
    );
    return checkResult(states.flat());
  };
  const onPending = ([first]: readonly string[]) => run.waiting(`waiting for a rollout: ${first}`);
  const options = { seconds: ROLLOUT_SECONDS, signal, pauseMs: 500, onPending };
  return !(await waitFor<Pending>(() => look().catch(pendingIfSilent), options)).length;
}

/** Restores the previous versions of these workloads and their ConfigMaps. @returns what has happened, as lines */
export async function revertWorkloads(input: ApiInput, context: ApiContext, changes: readonly WorkloadChange[]) {
  if (!changes.length) return [];
  const { run, signal } = context;
  const names = listed(changes.map(({ own }) => own.workload));
  try {
    const api = await changingApi(input);
    for (const change of changes) {
      const { own, needsRestart } = change;
      for (const object of previousObjects(change)) await applyOne(api, object, false, retryFor(scaled(60), signal));
      // its pods are replaced again, also the old ones, which may have reloaded the new Corefile
      if (needsRestart) await patchSpec(api, own, restartedAt(isoSeconds(Date.now())), signal);
      if (isHeld(change)) await patchSpec(api, own, { minReadySeconds: null }, signal);
      workloadChanges(input).delete(own);
      run.onEvent({ kind: 'object', object: objectName(own), what: 'rolled back' });
    }
    await annotateRecord(api, REVERTED, changes.map(digestOf).join()).catch(unlessRejected);
    const isDone = await awaitRollouts(
      input,
      context,
      changes.map(({ own }) => own),
    );
    return [
      `${names} ${changes.length > 1 ? 'were' : 'was'} rolled back${isDone ? '' : '; not all pods are ready yet'}`,
    ];
  } catch (error) {
    if (signal.aborted || !(error instanceof BootstrapError)) throw error;
    return [`${names} could not be rolled back: ${errorText(error)}`];
  }
}

/** The desired objects with their previous data or pod template. The ConfigMap comes first, because new pods read it. */
function previousObjects({ objects, previous, needsRestart }: WorkloadChange): readonly ClusterObject[] {
  return objects.flatMap((object, i) => {
    const [old, spec] = [previous[i], below(object.data, 'spec')];
    if (!old || (isMap(spec) && needsRestart)) return [];
    const fields = isMap(spec)
      ? { spec: withEntries(spec, { template: withoutRestart(below(old, 'spec', 'template')) }) }
      : { data: withVxlanPort(below(old, 'data'), object.data) };
    return [{ ...object, data: withEntries(object.data, fields) }];
  });
}

/** That annotation belongs to whoever has restarted the pods. */
function withoutRestart(template: ReturnType<typeof below>) {
  const [metadata, annotations] = [below(template, 'metadata'), below(template, 'metadata', 'annotations')];
  if (!isMap(template) || !isMap(metadata) || !isMap(annotations)) return template;
  const kept = withEntries(annotations, { 'kubectl.kubernetes.io/restartedAt': undefined });
  return withEntries(template, { metadata: withEntries(metadata, { annotations: kept }) });
}

/** Without a port in its configuration, flannel would keep the device with the new one. */
function withVxlanPort(data: ReturnType<typeof below>, desired: JsonMap) {
  const [old, next] = [data, below(desired, 'data')].map((each) => parseJson(textAt(each, 'net-conf.json')));
  const backend = below(old, 'Backend');
  if (!isMap(data) || !isMap(old) || !isMap(backend) || backend['Port'] || !below(next, 'Backend', 'Port')) return data;
  const config = withEntries(old, { Backend: withEntries(backend, { Port: PORTS.vxlan }) });
  return withEntries(data, { 'net-conf.json': jsonText(config) });
}
