import type { ReadingApi } from '../../clients/api-client.ts';
import type { Taint } from '../../config/cluster.ts';
import { nameOf, readManifest } from '../../kubernetes/manifest.ts';
import { PATHS } from '../../kubernetes/objects.ts';
import { readyApi } from '../../operation/connections.ts';
import { type Marks, type NodeMarks, nodeMarks, workerMarks } from '../../render/cluster/object.ts';
import { KUBELET_CONFIG, KUBELET_DROP_IN } from '../../render/layout.ts';
import { compareMarks } from '../../rollout/objects/mark-nodes.ts';
import { nodeChanges } from '../../rollout/plan/has-changes.ts';
import type { WorkerPlan } from '../../rollout/workers/plan.ts';
import { BootstrapError } from '../../util/errors.ts';
import { isMap, type Json, listAt, sameJson } from '../../util/json.ts';
import { listed } from '../../util/text.ts';
import { deliverObjects } from './api-objects.ts';
import { type ApiContext, type ApiInput, always, apiTask } from './task.ts';

const hasAny = ({ labels, taints }: Marks): boolean => Object.keys(labels).length + taints.length > 0;

/**
 * Sets and removes the labels and taints of workers: a kubelet sets them only when it registers. Those of control-plane nodes are
 * among the API objects; this task only adds their record if it is missing, which plans do not show.
 */
export const setLabelsAndTaints = apiTask(async (input) => {
  const {
    loaded: { cluster },
    workers = [],
  } = input;
  if (!cluster.controlPlaneNodes.length) return undefined;
  const isChosen = (name: string) => input.access === 'api' || input.chosen.has(name);
  const plans = new Map(workers.map((each) => [each.node.name, each]));
  const ofWorkers = cluster.workers
    .filter(({ name }) => isChosen(name))
    .map((node) => {
      const worker = plans.get(node.name);
      const marks: NodeMarks = { ...workerMarks(node), ...(worker && { previous: removedMarks(worker) }) };
      // a new kubelet registers during this run
      const isStarting = worker?.plan.kubelet === 'start';
      return { marks, isStarting, changes: worker !== undefined && nodeChanges(worker.plan) };
    });
  const ofControlPlane = nodeMarks(cluster).filter(({ node, always }) => isChosen(node) && hasAny(always));
  if (!ofWorkers.length && !ofControlPlane.length) return undefined;

  const { nodes } = (await readNodes(input, 0)) ?? {};
  // with control-plane nodes, the plan shows that the API is unavailable
  if (!nodes && !input.controlPlane && ofWorkers.some(({ marks }) => hasAny(marks.always)))
    input.warn('the labels and taints of workers were not checked, because the API is unavailable');
  const compare = (marks: NodeMarks) => {
    const node = nodes?.get(marks.node);
    return node && compareMarks(node, marks);
  };
  const isDue = ({ marks, isStarting, changes }: (typeof ofWorkers)[number]) =>
    compare(marks)?.patch !== undefined ||
    (isStarting && hasAny(marks.always)) ||
    (!nodes && changes && [marks.always, marks.previous].some((each) => each && hasAny(each)));
  const due = [
    ...ofWorkers.filter(isDue).map(({ marks }) => marks),
    ...ofControlPlane.filter((marks) => compare(marks)?.patch && !compare(marks)?.change),
  ];
  if (!due.length) return undefined;
  const objects = ofWorkers.flatMap(({ marks }) => compare(marks)?.change ?? []);
  return { objects, when: always, run: (context) => setMarks(context, input, due) };
});

/** The Nodes by name. Undefined if the run uses SSH and the API is unavailable. @param seconds to wait for an API server */
async function readNodes(input: ApiInput, seconds?: number) {
  const from = async (api: ReadingApi) => {
    const all = await api.list(PATHS.nodes.all, { signal: input.signal });
    return { api, nodes: new Map(all.map((each) => [nameOf(each), each])) };
  };
  if (input.access !== 'ssh') return from(input.api);
  try {
    return await from((seconds === 0 && input.api) || (await readyApi(input.connections, seconds)));
  } catch (error) {
    if (input.signal.aborted || !(error instanceof BootstrapError)) throw error;
    return undefined;
  }
}

/** Workers can be set up while the API is unavailable, so a Node that cannot be changed yet causes only a warning. */
async function setMarks({ run, results }: ApiContext, input: ApiInput, nodes: readonly NodeMarks[]) {
  const { api } = (await readNodes(input)) ?? {};
  const warn = (names: readonly string[], why: string) =>
    run.warn(`the labels and taints of ${listed(names, 5)} were not set: ${why}`, 'run `bootstrap apply` again later');
  if (!api)
    return warn(
      nodes.map(({ node }) => node),
      'the API is unavailable',
    );
  const onWaiting = (names: readonly string[]) => run.waiting(`waiting for ${listed(names, 5)} to register`);
  const { changed, unregistered } = await deliverObjects(run, api, { objects: [], nodes }, { onWaiting });
  results.objects.push(...changed);
  if (unregistered.length) warn(unregistered, 'the kubelet has not registered');
}

/** What the plan removes from the kubelet's settings. Older versions of bootstrap, and user-data, leave no record on the Node. */
function removedMarks({ node: { fileSet }, contents }: WorkerPlan): Marks {
  const removed = (path: string, read: (content: Buffer) => readonly Json[]) => {
    const [before, after] = [contents.get(path), fileSet.files.find((file) => file.path === path)?.content];
    if (!before || !after || before.equals(after)) return [];
    const kept = read(after);
    return read(before).filter((each) => !kept.some((other) => sameJson(each, other)));
  };
  const labelsIn = (unit: Buffer) => /--node-labels=([^\s"]+)/.exec(unit.toString())?.[1]?.split(',') ?? [];
  const taintsIn = (config: Buffer) => listAt(readManifest(config), 'registerWithTaints');
  return {
    labels: Object.fromEntries(removed(KUBELET_DROP_IN, labelsIn).map((label) => String(label).split('='))),
    taints: removed(KUBELET_CONFIG, taintsIn).filter(isMap) as unknown as readonly Taint[],
  };
}
