import { randomBytes } from 'node:crypto';
import type { NodeFiles } from '../node-files/node-files.ts';
import { revisionIndex, SCRIPT_FILE } from '../node-files/revision-index.ts';
import { type Generation, generationsText } from '../pki/generation.ts';
import { askedTogether } from '../util/concurrency.ts';
import { BootstrapError, errorText } from '../util/errors.ts';
import { isRunning, startTime, thisMachine } from '../util/lock.ts';
import { logged } from '../util/log.ts';
import { packFiles, unpackFiles } from '../util/tar.ts';
import type {
  ActivateOptions,
  ContainerLog,
  ContainerLogsOptions,
  FactsRequest,
  RestoreOptions,
  SnapshotFile,
} from './agent.ts';
import { type LockFacts, parseFacts, readLock } from './node-facts.ts';
import { readNodeScript, recordsIn, scriptError, scriptRun, sendInParts } from './node-script.ts';
import { MEBIBYTE } from './run-program.ts';
import { parseEnds, parseImages, parsePull, parseRuntimePods } from './runtime-pods.ts';
import type { CommandResult, Transport } from './transport.ts';

/** A lock expires after this time without renewal: long enough for any single operation on a node. */
export const LEASE_SECONDS = 180;

/** Stopping an API server can take ten more minutes, until load balancers no longer use it (`spec.loadBalancer.shutdownDelay`). */
export const STOPPING_SECONDS = 150 + 600;

/** Timeouts of the verbs on the node. */
const SECONDS = {
  facts: 60,
  read: 60,
  // waits for a command of the previous owner, if that was killed
  lock: 150,
  unlock: 30,
  keep: 30,
  stage: 150,
  activate: STOPPING_SECONDS,
  commit: 60,
  revert: STOPPING_SECONDS,
  claim: 60,
  forget: 60,
  kubelet: 30,
  'kubelet-identity': 30,
  'renew-kubelet': 150,
  reboot: STOPPING_SECONDS,
  remains: 60,
  // half a minute for each pod that the kubelet has not terminated
  reset: 600,
  pods: 30,
  runtime: 60,
  ends: 60,
  images: 60,
  // for a new node, this pulls about 400 MB
  pull: 900,
  logs: 30,
  'container-logs': 30,
  'take-snapshot': 600,
  'try-snapshot': 900,
  'await-restore': 30,
  'prepare-restore': 900,
  'place-restored': 60,
  manifests: STOPPING_SECONDS,
  apiserver: STOPPING_SECONDS,
  'end-restore': 150,
} as const;

type Verb = keyof typeof SECONDS;

const TRIED = /^"Revision" : (\d+)\n"Count" : (\d+)\n(.*)$/s;

/**
 * Maximum output in bytes; 1 MiB for other verbs. `facts` has a line for each file, `runtime` a few KiB for each container; container
 * logs are rotated at 10 MiB by default.
 */
const MAX_BYTES: Partial<Record<Verb, number>> = {
  facts: 8 * MEBIBYTE,
  runtime: 32 * MEBIBYTE,
  logs: 8 * MEBIBYTE,
  'container-logs': 64 * MEBIBYTE,
};

/** These verbs also run after an interruption. */
const ENDING: ReadonlySet<Verb> = new Set(['commit', 'revert', 'unlock', 'apiserver', 'manifests']);

interface AgentOptions {
  /** The root of the package, which contains `templates/`. */
  readonly packageDir: string;
  /** The owner of the lock. Default: this process. */
  readonly holder?: Holder;
  /** Interrupts running operations, except those that release or complete something. */
  readonly signal?: AbortSignal;
}

/**
 * The node's side of the rollout over a transport: each call runs `templates/node/node.sh` there. Calls that change something renew the
 * lock, read-only calls do not.
 */
export function openAgent(transport: Transport, options: AgentOptions) {
  const { packageDir, holder = thisHolder(), signal } = options;
  const { node } = transport;
  const { token } = holder;
  const script = readNodeScript(packageDir);

  const run = (
    verb: Verb,
    args: readonly string[],
    payload?: Buffer,
    maxBytes = MAX_BYTES[verb] ?? MEBIBYTE,
  ): Promise<CommandResult> => {
    const { argv, input } = scriptRun(script.forVerb(verb), verb, args.map(oneLine), payload);
    const options = { input, seconds: SECONDS[verb], maxBytes, ...(signal && !ENDING.has(verb) && { signal }) };
    const shown = args.filter((arg) => arg !== token).join(' ');
    return logged(
      `${node}: node.sh ${verb} ${shown.slice(0, 100)}`.trimEnd(),
      () => transport.run(argv, options),
      ({ status }) => `exit ${status}`,
    );
  };
  /** Like `run`, but throws an error if the verb fails. */
  const call = async (verb: Verb, args: readonly string[], payload?: Buffer, maxBytes?: number): Promise<Buffer> => {
    const outcome = await run(verb, args, payload, maxBytes);
    if (outcome.status !== 0) throw failure(node, verb, SECONDS[verb], outcome);
    return outcome.stdout;
  };

  /** Runs a verb and parses its output. */
  const ask = async <T>(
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
      throw new BootstrapError('failed', `${node}: invalid output of \`${verb}\` on the node: ${reason}`, { cause });
    }
  };
  /** Runs a verb that changes the node. It needs the lock, and renews it. */
  const change = async (verb: Verb, ...args: readonly string[]): Promise<void> => {
    await call(verb, [token, ...args]);
  };

  return {
    node,
    facts: ({ paths, etcdDataDir, manifestsDir }: FactsRequest) =>
      ask('facts', (output) => parseFacts(String(output)), [etcdDataDir, manifestsDir], pathLines(node, paths)),
    /** The contents of existing files. Only the import of a PKI reads sensitive files. */
    read: askedTogether(async (paths) => ask('read', unpacked, [], pathLines(node, paths), mostRead(paths.length))),
    /**
     * Acquires the lock of the node for this process. Every later call of this agent renews it.
     * @param who e.g. `bootstrap apply by ann@desk (process 4711)`
     * @throws BootstrapError `locked` with the owner of the lock, its host and start time
     */
    async lock(who: string) {
      const args = [token, String(LEASE_SECONDS), who];
      const first = await run('lock', args);
      const held = lockOwner(first);
      // the lock of a process on this machine that was killed: taken over, so that the user can resume the command
      const outcome = held && holder.isDead(held.token) ? await run('lock', [...args, held.token]) : first;
      if (outcome.status !== 0) throw failure(node, 'lock', SECONDS.lock, outcome);
    },
    unlock: () => change('unlock'),
    /** Renews the lock. Throws `locked` if it was lost. */
    keepLock: () => change('keep'),
    /** Copies a bundle to the node as its next revision, without activating it. Returns its number. */
    async stage(bundle: NodeFiles, digest: string, by: string) {
      const tar = await packFiles([
        { path: 'index', content: Buffer.from(revisionIndex(bundle, script.complete)) },
        { path: SCRIPT_FILE, content: script.complete },
        // the node copies these secrets from its current files
        ...bundle.files.flatMap(({ path, content, sha256 }) => (sha256 ? [] : [{ path: `files${path}`, content }])),
      ]);
      return ask('stage', revisionNumber, [token, digest, by], tar);
    },
    /** Installs the files of a revision. Repeat the call to resume after an interruption. */
    async activate(revision: number, { kubelet, later, isLearner, confirmSeconds }: ActivateOptions) {
      const action = `${kubelet}${later ? '-later' : ''}`;
      const args = [token, String(revision), String(Math.ceil(confirmSeconds)), action];
      const answer = await call('activate', isLearner ? [...args, 'learner'] : args);
      const records = recordsIn(answer);
      return { placed: records('placed').flat(), removed: records('removed').flat() };
    },
    /**
     * Confirms the activated revision: it becomes the current one, and its automatic rollback is cancelled.
     * @param how `unproven`: keep it although its health checks failed; it is never used as a rollback target
     */
    commit: (revision: number, how?: 'unproven') => change('commit', String(revision), ...(how ? [how] : [])),
    /** Rolls back an activated revision that was not committed; does nothing if there is none. */
    revert: (why: string) => change('revert', why),
    /**
     * Records the current generation of the cluster on the node.
     * @throws BootstrapError `refused` if the node has a generation that is not in this list
     */
    async claim(generations: readonly Generation[]) {
      await call('claim', [token], Buffer.from(generationsText(generations)));
    },
    /** Deletes revisions that are not current, including their keys. */
    async forget(revisions: readonly number[]) {
      if (revisions.length) await change('forget', ...revisions.map(String));
    },
    /** `systemctl is-active kubelet`. */
    kubelet: async () => String(await call('kubelet', [])).split('\t')[1] ?? 'unknown',
    /**
     * The certificates that the kubelet obtained itself, as PEM, current client certificate first; '' if it has none and uses the
     * installed one.
     */
    kubeletIdentity: async () => String(await call('kubelet-identity', [])),
    /**
     * Deletes the client certificate that the kubelet obtained itself and restarts it, so that it uses the installed one. Pods keep
     * running. Repeat the call to resume after an interruption.
     * @throws BootstrapError `refused` if no certificate is installed for it
     */
    renewKubelet: () => change('renew-kubelet'),
    /** Starts a restart of the machine, after the API server on it has terminated. */
    reboot: () =>
      change('reboot').catch((error: unknown) => {
        // the connection can break before the response arrives
        if (!(error instanceof BootstrapError) || error.code !== 'unreachable') throw error;
      }),
    /**
     * Everything that this program installed on the node; undefined if there is nothing.
     * @param etcdDataDir the configured etcd data directory: data from an earlier installation there is reported too
     */
    remains: (etcdDataDir?: string) => ask('remains', installedFiles, etcdDataDir === undefined ? [] : [etcdDataDir]),
    /**
     * Removes it. Repeat the call to resume after an interruption.
     * @param what `pods`: make the kubelet terminate the static pods, without waiting; then `all`, or everything except the etcd data
     */
    reset: (what: 'pods' | `${'all' | 'keep-data'}${'' | '+flannel'}`, etcdDataDir?: string) =>
      change('reset', what, ...(etcdDataDir === undefined ? [] : [etcdDataDir])),
    /** Static pods that have run on the node, as long as their logs exist. */
    async pods() {
      const records = recordsIn(await call('pods', []));
      return records('pod').map(([pod = '', uid = '', , restarts]) => ({
        /** Name with the node name as suffix: `etcd-cp1`, `default/static-web-cp1`. */
        pod,
        /** For a static pod, it changes with the manifest. */
        uid,
        restarts: Number(restarts),
      }));
    },
    /** All pods in the container runtime, including API pods, without using the kubelet. */
    runtimePods: () => ask('runtime', (output) => parseRuntimePods(String(output))),
    /** Exit states of containers of these pods, latest first; empty without crictl. */
    ends: async (uids: readonly string[]) =>
      uids.length ? ask('ends', (output) => parseEnds(String(output)), uids) : [],
    /** Checks which of these images are missing. @param endpoint the socket of the runtime */
    images: async (images: readonly string[], endpoint: string) =>
      parseImages(await call('images', [endpoint], pathLines(node, images))),
    /** Makes the container runtime pull missing images. @param endpoint the socket of the runtime */
    pull: async (images: readonly string[], endpoint: string) =>
      parsePull(await call('pull', [endpoint], pathLines(node, images))),
    /**
     * Copies an etcd snapshot to the node, where it stays until it is verified or restored.
     * @param onSent called with the number of bytes sent so far
     */
    async takeSnapshot({ read, size, sha256 }: SnapshotFile, onSent: (bytes: number) => void) {
      await sendInParts(read(), async (offset, part) => {
        await call('take-snapshot', [sha256, String(offset), String(size)], part);
        onSent(offset + part.length);
      });
    },
    /**
     * Verifies a snapshot by restoring it to a temporary directory and starting a temporary etcd with it.
     * @throws BootstrapError with the reason if this fails
     */
    trySnapshot: (sha256: string) => ask('try-snapshot', triedSnapshot, [sha256]),
    /** Records that the node gets a new etcd cluster, into which a snapshot will be restored once it runs. */
    awaitRestore: (sha256: string, time: string) => change('await-restore', sha256, time),
    /** Restores a snapshot next to the etcd data, while etcd keeps running. */
    prepareRestore(sha256: string, how: RestoreOptions) {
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
    /** Replaces the etcd data by the restored data. Its pod must have terminated. @returns the new path of the old data */
    placeRestored: async () => String(await call('place-restored', [token])).trimEnd() || undefined,
    /** Hides manifests from the kubelet or shows them again. Manifests that are already in this state are skipped. */
    moveManifests: (how: 'hide' | 'show', paths: readonly string[]) => change('manifests', how, ...paths),
    /** Takes the API server out of service gracefully and waits until it has exited, or lets the kubelet start it again. */
    apiServer: (what: 'stop' | 'start') => change('apiserver', what),
    /** Restarts the kubelet and deletes the state of the restore. */
    endRestore: () => change('end-restore'),
    /** The last log lines of a container in this pod, or of the kubelet if `pod` is `kubelet`; '' if there are none. */
    async logs(pod: string, lines: number) {
      const podName = pod === 'kubelet' ? pod : `${pod}-${node.toLowerCase()}`;
      return readable(String((await run('logs', [podName, String(lines)])).stdout));
    },
    /** The logs of all containers of this pod, by name; empty if it has not run there or its logs were deleted. */
    async containerLogs(
      pod: string,
      { lines, previous = false, container = '', after = [] }: ContainerLogsOptions,
    ): Promise<readonly ContainerLog[]> {
      // up to where each log was already read
      const read = after
        .map((log) => `container\t${log.container}\t${log.uid}\t${log.attempt}\t${log.size}\n`)
        .join('');
      const args = [`${pod}-${node.toLowerCase()}`, String(lines), previous ? 'previous' : 'current', container];
      return parseContainerLogs(String(await call('container-logs', args, Buffer.from(read))));
    },
  };
}

const unpacked = async (tar: Buffer): Promise<ReadonlyMap<string, Buffer>> =>
  new Map([...(await unpackFiles(tar))].map(([path, content]) => [`/${path}`, content]));

function revisionNumber(output: Buffer): number {
  const number = /^revision\t(\d+)\n$/.exec(String(output))?.[1];
  if (number === undefined) throw new Error('the output has no revision');
  return Number(number);
}

function installedFiles(output: Buffer) {
  const records = recordsIn(output);
  if (!records('end').length) throw new Error('the output is truncated');
  if (!records('records').length && !records('data').length) return undefined;
  return {
    /** Paths of files, including manifests. */
    files: records('file').map(([, path = '']) => path),
    /** Size of etcd data in bytes, by directory. */
    data: new Map(records('data').map(([path = '', size]) => [path, Number(size) * 1024])),
    /** The kubelet was configured by this program, and stops if it is removed. */
    kubelet: records('kubelet').length > 0,
    units: records('unit').map(([unit = '']) => unit),
  };
}

function triedSnapshot(output: Buffer) {
  const [, revision, keys, identity = ''] = TRIED.exec(output.toString('latin1')) ?? [];
  if (revision === undefined) throw new Error('the output has no revision');
  return {
    revision: Number(revision),
    keys: Number(keys),
    /** The ConfigMap `kube-system/bootstrap`, in the storage format of the API, which is binary; '' if it is missing. */
    identity,
  };
}

/** The script omits files larger than 1 MiB; a tar also has a header for each file. */
const mostRead = (files: number): number => Math.min(64, 1 + 1.1 * files) * MEBIBYTE;

function pathLines(node: string, paths: readonly string[]): Buffer {
  const odd = paths.find((path) => /[\t\n\0]/.test(path));
  if (odd !== undefined) throw new BootstrapError('refused', `${node}: ${JSON.stringify(odd)} is not a valid path`);
  return Buffer.from(paths.map((path) => `${path}\n`).join(''));
}

/** Arguments become fields of the script's records, so they must not contain tabs or line breaks. */
const oneLine = (text: string): string => text.replace(/[\t\n\0]+/g, ' ');

/**
 * Removes the time and stream that the container runtime writes before each line, and lines of the kubelet that contain the headers of
 * staticPodURL in plain text (pkg/kubelet/kubelet.go).
 */
function readable(log: string): string {
  return log
    .split('\n')
    .filter((line) => !/adding pod url/i.test(line))
    .map((line) => line.replace(/^\S+ (?:stdout|stderr) [FP] /, ''))
    .join('\n')
    .trimEnd();
}

/** The owner of the lock, if the script reported one. */
const lockOwner = ({ status, stdout }: CommandResult): LockFacts | undefined =>
  status === 75 ? readLock(recordsIn(stdout)('lock')[0]) : undefined;

/** Converts a failed run of the script to an error for the user. */
function failure(node: string, verb: string, seconds: number, outcome: CommandResult): BootstrapError {
  const held = lockOwner(outcome);
  if (held) {
    const { who, since, secondsLeft } = held;
    return new BootstrapError('locked', `${node}: another command is changing this node: ${who}, since ${since}`, {
      hint: `wait for it to finish; if it was killed, its lock expires in ${secondsLeft} s`,
    });
  }
  return scriptError(node, verb, seconds, outcome);
}

/** A process as recorded in the lock of a node. */
export type Holder = ReturnType<typeof thisHolder>;

/**
 * This process, according to /proc. The token identifies it, so that a later run on the same machine can take over its lock
 * immediately if the process has exited.
 */
export function thisHolder() {
  const { host: name, boot: id, namespace: pids } = thisMachine();
  const here = [name, id, pids].map(plain);
  const parts = [...here, String(process.pid), startTime(process.pid), randomBytes(6).toString('hex')];
  return {
    /** `host~boot~pid-namespace~pid~start-time~random`; boot, namespace and start time are empty without /proc. */
    token: parts.join('~'),
    /** Whether the token belongs to a process of this machine that has exited. */
    isDead(token: string): boolean {
      const [host, boot, namespace, pid = '', started = ''] = token.split('~');
      // processes on other machines and in other containers are not visible
      if (host !== here[0] || !boot || boot !== here[1] || namespace !== here[2]) return false;
      return /^\d+$/.test(pid) && started !== '' && !isRunning(Number(pid), started);
    },
  };
}

/** Replaces characters that separate fields. */
const plain = (text: string): string => text.replace(/[^A-Za-z0-9.-]/g, '');

/** A log line in the CRI format: `2026-11-24T00:39:35.773Z stderr F text`; P: the next line continues it. */
const LINE = /^(\S+) (stdout|stderr) ([FP])(?: (.*))?$/s;

/** Parses the output of the script's verb `container-logs`. Log lines cannot start like its own header lines. */
export function parseContainerLogs(output: string) {
  const logs: {
    readonly container: string;
    /** UID of its pod. */
    readonly uid: string;
    /** Number of restarts. */
    readonly attempt: number;
    /** Size of its log in bytes. */
    readonly size: number;
    /** The time is in RFC 3339, from the container runtime. */
    readonly lines: { readonly time: string; readonly stream: 'stdout' | 'stderr'; readonly text: string }[];
  }[] = [];
  const begun = new Map<string, string>();
  for (const line of output.split('\n')) {
    const [word, container = '', uid = '', attempt, size] = line.split('\t');
    if (word === 'container' && size !== undefined) {
      logs.push({ container, uid, attempt: Number(attempt), size: Number(size), lines: [] });
      begun.clear();
      continue;
    }
    if (line === '') continue;
    const [, time = '', stream, kind, text = ''] = LINE.exec(line) ?? [];
    if (stream !== 'stdout' && stream !== 'stderr') {
      // not in the CRI format, passed on unchanged
      logs.at(-1)?.lines.push({ time: '', stream: 'stdout', text: line });
    } else if (kind === 'P') {
      begun.set(stream, `${begun.get(stream) ?? ''}${text}`);
    } else {
      logs.at(-1)?.lines.push({ time, stream, text: `${begun.get(stream) ?? ''}${text}` });
      begun.delete(stream);
    }
  }
  return logs;
}
