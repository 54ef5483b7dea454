/** Finds the PersistentVolumes whose data exists only on certain nodes, before those nodes are removed. */

import type { ReadingApi } from '../../clients/api-client.ts';
import { listPodsOn } from '../../clients/api-client.ts';
import { nameOf } from '../../kubernetes/api/manifest.ts';
import { matchesTerm, type SelectedNode } from '../../kubernetes/api/node-selector.ts';
import type { NodeSelectorTerm, PersistentVolume, Pod } from '../../kubernetes/api/objects.ts';
import { controllerOf, isTerminating, namespaceOf, PATHS } from '../../kubernetes/api/objects.ts';
import { mapConcurrent } from '../../util/concurrency.ts';
import { listNodes } from './node-objects.ts';

/** A PersistentVolume whose data is lost with the machine of a node. A type, so that it can be printed as data. */
export type LocalVolume = {
  readonly node: string;
  readonly volume: string;
  /** `namespace/name`. */
  readonly claim: string;
};

type Api = Pick<ReadingApi, 'get' | 'list'>;

/** `w1 has the only copy of the claim shop/data-db-0 (PersistentVolume pv1)`. */
export const localVolumeText = ({ node, volume, claim }: LocalVolume): string =>
  `${node} has the only copy of the claim ${claim} (PersistentVolume ${volume})`;

/**
 * The volumes that are lost if all these nodes are destroyed, whether or not a pod uses them.
 * @throws ProbeError
 */
export async function readLocalVolumes(
  api: Api,
  names: readonly string[],
  signal: AbortSignal,
): Promise<readonly LocalVolume[]> {
  const volumes = (await api.list(PATHS.persistentVolumes.all, { signal })).filter(({ spec }) => spec?.claimRef);
  if (!volumes.length) return [];

  const nodes = (await listNodes(api, { signal })).map((node) => ({
    name: nameOf(node),
    labels: node.metadata?.labels ?? {},
  }));
  const leaving = names
    .map((name) => name.toLowerCase())
    .map((name) => nodes.find((node) => node.name === name) ?? deletedNode(name, volumes));
  const staying = nodes.filter((node) => !leaving.includes(node));
  const needsPods = volumes.some(({ spec }) => spec?.hostPath || spec?.local);

  const found = await mapConcurrent(leaving, async (node) => {
    const pods = needsPods ? await listPodsOn(api, node.name, signal) : [];
    return volumes.filter((volume) => isOnlyOn(volume, { node, pods, staying })).map((volume) => ({ node, volume }));
  });
  const kept = await mapConcurrent(found.flat(), async ({ node, volume }) =>
    (await hasLastingData(api, volume, signal))
      ? { node: node.name, volume: nameOf(volume), claim: claimOf(volume) }
      : [],
  );
  return kept.flat();
}

/**
 * A stand-in for a Node that was already deleted. Its labels are guessed: each key under which a volume's affinity lists its
 * name.
 */
function deletedNode(name: string, volumes: readonly PersistentVolume[]): SelectedNode {
  const terms = volumes.flatMap(({ spec }) => spec?.nodeAffinity?.required?.nodeSelectorTerms ?? []);
  const naming = terms
    .flatMap(({ matchExpressions = [] }) => matchExpressions)
    .filter(({ values }) => values?.includes(name));
  return { name, labels: Object.fromEntries(naming.map(({ key }) => [key, name])) };
}

const claimOf = ({ spec }: PersistentVolume) => `${spec?.claimRef?.namespace}/${spec?.claimRef?.name}`;

interface Placement {
  readonly node: SelectedNode;
  /** The pods of that node. */
  readonly pods: readonly Pod[];
  readonly staying: readonly SelectedNode[];
}

/** Whether the data of a volume is on this node, and on none that stays. Pure. */
function isOnlyOn(volume: PersistentVolume, { node, pods, staying }: Placement): boolean {
  const { hostPath, local, nodeAffinity } = volume.spec ?? {};
  const terms = nodeAffinity?.required?.nodeSelectorTerms ?? [];
  const matching = terms.filter((term) => matchesTerm(term, node));
  const reachesOthers = staying.some((other) => terms.some((term) => matchesTerm(term, other)));

  // rancher/local-path-provisioner, provisioner.go: only volumes below a sharedFileSystemPath get no affinity
  const provisioner = volume.metadata?.annotations?.['pv.kubernetes.io/provisioned-by'] ?? '';
  // local-path-provisioner sets no affinity only for volumes on a shared file system (provisioner.go, sharedFileSystemPath).
  if (!nodeAffinity && provisioner.includes('local-path')) return false;
  // each machine has its own directory, so the data is wherever a pod has written it
  if (hostPath || local) return (matching.length > 0 && !reachesOthers) || pods.some((pod) => mounts(pod, volume));
  // Other volumes count only if their affinity names this machine. A disk that is bound to a zone outlives the zone's last node.
  return !reachesOthers && matching.some((term) => namesMachine(term, node));
}

const mounts = (pod: Pod, volume: PersistentVolume): boolean =>
  (pod.spec?.volumes ?? []).some(
    ({ persistentVolumeClaim }) => `${namespaceOf(pod)}/${persistentVolumeClaim?.claimName}` === claimOf(volume),
  );

/** The topology keys of CSI drivers for local disks, such as `topology.topolvm.io/node` and `openebs.io/nodeid`. */
const MACHINE_KEY = /(?:node|host|machine)[-_]?(?:name|id)?$/i;

const namesMachine = ({ matchExpressions = [], matchFields = [] }: NodeSelectorTerm, { name }: SelectedNode): boolean =>
  [...matchExpressions, ...matchFields].some(
    ({ key = '', operator, values = [] }) => operator === 'In' && (MACHINE_KEY.test(key) || values.includes(name)),
  );

/** False if Kubernetes deletes the data anyway: its claim is deleted, or is an ephemeral volume of a pod. */
async function hasLastingData(api: Api, { spec }: PersistentVolume, signal: AbortSignal): Promise<boolean> {
  const { namespace = '', name = '', uid } = spec?.claimRef ?? {};
  if (spec?.persistentVolumeReclaimPolicy === 'Retain') return true;

  const claim = await api.get(PATHS.persistentVolumeClaims.named(namespace, name), { signal });
  if (!claim || (uid && uid !== claim.metadata?.uid)) return false;
  return !isTerminating(claim) && controllerOf(claim)?.kind !== 'Pod';
}
