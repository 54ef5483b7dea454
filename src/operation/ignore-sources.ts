import { existsSync, readFileSync } from 'node:fs';
import { basename, dirname, join } from 'node:path';
import type { Cluster } from '../config/cluster.ts';
import { commonDir, pathBelow } from '../config/read/allowed-paths.ts';
import { readBytes } from '../config/read/read-file.ts';
import { isSecret } from '../config/secrecy/secrecy.ts';
import { AGE_SUFFIX, isEncrypted } from '../pki/store.ts';
import { MAX_ADDON_BYTES } from '../render/cluster/addons.ts';
import { type Diagnostic, unlessRejected, warning } from '../util/errors.ts';
import { git } from '../util/git.ts';
import { type GitState, gitStates } from '../util/git-secrets.ts';
import { shellQuoted } from '../util/posix-quote.ts';
import { patternFor } from './git-exclude.ts';
import { ignoreSecretFiles, stopIgnoring } from './gitignore.ts';
import { ADDON_NAME, secretsInAddon, valuesPaths } from './load-addons.ts';
import type { Workspace } from './load-cluster.ts';
import { addonHomes, noteIgnoredAddons } from './missing-addons.ts';
import { filesIn } from './own-files.ts';

/** Keeps the user's secret files out of git: sources, addons and the values of charts. */

/** Makes git ignore those that are not encrypted, unless it tracks them or the user has chosen to commit them. */
export async function ignorePlainSources(space: Workspace, cluster: Cluster): Promise<readonly Diagnostic[]> {
  const { dir } = space;
  const hasRecipients = isEncrypted(join(dir, 'pki'));
  const ofCluster = [...secretSources(space, cluster), ...secretValuesFiles(space, cluster)];
  const addons = await addonsWithNewSecrets(space);
  const states = [...(await statesOf(dir, [...new Set(ofCluster)])), ...addons];

  const filtered = states.filter(({ choice, isIgnored }) => choice === 'filter' && isIgnored);
  await stopIgnoring(
    dir,
    filtered.map(({ path }) => path),
  );
  const stillIgnored = (await gitStates(filtered.map(({ path }) => path))).filter(({ isIgnored }) => isIgnored);

  const staged = states.filter(({ choice, isIgnored, isTracked }) => !choice && !isIgnored && !isTracked);
  for (const [home, files] of Map.groupBy(staged, ({ path }) => homeOf(dir, path)))
    await ignoreSecretFiles(home, ...files.map(({ path }) => path));

  for (const home of addonHomes(dir)) {
    const hasOurRule = (path: string) => rulesIn(home).includes(patternFor(pathBelow(home, path) ?? ''));
    await noteIgnoredAddons(
      home,
      addons.filter(({ path, choice }) => !choice && hasOurRule(path)).map(({ path }) => path),
    );
  }

  // with encrypted keys, the directory is meant to be complete in git
  const reported = states.filter((each) => staged.includes(each) || (hasRecipients && !each.choice));
  return [
    ...reported.map((each) => notEncrypted(space, each, valuesPaths(space, cluster).includes(each.path))),
    ...stillIgnored.map(({ path }) =>
      warning(
        `git ignores ${space.show(path)} despite its filter, so clones lack it`,
        'remove its line from .gitignore',
      ),
    ),
  ];
}

function notEncrypted({ dir, show }: Workspace, { path, isTracked }: GitState, isValuesFile: boolean): Diagnostic {
  const isCommonAddon = pathBelow(join(dirname(dir), 'common/addons'), path) !== undefined;
  const folder = isValuesFile ? 'charts' : 'addons';
  const mustMove = isValuesFile ? pathBelow(join(dir, folder), path) === undefined : isCommonAddon;
  const file = mustMove ? join(dir, folder, basename(path)) : path;

  const steps = [`\`bootstrap pki encrypt ${shellQuoted(show(file))}\``];
  if (!isEncrypted(join(dir, 'pki'))) steps.unshift('`bootstrap pki encrypt`');
  const move = mustMove ? `move it to ${show(file)}${isValuesFile ? ', correct valuesFiles,' : ''} and ` : '';
  const effect = isTracked ? 'git has it in plain text' : 'git ignores it, so clones lack it';
  return warning(
    `${show(path)} is secret and not encrypted: ${effect}`,
    `to commit it safely, ${move}run ${steps.join(' and ')}`,
  );
}

/** The cluster file and the profiles are the whole truth, even if a node gets a copy of one. */
function secretSources({ clusterFile }: Workspace, { sources, layers }: Cluster): readonly string[] {
  const settings = [clusterFile, ...layers.map(({ path }) => path)];
  return sources.flatMap((each) =>
    each.isSecret && each.state === 'plain' && !settings.includes(each.path) ? each.path : [],
  );
}

/** Undefined for a decrypted copy, which git already ignores. Loading the file reports other problems. */
function readPlain(path: string): Buffer | undefined {
  try {
    return existsSync(path + AGE_SUFFIX) ? undefined : readBytes(path, path, MAX_ADDON_BYTES);
  } catch (error) {
    return unlessRejected(error);
  }
}

const secretValuesFiles = (space: Workspace, cluster: Cluster): readonly string[] =>
  valuesPaths(space, cluster).filter((path) =>
    isSecret({ kind: 'file', path, content: readPlain(path) ?? '', isForApi: true }),
  );

/** A file with a Secret of the last commit must stay in git: after a rename, a pipeline would otherwise prune them. */
async function addonsWithNewSecrets(space: Workspace): Promise<readonly GitState[]> {
  const homes = addonHomes(space.dir);
  const paths = homes.flatMap((dir) => filesIn({ ...space, dir }, 'addons', ADDON_NAME).map(({ path }) => path));
  const files = (await statesOf(space.dir, paths)).flatMap((state) => {
    const secrets = state.isTracked ? [] : secretsInAddon(readPlain(state.path));
    return secrets.length ? { state, secrets } : [];
  });
  if (!files.length) return [];

  const committed = new Set((await Promise.all(homes.map(committedSecrets))).flat());
  return files.filter(({ secrets }) => !secrets.some((name) => committed.has(name))).map(({ state }) => state);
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
