import { listPodsOn } from '../../../clients/api-client.ts';
import { fullName } from '../../../kubernetes/api/manifest.ts';
import { isFinished, type Pod } from '../../../kubernetes/api/objects.ts';
import { compareMarks } from '../../../rollout/objects/mark-nodes.ts';
import { mapConcurrent } from '../../../util/concurrency.ts';
import { unlessRejected } from '../../../util/errors.ts';
import { below, isMap, type JsonMap } from '../../../util/json.ts';
import { listed } from '../../../util/text.ts';
import { readNodes } from '../finish/node-marks.ts';
import { defineApiTask } from '../task.ts';

/** Whether a node with these labels meets the `nodeSelector` and the required node affinity of a pod. Pure. */
function matchesNodeLabels({ spec }: Pod, labels: JsonMap): boolean {
  if (Object.entries(spec?.nodeSelector ?? {}).some(([key, value]) => labels[key] !== value)) return false;

  const terms = spec?.affinity?.nodeAffinity?.requiredDuringSchedulingIgnoredDuringExecution?.nodeSelectorTerms;
  if (!terms) return true;
  return terms.some(({ matchExpressions = [] }) =>
    matchExpressions.every(({ key = '', operator = '', values = [] }) => {
      // a label that a patch removes is null
      const value = labels[key] ?? undefined;
      const isListed = values.some((each) => each === value);
      const results: Record<string, boolean> = {
        In: isListed,
        NotIn: !isListed,
        Exists: value !== undefined,
        DoesNotExist: value === undefined,
        Gt: Number(value) > Number(values[0]),
        Lt: Number(value) < Number(values[0]),
      };
      return results[operator];
    }),
  );
}

/** A kubelet that restarts rejects the pods that no longer match the labels of its node (kubernetes#124586). */
export const warnOfPodsThatNeedOldLabels = defineApiTask(async (input) => {
  const { ofControlPlane, ofWorkers, nodes } = await input.read.marks();
  const changes = [...ofControlPlane, ...ofWorkers.map(({ marks }) => marks)].flatMap((marks) => {
    const node = nodes?.get(marks.node);
    if (!node) return [];
    const patch = below(compareMarks(node, marks).patch, 'metadata', 'labels');
    if (!isMap(patch) || !Object.keys(patch).length) return [];

    const before = node.metadata?.labels ?? {};
    return [{ name: marks.node, before, after: { ...before, ...patch } }];
  });
  if (!changes.length) return undefined;

  // 0: do not wait for an API server just for a warning
  const api = (await readNodes(input, 0))?.api;
  if (!api) return undefined;

  const warnings = await mapConcurrent(changes, async ({ name, before, after }) => {
    const pods = (await listPodsOn(api, name, input.signal).catch(unlessRejected)) ?? [];
    const mismatchedPods = pods.filter(
      (pod) => !isFinished(pod) && matchesNodeLabels(pod, before) && !matchesNodeLabels(pod, after),
    );
    if (!mismatchedPods.length) return [];
    return [
      `${name}: its new labels do not match ${listed(mismatchedPods.map(fullName), 10)}. The next restart of its kubelet stops such pods, regardless of PodDisruptionBudgets`,
    ];
  });
  return { warnings: warnings.flat() };
});
