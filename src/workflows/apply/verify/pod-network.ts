import type { ApiClient } from '../../../clients/api-client.ts';
import {
  type ObjectApi,
  pendingIfSilent,
  type RetryOptions,
  retryFor,
  retryingApi,
} from '../../../clients/api-retry.ts';
import { watchObjects } from '../../../clients/api-watch.ts';
import { ignoreProbeError } from '../../../clients/probe-error.ts';
import { allNodes, type Cluster } from '../../../config/cluster.ts';
import { type DiagnosedProblem, diagnose } from '../../../health/causes/diagnose.ts';
import type { Finding } from '../../../health/causes/table.ts';
import { observePodNetwork, readNetworkInput } from '../../../health/checks/network/findings.ts';
import { DNS_PODS, hasFailed, isUp } from '../../../health/checks/network/pods.ts';
import { withoutPodNetwork } from '../../../health/checks/network/probe.ts';
import type { ManagedNode } from '../../../health/connect/managed-node.ts';
import { annotateRecord, recordAnnotation } from '../../../health/state/bootstrap-config-map.ts';
import { listNodes } from '../../../health/state/node-objects.ts';
import { hasSchedulableNode, isSchedulable } from '../../../kubernetes/api/schedulable.ts';
import { MIN_READY_MS } from '../../../rollout/step.ts';
import { type Connections, readyApi } from '../../../session/connections.ts';
import { suggest } from '../../../util/advice.ts';
import { BootstrapError, placedMessage } from '../../../util/errors.ts';
import { anyTimedOut, type Pending, pendingText } from '../../../util/failed-check.ts';
import { count, listed } from '../../../util/text.ts';
import { scaled } from '../../../util/timeouts.ts';
import { type CheckResult, checkResult, waitFor } from '../../../util/wait.ts';
import type { TaskContext } from '../context.ts';
import type { TaskInput } from '../input.ts';
import { alwaysRun, type Task } from '../task.ts';

/** The tasks that wait until pods can use the network: in a new cluster, and on nodes that have just joined. */

/** Seconds after which errors that need a user's action stop the wait. Crashed containers get a few restarts. */
const ERROR_GRACE_SECONDS = scaled(120);

/** Seconds after which the nodes probe the network, although no pod of cluster DNS is up. */
const DNS_START_SECONDS = 20;

/** Records in the API that the pod network must be checked. A later `apply` for all nodes then checks it, if this one does not. */
export async function schedulePodNetworkCheck(api: ObjectApi, retry: RetryOptions): Promise<void> {
  await annotateRecord(api, 'pod-network', 'pending', retry);
}

async function isPodNetworkMissing(api: ObjectApi, retry: RetryOptions): Promise<boolean> {
  return withoutPodNetwork(await listNodes(retryingApi(api, retry))).length > 0;
}

/** Waits until the pods of a new cluster can run, and finds out whether there is a node for them. */
export const awaitClusterReadyForPods: Task = (input) => ({
  when: alwaysRun,
  run: async (context) => {
    context.results.lacksPodNetwork = await awaitPodNetwork(context, input);
    context.results.lacksSchedulableNode = await hasNoSchedulableNode(input.config.cluster, input.connections);
  },
});

/** Waits until the nodes that join a running cluster have the pod network that the cluster file installs. */
export const awaitNetworkOfNewNodes: Task = (input) => {
  const { config, newMachines, controlPlane, connections } = input;
  const { cluster } = config;
  const isNewCluster = controlPlane?.plan.mode === 'first-boot';
  if (!newMachines.size || isNewCluster || cluster.networking.plugin === 'none' || !cluster.controlPlaneNodes.length)
    return undefined;

  const names = [...newMachines];
  const run = async (context: TaskContext) => {
    const api = await readyApi(connections);
    await pollPodNetwork(context, input, api, context.times.bootSeconds, { names, probing: [] });
    if (cluster.networking.plugin !== 'cilium') return;

    // an agent is ready before it has compiled its programs. What still fails afterwards may be the fault of other nodes
    const probing = [...connections.controlPlane, ...connections.workers].filter(({ name }) => newMachines.has(name));
    await pollPodNetwork(context, input, api, ERROR_GRACE_SECONDS, { names, probing }).catch((error: unknown) => {
      if (context.signal.aborted || !(error instanceof BootstrapError)) throw error;
      context.run.warn(error.message, error.hint);
    });
  };
  return { step: `waiting for the pod network on ${listed(names, 5)}`, run };
};

/** Whether all nodes have taints, also those that are not in the cluster file; false if that is unknown. */
async function hasNoSchedulableNode(cluster: Cluster, connections: Connections): Promise<boolean> {
  if (!cluster.controlPlaneNodes.length || cluster.workers.some(({ taints }) => isSchedulable(taints))) return false;

  try {
    const nodes = await listNodes(await readyApi(connections, 0), { signal: connections.signal });
    return !hasSchedulableNode(nodes);
  } catch {
    return false;
  }
}

/**
 * Waits until the pods of a new cluster can run, or reports why they cannot.
 * @returns whether there is no pod network and the cluster file does not install one
 * @throws BootstrapError `failed` with each problem
 */
async function awaitPodNetwork(context: TaskContext, input: TaskInput): Promise<boolean> {
  const { run, plan } = context;
  const { config, chosen, connections } = input;
  const { cluster } = config;
  const areAllChosen = allNodes(cluster).every(({ name }) => chosen.has(name));
  if (!cluster.controlPlaneNodes.length || !areAllChosen) return false;

  const retry = retryFor(scaled(60), run.signal);
  const isFirstBoot = plan.mode === 'first-boot';
  // an existing cluster skips this check while its API is down
  const api = await readyApi(connections).catch((error: unknown) => {
    if (isFirstBoot || run.signal.aborted) throw error;
  });
  if (!api) return false;

  const isDue = isFirstBoot || (await recordAnnotation(api, 'pod-network', retry).catch(ignoreProbeError));
  if (!isDue) return false;

  // a network that the user installs later is checked by `status`
  const installsNoNetwork = cluster.networking.plugin === 'none' && !config.addons()?.length && !cluster.charts.length;
  if (installsNoNetwork && (await isPodNetworkMissing(api, retry))) {
    await annotateRecord(api, 'pod-network', undefined, retry);
    return true;
  }

  await run.step('waiting until pods can use the cluster', async () => {
    const began = performance.now();
    if (isFirstBoot) await awaitDnsPod(context, cluster, api);
    const secondsLeft = context.times.bootSeconds - (performance.now() - began) / 1000;

    await pollPodNetwork(context, input, api, secondsLeft);
    await annotateRecord(api, 'pod-network', undefined, retry);
  });
  return false;
}

/** Waits until a CoreDNS pod is up or has failed. Probes cannot pass before that, and their processes would delay the pods that are starting. */
async function awaitDnsPod({ run, times }: TaskContext, cluster: Cluster, api: ApiClient): Promise<void> {
  const check = async () => {
    const input = await readNetworkInput({ cluster, api, settleMs: MIN_READY_MS, signal: run.signal });
    const isStarting = input.dnsPods.length > 0 && !input.dnsPods.some((pod) => isUp(input, pod) || hasFailed(pod));
    return checkResult(isStarting ? ['CoreDNS is starting'] : []);
  };

  await waitFor<Pending>(() => check().catch(pendingIfSilent), {
    seconds: Math.min(DNS_START_SECONDS, times.bootSeconds / 2),
    signal: run.signal,
    pauseMs: 500,
    onPending: (texts) => run.onEvent({ kind: 'progress', text: describeProgress(texts) }),
  });
}

interface NewNodes {
  readonly names: readonly string[];
  /** Those that also test their connections. */
  readonly probing: readonly ManagedNode[];
}

/**
 * Waits until the checks of the pod network find no error.
 * @param only limits the wait to the problems of these new nodes, and to lost packets between any nodes
 * @throws BootstrapError `failed` with each problem
 */
async function pollPodNetwork(
  { run }: TaskContext,
  { config, connections }: TaskInput,
  api: ApiClient,
  seconds: number,
  only?: NewNodes,
): Promise<void> {
  const { cluster } = config;
  const counts = ({ severity, cause, node = '' }: Finding) =>
    severity === 'error' &&
    (!only || cause === 'packets-lost' || only.names.some((name) => name.toLowerCase() === node.toLowerCase()));
  let problems: readonly DiagnosedProblem[] = [];
  const firstSeen = new Map<string, number>();

  const check = async (): Promise<CheckResult<Pending>> => {
    const nodes = only?.probing ?? [...connections.controlPlane, ...connections.workers];
    const request = { cluster, api, settleMs: MIN_READY_MS, signal: run.signal };
    const found = await observePodNetwork(request, nodes).catch(pendingIfSilent);
    // the API does not respond, and `pendingIfSilent` has returned a pending result
    if ('kind' in found) return found;

    // diagnose each finding separately, so that a starting pod does not make a permanent error look transient
    problems = found.findings.filter(counts).flatMap((each) => diagnose([each]));
    if (!problems.length) {
      if (found.unchecked.length && !only) run.warn(`not checked: ${found.unchecked.join('; ')}`);
      return { kind: 'good' };
    }

    trackLastingErrors(firstSeen, problems);
    const isGraceOver = [...firstSeen.values()].some((time) => performance.now() - time > ERROR_GRACE_SECONDS * 1000);
    return { kind: isGraceOver ? 'failed' : 'pending', pending: problems.map(placedMessage) };
  };

  const pending = await waitFor(check, {
    seconds,
    signal: run.signal,
    pauseMs: 1000,
    watch: watchObjects(api, [DNS_PODS]),
    onPending: (texts) => run.onEvent({ kind: 'progress', text: describeProgress(texts) }),
  });
  if (pending.length) throw buildNetworkError(cluster, problems, pending, only?.names);
}

/** Updates `firstSeen`, so that it has the `performance.now()` at which each current non-transient error first appeared. */
function trackLastingErrors(firstSeen: Map<string, number>, problems: readonly DiagnosedProblem[]): void {
  const lasting = problems.filter(({ isTransient }) => !isTransient).map(({ code, node = '' }) => `${code} ${node}`);
  for (const key of firstSeen.keys()) if (!lasting.includes(key)) firstSeen.delete(key);
  for (const key of lasting) if (!firstSeen.has(key)) firstSeen.set(key, performance.now());
}

function describeProgress([first = '', ...others]: readonly string[]): string {
  // log lines of pods that are starting would only be confusing
  const what = first.replace(/: ".*"/, '');
  const more = others.length ? ` (+${others.length})` : '';
  return `pods cannot use the cluster yet: ${what}${more}`;
}

function buildNetworkError(
  cluster: Cluster,
  problems: readonly DiagnosedProblem[],
  pending: readonly Pending[],
  newNodes: readonly string[] | undefined,
): BootstrapError {
  const lines = problems.length
    ? problems.flatMap((each) => [`  ${placedMessage(each)}`, `    ${each.hint}`])
    : pending.map(pendingText);
  const problem = newNodes
    ? `${listed(newNodes, 5)} joined the cluster, but pods cannot run there`
    : `the control plane of ${cluster.name} runs, but pods cannot use the cluster`;
  const message = [`${problem}: ${count(problems.length, 'problem')}`, ...lines].join('\n');
  const hint = newNodes
    ? `fix this, then check it with ${suggest('bootstrap status')}`
    : `fix this, then run ${suggest('bootstrap apply')} again: it repeats the check`;
  return new BootstrapError('failed', message, { hint, timedOut: anyTimedOut(pending) });
}
