import { existsSync, readFileSync } from 'node:fs';
import { join, relative } from 'node:path';
import { commonDir } from '../../config/read/allowed-paths.ts';
import { AGE_SUFFIX } from '../../pki/store.ts';
import { writeFileAtomic } from '../../util/atomic-file.ts';
import { BootstrapError } from '../../util/errors.ts';
import { workTreeOf } from '../../util/git.ts';
import { isExcluded } from '../git/exclude.ts';
import type { Workspace } from '../workspace.ts';

/**
 * Detects addons that a clone lacks, because they contain unencrypted secrets and git ignores them. The cluster file does not list addons,
 * so each ignored one is recorded as a comment in .gitignore.
 */

const NOTE = '# secret and not encrypted, so clones lack it: ';

/** The directories that can have `addons/`. */
export const addonHomes = (dir: string): readonly string[] => [dir, commonDir(dir) ?? []].flat();

const gitignoreOf = (home: string): string =>
  existsSync(join(home, '.gitignore')) ? readFileSync(join(home, '.gitignore'), 'utf8') : '';

/**
 * The recorded addons that this clone lacks. A file with a rule in this clone's `.git/info/exclude` is not counted: the clone
 * once had it, so the user has deleted it on purpose.
 */
async function missingIn(home: string): Promise<readonly string[]> {
  const absent = gitignoreOf(home)
    .split(/\r?\n/)
    .flatMap((line) => (line.startsWith(NOTE) ? join(home, line.slice(NOTE.length)) : []))
    .filter((path) => !existsSync(path) && !existsSync(path + AGE_SUFFIX));
  const tree = absent.length ? await workTreeOf(home) : undefined;
  return tree ? absent.filter((path) => !isExcluded(tree, path)) : [];
}

/** For each addon that another checkout has kept out of git, the error of a command that needs all of them. */
export async function missingAddons({ dir, show }: Workspace): Promise<readonly BootstrapError[]> {
  const paths = (await Promise.all(addonHomes(dir).map(missingIn))).flat();
  const hint =
    'encrypt it in the checkout that has it, and commit it. If it was deleted, remove its lines from .gitignore';
  return paths.map(
    (path) => new BootstrapError('refused', `${show(path)} is missing here, because git ignores it`, { hint }),
  );
}

/**
 * Updates the comments in the .gitignore of `home`.
 * @param ignored the addons of `home` that git ignores for their secrets
 */
export async function noteIgnoredAddons(home: string, ignored: readonly string[]): Promise<void> {
  const before = gitignoreOf(home);
  const desired = [...(await missingIn(home)), ...ignored].map((path) => NOTE + relative(home, path));
  const kept = before.replace(/^(#.*?)\r?(?:\n|$)/gm, (lineWithEnd, line) =>
    line.startsWith(NOTE) && !desired.includes(line) ? '' : lineWithEnd,
  );
  const added = desired.filter((line) => !kept.split(/\r?\n/).includes(line));

  const after = added.length ? `${kept.replace(/[^\n]$/, '$&\n')}${added.join('\n')}\n` : kept;
  if (after !== before) await writeFileAtomic(join(home, '.gitignore'), after, 0o644);
}
