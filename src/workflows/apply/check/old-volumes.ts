import { allNodes } from '../../../config/cluster.ts';
import { localVolumeText, tryLocalVolumes } from '../../../health/state/local-volumes.ts';
import { findNode } from '../../../health/state/node-objects.ts';
import { hasStoppedReporting } from '../../../health/state/through-api.ts';
import { nodeAddresses } from '../../../kubernetes/api/objects.ts';
import { mapConcurrent } from '../../../util/concurrency.ts';
import { unlessRejected } from '../../../util/errors.ts';
import type { Task } from '../task.ts';

/** A new machine takes over the Node of the old one, but not the data of its local volumes. */
export const warnOfVolumesOnOldMachines: Task = async ({ api, loaded, chosen, surveyed, signal }) => {
  const empty = allNodes(loaded.cluster).filter(
    ({ name }) => chosen.has(name) && surveyed.get(name)?.facts.revisions.length === 0,
  );
  if (!api || !empty.length) return undefined;

  const replaced = await mapConcurrent(empty, async ({ name, addresses }) => {
    const object = await findNode(api, name).catch(unlessRejected);
    const registered = nodeAddresses(object, 'InternalIP');
    const hasMoved = registered.length > 0 && !addresses.some((address) => registered.includes(address));
    // a machine that is taken over from kubeadm has no revisions either, but its kubelet reports
    return object && (hasMoved || hasStoppedReporting(object)) ? name : [];
  });
  if (!replaced.flat().length) return undefined;

  const volumes = await tryLocalVolumes(api, replaced.flat(), signal);
  return { warnings: volumes.map((volume) => `the old machine of ${localVolumeText(volume)}`) };
};
