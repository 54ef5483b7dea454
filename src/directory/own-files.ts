import { existsSync, readdirSync } from 'node:fs';
import { join } from 'node:path';
import { OUTSIDE, pathBelow, TRUST_HINT } from '../config/read/allowed-paths.ts';
import { asText, type Tree } from '../config/tree.ts';
import { BootstrapError } from '../util/errors.ts';
import { fileError } from '../util/file-error.ts';
import type { Workspace } from './workspace.ts';

/** Names of files in the cluster directory, and helpers that list the user's files there without following links out of it. */

/** The default folder of `bootstrap user-data` in the cluster directory. */
export const USER_DATA = 'user-data';

/** Contains the version that last changed the nodes. It belongs in git, like the cluster file. */
export const VERSION_FILE = '.bootstrap-version';

/**
 * Rejects paths and links that lead out of an untrusted cluster directory. Otherwise, a pull request could add a link to a secret file,
 * and the plan would print its content.
 * @throws BootstrapError with the given `code`
 */
export function rejectOutsidePaths(
  { dir, show, trusted }: Workspace,
  file: string,
  code: 'refused' | 'cluster-file' = 'refused',
): void {
  if (!trusted && pathBelow(dir, file) === undefined)
    throw new BootstrapError(code, `${show(file)} ${OUTSIDE}`, { hint: TRUST_HINT });
}

/**
 * The files in a folder of the cluster directory, sorted by name.
 * @returns `file`: the path for messages
 */
export function filesIn(workspace: Workspace, folder: string, pattern: RegExp) {
  const root = join(workspace.dir, folder);
  let names: readonly string[];
  try {
    names = existsSync(root) ? readdirSync(root, { recursive: true, encoding: 'utf8' }) : [];
  } catch (error) {
    throw fileError(workspace.show(root), 'read', error);
  }

  return names
    .filter((name) => pattern.test(name))
    .sort()
    .map((name) => ({ name, path: join(root, name), file: workspace.show(join(root, name)) }));
}

/** Fields whose contents belong to other programs, and are not searched for paths. */
const FOREIGN_FIELDS = ['values', 'manifest', 'patch', 'extraArgs', 'labels', 'taints'];
const PATH_FIELDS = ['source', 'configFile', 'key', 'caFile', 'config', 'chart', 'valuesFiles', 'merge'];

/** These name a file that may exist with the extension `.age` instead. */
export const ENCRYPTABLE_FIELDS: readonly string[] = ['source', 'config', 'valuesFiles', 'merge'];

/** The fields that can be paths, with their values. */
export function* referencesIn(tree: Tree, key = ''): Generator<readonly [key: string, text: string]> {
  if (FOREIGN_FIELDS.includes(key)) return;

  if (tree.kind === 'list') for (const item of tree.items) yield* referencesIn(item, key);
  if (tree.kind === 'map') for (const [name, item] of tree.entries) yield* referencesIn(item, name);

  const text = tree.kind === 'scalar' ? asText(tree) : undefined;
  if (text && PATH_FIELDS.includes(key)) yield [key, text];
}
