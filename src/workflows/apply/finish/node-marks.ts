import type { ReadingApi } from '../../../clients/api-client.ts';
import type { ClusterNode, Taint } from '../../../config/cluster.ts';
import { listNodes } from '../../../health/state/node-objects.ts';
import { nameOf, readManifest } from '../../../kubernetes/api/manifest.ts';
import type { Node } from '../../../kubernetes/api/objects.ts';
import { REVISIONS } from '../../../machines/revisions.ts';
import { type Marks, type NodeMarks, nodeMarks, workerMarks } from '../../../render/cluster/object.ts';
import { KUBELET_CONFIG, KUBELET_DROP_IN } from '../../../render/layout.ts';
import { compareMarks, hasRecord, missingTaints, taintText } from '../../../rollout/objects/mark-nodes.ts';
import { nodeChanges } from '../../../rollout/plan/has-changes.ts';
import type { WorkerPlan } from '../../../rollout/workers/plan.ts';
import { readyApi } from '../../../session/connections.ts';
import { suggest } from '../../../util/advice.ts';
import { mapConcurrent } from '../../../util/concurrency.ts';
import { BootstrapError } from '../../../util/errors.ts';
import { isMap, type Json, listAt, sameJson } from '../../../util/json.ts';
import { groupByKey, listed } from '../../../util/text.ts';
import type { ApiTaskContext } from '../context.ts';
import type { ApiTaskInput } from '../input.ts';
import { applyAndReportObjects } from '../objects/api-objects.ts';
import { alwaysRun, defineApiTask } from '../task.ts';

/**
 * The task that makes the labels and taints ("marks") of the Nodes match the cluster file. `src/rollout/objects/mark-nodes.ts`
 * compares them.
 *
 * An annotation on each Node, its "record", lists the marks that bootstrap has set. A taint that the Node once had, but now
 * lacks, was removed on purpose, and is not added again. If a Node has no record, the kubelet's settings show which taints it
 * registered with.
 */

const hasLabelsOrTaints = ({ labels, taints }: Marks): boolean => Object.keys(labels).length + taints.length > 0;

/** The desired labels and taints ("marks") of the chosen nodes, and the Node objects at the time of the plan. */
export async function planLabelsAndTaints(input: ApiTaskInput) {
  const { config, workers = [] } = input;
  const { cluster } = config;
  const isChosen = (name: string) =>
    cluster.controlPlaneNodes.length > 0 && (input.access === 'api' || input.chosen.has(name));
  const chosenWorkers = cluster.workers.filter(({ name }) => isChosen(name));
  const ofControlPlane = nodeMarks(cluster).filter(({ node, always }) => isChosen(node) && hasLabelsOrTaints(always));

  const needsNodes = chosenWorkers.length > 0 || ofControlPlane.length > 0;
  // 0: the plan does not wait for an API server
  const nodes = needsNodes ? (await readNodes(input, 0))?.nodes : undefined;

  const plans = new Map(workers.map((each) => [each.node.name, each]));
  const ofWorkers = await mapConcurrent(chosenWorkers, (node) => planWorkerMarks(node, plans.get(node.name), nodes));
  return { ofWorkers, ofControlPlane, nodes };
}

interface WorkerMarks {
  readonly marks: NodeMarks;
  /** This run starts its kubelet. */
  readonly isStarting: boolean;
  /** This run changes its machine. */
  readonly changes: boolean;
}

/** @param worker undefined if its machine was not read */
async function planWorkerMarks(
  node: ClusterNode,
  worker: WorkerPlan | undefined,
  nodes: ReadonlyMap<string, Node> | undefined,
): Promise<WorkerMarks> {
  const desiredMarks = workerMarks(node);
  if (!worker) return { marks: { ...desiredMarks, registered: 'unknown' }, isStarting: false, changes: false };

  const isStarting = worker.plan.kubelet === 'start';
  const isUnregistered = nodes ? !nodes.has(desiredMarks.node) : worker.plan.currentRevision === undefined;
  const registersNow = isUnregistered && isStarting;
  const registered = registersNow ? node.taints : await readRegistrationTaints(worker, nodes?.get(desiredMarks.node));

  const marks = { ...desiredMarks, registered, previous: findRemovedLabelsAndTaints(worker) };
  return { marks, isStarting, changes: nodeChanges(worker.plan) };
}

/** A note for each taint of the cluster file that is not added, with its nodes. */
function describeSkippedTaints(
  all: readonly NodeMarks[],
  nodes: ReadonlyMap<string, Node> | undefined,
): readonly string[] {
  const nodesByTaint = (kind: 'removed' | 'unknown') => {
    const pairs = all.flatMap((marks) => {
      const node = nodes?.get(marks.node);
      const taints = node ? missingTaints(node, marks)[kind] : [];
      return taints.map((taint) => [taintText(taint), marks.node] as const);
    });
    return [...groupByKey(pairs)];
  };

  return [
    ...nodesByTaint('removed').map(
      ([taint, names]) => `the taint ${taint} was removed from ${listed(names)}, and is not added again`,
    ),
    ...nodesByTaint('unknown').map(
      ([taint, names]) =>
        `the taint ${taint} is not added to ${listed(names)}, where it may have been removed on purpose. \`kubectl taint node ${names.join(' ')} ${taint}\` adds it`,
    ),
  ];
}

/**
 * Sets and removes the labels and taints of workers: a kubelet sets them only when it registers. Those of control-plane nodes are
 * applied with the API objects. For them, this task only adds the annotation that records the marks, which plans do not show.
 */
export const setLabelsAndTaints = defineApiTask(async (input) => {
  const { ofWorkers, ofControlPlane, nodes } = await input.read.marks();
  if (!ofWorkers.length && !ofControlPlane.length) return undefined;

  // if control-plane nodes are part of the plan, it already reports that the API is unavailable
  if (!nodes && !input.controlPlane && ofWorkers.some(({ marks }) => hasLabelsOrTaints(marks.always)))
    input.warn('the labels and taints of workers were not checked, because the API is unavailable');

  const compare = (marks: NodeMarks) => {
    const node = nodes?.get(marks.node);
    return node && compareMarks(node, marks);
  };
  const isDue = ({ marks, isStarting, changes }: WorkerMarks): boolean => {
    if (compare(marks)?.patch) return true;
    if (isStarting && hasLabelsOrTaints(marks.always)) return true;

    // the Node could not be compared, so a worker that changes is due if it has or had any marks
    const changesWithoutApi = changes && !nodes;
    return changesWithoutApi && [marks.always, marks.previous].some((each) => each && hasLabelsOrTaints(each));
  };
  const lacksOnlyRecord = (marks: NodeMarks) => compare(marks)?.patch && !compare(marks)?.change;
  const due = [...ofWorkers.filter(isDue).map(({ marks }) => marks), ...ofControlPlane.filter(lacksOnlyRecord)];

  const notes = describeSkippedTaints([...ofControlPlane, ...ofWorkers.map(({ marks }) => marks)], nodes);
  if (!due.length) return { notes };

  const objects = ofWorkers.flatMap(({ marks }) => compare(marks)?.change ?? []);
  return { objects, notes, when: alwaysRun, run: (context) => patchLabelsAndTaints(context, input, due) };
});

/**
 * The Nodes by name. Undefined if the run uses SSH and the API is unavailable.
 * @param seconds to wait for an API server
 */
export async function readNodes(input: ApiTaskInput, seconds?: number) {
  const readFrom = async (api: ReadingApi) => {
    const all = await listNodes(api, { signal: input.signal });
    return { api, nodes: new Map(all.map((each) => [nameOf(each), each])) };
  };

  if (input.access !== 'ssh') return readFrom(input.api);
  try {
    if (seconds === 0 && input.api) return await readFrom(input.api);
    return await readFrom(await readyApi(input.connections, seconds));
  } catch (error) {
    if (input.signal.aborted || !(error instanceof BootstrapError)) throw error;
    return undefined;
  }
}

/** Workers can be set up while the API is unavailable, so a Node that cannot be changed yet causes only a warning. */
async function patchLabelsAndTaints(
  { run, results }: ApiTaskContext,
  input: ApiTaskInput,
  nodes: readonly NodeMarks[],
) {
  const warn = (names: readonly string[], why: string) =>
    run.warn(
      `the labels and taints of ${listed(names, 5)} were not set: ${why}`,
      `run ${suggest('bootstrap apply')} again later`,
    );

  const api = (await readNodes(input))?.api;
  if (!api) {
    const names = nodes.map(({ node }) => node);
    return warn(names, 'the API is unavailable');
  }

  const onWaiting = (names: readonly string[]) => run.waiting(`waiting for ${listed(names, 5)} to register`);
  const { changed, unregistered } = await applyAndReportObjects(run, api, { objects: [], nodes }, { onWaiting });
  results.objects.push(...changed);
  if (unregistered.length) warn(unregistered, 'the kubelet has not registered');
}

const parseKubeletTaints = (config: Buffer) => listAt(readManifest(config), 'registerWithTaints');

/**
 * The taints that were in the kubelet's `registerWithTaints` in every revision since its Node was created.
 * Empty if the Node has the annotation that records its marks, which makes this search unnecessary.
 */
async function readRegistrationTaints(worker: WorkerPlan, object: Node | undefined): Promise<readonly Taint[]> {
  const { node, contents, plan, facts } = worker;
  // an unchanged file was not read from the node, so the desired content is used
  const isConfigUnchanged = !plan.changes.some(({ path, rewritten }) => path === KUBELET_CONFIG && rewritten);
  const config = isConfigUnchanged
    ? node.fileSet.files.find(({ path }) => path === KUBELET_CONFIG)?.content
    : contents.get(KUBELET_CONFIG);
  const taints = (config ? parseKubeletTaints(config) : []).filter(isMap);
  if (!taints.length || (object && hasRecord(object))) return [];

  const created = Date.parse(object?.metadata?.creationTimestamp ?? '');
  const earlier = facts.revisions.filter(({ number }) => number < (facts.current ?? 0));
  // the last revision that was installed before the Node was created
  const revisionAtRegistration = facts.revisions.findLast(({ at }) => Date.parse(at) < created)?.number ?? 0;
  const sinceRegistration = earlier.filter(({ number }) => number >= revisionAtRegistration);
  const paths = sinceRegistration.map(({ number }) => `${REVISIONS}/${number}/files${KUBELET_CONFIG}`);

  const configs = paths.length ? await node.agent.read(paths) : new Map<string, Buffer>();
  const earlierTaints = [...configs.values()].map(parseKubeletTaints);
  const wasAlwaysSet = (taint: Json) => earlierTaints.every((list) => list.some((each) => sameJson(each, taint)));
  return taints.filter(wasAlwaysSet) as unknown as Taint[];
}

/** What the plan removes from the kubelet's settings. Older versions of bootstrap, and user-data, leave no record on the Node. */
function findRemovedLabelsAndTaints({ node: { fileSet }, contents }: WorkerPlan): Marks {
  const removed = (path: string, read: (content: Buffer) => readonly Json[]) => {
    const before = contents.get(path);
    const after = fileSet.files.find((file) => file.path === path)?.content;
    if (!before || !after || before.equals(after)) return [];
    const kept = read(after);
    return read(before).filter((each) => !kept.some((other) => sameJson(each, other)));
  };

  const labelsIn = (unit: Buffer) => /--node-labels=([^\s"]+)/.exec(unit.toString())?.[1]?.split(',') ?? [];
  return {
    labels: Object.fromEntries(removed(KUBELET_DROP_IN, labelsIn).map((label) => String(label).split('='))),
    taints: removed(KUBELET_CONFIG, parseKubeletTaints).filter(isMap) as unknown as readonly Taint[],
  };
}
