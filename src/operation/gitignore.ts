import { existsSync, readdirSync, readFileSync, rmSync, statSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { pathBelow } from '../config/read/allowed-paths.ts';
import { isEncrypted } from '../pki/store.ts';
import { makeDirectory, writeFileAtomic } from '../util/atomic-file.ts';
import { holdsKey } from '../util/secret.ts';
import { addToExcludeFile, commitsPlainKeys, PLAIN_KEYS, patternFor, updateExcludeFile } from './git-exclude.ts';

/** Secret and generated files. The cluster file and the user's profiles, templates and other files are not ignored. */
const RULES_FOR_PLAIN_KEYS = `# made by bootstrap init: keys and what is rendered from them
/pki/
/nodes/
/admin.conf
/super-admin.conf
/serve/
/.bootstrap.lock*
/.bootstrap-unapplied
# copies that a killed command has left
.*.tmp-*
# unencrypted keys and snapshots
${PLAIN_KEYS.join('\n')}
`;

/** If keys are encrypted, `pki/` and `nodes/` contain no secrets. */
const RULES_FOR_ENCRYPTED_KEYS = RULES_FOR_PLAIN_KEYS.replace('/pki/\n/nodes/\n', '');

/** The .gitignore of `nodes/`, whose secrets can have any name. It ignores itself, so it stays, moves and goes with them. */
const RULES_IN_NODES = '# added by bootstrap while this folder contains unencrypted keys\n*\n';

/**
 * Keeps the secrets of a cluster directory out of git, whatever happens to its .gitignore. Call this before writing any.
 * @param encrypted the keys are encrypted, and stay so
 * @param rendersNodes `nodes/` is about to be written
 */
export async function protectKeysFromCheckouts(dir: string, encrypted: boolean, rendersNodes = false): Promise<void> {
  const isExcluded = await updateExcludeFile(dir);
  const nodes = join(dir, 'nodes');
  if (!pathBelow(dir, nodes) || !(rendersNodes || existsSync(nodes))) return;

  const path = join(nodes, '.gitignore');
  const hasPlainKeys = () => !encrypted || plainKeysIn(nodes).length > 0;
  if (existsSync(path)) {
    if (textOf(path) === RULES_IN_NODES && !(isExcluded && hasPlainKeys())) rmSync(path);
  } else if (isExcluded && hasPlainKeys()) {
    await makeDirectory(nodes, 0o700);
    await writeFileAtomic(path, RULES_IN_NODES, 0o644);
  }
}

/**
 * Updates the .gitignore of the cluster directory and keeps the user's own lines. Also creates `pki/`, except in a clone.
 * @param encrypted the keys are encrypted
 * @returns files that still contain an unencrypted key: as long as there are any, `pki/` and `nodes/` stay ignored
 */
export async function writeGitignore(
  dir: string,
  encrypted = isEncrypted(join(dir, 'pki')),
): Promise<readonly string[]> {
  // create pki/ before .gitignore: otherwise an interruption would leave a directory that `isCloneWithoutPki` takes for a clone
  if (!isCloneWithoutPki(dir)) await makeDirectory(join(dir, 'pki'), 0o700);

  const plainKeyFiles = encrypted ? ['pki', 'nodes'].flatMap((name) => plainKeysIn(join(dir, name))) : [];
  const hasPlainKeys = !encrypted || plainKeyFiles.length > 0;
  await protectKeysFromCheckouts(dir, encrypted);
  await addToExcludeFile(
    dir,
    plainKeyFiles.filter((file) => pathBelow(join(dir, 'pki'), file)),
  );

  const path = join(dir, '.gitignore');
  const before = textOf(path);
  // the rules of a team that commits its keys are its own
  if (await commitsPlainKeys(dir)) return plainKeyFiles;
  const wanted = hasPlainKeys ? RULES_FOR_PLAIN_KEYS : RULES_FOR_ENCRYPTED_KEYS;
  const isUnedited = ['', RULES_FOR_PLAIN_KEYS, RULES_FOR_ENCRYPTED_KEYS].includes(before);
  const after = isUnedited ? wanted : mergeRules(before, wanted);
  if (after !== before) await writeFileAtomic(path, after, 0o644);
  return plainKeyFiles;
}

const textOf = (path: string): string => (existsSync(path) ? readFileSync(path, 'utf8') : '');

/** The files with an unencrypted key or registry login. All files are read, because the user may have copied a key under any name. */
function plainKeysIn(root: string): readonly string[] {
  if (!existsSync(root)) return [];
  return readdirSync(root, { recursive: true, withFileTypes: true })
    .filter((entry) => entry.isFile())
    .map((entry) => join(entry.parentPath, entry.name))
    .filter((file) => file.endsWith('.login') || holdsKey(readFileSync(file, 'latin1')))
    .sort();
}

/** Adds secret files that the user has created in the cluster directory to its .gitignore. */
export async function ignoreSecretFiles(dir: string, ...files: readonly string[]): Promise<void> {
  const path = join(dir, '.gitignore');
  const before = textOf(path);
  const patterns = files.flatMap((file) => pathBelow(dir, file) ?? []).map(patternFor);
  const present = rulesInEffect(before);
  if (present.includes('*') && patterns.length === files.length) return;

  await addToExcludeFile(dir, files);
  const missing = patterns.filter((line) => !present.includes(line));
  if (missing.length) await writeFileAtomic(path, appendLines(before, missing), 0o644);
}

/** The lines after the last exception, which could undo any rule before it. */
function rulesInEffect(text: string): readonly string[] {
  const lines = text.split(/\r?\n/);
  const isException = lines.map((line) => line.startsWith('!') && !/^!\/?\.git\w+$/.test(line));
  return lines.slice(isException.lastIndexOf(true) + 1);
}

function appendLines(text: string, lines: readonly string[]): string {
  const separator = text === '' || text.endsWith('\n') ? '' : '\n';
  return `${text}${separator}${lines.join('\n')}\n`;
}

/** @param paths files and folders from which keys are imported; those outside of the cluster directory are skipped */
export async function ignoreImportedKeys(dir: string, paths: readonly string[]): Promise<void> {
  const inside = paths.map((path) => resolve(path)).filter((path) => existsSync(path) && pathBelow(dir, path));
  const keys = inside.flatMap((path) => {
    const stat = statSync(path);
    if (stat.isDirectory()) return plainKeysIn(path);
    return stat.isFile() && holdsKey(readFileSync(path, 'latin1')) ? path : [];
  });
  await ignoreSecretFiles(dir, ...keys);
}

/** Whether `init` has run in another copy of this directory, whose `pki/` git has left out. */
export function isCloneWithoutPki(dir: string): boolean {
  const path = join(dir, '.gitignore');
  if (existsSync(join(dir, 'pki')) || !existsSync(path)) return false;
  return readFileSync(path, 'utf8').includes('# made by bootstrap init');
}

/** Ignores a complete directory of secrets, in any git repository. */
export async function ignoreWholeFolder(folder: string): Promise<void> {
  const path = join(folder, '.gitignore');
  if (!existsSync(path)) await writeFileAtomic(path, '*\n', 0o644);
}

/** Replaces our own lines in a file that the user has edited. */
function mergeRules(present: string, wanted: string): string {
  const lines = (text: string) => text.split(/\r?\n/).filter(Boolean);
  const obsolete = lines(RULES_FOR_PLAIN_KEYS).filter((line) => !lines(wanted).includes(line));

  // with a newline before it, the first line matches like the others
  let padded = `\n${present}`;
  for (const line of obsolete) padded = padded.replace(`\n${line}\n`, '\n');
  const kept = padded.slice(1);

  const missing = lines(wanted).filter((line) => !lines(kept).includes(line));
  return missing.length ? appendLines(kept, missing) : kept;
}
