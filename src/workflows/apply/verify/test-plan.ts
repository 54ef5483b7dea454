import { OWN_PODS } from '../../../health/causes/cause.ts';
import { hasClientsToMove } from '../../../health/endpoints/reach.ts';
import { kubeletConfigIn } from '../../../health/pods/desired.ts';
import type { Step } from '../../../health/smoke-test/steps.ts';
import { workloads } from '../../../render/cluster/cluster-objects.ts';
import { KUBELET_DROP_IN, POD_COMPONENTS } from '../../../render/layout.ts';
import { processChanges } from '../../../rollout/plan/has-changes.ts';
import type { Plan } from '../../../rollout/plan/types.ts';
import { isOfPki } from '../../../rollout/renewed-files.ts';
import { below, isMap, jsonText, sameJson } from '../../../util/json.ts';
import { sha256 } from '../../../util/sha256.ts';
import type { NodeChange } from '../../verify/change-test.ts';
import type { NodeToUpdate, TaskInput } from '../input.ts';
import type { WorkloadPlan } from '../objects/workloads/plan.ts';
import type { PackageChange } from '../prepare/package-changes.ts';

/** Chooses where a change is tested. Everything here is pure. */

/** Workers that join with a token, and kubeadm, read the settings of the nodes from these objects. */
export const SETTINGS_CONFIG_MAPS = ['ConfigMap kube-system/kubelet-config', 'ConfigMap kube-system/kubeadm-config'];

/** Whether the node ran before, and gets new settings. Restoring its files is not a change. */
export const hasSettingsChange = ({ plan }: NodeToUpdate): boolean =>
  !plan.recorded && (plan.currentRevision !== undefined || plan.changes.some(({ before }) => before));

function listChangedKubeletFields({ node, running }: NodeToUpdate): readonly string[] {
  const configs = [running.kubelet, kubeletConfigIn(node.fileSet)] as const;
  const fields = new Set(configs.flatMap((config) => (isMap(config) ? Object.keys(config) : [])));
  return [...fields].filter((field) => !sameJson(below(configs[0], field), below(configs[1], field))).sort();
}

const hasKubeletFieldChange = (node: NodeToUpdate, fields: readonly string[]): boolean =>
  listChangedKubeletFields(node).some((field) => fields.includes(field));

const hasEvictionThresholdChange = (node: NodeToUpdate): boolean =>
  hasKubeletFieldChange(node, ['evictionHard', 'evictionSoft', 'kubeReserved', 'systemReserved']) ||
  node.plan.changes.some(
    ({ path, diff = '' }) => path === KUBELET_DROP_IN && /^[+-].*--(eviction|\w+-reserved)/m.test(diff),
  );

const NODE_DAEMONS = ['kubelet', 'containerd'];

/** Without the user's static pods. */
function listRestarts({ node, plan }: NodeToUpdate): readonly string[] {
  // the plan does not list what an interrupted run has installed
  if (plan.unfinished) return node.node.role === 'worker' ? NODE_DAEMONS : [...NODE_DAEMONS, ...POD_COMPONENTS];
  return processChanges(plan)
    .map(({ what }) => what)
    .filter((what) => [...NODE_DAEMONS, ...OWN_PODS].includes(what));
}

/** A change of a node. Those of the same `kind` need only one smoke test. */
type PlannedTest = NodeChange & { readonly kind: string };

/** The nodes on which our own processes get new settings, in the order of the rollout. */
export function planTestsForReconfiguredNodes({ controlPlane, workers }: TaskInput): readonly PlannedTest[] {
  return [...(controlPlane?.nodes ?? []), ...workers].filter(hasSettingsChange).flatMap((each) => {
    const restarted = listRestarts(each);
    // the test cannot pass on an unhealthy node, so the next one gets it too
    const kind = [restarted, listChangedKubeletFields(each), controlPlane?.plan.unhealthy.has(each.node.name)].join();
    return restarted.length
      ? [{ machine: each.node, kind, restarted, hasNewThresholds: hasEvictionThresholdChange(each) }]
      : [];
  });
}

/** The same for new packages. */
export function planPackageTests(changes: readonly PackageChange[]): readonly PlannedTest[] {
  return changes.map(({ machine, programs }) => {
    const restarted = programs.map(({ program }) => program);
    return { machine, kind: `packages ${restarted}`, restarted, hasNewThresholds: false };
  });
}

/** A new kube-proxy is tried on a control-plane node, whose kubelet needs no endpoint. */
export const planWorkloadTests = ({ controlPlane }: TaskInput) =>
  (controlPlane?.nodes ?? [])
    .filter(({ node }) => !controlPlane?.plan.unhealthy.has(node.name))
    .map(({ node }) => ({ machine: node, kind: 'workloads' }));

const LOAD_BALANCER_PODS = ['kube-vip', 'haproxy', 'keepalived'];

/** The steps that only work again when all parts of the change are in place. */
export function listPostponedTestSteps(
  input: TaskInput,
  plan: Plan,
  planned: readonly WorkloadPlan[],
): readonly Step[] {
  const nodes = input.changing.filter(hasSettingsChange);
  const changes = (...fields: readonly string[]) => nodes.some((node) => hasKubeletFieldChange(node, fields));
  const pods = nodes.flatMap((node) => node.plan.pods);
  const steps: Step[] = [];
  if (
    hasClientsToMove(input.endpoints) ||
    pods.some(({ pod, kind }) => LOAD_BALANCER_PODS.includes(pod) && kind !== 'restart')
  )
    steps.push('endpoint', 'token', 'dns', 'service', 'api-service');
  if (planned.some(({ splitsNetwork }) => splitsNetwork)) steps.push('webhooks', 'dns', 'dns-service', 'pod-network');
  // the other objects may install that DNS server
  if (
    changes('clusterDNS', 'clusterDomain') &&
    plan.objects?.some(({ object }) => !SETTINGS_CONFIG_MAPS.includes(object))
  )
    steps.push('dns', 'dns-service');
  // the requests for these certificates are approved at the end
  if (changes('serverTLSBootstrap')) steps.push('log');
  return steps;
}

/** The same for all runs with the same settings, also after a renewal of certificates that restarts nothing. */
export function computeSettingsDigest({ loaded: { cluster, context }, rendered }: TaskInput): string {
  const files = rendered.fileSets.flatMap((each) => each.files.filter(({ path }) => !isOfPki(path)));
  const objects = workloads(cluster, context).map(({ data }) => data);
  const contents = [...new Set(files.map((file) => sha256(file.content)))].sort();
  return sha256(jsonText([contents, objects, cluster.packages?.containerdVersion ?? ''])).slice(0, 16);
}
