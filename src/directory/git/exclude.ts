import { appendFileSync, existsSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { pathBelow, realPath } from '../../config/read/allowed-paths.ts';
import { isEncrypted } from '../../pki/store.ts';
import { BUCKET_LOGIN_FILE, CONTAINERD_LOGINS, KUBERNETES } from '../../render/layout.ts';
import { systemErrorCode } from '../../util/errors.ts';
import { git, type WorkTree, workTreeOf, workTreeRoot } from '../../util/git.ts';
import { groupByKey } from '../../util/text.ts';
import { type Choices, FOLDERS, type Folder } from './choices.ts';

/**
 * Repeats the rules for secrets in `.git/info/exclude`. A committed .gitignore is not enough: `git restore`, `stash`, `checkout`
 * and `pull` replace it with the rules for another state of the directory, and leave the unencrypted files where they are.
 * `choices.ts` explains what the user can choose to commit, and what a filter is.
 */

/** Names that only unencrypted secrets have, so these rules are right whether the keys are encrypted or not. */
export const PLAIN_KEYS: Readonly<Record<Folder | 'snapshots', readonly string[]>> = {
  pki: ['pki/**/*.key', 'pki/**/*.token', 'pki/**/*.login'],
  nodes: [
    'nodes/*/etc/kubernetes/**/*.key',
    'nodes/*/etc/kubernetes/**/encryption/config.yaml',
    ...[`${KUBERNETES}/admin.conf`, BUCKET_LOGIN_FILE, CONTAINERD_LOGINS].map((path) => `nodes/*${path}`),
  ],
  snapshots: ['snapshots/**/*.db'],
};

const OTHER_SECRETS = ['admin.conf', 'super-admin.conf', 'serve/', ...PLAIN_KEYS.snapshots];
const TEMPORARY_COPIES = '**/.*.tmp-*';
const ALL_BY_NAME = [...PLAIN_KEYS.pki, ...PLAIN_KEYS.nodes, ...OTHER_SECRETS, TEMPORARY_COPIES];

const HEADING = '# added by bootstrap: files with unencrypted keys';

/** The rules of {@link PLAIN_KEYS} for secrets that a partial filter would let through unencrypted. */
export const rulesForUnfiltered = ({ pki }: Choices): readonly string[] =>
  PLAIN_KEYS.pki.filter((rule) => pki.hasFilter && pki.unfiltered?.some((ending) => rule.endsWith(ending)));

/**
 * Excludes the secrets of a cluster directory that the user does not commit, and removes our earlier rules for the others.
 * @param gitignore the lines of its .gitignore
 * @param keepsKeyRules the rules for keys that the user commits stay for now
 * @returns the removed rules for such keys
 */
export async function updateExcludeFile(
  tree: WorkTree,
  dir: string,
  choices: Choices,
  { gitignore, keepsKeyRules }: { readonly gitignore: readonly string[]; readonly keepsKeyRules: boolean },
): Promise<readonly string[]> {
  const isListed = (rule: string) => gitignore.includes(rule) || gitignore.includes(`/${rule}`);
  // a user who commits the keys decides about the other secrets too, so only those that .gitignore lists are excluded
  const others = choices.pki.commits === 'with keys' ? OTHER_SECRETS.filter(isListed) : OTHER_SECRETS;
  const roots = await allWorkTrees(tree);
  const prefix = pathBelow(tree.root, dir) ?? '';
  // all work trees share the exclude file, and a rule for a whole folder would hide the encrypted keys of another work tree
  const isEncryptedElsewhere = roots.some((root) => isEncrypted(join(root, prefix, 'pki')));
  const inFolders = FOLDERS.flatMap((folder) => {
    const { commits } = choices[folder];
    // one rule for the whole folder: a `!` line overrides it immediately, and git never gets certificates without their keys
    if (commits === 'nothing' && !isEncryptedElsewhere) return [`${folder}/`];
    return commits === 'with keys' ? [] : PLAIN_KEYS[folder];
  });

  const inDir = (rule: string) => ruleIn(tree, dir, rule);
  const wanted = [...new Set([...inFolders, ...rulesForUnfiltered(choices), ...others, TEMPORARY_COPIES])].map(inDir);
  // every standard rule that we may have written for this directory
  const known = [...ALL_BY_NAME, 'pki/', 'nodes/'].map(inDir);
  const committed = FOLDERS.filter((folder) => choices[folder].commits === 'with keys');
  // a rule that hides keys which the user wants to commit: any rule in `pki/`, but in `nodes/` only a standard one
  const isOnCommittedKey = (line: string) =>
    committed.some((folder) => line.startsWith(inDir(`${folder}/`)) && (folder === 'pki' || known.includes(line)));

  addRules(tree, wanted);
  const before = readRules(tree);
  removeRules(tree, (line) => {
    if (wanted.includes(line)) return false;
    return isOnCommittedKey(line) ? !keepsKeyRules : known.includes(line);
  });
  const after = readRules(tree);
  return before.filter((line) => isOnCommittedKey(line) && !after.includes(line));
}

/** The top folders of all work trees that share the exclude file. */
async function allWorkTrees({ root, excludeFile }: WorkTree): Promise<readonly string[]> {
  if (!existsSync(join(excludeFile, '../../worktrees'))) return [root];
  const listing = String((await git(root, ['worktree', 'list', '--porcelain'])) ?? '');
  return [root, ...(listing.match(/(?<=^worktree ).*/gm) ?? [])];
}

/** Excludes files, each in its own work tree. */
export async function addToExcludeFile(files: readonly string[]): Promise<void> {
  for (const [root, paths] of groupByKey(files.map((file) => [workTreeRoot(realPath(dirname(file))), file]))) {
    const tree = root === undefined ? undefined : await workTreeOf(root);
    if (tree) addRules(tree, paths.flatMap((file) => pathBelow(tree.root, file) ?? []).map(patternFor));
  }
}

/** Whether {@link addToExcludeFile} was called for this file in this clone. */
export const isExcluded = (tree: WorkTree, file: string): boolean =>
  readRules(tree).includes(patternFor(pathBelow(tree.root, file) ?? ''));

/** Excludes what a killed command would leave next to this file, which may be outside of the cluster directory. */
export async function excludeTemporaryCopies(file: string): Promise<void> {
  const tree = await workTreeOf(dirname(file));
  if (tree) addRules(tree, [ruleIn(tree, dirname(file), '.*.tmp-*')]);
}

/** @returns the files for which we had added a rule */
export async function removeFromExcludeFile(dir: string, files: readonly string[]): Promise<readonly string[]> {
  const tree = files.length ? await workTreeOf(dir) : undefined;
  if (!tree) return [];

  const ruleOf = (file: string) => patternFor(pathBelow(tree.root, file) ?? '');
  const before = readRules(tree);
  removeRules(tree, (line) => files.map(ruleOf).includes(line));
  return files.filter((file) => before.includes(ruleOf(file)) && !readRules(tree).includes(ruleOf(file)));
}

/** Removes obsolete rules below our heading. The lines above it are the user's. */
function removeRules(tree: WorkTree, isObsolete: (line: string) => boolean): void {
  editRules(tree, (lines) => {
    const start = lines.indexOf(HEADING);
    const kept = lines.filter((line, i) => start < 0 || i < start || !isObsolete(line));
    if (kept.length < lines.length) writeFileSync(tree.excludeFile, kept.join('\n'));
  });
}

function addRules(tree: WorkTree, rules: readonly string[]): void {
  editRules(tree, (lines) => {
    const missing = rules.filter((rule) => !lines.includes(rule));
    if (!missing.length) return;

    const separator = lines.at(-1) === '' ? [] : [''];
    const heading = lines.includes(HEADING) ? [] : [HEADING];
    mkdirSync(dirname(tree.excludeFile), { recursive: true });
    // appended, because commands for other clusters of this repository may run in parallel
    appendFileSync(tree.excludeFile, [...separator, ...heading, ...missing, ''].join('\n'));
  });
}

function readRules({ excludeFile }: WorkTree): readonly string[] {
  try {
    return readFileSync(excludeFile, 'utf8').split('\n');
  } catch {
    return [''];
  }
}

function editRules({ excludeFile }: WorkTree, edit: (lines: readonly string[]) => void): void {
  try {
    edit(existsSync(excludeFile) ? readFileSync(excludeFile, 'utf8').split('\n') : ['']);
  } catch (error) {
    // a read-only repository must not prevent a renewal; .gitignore still applies
    if (systemErrorCode(error) === undefined) throw error;
  }
}

/** @param rule relative to `dir` */
function ruleIn({ root }: WorkTree, dir: string, rule: string): string {
  const prefix = pathBelow(root, dir);
  return prefix ? `/${escaped(prefix)}/${rule}` : `/${rule}`;
}

const escaped = (path: string): string => path.replace(/[\\*?[\] ]/g, '\\$&');

/** The rule for one file, by its path relative to the directory in which the rule applies. */
export function patternFor(path: string): string {
  // match any digits from a date onward, so that the pattern also covers the files of other days
  return `/${escaped(path)}`.replace(/\d{4}-?\d\d-?\d\d.*/, (dated) => dated.replace(/\d/g, '[0-9]'));
}
