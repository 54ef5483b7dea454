import { appendFileSync, existsSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { dirname } from 'node:path';
import { pathBelow } from '../config/read/allowed-paths.ts';
import { systemErrorCode } from '../util/errors.ts';
import { type WorkTree, workTreeOf } from './git.ts';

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
  'snapshots/**/*.db',
];

const ALWAYS = [...PLAIN_KEYS, 'admin.conf', 'super-admin.conf', 'serve/', '**/.*.tmp-*'];

/** Secrets in `nodes/` can have any name. Users write this rule as `nodes/`, so theirs is never removed. */
const NODES = 'nodes/**';

const HEADING = '# added by bootstrap: files with unencrypted keys';

/**
 * Excludes the secrets of a cluster directory. Call this before writing any.
 * @param hasPlainKeys `nodes/` contains unencrypted keys, or will get them
 */
export async function excludeKeys(dir: string, hasPlainKeys: boolean): Promise<void> {
  const tree = await workTreeOf(dir);
  const rules = hasPlainKeys ? [...ALWAYS, NODES] : ALWAYS;
  if (tree)
    addRules(
      tree,
      rules.map((rule) => ruleIn(tree, dir, rule)),
    );
}

/** Excludes those files that are in the same work tree as `dir`. */
export async function excludeFiles(dir: string, files: readonly string[]): Promise<void> {
  const tree = files.length ? await workTreeOf(dir) : undefined;
  if (tree) addRules(tree, files.flatMap((file) => pathBelow(tree.root, file) ?? []).map(patternFor));
}

/** Lets git stage `nodes/` again, once it contains no unencrypted key. */
export async function includeNodes(dir: string): Promise<void> {
  const tree = await workTreeOf(dir);
  if (!tree) return;

  const obsolete = ruleIn(tree, dir, NODES);
  editRules(tree, (lines) => {
    if (lines.includes(obsolete)) writeFileSync(tree.excludeFile, lines.filter((line) => line !== obsolete).join('\n'));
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
