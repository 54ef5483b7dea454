import { deleteObject, type ObjectApi, type RetryOptions, readObject, retryFor } from '../../clients/api-retry.ts';
import { ignoreProbeError } from '../../clients/probe-error.ts';
import { type Cluster, hasKubeVip } from '../../config/cluster.ts';
import { CLUSTER_INFO } from '../../health/endpoints/clients.ts';
import { GENERATIONS_PATH, generationsObject } from '../../health/generations.ts';
import { PATHS } from '../../kubernetes/objects.ts';
import { isTurnedOff } from '../../machines/node-facts.ts';
import type { RenderedDirectory } from '../../operation/cluster-directory.ts';
import { readyApi } from '../../operation/connections.ts';
import type { CheckedCluster } from '../../operation/load-cluster.ts';
import { type LockedApi, lockedApi } from '../../operation/object-lock.ts';
import type { Run } from '../../operation/run.ts';
import { KUBE_VIP_USERS } from '../../pki/inventory.ts';
import { clusterObjects } from '../../render/cluster/cluster-objects.ts';
import { type ClusterObject, type ClusterObjects, objectName, objectPath } from '../../render/cluster/object.ts';
import { kubeVipRights } from '../../render/kube-vip.ts';
import {
  balancerRejections,
  networkRejections,
  podRangeWarnings,
  serviceRangeWarnings,
} from '../../rollout/changes/network.ts';
import { rejectAll } from '../../rollout/changes/reject-changes.ts';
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
import { holdUntested } from './change.ts';
import { schedulePodNetworkCheck } from './pod-network.ts';
import { type ApiContext, type ApiInput, always, apiTask, type PlannedTask, shared, type Task } from './task.ts';

/** Undefined if the run uses SSH, and no control-plane node is chosen: then no API objects change. */
export const desiredObjects = shared(({ access, controlPlane, loaded, rendered }: ApiInput) =>
  access !== 'ssh' || controlPlane ? objectsOf(loaded, rendered) : undefined,
);

/** Undefined without an API server that responds. */
export const objectDiff = shared(async (input: ApiInput) => {
  const desired = desiredObjects(input);
  const options = {
    ...(input.access === 'read-only' && { onHidden: input.onHidden }),
    // the API server may just have started
    ...(input.access === 'api' && { retry: retryFor(30, input.signal) }),
  };
  return desired && input.api && diffObjects(input.api, desired, options);
});

/**
 * Locks the API objects before they are compared, so that no other run changes them between the plan and the end of this one. If the API
 * accepts no writes, which may be what this run repairs, `changingApi` locks them later.
 */
export const lockObjects = apiTask(async (input) => {
  if (input.access === 'read-only' || !input.api || !desiredObjects(input)) return undefined;
  await input.objectLock?.hold(input.api, 0).catch(ignoreProbeError);
  return undefined;
});

/** The API for changes of objects, with their lock. @throws BootstrapError `locked`; `unreachable` */
export async function changingApi(input: ApiInput): Promise<LockedApi> {
  if (input.access === 'read-only' || !input.objectLock) throw new Error('a plan changes API objects');
  return lockedApi(input.objectLock, input.access === 'ssh' ? await readyApi(input.connections) : input.api);
}

/** Rejects changes of the cluster's networks. With SSH, the plan of the control-plane nodes does that, also without an API. */
export const rejectChangedNetworks = apiTask(async (input) => {
  if (input.access === 'ssh') return undefined;
  const { networking, loadBalancer } = input.loaded.cluster;
  // no node gets an HAProxy in this run
  const lacksBalancers = input.access === 'api' && loadBalancer.type === 'local';
  rejectAll([
    ...(await networkRejections(input.api, networking)),
    ...(lacksBalancers ? await balancerRejections(input.api, []) : []),
  ]);
  return undefined;
});

/** Warns of IP ranges that the cluster has not adopted, also if there is nothing to do. */
export const warnOfUnadoptedRanges = apiTask(async ({ access, api, loaded: { cluster }, warn }) => {
  if (!api) return undefined;
  // readers may not list ServiceCIDRs
  const checks = [podRangeWarnings, ...(access === 'read-only' ? [] : [serviceRangeWarnings])];
  const found = await Promise.all(checks.map((check) => check(api, cluster.networking).catch(ignoreProbeError)));
  for (const text of found.flatMap((texts) => texts ?? [])) warn(text);
  return undefined;
});

/** Not if nothing differs, or if no API server responds and no control-plane node changes. */
export const areObjectsDue = ({ objects, nodes }: Plan): boolean =>
  objects ? objects.length > 0 : nodes.some(nodeChanges);

/** kube-vip needs these objects before it can take the address of the API. */
export const applyKubeVipObjects = apiTask((input) => {
  const desired = hasKubeVip(input.loaded.cluster) ? desiredObjects(input) : undefined;
  return desired && { step: 'API objects for kube-vip', ...delivery(input, kubeVipRights(desired.objects)) };
});

/**
 * kube-vip handles Services as soon as it is allowed to. If that fails, it must fail while the first node can still be rolled back,
 * not later on all nodes at once.
 */
export const allowKubeVipServices: Task = (input) => {
  const all = input.api && input.loaded.cluster.loadBalancer.services ? desiredObjects(input)?.objects : undefined;
  const objects = all?.filter(({ kind, name }) => name.includes('kube-vip') && kind !== 'RoleBinding');
  return objects && delivery(input, objects);
};

/** Everything that the cluster needs in the API. The plan includes the changes of `markControlPlaneNodes` and of CoreDNS. */
export const applyApiObjects = apiTask(async (input) => {
  const desired = desiredObjects(input);
  return desired && planObjects(input, { ...desired, nodes: [] }, (await objectDiff(input))?.changes);
});

/** Waits until the control-plane nodes have registered, and sets their labels and taints. */
export const markControlPlaneNodes = apiTask(async (input) => {
  const [desired, diff] = [desiredObjects(input), await objectDiff(input)];
  if (!desired) return undefined;
  const off = (input.controlPlane?.nodes ?? []).filter(
    ({ facts, plan }) => isTurnedOff(facts) && plan.kubelet === 'none',
  );
  const willRegister = ({ node }: { readonly node: string }) =>
    !diff?.unregistered.includes(node) || !off.some((each) => each.node.name === node);
  return {
    step: 'labels of the control-plane nodes',
    when: input.access === 'api' && diff?.unregistered.length ? always : areObjectsDue,
    run: (context) => deliver(context, input, { objects: [], nodes: desired.nodes.filter(willRegister) }),
  };
});

/** The API objects that publish the trusted CAs and keys. */
export const applyTrustObjects: Task = async (input) => {
  const isClusterInfo = ({ kind, name }: ClusterObject) => kind === 'ConfigMap' && name === 'cluster-info';
  const objects = desiredObjects(input)?.objects.filter(isClusterInfo);
  const desired = objects && { objects: [...objects, generationsObject(input.rendered.trust)], nodes: [] };
  return desired && planObjects(input, desired, input.api && (await diffObjects(input.api, desired)).changes);
};

function planObjects(
  input: ApiInput,
  desired: ClusterObjects,
  changes?: readonly ObjectChange[],
): PlannedTask<ApiContext> {
  const objects = desired.objects.filter((each) => !isCoreDns(each));
  const run = async (context: ApiContext) => {
    const isNew = await isNewCluster(input);
    // the mark is stored in this object. It is set before the others exist, so that it outlasts a failure of any later step
    const first = objects.filter((each) => isNew && objectPath(each) === GENERATIONS_PATH);
    if (isNew) {
      await deliver(context, input, { objects: first, nodes: [] });
      await schedulePodNetworkCheck(await changingApi(input), retryFor(scaled(60), context.signal));
    }
    await deliver(context, input, { ...desired, objects: objects.filter((each) => !first.includes(each)) });
  };
  return { step: 'API objects', objects: changes ?? 'unknown', when: areObjectsDue, run };
}

/** Removes the permissions of kube-vip when the cluster no longer uses it. */
export const removeKubeVipObjects = apiTask(async (input) => {
  const {
    api,
    loaded: { cluster },
    chosen,
  } = input;
  // nodes that are not updated may still need them
  if (!api || hasKubeVip(cluster) || !cluster.controlPlaneNodes.every(({ name }) => chosen.has(name))) return undefined;
  const objects = await formerRights(api);
  if (!objects.length) return undefined;
  const run = async ({ results, signal }: ApiContext) => {
    const retry = retryFor(scaled(60), signal);
    results.objects.push(...(await removeFormerRights(await changingApi(input), objects, retry)));
  };
  return { objects, run };
});

/** Every cluster has it, including those of kubeadm. */
export const CLUSTER_INFO_PATH = PATHS.configMaps.named('kube-public', 'cluster-info');

/** Whether this is the first `apply` over SSH, or the first one has ended before it created the API objects. */
async function isNewCluster(input: ApiInput): Promise<boolean> {
  if (input.access !== 'ssh') return false;
  const { controlPlane, connections } = input;
  if (controlPlane?.plan.mode === 'first-boot') return true;
  const retry = retryFor(scaled(60), connections.signal);
  return !(await readObject(await readyApi(connections), CLUSTER_INFO_PATH, CLUSTER_INFO, retry));
}

/** With a load balancer on each machine, kube-proxy needs it there before its configuration changes. */
export const areWorkersFirst = ({ loadBalancer }: Pick<Cluster, 'loadBalancer'>): boolean =>
  loadBalancer.type === 'local';

/** The Deployment of CoreDNS is applied by the tasks in coredns.ts. */
export const isCoreDns = ({ kind, name }: Pick<ClusterObject, 'kind' | 'name'>): boolean =>
  kind === 'Deployment' && name === 'coredns';

/** What the cluster needs in the API, and the record of its generation. */
export function objectsOf(
  { cluster, context }: CheckedCluster,
  { identities, trust }: Pick<RenderedDirectory, 'identities' | 'trust'>,
): ClusterObjects {
  const desired = clusterObjects(cluster, identities, context);
  // a reader's copy of the directory may lack `pki/generations`
  return trust.generations.length ? { ...desired, objects: [...desired.objects, generationsObject(trust)] } : desired;
}

export const delivery = (input: ApiInput, objects: readonly ClusterObject[]): PlannedTask<ApiContext> => ({
  when: areObjectsDue,
  run: (context) => deliver(context, input, { objects, nodes: [] }),
});

async function deliver({ run, results, registration, change }: ApiContext, input: ApiInput, given: ClusterObjects) {
  const desired = { ...given, objects: given.objects.map((object) => holdUntested(change, object)) };
  const { changed, unregistered } = await deliverObjects(run, await changingApi(input), desired, registration);
  results.objects.push(...changed);
  if (!unregistered.length) return;
  if (!registration) throw notRegistered(unregistered, REGISTER_SECONDS);
  registration.onTimeout(unregistered);
}

export async function deliverObjects(
  { onEvent, signal }: Pick<Run, 'onEvent' | 'signal'>,
  api: ObjectApi,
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

const BINDING_REF = { kind: 'RoleBinding', namespace: 'kube-system', name: 'kube-vip' };
const PATH = PATHS.roleBindings.named(BINDING_REF.namespace, BINDING_REF.name);
const BINDING = objectName(BINDING_REF);

/**
 * If kube-vip no longer holds the virtual IP address, its permission must be removed. Otherwise a machine that was offline would
 * start its old kube-vip and take over the address.
 */
export async function formerRights(api: ObjectApi): Promise<readonly ObjectChange[]> {
  const binding = await readObject(api, PATH, BINDING, retryFor(10));
  // other installers create their own kube-vip objects
  const isOurs = binding?.subjects?.some(({ name }) => name?.startsWith(KUBE_VIP_USERS));
  return isOurs ? [deletionOf(BINDING_REF)] : [];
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
