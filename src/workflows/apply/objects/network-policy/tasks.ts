import type { ApiClient } from '../../../../clients/api-client.ts';
import { deleteObject, retryFor } from '../../../../clients/api-retry.ts';
import { ignoreProbeError } from '../../../../clients/probe-error.ts';
import { KUBE_ROUTER, lacksImage } from '../../../../health/checks/network/pods.ts';
import { targetOf } from '../../../../health/checks/work/rollout.ts';
import { annotateRecord } from '../../../../health/state/bootstrap-config-map.ts';
import { nameOf } from '../../../../kubernetes/api/manifest.ts';
import { isServing, namespaceOf, PATHS, type Pod } from '../../../../kubernetes/api/objects.ts';
import { objectName, objectPath } from '../../../../render/cluster/object.ts';
import { deletionOf, readLive } from '../../../../rollout/objects/diff-objects.ts';
import { applyOne } from '../../../../rollout/objects/server-side-apply.ts';
import type { PlanPart } from '../../../../rollout/plan/types.ts';
import { BootstrapError } from '../../../../util/errors.ts';
import type { JsonMap } from '../../../../util/json.ts';
import { listed } from '../../../../util/text.ts';
import { scaled } from '../../../../util/timeouts.ts';
import type { ApiTaskContext } from '../../context.ts';
import type { ApiTaskInput } from '../../input.ts';
import { alwaysRun, defineApiTask } from '../../task.ts';
import { openApiWithObjectLock } from '../api-objects.ts';
import { writeRolloutAnnotation } from '../workloads/plan.ts';
import { buildCleanupDaemonSet, isCleanupDaemonSet } from './cleanup.ts';
import { awaitKubeRouterPods } from './pods.ts';

/** The tasks that turn the enforcement of NetworkPolicies on and off. kube-router enforces them, as a DaemonSet. */

/** When `spec.networking.networkPolicy` is turned on, waits until the nodes have their rules. `applyApiObjects` creates kube-router. */
export const awaitPolicyEnforcement = defineApiTask(async (input) => {
  if (!input.config.cluster.networking.networkPolicy || !input.read.desiredObjects()) return undefined;

  const step = 'waiting until NetworkPolicies are enforced';
  const run = async (context: ApiTaskContext) => {
    const api = await openApiWithObjectLock(input);
    const retry = () => retryFor(scaled(60), context.signal);
    // the annotation makes the next run wait again if this one fails or is interrupted
    await annotateRecord(api, 'network-policy', 'pending', retry());

    const { failures } = await awaitKubeRouterPods(api, context, isServing);
    if (!failures.length) {
      await annotateRecord(api, 'network-policy', undefined, retry());
      return;
    }

    const message = ['kube-router does not enforce NetworkPolicies on these nodes:', ...failures].join('\n  ');
    const hint = 'fix this and run the same command again, or set spec.networking.networkPolicy to false';
    throw new BootstrapError('failed', message, { hint });
  };

  const live = await readKubeRouter(input);
  // without an API, only a new cluster is known to get kube-router in this run
  if (live === 'unknown') return { step, run, when: ({ mode }) => mode === 'first-boot' };
  if (live === 'absent' || isCleanupDaemonSet(live)) return { step, run, part: await describePolicies(input) };

  const isPending = (await input.read.annotation('network-policy')) !== '';
  return isPending ? { step, run, when: alwaysRun } : undefined;
});

const RBAC = { apiVersion: 'rbac.authorization.k8s.io/v1', namespace: undefined, name: KUBE_ROUTER.name };

/** The DaemonSet is deleted last: while it exists, the next run resumes the removal. */
const OBJECTS_TO_DELETE = [
  { ...RBAC, kind: 'ClusterRoleBinding' },
  { ...RBAC, kind: 'ClusterRole' },
  { ...KUBE_ROUTER, apiVersion: 'v1', kind: 'ServiceAccount' },
  KUBE_ROUTER,
];

/** When the setting is turned off, removes kube-router and its rules, which would otherwise keep blocking traffic. */
export const removePolicyEnforcement = defineApiTask(async (input) => {
  if (input.config.cluster.networking.networkPolicy || !input.read.desiredObjects()) return undefined;
  const live = await readKubeRouter(input);
  if (live === 'absent' || live === 'unknown') return undefined;

  const run = async (context: ApiTaskContext) => {
    const api = await openApiWithObjectLock(input);
    const retry = () => retryFor(scaled(60), context.signal);
    await annotateRecord(api, 'network-policy', undefined, retry());
    await writeRolloutAnnotation(api, KUBE_ROUTER, undefined);
    await applyOne(api, buildCleanupDaemonSet(live, input.workspace.packageDir), retry(), { overrides: 'all' });
    if (!(await awaitCleanup(api, context))) {
      // the DaemonSet is kept, so that it cleans up the nodes that are down when they return
      context.results.objects.push(objectName(KUBE_ROUTER));
      return;
    }

    for (const object of OBJECTS_TO_DELETE) {
      await deleteObject(api, objectPath(object), objectName(object), retry());
      context.results.objects.push(objectName(object));
    }
  };

  const part = await describePolicies(input);
  return { step: 'removing the rules of NetworkPolicies', part, objects: OBJECTS_TO_DELETE.map(deletionOf), run };
});

/**
 * @returns false if nodes that are not ready still need the DaemonSet
 * @throws BootstrapError `failed` if a ready node keeps its rules
 */
async function awaitCleanup(api: ApiClient, context: ApiTaskContext): Promise<boolean> {
  // a missing image may be the reason for turning kube-router off
  const isDone = (pod: Pod) => isServing(pod) || lacksImage(pod);
  const { rollout, failures } = await awaitKubeRouterPods(api, context, isDone);
  if (failures.length) {
    const message = ['the rules of NetworkPolicies were not removed from these nodes:', ...failures].join('\n  ');
    throw new BootstrapError('failed', message, { hint: 'fix this or reboot them, then run the same command again' });
  }

  const { current = [], outdated = [] } = rollout ?? {};
  const withoutImage = current.filter(lacksImage).map(targetOf);
  if (withoutImage.length)
    context.run.warn(
      `${listed(withoutImage)} cannot pull the image of kube-router, so no rules were removed there`,
      'if kube-router has run there, a reboot removes them',
    );

  const down = [...outdated, ...current.filter((pod) => !isDone(pod))].map(targetOf);
  if (down.length)
    context.run.warn(
      `nodes that are not ready may still have the rules of NetworkPolicies: ${listed(down)}`,
      `${objectName(KUBE_ROUTER)} removes them when the nodes return; then run the same command again`,
    );
  return !down.length;
}

/** Reads the DaemonSet of kube-router. It is `unknown` if no API server responds, or if the user may not read the DaemonSet */
async function readKubeRouter(input: ApiTaskInput): Promise<JsonMap | 'absent' | 'unknown'> {
  if (!input.api) return 'unknown';

  const onHidden = input.access === 'read-only' ? input.onHidden : undefined;
  const live = await readLive(input.api, { ...KUBE_ROUTER, data: {} }, retryFor(10, input.signal), onHidden);
  return live === 'hidden' ? 'unknown' : (live ?? 'absent');
}

/** The part of the plan for turning enforcement on or off. It lists every NetworkPolicy, because all begin or cease to apply. */
async function describePolicies({ api, config, signal }: ApiTaskInput): Promise<PlanPart> {
  const enforced = config.cluster.networking.networkPolicy;
  const found = await api?.list(PATHS.networkPolicies.all, { metadataOnly: true, signal }).catch(ignoreProbeError);
  const policies = found?.map((each) => `${namespaceOf(each)}/${nameOf(each)}`);
  const change = `NetworkPolicies ${enforced ? 'begin' : 'cease'} to apply`;

  return {
    label: 'policies',
    rows: [`${change}: ${describeNames(policies)}`],
    summary: [change],
    data: { networkPolicies: { enforced, policies: policies ?? null } },
  };
}

function describeNames(policies: readonly string[] | undefined): string {
  if (!policies) return 'they could not be read; `kubectl get networkpolicies --all-namespaces` lists them';
  return policies.join(', ') || 'the cluster has none';
}
