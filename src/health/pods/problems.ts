/** Extracts from logs and from the container runtime why a pod does not start, or why a process has exited. */

import type { NodeAgent } from '../../machines/agent.ts';
import { type ContainerEnd, type RuntimePods, runtimeWords } from '../../machines/runtime-pods.ts';
import { parsePodName } from '../../render/static-pods/static-pod.ts';
import { parseJson, textAt } from '../../util/json.ts';
import { oneLine } from '../../util/text.ts';
import { DAY_MS } from '../../util/time-units.ts';
import type { DesiredPod } from './desired.ts';
import { digestIn } from './manifest.ts';
import { instancesOf, judgePod, type PodVerdict } from './verdict.ts';

/** Number of lines of the kubelet's log that are searched. */
export const KUBELET_LINES = 500;

/** Milliseconds. The kubelet retries a failing pod about every ten seconds, and logs the reason each time. */
const RECENT_MS = 60_000;

/**
 * Why pods do not run, according to the container runtime: an image that cannot be pulled, a sandbox that cannot be created, a
 * container that ran out of memory. The API may not have this information, and the logs may be those of older pods.
 * @returns by pod name; pods without known errors are left out
 * @throws BootstrapError if the node cannot be queried
 */
export async function podStartErrors(
  agent: Pick<NodeAgent, 'logs' | 'ends'>,
  pods: readonly Omit<DesiredPod, 'component'>[],
  runtime: RuntimePods,
): Promise<ReadonlyMap<string, string>> {
  const seen = pods.map((pod) => ({ name: pod.name, verdict: judgePod(pod, { runtime }), digest: pod.digest }));
  const troubled = seen.filter(({ verdict }) => verdict.isOld || verdict.state !== 'running' || verdict.restarts > 0);
  if (!troubled.length) return new Map();

  const started = troubled.flatMap(({ verdict: { pod, isOld } }) =>
    pod?.containers.length && !isOld ? [pod.uid] : [],
  );
  const [log, ends] = await Promise.all([agent.logs('kubelet', KUBELET_LINES), agent.ends(started)]);

  const errors = new Map<string, string>();
  for (const pod of troubled) {
    const uid = currentUid(pod.verdict);
    const end = ends.find((each) => each.uid === uid);
    const termination = end ? terminationText(end) : '';
    const error = termination || startErrorIn(log, pod, runtime);
    if (error) errors.set(pod.name, error);
  }
  return errors;
}

/** Undefined if the desired pod has no sandbox yet. */
const currentUid = ({ isOld, pod }: PodVerdict): string | undefined => (isOld ? undefined : pod?.uid);

/** The kubelet's error about the desired pod, not about an older one of the same name; '' if the desired pod runs. */
function startErrorIn(
  log: string,
  { name, digest, verdict }: Pick<DesiredPod, 'name' | 'digest'> & { readonly verdict: PodVerdict },
  runtime: RuntimePods,
): string {
  if (verdict.state === 'running' && !verdict.isOld) return '';

  const current = currentUid(verdict);
  // An instance is one sandbox of the pod: each version of its manifest has its own, with its own UID. While the desired version
  // has no sandbox, its UID is unknown, so any UID that does not belong to an older instance is taken for it.
  const olderInstances = instancesOf(runtime, name).filter(({ annotations }) => digestIn(annotations) !== digest);
  const isDesiredInstance = (uid: string | undefined) =>
    current === undefined ? !olderInstances.some((other) => other.uid === uid) : uid === current;
  const isMeant = (line: string) => isOfStart(line) && isDesiredInstance(/ podUID="([^"]*)"/.exec(line)?.[1]);
  return lastKubeletError(log, name, isMeant);
}

/**
 * Whether the log files for a pod are its own: until it has a container, the newest ones belong to an older pod of the same
 * name.
 */
export function hasOwnLog({ state, isOld, pod }: PodVerdict): boolean {
  return state === 'unknown' || (!isOld && pod !== undefined && pod.containers.length > 0);
}

/** Reasons without information: the cause is in the container's log. */
const PLAIN_REASONS = new Set(['', 'Error', 'Completed']);

function terminationText({ reason, exitCode, message }: ContainerEnd): string {
  if (PLAIN_REASONS.has(reason)) return '';
  return oneLine(message ? `${reason}: ${message}` : `${reason} (exit status ${exitCode})`);
}

/** klog: `E1221 15:08:08.109045   22071 pod_workers.go:1324] …`. */
const TIME = /^[IWEF](\d\d)(\d\d) (\d\d):(\d\d):(\d\d)/;

/** Whether a line of the kubelet's log explains why it cannot start a pod. */
export function isOfStart(line: string): boolean {
  // lines about the back-off contain no reason
  return line.includes(' pod_workers.go:') && !line.includes(' with CrashLoopBackOff: ');
}

/**
 * The last recent error of the kubelet about a pod, in the words of the container runtime if it quotes them; '' if there is
 * none.
 * @param log last lines of the kubelet's log
 * @param podName including the node name: `etcd-cp1`
 * @param isMeant selects the relevant lines
 */
export function lastKubeletError(log: string, podName: string, isMeant = (_line: string) => true): string {
  const { namespace, name } = parsePodName(podName);
  const mark = ` pod="${namespace}/${name}"`;

  const lines = log.split('\n');
  const now = lines.map(timeIn).findLast(Number.isFinite) ?? 0;
  // a line that seems to be months ahead is from last year
  const ageOf = (each: string) => now - timeIn(each) + (timeIn(each) - now > YEAR_MS / 2 ? YEAR_MS : 0);

  const line = lines.findLast(
    (each) => /^[EW]/.test(each) && each.includes(mark) && ageOf(each) <= RECENT_MS && isMeant(each),
  );
  return line === undefined ? '' : oneLine(reasonIn(parseLine(line).text));
}

const YEAR_MS = 366 * DAY_MS;

/** The time of a log line, only for comparisons. klog prints no year, so a leap year is assumed, in which every date is valid. */
function timeIn(line: string): number {
  const time = TIME.exec(line);
  if (!time) return Number.NEGATIVE_INFINITY;

  const [month = 0, day = 0, hours = 0, minutes = 0, seconds = 0] = time.slice(1).map(Number);
  return Date.UTC(2000, month - 1, day, hours, minutes, seconds);
}

/** Extracts the reason from `failed to "StartContainer" for "etcd" with ErrImagePull: "rpc error: …"` (pkg/kubelet/container). */
function reasonIn(message: string): string {
  const [, reason, quoted] =
    /failed to "\w+" for "(?:[^"\\]|\\.)*" with (\w+): ("(?:[^"\\]|\\.)*")/.exec(message) ?? [];
  if (reason === undefined || quoted === undefined) return message.replace(/^Error syncing pod, skipping: /, '');
  return `${reason}: ${runtimeWords(unquote(quoted))}`;
}

/** klog: `E1123 15:08:08.109045   22071 run.go:72] "command failed" err="…"`. */
const KLOG = /^([IWEF])\d{4} [\d:.]+\s+\d+ [^\]\s]+\] (.*)$/;

/** CoreDNS: `[FATAL] plugin/loop: Loop (127.0.0.1:55953 -> :53) detected for zone "."`. */
const COREDNS = /^\[([A-Z]+)\] (.+?)(, see https:.*)?$/;

interface Line {
  readonly text: string;
  /** `fatal`: the process exits after it. */
  readonly level: 'fatal' | 'error' | 'other';
}

const linesIn = (log: string): readonly Line[] =>
  log
    .split('\n')
    .filter((line) => line.trim() !== '')
    .map(parseLine);

/** The error with which a process has exited; '' if its log has none. Other errors and stack traces can follow that line. */
export const fatalMessage = (log: string): string =>
  oneLine(linesIn(log).findLast(({ level }) => level === 'fatal')?.text ?? '', 300);

/**
 * The line of a log that explains why its process exited: the fatal error, or else the last error, or else the last line.
 * @returns '' for an empty log
 */
export function lastMessage(log: string): string {
  // any check of a port causes these lines, including our own checks
  const lines = linesIn(log).filter(({ text }) => !/TLS handshake error.*EOF|^rejected connection.*EOF/.test(text));
  const best = lines.findLast(({ level }) => level === 'error') ?? lines.at(-1);
  return fatalMessage(log) || oneLine(best?.text ?? '');
}

/** The last error in a log; '' if it has none. */
export const lastError = (log: string): string =>
  oneLine(linesIn(log).findLast(({ level }) => level !== 'other')?.text ?? '', 400);

/** systemd's line in the log of a service. */
const EXIT = /^\S+\.service: Main process exited.*$/m;

/** The last error of the last process of a service that has exited. The process that runs now may have logged others since. */
export function errorBeforeExit(log: string): string {
  const runs = log.split(EXIT);
  // The last part is the log of the current process.
  const run = runs.at(-2) ?? log;
  return fatalMessage(run) || lastError(run);
}

/** Whether a log ends with an ordinary entry, and has no fatal error: then its process was killed. */
export function endsWithoutError(log: string): boolean {
  const last = log.trimEnd().split('\n').at(-1) ?? '';
  return (KLOG.test(last) || etcdEntry(last) !== undefined) && linesIn(log).every(({ level }) => level === 'other');
}

/** Why a process has exited; '' if its log does not say. */
export const exitMessage = (log: string): string => (endsWithoutError(log) ? '' : lastMessage(log));

/** kube-vip: `2026/12/29 13:02:25 ERROR lost leadership, restarting`. */
const GO_LOG = /^\d{4}\/\d\d\/\d\d [\d:.]+ ([A-Z]+) (.*)$/;

/** The message in a line of a log, without time, source and other fields. */
function parseLine(line: string): Line {
  return klogEntry(line) ?? etcdEntry(line) ?? entryWithLevel(line) ?? logfmtEntry(line) ?? plainEntry(line);
}

function klogEntry(line: string): Line | undefined {
  const [, letter, message = ''] = KLOG.exec(line) ?? [];
  if (!letter) return undefined;

  const text = structuredMessage(message);
  if (letter === 'F' || message.startsWith('"command failed"')) return { text, level: 'fatal' };
  return { text, level: letter === 'E' ? 'error' : 'other' };
}

function entryWithLevel(line: string): Line | undefined {
  const [, level = '', text = ''] = COREDNS.exec(line) ?? GO_LOG.exec(line) ?? [];
  if (!text) return undefined;

  if (level === 'FATAL') return { text, level: 'fatal' };
  return { text, level: level === 'ERROR' ? 'error' : 'other' };
}

/** Cilium: `time=2026-03-01T10:00:00Z level=fatal msg="unable to run agent" error="…"`. */
function logfmtEntry(line: string): Line | undefined {
  const field = (name: string) => {
    const [, value = ''] = new RegExp(`(?:^| )${name}=("(?:[^"\\\\]|\\\\.)*"|\\S+)`).exec(line) ?? [];
    return value.startsWith('"') ? unquote(value) : value;
  };
  if (!/^(time=\S+ )?level=\w+ msg=/.test(line)) return undefined;

  const text = [field('msg'), field('error')].filter(Boolean).join(': ');
  const level = field('level');
  return { text, level: level === 'fatal' || level === 'error' ? level : 'other' };
}

function plainEntry(line: string): Line {
  if (/^(Error|panic|fatal error|flag provided but not defined): /.test(line)) return { text: line, level: 'fatal' };
  return { text: line, level: /^(Error|error|panic|fatal|F\d{4})\b/.test(line.trimStart()) ? 'error' : 'other' };
}

/** `"command failed" err="…"` becomes `command failed: …`; other fields are omitted. */
function structuredMessage(text: string): string {
  const [, message] = /^("(?:[^"\\]|\\.)*")(?= \w+=|$)/.exec(text) ?? [];
  if (message === undefined) return text;
  const [, error] = / err=("(?:[^"\\]|\\.)*")/.exec(text) ?? [];
  return error === undefined ? unquote(message) : `${unquote(message)}: ${unquote(error)}`;
}

/** Go's quoting is similar to JSON; if it differs, the text is not changed. */
export const unquote = (text: string): string => String(parseJson(text) ?? text);

/** etcd writes one JSON object per line. */
function etcdEntry(line: string): Line | undefined {
  const entry = line.startsWith('{') ? parseJson(line) : undefined;
  const message = textAt(entry, 'msg');
  // `panic`: what it has caught while it applied an entry of its log (pkg/schedule/schedule.go)
  const error = textAt(entry, 'error') || textAt(entry, 'panic');
  if (!message) return undefined;

  const text = error ? `${message}: ${error}` : message;
  const level = textAt(entry, 'level');
  if (['fatal', 'panic', 'dpanic'].includes(level)) return { text, level: 'fatal' };
  return { text, level: level === 'error' ? 'error' : 'other' };
}
