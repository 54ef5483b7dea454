import { existsSync, readdirSync, readFileSync, rmSync, statSync } from 'node:fs';
import { join, relative, resolve } from 'node:path';
import { pathBelow } from '../../config/read/allowed-paths.ts';
import { isEncrypted } from '../../pki/store.ts';
import { suggest } from '../../util/advice.ts';
import { makeDirectory, writeFileAtomic } from '../../util/atomic-file.ts';
import { BootstrapError, type Diagnostic, warning } from '../../util/errors.ts';
import { ignoringRules, workTreeOf } from '../../util/git.ts';
import { gitStates } from '../../util/git-secrets.ts';
import { shellQuoted } from '../../util/posix-quote.ts';
import { holdsKey } from '../../util/secret.ts';
import { listed } from '../../util/text.ts';
import type { Workspace } from '../workspace.ts';
import { type Choices, FOLDERS, MADE_BY_INIT, readChoices } from './choices.ts';
import {
  addToExcludeFile,
  PLAIN_KEYS,
  patternFor,
  removeFromExcludeFile,
  rulesForUnfiltered,
  updateExcludeFile,
} from './exclude.ts';

/**
 * Maintains the .gitignore files that keep unencrypted keys and other secrets out of git. exclude.ts repeats the rules where a
 * checkout cannot remove them, and choices.ts finds out what the user wants to commit. That file also explains "filter" and
 * "exception". "Our" lines are those that bootstrap writes.
 */

const HOW_TO_COMMIT = '# these folders contain unencrypted keys; to commit one anyway, put ! before its line';

/**
 * Lines for a team that has a filter such as git-crypt. `!/pk[i]/` overrides the rule for `pki/` in `.git/info/exclude`, and is
 * itself overridden by `/pki/`, which must come after it. So when the user deletes `/pki/`, git stages the keys immediately. But
 * if a checkout removes the whole .gitignore, the keys stay excluded.
 * The brackets protect the line from a script that deletes all lines with `pki`, which would silently commit a cluster without
 * its CAs.
 */
const OVERRIDE_OF_EXCLUDE = [
  '# keep the next line: with it, git stages the keys as soon as you delete their rule below. Set up your filter first',
  '!/pk[i]/',
];

/** All lines that we write. The cluster file and the user's profiles, templates and other files are not ignored. */
const RULES = [
  `${MADE_BY_INIT}: keys and what is rendered from them`,
  ...OVERRIDE_OF_EXCLUDE,
  HOW_TO_COMMIT,
  '/pki/',
  '/nodes/',
  '/admin.conf',
  '/super-admin.conf',
  '/serve/',
  '/.bootstrap.lock*',
  '/.bootstrap-unapplied',
  '# copies that a killed command has left',
  '.*.tmp-*',
  '# unencrypted keys and snapshots',
  ...Object.values(PLAIN_KEYS).flat(),
];

/** If keys are encrypted, `pki/` and `nodes/` contain no secrets. */
const ONLY_FOR_PLAIN_KEYS = [HOW_TO_COMMIT, '/pki/', '/nodes/'];

/**
 * The .gitignore inside `nodes/`. It ignores everything, because the secrets there can have any name. That includes itself, so
 * git never replaces it, and it is moved and deleted together with the secrets.
 */
const RULES_IN_NODES = '# added by bootstrap while this folder contains unencrypted keys\n*\n';

interface Protection extends Choices {
  /** Our rules, removed just now, for keys that the user commits. */
  readonly removedRules: readonly string[];
}

/**
 * Keeps the secrets of a cluster directory out of git, whatever happens to its .gitignore, unless the user has chosen to commit them.
 * Call this before writing any.
 * @param encrypted the keys are encrypted, and stay so
 * @param rendersNodes `nodes/` is about to be written. Only then are rules for keys removed, and the caller must report {@link warningsAboutGit}
 * @returns undefined outside of a git repository
 */
export async function protectKeysFromCheckouts(
  dir: string,
  encrypted: boolean,
  rendersNodes = false,
): Promise<Protection | undefined> {
  const tree = await workTreeOf(dir);
  if (!tree) return undefined;

  const path = join(dir, '.gitignore');
  const before = textOf(path);
  const choices = await readChoices(dir, linesOf(before));
  const overruled = rendersNodes ? overruledLines(linesOf(before), choices) : [];
  const after = withoutLines(before, overruled);
  if (after !== before) await writeFileAtomic(path, after, 0o644);
  const rules = { gitignore: linesOf(after), keepsKeyRules: !rendersNodes };
  const protection = {
    ...choices,
    removedRules: [...overruled, ...(await updateExcludeFile(tree, dir, choices, rules))],
  };

  const nodes = join(dir, 'nodes');
  if (!pathBelow(dir, nodes) || !(rendersNodes || existsSync(nodes))) return protection;

  const inNodes = join(nodes, '.gitignore');
  // if the keys are meant to be encrypted, git tracks `nodes/`; hide that folder for as long as it has unencrypted keys
  const hidesNodes = choices.nodes.commits === 'encrypted' && (!encrypted || plainKeysIn(nodes).length > 0);
  if (!hidesNodes && textOf(inNodes) === RULES_IN_NODES) rmSync(inNodes);
  if (hidesNodes && !existsSync(inNodes)) {
    await makeDirectory(nodes, 0o700);
    await writeFileAtomic(inNodes, RULES_IN_NODES, 0o644);
  }
  return protection;
}

/** Our lines in .gitignore that would keep out keys that the user commits. Only the user removes `/pki/` and `/nodes/`. */
function overruledLines(lines: readonly string[], choices: Choices): readonly string[] {
  const overruled = FOLDERS.flatMap((folder) => {
    const { commits, isFiltered, hasException } = choices[folder];
    return commits === 'with keys' && (isFiltered || hasException) ? PLAIN_KEYS[folder] : [];
  });
  return overruled.filter((line) => lines.includes(line) && !rulesForUnfiltered(choices).includes(line));
}

const hasOnlyOurLines = (lines: readonly string[]): boolean => lines.every((line) => RULES.includes(line));

const DECRYPTED_IN_GIT = warning(
  'git keeps the earlier, encrypted keys, and gets no new ones while pki/ is decrypted',
  `run ${suggest('bootstrap pki encrypt')} before you commit`,
);

/** @param protection the result of {@link protectKeysFromCheckouts} */
export async function warningsAboutGit(
  workspace: Pick<Workspace, 'dir' | 'show'>,
  protection: Protection | undefined,
): Promise<readonly Diagnostic[]> {
  if (!protection) return [];
  const ignored = [...(await warnOfIgnoredKeys(workspace, protection)), ...warnOfMissingFilter(workspace, protection)];
  if (protection.pki.commits === 'encrypted' && !isEncrypted(join(workspace.dir, 'pki')))
    ignored.push(DECRYPTED_IN_GIT);
  if (!protection.removedRules.length) return ignored;

  const files = `${workspace.show(join(workspace.dir, '.gitignore'))} or .git/info/exclude`;
  const message = `git can now stage keys, because you commit their folder: removed ${listed(protection.removedRules, 3)} from ${files}`;
  const hint =
    'without a filter such as git-crypt, git stores them in plain text. Check `git status` before you commit';
  return [warning(message, hint), ...ignored];
}

/** The choice to commit the keys may come from another clone, which has the filter. */
function warnOfMissingFilter({ dir, show }: Pick<Workspace, 'dir' | 'show'>, { pki }: Choices): readonly Diagnostic[] {
  if (pki.commits !== 'with keys' || !pki.hasFilter || pki.filterWorks) return [];
  const message = `git would store the keys in ${show(join(dir, 'pki'))} in plain text, because this clone lacks the filter that .gitattributes sets for them`;
  return [warning(message, 'set it up before `git add`, for example with `git-crypt unlock`')];
}

/** Warns if the user seems to commit `pki/`, but git ignores keys in it. */
async function warnOfIgnoredKeys(
  { dir, show }: Pick<Workspace, 'dir' | 'show'>,
  choices: Choices,
): Promise<readonly Diagnostic[]> {
  const { commits, hasFilter } = choices.pki;
  if (!existsSync(join(dir, 'pki'))) return [];
  const hasOurRule = linesOf(textOf(join(dir, '.gitignore'))).includes('/pki/');
  // the default: nothing suggests that the user wants to commit `pki/`
  if (commits === 'nothing' && hasOurRule && !hasFilter) return [];
  // while there are unencrypted keys next to encrypted ones, our rule is right
  if (commits === 'encrypted' && hasOurRule && existsSync(join(dir, 'nodes/.gitignore'))) return [];

  const isKey = commits === 'encrypted' ? /\.(key|token|login)\.age$/ : /\.(key|token|login)$/;
  const names = readdirSync(join(dir, 'pki'), { recursive: true, encoding: 'utf8' });
  const keys = names.filter((name) => isKey.test(name)).map((name) => `pki/${name}`);
  const ignored = await ignoringRules(dir, keys.sort());
  // Any ignored key is a mistake if the user commits the keys, or if only some of the encrypted ones are ignored. That happens by
  // accident, because a rule such as `nodes/` also matches `pki/nodes/`.
  const needsAll = commits === 'with keys' || (commits === 'encrypted' && ignored.length < keys.length);
  const rules = ignored.filter(
    // in all other cases, report only our rules and those of the exclude file: the user's own rule is intended
    ({ source, pattern }) =>
      needsAll || source.endsWith('info/exclude') || ['/pki/', ...PLAIN_KEYS.pki].includes(pattern),
  );
  const [first] = rules;
  if (!first) return [];

  const files = rules.map(({ path }) => show(join(dir, path)));
  const message = `git does not have ${listed(files, 3)}, so a clone lacks these keys: ${first.source}:${first.line} ignores ${first.pattern}`;
  return [warning(message, howToCommit({ dir, show }, choices, hasOurRule))];
}

function howToCommit({ dir, show }: Pick<Workspace, 'dir' | 'show'>, choices: Choices, hasOurRule: boolean): string {
  const { commits, hasFilter } = choices.pki;
  if (commits === 'encrypted')
    return 'they are encrypted: remove that line, or make it match no file in pki/, and commit them';

  const gitignore = shellQuoted(show(join(dir, '.gitignore')));
  const checkFilter = 'first check that your filter, such as git-crypt, is set up and covers all of pki/';
  const add = `run \`echo '!/pki/' >>${gitignore}\` and \`git add --force ${shellQuoted(show(join(dir, 'pki')))}\`, and then ${suggest('bootstrap render')}`;
  const keepOut =
    commits === 'nothing'
      ? `to keep the folder out of git, run \`echo /pki/ >>${gitignore}\``
      : `to commit only the certificates, add the lines *.key, *.token and *.login to ${gitignore}`;
  return commits === 'with keys' || (commits === 'nothing' && hasOurRule)
    ? `to commit them, ${checkFilter}. Then remove that line, and run ${suggest('bootstrap render')}`
    : `to commit them, ${hasFilter ? `${checkFilter}. Then` : 'in plain text,'} ${add}; ${keepOut}`;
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
  const choices = await protectKeysFromCheckouts(dir, encrypted);
  await addToExcludeFile(plainKeyFiles.filter((file) => pathBelow(join(dir, 'pki'), file)));

  const path = join(dir, '.gitignore');
  const before = textOf(path);
  const lines = linesOf(before);
  // once a team commits one of these folders, it maintains the rules itself
  const isCommitted = Object.values(choices ?? {}).some(({ commits }) =>
    ['with keys', 'without keys'].includes(commits),
  );
  if (isCommitted && lines.some((line) => line.startsWith(MADE_BY_INIT))) return plainKeyFiles;

  // `unwanted` are the lines of `RULES` that this file must not have. With unencrypted keys, the rules for single keys in `pki/`
  // are left out: `/pki/` covers them, and should be the only line that a user must change to commit them.
  let unwanted = [...PLAIN_KEYS.pki, ...linesAgainst(choices).filter((line) => !lines.includes(line))];
  if (encrypted) unwanted = plainKeyFiles.length ? [HOW_TO_COMMIT] : ONLY_FOR_PLAIN_KEYS;
  // `OVERRIDE_OF_EXCLUDE` is added only together with `/pki/`, if a filter is set; a file that already has it keeps it
  const isNewWithFilter = choices?.pki.commits === 'nothing' && choices.pki.hasFilter && !lines.includes('/pki/');
  const hasOverride = OVERRIDE_OF_EXCLUDE.every((line) => lines.includes(line));
  if (encrypted || !(isNewWithFilter || hasOverride)) unwanted = [...unwanted, ...OVERRIDE_OF_EXCLUDE];

  // a file without lines of the user is rewritten from the start, which restores the order of the rules
  const kept = hasOnlyOurLines(lines) ? '' : withoutLines(before, unwanted);
  const missing = RULES.filter((line) => !unwanted.includes(line) && !linesOf(kept).includes(line));
  const after = missing.length ? appendLines(kept, missing) : kept;
  if (after !== before) await writeFileAtomic(path, after, 0o644);
  return plainKeyFiles;
}

/** The lines that a new .gitignore leaves out, because the user has already chosen to commit a folder. */
function linesAgainst(choices: Choices | undefined): readonly string[] {
  return FOLDERS.flatMap((folder) => {
    const { isFiltered, hasException, commits } = choices?.[folder] ?? {};
    if (isFiltered) return [`/${folder}/`, ...PLAIN_KEYS[folder]];
    return hasException || commits === 'without keys' ? [`/${folder}/`] : [];
  });
}

const linesOf = (text: string): readonly string[] => text.split(/\r?\n/).filter(Boolean);

const withoutLines = (text: string, lines: readonly string[]): string =>
  text.replace(/^(.+)(\r?\n|$)/gm, (lineWithEnd, line: string) => (lines.includes(line) ? '' : lineWithEnd));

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
  // the .gitignore already ignores everything, and all files are in its directory
  if (present.includes('*') && patterns.length === files.length) return;

  await addToExcludeFile(files);
  const missing = patterns.filter((line) => !present.includes(line));
  if (missing.length) await writeFileAtomic(path, appendLines(before, missing), 0o644);
}

export function trackedError(files: readonly string[]): BootstrapError {
  return new BootstrapError('refused', `git tracks files that would get unencrypted secrets: ${listed(files, 5)}`, {
    hint: `run \`git rm --cached -- ${files.map(shellQuoted).join(' ')}\`, commit, and run this command again`,
  });
}

/**
 * Call this before secrets are written to files that the user has named. git ignores them afterwards, in whichever repository they
 * are, unless the user commits them with a filter or a `!` line.
 * @param dir its .gitignore gets the rules for the files in it
 * @throws BootstrapError `refused` if git tracks one of them
 */
export async function prepareSecretFiles(dir: string, files: readonly string[]): Promise<void> {
  const states = await gitStates(files);
  const tracked = states.filter(({ isTracked, choice }) => isTracked && !choice);
  if (tracked.length) throw trackedError(tracked.map(({ path }) => relative('.', path)));

  const chosen = new Set(states.filter(({ choice }) => choice).map(({ path }) => path));
  await ignoreSecretFiles(dir, ...files.filter((file) => !chosen.has(file)));
}

/** Undoes {@link ignoreSecretFiles}. The user's own rules stay. */
export async function stopIgnoring(dir: string, files: readonly string[]): Promise<void> {
  const ours = await removeFromExcludeFile(dir, files);
  const path = join(dir, '.gitignore');
  const after = withoutLines(textOf(path), ours.flatMap((file) => pathBelow(dir, file) ?? []).map(patternFor));
  if (ours.length && after !== textOf(path)) await writeFileAtomic(path, after, 0o644);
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
  return readFileSync(path, 'utf8').includes(MADE_BY_INIT);
}

/** Ignores a complete directory of secrets, in any git repository. */
export async function ignoreWholeFolder(folder: string): Promise<void> {
  const path = join(folder, '.gitignore');
  if (!existsSync(path)) await writeFileAtomic(path, '*\n', 0o644);
}
