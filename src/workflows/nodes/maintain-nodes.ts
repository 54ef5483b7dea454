import { readObject, retryFor } from '../../clients/api-retry.ts';
import type { Cluster } from '../../config/cluster.ts';
import { factsRequest, type ManagedNode } from '../../health/managed-node.ts';
import { desiredPods } from '../../health/pods/desired.ts';
import { conditionOf } from '../../kubernetes/objects.ts';
import { type NodeFacts, startsAtBoot } from '../../machines/node-facts.ts';
import { beginApiChange, withChange } from '../../operation/change.ts';
import type { RenderedDirectory } from '../../operation/cluster-directory.ts';
import { type Connections, readyApi, refreshAll, withApi } from '../../operation/connections.ts';
import type { Workspace } from '../../operation/load-cluster.ts';
import type { Run } from '../../operation/run.ts';
import { nodePath } from '../../render/cluster/object.ts';
import { GATE_SECONDS } from '../../rollout/control-plane/gates.ts';
import type { ApplyContext } from '../../rollout/control-plane/observer.ts';
import { controlPlaneChecks } from '../../rollout/control-plane/roll-out.ts';
import { type Disruption, disruptNode, type NodeChange, NotReady } from '../../rollout/disrupt-node.ts';
import { requireNode, uncordonNode } from '../../rollout/drain.ts';
import { workerChecks } from '../../rollout/workers/check-pods.ts';
import { BootstrapError } from '../../util/errors.ts';
import { textAt } from '../../util/json.ts';
import { secondsText } from '../../util/text.ts';
import { type CheckResult, checkResult } from '../../util/wait.ts';
import { drain } from '../apply/removed-nodes.ts';

export interface MaintenanceRequest {
  readonly space: Workspace;
  readonly cluster: Cluster;
  readonly rendered: RenderedDirectory;
  readonly nodes: readonly string[];
  /** Also evicts pods that lose data or have no controller. */
  readonly force: boolean;
  /** Timeout for draining a node, and for its restart. */
  readonly seconds: number;
  /** The user's program that is run before each node (`--gate`). */
  readonly gate?: string | undefined;
}

/**
 * Drains nodes, so that their machines can be shut down. Before a control-plane node, checks that the others can do without it.
 * @returns pods that may still run, because the kubelet of their node does not respond
 * @throws BootstrapError `refused` if the cluster needs the node, or if its pods would lose data
 */
export function drainNodes(run: Run, request: MaintenanceRequest): Promise<readonly string[]> {
  const { nodes, seconds, force } = request;
  return withTurns(run, request, [], async (connections, disrupt) => {
    const api = await readyApi(connections);
    for (const node of nodes) await requireNode(api, node, run.signal);
    const unended: string[] = [];
    for (const node of nodes) {
      const begin = async (): Promise<NodeChange> => {
        unended.push(...(await drain(run, api, node, { seconds, force })));
        return { actions: [], commit: async () => ({ kind: 'done' }), recover: (error) => Promise.reject(error) };
      };
      await run.step(`draining ${node}`, () => disrupt(node, begin));
      run.note('is drained', node);
    }
    return unended;
  });
}

/** Lets new pods run on nodes again, no matter who has cordoned them. @throws BootstrapError `usage` for an unknown name */
export function uncordonNodes(run: Run, request: Omit<MaintenanceRequest, 'force' | 'seconds'>): Promise<void> {
  return withApi(run, request, async (api) => {
    const record = await beginApiChange(api, request);
    for (const node of request.nodes) await requireNode(api, node, run.signal);
    await record(async () => {
      for (const node of request.nodes) await uncordonNode(api, node, run.signal, true);
    });
  });
}

/**
 * Restarts machines, one at a time: drains the node, restarts it, waits until it is healthy, and uncordons it.
 * @throws BootstrapError `refused` before a node that the cluster needs; `failed` if a node does not become healthy
 */
export function rebootNodes(run: Run, request: MaintenanceRequest): Promise<void> {
  return withTurns(run, request, request.nodes, async (connections, disrupt) => {
    const all = [...connections.controlPlane, ...connections.workers];
    for (const name of request.nodes) {
      const node = all.find((each) => each.name === name);
      if (!node) throw new Error(`${name} is not connected`);
      await run.step(`restarting ${name}`, async () => {
        const before = await node.agent.facts(factsRequest(node));
        rejectUnsettled(name, before);
        await disrupt(name, () => reboot(run, request, connections, node, before));
      });
    }
  });
}

/**
 * Connects to the control-plane nodes and these machines, and locks what will change.
 * @param work gets `disruptNode` for the nodes of this cluster
 */
function withTurns<T>(
  run: Run,
  { space, cluster, rendered, nodes, seconds, gate }: MaintenanceRequest,
  machines: readonly string[],
  work: (
    connections: Connections,
    disrupt: (node: string, begin: Disruption['begin']) => Promise<unknown>,
  ) => Promise<T>,
): Promise<T> {
  const names = cluster.controlPlaneNodes.map(({ name }) => name);
  const input = { space, cluster, rendered, needed: new Set(machines), machines: new Set([...names, ...machines]) };
  const hasControlPlane = nodes.some((node) => names.includes(node));
  const locks = ({ controlPlane, workers }: Connections) => [...(hasControlPlane ? controlPlane : []), ...workers];
  return withChange(run, { ...input, locks }, async (connections, { record }) => {
    const { controlPlane, observer } = connections;
    const { signal, onEvent } = run;
    const times = { gateSeconds: GATE_SECONDS, proofSeconds: seconds, confirmSeconds: 0 };
    const context: ApplyContext = { observer, signal, onEvent, gate, ...times };
    const role = { context, controlPlane, nodes: names, stopsEtcd: true };
    const disrupt = (node: string, begin: Disruption['begin']) =>
      disruptNode(context, { node, controlPlane: names.includes(node) ? role : undefined, begin });
    await refreshAll(connections);
    return record(() => work(connections, disrupt));
  });
}

/** Drains a node. @returns its restart, in which the script on the node stops the API server before etcd */
async function reboot(
  run: Run,
  { seconds, force }: MaintenanceRequest,
  connections: Connections,
  node: ManagedNode,
  before: NodeFacts,
): Promise<NodeChange> {
  const { name, agent } = node;
  await drain(run, await readyApi(connections), name, { seconds, force, forAWhile: true });
  run.note('is drained', name);
  const isReady = await restartChecks(connections, node, before);
  const uncordon = async () => uncordonNode(await readyApi(connections), name, new AbortController().signal);
  const began = performance.now();
  const restart = () =>
    agent.reboot().catch(async (error: unknown) => {
      if (!run.signal.aborted) await uncordon().catch(() => undefined);
      throw error;
    });
  return {
    actions: [{ run: restart, isReady, seconds, pauseMs: 2000 }],
    commit: async () => {
      const took = secondsText((performance.now() - began) / 1000);
      const isCordoned = !(await uncordon());
      run.note(`was restarted, and is healthy (${took})${isCordoned ? '; it stays cordoned, as before' : ''}`, name);
      return { kind: 'done' };
    },
    recover: async (error) => {
      if (error instanceof NotReady)
        throw new BootstrapError('failed', `${name} is not healthy after its restart: ${error.message}`, {
          hint: `\`bootstrap status\` shows the problem. Then run \`bootstrap nodes uncordon ${name}\`: until then, no new pods run there`,
        });
      if (!run.signal.aborted) throw error;
      throw new BootstrapError('failed', `interrupted while ${name} was restarting`, {
        hint: `it stays cordoned until \`bootstrap nodes uncordon ${name}\``,
      });
    },
  };
}

/** @throws BootstrapError `refused` if the node would not be the same after a restart */
function rejectUnsettled(name: string, { kubelet, transaction }: NodeFacts): void {
  if (!startsAtBoot(kubelet))
    throw new BootstrapError('refused', `the kubelet of ${name} does not start at boot`, {
      hint: `run \`systemctl enable kubelet\` on ${name}`,
    });
  if (transaction)
    throw new BootstrapError('refused', `revision ${transaction.to} on ${name} is not confirmed yet`, {
      hint: 'run `bootstrap apply` first',
    });
}

/** Checks that the machine has restarted, its static pods run again, and the API shows the node as ready. */
async function restartChecks(
  connections: Connections,
  node: ManagedNode,
  before: NodeFacts,
): Promise<() => Promise<CheckResult>> {
  const { observer, controlPlane } = connections;
  const { name, agent, bundle } = node;
  const wasActive = before.kubelet.active === 'active';
  const onWorker = workerChecks(node, { settleMs: 0, isPlaced: false, wasActive, lastHeard: undefined });
  const isControlPlane = controlPlane.includes(node);
  const pods = desiredPods(bundle).map(({ component }) => component);
  if (!isControlPlane) await onWorker.begin({ stops: [], changed: pods, heartbeat: false });
  return async () => {
    const { bootId } = await agent.facts(factsRequest(node));
    if (bootId === before.bootId) return checkResult(['the machine has not restarted yet']);
    // new checks each time: every pod restarts once, which is not a crash
    const seen = await (isControlPlane ? controlPlaneChecks(observer, node, false) : onWorker).isBack();
    if (seen.kind !== 'good') return { kind: 'pending', pending: seen.pending };
    const api = await readyApi(connections);
    const object = await readObject(api, nodePath(name.toLowerCase()), `the node ${name}`, retryFor(5));
    const isReady = textAt(conditionOf(object, 'Ready'), 'status') === 'True';
    const isNew = textAt(object, 'status', 'nodeInfo', 'bootID') === bootId;
    return checkResult(isReady && isNew ? [] : ['the kubelet has not reported to the API that the node is ready']);
  };
}
