import { listPodsOn } from '../../../clients/api-client.ts';
import { fullName } from '../../../kubernetes/api/manifest.ts';
import { selectsNode } from '../../../kubernetes/api/node-selector.ts';
import { isFinished } from '../../../kubernetes/api/objects.ts';
import { compareMarks } from '../../../rollout/objects/mark-nodes.ts';
import { mapConcurrent } from '../../../util/concurrency.ts';
import { ignoreBootstrapError } from '../../../util/errors.ts';
import { below, isMap } from '../../../util/json.ts';
import { listed } from '../../../util/text.ts';
import { readNodes } from '../finish/node-marks.ts';
import { defineApiTask } from '../task.ts';

/**
 * Warns if new labels of a node no longer match the selectors of pods that run on it. The kubelet rejects such pods at its next
 * restart (kubernetes#124586). "Marks" are the desired labels and taints of a node.
 */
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
    const pods = (await listPodsOn(api, name, input.signal).catch(ignoreBootstrapError)) ?? [];
    const mismatchedPods = pods.filter(
      (pod) =>
        !isFinished(pod) && selectsNode(pod, { name, labels: before }) && !selectsNode(pod, { name, labels: after }),
    );
    if (!mismatchedPods.length) return [];
    return [
      `${name}: its new labels do not match ${listed(mismatchedPods.map(fullName), 10)}. The next restart of its kubelet stops such pods, regardless of PodDisruptionBudgets`,
    ];
  });
  return { warnings: warnings.flat() };
});
