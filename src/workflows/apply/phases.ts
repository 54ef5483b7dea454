import type { Cluster } from '../../config/cluster.ts';
import { hasKubeVip } from '../../config/cluster.ts';
import { rejectChangedNetworks } from './check/networks.ts';
import { CHECK_PHASE } from './check/phase.ts';
import { CONTROL_PLANE_PHASE } from './control-plane/phase.ts';
import { editTasks, insertAfter, replaceTask } from './edit-tasks.ts';
import { installAddons } from './finish/addons.ts';
import { showAndApproveKubeletCsrs } from './finish/kubelet-certificates.ts';
import { setLabelsAndTaints } from './finish/node-marks.ts';
import { FINISH_PHASE } from './finish/phase.ts';
import { publishPodsToExistingDir, publishStaticPods } from './finish/published-pods.ts';
import { applyApiObjects, lockObjects } from './objects/api-objects.ts';
import { checkNewEndpoint, checkNewEndpointWithoutSsh } from './objects/endpoints.ts';
import { removeKubeVipObjects } from './objects/kube-vip.ts';
import { OBJECTS_PHASE } from './objects/phase.ts';
import { createGitCommitTasks } from './prepare/commit.ts';
import { prePullImages } from './prepare/images.ts';
import { PREPARE_PHASE } from './prepare/phase.ts';
import { takeEtcdSnapshot, takeEtcdSnapshotInPipeline } from './prepare/snapshot.ts';
import { RECORD_IDENTITY_PHASE } from './record/phase.ts';
import { REPAIR_PHASE } from './repair/phase.ts';
import type { AnyTask, Phase } from './task.ts';
import { definePhase, type PhaseListBuilder } from './task.ts';
import { VERIFY_PHASE } from './verify/phase.ts';
import { WORKERS_PHASE } from './workers/phase.ts';

/**
 * The phases of `apply`, and its variants. Each phase has a folder, whose `phase.ts` lists its tasks. Start here to
 * follow a run.
 */

/** What `apply` does, in this order. */
export const APPLY: PhaseListBuilder = ({ loadBalancer }) => [
  CHECK_PHASE,
  PREPARE_PHASE,
  RECORD_IDENTITY_PHASE,
  REPAIR_PHASE,
  CONTROL_PLANE_PHASE,
  // kube-proxy needs the load balancer of its machine before its configuration changes
  ...(loadBalancer.type === 'local' ? [WORKERS_PHASE, OBJECTS_PHASE] : [OBJECTS_PHASE, WORKERS_PHASE]),
  FINISH_PHASE,
  VERIFY_PHASE,
];

/** Adds the checks that `apply --objects` and `plan --kubeconfig` need instead of those on the nodes. */
export function buildApiOnlyPhases(tasks: PhaseListBuilder, cluster: Cluster): readonly Phase[] {
  // The endpoint check takes the place of a task that needs SSH, and so would not run anyway. Normally that is `prePullImages`,
  // which comes before any change. kube-vip takes a new address only after its API objects are applied, so it needs the later
  // position of `checkNewEndpoint`.
  const replacedTask = hasKubeVip(cluster) ? checkNewEndpoint : prePullImages;
  const edits = [
    insertAfter(lockObjects, rejectChangedNetworks),
    replaceTask(replacedTask, checkNewEndpointWithoutSsh),
  ];
  return editTasks(tasks, ...edits)(cluster);
}

/**
 * `apply --frozen`, for pipelines. It records the applied git commit, and writes only to folders of the cluster directory that
 * exist.
 */
export function buildFrozenApplyPhases(options: { readonly allowOlder: boolean }): PhaseListBuilder {
  const [commitBefore, commitAfter] = createGitCommitTasks(options);
  return editTasks(
    APPLY,
    insertAfter(prePullImages, commitBefore),
    replaceTask(takeEtcdSnapshot, takeEtcdSnapshotInPipeline),
    replaceTask(publishStaticPods, publishPodsToExistingDir),
    insertAfter(publishPodsToExistingDir, commitAfter),
  );
}

const DIFF_TASKS: readonly AnyTask[] = [
  applyApiObjects,
  setLabelsAndTaints,
  removeKubeVipObjects,
  installAddons,
  showAndApproveKubeletCsrs,
  publishStaticPods,
  publishPodsToExistingDir,
];

/** With an outdated cluster directory, `plan` shows only the differences of the nodes and of these tasks. */
export function selectTasksForOutdatedDirectory(phases: readonly Phase[]): readonly Phase[] {
  const showsDifferences = (task: AnyTask) => 'planNodes' in task || DIFF_TASKS.includes(task);
  return phases.map(({ name, tasks }) => definePhase(name, tasks.filter(showsDifferences)));
}
