import type { Cluster } from '../../config/cluster.ts';
import { hasKubeVip } from '../../config/cluster.ts';
import { rejectChangedNetworks } from './check/networks.ts';
import { checkRequest } from './check/phase.ts';
import { rollOutControlPlane } from './control-plane/phase.ts';
import { takeEtcdSnapshot, takeSnapshotIntoVolume } from './control-plane/snapshot.ts';
import { installAddons } from './finish/addons.ts';
import { approveKubelets } from './finish/kubelet-certificates.ts';
import { setLabelsAndTaints } from './finish/node-marks.ts';
import { finishChange } from './finish/phase.ts';
import { publishPods, publishPodsIntoVolume } from './finish/published-pods.ts';
import { applyApiObjects, lockObjects } from './objects/api-objects.ts';
import { checkNewEndpoint, checkNewEndpointFromHere } from './objects/endpoints.ts';
import { removeKubeVipObjects } from './objects/kube-vip.ts';
import { updateObjects } from './objects/phase.ts';
import { gitCommitTasks } from './prepare/commit.ts';
import { prePullImages } from './prepare/images.ts';
import { prepareMachines } from './prepare/phase.ts';
import { recordIdentity } from './record/phase.ts';
import { repairNodes } from './repair/phase.ts';
import type { AnyTask, Phase } from './task.ts';
import { type PhasesForCluster, phase, replaceTasks } from './task.ts';
import { verifyChange } from './verify/phase.ts';
import { updateWorkers } from './workers/phase.ts';

/** What `apply` does, in this order. */
export const APPLY: PhasesForCluster = ({ loadBalancer }) => [
  checkRequest,
  prepareMachines,
  recordIdentity,
  repairNodes,
  rollOutControlPlane,
  // kube-proxy needs the load balancer of its machine before its configuration changes
  ...(loadBalancer.type === 'local' ? [updateWorkers, updateObjects] : [updateObjects, updateWorkers]),
  finishChange,
  verifyChange,
];

/** Adds the checks that `apply --objects` and `plan --kubeconfig` need instead of those on the nodes. */
export function adaptToApiOnly(tasks: PhasesForCluster, cluster: Cluster): readonly Phase[] {
  // kube-vip takes a new address only after it has got its permissions
  const place = hasKubeVip(cluster) ? checkNewEndpoint : prePullImages;
  return replaceTasks(
    tasks,
    [lockObjects, lockObjects, rejectChangedNetworks],
    [place, checkNewEndpointFromHere],
  )(cluster);
}

/** `apply --frozen`, which writes only to those folders of the cluster directory that exist. */
export function frozenTasks(options: { readonly allowOlder: boolean }): PhasesForCluster {
  const [commitBefore, commitAfter] = gitCommitTasks(options);
  return replaceTasks(
    APPLY,
    [prePullImages, prePullImages, commitBefore],
    [takeEtcdSnapshot, takeSnapshotIntoVolume],
    [publishPods, publishPodsIntoVolume, commitAfter],
  );
}

const TASKS_SHOWN_IF_OUTDATED: readonly AnyTask[] = [
  applyApiObjects,
  setLabelsAndTaints,
  removeKubeVipObjects,
  installAddons,
  approveKubelets,
  publishPods,
  publishPodsIntoVolume,
];

/** With an outdated cluster directory, `plan` shows only the differences of the nodes and of these tasks. */
export const keepOnlyDifferences = (phases: readonly Phase[]): readonly Phase[] =>
  phases.map(({ name, tasks }) =>
    phase(
      name,
      tasks.filter((task) => 'planNodes' in task || TASKS_SHOWN_IF_OUTDATED.includes(task)),
    ),
  );
