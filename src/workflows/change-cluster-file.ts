/**
 * The shared steps of commands that edit the cluster file, such as `nodes add`, `pods add` and `upgrade`. The command
 * describes its edit as a `Change`, `checkChange` validates the edited cluster in memory, and `applyChange` writes the
 * file and applies it.
 */

import { existsSync, readdirSync, rmdirSync } from 'node:fs';
import { dirname, join, resolve } from 'node:path';
import type { Cluster } from '../config/cluster.ts';
import type { GivenSources } from '../config/read/sources.ts';
import { asList, asText, at } from '../config/tree.ts';
import { renderClusterDirectory } from '../directory/cluster-directory.ts';
import { asRead, type CurrentFile, readCurrent, writeCurrent } from '../directory/cluster-file.ts';
import { loadChecked } from '../directory/load/check-cluster.ts';
import { type CheckedCluster, type ClusterOptions, load, loadUnchecked } from '../directory/load/load-cluster.ts';
import { LossError } from '../directory/losses.ts';
import { chosenNodes } from '../directory/select-nodes.ts';
import type { Workspace } from '../directory/workspace.ts';
import type { Run } from '../session/run.ts';
import { suggest } from '../util/advice.ts';
import { type AtomicFile, removeFiles } from '../util/atomic-file.ts';
import { BootstrapError, type Diagnostic, errorText, warningAt } from '../util/errors.ts';
import type { Json } from '../util/json.ts';
import { type ApplyClusterRequest, applyCluster } from './apply/apply.ts';
import type { ApplyResult } from './apply/run-tasks.ts';

/** The directory for copies of manifests, relative to the cluster directory. */
export const COPIES = 'static-pods';

/** The input for deciding on a change of the cluster file. */
export interface ChangeInput {
  readonly workspace: Workspace;
  readonly cluster: Cluster;
  readonly current: CurrentFile;
}

export interface Change {
  /** What happens, without the file name: `default/static-web is stopped on cp1`. */
  readonly summary: string;
  readonly data: { readonly [key: string]: Json };
  /** The new text of the cluster file. If it equals the old one, nothing is written. */
  readonly text: string;
  /** Additional files to write. */
  readonly files?: readonly AtomicFile[];
  readonly sources?: GivenSources;
  /** Nodes that the change affects; undefined = all. */
  readonly nodes: readonly string[] | undefined;
  /** Write the cluster file even if the change cannot be applied now. */
  readonly staysWanted?: boolean;
  /**
   * The change may move the nodes to a new minor version without keeping a downgrade possible. Otherwise such a plan is
   * rejected.
   */
  readonly endsEmulation?: boolean;
  /** The command to run after the cluster file was changed; default `bootstrap apply`. */
  readonly next?: string;
  /** The command that reverts the change, if there is one: `bootstrap pods remove default/static-web`. */
  readonly undo?: string;
  /** Adds details to errors in the new cluster file. */
  readonly explained?: (error: unknown) => unknown;
  /** Copies of manifests that are deleted once all nodes are updated, and the message if they are kept. */
  readonly copies?: { readonly paths: readonly string[]; readonly leftBehind: string };
}

/** A valid change that is not written yet. */
export interface CheckedChange extends Change {
  readonly current: CurrentFile;
  /** The cluster after the change. */
  readonly config: CheckedCluster;
  readonly options: ClusterOptions;
  readonly isEdit: boolean;
  /**
   * The caller must hold the directory's lock.
   * @throws BootstrapError if the file has changed since it was read
   */
  readonly write: () => Promise<void>;
}

export interface CheckOptions extends ClusterOptions {
  readonly node?: readonly string[] | undefined;
  /** Whether the change may resolve this error in the current file, such as too few nodes for a profile. */
  readonly mayResolve?: (error: Diagnostic) => boolean;
  /** The change only takes a pod away, which may be an invalid one. Errors in settings then only prevent applying the result. */
  readonly removesPod?: boolean;
  /** The change must work despite invalid static pods, as a recovery must. */
  readonly keepsPods?: boolean;
  readonly apply?: boolean | undefined;
}

/**
 * How strictly the cluster is validated: `keep-pods` tolerates invalid static pods. `keep`, below, also tolerates errors in
 * settings.
 */
const purposeOf = ({ keepsPods }: CheckOptions) => (keepsPods ? 'keep-pods' : 'install');

/**
 * Decides on a change of the cluster file and checks the resulting cluster.
 * @throws BootstrapError with the errors in the cluster file before or after the change
 */
export async function checkChange(
  workspace: Workspace,
  options: CheckOptions,
  decide: (input: ChangeInput) => Change | Promise<Change>,
): Promise<CheckedChange> {
  const current = readCurrent(workspace);
  const { cluster, errors } = await loadBeforeChange(workspace, options, current);
  // throws if --node names an unknown node
  chosenNodes(cluster, options.node);

  const change = await decide({ workspace, cluster, current });
  const { text, files = [], sources, explained } = change;
  const isEdit = text !== current.text;
  const write = async () => {
    if (isEdit) await writeCurrent(workspace, current, text, files);
  };

  try {
    const purpose = options.removesPod && options.apply === false ? 'keep' : purposeOf(options);
    const config = await loadChecked(workspace, options, { text: asRead(text), sources }, purpose);
    const warnings = [...config.warnings, ...newOverrides(cluster, config.cluster)];
    return { ...change, current, config: { ...config, warnings }, options, isEdit, write };
  } catch (error) {
    if (!(error instanceof BootstrapError)) throw error;
    throw explained ? explained(error) : atCurrentLines(error, errors);
  }
}

/** Warns if the edit sets a field that the cluster had inherited: it then ignores later edits of that profile. */
function newOverrides(before: Cluster, after: Cluster): readonly Diagnostic[] {
  return ['kubernetesVersion', 'imageRepository'].flatMap((field) => {
    const origin = at(before.spec, [field])?.origin;
    if (origin?.kind !== 'profile' || at(after.spec, [field])?.origin.kind !== 'file') return [];

    const message = `spec.${field} in the cluster file now overrides profile "${origin.profile}"`;
    return warningAt(undefined, message, 'remove it when the profile has the same value');
  });
}

/** @throws BootstrapError if the file has errors that the change cannot resolve */
async function loadBeforeChange(workspace: Workspace, options: CheckOptions, current: CurrentFile) {
  const file = { text: asRead(current.text) };
  try {
    const { cluster } = await loadChecked(workspace, options, file, options.removesPod ? 'keep' : purposeOf(options));
    return { cluster, errors: [] };
  } catch (error) {
    if (!options.mayResolve || !(error instanceof BootstrapError) || error.code !== 'cluster-file') throw error;
    const errors = error.diagnostics.filter(({ severity }) => severity === 'error');
    if (!errors.every(options.mayResolve)) throw error;

    const { cluster, omitted } = await loadUnchecked(workspace, options, file);
    // without its invalid entries, the cluster no longer matches the text that is edited
    if (omitted.length) throw error;
    return { cluster, errors };
  }
}

/** The changed file is not written, so errors that the current file has too are reported at their lines there. */
function atCurrentLines(error: BootstrapError, currentErrors: readonly Diagnostic[]): BootstrapError {
  if (!currentErrors.length) return error;
  const diagnostics = error.diagnostics.map(
    (found) =>
      currentErrors.find(({ at, message }) => at?.path === found.at?.path && message === found.message) ?? found,
  );
  return new BootstrapError(error.code, error.message, { diagnostics, ...(error.hint && { hint: error.hint }) });
}

/**
 * Applies the changed cluster. The cluster file is written after the user has confirmed the plan, or, with `staysWanted`, also
 * if the plan is blocked. It is not reverted if `apply` fails, because some nodes may already be updated.
 */
export async function applyChange(run: Run, request: ApplyClusterRequest, change: CheckedChange): Promise<ApplyResult> {
  let isWritten = false;
  const onConfirmed = async () => {
    await change.write();
    isWritten = change.isEdit;
    if (isWritten) run.note(`${change.current.shown}: ${change.summary}`);
  };

  const check: ApplyClusterRequest['check'] = (plan, rendered) => {
    if (plan.emulationEnd && !change.endsEmulation) throw pendingMinorError(change);
    request.check?.(plan, rendered);
  };

  try {
    const applied = await applyCluster(run, { ...request, onConfirmed, check });
    if (!applied.unreached.size) await removeCopies(run, request.workspace, change);
    return applied;
  } catch (error) {
    if (!isWritten && isKeptDespite(error, change)) await onConfirmed();
    if (isWritten) {
      run.note(resumeText(change));
      throw error;
    }

    if (change.isEdit) await renderAgain(request.workspace, change);
    throw error instanceof BootstrapError ? withNoApplyHint(error, change) : error;
  }
}

/** Whether the edit is written although it cannot be applied now. */
function isKeptDespite(error: unknown, { staysWanted = false, isEdit }: CheckedChange): boolean {
  // after such an error, the edit is still right: the user can fix the cause and apply it
  const isBlocker = error instanceof BootstrapError && ['refused', 'unreachable'].includes(error.code);
  return staysWanted && isEdit && isBlocker && !(error instanceof LossError);
}

function resumeText({ current, next = 'bootstrap apply', undo }: CheckedChange): string {
  const text = `${current.shown} was changed: ${suggest(next)} resumes`;
  return undo === undefined ? text : `${text};\n  ${suggest(undo)} reverts the change`;
}

/** The cluster file already contains another minor version, which must be applied separately. */
function pendingMinorError({ current, config }: CheckedChange): BootstrapError {
  const message = `${current.shown} has another minor version, ${config.cluster.version.text}, which the nodes do not run yet`;
  const hint = `run ${suggest('bootstrap apply')} first, which keeps a downgrade possible; then run this command again`;
  return new BootstrapError('refused', message, { hint });
}

/** Renders the current cluster file again, because the plan has rendered the changed one. */
async function renderAgain(workspace: Workspace, { options }: CheckedChange): Promise<void> {
  if (!existsSync(join(workspace.dir, 'nodes'))) return;
  try {
    await renderClusterDirectory(workspace, await loadChecked(workspace, options), {});
  } catch {
    // the error that stopped `apply` also prevents this: the next render fixes it
  }
}

/** Suggests --no-apply if the change cannot be applied: a node is unreachable, or the cluster needs a first apply of all nodes. */
function withNoApplyHint(error: BootstrapError, { isEdit, current }: CheckedChange): BootstrapError {
  const isUnreachableForEdit = error.code === 'unreachable' && isEdit;
  if (!error.needsAllNodes && !isUnreachableForEdit) return error;

  const noApplyHint = `${current.shown} was not changed; --no-apply changes only this file, then ${suggest('bootstrap apply')} updates the nodes`;
  const hint = error.needsAllNodes ? noApplyHint : [error.hint, noApplyHint].filter(Boolean).join('\n  ');
  return new BootstrapError(error.code, error.message, { hint, cause: error });
}

/** Deletes copies of manifests that the cluster file no longer refers to. Leftovers are harmless, so an error is only a warning. */
async function removeCopies(run: Run, workspace: Workspace, { copies, options }: CheckedChange): Promise<void> {
  if (!copies) return;
  try {
    const { spec } = load(workspace, options).cluster;
    const sources = ['staticPods', 'files', 'patches']
      .flatMap((key) => asList(at(spec, [key])))
      .flatMap((entry) => asText(at(entry, ['source'])) ?? [])
      .map((source) => resolve(dirname(workspace.clusterFile), source));
    const unused = copies.paths.filter((path) => !sources.includes(path) && existsSync(path));

    await removeFiles(unused);
    for (const path of unused) run.note(`removed ${workspace.show(path)}`);
    const folder = join(workspace.dir, COPIES);
    if (unused.length && !readdirSync(folder).length) rmdirSync(folder);
  } catch (error) {
    run.warn(`${copies.leftBehind}: ${errorText(error)}`);
  }
}
