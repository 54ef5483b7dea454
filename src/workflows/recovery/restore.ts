/**
 * Restores a snapshot on the control-plane nodes, for `etcd restore` and `recover`. After prepare-restore.ts has copied
 * it to them, this file stops the control plane, replaces the data, starts the control plane again, and checks the
 * members.
 *
 * Each node keeps a record of its progress, so that an interrupted restore can be resumed. A "move" is a restore that also
 * gives the nodes new addresses. An "instance" is one of the clusters that were created from this directory
 * (../backup/instances.ts).
 */

import { retryFor } from '../../clients/api-retry.ts';
import { disarmWhere, endpointStatus, etcdMembers } from '../../clients/etcd-client.ts';
import { allNodes, type Cluster } from '../../config/cluster.ts';
import type { ClusterDirectory } from '../../directory/cluster-directory.ts';
import { CLUSTER_INFO_PATH } from '../../health/certificates/held.ts';
import { unhealthyComponents } from '../../health/components/failing-processes.ts';
import { ETCD_MANIFEST, factsRequest, type ManagedNode } from '../../health/connect/managed-node.ts';
import { manifestsOf } from '../../health/pods/desired.ts';
import type { NodeAgent, SnapshotFile } from '../../machines/agent.ts';
import { begunRestore } from '../../machines/node-facts.ts';
import type { NodeFiles } from '../../node-files/node-files.ts';
import { openPlainStore } from '../../pki/store.ts';
import { readClusterTrust } from '../../pki/trust/retired.ts';
import { clusterObjects } from '../../render/cluster/cluster-objects.ts';
import { COMPONENT_MANIFESTS, MANIFESTS, POD_COMPONENTS, type PodComponent } from '../../render/layout.ts';
import { shutdownDelay } from '../../render/manifests/process.ts';
import { nameOnNode } from '../../render/static-pods/static-pod.ts';
import { withoutGates } from '../../rollout/disrupt-node.ts';
import { removeOtherSubjects } from '../../rollout/objects/apply-objects.ts';
import { updateFirewall } from '../../rollout/update-firewall.ts';
import { type Connections, readyApi, refreshAll, withDesiredFiles } from '../../session/connections.ts';
import type { Run } from '../../session/run.ts';
import { type ConnectedCluster, openChange } from '../../session/session.ts';
import { suggest } from '../../util/advice.ts';
import { BootstrapError } from '../../util/errors.ts';
import { anyTimedOut, type Pending, pendingLine } from '../../util/failed-check.ts';
import { type Json, textAt } from '../../util/json.ts';
import { listed } from '../../util/text.ts';
import { scaled } from '../../util/timeouts.ts';
import { checkResult, waitFor } from '../../util/wait.ts';
import {
  RESETTING,
  resetNetwork,
  scheduleNetworkReset,
  VERIFYING,
  verifyNetwork,
} from '../apply/finish/restored-network.ts';
import { removeRetiredFromApi, warnOfUnrecorded } from '../apply/finish/retired-cas.ts';
import { applyAndReportObjects } from '../apply/objects/api-objects.ts';
import { warnOfPodsWithOldCa } from '../apply/objects/restored-trust.ts';
import { noteOf, objectsIn, readSnapshotFile } from '../backup/check-snapshot.ts';
import { beganEmpty, instanceOn, newInstance } from '../backup/instances.ts';
import { originOf } from '../backup/snapshot.ts';
import { objectsOf } from '../desired/objects.ts';
import { rejectMovedMembers } from './check-move.ts';
import { findUnfinishedRestore } from './data-state.ts';
import { findLostNodes, readKeptNodes, warnOfLostNodes } from './lost-nodes.ts';
import { commitMovedFiles, installMovedFiles, settleRevision } from './move-files.ts';
import { findOldMembers } from './observe-data.ts';
import { allEnded, prepareRestore } from './prepare-restore.ts';

export interface RestoreRequest extends ClusterDirectory {
  readonly file: string;
  /** The result of `readSnapshotFile`, if the caller has it. */
  readonly snapshot?: SnapshotFile;
  /** Control-plane nodes whose members are restored; default all. The others are then no longer members. */
  readonly nodes?: ReadonlySet<string>;
  /** Ignore an unfinished restore of an earlier run. */
  readonly isAnew?: boolean;
  /** For a move: the files with the new addresses. The members get these addresses, and the nodes these files. */
  readonly movedFiles?: readonly NodeFiles[] | undefined;
  /** Accept a snapshot without any information about its cluster. */
  readonly acceptsUnknown: boolean;
  /**
   * Shows what would be lost and asks the user.
   * @throws if the answer is no
   */
  readonly confirm: (loss: RestorePoint) => Promise<void>;
}

/** The state that the cluster is restored to. */
export interface RestorePoint {
  /** The time of the snapshot's last write, in ISO 8601; undefined if neither its contents nor its metadata show it. */
  readonly time: string | undefined;
  readonly revision: number;
  readonly keys: number;
  /** The current revision of the cluster; undefined if no member responds. */
  readonly currentRevision: number | undefined;
  /** Damaged or disputed members still have a quorum. */
  readonly isServed?: boolean;
  /** The Nodes that only newer data has. */
  readonly lostNodes?: readonly string[];
}

interface Restored {
  /** By node: where its previous etcd data was moved. */
  readonly kept: ReadonlyMap<string, string>;
  readonly lostNodes: readonly string[];
}

/** `etcd restore`: like `restore`, and then removes old CAs from the API and resets the network, which `recover` leaves to its `apply`. */
export async function restoreCluster(run: Run, request: RestoreRequest): Promise<ReadonlyMap<string, string>> {
  const { workspace, config } = request;
  const { kept, lostNodes } = await restore(run, request);

  const machines = new Set(allNodes(config.cluster).map(({ name }) => name));
  await using opened = await openChange(run, { workspace, config, needed: new Set(), machines });
  const { unreachable } = opened.connections;
  if (unreachable.size)
    run.warn(
      `the pod network was not reset on unreachable nodes: ${listed([...unreachable.keys()], 5)}`,
      `when they are reachable again, ${suggest('bootstrap status')} shows what they need`,
    );

  await refreshAll(opened.connections);
  await removeRestoredCas(run, opened);
  await run.step(RESETTING, () => resetNetwork(run, opened, withoutGates('restore')));
  await run.step(VERIFYING, () => verifyNetwork(run, opened));

  const lostAndUnreachable = [...unreachable.keys()].filter((name) => lostNodes.includes(name.toLowerCase()));
  if (lostAndUnreachable.length)
    throw new BootstrapError(
      'failed',
      `etcd is restored, but has lost these nodes, which are unreachable: ${lostAndUnreachable.join(', ')}`,
      {
        hint: `do not restore it again. When they are reachable, ${suggest('bootstrap apply')} registers them`,
      },
    );
  return kept;
}

/**
 * Restores all etcd members from a snapshot. If it is interrupted, the same call resumes it. The caller must hold the lock of the
 * cluster directory.
 * @throws BootstrapError `refused` if the snapshot belongs to another cluster; `failed` if it cannot be restored, in which case
 *   nothing was stopped
 */
export async function restore(run: Run, request: RestoreRequest): Promise<Restored> {
  const { workspace, config, file, movedFiles } = request;
  const { cluster } = config;
  const needed = request.nodes ?? new Set(cluster.controlPlaneNodes.map(({ name }) => name));
  const snapshot =
    request.snapshot ??
    (await run.step('reading the snapshot', () =>
      readSnapshotFile(file, workspace.show(file), workspace.ageIdentities),
    ));

  await using session = await openChange(run, { workspace, config, needed, machines: needed });
  const { record, generations } = session.change;
  const connections = withDesiredFiles(session.connections, movedFiles ?? []);
  const nodes = connections.controlPlane;
  if (!request.nodes) await rejectMovedMembers(connections);
  await rejectOldMembers(request, nodes);

  // the desired manifests supply the addresses and ports, in case an earlier run has removed the installed ones
  await Promise.all(nodes.map((node) => connections.observer.refresh(node, manifestsOf(node.fileSet))));
  const restoreRecords = await Promise.all(
    nodes.map(async (node) => (await node.agent.facts(factsRequest(node))).restore),
  );
  const wasInterrupted = restoreRecords.some((restore) => begunRestore({ restore }));
  const statusesBefore = await statusesOf(connections);
  const currentRevision = statusesBefore.length
    ? Math.max(...statusesBefore.map(({ revision }) => revision))
    : undefined;
  const resumed = request.isAnew ? undefined : findUnfinishedRestore(restoreRecords, snapshot.sha256);

  let lostNodes: readonly string[] = [];
  if (resumed) run.note(`resuming the restore of ${resumed.time}`);
  else {
    const canCancel = !wasInterrupted;
    if (movedFiles) await allEnded(nodes.map((node) => settleRevision(node, withoutGates('restore'))));
    lostNodes = await prepareRestore(
      run,
      request,
      { ...session, connections },
      { snapshot, currentRevision, canCancel, records: generations.records },
    );
  }

  // the cluster IDs that must be gone afterwards. A resumed restore has none, because its running members may be the restored ones
  const replaced = new Set(resumed ? [] : statusesBefore.map(({ clusterId }) => clusterId));
  const origin = originOf(file, noteOf(workspace.dir, file, snapshot.sha256));
  // etcd reports the ID 0 if there is no leader
  const lacksQuorum = statusesBefore.every(({ leaderId }) => leaderId === '0');
  // a resumed restore does not stop the control plane again if it already has a quorum, and each node has finished or has
  // the restored data in place
  const runsOnRestoredData =
    resumed && !lacksQuorum && restoreRecords.every((each) => !each || each.state === 'placed');

  const change = async () => {
    if (movedFiles) await admitNewAddresses(run, cluster, nodes);
    if (!runsOnRestoredData) await run.step('stopping the control plane', () => stopAll(run, nodes));
    const kept = await replaceData(run, connections, {
      replaced,
      instance: origin?.instance,
      isMove: movedFiles !== undefined,
    });
    await removeRestoredAccess(run, config, session);

    // find the lost Nodes again, because the user may not have seen them in the prompt of the interrupted run
    if (resumed || (request.nodes && wasInterrupted)) {
      const contents = await objectsIn(snapshot, workspace.show(file));
      lostNodes = findLostNodes(contents, await readKeptNodes(connections, kept));
    }
    warnOfLostNodes(run, cluster, lostNodes);
    return { kept, lostNodes };
  };

  return await record(change, { lacksQuorum });
}

/**
 * Rejects nodes whose etcd certificates are from before a CA rotation. Their restored members could not be checked, so the
 * restore would stop half way.
 */
async function rejectOldMembers(
  { workspace, movedFiles }: RestoreRequest,
  nodes: readonly ManagedNode[],
): Promise<void> {
  // a move installs the current files with the data
  const names = movedFiles ? [] : await findOldMembers(nodes, workspace);
  if (names.length)
    throw new BootstrapError('refused', `etcd on ${listed(names)} has certificates from before a rotation of its CA`, {
      hint: `run ${suggest('bootstrap apply')} first, which installs the current ones`,
    });
}

/** The snapshot may contain admins that were removed since. A failure is only a warning: the restore itself is complete. */
async function removeRestoredAccess(
  run: Run,
  { cluster, context }: RestoreRequest['config'],
  { rendered, connections }: ConnectedCluster,
): Promise<void> {
  try {
    const desired = clusterObjects(cluster, rendered.identities, context);
    const changes = await removeOtherSubjects(await readyApi(connections), desired, retryFor(scaled(30), run.signal));
    for (const { object, removed = [] } of changes)
      run.note(`${object}: removed ${removed.join(', ')}, which the snapshot contains, but the cluster file does not`);
  } catch (error) {
    if (run.signal.aborted || !(error instanceof BootstrapError)) throw error;
    run.warn(
      `admins that were removed after the snapshot may have access again: ${error.message}`,
      `run ${suggest('bootstrap apply')}`,
    );
  }
}

/** The snapshot may contain CAs that a rotation has removed since. A failure is only a warning: the restore itself is complete. */
async function removeRestoredCas(
  run: Run,
  { workspace, config, rendered, connections }: ConnectedCluster,
): Promise<void> {
  try {
    const api = await readyApi(connections);
    const found = await removeRetiredFromApi(run, api, config.cluster, readClusterTrust(openPlainStore(workspace.dir)));
    warnOfUnrecorded(run, found);
    if (!found.some(({ object }) => object === 'cluster-info')) return;

    // cluster-info had an old CA, so it is applied again, but only if its endpoint stays the same. A new endpoint is
    // published only by `apply`, which checks it first
    const serverIn = (info: Json | undefined) => /server: .*/.exec(textAt(info, 'data', 'kubeconfig'))?.[0];
    const server = serverIn(await api.get(CLUSTER_INFO_PATH));
    const objects = objectsOf(config, rendered).objects.filter(
      ({ name, data }) => name === 'cluster-info' && serverIn(data) === server,
    );
    await applyAndReportObjects(run, api, { objects, nodes: [] });
    // the reset of the network restarts the built-in workloads
    warnOfPodsWithOldCa(run);
  } catch (error) {
    if (run.signal.aborted || !(error instanceof BootstrapError)) throw error;
    run.warn(
      `the API may trust CAs that were removed after the snapshot: ${error.message}`,
      `run ${suggest('bootstrap apply')}`,
    );
  }
}

/**
 * Opens the firewalls for the new addresses of a move, because the members must connect to each other before `apply` runs.
 * A failure is only a warning: that firewall may block nothing.
 */
async function admitNewAddresses(run: Run, cluster: Cluster, nodes: readonly ManagedNode[]): Promise<void> {
  const admit = (node: ManagedNode) =>
    updateFirewall(cluster, node, 'opening').catch((error: unknown) => {
      if (run.signal.aborted || !(error instanceof BootstrapError)) throw error;
      run.warn(`the firewall of ${node.name} may block the new addresses: ${error.message}`, error.hint);
    });
  await Promise.all(nodes.map(admit));
}

interface Replacing {
  /** The IDs of the etcd clusters that must no longer run. */
  readonly replaced: ReadonlySet<string>;
  /** The cluster instance that the snapshot is from, if it is known. */
  readonly instance: string | undefined;
  readonly isMove: boolean;
}

async function replaceData(
  run: Run,
  connections: Connections,
  { replaced, instance, isMove }: Replacing,
): Promise<ReadonlyMap<string, string>> {
  const agents = connections.controlPlane.map(({ agent }) => agent);
  const install = async (agent: NodeAgent) => {
    const place = await agent.placeRestored();
    return place === undefined ? [] : [[agent.node, place] as const];
  };
  const places = await run.step('installing the restored data', () => Promise.all(agents.map(install)));
  const kept = new Map(places.flat());

  if (isMove) {
    await run.step('installing the files for the new addresses', () =>
      allEnded(connections.controlPlane.map((node) => installMovedFiles(node, withoutGates('restore')))),
    );
    for (const node of connections.controlPlane) connections.observer.learn(node, manifestsOf(node.fileSet));
  }

  // etcd starts on all nodes in one step, because the initial members need each other
  await start(run, connections, ['etcd']);
  await checkMembers(connections, replaced);
  await start(run, connections, ['kube-apiserver']);
  await start(run, connections, ['kube-controller-manager', 'kube-scheduler']);
  if (isMove) await allEnded(connections.controlPlane.map(commitMovedFiles));

  const currentInstance = await instanceOn(connections.controlPlane);
  // a new instance ID is needed if the cluster began empty, to separate future snapshots from those of the empty cluster
  const wasEmpty =
    currentInstance !== undefined &&
    beganEmpty(currentInstance) &&
    instance !== undefined &&
    instance !== currentInstance;
  // it is also needed after a move: the machines may be clones, whose snapshots must not pass for those of the originals
  if (wasEmpty || isMove) {
    const next = newInstance('recovered', Date.now());
    await Promise.all(agents.map((agent) => agent.setInstance(next)));
  }

  await scheduleNetworkReset(run, connections);
  await run.step('restarting the kubelets', () =>
    Promise.all(agents.map((agent) => withoutGates('restore').use(agent).endRestore())),
  );
  await run.step('checking the control plane', () => awaitComponents(run, connections, POD_COMPONENTS));
  return kept;
}

/** Verifies that the members run on the restored data, which has a new cluster ID, and clears the alarms of the previous members. */
async function checkMembers(connections: Connections, replaced: ReadonlySet<string>): Promise<void> {
  if ((await statusesOf(connections)).some(({ clusterId }) => replaced.has(clusterId)))
    throw new BootstrapError('failed', 'the restore did not finish: etcd still runs on its previous data', {
      hint: 'check that the data directory in its manifest is mounted from the same path of the node, then run the same command again',
    });

  const [client] = connections.nodeClients.values();
  const etcd = await client?.etcdClient();
  if (!etcd) return;
  const members = await etcdMembers(etcd, 'linearizable');
  await disarmWhere(etcd, ({ memberId }) => !members.some(({ id }) => id === memberId));
}

/** The etcd status of each member that responds. */
export async function statusesOf({ nodeClients }: Connections) {
  const answers = await Promise.allSettled(
    [...nodeClients.values()].map(async (client) => endpointStatus(await client.etcdClient())),
  );
  return answers.filter((answer) => answer.status === 'fulfilled').map(({ value }) => value);
}

/** Timeouts in seconds for pods to stop and to start. */
const STOP_SECONDS = scaled(120);
const START_SECONDS = scaled(300);

/** Stops the control plane on all nodes, so that no member connects to one with other data, and waits until the pods are gone. */
async function stopAll(run: Run, nodes: readonly ManagedNode[]): Promise<void> {
  await Promise.all(nodes.map(({ agent }) => agent.beginRestore()));
  await Promise.all(
    nodes.map(({ agent }) => withoutGates('restore').use(agent).moveManifests('hide-everywhere', COMPONENT_MANIFESTS)),
  );

  const listRunning = async () => (await Promise.all(nodes.map(runningOn))).flat();
  const delay = Math.max(...nodes.map(({ fileSet }) => shutdownDelay(manifestsOf(fileSet))));
  await awaitRestoreStep(
    run,
    listRunning,
    STOP_SECONDS + delay,
    'check that the kubelet is running there: it must stop them',
  );
}

async function runningComponents({ name, agent }: ManagedNode) {
  const { source, pods, problem } = await agent.runtimePods();
  const running = pods.filter(({ containers }) => containers.some(({ state }) => state === 'running'));
  const isRunning = (component: PodComponent) =>
    running.some((pod) => pod.namespace === 'kube-system' && pod.name === nameOnNode(component, name));
  return { source, problem, running: POD_COMPONENTS.filter(isRunning) };
}

async function runningOn(node: ManagedNode): Promise<readonly string[]> {
  const { source, problem, running } = await runningComponents(node);
  if (source !== 'none') return running.map((component) => `${node.name}: ${component} is still running`);

  const reason = problem ? `: ${problem}` : '';
  return [`${node.name}: its container runtime does not list the pods${reason}`];
}

/** Puts the manifests back on all nodes, and waits until their pods are healthy. */
async function start(run: Run, connections: Connections, components: readonly PodComponent[]) {
  await run.step(`starting ${components.join(' and ')}`, async () => {
    const paths = components.map((component) => `${MANIFESTS}/${component}.yaml`);
    const nodes = connections.controlPlane;
    // etcd members that start at the same moment block each other's initial corruption check until it times out. So they start one
    // at a time; the first node starts last, with the call after this loop
    if (components.includes('etcd')) for (const node of nodes.slice(1)) await startMember(run, node);
    await Promise.all(nodes.map(({ agent }) => agent.moveManifests('show', paths)));
    await awaitComponents(run, connections, components);
  });
}

/** Starts the etcd member of a node, and waits briefly for its container to run. */
async function startMember({ signal }: Run, node: ManagedNode): Promise<void> {
  await node.agent.moveManifests('show', [ETCD_MANIFEST]);
  const checkRunning = async () =>
    checkResult((await runningComponents(node)).running.includes('etcd') ? [] : ['etcd']);
  await waitFor(checkRunning, { seconds: 5, pauseMs: 200, signal });
}

function awaitComponents(run: Run, { nodeClients }: Connections, components: readonly PodComponent[]): Promise<void> {
  const listPending = () => unhealthyComponents([...nodeClients.values()], components);
  return awaitRestoreStep(run, listPending, START_SECONDS, `${suggest('bootstrap status')} shows more`);
}

/** @param listPending returns what is still pending */
async function awaitRestoreStep(
  run: Run,
  listPending: () => Promise<readonly Pending[]>,
  seconds: number,
  hint: string,
): Promise<void> {
  const onPending = ([first = '']: readonly string[]) => run.waiting(`waits for ${first}`);
  const options = { seconds, pauseMs: 500, signal: run.signal, onPending };
  const pending = await waitFor(async () => checkResult(await listPending()), options);
  if (pending.length)
    throw new BootstrapError('failed', `the restore did not finish: ${pendingLine(pending)}`, {
      timedOut: anyTimedOut(pending),
      hint: `${hint}; then run the same command again to resume`,
    });
}
