import { fullImageName, registryOf } from '../../kubernetes/api/manifest.ts';
import { MODULES_FILE, REGISTRY_HOSTS, SYSCTLS_FILE } from '../../render/layout.ts';
import { isRenewal } from '../renewed-files.ts';
import type { NodePlan } from './types.ts';

/** Pure checks for deciding whether a plan may be carried out on a node that currently cannot start pods. */

/** Whether the plan only renews certificates. Such a plan is carried out even if the node cannot start pods. */
export const onlyRenews = ({ changes }: NodePlan): boolean => changes.length > 0 && changes.every(isRenewal);

/** Whether the node only gets files of its current revision back, and no pod stops for that. */
export const onlyRestoresRevision = ({ recorded, pods }: NodePlan): boolean =>
  recorded && pods.every(({ kind }) => kind === 'start');

/** The paths that container runtimes read for each pull: the mirrors, CAs and addresses of the registry. */
const listPullSettings = (image: string): readonly string[] => [
  `${REGISTRY_HOSTS}/${registryOf(fullImageName(image))}/`,
  `${REGISTRY_HOSTS}/_default/`,
  '/etc/containers/',
  '/etc/hosts',
  '/etc/resolv.conf',
];

/**
 * Whether new files of a running node may let its pods start, without a restart of the container runtime.
 * @param image the image that cannot be pulled; undefined for any other cause
 */
export function mayFixPodStarts({ changes, currentRevision }: NodePlan, image: string | undefined): boolean {
  if (currentRevision === undefined) return false;

  const places = image ? listPullSettings(image) : [SYSCTLS_FILE, MODULES_FILE];
  return changes.some(({ path, rewritten }) => rewritten && places.some((place) => path.startsWith(place)));
}

/** The static pods that restart with a new manifest. This excludes a kube-apiserver that only stops while its etcd member restarts. */
export function listReplacedPods({ pods, changes }: NodePlan): readonly string[] {
  const getsNewManifest = (pod: string) =>
    changes.some(({ effect, rewritten }) => rewritten && effect.kind === 'manifest' && effect.pod === pod);
  return pods.filter(({ pod, kind }) => kind === 'restart' && getsNewManifest(pod)).map(({ pod }) => pod);
}
