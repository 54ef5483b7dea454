/** Shows what `render` would change to users who cannot read the private keys, such as reviewers and CI jobs. */

import { join } from 'node:path';
import type { RenderedCluster, RenderedDirectory } from '../../directory/cluster-directory.ts';
import { confinedStore, PLACEHOLDER, placeholderPki, renderWithoutKeys } from '../../directory/keys/without-keys.ts';
import { type ReviewedCluster, warnOfUnavailable } from '../../directory/load/for-review.ts';
import { rejectOutsidePaths } from '../../directory/own-files.ts';
import { knownEndpoints } from '../../directory/records/endpoints.ts';
import { objectChanges, objectTexts } from '../../directory/records/rendered-objects.ts';
import type { Workspace } from '../../directory/workspace.ts';
import type { NodeFiles } from '../../node-files/node-files.ts';
import { isOmitted } from '../../node-files/secret-files.ts';
import { type DirectoryPlan, planDirectory, readerOfRendered } from '../../output/files/nodes-directory.ts';
import { recordedObjects } from '../../output/files/rendered-index.ts';
import type { PkiChange } from '../../pki/ensure.ts';
import { type PkiInventory, pkiInventory } from '../../pki/inventory.ts';
import { listPki } from '../../pki/list.ts';
import { openPkiStore, type PkiStore, withoutKeys } from '../../pki/store.ts';

interface PreviewRequest {
  readonly nodes: ReadonlySet<string>;
  /** Milliseconds. */
  readonly renewBefore?: number | undefined;
}

/** `render --dry-run` in a directory without readable keys. It leaves out the secret files, and certificates that do not exist. */
export async function previewWithoutKeys(
  workspace: Workspace,
  config: ReviewedCluster,
  { nodes: chosen, renewBefore }: PreviewRequest,
): Promise<RenderedCluster> {
  const { cluster } = config;
  const root = join(workspace.dir, 'nodes');
  rejectOutsidePaths(workspace, root);

  // certificates
  const store = confinedStore(workspace, openPkiStore(workspace.dir));
  const { endpoints } = knownEndpoints(workspace, cluster, store, new Date());
  const inventory = pkiInventory(cluster, endpoints);
  const due = dueCertificates(inventory, store, renewBefore);
  const isDue = (path: string) => due.some((each) => each.path === `pki/${path}.crt`);
  const pki = await placeholderPki(cluster, inventory, store, ({ path }) => (isDue(path) ? PLACEHOLDER : undefined));
  const identities = { ...pki, ...(endpoints && { endpoints }) };

  // files
  const readRendered = readerOfRendered(root);
  const lastRendered = (node: string, path: string) => {
    rejectOutsidePaths(workspace, join(root, node, path));
    return readRendered(node, path);
  };
  const { fileSets, served, warnings } = renderWithoutKeys(config, identities, lastRendered);
  // the files that can be compared: all but the secret ones, and certificates that are empty because they do not exist
  const placed = fileSets.map((fileSet) => ({
    ...fileSet,
    files: fileSet.files.filter(
      (file) => !isOmitted(file) && (file.content.length || !isCertificateOrPublicKey(file.path)),
    ),
  }));

  const recorded = recordedObjects(root);
  const objects = recorded.size && chosen.size === fileSets.length ? objectTexts(config, identities) : undefined;
  const rendered: RenderedDirectory = {
    ...{ unsaved: [], elsewhere: [], undelivered: [], imported: [], notes: [], newKeys: [], expiring: [] },
    ...{ trust: { generations: [], trust: new Set() }, former: new Set(), kubeconfigs: [] },
    identities,
    pki: due,
    fileSets,
    placed,
    served,
    nodes: comparePublicFiles(root, fileSets, placed, chosen),
    objects: objects && objectChanges(recorded, objects),
    warnings: [...warnings, ...warnOfUnavailable(workspace, config)],
  };
  return { workspace, config, rendered };
}

const isCertificateOrPublicKey = (path: string): boolean => /\.(?:crt|pub)$/.test(path);

/** Empty if the directory has no certificates: those of the cluster are then unknown. */
function dueCertificates(inventory: PkiInventory, store: PkiStore, within: number | undefined): readonly PkiChange[] {
  if (!store.read('admin.crt')) return [];

  const { certificates } = listPki(inventory, withoutKeys(store), { now: new Date(), within });
  return certificates
    .filter(({ kind, state }) => kind === 'leaf' && state !== 'ok')
    .map(({ path, state, problems }) => {
      if (state === 'missing') return { kind: 'created', path, reasons: [] };
      return { kind: 'reissued', path, reasons: problems.length ? problems : ['is due for renewal'] };
    });
}

/**
 * Compares `nodes/` with the files that could be rendered (`placed`), only by their contents. The other files of `all` are
 * still desired, so they are reported neither as removed nor as unmanaged (`strays`).
 */
function comparePublicFiles(
  root: string,
  all: readonly NodeFiles[],
  placed: readonly NodeFiles[],
  chosen: ReadonlySet<string>,
): DirectoryPlan {
  const plan = planDirectory(root, placed, chosen);
  const desired = new Set(all.flatMap(({ node, files }) => files.map(({ path }) => node + path)));
  const changes = plan.changes.filter(({ path, after }) => after || !desired.has(path));
  const strays = plan.strays.filter((path) => !desired.has(path));
  return { ...plan, changes, strays, restored: [] };
}
