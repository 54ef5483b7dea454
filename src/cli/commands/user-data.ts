import { accessSync, constants } from 'node:fs';
import { join, resolve } from 'node:path';
import { readBytes } from '../../config/read/read-file.ts';
import { mayHaveMachines } from '../../operation/directory/endpoints.ts';
import { load } from '../../operation/load-cluster.ts';
import { chosenNodes } from '../../operation/nodes.ts';
import { continuesOpenWork } from '../../operation/open-work.ts';
import { USER_DATA } from '../../operation/own-files.ts';
import { type Own, readOwn, readOwnBytes } from '../../publish/user-data/merge.ts';
import type { UserDataSettings } from '../../publish/user-data/user-data.ts';
import { groupEntry } from '../../publish/user-data/worker-group.ts';
import { BootstrapError, systemErrorReason } from '../../util/errors.ts';
import { parseJson, textAt } from '../../util/json.ts';
import { shellQuoted } from '../../util/posix-quote.ts';
import { decodeSettings, type FirstSettings } from '../../workflows/user-data/first-settings.ts';
import { generateUserData, type UserDataHooks, type UserDataResult } from '../../workflows/user-data/generate.ts';
import { checkRequest, type UserDataRequest } from '../../workflows/user-data/request.ts';
import { rejectOptions, requireCloudConfig, userDataSettings } from '../../workflows/user-data/settings.ts';
import { TO_STDOUT } from '../../workflows/user-data/write-files.ts';
import type { OptionsOf } from '../command-parts.ts';
import type { USER_DATA_OPTIONS } from '../definitions/create.ts';
import { type Io, MAX_INPUT_BYTES, readStdin } from '../io.ts';
import { parseTime, reportDiagnostics, wrap } from '../output/format.ts';
import { noteRendered } from '../output/render-text.ts';
import { reportRenewal, warnOfUndelivered } from '../output/undelivered-text.ts';
import { adviceText, NEEDS_RUN, newTokenText, userDataData, userDataText } from '../output/user-data-text.ts';
import { withRun } from '../run.ts';
import { requireCompleteOutput } from '../streams.ts';
import { keyProgress, type OpenedCluster, openCluster, withLockInTurn, workspace } from '../workspace.ts';

type UserDataOptions = OptionsOf<typeof USER_DATA_OPTIONS>;

const COMMAND = 'bootstrap user-data';

/** `nodes/` may be missing, or already have an edit that no machine has. */
const UNDECIDED = 'no running cluster was compared: `bootstrap user-data --dry-run --compare FILE` decides on changes';

/** `user-data`: writes user-data for the first boot of each machine. */
export async function userData(given: UserDataOptions): Promise<number> {
  if (given.ttl !== undefined && given.workers === undefined)
    rejectOptions('--ttl only works with --workers', 'remove it');
  const own = given.merge?.map(readOwnFile);
  const first = await readCompared(given);

  const selected = given.workers === undefined ? given : withGroup(given, given.workers);
  const onlyWorkers = selected.node?.length ? selected.node : undefined;
  const isPool = given.workers !== undefined;
  const allowsUnsafeSettings = replacesWorkers(given) || (await continuesOpenWork(workspace(given)));
  const options = { ...selected, onlyWorkers, allowsMissingPins: isPool, allowsUnsafeSettings };
  // this command also extends the token of a pool, which must not expire. So pins and exceptions are checked after that
  const opened = await openCluster({ ...options, allowsUnsafeSettings: allowsUnsafeSettings || isPool });
  const { io } = opened;

  const request = requestOf(options, own, opened);
  await checkRequest(opened, request);

  const generate = () => generateUserData(opened, request, hooksOf(options, first, io));
  const onlyReads = request.dryRun || request.isReadOnly;
  const result = await (onlyReads ? generate() : withLockInTurn(opened, COMMAND, generate));
  print(result, request, opened);
  return 0;
}

/** `nodes replace --group` sets this variable for its program. */
const replacesWorkers = ({ workers }: UserDataOptions): boolean =>
  workers !== undefined && process.env['BOOTSTRAP_GROUP'] === workers;

function requestOf(
  options: UserDataOptions,
  own: readonly Own[] | undefined,
  { cluster, space, io }: OpenedCluster,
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
    isReadOnly: out === TO_STDOUT && !isWritable(space.dir),
    group: workers,
    hasOverrides,
    clusterOptions: options,
    dryRun,
    settings,
    isData: io.isData,
  };
  const folder = join(space.dir, USER_DATA);
  if (out === TO_STDOUT) return { ...common, output: 'stdout', folder, isNamed: false };
  return { ...common, output: iso ? 'iso' : 'files', folder: resolve(out ?? folder), isNamed: Boolean(out) };
}

function hooksOf(
  { ttl, workers, dryRun = false }: UserDataOptions,
  first: FirstSettings | undefined,
  io: Io,
): UserDataHooks {
  return {
    onKey: keyProgress(io),
    onRendered({ rendered, saved, needsApply }) {
      io.progress('');
      // user-data contains no API objects
      if (saved && !dryRun) noteRendered(io, { ...saved, objects: undefined });
      const hasRenewed = !dryRun && saved?.pki.some(({ kind }) => kind !== 'created');
      if (hasRenewed) reportRenewal(io, rendered.undelivered);
      else warnOfUndelivered(io, rendered.undelivered);
      // report these now, because this run may still fail
      reportDiagnostics([...(saved?.newKeys ?? []), ...needsApply], io);
    },
    async compare(source, hasWarnings) {
      const checksWarnings = workers !== undefined && hasWarnings;
      if (!first && workers === undefined && mayHaveMachines(source.space)) io.note(wrap(UNDECIDED, io).join('\n'));
      if (!first && !checksWarnings) return false;

      const { findSplitsInApi, rejectSplit } = await import('../../workflows/user-data/running-cluster.ts');
      if (first) return withRun(io, { command: COMMAND }, (run) => rejectSplit(run, source, first));
      return (await withRun(io, { command: COMMAND }, (run) => findSplitsInApi(run, source)))?.length === 0;
    },
    async checkFirewalls(source) {
      const { rejectBlockedWorkers } = await import('../../workflows/user-data/running-cluster.ts');
      await withRun(io, { command: COMMAND }, (run) => rejectBlockedWorkers(run, source));
    },
    async openGroup(group, source) {
      const { openGroup } = await import('../../workflows/user-data/open-group.ts');
      const options = { ttl: parseTime('--ttl', ttl ?? '7d') / 1000, mayShorten: ttl !== undefined, dryRun };
      const access = await withRun(io, { command: COMMAND }, (run) => openGroup(run, source, group, options));
      const { token } = access;
      // report a new token now, because this run may still fail, and the next one only extends the token
      if (token.isNew && !dryRun) io.err(wrap(newTokenText(token, group), io, '', 2).join('\n'));
      return access;
    },
  };
}

function print(result: UserDataResult, { settings, output }: UserDataRequest, { io }: OpenedCluster): void {
  const { made, written } = result;
  reportDiagnostics(result.warnings, io);

  if (output === 'stdout') requireCompleteOutput();
  if (output === 'stdout' && !io.isData) io.document(made[0]?.document.content ?? Buffer.alloc(0));
  else io.exactResult(userDataData(result, settings), () => userDataText(written, settings));

  if (result.review) {
    if (result.review.needsRun) io.warn(NEEDS_RUN);
    io.note('This was a dry run: nothing was written or changed.');
    return;
  }
  for (const line of adviceText(result, settings, io)) io.note(line);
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
function withGroup(options: UserDataOptions, group: string): UserDataOptions {
  const { cluster } = load(workspace(options), options);
  return { ...options, node: [group], set: [groupEntry(cluster, group), ...(options.set ?? [])] };
}

/** @throws BootstrapError `usage` unless the file of `--compare` has the result of an earlier dry run */
async function readCompared({ compare: file, dryRun }: UserDataOptions): Promise<FirstSettings | undefined> {
  if (file === undefined) return undefined;
  if (!dryRun) rejectOptions('--compare only works with --dry-run', 'add --dry-run');

  const limit = 16 * MAX_INPUT_BYTES;
  const bytes = file === '-' ? await readStdin(limit) : readBytes(resolve(file), file, limit);
  const first = decodeSettings(textAt(parseJson(bytes.toString()), 'settings'));
  if (first) return first;
  rejectOptions(
    `--compare ${file}: has no valid \`settings\``,
    'give it the result of `bootstrap user-data --dry-run -o json` from the time when the machines were created',
  );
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
