import { servedLeaf } from '../../../clients/https-client.ts';
import type { Cluster } from '../../../config/cluster.ts';
import { findRunningApi } from '../../../health/connect/find-api.ts';
import type { ManagedNode } from '../../../health/connect/managed-node.ts';
import type { NodeClient } from '../../../health/connect/node-client.ts';
import type { Provider } from '../../../pki/secrets/encryption.ts';
import { openPlainStore } from '../../../pki/store.ts';
import { readClusterTrust } from '../../../pki/trust/retired.ts';
import { planFromNodes, type RolloutRequest, rejectSecondCluster } from '../../../rollout/control-plane/plan.ts';
import { rollOutPlan } from '../../../rollout/control-plane/roll-out.ts';
import { thisUser } from '../../../util/lock.ts';
import { stillStored } from '../../encryption-status.ts';
import type { NodePlanningInput } from '../input.ts';
import type { NodeUpdateTask } from '../task.ts';

/**
 * The task that plans and updates the control-plane nodes. It connects the tasks of `apply` to
 * `src/rollout/control-plane`.
 */

/** Copies the rendered files to the node as its next revision. */
export const stageDesiredFiles = ({ agent, fileSet, digest }: ManagedNode): Promise<number> =>
  agent.stage(fileSet, digest, thisUser());

/**
 * Updates the control-plane nodes and the etcd members.
 * @param overrides what differs from `apply`
 */
export function createControlPlaneTask(overrides: Partial<RolloutRequest>): NodeUpdateTask {
  return {
    planNodes: async (input) => {
      if (!isControlPlaneSelected(input)) return undefined;

      const request = { ...(await buildRolloutRequest(input)), ...overrides };
      const controlPlane = await planFromNodes(request, input.connections.observer, input.state);
      return {
        controlPlane,
        api: await request.api(controlPlane.survey.view),
        step: 'control-plane nodes',
        blockers: controlPlane.blockers,
        slowCheck: () => rejectSecondCluster(request, controlPlane),
        run: (context) => rollOutPlan(context, { ...request, controlPlane: controlPlane.controlPlane }, controlPlane),
      };
    },
  };
}

export const updateControlPlane = createControlPlaneTask({});

/** For changes that take their files from the nodes: the etcd members and the network stay as they are. */
export const FILES_ONLY_ROLLOUT_OPTIONS: Partial<RolloutRequest> = { keepsMembers: true, networking: undefined };

export const updateControlPlaneFiles = createControlPlaneTask(FILES_ONLY_ROLLOUT_OPTIONS);

export const isControlPlaneSelected = ({ config, chosen }: NodePlanningInput): boolean =>
  config.cluster.controlPlaneNodes.some(({ name }) => chosen.has(name));

async function buildRolloutRequest(input: NodePlanningInput): Promise<RolloutRequest> {
  const { config, chosen, rendered, connections, state, generations } = input;
  const { controlPlane, workers, nodeClients } = connections;
  const { cluster } = config;
  const retired = rendered.identities.encryption?.retired ?? new Set<Provider>();

  return {
    cluster: cluster.name,
    controlPlane,
    nodes: cluster.controlPlaneNodes.map(({ name }) => name),
    hasOwnEtcd: cluster.etcd.kind === 'local',
    trust: readClusterTrust(openPlainStore(input.workspace.dir)),
    chosen,
    replaced: rendered.identities.replacement?.node,
    now: Date.now,
    deliver: stageDesiredFiles,
    findRunningApi: () => findRunningApi(cluster, rendered.identities),
    workers: cluster.workers.map(({ name }) => name),
    served: [...controlPlane, ...workers].map(({ name }) => name).filter((name) => chosen.has(name)),
    retired,
    isStored: stillStored({ nodeClients }, cluster),
    endpointAnswers: () => canReachEndpoint([...nodeClients.values()], cluster.endpoint),
    endpointHost: cluster.endpoint?.host,
    acceptsNewTokens: input.skipWorkChecks,
    api: async ({ readyApis: [node] }) => (node === undefined ? undefined : state.nodeClients.get(node)?.api()),
    networking: cluster.networking,
    isOutdated: generations.outdated !== undefined,
  };
}

/** Whether a control-plane node can connect to the endpoint with TLS. */
export async function canReachEndpoint(
  nodeClients: readonly NodeClient[],
  endpoint: Cluster['endpoint'],
): Promise<boolean> {
  if (!endpoint) return false;

  const { host, port } = endpoint;
  for (const nodeClient of nodeClients) {
    try {
      const reach = await nodeClient.reach({ address: host, port });
      await servedLeaf(`the API at ${host}`, { reach, name: host });
      return true;
    } catch {
      // another control-plane node may be able to connect
    }
  }
  return false;
}
