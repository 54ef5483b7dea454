import { existsSync } from 'node:fs';
import type { Cluster } from '../../config/cluster.ts';
import { at } from '../../config/tree.ts';
import { listAddonFiles } from '../../operation/load-addons.ts';
import { type ClusterOptions, type Workspace, withAddonWarnings } from '../../operation/load-cluster.ts';
import { loadForReview, type ReviewedCluster, unavailableAmong } from '../../operation/load-for-review.ts';
import { chosenNodes } from '../../operation/nodes.ts';
import { BootstrapError, type Diagnostic } from '../../util/errors.ts';
import { listed } from '../../util/text.ts';
import { readBaseFiles } from './base-files.ts';
import { openStores } from './certificates.ts';
import { type Comparison, compareClusters } from './compare.ts';
import { type InvalidBase, loadBase, namedFiles, type OpenWorkspace } from './load-base.ts';
import type { Revision } from './revision.ts';

export interface ReviewRequest extends ClusterOptions {
  /** Default: all nodes. */
  readonly node?: readonly string[] | undefined;
  readonly openWorkspace: OpenWorkspace;
}

type Outcome =
  | { readonly state: 'new'; readonly cluster: Cluster }
  | { readonly state: 'deleted' }
  /** All files that the cluster reads are equal. */
  | { readonly state: 'unchanged'; readonly cluster: Cluster }
  | ({ readonly state: 'invalid-base'; readonly cluster: Cluster } & InvalidBase)
  | ({ readonly state: 'compared'; readonly cluster: Cluster } & Comparison);

/** How a cluster in the working tree differs from a revision. */
export type Review = Outcome & {
  /** About the working tree. */
  readonly warnings: readonly Diagnostic[];
  /** What could not be compared. */
  readonly unchecked: readonly string[];
};

/**
 * `plan --base`: what `apply` would change in a healthy cluster that runs the revision. `--set` and `--profile` count as edits.
 * @throws BootstrapError `cluster-file` if the working tree has errors
 */
export async function reviewCluster(revision: Revision, space: Workspace, request: ReviewRequest): Promise<Review> {
  const files = await readBaseFiles(revision, space).catch(asInvalidBase);
  if (files && !existsSync(space.clusterFile)) return { state: 'deleted', warnings: [], unchecked: [] };

  const head = await loadHead(space, request);
  const { cluster, warnings } = head;
  const chosen = chosenNodes(cluster, request.node);
  const found = { cluster, warnings, unchecked: listUnchecked(space, head.unavailable, []) };
  if (!files) return { ...found, state: 'new' };
  if ('errors' in files) return { ...found, ...files, state: 'invalid-base' };

  const named = namedFiles(space, cluster);
  const invalid = await files.add(named).catch(asInvalidBase);
  if (invalid) return { ...found, ...invalid, state: 'invalid-base' };

  const stores = await openStores(revision, space);
  const borrowed = [...files.borrowed].filter((path) => named.includes(path) || /\.(?:ya?ml|json|hbs)$/.test(path));
  const unchecked = listUnchecked(space, head.unavailable, borrowed);
  const isOverridden = request.set?.length || request.profile?.length || request.bundle !== undefined;
  if (!files.differs() && !stores.changed.length && !isOverridden) return { ...found, unchecked, state: 'unchanged' };

  const base = await loadBase(revision, { space, loaded: head }, files, request.openWorkspace);
  if ('errors' in base) return { ...found, ...base, state: 'invalid-base' };

  const input = { space, base, files, stores, chosen };
  let comparison = await compareClusters({ ...input, head });
  const { emulationEnd } = comparison;
  if (emulationEnd && mayKeepEmulation(cluster)) {
    const set = [...(request.set ?? []), `spec.upgrade.from=${emulationEnd.from}`];
    comparison = await compareClusters({ ...input, head: await loadHead(space, { ...request, set }) });
    const note = `apply adds spec.upgrade.from, so that a downgrade to ${emulationEnd.from} stays possible`;
    comparison = { ...comparison, plan: { ...comparison.plan, notes: [...(comparison.plan.notes ?? []), note] } };
  }
  return { ...found, ...comparison, unchecked: [...unchecked, ...comparison.unchecked], state: 'compared' };
}

function asInvalidBase(error: unknown): InvalidBase {
  if (error instanceof BootstrapError && error.code === 'cluster-file') return { errors: [error.message] };
  throw error;
}

/** Also checks `addons/` and the charts, unless the clone lacks one of their files. */
async function loadHead(space: Workspace, options: ClusterOptions): Promise<ReviewedCluster> {
  const loaded = await loadForReview(space, options);
  try {
    return { ...loaded, ...(await withAddonWarnings(loaded)) };
  } catch (error) {
    const addons = listAddonFiles(space).map(([, { path }]) => path);
    const named = await unavailableAmong([...namedFiles(space, loaded.cluster), ...addons]);
    const unavailable = [...new Set([...loaded.unavailable, ...named])];
    if (unavailable.length === loaded.unavailable.length) throw error;
    return { ...loaded, unavailable };
  }
}

/** As in `applyKeepingEmulation`. */
function mayKeepEmulation({ spec, isUpgradeFinished }: Cluster): boolean {
  const isOption = (field: string) => at(spec, [field])?.origin.kind === 'option';
  return !isUpgradeFinished && !isOption('kubernetesVersion') && !isOption('upgrade');
}

function listUnchecked({ show }: Workspace, unavailable: readonly string[], borrowed: readonly string[]): string[] {
  const texts: string[] = [];
  if (unavailable.length)
    texts.push(
      `the effects of ${listed(unavailable.map(show), 6)}: ignored by git or encrypted, and not readable here`,
    );
  if (borrowed.length)
    texts.push(`earlier versions of ${listed(borrowed.map(show), 6)}: git does not have their content`);
  return texts;
}
