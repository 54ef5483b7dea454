import { uploadDirectoryAfterChange } from '../../backup/tasks.ts';
import { resetRestoredNetwork } from '../../etcd/restored-network.ts';
import { updateCoreDns } from '../objects/coredns.ts';
import { restartAfterExpiredCa } from '../objects/restored-trust.ts';
import { testFirstDnsPod } from '../objects/workloads/tasks.ts';
import { upgradeInstalledPackages } from '../prepare/packages.ts';
import { phase } from '../task.ts';
import { installAddons, rejectSkippedCharts } from './addons.ts';
import { addEvictingTaints } from './evicting-taints.ts';
import { approveKubelets, verifyKubelets } from './kubelet-certificates.ts';
import { setLabelsAndTaints } from './node-marks.ts';
import { deleteUntrustedRevisions } from './old-revisions.ts';
import { publishPods } from './published-pods.ts';
import { deleteRemovedNodes } from './removed-nodes.ts';
import { storeDirectoryInApi } from './stored-directory.ts';
/** Everything that needs the new revisions on all nodes. */
export const finishChange = phase('finish', [
  setLabelsAndTaints,
  addEvictingTaints,
  updateCoreDns,
  testFirstDnsPod,
  resetRestoredNetwork,
  restartAfterExpiredCa,
  upgradeInstalledPackages,
  deleteRemovedNodes,
  deleteUntrustedRevisions,
  publishPods,
  storeDirectoryInApi,
  uploadDirectoryAfterChange,
  // late: a problem with them must not prevent the tasks above
  installAddons,
  approveKubelets,
  verifyKubelets,
  rejectSkippedCharts,
]);
