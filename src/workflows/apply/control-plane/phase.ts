import { releaseApiAddress } from '../finish/old-machines.ts';
import { grantKubeVipServiceAccess } from '../objects/kube-vip.ts';
import { pullNetworkImages } from '../prepare/images.ts';
import { runDeferredRestarts } from '../repair/tasks.ts';
import { definePhase } from '../task.ts';
import { testBeforeChange } from '../verify/tests.ts';
import { finishCreatingObjects, startCreatingObjects } from './early-objects.ts';
import { updateProviderIds } from './provider-ids.ts';
import { promoteNewMember, warnOfDownNodes } from './replacement.ts';
import { updateControlPlane } from './update.ts';

/** Installs the new revisions of the control-plane nodes. */
export const CONTROL_PLANE_PHASE = definePhase('control-plane', [
  warnOfDownNodes,
  promoteNewMember,
  testBeforeChange,
  updateProviderIds,
  grantKubeVipServiceAccess,
  pullNetworkImages,
  startCreatingObjects,
  releaseApiAddress,
  updateControlPlane,
  finishCreatingObjects,
  runDeferredRestarts,
]);
