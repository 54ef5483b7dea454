import { existsSync } from 'node:fs';
import { join } from 'node:path';
import { servedLeaf } from '../../clients/https-client.ts';
import type { Cluster } from '../../config/cluster.ts';
import { loadUnifiedDiff } from '../../config/unified-diff.ts';
import { findRunningApi } from '../../health/find-api.ts';
import { isUpToDate } from '../../health/generations.ts';
import type { ManagedNode } from '../../health/managed-node.ts';
import { leaseRenewal, type NodeClient } from '../../health/node-client.ts';
import type { Provider } from '../../pki/encryption.ts';
import { planAll, type RolloutRequest } from '../../rollout/control-plane/plan.ts';
import { rollOutPlan } from '../../rollout/control-plane/roll-out.ts';
import { nodeChanges } from '../../rollout/plan/has-changes.ts';
import { planWorkers } from '../../rollout/workers/plan.ts';
import { rollOutWorkers, type WorkerContext } from '../../rollout/workers/roll-out.ts';
import { BootstrapError } from '../../util/errors.ts';
import { thisUser } from '../../util/lock.ts';
import { mapInOrderOf } from '../../util/order.ts';
import { stillStored } from '../encryption-status.ts';
import { SNAPSHOT_FOLDERS, takeSnapshot } from '../etcd/snapshot.ts';
import { always, type ClusterInput, type NodesTask, type PlannedTask, type Task, type TaskInput } from './task.ts';

/** The initial etcd members need each other: a single one would wait for the others until the timeout. */
export const rejectPartialFirstBoot: Task = ({ loaded, chosen }) => ({
  check: ({ mode, nodes, expired }) => {
    const all = loaded.cluster.controlPlaneNodes;
    if (mode === 'rolling' || all.every(({ name }) => chosen.has(name)) || !nodes.some(nodeChanges)) return;
    if (mode === 'renewal') {
      const left = [...expired.keys()].filter((node) => !chosen.has(node));
      if (!left.length) return;
      const message = `certificates have also expired on ${left.join(', ')}: etcd needs all nodes for a quorum`;
      throw new BootstrapError('usage', message, { hint: 'leave --node out: all are renewed together' });
    }
    const message = `no control-plane node of this cluster is running: all ${all.length} must be started together`;
    throw new BootstrapError('usage', message, { hint: 'leave --node out', needsAllNodes: true });
  },
});

/** Records the cluster's generation on the control-plane nodes: afterwards, older copies of the cluster directory are rejected. */
export const recordGeneration: Task = ({ connections, rendered: { trust }, generations: { records } }) => {
  const behind = connections.controlPlane.filter(({ agent }) => {
    const record = records.get(agent);
    return record && !isUpToDate(trust, record);
  });
  return {
    step: 'recording the generation on the nodes',
    when: always,
    run: () => Promise.all(behind.map(({ agent }) => agent.claim(trust.generations))),
  };
};

/** Takes an etcd snapshot, if the change could damage the data. */
export function takeEtcdSnapshot(input: TaskInput): PlannedTask | undefined {
  if (!input.controlPlane?.endangersData) return undefined;
  return { run: ({ run }) => takeSnapshot(run, input) };
}

/** Like `takeEtcdSnapshot`, but does not create the folder. */
export const takeSnapshotIntoVolume: Task = (input) => {
  const folder = join(input.space.dir, SNAPSHOT_FOLDERS[0]);
  const planned = takeEtcdSnapshot(input);
  if (!planned || existsSync(folder)) return planned;
  const how = 'mount a volume there, or run `bootstrap etcd snapshot` before';
  return { warnings: [`no etcd snapshot is taken, because ${input.space.show(folder)} does not exist: ${how}`] };
};

/** Copies the rendered files to the node as its next revision. */
const stage = ({ agent, fileSet, digest }: ManagedNode): Promise<number> => agent.stage(fileSet, digest, thisUser());

/** Updates the control-plane nodes and the etcd members. @param own what differs from `apply` */
export function controlPlaneTask(own: Partial<RolloutRequest>): NodesTask {
  return {
    planNodes: async (input) => {
      if (!hasChosenControlPlane(input)) return undefined;
      const request = { ...(await rolloutRequestOf(input)), ...own };
      const controlPlane = await planAll(request, input.connections.observer);
      return {
        controlPlane,
        api: await request.api(controlPlane.survey.view),
        step: 'control-plane nodes',
        obstacles: controlPlane.obstacles,
        run: (context) => rollOutPlan(context, { ...request, controlPlane: controlPlane.controlPlane }, controlPlane),
      };
    },
  };
}

export const updateControlPlane = controlPlaneTask({});

/** For changes that take their files from the nodes: the etcd members and the network stay as they are. */
export const ONLY_FILES: Partial<RolloutRequest> = { keepsMembers: true, networking: undefined };

export const updateControlPlaneFiles = controlPlaneTask(ONLY_FILES);

const hasChosenControlPlane = ({ loaded, chosen }: ClusterInput): boolean =>
  loaded.cluster.controlPlaneNodes.some(({ name }) => chosen.has(name));

async function rolloutRequestOf(input: ClusterInput): Promise<RolloutRequest> {
  const { loaded, chosen, rendered, connections, generations } = input;
  const { controlPlane, workers, nodeClients } = connections;
  const { cluster } = loaded;
  const { retired = new Set<Provider>() } = rendered.identities.encryption ?? {};
  return {
    cluster: cluster.name,
    controlPlane,
    nodes: cluster.controlPlaneNodes.map(({ name }) => name),
    hasOwnEtcd: cluster.etcd.kind === 'local',
    chosen,
    diff: await loadUnifiedDiff(),
    now: Date.now,
    deliver: stage,
    findRunningApi: () => findRunningApi(cluster, rendered.identities),
    workers: cluster.workers.map(({ name }) => name),
    served: [...controlPlane, ...workers].map(({ name }) => name).filter((name) => chosen.has(name)),
    retired,
    isStored: stillStored({ nodeClients }, cluster),
    endpointAnswers: () => reachesEndpoint([...nodeClients.values()], cluster.endpoint),
    api: async ({ readyApis: [node] }) => (node === undefined ? undefined : nodeClients.get(node)?.api()),
    networking: cluster.networking,
    isOutdated: generations.outdated !== undefined,
  };
}

/** Whether a control-plane node can connect to the endpoint with TLS. */
export async function reachesEndpoint(
  nodeClients: readonly NodeClient[],
  endpoint: Cluster['endpoint'],
): Promise<boolean> {
  if (!endpoint) return false;
  const { host, port } = endpoint;
  for (const nodeClient of nodeClients) {
    try {
      await servedLeaf(`the API at ${host}`, { reach: await nodeClient.reach({ address: host, port }), name: host });
      return true;
    } catch {
      // another control-plane node may be able to connect
    }
  }
  return false;
}

/** Updates the workers. By default, their next revisions are made of the rendered files. */
export function workersTask({
  deliver,
  ...checks
}: Partial<Pick<WorkerContext, 'deliver' | 'skip' | 'findObstacles'>>): NodesTask {
  return {
    planNodes: async (input) => {
      const { loaded, chosen, connections, rendered, generations } = input;
      const isChosen = (name: string) => chosen.has(name) && loaded.cluster.workers.some((node) => node.name === name);
      const away = new Map([...connections.unreachable, ...generations.unreachable].filter(([name]) => isChosen(name)));
      const options = { ...checks, diff: await loadUnifiedDiff(), now: Date.now };
      const { plans, obstacles, unreachable } = await planWorkers(
        connections.workers.filter(({ name }) => chosen.has(name) && !away.has(name)),
        { ...options, alone: !hasChosenControlPlane(input) },
      );
      const claimAndStage = async (node: ManagedNode) => {
        await node.agent.claim(rendered.trust.generations);
        return stage(node);
      };
      const own = {
        ...options,
        deliver: deliver ?? claimAndStage,
        lastHeard: (node: string) => leaseRenewal([...connections.nodeClients.values()], node),
        watch: connections.observer.watch,
      };
      return {
        workers: plans,
        unreached: mapInOrderOf(connections.names, [...away, ...unreachable]),
        step: 'workers',
        obstacles,
        run: ({ run: { who }, signal, onEvent, times, tests, drains }) =>
          rollOutWorkers({ ...own, ...times, who, signal, onEvent, tests, drains }, plans),
      };
    },
  };
}

export const updateWorkerNodes = workersTask({});
