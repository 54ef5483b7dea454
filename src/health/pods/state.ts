/**
 * Compares the user's static pods in the cluster file with what `observe.ts` has read. The result is a row for each pod, and its
 * problems.
 *
 * A pod's *source* is where the kubelet gets its manifest from: a file, or the URL of `bootstrap serve`. `SourceState`, near the
 * end of this file, explains its states. An *instance* is one sandbox of a pod in the container runtime.
 */

import type { RuntimePod } from '../../machines/runtime-pods.ts';
import { MANIFESTS, POD_SERVER_CA, STOPPED_PODS } from '../../render/layout.ts';
import { manifestFile, nameOnNode, podNameOf, podOfFile, stoppedFile } from '../../render/static-pods/static-pod.ts';
import { onNode, suggest } from '../../util/advice.ts';
import { groupByKey, listed, oneLine } from '../../util/text.ts';
import type { ClusterProblem } from '../causes/problem.ts';
import { isReached, type ManifestSeen, type NodeState, type ReachedNode } from '../state/node-state.ts';
import {
  type Compared,
  comparePod,
  mirrorOf,
  type PodsOnNode,
  problem,
  type Source,
  type UnplacedProblem,
} from './compare-pod.ts';
import { digestIn, manifestPod, withoutNodeSuffix } from './manifest.ts';
import type { MirrorPod } from './mirror-pod.ts';
import { type DeclaredPod, fileDigestsOn, type MirrorsSeen, type ObservedPods, runOf } from './observe.ts';
import { instancesOf, type PodVerdict } from './verdict.ts';

export interface DesiredPods {
  readonly declared: readonly DeclaredPod[];
  /** Node → path → pod of every manifest that the node should have, including those of the control plane. */
  readonly manifests: ReadonlyMap<string, ReadonlyMap<string, string>>;
}

/**
 * Compares the user's pods in the cluster file, the manifests of the nodes, the running containers and the mirror pods.
 * Pure; anything may be missing in what was observed.
 */
export function comparePods(wanted: DesiredPods, seen: ObservedPods): PodComparison {
  const found = seen.nodes.flatMap((state) => {
    const declared = wanted.declared.filter(({ node }) => node === state.node);
    const pods = isReached(state)
      ? compareReached(declared, wanted.manifests.get(state.node) ?? new Map(), { ...seen, ...state })
      : compareUnreachable(declared, state, seen.mirrors);
    return pods.map((pod) => ({ ...pod, node: state.node }));
  });

  const rows = found.flatMap(({ row }) => row ?? []);
  return {
    rows,
    problems: found.flatMap(({ node, pod, problems }) => problems.map((each) => ({ ...each, node, component: pod }))),
    notes: [
      ...(rows.length ? notesOnUnknown(seen) : []),
      ...seen.nodes
        .filter(({ contact }) => contact.kind === 'reached' && contact.facts.transaction !== undefined)
        .map(({ node }) => `${node}: a revision is being installed, or is not confirmed yet`),
    ],
  };
}

function notesOnUnknown({ nodes, mirrors }: ObservedPods): readonly string[] {
  const withoutCrictl = nodes.filter((node) => isReached(node) && node.runtime?.source !== 'crictl');
  const howKnown = ({ runtime }: NodeState) =>
    runtime?.source === 'cgroup' ? 'known by their cgroups only' : 'unknown';
  const known = groupByKey(withoutCrictl.map((state) => [howKnown(state), state.node]));
  const why = withoutCrictl.flatMap(({ runtime }) => runtime?.problem ?? [])[0];
  const reason = why === undefined ? 'crictl is not installed' : `crictl reports "${why}"`;

  return [
    ...[...known].map(([how, names]) => `running pods of ${listed(names)} are ${how}: ${reason}`),
    ...(mirrors.kind === 'silent' ? [`mirror pods are unknown: ${mirrors.why}`] : []),
  ];
}

function compareUnreachable(
  declared: readonly DeclaredPod[],
  seen: NodeState,
  mirrors: MirrorsSeen,
): readonly Compared[] {
  const { node, contact } = seen;
  const { why, hint = 'its pods continue to run; try again later' } =
    contact.kind === 'unreachable' ? contact : { why: 'only the API was queried', hint: undefined };
  const failure = problem('unreachable', `cannot connect: ${oneLine(why)}`, hint);

  const pods = declared.map((each): Compared => {
    const { podName: pod, file } = each;
    const run = runOf(pod, seen);
    const mirror = mirrorOf(pod, run, node, mirrors);
    return { row: { node, pod, declared: each, source: 'unknown', path: file?.path, run, mirror }, pod, problems: [] };
  });
  return [{ pod: undefined, problems: [failure] }, ...pods];
}

const applyCommand = (node: string) => suggest(`bootstrap apply --node ${node}`);
const notApplied = (message: string, node: string): UnplacedProblem =>
  problem('not-applied', message, applyCommand(node));

function compareDeclaredPod(declared: DeclaredPod, seen: PodsOnNode): Compared {
  const { podName, via } = declared;
  const source = via === 'http' ? sourceByUrl(declared, seen) : sourceByFile(declared, seen);
  const instances = instancesOf(seen.runtime, nameOnNode(podName, seen.node));
  const runsFromDeclaredSource = instances.some(
    ({ configSource }) => configSource === undefined || configSource === via,
  );
  const files = seen.manifests.filter(({ pod }) => pod === podName);
  const containers = files[0]?.containers.length ? files[0].containers : manifestPod(declared.manifest).containers;
  // Only instances from the declared source (file or URL) are judged. If there is none, an instance from the other one counts.
  const run = runOf(podName, seen, { digest: source.digest, containers }, runsFromDeclaredSource ? via : undefined);

  const path = source.state === 'by URL' ? undefined : (files[0]?.path ?? declared.file?.path);
  const problems = [
    ...sourceProblem(declared, source, seen.node),
    ...secondSourceProblems(declared, files, instances, seen),
  ];
  return comparePod({ pod: podName, declared, source, path, run, problems }, seen);
}

/**
 * Reports a pod that the kubelet gets twice: also from an unmanaged file, or from both a file and the URL.
 * @param files all manifests on the node that declare this pod
 */
function secondSourceProblems(
  declared: DeclaredPod,
  files: readonly ManifestSeen[],
  instances: readonly RuntimePod[],
  seen: PodsOnNode,
): readonly UnplacedProblem[] {
  const unmanaged = files
    .map(({ path }) => path)
    .filter((path) => path !== declared.file?.path && fileDigestsOn(seen, path).applied === undefined);
  const hasSeveralSources = files.length > 1 || declared.via === 'http';
  if (hasSeveralSources && unmanaged.length) return unmanaged.map((path) => duplicateFileProblem(path, seen.node));

  const sources = new Set(instances.filter(({ ready }) => ready).map(({ configSource }) => configSource));
  if (!sources.has('file') || !sources.has('http')) return [];
  return [problem('two-sources', 'runs twice, from a file and from the URL', applyCommand(seen.node))];
}

/**
 * Compares the pod's file on the node with the desired one and with that of the last revision. A stopped pod has its manifest in
 * a separate folder (`stoppedFile`), which the kubelet does not read.
 */
function sourceByFile(pod: DeclaredPod, seen: ReachedNode): Source {
  const activePath = manifestFile(pod);
  const isActive = fileDigestsOn(seen, activePath).there !== undefined;
  const digest = seen.manifests.find(({ path }) => path === activePath)?.digest;
  // The pod should be stopped, but its manifest is in the kubelet's directory. Either a user has put it there (`edited`), or the
  // stop is not applied yet (`left`).
  if (pod.isStopped && isActive)
    return { state: fileDigestsOn(seen, activePath).applied === undefined ? 'edited' : 'left', isGiven: true, digest };

  const { there: actualSha, applied: appliedSha } = fileDigestsOn(seen, pod.file?.path ?? activePath);
  const given = { isGiven: isActive, digest };
  if (actualSha === undefined) {
    // The pod should run, but the last revision has stopped it.
    if (!pod.isStopped && fileDigestsOn(seen, stoppedFile(pod)).applied !== undefined)
      return { state: 'stopped', ...given };
    return { state: appliedSha === undefined ? 'not applied' : 'missing', ...given };
  }
  if (actualSha === pod.file?.sha256) return { state: pod.isStopped ? 'stopped' : 'in place', ...given };
  return { state: actualSha === appliedSha ? 'older' : 'edited', ...given };
}

function sourceByUrl(pod: DeclaredPod, seen: PodsOnNode): Source {
  const digest = seen.published?.get(seen.node)?.get(pod.podName);
  const isServed = digest !== undefined && pollsPodServer(seen);
  if (pod.isStopped) return isServed ? { state: 'left', isGiven: true, digest } : { state: 'stopped', isGiven: false };

  const file = manifestFile(pod);
  // The last revision still delivers this pod as a file: the switch to the URL is not applied yet.
  if (fileDigestsOn(seen, file).applied !== undefined)
    return { state: 'older', isGiven: true, digest: seen.manifests.find(({ path }) => path === file)?.digest };
  if (!isServed) return { state: 'not applied', isGiven: false };
  return { state: digest === pod.digest ? 'by URL' : 'older', isGiven: true, digest };
}

/** Whether the kubelet gets pods from `bootstrap serve`. Only then does the node have the CA of that server. */
function pollsPodServer({ contact }: ReachedNode): boolean {
  return contact.facts.index.some(({ path }) => path.startsWith(`${POD_SERVER_CA}/`));
}

function sourceProblem({ isStopped }: DeclaredPod, { state }: Source, node: string): readonly UnplacedProblem[] {
  if (state === 'not applied') return [notApplied('is declared, but not applied yet', node)];
  if (state === 'older') return [notApplied('has an older manifest; the current one is not applied yet', node)];
  if (state === 'left' || (state === 'stopped' && !isStopped)) {
    const change = isStopped ? 'stopped' : 'started';
    return [notApplied(`is ${change} in the cluster file, but that is not applied yet`, node)];
  }

  if (state !== 'edited' && state !== 'missing') return [];
  const message = `its file on the node was ${state === 'edited' ? 'changed' : 'removed'} manually`;
  return [problem('edited', message, `${applyCommand(node)} restores it; to keep the change, edit the cluster file`)];
}

const duplicateFileProblem = (path: string, node: string): UnplacedProblem =>
  problem('two-sources', `another file declares it too: ${path}`, `remove it ${onNode(node)}`);

/** The declared pods of a node, followed by pods and manifests there that the cluster file does not declare. */
function compareReached(
  declared: readonly DeclaredPod[],
  wanted: ReadonlyMap<string, string>,
  seen: PodsOnNode,
): readonly Compared[] {
  const declaredNames = new Set(declared.map(({ podName }) => podName));
  const knownPaths = new Set([...wanted.keys(), ...declared.map(manifestFile)]);
  const listedPods = new Set([...declaredNames, ...wanted.values()]);
  const files = seen.manifests.filter(
    ({ path, pod }) => !knownPaths.has(path) && !(pod !== undefined && declaredNames.has(pod)),
  );
  const strays = files.map((file) => {
    // of several files with the same pod, the kubelet uses the last one
    const isLast = files.findLast(({ pod }) => pod === file.pod) === file;
    const isDuplicate = file.pod !== undefined && (listedPods.has(file.pod) || !isLast);
    if (isDuplicate) return { pod: file.pod, problems: [duplicateFileProblem(file.path, seen.node)] };
    return compareUndeclaredFile(file, seen);
  });
  for (const { pod } of files) if (pod !== undefined) listedPods.add(pod);

  const stopped = compareUndeclaredStopped(seen, listedPods);
  const withoutFile = compareRunningWithoutFile(seen, listedPods);
  return [...declared.map((pod) => compareDeclaredPod(pod, seen)), ...strays, ...stopped, ...withoutFile];
}

const removalNotApplied = (node: string): UnplacedProblem =>
  notApplied('is no longer in the cluster file, but that is not applied yet', node);

function compareUndeclaredFile({ path, pod, digest, containers }: ManifestSeen, seen: PodsOnNode): Compared {
  const { node } = seen;
  if (pod === undefined) {
    const message = `${path} is not a valid pod; the kubelet tries to run every file in ${MANIFESTS}`;
    return { pod, problems: [problem('undeclared', message, `remove it ${onNode(node)}`)] };
  }

  const wasApplied = fileDigestsOn(seen, path).applied !== undefined;
  const message = `is not in the cluster file: unmanaged file ${path}`;
  const hint = `remove it ${onNode(node)}; to keep the pod, run ${suggest('bootstrap pods add')} with its manifest first`;
  const source: Source = { state: wasApplied ? 'left' : 'stray', isGiven: true, digest };
  const problems = [wasApplied ? removalNotApplied(node) : problem('undeclared', message, hint)];
  return comparePod({ pod, source, path, run: runOf(pod, seen, { digest, containers }), problems }, seen);
}

/** @param listedPods the pods that are listed already; those found here are added */
function compareUndeclaredStopped(seen: PodsOnNode, listedPods: Set<string>): readonly Compared[] {
  const found: Compared[] = [];
  for (const { path } of seen.contact.facts.index) {
    if (!path.startsWith(`${STOPPED_PODS}/`) || !fileDigestsOn(seen, path).there) continue;
    const pod = podOfFile(path);
    if (listedPods.has(pod)) continue;

    listedPods.add(pod);
    const source: Source = { state: 'left', isGiven: false };
    found.push(
      comparePod({ pod, source, path, run: runOf(pod, seen), problems: [removalNotApplied(seen.node)] }, seen),
    );
  }
  return found;
}

/** @param listedPods the pods that are listed already; those found here are added */
function compareRunningWithoutFile(seen: PodsOnNode, listedPods: Set<string>): readonly Compared[] {
  const running = (seen.runtime?.pods ?? []).filter((pod) => isStatic(pod) && pod.ready);
  const found: Compared[] = [];
  for (const instance of running) {
    const pod = withoutNodeSuffix(podNameOf(instance.namespace, instance.name), seen.node);
    if (pod === undefined || listedPods.has(pod)) continue;

    listedPods.add(pod);
    found.push(compareUndeclaredInstance(pod, instance, seen));
  }
  return found;
}

function compareUndeclaredInstance(pod: string, { configSource, annotations }: RuntimePod, seen: PodsOnNode): Compared {
  const { node } = seen;
  const digest = digestIn(annotations);
  const run = runOf(pod, seen, { digest, containers: [] });
  if (configSource !== 'http')
    return comparePod({ pod, source: { state: 'missing', isGiven: false }, run, problems: [] }, seen);

  const isServed = seen.published?.get(node)?.has(pod) === true && pollsPodServer(seen);
  const message = 'runs from a URL, but is not in the cluster file';
  const hint = `check staticPodURL of the kubelet ${onNode(node)}, and what that server returns`;
  const problems = [isServed ? removalNotApplied(node) : problem('undeclared', message, hint)];
  const source: Source = { state: isServed ? 'left' : 'stray', isGiven: true, digest };
  return comparePod({ pod, source, run, problems }, seen);
}

/** The UID of a static pod is a hash of its manifest; UIDs of the API contain dashes. */
function isStatic({ configSource, uid }: RuntimePod): boolean {
  return configSource === undefined ? /^[0-9a-f]{32}$/.test(uid) : configSource !== 'api';
}

/** The state of the user's pods, and the differences from the cluster file. */
export interface PodComparison {
  /** Sorted by node; declared pods come first. */
  readonly rows: readonly PodRow[];
  /** In the order of the rows; problems of a node come before those of its pods. */
  readonly problems: readonly PodProblem[];
  /** What could not be checked, but is not a problem. */
  readonly notes: readonly string[];
}

export interface PodRow {
  readonly node: string;
  /** `default/static-web`; in kube-system only the name. */
  readonly pod: string;
  /** Undefined if the cluster file does not declare it. */
  readonly declared: DeclaredPod | undefined;
  readonly source: SourceState;
  /** Its file on the node, if there is or should be one. */
  readonly path: string | undefined;
  readonly run: PodVerdict;
  readonly mirror: MirrorState;
}

/** Where the kubelet gets the pod from. */
type SourceState =
  /** As declared in the cluster file. */
  | 'in place'
  | 'by URL'
  /** Stopped, as declared in the cluster file. */
  | 'stopped'
  /** The last applied or published version is older than the cluster file. */
  | 'older'
  /** The pod was removed or stopped in the cluster file, but that was not applied yet. */
  | 'left'
  | 'not applied'
  /** Its file on the node was changed, deleted or restored manually. */
  | 'edited'
  | 'missing'
  /** An unmanaged file, or a pod from another URL. */
  | 'stray'
  | 'unknown';

export type MirrorState =
  /** There is no API, or no mirror pod is expected. */
  | { readonly kind: 'none' }
  | { readonly kind: 'unknown' }
  | { readonly kind: 'missing' }
  /** `stale`: the mirror pod has an older manifest than the running pod. */
  | { readonly kind: 'seen' | 'stale'; readonly pod: MirrorPod };

type PodProblemCode =
  | 'unreachable'
  | 'not-applied'
  | 'edited'
  | 'older'
  | 'not-running'
  | 'not-ready'
  | 'still-running'
  | 'two-sources'
  | 'no-mirror'
  | 'stale-mirror'
  | 'undeclared';

/** `message` follows the name of the pod: `runs an older manifest than the one in its file`. All are equally severe. */
export interface PodProblem extends Omit<ClusterProblem, 'severity'> {
  readonly code: PodProblemCode;
  readonly node: string;
  /** The name of the pod; undefined for a problem of the node. */
  readonly component: string | undefined;
}
