import type { ApiClient } from '../../clients/api-client.ts';
import { deleteObject, type ObjectApi, type RetryOptions, readObject, retryFor } from '../../clients/api-retry.ts';
import { type Cluster, hasKubeVip } from '../../config/cluster.ts';
import { CLUSTER_INFO } from '../../health/endpoints/clients.ts';
import { GENERATIONS_PATH, generationsObject } from '../../health/generations.ts';
import { PATHS } from '../../kubernetes/objects.ts';
import type { RenderedDirectory } from '../../operation/cluster-directory.ts';
import { readyApi } from '../../operation/connections.ts';
import type { CheckedCluster } from '../../operation/load-cluster.ts';
import type { Run } from '../../operation/run.ts';
import { KUBE_VIP_USERS } from '../../pki/inventory.ts';
import { clusterObjects } from '../../render/cluster/cluster-objects.ts';
import { type ClusterObject, type ClusterObjects, objectPath } from '../../render/cluster/object.ts';
import { kubeVipRights } from '../../render/kube-vip.ts';
import {
  type ApplyObjectsOptions,
  applyObjects,
  keptWarning,
  REGISTER_SECONDS,
} from '../../rollout/objects/apply-objects.ts';
import { deletionOf, diffObjects } from '../../rollout/objects/diff-objects.ts';
import { notRegistered } from '../../rollout/objects/mark-nodes.ts';
import { nodeChanges } from '../../rollout/plan/has-changes.ts';
import type { ObjectChange, Plan } from '../../rollout/plan/types.ts';
import { scaled } from '../../util/timeouts.ts';
import { schedulePodNetworkCheck } from './pod-network.ts';
import { type PlannedTask, shared, type Task, type TaskContext, type TaskInput } from './task.ts';

/** Undefined if no control-plane node is chosen: then no API objects change. */
export const desiredObjects = shared(
  ({ controlPlane, loaded, rendered }) => controlPlane && objectsOf(loaded, rendered),
);

/** Undefined without an API server that responds. */
export const objectChanges = shared(async (input) => {
  const desired = desiredObjects(input);
  return desired && input.api && (await diffObjects(input.api, desired)).changes;
});

/** Not if nothing differs, or if no API server responds and no control-plane node changes. */
export const areObjectsDue = ({ objects, nodes }: Plan): boolean =>
  objects ? objects.length > 0 : nodes.some(nodeChanges);

/** kube-vip needs these objects before it can take the address of the API. */
export const kubeVipObjects: Task = (input) => {
  const desired = hasKubeVip(input.loaded.cluster) ? desiredObjects(input) : undefined;
  return desired && { step: 'API objects for kube-vip', ...delivery(input, kubeVipRights(desired.objects)) };
};

/**
 * kube-vip handles Services as soon as it is allowed to. If that fails, it must fail while the first node can still be rolled back,
 * not later on all nodes at once.
 */
export const kubeVipServices: Task = (input) => {
  const all = input.api && input.loaded.cluster.loadBalancer.services ? desiredObjects(input)?.objects : undefined;
  const objects = all?.filter(({ kind, name }) => name.includes('kube-vip') && kind !== 'RoleBinding');
  return objects && delivery(input, objects);
};

/** Everything that the cluster needs in the API. */
export const apiObjects: Task = async (input) => {
  const desired = desiredObjects(input);
  return desired && planObjects(input, desired, await objectChanges(input));
};

/** The API objects that publish the trusted CAs and keys. */
export const trustObjects: Task = async (input) => {
  const isClusterInfo = ({ kind, name }: ClusterObject) => kind === 'ConfigMap' && name === 'cluster-info';
  const objects = desiredObjects(input)?.objects.filter(isClusterInfo);
  const desired = objects && { objects: [...objects, generationsObject(input.rendered.trust)], nodes: [] };
  return desired && planObjects(input, desired, input.api && (await diffObjects(input.api, desired)).changes);
};

function planObjects(input: TaskInput, desired: ClusterObjects, changes?: readonly ObjectChange[]): PlannedTask {
  const { connections } = input;
  const objects = desired.objects.filter((each) => !waitsForWorkers(input, each));
  const run = async (context: TaskContext) => {
    const isNew = await isNewCluster(input);
    // the mark is stored in this object. It is set before the others exist, so that it outlasts a failure of any later step
    const first = objects.filter((each) => isNew && objectPath(each) === GENERATIONS_PATH);
    if (isNew) {
      await deliver(context, input, { objects: first, nodes: [] });
      await schedulePodNetworkCheck(await readyApi(connections), retryFor(scaled(60), context.signal));
    }
    await deliver(context, input, { ...desired, objects: objects.filter((each) => !first.includes(each)) });
  };
  return { step: 'API objects', objects: changes ?? 'unknown', when: areObjectsDue, run };
}

/** Removes the permissions of kube-vip when the cluster no longer uses it. */
export const formerKubeVip: Task = async ({ api, loaded: { cluster }, chosen, connections }) => {
  // nodes that are not updated may still need them
  if (!api || hasKubeVip(cluster) || !cluster.controlPlaneNodes.every(({ name }) => chosen.has(name))) return undefined;
  const objects = await formerRights(api);
  if (!objects.length) return undefined;
  const run = async ({ results, signal }: TaskContext) => {
    const retry = retryFor(scaled(60), signal);
    results.objects.push(...(await removeFormerRights(await readyApi(connections), objects, retry)));
  };
  return { objects, run };
};

/** Every cluster has it, including those of kubeadm. */
export const CLUSTER_INFO_PATH = PATHS.configMaps.named('kube-public', 'cluster-info');

/** Whether this is the first `apply`, or the first one has ended before it created the API objects. */
async function isNewCluster({ controlPlane, connections }: TaskInput): Promise<boolean> {
  if (controlPlane?.plan.mode === 'first-boot') return true;
  const retry = retryFor(scaled(60), connections.signal);
  return !(await readObject(await readyApi(connections), CLUSTER_INFO_PATH, CLUSTER_INFO, retry));
}

export const coreDns: Task = (input) => {
  const objects = desiredObjects(input)?.objects.filter((each) => waitsForWorkers(input, each)) ?? [];
  return objects.length ? { step: 'CoreDNS', ...delivery(input, objects) } : undefined;
};

/** With a load balancer on each machine, kube-proxy needs it there before its configuration changes. */
export const areWorkersFirst = ({ loadBalancer }: Pick<Cluster, 'loadBalancer'>): boolean =>
  loadBalancer.type === 'local';

/** New CoreDNS pods get the name servers of the kubelet that starts them. */
function waitsForWorkers({ controlPlane, workers, loaded: { cluster } }: TaskInput, { kind, name }: ClusterObject) {
  const isCoreDns = kind === 'Deployment' && name === 'coredns';
  const isRolling = controlPlane?.plan.mode === 'rolling';
  return isCoreDns && isRolling && workers.length > 0 && !areWorkersFirst(cluster);
}

/** What the cluster needs in the API, and the record of its generation. */
export function objectsOf(
  { cluster, context }: CheckedCluster,
  { identities, trust }: Pick<RenderedDirectory, 'identities' | 'trust'>,
): ClusterObjects {
  const desired = clusterObjects(cluster, identities, context);
  return { ...desired, objects: [...desired.objects, generationsObject(trust)] };
}

const delivery = (input: TaskInput, objects: readonly ClusterObject[]): PlannedTask => ({
  when: areObjectsDue,
  run: (context) => deliver(context, input, { objects, nodes: [] }),
});

async function deliver({ run, results }: TaskContext, { connections }: TaskInput, desired: ClusterObjects) {
  const { changed, unregistered } = await deliverObjects(run, await readyApi(connections), desired);
  if (unregistered.length) throw notRegistered(unregistered, REGISTER_SECONDS);
  results.objects.push(...changed);
}

export async function deliverObjects(
  { onEvent, signal }: Pick<Run, 'onEvent' | 'signal'>,
  api: ApiClient,
  desired: ClusterObjects,
  options: Omit<ApplyObjectsOptions, 'signal' | 'onProgress'> = {},
): Promise<{ readonly changed: readonly string[]; readonly unregistered: readonly string[] }> {
  const { outcomes, kept, unregistered } = await applyObjects(api, desired, {
    retry: retryFor(scaled(60), signal),
    ...options,
    signal,
    onProgress: ({ object, outcome }) => {
      if (outcome !== 'unchanged') onEvent({ kind: 'object', object, what: outcome });
    },
  });
  onEvent({ kind: 'diagnostics', diagnostics: kept.map(keptWarning) });
  return { unregistered, changed: outcomes.flatMap(({ object, outcome }) => (outcome === 'unchanged' ? [] : object)) };
}

const PATH = PATHS.roleBindings.named('kube-system', 'kube-vip');
const BINDING = 'RoleBinding kube-system/kube-vip';

/**
 * If kube-vip no longer holds the virtual IP address, its permission must be removed. Otherwise a machine that was offline would
 * start its old kube-vip and take over the address.
 */
export async function formerRights(api: ObjectApi): Promise<readonly ObjectChange[]> {
  const binding = await readObject(api, PATH, BINDING, retryFor(10));
  // other installers create their own kube-vip objects
  const isOurs = binding?.subjects?.some(({ name }) => name?.startsWith(KUBE_VIP_USERS));
  return isOurs ? [deletionOf(BINDING)] : [];
}

/** Deletes the RoleBinding if the plan says so. @returns what was deleted */
export async function removeFormerRights(
  api: ObjectApi,
  planned: readonly ObjectChange[],
  retry: RetryOptions,
): Promise<readonly string[]> {
  if (!planned.some(({ kind, object }) => kind === 'delete' && object === BINDING)) return [];
  await deleteObject(api, PATH, BINDING, retry);
  return [BINDING];
}
