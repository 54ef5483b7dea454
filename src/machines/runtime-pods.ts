/** The types for the pods and images in a node's container runtime, and the parsers for what `node.sh` prints about them. */

import { below, isMap, type Json, type JsonMap, listAt, numberAt, textAt, textsAt } from '../util/json.ts';
import { compareTexts, groupByKey, oneLine } from '../util/text.ts';
import { type RecordLookup, recordsIn } from './node-script.ts';

/** The pods on a node according to its container runtime. Works without an API server and with a stopped kubelet. */
export interface RuntimePods {
  /**
   * `cgroup`: crictl is missing or fails, so only cgroups and names of logs are known: no annotations, images or times. `none`: these are
   * not available either, so pods may be running.
   */
  readonly source: 'crictl' | 'cgroup' | 'none';
  /** By namespace and name; for several manifests with the same name, newest first. */
  readonly pods: readonly RuntimePod[];
  /** Why an installed crictl failed. */
  readonly problem?: string;
  /** `problem` is a timeout of the command on the node. */
  readonly timedOut?: boolean;
}

export interface RuntimePod {
  readonly namespace: string;
  /** With the suffix `-<node>`. */
  readonly name: string;
  /** For a static pod, it changes with the manifest. */
  readonly uid: string;
  /** Where the kubelet got the pod from; undefined if unknown. */
  readonly configSource: 'file' | 'http' | 'api' | undefined;
  readonly annotations: Readonly<Record<string, string>>;
  /** Whether its sandbox is running. Containers have their own state. */
  readonly ready: boolean;
  /** ISO 8601, from the node's clock. */
  readonly createdAt?: string;
  /**
   * The latest one of each name, by name. Includes finished `initContainers`, but not containers that were never created (their image
   * cannot be pulled, or previous containers have not finished).
   */
  readonly containers: readonly RuntimeContainer[];
}

export interface RuntimeContainer {
  readonly name: string;
  /** '' if unknown. */
  readonly id: string;
  /** As in the manifest, if the runtime reports it. */
  readonly image: string;
  readonly state: 'created' | 'running' | 'exited' | 'unknown';
  readonly restarts: number;
  /** Creation time, ISO 8601, from the node's clock. */
  readonly startedAt?: string;
}

/** The exit state of a container, as reported by the runtime. */
export interface ContainerEnd {
  /** UID of its pod. */
  readonly uid: string;
  readonly container: string;
  readonly exitCode: number;
  /** `OOMKilled`, `StartError`, `Error`, `Completed`, … */
  readonly reason: string;
  readonly message: string;
}

export interface NodeImages {
  readonly missing: readonly string[];
  /** Registries of missing images to which the node cannot connect. */
  readonly unreachable: ReadonlySet<string>;
  /** In the names of images: `amd64`. */
  readonly architecture: string;
  /** Why the container runtime did not respond. */
  readonly problem?: string;
}

export interface PullResult {
  /** Images that are missing and cannot be pulled, with the error of the runtime. Empty if the node has no crictl. */
  readonly missing: ReadonlyMap<string, string>;
  /** Why the container runtime did not respond. */
  readonly problem?: string;
}

/**
 * Parses the output of the script's verb `runtime`. Only the part between the last line `source` and the line `end` applies. Depending
 * on the source, it contains the JSON of crictl for pods and for containers, or a line for each pod and container.
 * @throws Error if it is incomplete
 */
export function parseRuntimePods(text: string): RuntimePods {
  const lines = text.split('\n');
  if (lines.pop() !== '' || lines.pop() !== 'end') throw new Error('the output is truncated');

  const start = lines.findLastIndex((line) => line.startsWith('source\t'));
  if (start < 0) throw new Error("the output has no line 'source'");
  const [, source, problem] = (lines[start] ?? '').split('\t');
  const reported = problem ? { problem: runtimeWords(problem) } : {};

  const rest = lines.slice(start + 1);
  if (source === 'crictl') return { source, pods: sortPods(parseCrictl(rest)), ...reported };
  if (source === 'cgroup') return { source, pods: sortPods(parseCgroups(rest)), ...reported };
  return { source: 'none', pods: [], ...reported };
}

/** The names of architectures in images, by their names in the kernel. */
const ARCHITECTURES: Readonly<Record<string, string>> = { x86_64: 'amd64', aarch64: 'arm64' };

/** Parses the output of the script's verb `images`. */
export function parseImages(output: Buffer): NodeImages {
  const records = recordsIn(output);
  const [machine = ''] = records('architecture')[0] ?? [];
  return {
    missing: records('missing').flat(),
    unreachable: new Set(records('unreachable').flat()),
    architecture: ARCHITECTURES[machine] ?? machine,
    ...readRuntimeProblem(records),
  };
}

/** Parses the output of the script's verb `pull`: a line `missing` for each unavailable image, or one `runtime`. */
export function parsePull(output: Buffer): PullResult {
  const records = recordsIn(output);
  const missing = records('missing').map(
    ([image = '', why = '']) => [image, runtimeWords(why).replace(`${image}: `, '')] as const,
  );
  return { missing: new Map(missing.sort(([a], [b]) => compareTexts(a, b))), ...readRuntimeProblem(records) };
}

function readRuntimeProblem(records: RecordLookup): { readonly problem?: string } {
  const problem = records('runtime')[0]?.[0];
  return problem === undefined ? {} : { problem: runtimeWords(problem) };
}

/** Parses the output of the script's verb `ends`: a line `container` with the UID of its pod, then the output of crictl. */
export function parseEnds(text: string): readonly ContainerEnd[] {
  const ended = text
    .split(/^container\t/m)
    .slice(1)
    .flatMap((part) => {
      const [uid = '', ...lines] = part.replace(/^end\n$/m, '').split('\n');
      const json = lines.join('\n').trim();
      // the container was removed in the meantime
      if (!json) return [];
      const status = below(JSON.parse(json) as Json, 'status');
      return [{ uid, status, finishedAt: Date.parse(textAt(status, 'finishedAt')) || 0 }];
    });

  return ended
    .sort((a, b) => b.finishedAt - a.finishedAt)
    .map(({ uid, status }) => ({
      uid,
      container: containerName(status),
      exitCode: numberAt(status, 'exitCode'),
      reason: textAt(status, 'reason'),
      message: runtimeWords(textAt(status, 'message')),
    }));
}

/**
 * Extracts the cause from an error of containerd or the last log line of crictl, without the operations around it. Removes control
 * characters.
 */
export function runtimeWords(line: string): string {
  const [, logged] = /\bmsg="((?:[^"\\]|\\.)*)"/.exec(line) ?? [];
  const message = logged?.replaceAll('\\"', '"') ?? line.replace(/^[A-Z]+\[\d+\]\s*/, '');
  const text = message
    .replace(/^.*\brpc error: code = \w+ desc = /, '')
    .replace(/^(?:pulling image: )?(?:failed to [^:"]*(?:"[^"]*")?: )+/, '')
    .replace(/unable to retrieve OCI runtime error \(.*?\): /, '')
    .replace(/^connection error: desc = "transport: Error while dialing: (.*)"$/, '$1');
  return oneLine(text);
}

/**
 * Parses the line `pods` with the JSON of the sandboxes, and then the line `containers` with that of the containers. Lines of
 * JSON are never such bare words.
 */
function parseCrictl(lines: readonly string[]): readonly RuntimePod[] {
  const podsHeader = lines.indexOf('pods');
  const containersHeader = lines.indexOf('containers');
  if (podsHeader < 0 || containersHeader < podsHeader) throw new Error('the output of crictl is incomplete');

  const sandboxes = itemsOf(lines.slice(podsHeader + 1, containersHeader), 'items');
  const containers = itemsOf(lines.slice(containersHeader + 1), 'containers');
  const podKey = (sandbox: JsonMap) =>
    ['namespace', 'name', 'uid'].map((field) => textAt(sandbox, 'metadata', field)).join('/');
  // after a sandbox was re-created, for example by a reboot, the old one is still listed for a while
  return newestBy(sandboxes, podKey).map((sandbox) => podOf(sandbox, containers));
}

function itemsOf(lines: readonly string[], field: string): readonly JsonMap[] {
  const text = lines.join('\n').trim();
  const data = (text === '' ? {} : JSON.parse(text)) as Json;
  return listAt(data, field).filter(isMap);
}

function podOf(sandbox: JsonMap, containers: readonly JsonMap[]): RuntimePod {
  const id = textAt(sandbox, 'id');
  const annotations = textsAt(sandbox, 'annotations');
  const createdAt = createdTime(sandbox);
  const own = containers.filter((container) => textAt(container, 'podSandboxId') === id);
  const source = annotations['kubernetes.io/config.source'];

  return {
    namespace: textAt(sandbox, 'metadata', 'namespace'),
    name: textAt(sandbox, 'metadata', 'name'),
    uid: textAt(sandbox, 'metadata', 'uid'),
    configSource: source === 'file' || source === 'http' || source === 'api' ? source : undefined,
    annotations,
    ready: textAt(sandbox, 'state') === 'SANDBOX_READY',
    ...(createdAt !== undefined && { createdAt }),
    containers: sortByName(newestBy(own, containerName).map(containerOf)),
  };
}

const STATES: ReadonlyMap<string, RuntimeContainer['state']> = new Map([
  ['CONTAINER_CREATED', 'created'],
  ['CONTAINER_RUNNING', 'running'],
  ['CONTAINER_EXITED', 'exited'],
]);

const containerName = (container: Json | undefined): string => textAt(container, 'metadata', 'name');

function containerOf(container: JsonMap): RuntimeContainer {
  const startedAt = createdTime(container);
  const restartCount = textAt(container, 'annotations', 'io.kubernetes.container.restartCount');
  return {
    name: containerName(container),
    id: textAt(container, 'id'),
    // CRI's ImageSpec: with containerd, `image` contains the image ID
    image: textAt(container, 'image', 'userSpecifiedImage') || textAt(container, 'image', 'image'),
    state: STATES.get(textAt(container, 'state')) ?? 'unknown',
    restarts: /^\d+$/.test(restartCount) ? Number(restartCount) : numberAt(container, 'metadata', 'attempt'),
    ...(startedAt !== undefined && { startedAt }),
  };
}

/** Each line `pod` is followed by a line `container` for each of its containers. */
function parseCgroups(lines: readonly string[]): readonly RuntimePod[] {
  const pods: { pod: Omit<RuntimePod, 'containers'>; containers: RuntimeContainer[] }[] = [];
  for (const line of lines) {
    const [word, ...fields] = line.split('\t');
    if (word === 'pod') {
      const [namespace = '', name = '', uid = ''] = fields;
      const pod = { namespace, name, uid, configSource: undefined, annotations: {}, ready: true };
      pods.push({ pod, containers: [] });
    } else if (word === 'container') {
      const [name = '', id = '', state = '', restarts = ''] = fields;
      const known = state === 'running' || state === 'exited' ? state : 'unknown';
      pods.at(-1)?.containers.push({ name, id, image: '', state: known, restarts: Number(restarts) || 0 });
    }
  }
  return pods.map(({ pod, containers }) => ({ ...pod, containers: sortByName(containers) }));
}

function sortPods(pods: readonly RuntimePod[]): readonly RuntimePod[] {
  const key = ({ namespace, name }: RuntimePod) => `${namespace}/${name}`;
  return pods.toSorted(
    (a, b) =>
      compareTexts(key(a), key(b)) || compareTexts(b.createdAt ?? '', a.createdAt ?? '') || compareTexts(a.uid, b.uid),
  );
}

const sortByName = (containers: readonly RuntimeContainer[]): readonly RuntimeContainer[] =>
  containers.toSorted((a, b) => compareTexts(a.name, b.name));

/** The newest sandbox or container for each key. */
function newestBy(items: readonly JsonMap[], keyOf: (item: JsonMap) => string): readonly JsonMap[] {
  const groups = groupByKey(items.map((item) => [keyOf(item), item]));
  return [...groups.values()].map((group) =>
    group.reduce((a, b) => (createdNanoseconds(b) > createdNanoseconds(a) ? b : a)),
  );
}

/** The CRI uses nanoseconds since the epoch, and protobuf's JSON has 64-bit numbers as strings. */
function createdNanoseconds(item: JsonMap): bigint {
  const text = textAt(item, 'createdAt');
  return /^\d{1,19}$/.test(text) ? BigInt(text) : 0n;
}

function createdTime(item: JsonMap): string | undefined {
  const nanoseconds = createdNanoseconds(item);
  return nanoseconds ? new Date(Number(nanoseconds / 1_000_000n)).toISOString() : undefined;
}
