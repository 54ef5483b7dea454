/**
 * Implements the operations on a node (`agent.ts`). Each method runs a subcommand of `node.sh`, called a verb, and parses its output.
 * `verbs.ts` has the limits of each verb.
 */

import type { Cluster } from '../config/cluster.ts';
import { urlOf } from '../config/sections/registries.ts';
import { revisionIndex, SCRIPT_FILE } from '../node-files/revision-index.ts';
import { generationsText } from '../pki/records/generation.ts';
import { batchRequests } from '../util/concurrency.ts';
import { BootstrapError, errorText } from '../util/errors.ts';
import { logAction } from '../util/log.ts';
import { MEBIBYTE } from '../util/run-program.ts';
import { packFiles, unpackFiles } from '../util/tar.ts';
import type { ActivateOptions, CompleteAgent, InstalledFiles, TriedSnapshot } from './agent.ts';
import { parseContainerLogs } from './container-logs.ts';
import { type Holder, thisHolder } from './lock-holder.ts';
import { type LockFacts, parseFacts, readLock } from './node-facts.ts';
import { PART_BYTES, readNodeScript, recordsIn, scriptCommand, scriptError, sendInParts } from './node-script.ts';
import { formatGuards } from './rollback-guards.ts';
import { parseEnds, parseImages, parsePull, parseRuntimePods } from './runtime-pods.ts';
import type { CommandResult, Transport } from './transport.ts';
import { MAX_BYTES, TIMEOUT_SECONDS, UNINTERRUPTIBLE, type Verb } from './verbs.ts';

/** A lock expires after this time without renewal: long enough for any single operation on a node. */
export const LEASE_SECONDS = 180;

/** The output of the verb `try-snapshot`. */
const SNAPSHOT_RESULT = /^"Revision" : (\d+)\n"Count" : (\d+)\n$/;

interface AgentOptions {
  /** The root of the package, which contains `templates/`. */
  readonly packageDir: string;
  /** The owner of the lock. Default: this process. */
  readonly holder?: Holder;
  /** Interrupts running operations, except those that release or complete something. */
  readonly signal?: AbortSignal;
}

/**
 * Creates the agent of a node. Each call runs `templates/node/node.sh` there, over the transport. Only the verbs that get the
 * `token` of the lock need the lock, and renew it.
 */
export function openAgent(transport: Transport, options: AgentOptions): CompleteAgent {
  const { packageDir, holder = thisHolder(), signal } = options;
  const { node } = transport;
  const { token } = holder;
  const script = readNodeScript(packageDir);

  /** Runs a verb, and returns its result with any exit status. The log leaves out the token of the lock. */
  const run = (verb: Verb, args: readonly string[], payload?: Buffer, maxBytes = MAX_BYTES[verb] ?? MEBIBYTE) => {
    const { argv, input } = scriptCommand(script.forVerb(verb), verb, args.map(asRecordField), payload);
    const isInterruptible = signal !== undefined && !UNINTERRUPTIBLE.has(verb);
    const options = { input, seconds: TIMEOUT_SECONDS[verb], maxBytes, ...(isInterruptible && { signal }) };

    const shown = args.filter((arg) => arg !== token).join(' ');
    return logAction(
      `${node}: node.sh ${verb} ${shown.slice(0, 100)}`.trimEnd(),
      () => transport.run(argv, options),
      ({ status }) => `exit ${status}`,
    );
  };

  /** Like `run`, but throws an error if the verb fails. */
  const call = async (verb: Verb, args: readonly string[], payload?: Buffer, maxBytes?: number): Promise<Buffer> => {
    const outcome = await run(verb, args, payload, maxBytes);
    if (outcome.status !== 0) throw verbError(node, verb, outcome);
    return outcome.stdout;
  };

  /** Runs a verb and parses its output. */
  const callAndParse = async <T>(
    verb: Verb,
    parse: (output: Buffer) => T | Promise<T>,
    args: readonly string[] = [],
    payload?: Buffer,
    maxBytes?: number,
  ): Promise<T> => {
    const output = await call(verb, args, payload, maxBytes);
    try {
      return await parse(output);
    } catch (cause) {
      const reason = errorText(cause);
      throw new BootstrapError('failed', `invalid output of \`${verb}\` on the node: ${reason}`, { node, cause });
    }
  };

  /** Runs a verb that changes the node. It needs the lock, and renews it. */
  const change = async (verb: Verb, ...args: readonly string[]): Promise<void> => {
    await call(verb, [token, ...args]);
  };

  return {
    node,
    facts: ({ paths, etcdDataDir, manifestsDir }) =>
      callAndParse(
        'facts',
        (output) => parseFacts(String(output)),
        [etcdDataDir, manifestsDir],
        pathLines(node, paths),
      ),
    read: batchRequests(async (paths) =>
      callAndParse('read', unpackNodeFiles, [], pathLines(node, paths), maxReadBytes(paths.length)),
    ),

    async lock(who) {
      const args = [token, String(LEASE_SECONDS), who];
      const first = await run('lock', args);
      const held = lockOwner(first);
      // the lock of a process on this machine that was killed: taken over, so that the user can resume the command
      const outcome = held && holder.isDead(held.token) ? await run('lock', [...args, held.token]) : first;
      if (outcome.status !== 0) throw verbError(node, 'lock', outcome);
    },

    unlock: () => change('unlock'),
    keepLock: () => change('keep'),

    async stage(fileSet, digest, by) {
      const tar = await packFiles([
        { path: 'index', content: Buffer.from(revisionIndex(fileSet, script.complete)) },
        { path: SCRIPT_FILE, content: script.complete },
        // files with `sha256` are secrets that the node copies from its current files
        ...fileSet.files
          .filter(({ sha256 }) => !sha256)
          .map(({ path, content }) => ({ path: `files${path}`, content })),
      ]);
      return callAndParse('stage', parseRevisionNumber, [token, digest, by], tar);
    },

    async activate(revision, options) {
      const records = recordsIn(await call('activate', [token, String(revision), ...activationOptions(options)]));
      return { placed: records('placed').flat(), removed: records('removed').flat() };
    },

    commit: (revision, how) => change('commit', String(revision), ...(how ? [how] : [])),

    async rollBack(why, code = 'not-ready', guards = {}) {
      const records = recordsIn(await call('revert', [token, code, why, ...formatGuards(guards)]));
      return { rejection: records('rejection')[0]?.[0], kept: records('kept').flat() };
    },

    async noteRollback(revision, why) {
      await call('note-rollback', [String(revision), why]);
    },

    async forgetRollback() {
      await call('forget-rollback', []);
    },

    async claim(generations) {
      await call('claim', [token], Buffer.from(generationsText(generations)));
    },

    async forget(revisions) {
      if (revisions.length) await change('forget', ...revisions.map(String));
    },

    kubelet: async () => String(await call('kubelet', [])).split('\t')[1] ?? 'unknown',
    kubeletIdentity: async () => String(await call('kubelet-identity', [])),
    renewKubelet: () => change('renew-kubelet'),
    restartKubeletWithout: (certificate) => change('renew-serving', certificate),
    restartPod: ({ namespace, name }, manifest) => change('restart-pod', namespace, name, manifest ?? ''),

    reboot: () =>
      change('reboot').catch((error: unknown) => {
        // the connection can break before the response arrives
        if (!(error instanceof BootstrapError) || error.code !== 'unreachable') throw error;
      }),

    remains: (etcdDataDir) =>
      callAndParse('remains', parseInstalledFiles, etcdDataDir === undefined ? [] : [etcdDataDir]),

    async reset(what, etcdDataDir) {
      const output = await call('reset', [token, what, ...(etcdDataDir === undefined ? [] : [etcdDataDir])]);
      return { needsReboot: recordsIn(output)('reboot').length > 0 };
    },

    leave: (address = '') => change('leave', address),
    releaseAddress: (address) => change('release-address', address),

    async pods() {
      const records = recordsIn(await call('pods', []));
      return records('pod').map(([pod = '', uid = '', , restarts]) => ({ pod, uid, restarts: Number(restarts) }));
    },

    runtimePods: () => callAndParse('runtime', (output) => parseRuntimePods(String(output))),
    ends: async (uids) => (uids.length ? callAndParse('ends', (output) => parseEnds(String(output)), uids) : []),

    async images(images, endpoint, settings) {
      const args = [endpoint, ...imageSources(settings)];
      return parseImages(await call('images', args, pathLines(node, images)));
    },

    pull: async (images, endpoint) => parsePull(await call('pull', [endpoint], pathLines(node, images))),
    podCas: async (old, fresh) => recordsIn(await call('pod-cas', [], pathLines(node, [old, fresh]))),
    checkRuntime: async (endpoint, scope = 'runtime') => recordsIn(await call(`check-${scope}`, [endpoint])),
    runtimePlaces: async () => recordsIn(await call('runtime-places', [])),
    damage: async (dataDir) => recordsIn(await call('damage', [dataDir, `etcd-${node.toLowerCase()}`])),
    processes: async () => recordsIn(await call('processes', [node.toLowerCase()])),

    async restartProcesses(pods) {
      const records = recordsIn(await call('restart-processes', [token, node.toLowerCase(), ...pods]));
      return records('spared').flat();
    },

    startRuntime: (unit) => change('start-runtime', 'start', unit),
    restartRuntime: (unit) => change('start-runtime', 'restart', unit),

    async noteRepairs(failed) {
      await call(
        'note-repairs',
        failed.flatMap(({ action, problem, at }) => [action, problem, at]),
      );
    },

    resetPodNetwork: () => change('reset-pod-network'),
    removeRoutes: (kept) => change('remove-routes', ...kept),
    discardMember: async (...args) => String(await call('discard-member', [token, ...args])).trimEnd() || undefined,
    readPart: (path, offset, bytes) =>
      call('give-snapshot', [path, String(offset), String(bytes), 'optional'], undefined, bytes + MEBIBYTE),

    async *giveSnapshot(path) {
      for (let offset = 0; ; offset += PART_BYTES) {
        const part = await call('give-snapshot', [path, String(offset), String(PART_BYTES)]);
        yield part;
        if (part.length < PART_BYTES) return;
      }
    },

    async takeSnapshot({ read, size, sha256 }, onSent) {
      await sendInParts(read(), async (offset, part) => {
        await call('take-snapshot', [sha256, String(offset), String(size)], part);
        onSent(offset + part.length);
      });
    },

    trySnapshot: (sha256) => callAndParse('try-snapshot', parseTriedSnapshot, [sha256]),

    keepSnapshot: (url, path, kept) => change('keep-snapshot', url, path, String(kept)),

    async backups(directory) {
      const records = recordsIn(await call('list-backups', [directory]));
      return records('snapshot').map(([bytes, path = '']) => ({ path, bytes: Number(bytes) }));
    },

    deleteSnapshots: (paths) => change('delete-snapshots', ...paths),

    async upload(name, filter, files) {
      await call('upload', [name, filter], await packFiles(files));
    },

    // The verb prints something only if the object already exists.
    uploadOnce: async (name, files) => !(await call('upload-once', [name], await packFiles(files))).length,

    async noteDirectory({ time, generation, missing }, pending) {
      const args = [String(Math.floor(time / 1000)), generation, missing];
      if (pending)
        await call('note-directory', [...args, pending.name, pending.problem], await packFiles(pending.files));
      else await call('note-directory', args);
    },

    setInstance: (instance) => change('instance', instance),

    async open(id, args, files) {
      await call('open', [id, ...args], await packFiles([...files, { path: SCRIPT_FILE, content: script.complete }]));
    },

    async opened(what, id, ...args) {
      await call(`${what}-open`, [id, ...args]);
    },

    awaitRestore: (sha256, time) => change('await-restore', sha256, time),

    prepareRestore(sha256, how) {
      const flags = [
        `--name=${how.member}`,
        `--initial-advertise-peer-urls=${how.peerUrls}`,
        `--initial-cluster=${how.initialCluster}`,
        `--initial-cluster-token=${how.clusterToken}`,
        `--bump-revision=${how.bump}`,
        '--mark-compacted',
      ];
      return change('prepare-restore', sha256, how.dataDir, how.time, ...flags);
    },

    beginRestore: () => change('begin-restore'),
    cancelRestore: () => change('cancel-restore'),
    placeRestored: async () => String(await call('place-restored', [token])).trimEnd() || undefined,
    moveManifests: (how, paths) => change('manifests', how, ...paths),
    apiServer: (what) => change('apiserver', what),
    endRestore: () => change('end-restore'),

    async logs(pod, lines, before) {
      const podName = pod === 'kubelet' || pod === 'journal' ? pod : `${pod}-${node.toLowerCase()}`;
      const args = [podName, String(lines)];
      if (before) args.push(before);
      const { stdout } = await run('logs', args);
      return cleanLog(String(stdout));
    },

    async containerLogs(pod, { lines, previous = false, container = '', after = [] }) {
      // up to where each log was already read
      const positions = after.map((log) => `container\t${log.container}\t${log.uid}\t${log.attempt}\t${log.size}\n`);
      const args = [`${pod}-${node.toLowerCase()}`, String(lines), previous ? 'previous' : 'current', container];
      return parseContainerLogs(String(await call('container-logs', args, Buffer.from(positions.join('')))));
    },
  };
}

/** The options of the verb `activate`. */
export function activationOptions(options: ActivateOptions): readonly string[] {
  const { kubelet, later, isLearner, onlyRuntime, confirmSeconds, staleFiles = [], guards, keptPaths = [] } = options;
  return [
    `--confirm=${Math.ceil(confirmSeconds)}`,
    `--kubelet=${kubelet}`,
    ...(later ? ['--kubelet-later'] : []),
    ...(onlyRuntime ? ['--only-runtime'] : isLearner ? ['--learner'] : []),
    ...staleFiles.map((path) => `--stale=${path}`),
    ...formatGuards(guards).map((guard) => `--guard=${guard}`),
    ...keptPaths.map((path) => `--keep=${path}`),
  ];
}

export const unpackNodeFiles = async (tar: Buffer): Promise<ReadonlyMap<string, Buffer>> =>
  new Map([...(await unpackFiles(tar))].map(([path, content]) => [`/${path}`, content]));

function parseRevisionNumber(output: Buffer): number {
  const number = /^revision\t(\d+)\n$/.exec(String(output))?.[1];
  if (number === undefined) throw new Error('the output has no revision');
  return Number(number);
}

function parseInstalledFiles(output: Buffer): InstalledFiles | undefined {
  const records = recordsIn(output);
  if (!records('end').length) throw new Error('the output is truncated');
  // the line `records` means that the node has a state directory of bootstrap
  if (!['records', 'data', 'user-data'].some((kind) => records(kind).length)) return undefined;

  return {
    files: records('file').map(([, path = '']) => path),
    data: new Map(records('data').map(([path = '', kibibytes]) => [path, Number(kibibytes) * 1024])),
    kubelet: records('kubelet').length > 0,
    units: records('unit').map(([unit = '']) => unit),
    userData: records('user-data').flat(),
    disablesCloudInit: records('cloud-init').length > 0,
  };
}

function parseTriedSnapshot(output: Buffer): TriedSnapshot {
  const [, revision, keys] = SNAPSHOT_RESULT.exec(output.toString('latin1')) ?? [];
  if (revision === undefined) throw new Error('the output has no revision');
  return { revision: Number(revision), keys: Number(keys) };
}

/** The script omits files larger than 1 MiB; a tar also has a header for each file. */
const maxReadBytes = (files: number): number => Math.min(64, 1 + 1.1 * files) * MEBIBYTE;

/** The input of a verb that reads one path or image name from each line. */
function pathLines(node: string, paths: readonly string[]): Buffer {
  const invalid = paths.find((path) => /[\t\n\0]/.test(path));
  if (invalid !== undefined)
    throw new BootstrapError('refused', `${JSON.stringify(invalid)} is not a valid path`, { node });
  return Buffer.from(paths.map((path) => `${path}\n`).join(''));
}

/** Arguments become fields of the script's records, so they must not contain tabs or line breaks. */
const asRecordField = (text: string): string => text.replace(/[\t\n\0]+/g, ' ');

/**
 * Removes the time and stream that the container runtime writes before each line, and lines of the kubelet that contain the headers of
 * staticPodURL in plain text (pkg/kubelet/kubelet.go).
 */
function cleanLog(log: string): string {
  return log
    .split('\n')
    .filter((line) => !/adding pod url/i.test(line))
    .map((line) => line.replace(/^\S+ (?:stdout|stderr) [FP] /, ''))
    .join('\n')
    .trimEnd();
}

const LOCKED_STATUS = 75;

/** The owner of the lock, if the script reported one. */
const lockOwner = ({ status, stdout }: CommandResult): LockFacts | undefined =>
  status === LOCKED_STATUS ? readLock(recordsIn(stdout)('lock')[0]) : undefined;

/** Converts a failed run of the script to an error for the user. */
function verbError(node: string, verb: Verb, outcome: CommandResult): BootstrapError {
  const held = lockOwner(outcome);
  return held ? lockedError(node, held) : scriptError(node, verb, TIMEOUT_SECONDS[verb], outcome);
}

export const lockedError = (node: string, { who, since, secondsLeft }: LockFacts): BootstrapError =>
  new BootstrapError('locked', `another command is changing this node: ${who}, since ${since}`, {
    node,
    hint: `wait for it to finish; if it was killed, its lock expires in ${secondsLeft} s`,
  });

/** Arguments of the verb `images`: `proxy`, or `REGISTRY=URL` for each place that the images of a registry can come from. */
function imageSources(settings: Pick<Cluster, 'registries' | 'httpProxy'> | undefined): readonly string[] {
  if (!settings) return [];
  if (settings.httpProxy) return ['proxy'];

  const { registries } = settings;
  const source = (name: string, place: string) => `${name}=${urlOf(registries, place)}`;
  const mirrors = [...registries.mirrors].flatMap(([name, places]) => places.map((place) => source(name, place)));
  const hosts = [...registries.hosts.keys()].map((host) => source(host, host));
  return [...mirrors, ...hosts];
}
