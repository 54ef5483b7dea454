import type { ApiClient } from '../../../clients/api-client.ts';
import { pendingIfSilent, retryFor } from '../../../clients/api-retry.ts';
import { allNodes, type Cluster } from '../../../config/cluster.ts';
import { type DiagnosedProblem, diagnose } from '../../../health/causes/diagnose.ts';
import { observePodNetwork } from '../../../health/checks/network/findings.ts';
import {
  CILIUM,
  DNS_PODS,
  deletePods,
  type OwnWorkload,
  ownWorkloads,
  startingNetworkPods,
} from '../../../health/checks/network/pods.ts';
import { withoutPodNetwork } from '../../../health/checks/network/probe.ts';
import { outdatedRange } from '../../../health/checks/status/flannel.ts';
import { registersNode } from '../../../health/checks/status/nodes.ts';
import { factsRequest, type ManagedNode, readReachable } from '../../../health/connect/managed-node.ts';
import { questionsFor } from '../../../health/preflight/probes.ts';
import { annotateRecord } from '../../../health/state/bootstrap-config-map.ts';
import { listNodes } from '../../../health/state/node-objects.ts';
import { nameOf } from '../../../kubernetes/api/manifest.ts';
import { isReady, type Node, nodeNameOf, uidOf } from '../../../kubernetes/api/objects.ts';
import { lockNodes } from '../../../machines/node-locks.ts';
import type { Permit } from '../../../machines/permit.ts';
import { serverTrustOf } from '../../../pki/trust/chain.ts';
import { authorityOf } from '../../../render/credentials/kubeconfig.ts';
import { withoutGates } from '../../../rollout/disrupt-node.ts';
import { restartWorkloads } from '../../../rollout/objects/restart-workloads.ts';
import { waitForRootCas } from '../../../rollout/objects/wait-for-trust.ts';
import { type Connections, readyApi } from '../../../session/connections.ts';
import type { Run } from '../../../session/run.ts';
import type { ConnectedCluster } from '../../../session/session.ts';
import { suggest } from '../../../util/advice.ts';
import { MACHINES_AT_ONCE, mapConcurrent } from '../../../util/concurrency.ts';
import { BootstrapError, errorTextOn, placedMessage } from '../../../util/errors.ts';
import type { Pending } from '../../../util/failed-check.ts';
import { waitingText } from '../../../util/failed-check.ts';
import { scaled } from '../../../util/timeouts.ts';
import { checkResult, waitFor } from '../../../util/wait.ts';
import type { TaskInput } from '../input.ts';
import type { Task } from '../task.ts';

/**
 * After an etcd snapshot is restored, the pod network on the nodes may no longer match the API objects. These functions
 * reset and verify it. The annotation `restored` records that the reset is due, so that a later `apply` can finish it.
 */

/** Seconds for each of the waits. A restored Node is ready for 50 s, even if its machine is gone. */
const WAIT_SECONDS = scaled(90);

export async function scheduleNetworkReset({ signal }: Run, connections: Connections): Promise<void> {
  const api = await readyApi(connections);
  // a cluster from kubeadm may not have the ConfigMap yet; this creates it
  await annotateRecord(api, 'restored', 'pending', retryFor(scaled(30), signal));
}

type NetworkInput = Pick<ConnectedCluster, 'config' | 'rendered' | 'connections'>;

/**
 * The network workloads that restart after a restore. Cilium is left out: its agents adopt the restored objects without a
 * restart, and a restart could give all of them an untested configuration.
 */
const restartedByRestore = (cluster: Cluster): readonly OwnWorkload[] =>
  ownWorkloads(cluster).filter((own) => own !== CILIUM);

/**
 * Makes the pod network and Services match the restored objects on every node. kube-proxy, CoreDNS and the network pods are
 * restarted: their caches may be newer than the restored API, and flannel ignores a Node whose pod range has changed.
 * Other pods restart only if their node has a different range now.
 */
export async function resetNetwork(
  run: Run,
  { config: { cluster }, rendered, connections }: NetworkInput,
  permit: Permit,
  workloads = restartedByRestore(cluster),
) {
  const api = await readyApi(connections);
  const { signal } = run;
  const options = { seconds: WAIT_SECONDS, signal };
  const isFlannel = cluster.networking.plugin === 'flannel';

  // new pods must not get the CA of the snapshot
  await waitForRootCas(api, serverTrustOf(authorityOf(rendered.identities, 'kubernetes')), options);
  const nodeObjects = await registerNodes(run, api, connections, isFlannel, permit);
  if (isFlannel) await resetRanges(run, cluster, connections, nodeObjects, permit);

  await restartDaemonSets(run, api, cluster, workloads, permit);

  const dnsPods = await api.list(DNS_PODS.path, { query: { labelSelector: DNS_PODS.labelSelector }, signal });
  if (!cluster.dns.disabled && dnsPods.some(({ status }) => status?.phase === 'Running')) {
    const coreDns = { kind: 'Deployment', namespace: 'kube-system', name: 'coredns' } as const;
    await restartWorkloads(api, [coreDns], { ...options, since: Date.now() });
  }

  await annotateRecord(api, 'restored', undefined, retryFor(scaled(30), signal));
}

/** Restarts all pods at once: routes and rules are kept meanwhile, and a rolling update would stop at a node that is down. */
async function restartDaemonSets(
  run: Run,
  api: ApiClient,
  cluster: Cluster,
  workloads: readonly OwnWorkload[],
  permit: Permit,
): Promise<void> {
  const { signal } = run;
  const podSelectors = workloads.filter(({ kind }) => kind === 'DaemonSet').map(({ pods }) => pods);
  const deleted = await Promise.all(podSelectors.map((pods) => deletePods(permit, api, pods, () => true)));
  const deletedUids = deleted.flat().map(uidOf);

  const check = async () => {
    const readyNodes = (await listNodes(api, { signal })).filter(isReady).map(nameOf);
    const pods = await Promise.all(
      podSelectors.map(({ path, labelSelector }) => api.list(path, { query: { labelSelector } })),
    );
    const old = pods.flat().filter((pod) => deletedUids.includes(uidOf(pod)) && readyNodes.includes(nodeNameOf(pod)));
    if (old.length) return checkResult(old.map(nameOf));
    return checkResult(await startingNetworkPods({ cluster, api, signal }));
  };
  const onPending = ([first = '']: readonly string[], pending: readonly Pending[]) =>
    run.waiting(waitingText(pending, `waiting for ${first}`));
  await waitFor<Pending>(() => check().catch(pendingIfSilent), {
    seconds: WAIT_SECONDS,
    signal,
    pauseMs: 500,
    onPending,
  });
}

/** Whether the user must still install a pod network. */
const lacksNetwork = async (api: ApiClient, { networking }: Cluster): Promise<boolean> =>
  networking.plugin === 'none' && withoutPodNetwork(await listNodes(api)).length > 0;

const objectOf = (nodeObjects: readonly Node[], { nodeName }: ManagedNode) =>
  nodeObjects.find((object) => nameOf(object) === nodeName);

/**
 * A kubelet registers only at startup, so a node that was added after the snapshot needs a restart.
 * @returns the Nodes
 */
async function registerNodes(run: Run, api: ApiClient, connections: Connections, needsRanges: boolean, permit: Permit) {
  const { signal } = run;
  const machines = [...connections.controlPlane, ...connections.workers].filter(({ fileSet }) =>
    registersNode(fileSet),
  );
  let nodeObjects = await listNodes(api, { signal });

  const awaited = new Set<ManagedNode>();
  const restartIfUnregistered = async (node: ManagedNode) => {
    if (!objectOf(nodeObjects, node)) {
      const kubeletState = await node.agent.kubelet().catch(() => '');
      // a new machine is set up by `apply`
      if (kubeletState !== 'active') return;
      // the empty list of pods restarts only the kubelet
      await runLockedOrWarn(run, connections, node, () => permit.use(node.agent).restartProcesses([]));
    }
    awaited.add(node);
  };
  await mapConcurrent(machines, restartIfUnregistered, MACHINES_AT_ONCE);

  const check = async () => {
    nodeObjects = await listNodes(api, { signal });
    const isMissing = (object: Node | undefined) => !object || (needsRanges && !object.spec?.podCIDRs?.length);
    return checkResult([...awaited].filter((node) => isMissing(objectOf(nodeObjects, node))).map(({ name }) => name));
  };
  const onPending = ([first = '']: readonly string[], pending: readonly Pending[]) =>
    run.waiting(waitingText(pending, `waiting for ${first} to register`));
  await waitFor<Pending>(() => check().catch(pendingIfSilent), { seconds: WAIT_SECONDS, signal, onPending });
  return nodeObjects;
}

/** Removes what flannel has set up for pod ranges that the Nodes no longer have. */
async function resetRanges(
  run: Run,
  cluster: Cluster,
  connections: Connections,
  nodeObjects: readonly Node[],
  permit: Permit,
) {
  const machines = [...connections.controlPlane, ...connections.workers];
  const clusterNodes = machines.map(({ node }) => node);
  const currentRanges = nodeObjects.flatMap(({ spec }) => spec?.podCIDRs ?? []);

  const reset = (node: ManagedNode) =>
    runLockedOrWarn(run, connections, node, async () => {
      const object = objectOf(nodeObjects, node);
      const outdated =
        object && outdatedRange(await node.recheck('recheck', questionsFor(cluster, node.node, clusterNodes)), object);
      // a node whose own range is right only loses its routes to ranges that no Node has any more
      if (!outdated) return node.agent.removeRoutes(currentRanges);
      await permit.use(node.agent).resetPodNetwork();
      run.note(`its pod range is ${outdated.range} now, so its pods restart with new addresses`, node.name);
    });
  await mapConcurrent(machines, reset, MACHINES_AT_ONCE);
}

/** Locks a worker for the work; the caller holds the control-plane locks. A failure is only a warning, so that other nodes continue. */
async function runLockedOrWarn(
  run: Run,
  { controlPlane }: Connections,
  node: ManagedNode,
  work: () => Promise<unknown>,
) {
  try {
    await using _lock = await lockNodes(controlPlane.includes(node) ? [] : [node], run.who);
    await work();
  } catch (error) {
    if (run.signal.aborted || !(error instanceof BootstrapError)) throw error;
    run.warn(
      `${node.name}: ${errorTextOn(node.name, error)}`,
      `${suggest('bootstrap status')} shows what it still needs`,
    );
  }
}

/** Fails if a machine has no Node. Machines without a revision are ignored: they have never been nodes. */
async function rejectUnregistered(api: ApiClient, { controlPlane, workers, signal }: Connections): Promise<void> {
  const nodeObjects = await listNodes(api, { signal });
  const missing = [...controlPlane, ...workers].filter(
    (node) => registersNode(node.fileSet) && !objectOf(nodeObjects, node),
  );

  const { found } = await readReachable(missing, async (node) => {
    const { current, kubelet } = await node.agent.facts(factsRequest(node));
    return current === undefined ? [] : [`${node.name} (its kubelet is ${kubelet.active})`];
  });
  const names = found.flat().join(', ');
  if (!names) return;

  throw new BootstrapError('failed', `etcd is restored, but these nodes have not registered: ${names}`, {
    hint: `do not restore it again; ${suggest('bootstrap status')} shows what they need`,
  });
}

/**
 * @throws BootstrapError `failed` if a node has not registered, or if pods cannot use the restored cluster. The latter is only a
 *   warning while a machine is unreachable
 */
export async function verifyNetwork(run: Run, { config: { cluster }, connections }: NetworkInput): Promise<void> {
  const api = await readyApi(connections);
  await rejectUnregistered(api, connections);
  if (await lacksNetwork(api, cluster)) return;

  const { signal } = run;
  let problems: readonly DiagnosedProblem[] = [];
  const check = async () => {
    const machines = [...connections.controlPlane, ...connections.workers];
    const { findings } = await observePodNetwork({ cluster, api, signal }, machines);
    problems = diagnose(findings.filter(({ severity }) => severity === 'error'));
    return checkResult(problems.map(placedMessage));
  };
  await waitFor<Pending>(() => check().catch(pendingIfSilent), { seconds: WAIT_SECONDS, signal, pauseMs: 1000 });

  const causes = problems.filter(({ causedBy }) => !causedBy);
  if (!causes.length) return;

  const lines = causes.flatMap((each) => [`  ${placedMessage(each)}`, `    ${each.hint}`]);
  const message = ['etcd is restored, but pods cannot use the cluster:', ...lines].join('\n');
  if (connections.unreachable.size) return run.warn(message);
  throw new BootstrapError('failed', message, {
    hint: `do not restore it again; ${suggest('bootstrap status')} shows more`,
  });
}

export const RESETTING = 'restarting kube-proxy, CoreDNS and the pod network';
export const VERIFYING = 'checking that pods can use the cluster';

/** Whether this run resets the network after a restore. */
export async function isRestored({ config, chosen, read }: TaskInput): Promise<boolean> {
  const areAllChosen = allNodes(config.cluster).every(({ name }) => chosen.has(name));
  return areAllChosen && (await read.annotation('restored')) !== '';
}

/** Must run after the API objects are applied, because those of the snapshot may contain an old endpoint. */
export const resetRestoredNetwork: Task = async (input) => {
  if (!(await isRestored(input))) return undefined;

  const restarts = restartedByRestore(input.config.cluster).map(({ workload }) => workload);
  const what = 'the network of the nodes is reset to the restored objects';
  const part = {
    label: 'restored',
    rows: [restarts.length ? `${what}: restarts ${restarts.join(', ')}` : what],
    summary: ['the network is reset'],
    restarts,
    data: { restoredNetwork: restarts },
  };
  return { step: RESETTING, part, run: ({ run }) => resetNetwork(run, input, withoutGates('restore')) };
};

/** Must run after the addons are installed, because they may contain the network plugin. */
export const verifyRestoredNetwork: Task = async (input) => {
  if (!(await isRestored(input))) return undefined;
  return { step: VERIFYING, run: ({ run }) => verifyNetwork(run, input) };
};
