import { type ApiClient, isMissing, isSuccess, messageOf, reasonOf } from '../clients/api-client.ts';
import { deleteObject, patchObject, pendingIfSilent, readObject, rejection, retryFor } from '../clients/api-retry.ts';
import { podsOn, watchObjects } from '../clients/api-watch.ts';
import { fullName, nameOf } from '../kubernetes/manifest.ts';
import { conditionOf, controllerOf } from '../kubernetes/objects.ts';
import { nodePath } from '../render/cluster/object.ts';
import { mapConcurrent } from '../util/concurrency.ts';
import { BootstrapError } from '../util/errors.ts';
import { below, type JsonMap, listAt, textAt } from '../util/json.ts';
import { didYouMean, secondsText } from '../util/text.ts';
import { type CheckResult, waitFor } from '../util/wait.ts';

/** Marks a node that was cordoned temporarily: a later run uncordons it. */
const FOR_A_WHILE = 'bootstrap/cordoned-for-a-while';

export interface DrainOptions {
  readonly signal: AbortSignal;
  /** The timeout for PodDisruptionBudgets and terminating pods. */
  readonly seconds: number;
  /** Also evicts pods without a controller and pods that lose data in an emptyDir. PodDisruptionBudgets are always respected. */
  readonly force?: boolean;
  /** Called with the losses of each such pod before it is evicted. */
  readonly onOverride?: (losses: readonly string[]) => void;
  /** Called whenever the list of pending pods changes. */
  readonly onPending?: (pending: readonly string[]) => void;
  /** The node is only drained temporarily: `uncordonNode` uncordons it, unless another user had cordoned it. */
  readonly forAWhile?: boolean;
  /** Milliseconds between two checks; default 2000. */
  readonly pauseMs?: number;
}

/**
 * Cordons a node and evicts its pods, like `kubectl drain --ignore-daemonsets`. Static pods, DaemonSet pods and finished pods are
 * kept. A missing Node object counts as drained.
 * @returns `namespace/name` of pods that may still run, because the node's kubelet is unreachable. They are deleted with the Node
 *   object, and count as not ready for PodDisruptionBudgets
 * @throws BootstrapError `refused` before any change for pods that need `force`, or if a PodDisruptionBudget blocks the eviction
 *   until the timeout; `failed` if it is interrupted, a pod does not terminate or the kube-apiserver returns an error
 */
export async function drainNode(
  api: ApiClient,
  node: string,
  { signal, seconds, force = false, forAWhile = false, onOverride, onPending, pauseMs = 2000 }: DrainOptions,
): Promise<readonly string[]> {
  const told = new Set<string>();
  let unended: readonly string[] = [];
  let isBlocked = false;
  let first: ReadonlySet<string> | undefined;
  /** @throws BootstrapError `refused` for pods that need `force` */
  const podsToEvict = async (): Promise<readonly JsonMap[]> => {
    const pods = await evictablePods(api, node, signal);
    const losses = pods.filter((pod) => !isEnding(pod)).flatMap(lossOf);
    if (!force) rejectLosses(node, losses);
    const news = losses.filter((loss) => !told.has(loss));
    for (const loss of news) told.add(loss);
    if (news.length) onOverride?.(news);
    return pods;
  };
  const look = async (): Promise<CheckResult> => {
    const object = await readObject(api, nodePath(node.toLowerCase()), `the node ${node}`, retryFor(30, signal));
    if (!object) return { kind: 'good' };
    if (below(object, 'spec', 'unschedulable') !== true) {
      await podsToEvict(); // fails before the node is cordoned
      const mark = { metadata: { annotations: { [FOR_A_WHILE]: 'true' } } };
      await patchNode(api, node, 'cordon', { ...(forAWhile && mark), spec: { unschedulable: true } }, signal);
    }
    const all = await podsToEvict();
    first ??= new Set(all.map(uidOf));
    const isDue = (pod: JsonMap) => first?.has(uidOf(pod)) || !toleratesCordon(pod);
    const pods = all.filter(isDue);
    const isHeardOf = !isSilent(object);
    const kept = (await mapConcurrent(pods, (pod) => evict(api, pod, signal))).flatMap((one) => one ?? []);
    unended = isHeardOf ? [] : kept.map(({ pod }) => pod);
    isBlocked = kept.some(({ byBudget }) => byBudget);
    if (!isHeardOf || !kept.length) return { kind: 'good' };
    const isOver = kept.some(({ forGood }) => forGood);
    return { kind: isOver ? 'failed' : 'pending', pending: kept.map(({ pod, why }) => `pod ${pod} ${why}`) };
  };

  const began = performance.now();
  const options = { seconds, pauseMs, signal, onPending, watch: watchObjects(api, [podsOn(node)]) };
  const pending = await waitFor(() => look().catch(pendingIfSilent), options);
  if (pending.length) {
    const text = `${node} is not drained after ${secondsText((performance.now() - began) / 1000)}: ${pending.join('; ')}`;
    throw new BootstrapError(isBlocked ? 'refused' : 'failed', text, {
      hint: `it stays cordoned until \`bootstrap nodes uncordon ${node}\`; run the same command again to resume`,
    });
  }
  return unended;
}

/**
 * Deletes a Node object and its Lease; missing ones are ignored. A kubelet that still runs registers the node again.
 * @throws BootstrapError `failed` if the kube-apiserver rejects it
 */
export async function removeNodeObject(api: ApiClient, node: string, signal?: AbortSignal): Promise<void> {
  const name = node.toLowerCase();
  for (const path of [nodePath(name), `/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases/${name}`])
    await deleteObject(api, path, `the node ${node}`, retryFor(30, signal));
}

async function evictablePods(api: ApiClient, node: string, signal: AbortSignal): Promise<readonly JsonMap[]> {
  const query = { fieldSelector: `spec.nodeName=${node.toLowerCase()}` };
  return (await api.list('/api/v1/pods', { query, signal })).filter(isEvictable);
}

/**
 * Checks what would prevent a drain, without evicting or cordoning.
 * @returns what only `force` would evict, and what PodDisruptionBudgets block
 */
export async function drainObstacles(
  api: ApiClient,
  node: string,
  signal: AbortSignal,
): Promise<{ readonly losses: readonly string[]; readonly held: readonly string[] }> {
  const pods = (await evictablePods(api, node, signal)).filter((pod) => !isEnding(pod));
  const kept = await mapConcurrent(pods, (pod) => evict(api, pod, signal, true));
  return {
    losses: pods.flatMap(lossOf),
    held: kept.flatMap((one) => (one?.byBudget ? [`pod ${one.pod} ${one.why}`] : [])),
  };
}

/** Nodes that an earlier run has drained temporarily and that are still cordoned. */
export async function nodesToUncordon(api: ApiClient, signal: AbortSignal): Promise<ReadonlySet<string>> {
  const nodes = (await api.list('/api/v1/nodes', { signal })).filter(
    (node) =>
      below(node, 'metadata', 'annotations', FOR_A_WHILE) !== undefined &&
      below(node, 'spec', 'unschedulable') === true,
  );
  return new Set(nodes.map(nameOf));
}

/**
 * Uncordons a node that was drained temporarily.
 * @param always also uncordons a node that a user has cordoned
 * @returns whether new pods can run on the node now
 */
export async function uncordonNode(
  api: ApiClient,
  node: string,
  signal: AbortSignal,
  always = false,
): Promise<boolean> {
  const path = nodePath(node.toLowerCase());
  const object = await readObject(api, path, `the node ${node}`, retryFor(30, signal));
  if (!always && below(object, 'metadata', 'annotations', FOR_A_WHILE) === undefined)
    return below(object, 'spec', 'unschedulable') !== true;
  const body = { metadata: { annotations: { [FOR_A_WHILE]: null } }, spec: { unschedulable: null } };
  await patchNode(api, node, 'uncordon', body, signal);
  return true;
}

/** @throws BootstrapError `usage` if the cluster has no node with this name */
export async function requireNode(api: ApiClient, node: string, signal: AbortSignal): Promise<void> {
  const names = (await api.list('/api/v1/nodes', { signal })).map(nameOf);
  if (names.includes(node.toLowerCase())) return;
  const hint = didYouMean(node, names) ?? '`bootstrap nodes list` shows all nodes';
  throw new BootstrapError('usage', `node ${JSON.stringify(node)} does not exist`, { hint });
}

async function patchNode(api: ApiClient, node: string, what: string, body: JsonMap, signal?: AbortSignal) {
  const answer = await patchObject(api, nodePath(node.toLowerCase()), body, retryFor(30, signal));
  if (!isSuccess(answer) && !isMissing(answer)) throw rejection(answer, `${what} the node ${node}`);
}

/** The kubelet sends no heartbeats (node_lifecycle_controller.go), so terminated pods are not reported. */
const isSilent = (node: JsonMap): boolean => textAt(conditionOf(node, 'Ready'), 'status') === 'Unknown';

function isEvictable(pod: JsonMap): boolean {
  const isMirror = below(pod, 'metadata', 'annotations', 'kubernetes.io/config.mirror') !== undefined;
  const isFinished = ['Succeeded', 'Failed'].includes(textAt(pod, 'status', 'phase'));
  return !isMirror && !isFinished && textAt(controllerOf(pod), 'kind') !== 'DaemonSet';
}

const uidOf = (pod: JsonMap): string => textAt(pod, 'metadata', 'uid');

/** Such a pod may be replaced by another one on the cordoned node, which would be evicted again and again. */
function toleratesCordon(pod: JsonMap): boolean {
  const keys = listAt(pod, 'spec', 'tolerations').map((each) => textAt(each, 'key'));
  return keys.some((key) => key === '' || key === 'node.kubernetes.io/unschedulable');
}

const isEnding = (pod: JsonMap): boolean => below(pod, 'metadata', 'deletionTimestamp') !== undefined;

/** What is lost if the pod is evicted. Each entry starts with the pod's name. */
function lossOf(pod: JsonMap): readonly string[] {
  const volumes = listAt(pod, 'spec', 'volumes')
    .filter((volume) => below(volume, 'emptyDir') !== undefined)
    .map((volume) => textAt(volume, 'name'));
  return [
    ...(controllerOf(pod) === undefined ? [`${fullName(pod)} has no controller that would re-create it`] : []),
    ...(volumes.length ? [`${fullName(pod)} loses its data in ${volumes.join(', ')} (emptyDir)`] : []),
  ];
}

function rejectLosses(node: string, losses: readonly string[]): void {
  if (!losses.length) return;
  const message = [`draining ${node} would lose pods or data:`, ...losses.map((loss) => `  ${loss}`)].join('\n');
  throw new BootstrapError('refused', message, { hint: 'move them first, or accept this with --force' });
}

/**
 * Requests the eviction of a pod once, unless it is terminating (k8s.io/kubernetes/pkg/registry/core/pod/storage/eviction.go).
 * @param isTrial dry run
 * @returns why the pod still exists, as text that follows its name; undefined if it does not
 */
async function evict(api: ApiClient, pod: JsonMap, signal: AbortSignal, isTrial = false) {
  // `forGood`: retrying does not help
  const kept = { pod: fullName(pod), why: 'has not terminated yet', byBudget: false, forGood: false };
  if (isEnding(pod)) return kept;
  const [namespace, name] = [textAt(pod, 'metadata', 'namespace'), nameOf(pod)];
  const path = `/api/v1/namespaces/${encodeURIComponent(namespace)}/pods/${encodeURIComponent(name)}/eviction`;
  const body = {
    apiVersion: 'policy/v1',
    kind: 'Eviction',
    metadata: { name, namespace },
    // a StatefulSet may have re-created a pod with this name on another node
    deleteOptions: { preconditions: { uid: textAt(pod, 'metadata', 'uid') }, ...(isTrial && { dryRun: ['All'] }) },
  };
  const answer = await api.request('POST', path, { body, signal });
  if (isMissing(answer)) return undefined;
  if (isSuccess(answer)) {
    // for a pod with two budgets, the API returns 201 and a Status with `Failure`
    if (textAt(answer.body, 'status') !== 'Failure') return kept;
    return { ...kept, why: `cannot be evicted: ${messageOf(answer)}`, byBudget: true, forGood: true };
  }
  const causes = listAt(answer.body, 'details', 'causes');
  const budget = causes.find((cause) => textAt(cause, 'reason') === 'DisruptionBudget');
  if (budget) {
    const owner = `PodDisruptionBudget ${namespace}/$1`;
    const said = textAt(budget, 'message').replace(/^The disruption budget (\S+)/, owner);
    return { ...kept, why: `must not be evicted: ${said}`, byBudget: true };
  }
  const isPassing =
    [409, 429].includes(answer.status) ||
    answer.status >= 500 ||
    causes.some((cause) => textAt(cause, 'reason') === 'NamespaceTerminating');
  return { ...kept, why: `cannot be evicted (${reasonOf(answer)}): ${messageOf(answer)}`, forGood: !isPassing };
}
