import { countSecrets } from '../util/known-secrets.ts';
import { makeNodeFiles, type NodeFile, type NodeFiles } from './node-files.ts';

/**
 * Files of nodes that contain the user's secrets. Revisions and `nodes/` record how many a file has, because a later run does not know
 * the values that the cluster file had before, and must not show them.
 */

/**
 * The value of {@link NodeFile.secrets} for a file that is secret as a whole. No count reaches it, so `hasUnknownSecrets` is
 * true.
 */
export const WHOLE_FILE = 1_000_000;

/**
 * Whether this content has secrets that the current run does not know, and so could not hide.
 * @param secrets the number that was recorded for this content
 */
export const hasUnknownSecrets = (content: Buffer | undefined, secrets: number | undefined): boolean =>
  secrets !== undefined && countSecrets(content ?? '') < secrets;

/**
 * Whether this file is left out of `nodes/` if the cluster's keys are encrypted. The manifests of the control plane are kept
 * even if they have secrets, because later runs compare with them.
 */
export const isOmitted = ({ sensitive, isOfUser }: NodeFile): boolean => sensitive || isOfUser === true;

export const hasUserSecrets = ({ secrets, isOfUser, hasSecretSetting }: NodeFile): boolean =>
  Boolean(secrets || isOfUser || hasSecretSetting);

export const OPEN_MODE = 0o644;
export const PRIVATE_MODE = 0o600;

/** The paths of the files that all users can read. */
export const openFilesIn = (files: readonly Pick<NodeFile, 'path' | 'mode'>[]): ReadonlySet<string> =>
  new Set(files.filter(({ mode }) => mode === OPEN_MODE).map(({ path }) => path));

/**
 * Keeps the mode 0644 for files that are already installed with it, although their secrets would give them 0600: a program may
 * depend on reading them. A mode that the user has set is not changed.
 * @param paths the files that are installed with 0644
 */
export function keepOpen(fileSet: NodeFiles, paths: ReadonlySet<string> | undefined): NodeFiles {
  const isKept = ({ path, hasAutomaticMode }: NodeFile) => hasAutomaticMode && paths?.has(path);
  if (!fileSet.files.some(isKept)) return fileSet;

  const files = fileSet.files.map((file) => (isKept(file) ? { ...file, mode: OPEN_MODE } : file));
  return makeNodeFiles(fileSet.node, fileSet.directories, files);
}
