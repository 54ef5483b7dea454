import { existsSync, readFileSync } from 'node:fs';
import { basename, dirname, join } from 'node:path';
import type { Cluster } from '../../config/cluster.ts';
import { commonDir, pathBelow } from '../../config/read/allowed-paths.ts';
import { readBytes } from '../../config/read/read-file.ts';
import { isSecret } from '../../config/secrecy/secrecy.ts';
import { AGE_SUFFIX, isEncrypted } from '../../pki/store.ts';
import { MAX_ADDON_BYTES } from '../../render/cluster/addons.ts';
import { suggest } from '../../util/advice.ts';
import { type Diagnostic, unlessInvalid, warning } from '../../util/errors.ts';
import { git, workTreeOf } from '../../util/git.ts';
import { type GitState, gitStates } from '../../util/git-secrets.ts';
import { shellQuoted } from '../../util/posix-quote.ts';
import { ADDON_NAME, secretsInAddon, valuesPaths } from '../load/addons.ts';
import { addonHomes, noteIgnoredAddons } from '../load/missing-addons.ts';
import { filesIn } from '../own-files.ts';
import type { Workspace } from '../workspace.ts';
import { isExcluded, patternFor } from './exclude.ts';
import { ignoreSecretFiles, stopIgnoring } from './gitignore.ts';

/**
 * Keeps the user's secret files out of git: sources (files that the cluster file refers to), addons, and the values of charts. A
 * file's `choice` shows that the user commits it on purpose: through a `filter` such as git-crypt, or an `exception`, which is a
 * `!` line in .gitignore. Its "home" is the directory whose .gitignore has its rule: the cluster directory, or `common/`.
 */

interface OwnFile extends GitState {
  readonly kind: 'source' | 'values' | 'addon';
  readonly isSecret: boolean;
}

/** Makes git ignore the secret files that are not encrypted, unless it tracks them or the user has chosen to commit them. */
export async function ignorePlainSources(workspace: Workspace, cluster: Cluster): Promise<readonly Diagnostic[]> {
  const { dir } = workspace;
  const files = await listOwnFiles(workspace, cluster);

  // remove our rule for a file that a filter now encrypts, or that the cluster file marks with `sensitive: false`
  const statedPublic = cluster.sources.filter(({ isStatedPublic }) => isStatedPublic).map(({ path }) => path);
  const isWanted = ({ path, choice, isSecret }: OwnFile) =>
    choice === 'filter' || (!isSecret && statedPublic.includes(path));
  const wanted = files.filter((each) => each.isIgnored && isWanted(each));
  for (const [home, paths] of byHome(dir, wanted)) await stopIgnoring(home, paths);

  const newlyIgnored = files.filter(
    ({ isSecret, choice, isIgnored, isTracked }) => isSecret && !choice && !isIgnored && !isTracked,
  );
  for (const [home, paths] of byHome(dir, newlyIgnored)) await ignoreSecretFiles(home, ...paths);

  // record the ignored addons, so that a clone can notice that it lacks them
  const untracked = files.filter(({ isTracked, choice }) => !isTracked && choice !== 'exception');
  const withOurRule = untracked.filter(({ path }) => hasOwnRule(dir, path));
  const addons = byHome(
    dir,
    withOurRule.filter(({ kind }) => kind === 'addon'),
  );
  for (const home of addonHomes(dir)) await noteIgnoredAddons(home, addons.get(home) ?? []);

  // Each file is reported when it gets its rule. With encrypted keys, the directory is meant to be complete in git, so the
  // warning is repeated in every run.
  const hasRecipients = isEncrypted(join(dir, 'pki'));
  const isExposed = ({ kind, isSecret, isTracked, choice }: OwnFile) =>
    isSecret && !choice && !(kind === 'addon' && isTracked);
  const reported = files.filter((each) => newlyIgnored.includes(each) || (hasRecipients && isExposed(each)));
  // A file that no longer looks secret keeps its rule, and is only reported: it may have been decrypted, and only the user knows
  // whether it still has a secret.
  const tree = withOurRule.length ? await workTreeOf(dir) : undefined;
  const wasSecret = ({ path, isSecret }: OwnFile) => !isSecret && tree !== undefined && isExcluded(tree, path);
  const needless = withOurRule.filter((each) => each.choice === 'filter' || wasSecret(each));
  return [
    ...reported.map((each) => notEncrypted(workspace, each)),
    ...needless.map((each) => stillIgnored(workspace, each)),
  ];
}

/** The files that are not encrypted. */
async function listOwnFiles(workspace: Workspace, cluster: Cluster): Promise<readonly OwnFile[]> {
  const { dir, clusterFile } = workspace;
  // the cluster file and the profiles must stay in git, even if one of them is also the source of a file for a node
  const settings = [clusterFile, ...cluster.layers.map(({ path }) => path)];
  const sources = cluster.sources.filter(({ state, path }) => state === 'plain' && !settings.includes(path));
  const values = valuesPaths(workspace, cluster).filter(isPlain);
  const addons = addonHomes(dir).flatMap((home) =>
    filesIn({ ...workspace, dir: home }, 'addons', ADDON_NAME)
      .map(({ path }) => path)
      .filter(isPlain),
  );

  const states = await statesOf(dir, [...new Set([...sources.map(({ path }) => path), ...values, ...addons])]);
  const newSecrets = await addonsWithNewSecrets(
    dir,
    states.filter(({ path, isTracked }) => addons.includes(path) && !isTracked),
  );
  return states.map((state): OwnFile => {
    const { path } = state;
    const isSecretSource = sources.some((each) => each.path === path && each.isSecret);
    if (addons.includes(path))
      return { ...state, kind: 'addon', isSecret: isSecretSource || newSecrets.includes(path) };
    if (!values.includes(path)) return { ...state, kind: 'source', isSecret: isSecretSource };

    const hasSecret = isSecret({ kind: 'file', path, content: readIfValid(path) ?? '', isForApi: true });
    return { ...state, kind: 'values', isSecret: isSecretSource || hasSecret };
  });
}

function stillIgnored({ show }: Workspace, { path }: OwnFile): Diagnostic {
  const hint = `if it has no secret, run \`git add --force ${shellQuoted(show(path))}\`; otherwise encrypt it`;
  return warning(`git still ignores ${show(path)}, so clones lack it`, hint);
}

function notEncrypted({ dir, show }: Workspace, { path, isTracked, kind }: OwnFile): Diagnostic {
  const isValuesFile = kind === 'values';
  const isCommonAddon = pathBelow(join(dirname(dir), 'common/addons'), path) !== undefined;
  const folder = isValuesFile ? 'charts' : 'addons';
  const mustMove = isValuesFile ? pathBelow(join(dir, folder), path) === undefined : isCommonAddon;
  const file = mustMove ? join(dir, folder, basename(path)) : path;

  const steps = [suggest(`bootstrap pki encrypt ${shellQuoted(show(file))}`)];
  if (!isEncrypted(join(dir, 'pki'))) steps.unshift(suggest('bootstrap pki encrypt'));
  const move = mustMove ? `move it to ${show(file)}${isValuesFile ? ', correct valuesFiles,' : ''} and ` : '';
  const effect = isTracked ? 'git has it in plain text' : 'git ignores it, so clones lack it';
  return warning(
    `${show(path)} is secret and not encrypted: ${effect}`,
    `to commit it safely, ${move}run ${steps.join(' and ')}`,
  );
}

/** False for a decrypted copy, which git already ignores. */
const isPlain = (path: string): boolean => existsSync(path) && !existsSync(path + AGE_SUFFIX);

/** Loading the file reports its problems. */
const readIfValid = (path: string) => unlessInvalid(() => readBytes(path, path, MAX_ADDON_BYTES));

/**
 * The untracked addons that git should ignore because of their secrets. A file that looks like a renamed, committed addon is left
 * out: if git ignored it, clones would lack its objects, and `apply` in a CI pipeline would delete them from the cluster. It
 * looks renamed if one of its Secrets is in the last commit, or if all its objects with secrets are.
 */
async function addonsWithNewSecrets(dir: string, untracked: readonly GitState[]): Promise<readonly string[]> {
  const files = untracked
    .map(({ path }) => ({ path, secrets: secretsInAddon(readIfValid(path)) }))
    .filter(({ secrets }) => secrets.length);
  if (!files.length) return [];

  const committed = new Set((await Promise.all(addonHomes(dir).map(committedSecrets))).flat());
  const isRenamed = (secrets: readonly string[]) =>
    secrets.some((name) => name.startsWith('Secret ') && committed.has(name)) ||
    secrets.every((name) => committed.has(name));
  return files.filter(({ secrets }) => !isRenamed(secrets)).map(({ path }) => path);
}

async function committedSecrets(dir: string): Promise<readonly string[]> {
  const listing = String((await git(dir, ['ls-tree', '-rz', '--name-only', 'HEAD', '--', 'addons'])) ?? '');
  const names = listing.split('\0').filter((name) => ADDON_NAME.test(name));
  const contents = await Promise.all(names.map((name) => git(dir, ['show', `HEAD:./${name}`])));
  return contents.flatMap(secretsInAddon);
}

/** The directory whose .gitignore gets the rule, so that clones have it too. */
function homeOf(dir: string, path: string): string {
  const common = commonDir(dir);
  return common !== undefined && pathBelow(common, path) !== undefined ? common : dir;
}

const byHome = (dir: string, files: readonly GitState[]) =>
  Map.groupBy(
    files.map(({ path }) => path),
    (path) => homeOf(dir, path),
  );

/** Whether .gitignore has the rule that we write for this one file. */
function hasOwnRule(dir: string, path: string): boolean {
  const home = homeOf(dir, path);
  return rulesIn(home).includes(patternFor(pathBelow(home, path) ?? ''));
}

function rulesIn(home: string): readonly string[] {
  const path = join(home, '.gitignore');
  return existsSync(path) ? readFileSync(path, 'utf8').split(/\r?\n/) : [];
}

/** Outside of a repository, .gitignore decides, because `git init` may follow. */
async function statesOf(dir: string, paths: readonly string[]): Promise<readonly GitState[]> {
  const inGit = new Map((await gitStates(paths)).map((state) => [state.path, state]));
  return paths.flatMap((path) => {
    const home = homeOf(dir, path);
    const name = pathBelow(home, path);
    if (inGit.has(path) || name === undefined) return inGit.get(path) ?? [];

    const rules = rulesIn(home);
    const isException = [`!${patternFor(name)}`, `!${name}`].some((line) => rules.includes(line));
    return {
      path,
      isTracked: false,
      isIgnored: rules.includes(patternFor(name)),
      choice: isException ? 'exception' : undefined,
    };
  });
}
