import { accessSync, constants } from 'node:fs';
import { join, resolve } from 'node:path';
import type { ClusterDirectory } from '../../../directory/cluster-directory.ts';
import { unlockFor } from '../../../directory/keys/unlock.ts';
import { loadChecked } from '../../../directory/load/check-cluster.ts';
import { type ClusterOptions, load } from '../../../directory/load/load-cluster.ts';
import { USER_DATA } from '../../../directory/own-files.ts';
import { mayHaveMachines } from '../../../directory/records/endpoints.ts';
import { continuesOpenWork } from '../../../directory/records/open-work.ts';
import { chosenNodes } from '../../../directory/select-nodes.ts';
import type { Workspace } from '../../../directory/workspace.ts';
import type { CreatedToken } from '../../../rollout/token.ts';
import type { Caller } from '../../../session/caller.ts';
import type { Run } from '../../../session/run.ts';
import { parseTime } from '../../../session/time-option.ts';
import { BootstrapError, systemErrorReason } from '../../../util/errors.ts';
import { acquireLockInTurn } from '../../../util/lock.ts';
import { shellQuoted } from '../../../util/posix-quote.ts';
import { type Own, readOwn, readOwnBytes } from '../merge/merge.ts';
import type { UserDataSettings } from '../user-data.ts';
import { groupEntry } from '../worker-group.ts';
import type { FirstSettings } from './first-settings.ts';
import { generateUserData, type UserDataHooks } from './generate.ts';
import { checkRequest, type UserDataRequest } from './request.ts';
import { rejectOptions, requireCloudConfig, type UserDataChoices, userDataSettings } from './settings.ts';
import { TO_STDOUT } from './write-files.ts';

/**
 * The start of the `user-data` workflow, for the CLI and the library. generate.ts does the work once the directory is loaded and locked.
 */

/** The options of `user-data`. */
interface UserDataOptions extends UserDataChoices, ClusterOptions {
  readonly node?: readonly string[] | undefined;
  readonly ttl?: string | undefined;
  readonly merge?: readonly string[] | undefined;
  readonly dropMerged?: readonly string[] | undefined;
  readonly out?: string | undefined;
  readonly iso?: boolean | undefined;
  readonly dryRun?: boolean | undefined;
  /** The settings in the file of `--compare`. */
  readonly first?: FirstSettings | undefined;
  /** See {@link UserDataRequest}. */
  readonly isData: boolean;
}

/** What the user must learn even if the run fails afterwards. */
export interface UserDataProgress extends Pick<UserDataHooks, 'onKey' | 'onRendered'> {
  /** The cluster may have machines, and the run does not compare with them. */
  onNotCompared(): void;
  onNewToken(token: CreatedToken, group: string): void;
}

export const newTokenText = ({ id }: CreatedToken, group: string): string =>
  `Created a new token for ${group} (ID ${id}). Machines cannot join with earlier user-data of this group: update your launch template.`;

const COMMAND = 'bootstrap user-data';

/**
 * `user-data`: loads and locks the cluster directory, and generates the user-data. Parallel runs wait for each other.
 * @throws BootstrapError `usage` for options that cannot be used together, and like `generateUserData`
 */
export async function makeUserData(
  caller: Caller,
  workspace: Workspace,
  given: UserDataOptions,
  progress: UserDataProgress,
) {
  if (given.ttl !== undefined && given.workers === undefined)
    rejectOptions('--ttl only works with --workers', 'remove it');
  const own = given.merge?.map(readOwnFile);

  const selected = given.workers === undefined ? given : withGroup(workspace, given, given.workers);
  const onlyWorkers = selected.node?.length ? selected.node : undefined;
  const isPool = given.workers !== undefined;
  // unsafe settings must not block work that has already begun, such as the replacement of workers
  const allowsUnsafeSettings = replacesWorkers(given) || (await continuesOpenWork(workspace));
  const options = { ...selected, onlyWorkers, allowsMissingPins: isPool, allowsUnsafeSettings };
  // for a pool, this command also extends the bootstrap token, which must not expire because of a problem in the cluster file.
  // So missing image pins and unsafe settings are tolerated here, and checked after the token was extended
  const config = await loadChecked(workspace, { ...options, allowsUnsafeSettings: allowsUnsafeSettings || isPool });
  await unlockFor(caller, workspace, config.cluster);

  const directory = { workspace, config };
  const request = requestOf(options, own, directory);
  await checkRequest(directory, request);

  const generate = () => generateUserData(directory, request, hooksOf(caller, options, progress));
  if (request.dryRun || request.isReadOnly) return { request, result: await generate() };

  const result = await caller.holding(await acquireLockInTurn(workspace.dir, COMMAND), COMMAND, async () => {
    // an earlier run may have written new keys
    await unlockFor(caller, workspace, config.cluster);
    return generate();
  });
  return { request, result };
}

/**
 * Whether `nodes replace --group` has started this run, through the user's program that creates machines. It sets this
 * variable.
 */
const replacesWorkers = ({ workers }: UserDataOptions): boolean =>
  workers !== undefined && process.env['BOOTSTRAP_GROUP'] === workers;

function requestOf(
  options: UserDataOptions,
  own: readonly Own[] | undefined,
  { workspace, config: { cluster } }: ClusterDirectory,
): UserDataRequest {
  const { node, workers, out, iso, set, profile, dryRun = false } = options;
  const hasOverrides = Boolean(set?.length || profile?.length);
  const nodes = chosenNodes(cluster, node);
  // the value of --set can be a secret
  const command = hasOverrides ? undefined : commandOf(options);
  const settings = { ...userDataSettings(cluster, nodes, options, own), command };
  if (iso) checkIso(options, settings);

  const common = {
    nodes,
    dropped: options.dropMerged ?? [],
    replacesWorkers: replacesWorkers(options),
    isReadOnly: out === TO_STDOUT && !isWritable(workspace.dir),
    group: workers,
    hasOverrides,
    clusterOptions: options,
    dryRun,
    settings,
    isData: options.isData,
  };
  const folder = join(workspace.dir, USER_DATA);
  if (out === TO_STDOUT) return { ...common, output: 'stdout', folder, isNamed: false };
  return { ...common, output: iso ? 'iso' : 'files', folder: resolve(out ?? folder), isNamed: Boolean(out) };
}

function hooksOf(caller: Caller, options: UserDataOptions, progress: UserDataProgress): UserDataHooks {
  const { ttl, workers, first, dryRun = false } = options;
  const withRun = <T>(work: (run: Run) => Promise<T>) => caller.withRun({ command: COMMAND }, work);

  return {
    onKey: progress.onKey,
    onRendered: progress.onRendered,
    // returns whether the settings were compared with the running cluster, and match
    async compare(source, hasWarnings) {
      const checksWarnings = workers !== undefined && hasWarnings;
      if (!first && workers === undefined && mayHaveMachines(source.workspace)) progress.onNotCompared();
      if (!first && !checksWarnings) return false;

      const { findSplitsInApi, rejectSplit } = await import('./running-cluster.ts');
      if (first) return withRun((run) => rejectSplit(run, source, first));
      return (await withRun((run) => findSplitsInApi(run, source)))?.length === 0;
    },
    async checkFirewalls(source) {
      const { rejectBlockedWorkers } = await import('./running-cluster.ts');
      await withRun((run) => rejectBlockedWorkers(run, source));
    },
    async openGroup(group, source) {
      const { openGroup } = await import('./open-group.ts');
      const lifetime = { ttl: parseTime('--ttl', ttl ?? '7d') / 1000, mayShorten: ttl !== undefined, dryRun };
      const access = await withRun((run) => openGroup(run, source, group, lifetime));
      // report a new token now, because this run may still fail, and the next one only extends the token
      if (access.token.isNew && !dryRun) progress.onNewToken(access.token, group);
      return access;
    },
  };
}

function isWritable(dir: string): boolean {
  try {
    accessSync(dir, constants.W_OK);
    return true;
  } catch {
    return false;
  }
}

/** For `--workers GROUP`: adds a placeholder worker named like the group with `--set`, and selects it. The file is not changed. */
function withGroup(workspace: Workspace, options: UserDataOptions, group: string): UserDataOptions {
  const { cluster } = load(workspace, options);
  return { ...options, node: [group], set: [groupEntry(cluster, group), ...(options.set ?? [])] };
}

/** @throws BootstrapError `usage` if it cannot be read */
function readOwnFile(file: string): Own {
  try {
    return readOwn(file, readOwnBytes(file));
  } catch (error) {
    if (error instanceof BootstrapError) throw error;
    throw new BootstrapError('usage', `--merge ${file}: ${systemErrorReason(error)}`);
  }
}

/** The command with the options that a run with `--secrets fetch` keeps. Messages add those that select the cluster. */
function commandOf({
  provider,
  format,
  distribution,
  node = [],
  merge = [],
  out,
  allowMetadata,
}: UserDataOptions): string {
  const words = provider ? ['--provider', provider] : [];
  if (format) words.push('--format', format);
  if (distribution) words.push('--distribution', distribution);
  if (out) words.push('--out', out);
  if (allowMetadata) words.push('--allow-metadata');
  words.push(...node.flatMap((name) => ['--node', name]), ...merge.flatMap((file) => ['--merge', file]));
  return [COMMAND, ...words.map(shellQuoted)].join(' ');
}

function checkIso({ out }: UserDataOptions, settings: UserDataSettings): void {
  if (settings.provider !== 'nocloud')
    rejectOptions('--iso only works with --provider nocloud', 'add --provider nocloud');
  if (out === '-') rejectOptions('--out - cannot be used with --iso', 'remove one of them');
  requireCloudConfig('--iso', settings);
}
