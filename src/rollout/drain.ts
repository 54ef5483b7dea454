import {
  type ApiClient,
  bodyOf,
  isMissing,
  isSuccess,
  listPodsOn,
  messageOf,
  reasonOf,
} from '../clients/api-client.ts';
import {
  deleteObject,
  patchObject,
  pendingIfSilent,
  readObject,
  rejection,
  requestWithRetry,
  retryFor,
} from '../clients/api-retry.ts';
import { podsOn, watchObjects } from '../clients/api-watch.ts';
import { listNodes } from '../health/state/node-objects.ts';
import { hasStoppedReporting } from '../health/state/through-api.ts';
import { fullName, nameOf } from '../kubernetes/api/manifest.ts';
import type { ApiStatus, Node, NodeTaint, Pod } from '../kubernetes/api/objects.ts';
import {
  controllerOf,
  isFinished,
  isMirrorPod,
  isTerminating,
  namespaceOf,
  PATHS,
  uidOf,
} from '../kubernetes/api/objects.ts';
import type { Permit } from '../machines/permit.ts';
import { suggest } from '../util/advice.ts';
import { mapConcurrent } from '../util/concurrency.ts';
import { BootstrapError, replaceHint } from '../util/errors.ts';
import { anyTimedOut, type Pending, pendingLine } from '../util/failed-check.ts';
import type { JsonMap } from '../util/json.ts';
import { didYouMean, listed, secondsText } from '../util/text.ts';
import { type CheckResult, waitFor } from '../util/wait.ts';

/**
 * Cordons, drains, uncordons, taints and deletes Nodes through the API, like `kubectl drain` and its related commands.
 */

/** Marks a node that was cordoned temporarily: a later run uncordons it. */
const TEMPORARY_CORDON = 'bootstrap/cordoned-for-a-while';

const hasTemporaryCordon = (node: Node | undefined): boolean =>
  node?.metadata?.annotations?.[TEMPORARY_CORDON] !== undefined;

/** A drain has cordoned its node, but could not evict all pods. */
export class NotDrained extends BootstrapError {}

export interface DrainOptions {
  readonly permit: Permit;
  /** The timeout for PodDisruptionBudgets and terminating pods. */
  readonly seconds: number;
  /** Also evicts pods without a controller or with data in an emptyDir. PodDisruptionBudgets still apply. */
  readonly force?: boolean;
  /** The node is only drained temporarily: `uncordonNode` uncordons it, unless another user had cordoned it. */
  readonly isTemporaryCordon?: boolean;
  /** Only the Node with this UID is drained: another one with its name counts as drained. */
  readonly uid?: string;
  /** No pod is evicted while a PodDisruptionBudget blocks one. The node is cordoned: operators react to that. */
  readonly awaitsBudgets?: boolean;
  /** Milliseconds between two checks; default 2000. */
  readonly pauseMs?: number;
}

/**
 * Cordons a node and evicts its pods, like `kubectl drain --ignore-daemonsets`. Static pods, DaemonSet pods and
 * finished pods are kept. A missing Node object counts as drained.
 * @returns `namespace/name` of pods that may still run, because the node's kubelet is unreachable. They are deleted
 *   with the Node object, and count as not ready for PodDisruptionBudgets
 * @throws BootstrapError `refused` before any change for pods that need `force`, or if a PodDisruptionBudget blocks the
 *   eviction until the timeout; `failed` if it is interrupted, a pod does not terminate or the kube-apiserver returns
 *   an error
 */
export async function drainNode(
  { signal, waiting, warn }: { readonly signal: AbortSignal } & Record<'waiting' | 'warn', (text: string) => void>,
  api: ApiClient,
  node: string,
  options: DrainOptions,
): Promise<readonly string[]> {
  const onPending = (pending: readonly string[]) =>
    waiting(`draining ${node} (${secondsText(seconds)} at most): ${pending.join('; ')}`);
  const { seconds, force = false, isTemporaryCordon = false, uid, pauseMs = 2000 } = options;

  // `evictOnce` is repeated until the node is empty, and keeps its state in these variables
  const reportedLosses = new Set<string>();
  let podsOfUnreachableKubelet: readonly string[] = [];
  let isBlockedByBudget = false;
  let initialUids: ReadonlySet<string> | undefined;

  /** @throws BootstrapError `refused` for pods that need `force` */
  const podsToEvict = async (): Promise<readonly Pod[]> => {
    const pods = await evictablePods(api, node, signal);
    const losses = lossesOf(pods);
    if (!force) rejectLosses(node, losses);

    for (const loss of losses) {
      if (!reportedLosses.has(loss)) warn(`--force: ${loss}`);
      reportedLosses.add(loss);
    }
    return pods;
  };

  /** @returns the pods that are still there */
  const evictAll = async (nodeObject: Node, evictable: readonly Pod[]) => {
    // budgets are awaited only before the first eviction, which sets `initialUids`, and not if the node's kubelet is down anyway
    const checksBudgets = options.awaitsBudgets && !initialUids && !hasStoppedReporting(nodeObject);
    const blocked = checksBudgets ? await blockedPods(api, evictable.filter(isEvictedFirst), signal) : [];
    if (blocked.length) return blocked;

    // pods that tolerate the cordon are evicted only if they ran at the start, because their replacements may return to
    // this node
    initialUids ??= new Set(evictable.map(uidOf));
    const pods = evictable.filter((pod) => initialUids?.has(uidOf(pod)) || !toleratesCordon(pod));
    const evictions = await mapConcurrent(pods, (pod) => evict(api, pod, signal));
    return evictions.filter((one) => one !== undefined);
  };

  const evictOnce = async (): Promise<CheckResult> => {
    const nodeObject = await readNodeObject(api, node, signal);
    if (!nodeObject || (uid && uidOf(nodeObject) !== uid)) return { kind: 'good' };
    if (!nodeObject.spec?.unschedulable) {
      await podsToEvict(); // only for its check, so that a rejected drain does not cordon the node
      const mark = { metadata: { annotations: { [TEMPORARY_CORDON]: 'true' } } };
      await patchNode(api, node, 'cordon', { ...(isTemporaryCordon && mark), spec: { unschedulable: true } }, signal);
    }

    const stillPresent = await evictAll(nodeObject, await podsToEvict());

    // an unreachable kubelet never confirms that its pods have terminated, so waiting for them is useless
    const isReporting = !hasStoppedReporting(nodeObject);
    podsOfUnreachableKubelet = isReporting ? [] : stillPresent.map(({ pod }) => pod);
    isBlockedByBudget = stillPresent.some(({ byBudget }) => byBudget);
    if (!isReporting || !stillPresent.length) return { kind: 'good' };
    const cannotSucceed = stillPresent.some(({ isPermanent }) => isPermanent);
    return {
      kind: cannotSucceed ? 'failed' : 'pending',
      pending: stillPresent.map(({ pod, why }) => `pod ${pod} ${why}`),
    };
  };

  const began = performance.now();
  const timing = { seconds, pauseMs, signal, onPending, watch: watchObjects(api, [podsOn(node)]) };
  const pending = await waitFor<Pending>(() => evictOnce().catch(pendingIfSilent), timing);
  if (pending.length) {
    const text = `${node} is not drained after ${secondsText((performance.now() - began) / 1000)}: ${pendingLine(pending)}`;
    throw new NotDrained(isBlockedByBudget ? 'refused' : 'failed', text, {
      timedOut: anyTimedOut(pending),
      hint: `it stays cordoned until ${suggest(`bootstrap nodes uncordon ${node}`)} or \`kubectl uncordon\`; run the same command again to resume`,
    });
  }
  return podsOfUnreachableKubelet;
}

/**
 * Deletes a Node object and its Lease; missing ones are ignored. A kubelet that still runs registers the node again.
 * @throws BootstrapError `failed` if the kube-apiserver rejects it
 */
export async function removeNodeObject(api: ApiClient, node: string, signal?: AbortSignal): Promise<void> {
  const name = node.toLowerCase();
  for (const path of [PATHS.nodes.named(name), PATHS.leases.named('kube-node-lease', name)])
    await deleteObject(api, path, `the node ${node}`, retryFor(30, signal));
}

/**
 * Like `removeNodeObject`, unless a new Node has taken the name. The Lease is left to its owner.
 * @throws BootstrapError `failed` if the kube-apiserver rejects it
 */
export async function removeNodeWithUid(api: ApiClient, node: string, uid: string, signal: AbortSignal): Promise<void> {
  const body = { apiVersion: 'v1', kind: 'DeleteOptions', preconditions: { uid } };
  const response = await requestWithRetry(api, 'DELETE', PATHS.nodes.named(node), { body }, retryFor(30, signal));
  const isAnotherNode = response.status === 409;
  if (!isSuccess(response) && !isMissing(response) && !isAnotherNode)
    throw rejection(response, `delete the node ${node}`);
}

/**
 * Adds or removes a taint, and keeps the others. Does nothing if the Node with this UID is missing.
 * @throws BootstrapError `failed` if the kube-apiserver rejects it
 */
export async function setTaint(
  api: ApiClient,
  { name, uid }: { readonly name: string; readonly uid: string },
  taint: NodeTaint,
  isSet: boolean,
  signal: AbortSignal,
): Promise<void> {
  for (let attempt = 1; ; attempt++) {
    const node = await readNodeObject(api, name, signal);
    if (!node || uidOf(node) !== uid) return;

    const others = (node.spec?.taints ?? []).filter(({ key }) => key !== taint.key);
    // the patch replaces all taints, so the resourceVersion prevents overwriting those that a controller has just set
    const metadata = { resourceVersion: node.metadata?.resourceVersion ?? '' };
    const body = { metadata, spec: { taints: isSet ? [...others, taint] : others } };
    const response = await patchObject(api, PATHS.nodes.named(name), body, retryFor(30, signal));
    if (isSuccess(response) || isMissing(response)) return;
    if (response.status !== 409 || attempt === MAX_CONFLICTS) throw rejection(response, `change the taints of ${name}`);
  }
}

const MAX_CONFLICTS = 10;

export async function evictablePods(
  api: Pick<ApiClient, 'list'>,
  node: string,
  signal: AbortSignal,
): Promise<readonly Pod[]> {
  return (await listPodsOn(api, node, signal)).filter(isEvictable);
}

/**
 * For commands that drain several nodes, before the first one.
 * @throws BootstrapError `refused` with the pods of all nodes that only `force` would evict
 */
export async function rejectLossesOn(api: ApiClient, nodes: readonly string[], signal: AbortSignal): Promise<void> {
  const found = await mapConcurrent(nodes, async (node) => ({
    node,
    losses: lossesOf(await evictablePods(api, node, signal)),
  }));
  const losing = found.filter(({ losses }) => losses.length);
  rejectLosses(
    listed(losing.map(({ node }) => node)),
    losing.flatMap(({ losses }) => losses),
  );
}

/**
 * Checks what would prevent a drain, without evicting or cordoning.
 * @returns what only `force` would evict, and what PodDisruptionBudgets block
 */
export async function drainBlockers(
  api: ApiClient,
  node: string,
  signal: AbortSignal,
): Promise<{ readonly losses: readonly string[]; readonly held: readonly string[] }> {
  const pods = await evictablePods(api, node, signal);
  const held = await blockedPods(api, pods, signal);
  return { losses: lossesOf(pods), held: held.map(({ pod, why }) => `pod ${pod} ${why}`) };
}

/** The pods whose eviction a PodDisruptionBudget would reject now. */
async function blockedPods(api: ApiClient, pods: readonly Pod[], signal: AbortSignal) {
  const results = await mapConcurrent(pods, (pod) => evict(api, pod, signal, true));
  return results.flatMap((one) => (one?.byBudget ? one : []));
}

/** Nodes that an earlier run has drained temporarily and that are still cordoned. */
export async function nodesToUncordon(api: ApiClient, signal: AbortSignal): Promise<ReadonlySet<string>> {
  const nodes = await listNodes(api, { signal });
  return new Set(nodes.filter((node) => hasTemporaryCordon(node) && node.spec?.unschedulable).map(nameOf));
}

/** @returns false if its Node does not exist */
export async function cordonNode(api: ApiClient, node: string): Promise<boolean> {
  const body = { spec: { unschedulable: true } };
  return isSuccess(await patchObject(api, PATHS.nodes.named(node.toLowerCase()), body, retryFor(0)));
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
  const object = await readNodeObject(api, node, signal);
  if (!always && !hasTemporaryCordon(object)) return !object?.spec?.unschedulable;
  const body = { metadata: { annotations: { [TEMPORARY_CORDON]: null } }, spec: { unschedulable: null } };
  await patchNode(api, node, 'uncordon', body, signal);
  return true;
}

/**
 * Uncordons a node whose change has failed.
 * @returns the error to report, which only calls the node cordoned if it still is
 */
export async function uncordonAfterFailure(
  api: ApiClient,
  node: string,
  error: BootstrapError,
): Promise<BootstrapError> {
  // this signal is never aborted, so that the node is also uncordoned after an interruption
  const isSchedulable = await uncordonNode(api, node, new AbortController().signal);
  if (!isSchedulable || !(error instanceof NotDrained)) return error;

  return replaceHint(
    error,
    `${node} was uncordoned again. Once its pods can be evicted, run the same command again to resume`,
  );
}

/** @throws BootstrapError `usage` if the cluster has no node with this name */
export async function rejectUnknownNode(api: ApiClient, node: string, signal: AbortSignal): Promise<void> {
  const names = (await listNodes(api, { signal })).map(nameOf);
  if (names.includes(node.toLowerCase())) return;
  const hint = didYouMean(node, names) ?? `${suggest('bootstrap nodes list')} shows all nodes`;
  throw new BootstrapError('usage', `node ${JSON.stringify(node)} does not exist`, { hint });
}

const readNodeObject = (api: ApiClient, node: string, signal: AbortSignal) =>
  readObject(api, PATHS.nodes.named(node.toLowerCase()), `the node ${node}`, retryFor(30, signal));

/** @param what the verb for an error */
export async function patchNode(api: ApiClient, node: string, what: string, body: JsonMap, signal?: AbortSignal) {
  const response = await patchObject(api, PATHS.nodes.named(node.toLowerCase()), body, retryFor(30, signal));
  if (!isSuccess(response) && !isMissing(response)) throw rejection(response, `${what} the node ${node}`);
}

export const isEvictable = (pod: Pod): boolean =>
  !isMirrorPod(pod) && !isFinished(pod) && controllerOf(pod)?.kind !== 'DaemonSet';

/**
 * False for Longhorn's instance manager. Its PodDisruptionBudget is only deleted after the other pods have released their
 * volumes, so waiting for it before the first eviction would never end.
 */
const isEvictedFirst = (pod: Pod): boolean => pod.metadata?.labels?.['longhorn.io/component'] !== 'instance-manager';

function toleratesCordon(pod: Pod): boolean {
  return (pod.spec?.tolerations ?? []).some(({ key }) => !key || key === 'node.kubernetes.io/unschedulable');
}

/** What is lost if the pod is evicted. Each entry starts with the pod's name. */
function lossOf(pod: Pod): readonly string[] {
  const volumes = (pod.spec?.volumes ?? []).filter(({ emptyDir }) => emptyDir).map(({ name }) => name);

  const losses: string[] = [];
  if (controllerOf(pod) === undefined) losses.push(`${fullName(pod)} has no controller that would re-create it`);
  if (volumes.length) losses.push(`${fullName(pod)} loses its data in ${volumes.join(', ')} (emptyDir)`);
  return losses;
}

const lossesOf = (pods: readonly Pod[]): readonly string[] => pods.filter((pod) => !isTerminating(pod)).flatMap(lossOf);

function rejectLosses(node: string, losses: readonly string[]): void {
  if (!losses.length) return;
  const message = [`draining ${node} would lose pods or data:`, ...losses.map((loss) => `  ${loss}`)].join('\n');
  throw new BootstrapError('refused', message, { hint: 'move them first, or accept this with --force' });
}

/**
 * Requests the eviction of a pod once, unless it is terminating
 * (k8s.io/kubernetes/pkg/registry/core/pod/storage/eviction.go).
 * @returns why the pod still exists, as text that follows its name; undefined if it does not
 */
async function evict(api: ApiClient, pod: Pod, signal: AbortSignal, isDryRun = false) {
  // `isPermanent`: retrying does not help
  const stillPresent = { pod: fullName(pod), why: 'has not terminated yet', byBudget: false, isPermanent: false };
  if (isTerminating(pod)) return stillPresent;

  const namespace = namespaceOf(pod);
  const name = nameOf(pod);
  const path = `${PATHS.pods.named(namespace, name)}/eviction`;
  const body = {
    apiVersion: 'policy/v1',
    kind: 'Eviction',
    metadata: { name, namespace },
    // a StatefulSet may have re-created a pod with this name on another node
    deleteOptions: { preconditions: { uid: uidOf(pod) }, ...(isDryRun && { dryRun: ['All'] }) },
  };
  const response = await api.request('POST', path, { body, signal });
  if (isMissing(response)) return undefined;

  const status = bodyOf<ApiStatus>(response);
  if (isSuccess(response)) {
    // for a pod with two budgets, the API returns 201 and a Status with `Failure`
    if (status?.status !== 'Failure') return stillPresent;
    return { ...stillPresent, why: `cannot be evicted: ${messageOf(response)}`, byBudget: true, isPermanent: true };
  }

  const causes = status?.details?.causes ?? [];
  const budget = causes.find((cause) => cause.reason === 'DisruptionBudget');
  if (budget) {
    const replacement = `PodDisruptionBudget ${namespace}/$1`;
    const budgetMessage = (budget.message ?? '').replace(/^The disruption budget (\S+)/, replacement);
    return { ...stillPresent, why: `must not be evicted: ${budgetMessage}`, byBudget: true };
  }

  // 409 is a conflict with a concurrent change, and 429 is rate limiting
  const isTemporary =
    [409, 429].includes(response.status) ||
    response.status >= 500 ||
    causes.some((cause) => cause.reason === 'NamespaceTerminating');
  return {
    ...stillPresent,
    why: `cannot be evicted (${reasonOf(response)}): ${messageOf(response)}`,
    isPermanent: !isTemporary,
  };
}
