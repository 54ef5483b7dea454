import { renderedObjectRejections, subnetRejections } from '../../changes/network.ts';
import type { Rejection } from '../../changes/rejection.ts';
import { readerOf, readSettings } from '../../changes/settings.ts';
import {
  asProcessChange,
  type FileComparison,
  findEtcdSteps,
  findHarmfulChanges,
  findMachineSteps,
} from '../../changes/without-apply.ts';
import type { Cluster } from '../../config/cluster.ts';
import type { Pki } from '../../pki/pki.ts';
import type { NodePair } from './nodes.ts';

/**
 * The input of the rules that need only files, assuming that the revision is applied.
 * @param changing the nodes whose files change
 */
export function compareSettings(
  pairs: readonly NodePair[],
  changing: ReadonlySet<string>,
  { base, head, pki }: { readonly base: Cluster; readonly head: Cluster; readonly pki: Pki },
): FileComparison {
  const controlPlane = new Set(head.controlPlaneNodes.map(({ name }) => name));
  const nodes = pairs
    .filter(({ after: { node } }) => changing.size > 0 && (changing.has(node) || controlPlane.has(node)))
    .map(({ before, after }) => ({
      node: after.node,
      now: readSettings(readerOf(before ?? { files: [] })),
      wanted: readSettings(readerOf(after)),
      isChosen: changing.has(after.node),
    }));

  return {
    nodes,
    members: base.etcd.kind === 'local' ? base.controlPlaneNodes.map(({ name }) => name) : [],
    isInstalled: true,
    endpointAnswers: async () => head.endpoint !== undefined,
    endpointHost: head.endpoint?.host,
    retired: pki.encryption?.retired ?? new Set(),
  };
}

/**
 * @param previousObject the text that a changed API object has in the revision
 * @returns `rejected`: by `apply`. `needsApply`: by the delivery scripts
 */
export async function checkRules(
  comparison: FileComparison,
  { networking }: Cluster,
  previousObject: (name: string) => string | undefined,
): Promise<Record<'rejected' | 'needsApply', readonly Rejection[]>> {
  const onMachines = findMachineSteps(comparison);
  // the alternative of all other steps is `apply`
  const isRejected = ({ way }: Rejection) => way === undefined;
  return {
    rejected: [
      ...(await findHarmfulChanges(comparison)),
      ...subnetRejections(asProcessChange(comparison)),
      ...renderedObjectRejections(previousObject, networking),
      ...onMachines.filter(isRejected),
    ],
    needsApply: [...findEtcdSteps(comparison), ...onMachines.filter((each) => !isRejected(each))],
  };
}
