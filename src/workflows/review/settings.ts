import type { Cluster } from '../../config/cluster.ts';
import type { Pki } from '../../pki/pki.ts';
import { readerOf, readSettings } from '../../rules/settings.ts';
import type { FileComparison } from '../../rules/without-apply.ts';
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
