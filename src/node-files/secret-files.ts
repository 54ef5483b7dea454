import { countSecrets } from '../util/known-secrets.ts';
import { makeNodeFiles, type NodeFile, type NodeFiles } from './node-files.ts';

/**
 * Files of nodes that contain the user's secrets. Revisions and `nodes/` record how many a file has, because a later run does not know
 * the values that the cluster file had before, and must not show them.
 */

/** {@link NodeFile.secrets} of a file that is secret as a whole. */
export const WHOLE_FILE = 1_000_000;

/**
 * Whether this content has secrets that the current run does not know, and so could not hide.
 * @param secrets the number that was recorded for this content
 */
export const hasUnknownSecrets = (content: Buffer | undefined, secrets: number | undefined): boolean =>
  secrets !== undefined && countSecrets(content ?? '') < secrets;

/** Whether `nodes/` lacks this file if the keys are encrypted. The manifests of the control plane stay, because later runs compare with them. */
export const isOmitted = ({ sensitive, isOfUser }: NodeFile): boolean => sensitive || isOfUser === true;

export const hasUserSecrets = ({ secrets, isOfUser, hasSecretSetting }: NodeFile): boolean =>
  Boolean(secrets || isOfUser || hasSecretSetting);

export const OPEN_MODE = 0o644;
export const PRIVATE_MODE = 0o600;

/** The paths of the files that all users can read. */
export const openFilesIn = (files: readonly Pick<NodeFile, 'path' | 'mode'>[]): ReadonlySet<string> =>
  new Set(files.filter(({ mode }) => mode === OPEN_MODE).map(({ path }) => path));

/** Keeps the files at these paths readable by all users, unless the user has set their mode: a program may depend on it. */
export function keepOpen(fileSet: NodeFiles, paths: ReadonlySet<string> | undefined): NodeFiles {
  const isKept = ({ path, hasAutomaticMode }: NodeFile) => hasAutomaticMode && paths?.has(path);
  if (!fileSet.files.some(isKept)) return fileSet;

  const files = fileSet.files.map((file) => (isKept(file) ? { ...file, mode: OPEN_MODE } : file));
  return makeNodeFiles(fileSet.node, fileSet.directories, files);
}
