/** The notes about what a new Kubernetes version changes for this cluster, as far as its files show. */

import type { ClusterDirectory } from '../../directory/cluster-directory.ts';
import { confinedStore, placeholderPki } from '../../directory/keys/without-keys.ts';
import { inventoryOf } from '../../directory/write/certificates.ts';
import { releaseOf } from '../../kubernetes/versions/version.ts';
import { renderCluster } from '../../render/render.ts';
import { listUpgradeNotes } from '../apply/check/upgrade-notes.ts';

/** The upgrade notes for `--no-apply`, which has neither keys nor the running cluster. */
export async function listNotesFromFiles(
  { workspace, config: { cluster, context } }: ClusterDirectory,
  version: string,
) {
  const from = releaseOf(cluster.version.text);
  const to = releaseOf(version);
  const identities = await placeholderPki(cluster, inventoryOf(workspace, cluster), confinedStore(workspace));
  const { fileSets } = renderCluster(cluster, identities, context);
  return listUpgradeNotes(from && to && { from, to }, { workspace, cluster, fileSets });
}
