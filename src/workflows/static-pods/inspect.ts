/** The `pods` commands that only read: the state of static pods on their nodes, and their logs. */

import { allNodes, type Cluster } from '../../config/cluster.ts';
import type { RenderedCluster } from '../../directory/cluster-directory.ts';
import { desiredStaticPods, readPublished } from '../../directory/static-pods.ts';
import type { ManagedNode } from '../../health/connect/managed-node.ts';
import { withoutNodeSuffix } from '../../health/pods/manifest.ts';
import { type ObservedPods, type ObservePodsInput, observePods } from '../../health/pods/observe.ts';
import type { DesiredPods } from '../../health/pods/state.ts';
import type { ContainerLog, ContainerLogsOptions } from '../../machines/agent.ts';
import { podNameOf } from '../../render/static-pods/static-pod.ts';
import { type Connections, readyApi, refreshAll } from '../../session/connections.ts';
import type { Run } from '../../session/run.ts';
import { openSession } from '../../session/session.ts';
import { pause } from '../../util/concurrency.ts';
import { errorText, errorTextOn } from '../../util/errors.ts';
import { withSlowHint } from '../../util/timeouts.ts';
import { findPod, podOfName } from './entries.ts';

/** The cluster, the desired files and the selected nodes. */
export interface PodsContext extends RenderedCluster {
  readonly cluster: Cluster;
  readonly wanted: DesiredPods;
  /** In the order of the cluster file. */
  readonly nodes: readonly string[];
}

export function podsContext(
  { workspace, config, rendered }: RenderedCluster,
  chosen: ReadonlySet<string>,
): PodsContext {
  const { cluster } = config;
  const nodes = allNodes(cluster)
    .map(({ name }) => name)
    .filter((name) => chosen.has(name));
  return { workspace, config, cluster, rendered, wanted: desiredStaticPods({ config, rendered }), nodes };
}

/** Observes static pods on the nodes, in the API, and in what `bootstrap serve` publishes. */
export async function observeStaticPods(run: Run, context: PodsContext): Promise<ObservedPods> {
  const { workspace, cluster, wanted, nodes } = context;
  const published = readPublished(workspace.dir);
  // the API is available through any control-plane node
  const machines = new Set([...cluster.controlPlaneNodes.map(({ name }) => name), ...nodes]);

  await using session = await openSession(run, { ...context, machines });
  const { connections } = session;
  const { controlPlane, workers, unreachable } = connections;
  const reached = [...controlPlane, ...workers];
  const api = await apiOf(connections, cluster);
  return await observePods({ nodes, reached, unreachable, api, wanted, published, signal: run.signal });
}

async function apiOf(connections: Connections, cluster: Cluster): Promise<ObservePodsInput['api']> {
  if (!cluster.controlPlaneNodes.length) return undefined;
  await refreshAll(connections);
  return readyApi(connections).catch((error: unknown) => ({ why: errorText(error) }));
}

export interface PodLogsRequest extends Omit<ContainerLogsOptions, 'after'> {
  /** The pod name that the user has entered. */
  readonly name: string;
  /** The user has selected nodes: read from them, even if the cluster file does not assign the pod to them. */
  readonly isNodeChosen: boolean;
  /** Continue until interrupted. */
  readonly follow: boolean;
  /** Called with the existing logs, and with `follow` again for new lines. */
  readonly show: (found: PodLogs) => void;
}

export interface NodeLogs {
  readonly node: string;
  readonly logs: readonly ContainerLog[];
}

export interface PodLogs {
  readonly pod: string;
  /** For every node that was read. */
  readonly nodes: readonly NodeLogs[];
}

/** Milliseconds between two reads with `follow`. */
const POLL_MS = 1000;

/**
 * Reads the logs of a static pod on its nodes, without the API.
 * @returns whether any of the nodes was reachable
 */
export async function readPodLogs(run: Run, context: PodsContext, request: PodLogsRequest): Promise<boolean> {
  const { wanted, nodes } = context;
  const { name, follow, show, isNodeChosen, ...logOptions } = request;
  const declared = wanted.declared.map(({ podName }) => podName);
  const declaredPod = isNodeChosen ? undefined : findPod(name, declared, nodes);
  const assigned = nodes.filter((node) =>
    wanted.declared.some((pod) => pod.podName === declaredPod && pod.node === node),
  );
  // all selected nodes, unless it is known which of them should run the pod
  const machines = new Set(assigned.length ? assigned : nodes);

  await using session = await openSession(run, { ...context, machines });
  const { connections } = session;
  const { controlPlane, workers, unreachable } = connections;
  for (const [node, error] of unreachable)
    run.warn(`${node} cannot be reached: ${errorTextOn(node, error)}`, withSlowHint(error.timedOut));
  const reached = [...controlPlane, ...workers];
  if (!reached.length) return false;

  const rendered = nodes.flatMap((node) => [...(wanted.manifests.get(node)?.values() ?? [])]);
  const known = [...declared, ...rendered];
  // only the container runtime lists static pods that are not in the cluster file
  const pod = findPod(name, known, nodes) ?? podOfName(name, [...known, ...(await runningPods(reached))], nodes);

  let found = await readAll(reached, pod, logOptions);
  show({ pod, nodes: found });
  while (follow) {
    await pause(POLL_MS, run.signal);
    run.signal.throwIfAborted();
    const newLogs = await readAll(reached, pod, logOptions, found);
    show({ pod, nodes: newLogs });

    // a container that is being restarted has no logs for a moment; its previous position is kept, so that no line is shown twice
    const before = new Map(found.map(({ node, logs }) => [node, logs]));
    found = newLogs.map(({ node, logs }) => ({ node, logs: logs.length ? logs : (before.get(node) ?? []) }));
  }
  return true;
}

async function runningPods(reached: readonly ManagedNode[]): Promise<readonly string[]> {
  const found = await Promise.all(
    reached.map(async ({ name, agent }) => {
      const { pods } = await agent.runtimePods();
      return pods
        .filter(({ configSource }) => configSource !== 'api')
        .flatMap((pod) => withoutNodeSuffix(podNameOf(pod.namespace, pod.name), name) ?? []);
    }),
  );
  return found.flat();
}

function readAll(
  reached: readonly ManagedNode[],
  pod: string,
  options: ContainerLogsOptions,
  before: readonly NodeLogs[] = [],
): Promise<readonly NodeLogs[]> {
  return Promise.all(
    reached.map(async ({ name, agent }) => {
      const after = before.find(({ node }) => node === name)?.logs ?? [];
      const logs = await agent.containerLogs(pod, before.length ? { ...options, after } : options);
      return { node: name, logs };
    }),
  );
}
