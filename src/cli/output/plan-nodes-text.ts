import { posix } from 'node:path';
import { octal } from '../../health/checks/drift.ts';
import { day, daysLeft } from '../../pki/checks/life.ts';
import { type CertificateFacts, hostIn } from '../../pki/x509/facts.ts';
import { nodeChanges, restartsRuntime } from '../../rollout/plan/has-changes.ts';
import { fingerprint, hasFingerprint } from '../../rollout/plan/plan-data.ts';
import type { CertificatesChange, FileChange, NodePlan, PodChange } from '../../rollout/plan/types.ts';
import { count, groupByKey, isoTime } from '../../util/text.ts';
import type { TextOptions } from '../io.ts';
import { MARK, paintedDiff, wrap } from './format.ts';

/**
 * The part of a plan's text that lists the changes on each node. plan-text.ts has the rest. In a node's plan, `drift` lists the
 * files that were changed on the machine since its last revision, and `strays` the manifests that bootstrap did not install. A
 * file is `rewritten` if its content changes, and not only its mode or owner.
 */

const PAINT = { create: 'green', change: 'yellow', remove: 'red' } as const;
/** If a node has more new files, they are counted instead of listed. */
const MAX_LISTED_FILES = 8;

/**
 * A section for each node, or for several nodes with the same changes.
 * @param isThroughApi the plan was made through the API, so revisions are unknown
 * @param firstNodeByDiff a diff is printed only once; later sections refer to the node that has shown it
 */
export function nodeSections(
  nodes: readonly NodePlan[],
  isThroughApi: boolean,
  io: TextOptions,
  firstNodeByDiff = new Map<string, string>(),
): readonly string[] {
  const keyOf = (node: NodePlan) => JSON.stringify([revisionText(node, isThroughApi), ...shownParts(node, io.verbose)]);
  const groups = groupByKey(nodes.map((node) => [keyOf(node), node]));
  return [...groups.values()].map((group) => section(group, isThroughApi, firstNodeByDiff, io).join('\n'));
}

/** Everything that the section of a node shows, to find nodes with the same changes. */
function shownParts(plan: NodePlan, verbose = false): readonly unknown[] {
  const { changes, pods, kubelet, kubeletWhy, drift, strays, clashes, recorded, unfinished } = plan;
  // the content of new files that are only counted may differ: certificates contain the node name
  const counted = countedFiles(plan, verbose);
  const files = changes.map((change) => (counted.includes(change) ? change.path : fileText(change, pods, verbose).key));
  return [files, pods, kubelet, kubeletWhy, plan.kubeletCommand, drift, strays, clashes, recorded, unfinished];
}

function revisionText(plan: NodePlan, isThroughApi: boolean): string {
  const { currentRevision, changes } = plan;
  if (isThroughApi && !nodeChanges(plan)) return 'nothing to change';
  // through the API, a node counts as new only if all its files are new and its kubelet has not started
  if (isThroughApi && !(changes.every(isNew) && plan.kubelet === 'start')) return 'changes';
  if (currentRevision === undefined) return 'first revision';
  return `revision ${currentRevision}${nodeChanges(plan) ? ' → new' : ', nothing to change'}`;
}

function section(
  group: readonly NodePlan[],
  isThroughApi: boolean,
  firstNodeByDiff: Map<string, string>,
  io: TextOptions,
) {
  const [plan] = group;
  if (!plan) return [];

  const { color, columns } = io;
  const names = group.map(({ node }) => node).join(', ');
  const counted = countedFiles(plan, io.verbose);
  const listed = plan.changes.filter((change) => !counted.includes(change));
  const say = (text: string) => wrap(text, columns, '  ', 6);
  const warn = (text: string) =>
    wrap(text, columns, '  ! ').map((line) => line.replace('  !', `  ${color.yellow('!')}`));

  return [
    `${color.bold(names)}  ${revisionText(plan, isThroughApi)}`,
    ...unfinishedText(plan).flatMap(warn),
    ...driftTexts(plan, io.verbose).flatMap(warn),
    ...unmanagedTexts(plan).flatMap(warn),
    ...newFileCountLines(counted, group.length > 1, io),
    ...listed.flatMap((change) => fileLines(group, plan, change, firstNodeByDiff, io)),
    ...restartTexts(plan).flatMap(say),
  ];
}

function unfinishedText({ unfinished }: NodePlan): readonly string[] {
  if (!unfinished) return [];
  const { revision, state } = unfinished;
  let how = 'was interrupted before it was installed';
  if (state === 'placed') how = 'is installed but not confirmed';
  if (state === 'placing') how = 'is only partly installed, because the installation was interrupted';
  return [`revision ${revision} ${how}; apply resolves this`];
}

function driftTexts({ changes, currentRevision, drift }: NodePlan, isVerbose = false): readonly string[] {
  const isRestored = (path: string) => changes.some((change) => change.path === path && change.after);
  const missing = drift.filter(({ path, what }) => what === 'missing' && isRestored(path));
  const counted = missing.length > MAX_LISTED_FILES && !isVerbose ? missing : [];

  const texts = drift
    .filter((each) => !counted.includes(each))
    .map(({ path, detail }) => `${path} ${detail}${isRestored(path) ? '; apply restores it' : ''}`);
  if (counted.length) texts.unshift(`${counted.length} files are missing; apply restores them`);
  return texts.map((text) => `changed since revision ${currentRevision}: ${text}`);
}

function unmanagedTexts({ strays, clashes }: NodePlan): readonly string[] {
  return strays.map((path) => {
    const clash = clashes.find((each) => each.path === path);
    if (!clash) return `the kubelet runs ${path}, which was not installed by bootstrap`;
    const { pod, ours, wins } = clash;
    const winner = wins ? path : `${ours}, until that file changes`;
    return `${path} declares the same pod ${pod} as ${ours}: the kubelet runs the one from ${winner}; remove ${path}`;
  });
}

const isNew = ({ kind }: FileChange): boolean => kind === 'create';

/** The new files, if they are counted instead of listed. */
function countedFiles({ changes }: NodePlan, verbose = false): readonly FileChange[] {
  const created = changes.filter(isNew);
  return !verbose && created.length > MAX_LISTED_FILES ? created : [];
}

function newFileCountLines(changes: readonly FileChange[], onEach: boolean, { color }: TextOptions): readonly string[] {
  if (!changes.length) return [];
  const byDirectory = groupByKey(changes.map(({ path }) => [posix.dirname(path), path]));
  const rows = [...byDirectory].sort(([a], [b]) => (a < b ? -1 : 1));
  const width = Math.max(...rows.map(([, paths]) => String(paths.length).length));
  return [
    `  ${color.green('+')} ${count(changes.length, 'file')}${onEach ? ' on each' : ''}`,
    ...rows.map(([directory, paths]) => `      ${String(paths.length).padStart(width)}  ${directory}`),
  ];
}

function fileLines(
  group: readonly NodePlan[],
  { node, pods }: NodePlan,
  change: FileChange,
  firstNodeByDiff: Map<string, string>,
  io: TextOptions,
): readonly string[] {
  const { color, verbose = false } = io;
  const text = fileText(change, pods, verbose);
  const words = [...text.words];
  const details: string[] = [];

  // a comparison with a git revision has no hashes
  const showsFingerprint = text.opaque && hasFingerprint(change) && change.after?.sha256 !== '';
  const fingerprintTexts = showsFingerprint ? fingerprintWords(change.path, group) : [];
  if (fingerprintTexts.length === 1) words[0] += ` ${fingerprintTexts[0]}`;
  if (fingerprintTexts.length > 1) {
    words[0] += ', different on each node';
    if (verbose) details.push(...fingerprintTexts);
  }

  if (text.below.length) {
    const earlierNode = firstNodeByDiff.get(text.key);
    if (earlierNode === undefined) {
      firstNodeByDiff.set(text.key, node);
      details.push(...paintedDiff(text.below, color));
    } else {
      words.push(`as on ${earlierNode}`);
    }
  }

  return [...pathLines(change, words.join('; '), io), ...details.map((line) => `      ${line}`)];
}

/** The path with its description, which moves below it if the line would be too long. */
function pathLines(
  { kind, path }: FileChange,
  description: string,
  { color, columns }: TextOptions,
): readonly string[] {
  const paint = color[PAINT[kind]];
  const marked = `  ${paint(MARK[kind])} ${path}`;
  if (!description) return [marked];

  const withoutColor = `  ${MARK[kind]} ${path}  ${description}`;
  if (withoutColor.length <= columns) return [`${marked}  ${description}`];
  return [marked, ...wrap(description, columns, '      ')];
}

export const PODS_DO = { start: 'starts', restart: 'restarts', stop: 'stops' } as const;
/** `reload` reloads the systemd units and then restarts the kubelet. */
const KUBELET_DOES = { restart: 'restarts', reload: 'restarts', start: 'starts' } as const;

/** What starts, restarts and stops, and why. */
function restartTexts(plan: NodePlan): readonly string[] {
  const { pods, kubelet, kubeletWhy, kubeletCommand, currentRevision } = plan;
  if (!nodeChanges(plan)) return [];

  const lines: string[] = [];
  if (restartsRuntime(plan)) lines.push('containerd restarts: its settings change; pods keep running');

  // on a new node, the pods that start are listed in one line, without reasons
  const isFresh = ({ kind }: PodChange) => currentRevision === undefined && kind === 'start';
  const fresh = pods.filter(isFresh).map(({ pod }) => pod);
  if (fresh.length) {
    const started = kubelet === 'start' ? ['the kubelet', ...fresh] : fresh;
    lines.push(`starts ${started.join(', ')}`);
  } else if (kubelet !== 'none') {
    lines.push(`kubelet ${KUBELET_DOES[kubelet]}: ${kubeletWhy.join('; ')}`);
  }
  if (kubeletCommand) {
    lines.push(`old command line: ${kubeletCommand.before.join(' ')}`);
    lines.push(`new command line: ${kubeletCommand.after.join(' ')}`);
  }

  lines.push(...pods.filter((pod) => !isFresh(pod)).map(podText));
  return lines.length ? lines : noRestartTexts(plan);
}

function noRestartTexts({ changes, recorded }: NodePlan): readonly string[] {
  if (!changes.length) return recorded ? [] : ['all files are up to date; a new revision records this'];

  const reloaded = changes.filter(
    ({ kind, effect, rewritten }) => rewritten && kind === 'change' && effect.kind === 'none',
  );
  if (!reloaded.length) return ['nothing restarts'];
  const whose = reloaded.length === 1 ? 'its' : 'their';
  return [`nothing restarts: ${count(reloaded.length, 'file')} reloaded by ${whose} readers`];
}

function podText({ pod, kind, why, shutdownDelay }: PodChange): string {
  const delay = `; before that, it serves requests for ${shutdownDelay} s, until load balancers have stopped using it`;
  return `${pod} ${PODS_DO[kind]}: ${why.join('; ')}${shutdownDelay ? delay : ''}`;
}

/** The text about a file, without its path. */
function fileText(change: FileChange, pods: readonly PodChange[], verbose: boolean) {
  const content = contentWords(change);
  /** On the same line as the path. */
  const words = [...content, ...stateWords(change), ...nextStartWords(change, pods)];
  /** A diff or a certificate, in the lines below. */
  const below = detailLines(change, verbose);
  const compared = below.filter((line) => /^[+-]/.test(line));
  /** The content cannot be shown; its fingerprint follows the first word. */
  const opaque = content[0] === SECRET || content[0] === OPAQUE;
  /** Equal for the same change on two nodes, which is then shown only once. */
  const key = JSON.stringify([change.kind, change.path, words, change.certificates ? [] : compared]);
  return { words, opaque, below, key };
}

const SECRET = 'secret';
const OPAQUE = 'content';

function contentWords({ kind, sensitive, rewritten, diff, certificates }: FileChange): readonly string[] {
  if (!rewritten || kind === 'remove') return [];
  if (sensitive) return [SECRET];
  if (certificates) return [certificateWords(certificates)];
  if (kind === 'create') return [];
  // a manifest contains a digest of the files that its pod reads, which the diff leaves out
  if (diff === '') return ['only the digest of the files that it reads'];
  return diff === undefined ? [OPAQUE] : [];
}

function stateWords({ before, after }: FileChange): readonly string[] {
  if (!before || !after) return [];

  const words: string[] = [];
  if (before.mode !== after.mode) words.push(`mode ${octal(before.mode)} → ${octal(after.mode)}`);
  if (before.owner !== after.owner) words.push(`owner ${before.owner} → ${after.owner}`);
  return words;
}

/**
 * Names the pods that read a changed file but are not restarted. That happens if a manually changed file is restored:
 * the digest of the files in their manifests stays the same.
 */
function nextStartWords({ kind, effect, rewritten }: FileChange, pods: readonly PodChange[]): readonly string[] {
  if (!rewritten || kind !== 'change' || effect.kind !== 'pods') return [];
  const later = effect.pods.filter((pod) => !pods.some((change) => change.pod === pod));
  if (!later.length) return [];
  return [
    later.length === 1 ? `${later[0]} reads it at its next start` : `${later.join(', ')} read it at their next start`,
  ];
}

function detailLines({ kind, diff, certificates }: FileChange, verbose: boolean): readonly string[] {
  if (certificates) return verbose ? certificateLines(certificates) : [];
  return diff && (kind === 'change' || verbose) ? diff.trimEnd().split('\n') : [];
}

/** Fingerprints of a file on some nodes: one if all have the same, otherwise one for each node. */
function fingerprintWords(path: string, nodes: readonly NodePlan[]): readonly string[] {
  const byNode = nodes.flatMap(({ node, changes }) => {
    const change = changes.find((one) => one.path === path);
    return change?.rewritten ? [{ node, words: fingerprints(change) }] : [];
  });
  const different = [...new Set(byNode.map(({ words }) => words))];
  return different.length < 2 ? different : byNode.map(({ node, words }) => `${node} ${words}`);
}

function fingerprints({ before, after }: FileChange): string {
  const states = [before, after].filter((state) => state !== undefined);
  return states.map(({ sha256 }) => fingerprint(sha256) || 'no file').join(' → ');
}

function certificateWords({ before, after, at }: CertificatesChange): string {
  const old = before[0];
  const next = after[0];
  if (old && next && before.length === 1 && after.length === 1) return changeWords(old, next, at);

  const summary = (each: CertificateFacts) => `${each.subject}, valid to ${validity(each, at)}`;
  const among = (list: readonly CertificateFacts[], each: CertificateFacts) =>
    list.some(({ fingerprint }) => fingerprint === each.fingerprint);
  if (!before.length || !after.length) return [...before, ...after].map(summary).join('; ');

  const added = after.filter((each) => !among(before, each)).map((each) => `+ ${summary(each)}`);
  const gone = before.filter((each) => !among(after, each)).map((each) => `- ${summary(each)}`);
  return [...added, ...gone].join('; ') || 'the same certificates in a different order';
}

function certificateLines({ before, after, at }: CertificatesChange): readonly string[] {
  const lines = (mark: string, { subject, sans, issuer, notAfter, fingerprint }: CertificateFacts) => [
    `${mark} ${subject}`,
    ...(sans.length ? [`${mark}   for ${sans.map(hostIn).join(', ')}`] : []),
    `${mark}   issued by ${issuer}`,
    `${mark}   valid to ${isoTime(notAfter)} (${daysInWords(notAfter, at)})`,
    `${mark}   SHA-256 ${fingerprint}`,
  ];
  return [...before.flatMap((each) => lines('-', each)), ...after.flatMap((each) => lines('+', each))];
}

function changeWords(old: CertificateFacts, next: CertificateFacts, at: number): string {
  const added = next.sans.filter((name) => !old.sans.includes(name));
  const gone = old.sans.filter((name) => !next.sans.includes(name));
  const names = [...added.map((name) => `+${hostIn(name)}`), ...gone.map((name) => `-${hostIn(name)}`)];

  const words: string[] = [];
  if (old.subject !== next.subject) words.push(`${old.subject} → ${next.subject}`);
  if (names.length) words.push(`names ${names.join(' ')}`);
  if (old.issuer !== next.issuer) words.push(`issued by ${next.issuer}, previously by ${old.issuer}`);
  // compare days only: the certificates of the nodes are issued one after another
  if (day(old.notAfter) !== day(next.notAfter))
    words.push(`valid to ${validity(next, at)}, previously to ${validity(old, at)}`);
  if (words.length) return words.join('; ');
  return next.notBefore < old.notBefore
    ? 'a certificate that was issued earlier'
    : 'renewed, with a new key or serial number';
}

const validity = ({ notAfter }: CertificateFacts, at: number): string =>
  `${day(notAfter)} (${daysInWords(notAfter, at)})`;

function daysInWords(notAfter: number, at: number): string {
  const left = count(Math.abs(daysLeft(notAfter, at)), 'day');
  return notAfter > at ? left : `expired ${left} ago`;
}
