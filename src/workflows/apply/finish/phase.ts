import {
  finishReplacement,
  finishReplacementOverSsh,
  forgetFinishedReplacement,
} from '../control-plane/replacement.ts';
import { updateCoreDns } from '../objects/coredns.ts';
import { removePolicyEnforcement } from '../objects/network-policy/tasks.ts';
import { restartPodsWithUnusableCa } from '../objects/restored-trust.ts';
import { testCoreDnsCanaryPod, testNetworkPodsOnWorkers } from '../objects/workloads/tasks.ts';
import { upgradeInstalledPackages } from '../prepare/packages.ts';
import { storeInstanceInApi, uploadDirectoryAfterChange } from '../record/bucket.ts';
import { closeFirewalls } from '../repair/firewall-sources.ts';
import { definePhase } from '../task.ts';
import { failIfChartsSkipped, installAddons } from './addons.ts';
import { addNoExecuteTaints } from './evicting-taints.ts';
import { enableKubeletTlsVerification, showAndApproveKubeletCsrs } from './kubelet-certificates.ts';
import { setLabelsAndTaints } from './node-marks.ts';
import { deleteRevisionsWithOldKeys } from './old-revisions.ts';
import { publishStaticPods } from './published-pods.ts';
import { deleteRemovedNodes } from './removed-nodes.ts';
import { resetRestoredNetwork } from './restored-network.ts';
import { removeRetiredCas } from './retired-cas.ts';
import { storeDirectoryInSecret } from './stored-directory.ts';
import { sendUpkeep } from './upkeep.ts';
import { deleteUsedUploads } from './uploads.ts';

/** Everything that needs the new revisions on all nodes. */
export const FINISH_PHASE = definePhase('finish', [
  testNetworkPodsOnWorkers,
  setLabelsAndTaints,
  addNoExecuteTaints,
  removePolicyEnforcement,
  updateCoreDns,
  testCoreDnsCanaryPod,
  resetRestoredNetwork,
  restartPodsWithUnusableCa,
  upgradeInstalledPackages,
  deleteRemovedNodes,
  finishReplacement,
  finishReplacementOverSsh,
  forgetFinishedReplacement,
  deleteUsedUploads,
  sendUpkeep,
  deleteRevisionsWithOldKeys,
  publishStaticPods,
  storeDirectoryInSecret,
  storeInstanceInApi,
  uploadDirectoryAfterChange,
  // late: a problem with them must not prevent the tasks above
  closeFirewalls,
  removeRetiredCas,
  installAddons,
  showAndApproveKubeletCsrs,
  enableKubeletTlsVerification,
  failIfChartsSkipped,
]);
