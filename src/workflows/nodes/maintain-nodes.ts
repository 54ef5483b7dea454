/**
 * `nodes drain` and `nodes uncordon`, and the session for maintenance that they share with `nodes update` and
 * `nodes reboot`.
 */

import type { ApiClient } from '../../clients/api-client.ts';
import { ignoreProbeError } from '../../clients/probe-error.ts';
import { allNodes, type Cluster } from '../../config/cluster.ts';
import type { ClusterDirectory } from '../../directory/cluster-directory.ts';
import { listNodes } from '../../health/state/node-objects.ts';
import { nameOf } from '../../kubernetes/api/manifest.ts';
import { GATE_SECONDS } from '../../rollout/control-plane/gates.ts';
import type { ApplyContext } from '../../rollout/control-plane/observer.ts';
import { type DisruptiveStep, disruptNode, only } from '../../rollout/disrupt-node.ts';
import { drainNode, rejectLossesOn, rejectUnknownNode, uncordonNode } from '../../rollout/drain.ts';
import { poolOf } from '../../rules/pools.ts';
import { anyApi, type Connections, readyApi, refreshAll } from '../../session/connections.ts';
import type { ObjectLock } from '../../session/object-lock.ts';
import type { Run } from '../../session/run.ts';
import {
  beginApiChange,
  type ConnectedCluster,
  NO_LOCKS,
  openApiSession,
  openChange,
  type RecordChange,
} from '../../session/session.ts';
import { withResources } from '../../util/resources.ts';
import type { ClusterUnderTest } from '../smoke-test/smoke-test.ts';

export interface MaintenanceRequest extends ClusterDirectory {
  readonly nodes: readonly string[];
  /** Also evicts pods that lose data or have no controller. */
  readonly force: boolean;
  /** Timeout for draining a node, and for its restart. */
  readonly seconds: number;
  /** The user's program that is run before each node (`--gate`). */
  readonly gate?: string | undefined;
  readonly dryRun?: boolean | undefined;
}

/**
 * Drains nodes, so that their machines can be shut down. Before a control-plane node, checks that the others can do without it.
 * @returns pods that may still run, because the kubelet of their node does not respond
 * @throws BootstrapError `refused` if the cluster needs the node, or if its pods would lose data
 */
export async function drainNodes(run: Run, request: MaintenanceRequest): Promise<readonly string[]> {
  const { nodes, seconds, force } = request;
  await using maintenance = await openMaintenance(run, request, []);
  const { connections, record, disrupt } = maintenance;
  const api = await readyApi(connections);
  for (const node of nodes) await rejectUnknownNode(api, node, run.signal);
  if (!force) await rejectLossesOn(api, nodes, run.signal);

  const remainingPods: string[] = [];
  const cordoned: Record<string, boolean> = {};
  const drainOne = (node: string): Change => ({
    drain: async (permit) => {
      cordoned[node.toLowerCase()] = true;
      remainingPods.push(...(await drainNode(run, api, node, { permit, seconds, force })));
      run.note('is drained', node);
    },
    // nothing follows the drain
    begin: only(),
  });

  const drainAll = async () => {
    for (const node of nodes) await run.step(`draining ${node}`, () => disrupt(node, drainOne(node)));
  };
  await record(drainAll, { changes: () => ({ cordoned }) });
  return remainingPods;
}

/**
 * Lets new pods run on nodes again, no matter who has cordoned them.
 * @throws BootstrapError `usage` for an unknown name
 */
export async function uncordonNodes(run: Run, request: Omit<MaintenanceRequest, 'force' | 'seconds'>): Promise<void> {
  await using session = await openApiSession(run, request);
  const { api } = session;
  const record = await beginApiChange(api, session);
  for (const node of request.nodes) await rejectUnknownNode(api, node, run.signal);

  const uncordonAll = async () => {
    for (const node of request.nodes) await uncordonNode(api, node, run.signal, true);
  };
  const cordoned = Object.fromEntries(request.nodes.map((node) => [node.toLowerCase(), false]));
  await record(uncordonAll, { changes: () => ({ cordoned }) });
}

/** The pool of each worker that is in one, and not in the cluster file. */
export async function listPoolWorkers(api: ApiClient, cluster: Cluster): Promise<ReadonlyMap<string, string>> {
  const listed = new Set(allNodes(cluster).map(({ name }) => name.toLowerCase()));
  const pools = new Map<string, string>();
  for (const node of await listNodes(api)) {
    const pool = poolOf(node);
    if (pool !== undefined && !listed.has(nameOf(node))) pools.set(nameOf(node), pool);
  }
  return pools;
}

type Change = Pick<DisruptiveStep, 'drain' | 'begin'>;

/** A cluster that is opened for the maintenance of machines. */
export interface Maintenance extends ClusterUnderTest {
  readonly record: RecordChange;
  /**
   * Runs a disruptive change on a node, after the checks that the cluster can do without it (`disruptNode`).
   * @param isAllowed the user's `--gate` program has already agreed
   */
  readonly disrupt: (node: string, change: Change, isAllowed?: boolean) => Promise<unknown>;
}

/**
 * Connects to the control-plane nodes and `machines`, and locks what will change.
 * @param machines the nodes that must be reachable over SSH; if there are none, the API is sufficient
 */
export async function openMaintenance(
  run: Run,
  { workspace, config, nodes, seconds, gate, dryRun }: MaintenanceRequest,
  machines: readonly string[],
): Promise<Maintenance & AsyncDisposable> {
  const controlPlaneNames = config.cluster.controlPlaneNodes.map(({ name }) => name);
  const input = {
    workspace,
    config,
    needed: new Set(machines),
    machines: new Set([...controlPlaneNames, ...machines]),
    fallsBackToApi: !machines.length,
  };
  const affectsControlPlane = nodes.some((node) => controlPlaneNames.includes(node));
  const locks = ({ controlPlane, workers }: Connections) =>
    affectsControlPlane ? [...controlPlane, ...workers] : workers;

  await using resources = new AsyncDisposableStack();
  const session = resources.use(await openChange(run, { ...input, locks: dryRun ? NO_LOCKS : locks }));
  const { connections, rendered } = session;
  const { record, objectLock } = session.change;
  const { controlPlane, observer, directApi } = connections;
  const { signal, onEvent } = run;
  const times = { gateSeconds: GATE_SECONDS, readySeconds: seconds, confirmSeconds: 0 };
  const context: ApplyContext = { observer, signal, onEvent, ...times };
  // `directApi` is set if there is no SSH connection. An API server may then be running although it cannot be checked
  const needsOtherApi = directApi !== undefined;
  const role = { context, controlPlane, nodes: controlPlaneNames, stopsEtcd: true, needsOtherApi };
  const disrupt: Maintenance['disrupt'] = (node, change, isAllowed) =>
    disruptNode(
      { ...context, gate: isAllowed ? undefined : gate },
      { node, controlPlane: controlPlaneNames.includes(node) ? role : undefined, ...change },
    );

  await refreshAll(connections);
  if (affectsControlPlane && !dryRun) await holdObjectLock({ workspace, rendered, connections }, objectLock);
  return withResources({ workspace, config, rendered, connections, record, disrupt }, resources);
}

/**
 * Takes the lock in the API, because commands without SSH cannot see the locks on the nodes. If this command has no SSH either, this is
 * its only lock, so API errors are not ignored.
 */
async function holdObjectLock(
  opened: Pick<ConnectedCluster, 'workspace' | 'rendered' | 'connections'>,
  lock: ObjectLock,
): Promise<void> {
  const api = await anyApi(opened.connections);
  if (!api) return;
  // the 0 is the number of seconds to retry
  if (!opened.connections.directApi) return lock.hold(api, 0).catch(ignoreProbeError);

  await lock.hold(api, 0);
  // check again that the cluster directory is up to date: the previous holder of the lock may have changed the cluster
  await beginApiChange(api, opened);
}
