/**
 * `plan --base`: a "review" compares the cluster in the working tree (`head`) with the same cluster in a git revision
 * (`base`). It needs neither keys nor access to the cluster, so it can run for a pull request.
 */

import { existsSync } from 'node:fs';
import type { Cluster } from '../../config/cluster.ts';
import type { ClusterDirectory } from '../../directory/cluster-directory.ts';
import { listAddonFiles } from '../../directory/load/addons.ts';
import { withAddonWarnings } from '../../directory/load/check-cluster.ts';
import { loadForReview, type ReviewedCluster, unavailableAmong } from '../../directory/load/for-review.ts';
import type { ClusterOptions } from '../../directory/load/load-cluster.ts';
import { chosenNodes } from '../../directory/select-nodes.ts';
import type { Workspace } from '../../directory/workspace.ts';
import { newestVersion } from '../../kubernetes/versions/version.ts';
import { listUndecidedRules } from '../../rules/rules.ts';
import { BootstrapError, type Diagnostic } from '../../util/errors.ts';
import { listed } from '../../util/text.ts';
import { nextUpgradeSteps } from '../upgrade/next-steps.ts';
import { versionOption } from '../upgrade/upgrade.ts';
import { type BaseFiles, readBaseFiles } from './base-files.ts';
import { openStores } from './certificates.ts';
import { type Comparison, type ComparisonInput, compareClusters } from './compare.ts';
import { type InvalidBase, loadBase, namedFiles, type OpenWorkspace } from './load-base.ts';
import { findOpenUpgrade } from './open-upgrade.ts';
import { findPrerequisites, type Prerequisite } from './prerequisites.ts';
import type { Revision } from './revision.ts';

export interface ReviewRequest extends ClusterOptions {
  /** Default: all nodes. */
  readonly node?: readonly string[] | undefined;
  readonly openWorkspace: OpenWorkspace;
  /** See `loadForReview`. */
  readonly purpose?: 'install' | 'keep';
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
  readonly prerequisites: readonly Prerequisite[];
};

/**
 * `plan --base`: what `apply` would change in a healthy cluster that runs the revision. `--set` and `--profile` count as edits.
 * @throws BootstrapError `cluster-file` if the working tree has errors
 */
export async function reviewCluster(revision: Revision, workspace: Workspace, request: ReviewRequest): Promise<Review> {
  const files = await readBaseFiles(revision, workspace).catch(asInvalidBase);
  if (files && !existsSync(workspace.clusterFile))
    return { state: 'deleted', warnings: [], unchecked: [], prerequisites: [] };

  const head = await loadHead(workspace, request);
  const { cluster, warnings } = head;
  const chosen = chosenNodes(cluster, request.node);
  const stores = await openStores(revision, workspace, cluster);
  // the fields that all results have. `base` is the cluster to compare with for the prerequisites
  const commonResult = async (base: Cluster | 'new') => ({
    ...{ cluster, warnings, unchecked: listUnchecked(workspace, head.unavailable, []) },
    prerequisites: await findPrerequisites(workspace, head, stores.after, base),
  });
  if (!files) return { ...(await commonResult('new')), state: 'new' };
  if ('errors' in files) return { ...(await commonResult(cluster)), ...files, state: 'invalid-base' };

  const named = namedFiles(workspace, cluster);
  const invalid = await files.add(named).catch(asInvalidBase);
  if (invalid) return { ...(await commonResult(cluster)), ...invalid, state: 'invalid-base' };

  const borrowed = [...files.borrowed].filter((path) => named.includes(path) || /\.(?:ya?ml|json|hbs)$/.test(path));
  const unchecked = listUnchecked(workspace, head.unavailable, borrowed);
  const isOverridden = request.set?.length || request.profile?.length || request.bundle !== undefined;
  const isUnchanged = !files.differs() && !stores.changed.length && !isOverridden;
  if (isUnchanged) return { ...(await commonResult(cluster)), unchecked, state: 'unchanged' };

  const { base, assumed } = await loadAppliedBase(revision, { workspace, config: head }, files, request.openWorkspace);
  if ('errors' in base) return { ...(await commonResult(cluster)), ...base, state: 'invalid-base' };

  const comparison = await compareKeepingEmulation({ workspace, base, head, files, stores, chosen }, request);
  return {
    ...(await commonResult(base.config.cluster)),
    ...comparison,
    unchecked: [...unchecked, ...assumed, ...comparison.unchecked, ...listUndecidedRules(base.config.cluster, cluster)],
    state: 'compared',
  };
}

/**
 * Loads the cluster of the revision as its nodes run it. The nodes may be in an unfinished upgrade, and emulate the
 * previous minor version, although the cluster file does not show it: `apply --frozen` starts an upgrade without writing
 * spec.upgrade.from. If the edit concerns an upgrade, the git history is searched for one.
 * @returns `assumed`: what only the nodes can confirm
 */
async function loadAppliedBase(revision: Revision, head: ClusterDirectory, files: BaseFiles, open: OpenWorkspace) {
  const base = await loadBase(revision, head, files, open);
  const asWritten = { base, assumed: [] };
  if ('errors' in base) return asWritten;

  const before = base.config.cluster;
  const after = head.config.cluster;
  const finishes = after.isUpgradeFinished && !before.isUpgradeFinished;
  const minors = after.version.minor - before.version.minor;
  const concernsUpgrade = finishes || after.upgradedFrom || after.version.text !== before.version.text;
  if (before.upgradedFrom || !concernsUpgrade) return asWritten;

  const found = await findOpenUpgrade({ revision, files, cluster: before }, head, open);
  // if the history is unknown, an edit that finishes an upgrade or returns to the previous minor version shows that one is
  // open
  const endsUpgrade = minors === -1 || (minors === 0 && finishes);
  if (found.state === 'none' || (found.state === 'unknown' && !endsUpgrade)) return asWritten;

  const previous = minors < 0 ? after.version.text : newestVersion(before.version.minor - 1);
  const from = found.state === 'open' ? found.from : previous;
  const openQuestion = `whether the upgrade from ${from} is still unfinished on the nodes`;
  // the edit starts the next upgrade. The last one is not assumed to be open: if it was finished before it was committed,
  // it looks the same in git
  if (minors > 0) return { base, assumed: [`${openQuestion}: if so, apply rejects the next one`] };

  const emulating = await loadBase(revision, head, files, open, [`spec.upgrade.from=${from}`]);
  return 'errors' in emulating ? asWritten : { base: emulating, assumed: [`${openQuestion}: this plan assumes it`] };
}

/** Like `applyKeepingEmulation`, a new minor version emulates the previous one unless the upgrade is finished. */
async function compareKeepingEmulation(input: ComparisonInput, request: ReviewRequest): Promise<Comparison> {
  const { cluster } = input.head;
  const comparison = await compareClusters(input);
  const { emulationEnd } = comparison;
  if (!emulationEnd || cluster.isUpgradeFinished || versionOption(cluster))
    return withNextSteps(comparison, input, cluster.upgradedFrom?.text);

  const set = [...(request.set ?? []), `spec.upgrade.from=${emulationEnd.from}`];
  const emulating = await compareClusters({ ...input, head: await loadHead(input.workspace, { ...request, set }) });
  return withNextSteps(emulating, input, emulationEnd.from);
}

/** @param from the version to which a downgrade stays possible */
function withNextSteps(comparison: Comparison, { base, head }: ComparisonInput, from: string | undefined): Comparison {
  if (!from || base.config.cluster.version.minor === head.cluster.version.minor) return comparison;

  const { plan } = comparison;
  const notes = [...(plan.notes ?? []), nextUpgradeSteps(head.cluster, from)];
  if (head.cluster.packages) notes.push('the kubelets keep their version until the upgrade is finished');
  return { ...comparison, plan: { ...plan, notes } };
}

function asInvalidBase(error: unknown): InvalidBase {
  if (error instanceof BootstrapError && error.code === 'cluster-file') return { errors: [error.message] };
  throw error;
}

/** Also checks `addons/` and the charts, unless the clone lacks one of their files. */
async function loadHead(workspace: Workspace, options: ReviewRequest): Promise<ReviewedCluster> {
  const config = await loadForReview(workspace, options, options.purpose);
  try {
    return { ...config, ...(await withAddonWarnings(config)) };
  } catch (error) {
    const addons = listAddonFiles(workspace).map(([, { path }]) => path);
    const named = await unavailableAmong([...namedFiles(workspace, config.cluster), ...addons]);
    const unavailable = [...new Set([...config.unavailable, ...named])];
    if (unavailable.length === config.unavailable.length) throw error;
    return { ...config, unavailable };
  }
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
