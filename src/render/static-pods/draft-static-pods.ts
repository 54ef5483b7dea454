import type { NodeFile, StaticPodSource } from '../../config/cluster.ts';
import { asBoolean, asText, at, setAt, type Tree, toJson } from '../../config/tree.ts';
import { warningFrom, withHint } from '../../kubernetes/problem.ts';
import { type Diagnostic, errorAt, warningAt } from '../../util/errors.ts';
import type { JsonMap } from '../../util/json.ts';
import { asUnsafe } from '../../util/unsafe-setting.ts';
import { asWarnings, inSettings, type NodeInput } from '../context.ts';
import { inputsDigest, stampPod, withSortedKeys } from '../manifests/stamp.ts';
import { hasApi, isWithin, normalPath } from '../view/common.ts';
import { checkPod } from './check-pod.ts';
import { checkBalancerNames, checkPodNames } from './pod-conflicts.ts';
import { type ReadPods, readPods, readPodTrees } from './read-pods.ts';
import { ignoresGates } from './rules/values.ts';
import { type DraftStaticPod, podNameOf, type StaticPod, type Via } from './static-pod.ts';
import { validatePod } from './validate-pod.ts';

/** Reads and checks the pods of `spec.staticPods` for one node, as a part of its draft (`draft-node.ts`). */

/** All nodes share the same source objects, so each is only parsed once. */
const cache = new WeakMap<StaticPodSource, ReadPods>();

/**
 * The user's pods of one node, and their errors. Stopped pods are checked too, because starting them only moves their file.
 * @param rendered paths of bootstrap's own files
 * @param balancers names of the node's load-balancer pods
 */
export function draftStaticPods(input: NodeInput, rendered: readonly string[], balancers: readonly string[]) {
  const { cluster, node } = input;
  const read = node.staticPods.map(({ source, isStopped }) => ({
    ...readCached(source),
    placement: { via: source.via, isStopped, isSecret: source.encrypted !== undefined },
  }));
  const pods = read.flatMap(({ pods: found, placement }) => found.map((pod) => ({ pod, ...placement })));
  if (!read.length) return { value: pods, diagnostics: [] };

  const where = { node: node.name, minor: cluster.version.minor, standsAlone: !hasApi(cluster) };
  // pods by URL, and pods on workers, are checked on the node itself
  const isCheckedByMirror = (via: Via) => node.role === 'control-plane' && via === 'file';
  const validated = pods.map((placed) => ({ placed, found: validateCached(placed.pod, where.minor) }));
  // A pod with invalid values harms only itself, and the cluster must stay manageable. So these errors are only warnings for a
  // stopped pod, and, below, for commands that keep the installed pods or settings.
  const valueProblems = validated.flatMap(({ placed, found }) => (placed.isStopped ? asWarnings(found) : found));
  const tolerableProblems = [...valueProblems, ...checkBalancerNames(node, balancers, pods)];
  const diagnostics = [
    ...read.flatMap((one) => one.diagnostics),
    ...pods.flatMap(({ pod, via }) => checkPod(pod, { ...where, via, byMirror: isCheckedByMirror(via) })),
    ...pods.flatMap(({ pod }) => checkFileMounts(pod, rendered)),
    ...pods.flatMap(({ pod, isStopped }) => (isStopped ? [] : checkHostUsers(input, pod))),
    ...checkPodNames(node, pods),
    ...(input.keepsPods ? asWarnings(tolerableProblems) : inSettings(input, tolerableProblems)),
  ];
  const value = validated.map(({ placed, found }) => ({
    ...placed,
    isInvalid: found.some(({ severity }) => severity === 'error'),
  }));
  return { value, diagnostics };
}

/** The last result of `validatePod` for each pod, because thousands of nodes can have the same pod. */
const validations = new WeakMap<StaticPod, { readonly minor: number; readonly found: readonly Diagnostic[] }>();

function validateCached(pod: StaticPod, minor: number): readonly Diagnostic[] {
  const known = validations.get(pod);
  const found = known?.minor === minor ? known.found : validatePod(pod.tree, minor);
  validations.set(pod, { minor, found });
  return found;
}

/**
 * Files that restart a pod when they change, because it may only read them at startup: the user's files that it mounts. Rendered files
 * do not, because certificates must be renewed without restarts.
 */
function startFilesOf(pod: StaticPod, files: readonly NodeFile[]): ReadonlySet<string> {
  const mounts = mountsOf(pod);
  const mounted = files.filter(({ path }) => mounts.some((mount) => isWithin(path, mount.path)));
  return new Set(mounted.map(({ path }) => path));
}

/** If a file is mounted directly and then replaced, the container keeps seeing the old one. */
function checkFileMounts(pod: StaticPod, rendered: readonly string[]): readonly Diagnostic[] {
  const problem = (path: string) =>
    withHint(
      `the container will not see a new ${path}, because only this file is mounted`,
      'mount its directory instead',
    );
  return mountsOf(pod)
    .filter(({ path }) => rendered.includes(path))
    .map(({ path, at }) => warningFrom(at, problem(path)));
}

function mountsOf({ hostPaths }: StaticPod): StaticPod['hostPaths'] {
  return hostPaths.map((mount) => ({ ...mount, path: normalPath(mount.path) }));
}

/** The pods of an entry of `spec.staticPods` that was checked before. */
export function podsOfSource(source: StaticPodSource): readonly StaticPod[] {
  return readCached(source).pods;
}

function readCached(source: StaticPodSource): ReadPods {
  const known = cache.get(source) ?? readSource(source);
  cache.set(source, known);
  return known;
}

function readSource({ from, name, encrypted }: StaticPodSource): ReadPods {
  // the source is encrypted and has not been decrypted, so its pods are unknown
  if (encrypted?.state === 'locked') return { pods: [], diagnostics: [] };
  const read = from.kind === 'file' ? readPods(from) : readPodTrees([from.tree]);
  if (!name) return read;

  const [pod, second] = read.pods;
  if (second) {
    const problem = `${read.pods.length} pods are in this file, so "name" would give all of them the same name`;
    return {
      pods: read.pods,
      diagnostics: [...read.diagnostics, errorAt(name, problem, 'use an entry for each pod, or remove "name"')],
    };
  }
  return { pods: pod ? [renamed(pod, name)] : [], diagnostics: read.diagnostics };
}

function renamed(pod: StaticPod, name: Tree): StaticPod {
  const tree = setAt(pod.tree, ['metadata', 'name'], name);
  return { ...pod, name: asText(name) ?? pod.name, tree, manifest: toJson(tree) as JsonMap };
}

/**
 * The pods of the user with their digests.
 * @param files the user's files for that node
 */
export function stampStaticPods(pods: readonly DraftStaticPod[], files: readonly NodeFile[]) {
  return pods.map((placed) => {
    const { namespace, name, manifest } = placed.pod;
    const starts = startFilesOf(placed.pod, files);
    return {
      ...placed,
      podName: podNameOf(namespace, name),
      /** The files that restart it when they change. */
      starts,
      /** The manifest with its digests: the same if the pod is stopped, and for file and URL. */
      data: stampPod(manifest, inputsDigest(starts, files), withSortedKeys),
    };
  });
}

const HOST_NETWORK_GATE = 'UserNamespacesHostNetworkSupport';

/** pkg/apis/core/validation/validation.go, validateHostUsers. `validatePod` has this rule for the versions without the gate. */
function checkHostUsers(
  { cluster, node, catalogue }: NodeInput,
  { tree, namespace, name }: StaticPod,
): readonly Diagnostic[] {
  const hostUsers = at(tree, ['spec', 'hostUsers']);
  if (!hostUsers || asBoolean(hostUsers) || !asBoolean(at(tree, ['spec', 'hostNetwork']))) return [];

  // no warning if `validatePod` reports this, if the user's settings mention the gate, or if the gate is on by default
  const isMentioned = JSON.stringify([node.kubelet, node.patches]).includes(HOST_NETWORK_GATE);
  if (ignoresGates(cluster.version.minor) || isMentioned || catalogue.isGateOn('kubelet', HOST_NETWORK_GATE, new Map()))
    return [];
  const hint = `remove one of them, or set ${HOST_NETWORK_GATE}: true in spec.kubelet.config.featureGates`;
  return [
    asUnsafe(
      'host-users',
      `${namespace}/${name}`,
      warningAt(hostUsers, 'the kubelet rejects hostUsers: false together with hostNetwork', hint),
    ),
  ];
}
