import { existsSync } from 'node:fs';
import { dirname, resolve } from 'node:path';
import { clusterFileError } from '../../config/load.ts';
import { whyNotRead } from '../../config/read/allowed-paths.ts';
import { readBytes } from '../../config/read/read-file.ts';
import { asText, at, type Tree } from '../../config/tree.ts';
import { checkCluster } from '../../render/render.ts';
import { judgeSettings } from '../../rules/unsafe-settings.ts';
import {
  BootstrapError,
  type Diagnostic,
  ignoreBootstrapError,
  uniqueDiagnostics,
  warning,
} from '../../util/errors.ts';
import { ignoredAmong } from '../../util/git.ts';
import type { Workspace } from '../workspace.ts';
import { loadChecked } from './check-cluster.ts';
import { type CheckedCluster, type ClusterOptions, loadUnchecked, type UncheckedCluster } from './load-cluster.ts';

/** Loads a cluster for a review in a git clone, which may lack files: git ignores some, and stores others encrypted or as pointers. */

/** A cluster as far as a clone of its repository has it. It must not be installed. */
export interface ReviewedCluster extends CheckedCluster {
  /** The absolute paths of files that are ignored by git and missing, or encrypted by git-crypt. The cluster is loaded without them. */
  readonly unavailable: readonly string[];
}

/**
 * Like `loadChecked`, but accepts that a clone lacks some files of the cluster.
 * @throws BootstrapError with all other errors
 */
export async function loadForReview(
  workspace: Workspace,
  options: ClusterOptions,
  purpose: 'install' | 'keep' = 'install',
): Promise<ReviewedCluster> {
  try {
    return { ...(await loadChecked(workspace, options, undefined, purpose)), unavailable: [] };
  } catch (error) {
    if (!(error instanceof BootstrapError) || !error.diagnostics.some(fileNameAt)) throw error;

    const unchecked = await loadUnchecked(workspace, options);
    const context = { ...unchecked.context, keepsSettings: purpose === 'keep' };
    return checkAvailableParts(workspace, { ...unchecked, context });
  }
}

/**
 * Checks a cluster, except for the entries whose files are unavailable.
 * @param workspace in the working tree, even if the cluster was loaded from a copy
 * @throws BootstrapError `cluster-file`
 */
export async function checkAvailableParts(workspace: Workspace, unchecked: UncheckedCluster): Promise<ReviewedCluster> {
  const { diagnostics, broken, omitted: _, ...config } = unchecked;
  const base = dirname(workspace.clusterFile);
  const pathAt = (diagnostic: Diagnostic) => resolve(base, fileNameAt(diagnostic) ?? '');
  // the files that errors refer to; those that the cluster file may not read keep their error, and are not opened here
  const named = diagnostics.filter((each) => each.severity === 'error' && fileNameAt(each)).map(pathAt);
  const allowed = named.filter((path) => workspace.trusted || !whyNotRead(path, workspace.dir, base));
  const unavailable = await unavailableAmong(allowed);

  const found = [
    ...diagnostics.filter((each) => !unavailable.includes(pathAt(each))),
    ...broken.filter(({ changesFiles }) => changesFiles).flatMap((part) => part.diagnostics),
    ...checkCluster(config.cluster, config.context),
  ];
  const all = uniqueDiagnostics(
    judgeSettings(config.cluster, found, config.context.keepsSettings ? 'warning' : 'error'),
  );
  if (all.some(({ severity }) => severity === 'error'))
    throw clusterFileError(workspace.show(workspace.clusterFile), all);
  return { ...config, warnings: all, unavailable };
}

export const warnOfUnavailable = ({ show }: Workspace, { unavailable }: ReviewedCluster): readonly Diagnostic[] =>
  unavailable.map((path) =>
    warning(`${show(path)} is ignored by git or encrypted, and not readable here, so it is left out`),
  );

/** See {@link ReviewedCluster.unavailable}. */
export async function unavailableAmong(paths: readonly string[]): Promise<readonly string[]> {
  const ignored = await ignoredAmong(paths.filter((path) => !existsSync(path)));
  return [...new Set(paths)].filter((path) => ignored.has(path) || isFilterOutput(readIfPossible(path)));
}

/** Whether this is what git-crypt or Git LFS store instead of a file. */
export const isFilterOutput = (content: Buffer | undefined): boolean =>
  /^(?:\0GITCRYPT\0|version https:\/\/git-lfs\.)/.test(content?.toString('latin1', 0, 30) ?? '');

/** The limit of addons and chart archives. Other files have lower ones. */
export const MAX_FILE_BYTES = 32 << 20;

/** Undefined unless this is a readable file that a cluster could use. */
export function readIfPossible(path: string): Buffer | undefined {
  try {
    return readBytes(path, path, MAX_FILE_BYTES);
  } catch (error) {
    return ignoreBootstrapError(error);
  }
}

/** The text of the field that a problem is reported at, or the `source` of that entry. */
function fileNameAt({ at: place }: Diagnostic): string | undefined {
  if (!place || !('kind' in place)) return undefined;
  const tree = place as Tree;
  return asText(tree.kind === 'map' ? at(tree, ['source']) : tree);
}
