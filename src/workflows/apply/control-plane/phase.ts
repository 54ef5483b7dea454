import { allowKubeVipServices } from '../objects/kube-vip.ts';
import { pullNetworkImages } from '../prepare/images.ts';
import { restartWorking } from '../repair/tasks.ts';
import { phase } from '../task.ts';
import { testBeforeChange } from '../verify/tests.ts';
import { finishEarlyObjects, startEarlyObjects } from './early-objects.ts';
import { updateProviderIds } from './provider-ids.ts';
import { takeEtcdSnapshot } from './snapshot.ts';
import { updateControlPlane } from './update.ts';
/** Installs the new revisions of the control-plane nodes. */
export const rollOutControlPlane = phase('control-plane', [
  takeEtcdSnapshot,
  testBeforeChange,
  updateProviderIds,
  allowKubeVipServices,
  pullNetworkImages,
  startEarlyObjects,
  updateControlPlane,
  finishEarlyObjects,
  restartWorking,
]);
