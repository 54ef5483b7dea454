import { appendFileSync, existsSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { pathBelow } from '../config/read/allowed-paths.ts';
import { AUTHORITY_PATHS } from '../pki/inventory.ts';
import { isEncrypted } from '../pki/store.ts';
import { BUCKET_LOGIN_FILE, CONTAINERD_LOGINS, KUBERNETES } from '../render/layout.ts';
import { systemErrorCode } from '../util/errors.ts';
import { trackedFiles, type WorkTree, workTreeOf } from './git.ts';

/**
 * Repeats the rules for secrets in `.git/info/exclude`. A committed .gitignore is not enough: `git restore`, `stash`, `checkout` and
 * `pull` replace it with the rules for another state of the directory, and leave the unencrypted files where they are.
 */

/** Names that only unencrypted secrets have, so these rules are right whether the keys are encrypted or not. */
export const PLAIN_KEYS: readonly string[] = [
  'pki/**/*.key',
  'pki/**/*.token',
  'pki/**/*.login',
  'nodes/*/etc/kubernetes/**/*.key',
  'nodes/*/etc/kubernetes/**/encryption/config.yaml',
  ...[`${KUBERNETES}/admin.conf`, BUCKET_LOGIN_FILE, CONTAINERD_LOGINS].map((path) => `nodes/*${path}`),
  'snapshots/**/*.db',
];

const KUBECONFIGS_AND_COPIES = ['admin.conf', 'super-admin.conf', 'serve/', '**/.*.tmp-*'];

const HEADING = '# added by bootstrap: files with unencrypted keys';

/** Whether the team commits unencrypted keys, as with git-crypt. Git must then stage new keys too, or clones would lack them. */
export async function commitsPlainKeys(dir: string): Promise<boolean> {
  const root = join(dir, 'pki');
  if (isEncrypted(root)) return false;
  const tracked = await trackedFiles(root);
  return [...Object.values(AUTHORITY_PATHS), 'sa'].some((path) => tracked.includes(join(root, `${path}.key`)));
}

/**
 * Excludes the secrets of a cluster directory, unless the team commits them.
 * @returns whether git could stage files of the directory, and must not stage its keys
 */
export async function updateExcludeFile(dir: string): Promise<boolean> {
  const tree = await workTreeOf(dir);
  if (!tree) return false;

  const rules = [...PLAIN_KEYS, ...KUBECONFIGS_AND_COPIES].map((rule) => ruleIn(tree, dir, rule));
  const isCommitted = await commitsPlainKeys(dir);
  if (isCommitted) removeRules(tree, rules);
  else addRules(tree, rules);
  return !isCommitted;
}

/** Excludes those files that are in the same work tree as `dir`. */
export async function addToExcludeFile(dir: string, files: readonly string[]): Promise<void> {
  const tree = files.length ? await workTreeOf(dir) : undefined;
  if (tree) addRules(tree, files.flatMap((file) => pathBelow(tree.root, file) ?? []).map(patternFor));
}

function removeRules(tree: WorkTree, rules: readonly string[]): void {
  editRules(tree, (lines) => {
    const kept = lines.filter((line) => !rules.includes(line));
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
