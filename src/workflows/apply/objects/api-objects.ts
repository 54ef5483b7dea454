import { type ObjectApi, readObject, retryFor } from '../../../clients/api-retry.ts';
import { ignoreProbeError } from '../../../clients/probe-error.ts';
import { CLUSTER_INFO_PATH } from '../../../health/certificates/held.ts';
import { CLUSTER_INFO } from '../../../health/endpoints/clients.ts';
import { CONFIG_MAP_PATH } from '../../../health/state/bootstrap-config-map.ts';
import { generationsObject } from '../../../health/state/generations.ts';
import { isTurnedOff } from '../../../machines/node-facts.ts';
import { type ClusterObject, type ClusterObjects, isCoreDns, objectPath } from '../../../render/cluster/object.ts';
import {
  type ApplyObjectsOptions,
  applyObjects,
  keptWarning,
  REGISTER_SECONDS,
} from '../../../rollout/objects/apply-objects.ts';
import { diffObjects } from '../../../rollout/objects/diff-objects.ts';
import { notRegistered } from '../../../rollout/objects/mark-nodes.ts';
import { nodeChanges } from '../../../rollout/plan/has-changes.ts';
import type { ObjectChange, Plan } from '../../../rollout/plan/types.ts';
import { readyApi } from '../../../session/connections.ts';
import { type LockedApi, lockedApi } from '../../../session/object-lock.ts';
import type { Run } from '../../../session/run.ts';
import { rejectIfApiIsNewer } from '../../../session/session.ts';
import { scaled } from '../../../util/timeouts.ts';
import { objectsOf } from '../../desired/objects.ts';
import { pauseUntestedDaemonSet } from '../change.ts';
import type { ApiTaskContext } from '../context.ts';
import { failedReplacementOf } from '../control-plane/failed-replacement.ts';
import type { ApiTaskInput } from '../input.ts';
import { alwaysRun, defineApiTask, type PlannedTask, type Task } from '../task.ts';
import { schedulePodNetworkCheck } from '../verify/pod-network.ts';

/**
 * The tasks that lock, compare and apply the API objects that bootstrap manages itself, such as kube-proxy and RBAC
 * rules. CoreDNS has its own tasks (`coredns.ts`).
 */

/** Undefined if the run uses SSH and updates no control-plane node: then no API objects change. */
export function buildDesiredObjects({ access, controlPlane, config, rendered }: ApiTaskInput) {
  if (access === 'ssh' && !controlPlane) return undefined;
  return objectsOf(config, rendered);
}

/** Compares the desired objects with those in the API. Undefined if no objects are desired, or no API server responds. */
export async function compareObjects(input: ApiTaskInput) {
  const desired = input.read.desiredObjects();
  if (!desired || !input.api) return undefined;

  const options = {
    ...(input.access === 'read-only' && { onHidden: input.onHidden }),
    // the API server may just have started
    ...(input.access === 'api' && { retry: retryFor(30, input.signal) }),
  };
  return diffObjects(input.api, desired, options);
}

/**
 * Locks the API objects before they are compared, so that no other run changes them between the plan and the end of this one. If the API
 * accepts no writes, which may be what this run repairs, `openApiWithObjectLock` locks them later.
 */
export const lockObjects = defineApiTask(async (input) => {
  if (input.access === 'read-only' || !input.api || !input.read.desiredObjects()) return undefined;
  if (!input.objectLock) return undefined;

  // 0: no retries if the API accepts no writes
  await input.objectLock.hold(input.api, 0).catch(ignoreProbeError);
  // the previous holder of the lock may have changed the CAs or keys
  await rejectIfApiIsNewer(input.api, input);
  return undefined;
});

/**
 * The API for changes of objects, with their lock.
 * @throws BootstrapError `locked`; `unreachable`
 */
export async function openApiWithObjectLock(input: ApiTaskInput): Promise<LockedApi> {
  if (input.access === 'read-only' || !input.objectLock) throw new Error('a plan changes API objects');
  return lockedApi(input.objectLock, input.access === 'ssh' ? await readyApi(input.connections) : input.api);
}

/** Objects are applied if one differs. If no API server responds, they are applied if a control-plane node changes. */
export const shouldApplyObjects = ({ objects, nodes }: Plan): boolean =>
  objects ? objects.length > 0 : nodes.some(nodeChanges);

/** Applies the desired objects except CoreDNS. Its plan also shows the changes of CoreDNS and of `labelAndTaintControlPlane`. */
export const applyApiObjects = defineApiTask(async (input) => {
  const desired = input.read.desiredObjects();
  if (!desired) return undefined;

  const diff = await input.read.objectDiff();
  return planObjects(input, { ...desired, nodes: [] }, diff?.changes);
});

/** Waits until the control-plane nodes have registered, and sets their labels and taints. */
export const labelAndTaintControlPlane = defineApiTask(async (input) => {
  const desired = input.read.desiredObjects();
  const diff = await input.read.objectDiff();
  if (!desired) return undefined;

  // a node whose kubelet is turned off, and is not started by this run, is not waited for
  const stayingOff = (input.controlPlane?.nodes ?? [])
    .filter(({ facts, plan }) => isTurnedOff(facts) && plan.kubelet === 'none')
    .map(({ node }) => node.name);
  const cannotRegister = (node: string) => diff?.unregistered.includes(node) && stayingOff.includes(node);

  // A machine that boots from user-data registers although the plan changes none of its files. Then this task must run even if
  // no object changes.
  const awaitsNodes = input.access === 'api' || Boolean(input.controlPlane?.members.joining.length);
  return {
    step: 'labels of the control-plane nodes',
    when: awaitsNodes && diff?.unregistered.length ? alwaysRun : shouldApplyObjects,
    run: (context) => {
      const failedNode = failedReplacementOf(context.change)?.toLowerCase();
      const nodes = desired.nodes.filter(({ node }) => !cannotRegister(node) && node.toLowerCase() !== failedNode);
      return applyObjectsWithLock(context, input, { objects: [], nodes });
    },
  };
});

/** Applies only the API objects that publish the trusted CAs and keys. */
export const publishTrustedCasAndKeys: Task = async (input) => {
  const isClusterInfo = ({ kind, name }: ClusterObject) => kind === 'ConfigMap' && name === 'cluster-info';
  const objects = input.read.desiredObjects()?.objects.filter(isClusterInfo);
  if (!objects) return undefined;

  const desired = { objects: [...objects, generationsObject(input.rendered.trust, input.config.cluster)], nodes: [] };
  const diff = input.api && (await diffObjects(input.api, desired));
  return planObjects(input, desired, diff?.changes);
};

function planObjects(
  input: ApiTaskInput,
  desired: ClusterObjects,
  changes?: readonly ObjectChange[],
): PlannedTask<ApiTaskContext> {
  const objects = desired.objects.filter((each) => !isCoreDns(each));
  const run = async (context: ApiTaskContext) => {
    const isNew = await isNewCluster(input);
    // if the API was down during the plan, its record of the CAs and keys is checked now, so that an older one cannot overwrite it
    if (!isNew && !input.api)
      await rejectIfApiIsNewer(await openApiWithObjectLock(input), input, 'the API objects were not applied');

    // a new cluster gets the ConfigMap `kube-system/bootstrap` first, and the pending check of the pod network is recorded in it.
    // Then the next run still does the check if any later step fails
    const recordObjects = isNew ? objects.filter((each) => objectPath(each) === CONFIG_MAP_PATH) : [];
    if (isNew) {
      await applyObjectsWithLock(context, input, { objects: recordObjects, nodes: [] });
      await schedulePodNetworkCheck(await openApiWithObjectLock(input), retryFor(scaled(60), context.signal));
    }

    const others = objects.filter((each) => !recordObjects.includes(each));
    await applyObjectsWithLock(context, input, { ...desired, objects: others });
  };

  return { step: 'API objects', objects: changes ?? 'unknown', when: shouldApplyObjects, run };
}

/** Whether this is the first `apply` over SSH, or the first one has ended before it created the API objects. */
async function isNewCluster(input: ApiTaskInput): Promise<boolean> {
  if (input.access !== 'ssh') return false;
  const { controlPlane, connections } = input;
  if (controlPlane?.plan.mode === 'first-boot') return true;

  const retry = retryFor(scaled(60), connections.signal);
  const api = await readyApi(connections);
  // every cluster has this ConfigMap, including those of kubeadm
  const clusterInfo = await readObject(api, CLUSTER_INFO_PATH, CLUSTER_INFO, retry);
  return !clusterInfo;
}

export const planApplyingObjects = (
  input: ApiTaskInput,
  objects: readonly ClusterObject[],
): PlannedTask<ApiTaskContext> => ({
  when: shouldApplyObjects,
  run: (context) => applyObjectsWithLock(context, input, { objects, nodes: [] }),
});

async function applyObjectsWithLock(
  { run, results, registration, change }: ApiTaskContext,
  input: ApiTaskInput,
  given: ClusterObjects,
) {
  const desired = { ...given, objects: given.objects.map((object) => pauseUntestedDaemonSet(change, object)) };
  const api = await openApiWithObjectLock(input);
  const { changed, unregistered } = await applyAndReportObjects(run, api, desired, registration);
  results.objects.push(...changed);

  if (!unregistered.length) return;
  if (!registration) throw notRegistered(unregistered, REGISTER_SECONDS);
  registration.onTimeout(unregistered);
}

export async function applyAndReportObjects(
  { onEvent, signal }: Pick<Run, 'onEvent' | 'signal'>,
  api: ObjectApi,
  desired: ClusterObjects,
  options: Omit<ApplyObjectsOptions, 'signal' | 'onProgress'> = {},
): Promise<{ readonly changed: readonly string[]; readonly unregistered: readonly string[] }> {
  const nodes = desired.nodes.map(({ node }) => `Node ${node}`);
  const { outcomes, kept, unregistered } = await applyObjects(api, desired, {
    retry: retryFor(scaled(60), signal),
    ...options,
    signal,
    onProgress: ({ object, outcome }) => {
      const isDetail = outcome === 'created' || nodes.includes(object);
      if (outcome !== 'unchanged') onEvent({ kind: 'object', object, what: outcome, isDetail });
    },
  });

  onEvent({ kind: 'diagnostics', diagnostics: kept.map(keptWarning) });
  const changed = outcomes.filter(({ outcome }) => outcome !== 'unchanged').map(({ object }) => object);
  return { unregistered, changed };
}
