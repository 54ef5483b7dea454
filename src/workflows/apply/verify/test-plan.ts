import { OWN_PODS } from '../../../health/causes/cause.ts';
import { hasClientsToMove } from '../../../health/endpoints/reach.ts';
import { kubeletConfigIn } from '../../../health/pods/desired.ts';
import type { StopKind } from '../../../health/pods/stopped.ts';
import type { NodeFacts } from '../../../machines/node-facts.ts';
import { releaseName } from '../../../render/cluster/charts.ts';
import { workloads } from '../../../render/cluster/cluster-objects.ts';
import { objectName } from '../../../render/cluster/object.ts';
import { KUBELET_CONFIG, KUBELET_DROP_IN, POD_COMPONENTS } from '../../../render/layout.ts';
import { processChanges } from '../../../rollout/plan/has-changes.ts';
import type { Plan } from '../../../rollout/plan/types.ts';
import { isOfPki } from '../../../rules/renewal.ts';
import { below, isMap, jsonText, sameJson, textAt } from '../../../util/json.ts';
import { sha256 } from '../../../util/sha256.ts';
import type { NodeChange } from '../../smoke-test/session.ts';
import type { Step } from '../../smoke-test/steps/steps.ts';
import type { ChangeProgress } from '../change.ts';
import { acceptedStops } from '../check/accepted-stops.ts';
import type { NodeToUpdate, TaskInput } from '../input.ts';
import type { WorkloadPlan } from '../objects/workloads/plan.ts';
import type { PackageChange } from '../prepare/package-changes.ts';

/** Chooses the nodes on which the smoke test (`tests.ts`) checks a change, and which of its steps must wait. Everything here is pure. */

/** Workers that join with a token, and kubeadm, read the settings of the nodes from these objects. */
export const SETTINGS_CONFIG_MAPS = ['ConfigMap kube-system/kubelet-config', 'ConfigMap kube-system/kubeadm-config'];

/**
 * Whether a node that ran before gets new settings. `plan.recorded` means that its current revision already has the desired
 * files, so the plan at most restores files that were edited on the node.
 */
export const hasSettingsChange = ({ plan }: NodeToUpdate): boolean =>
  !plan.recorded && (plan.currentRevision !== undefined || plan.changes.some(({ before }) => before));

/** Whether a running kubelet loses settings that were edited on its node. Its pods may depend on them. */
export const revertsKubeletEdit = ({ plan }: NodeToUpdate): boolean =>
  plan.recorded &&
  plan.kubelet !== 'start' &&
  plan.changes.some(({ path, before, diff }) => before && diff && [KUBELET_CONFIG, KUBELET_DROP_IN].includes(path));

export function listChangedKubeletFields({ node, running }: NodeToUpdate): readonly string[] {
  const now = running.kubelet;
  const desired = kubeletConfigIn(node.fileSet);
  const fields = new Set([now, desired].filter(isMap).flatMap((config) => Object.keys(config)));
  return [...fields].filter((field) => !sameJson(below(now, field), below(desired, field))).sort();
}

const hasKubeletFieldChange = (node: NodeToUpdate, fields: readonly string[]): boolean =>
  listChangedKubeletFields(node).some((field) => fields.includes(field));

const EVICTION_FIELDS = [
  'evictionHard',
  'evictionSoft',
  'evictionSoftGracePeriod',
  'mergeDefaultEvictionSettings',
  'enforceNodeAllocatable',
  'kubeReserved',
  'systemReserved',
];
const CHANGED_EVICTION_FLAG = /^[+-].*--(eviction|\w+-reserved)/m;

export const hasEvictionThresholdChange = (node: NodeToUpdate): boolean =>
  hasKubeletFieldChange(node, EVICTION_FIELDS) ||
  node.plan.changes.some(({ path, diff = '' }) => path === KUBELET_DROP_IN && CHANGED_EVICTION_FLAG.test(diff));

const NODE_DAEMONS = ['kubelet', 'containerd'];

/** The processes that change on a node, without the user's static pods. */
function listRestarts({ node, plan }: NodeToUpdate): readonly string[] {
  // the plan does not list what an interrupted run has installed
  if (plan.unfinished) return node.node.role === 'worker' ? NODE_DAEMONS : [...NODE_DAEMONS, ...POD_COMPONENTS];
  return processChanges(plan)
    .map(({ what }) => what)
    .filter((what) => [...NODE_DAEMONS, ...OWN_PODS].includes(what));
}

/** A change of a node. Those of the same `kind` need only one smoke test. */
export type PlannedTest = NodeChange & { readonly kind: string; readonly drains: boolean };

/** The kinds of pod stops that this change could cause, and that the plan has not announced. The test watches for these. */
export function listUnannouncedStops(
  { machine: { name }, restarted, hasNewThresholds, drains }: PlannedTest,
  change: ChangeProgress,
): readonly StopKind[] {
  const { overfullNodes, rejectingNodes } = acceptedStops(change);
  const kinds: StopKind[] = overfullNodes.has(name) ? [] : ['displaced'];
  if (!restarted.some((each) => NODE_DAEMONS.includes(each))) return kinds;

  if (!rejectingNodes.has(name)) kinds.push('rejected');
  if (hasNewThresholds && !overfullNodes.has(name)) kinds.push('evicted');
  if (!drains && !change.repairs.planned.some(({ node }) => node === name)) kinds.push('recreated');
  return kinds;
}

/** The nodes on which our own processes get new settings, in the order of the rollout. */
export function planTestsForReconfiguredNodes({ controlPlane, workers }: TaskInput): readonly PlannedTest[] {
  const nodes = [...(controlPlane?.nodes ?? []), ...workers].filter(
    (each) => hasSettingsChange(each) || revertsKubeletEdit(each),
  );

  return nodes.flatMap((each) => {
    const restarted = listRestarts(each);
    if (!restarted.length) return [];

    const hasNewThresholds = hasEvictionThresholdChange(each);
    // nodes with the same `kind` share one smoke test, so each entry is a reason to test a node separately
    const kind = [
      restarted,
      listChangedKubeletFields(each),
      // the test cannot pass on an unhealthy node, so that node must not stand in for the healthy ones
      controlPlane?.plan.unhealthy.has(each.node.name),
      // no revision contains manually edited thresholds, so each such node is tested while its own step can still restore them
      hasNewThresholds && revertsKubeletEdit(each) && each.node.name,
    ].join();
    return [{ machine: each.node, kind, restarted, drains: each.plan.staleState?.drains === true, hasNewThresholds }];
  });
}

/** The tests for nodes that get new packages. */
export function planPackageTests(changes: readonly PackageChange[]): readonly PlannedTest[] {
  return changes.map(({ machine, programs, drains }) => {
    const restarted = programs.map(({ program }) => program);
    return { machine, kind: `packages ${restarted}`, restarted, drains, hasNewThresholds: false };
  });
}

/**
 * The nodes on which new pods of kube-proxy, flannel or CoreDNS can be tested. Control-plane nodes come first, because their
 * kubelets need no API endpoint. DaemonSets are also tested on workers, which may have a different kernel or firewall.
 */
export function planWorkloadTests(input: TaskInput, planned: readonly WorkloadPlan[]) {
  const { controlPlane, workers, newMachines, connections, chosen } = input;
  if (!planned.length) return [];

  const machines = (controlPlane?.nodes ?? [])
    .map(({ node }) => node)
    .filter(({ name }) => !controlPlane?.plan.unhealthy.has(name));
  if (planned.some(({ own }) => own.kind === 'DaemonSet')) {
    // Kubernetes also replaces the pods on nodes that are not selected
    const others = [...connections.controlPlane, ...connections.workers].filter(({ name }) => !chosen.has(name));
    machines.push(...workers.map(({ node }) => node).filter(({ name }) => !newMachines.has(name)), ...others);
  }

  return machines.map((machine) => ({ machine, kind: 'workloads' }));
}

/** Whether the plan installs an addon or a Helm release that matches `namePattern`, or an object that contains one of `values`. */
function installsObjectFor(
  { config, read }: TaskInput,
  { objects = [] }: Plan,
  namePattern: RegExp,
  values: readonly string[] = [],
): boolean {
  const builtIn = read.desiredObjects()?.objects ?? [];
  const desired = [...builtIn, ...(config.addons() ?? []).flatMap((addon) => addon.objects)];
  // only whole words count, so that 10.0.0.1 does not match 10.0.0.10
  const hasValue = (data: unknown) =>
    jsonText(data)
      .split(/\\n|[^\w.:-]/)
      .some((word) => values.includes(word));

  return objects.some(({ kind, object, ref, isApproval }) => {
    const installsNothing =
      kind === 'delete' || isApproval || ref?.kind === 'Node' || SETTINGS_CONFIG_MAPS.includes(object);
    if (installsNothing) return false;

    const isBuiltIn = builtIn.some((each) => objectName(each) === object);
    if (namePattern.test(object) && !isBuiltIn) return true;

    // a Helm release has no reference
    if (!ref) return config.charts().some((chart) => releaseName(chart) === object && hasValue(chart.values));
    return desired.some((each) => each.kind === ref.kind && each.name === ref.name && hasValue(each.data));
  });
}

function listNewDnsSettings(node: NodeToUpdate): readonly string[] {
  const config = kubeletConfigIn(node.node.fileSet);
  const settings = [];
  if (hasKubeletFieldChange(node, ['clusterDNS'])) settings.push(textAt(config, 'clusterDNS', 0));
  if (hasKubeletFieldChange(node, ['clusterDomain'])) settings.push(textAt(config, 'clusterDomain'));
  return settings.filter(Boolean);
}

const LOAD_BALANCER_PODS = ['kube-vip', 'haproxy', 'keepalived'];

/** The steps of the smoke test that are postponed, because they only work again when all parts of the change are in place. */
export function listPostponedTestSteps(
  input: TaskInput,
  plan: Plan,
  planned: readonly WorkloadPlan[],
): readonly Step[] {
  const nodes = input.changing.filter(hasSettingsChange);
  const steps: Step[] = [];

  const pods = nodes.flatMap((node) => node.plan.pods);
  const changesLoadBalancer = pods.some(({ pod, kind }) => LOAD_BALANCER_PODS.includes(pod) && kind !== 'restart');
  if (hasClientsToMove(input.endpoints) || changesLoadBalancer)
    steps.push('endpoint', 'token', 'dns', 'service', 'api-service');
  if (planned.some(({ splitsNetwork }) => splitsNetwork)) steps.push('webhooks', 'dns', 'dns-service', 'pod-network');

  const dnsSettings = nodes.flatMap(listNewDnsSettings);
  if (dnsSettings.length && installsObjectFor(input, plan, /dns/i, dnsSettings)) steps.push('dns', 'dns-service');

  // reading the log of a pod needs the kubelet's new serving certificate, which must be approved first
  if (nodes.some((node) => hasKubeletFieldChange(node, ['serverTLSBootstrap']))) {
    const isApprovedAtEnd =
      input.config.cluster.common.kubelet.serverCertificates || plan.objects?.some(({ isApproval }) => isApproval);
    if (isApprovedAtEnd || installsObjectFor(input, plan, /approver|csr/i)) steps.push('log');
  }

  return steps;
}

/**
 * Identifies the files that a run installs. The next run compares it to find out whether it resumes this run, and may use its
 * test results. Any difference counts, even an added node. `isChangeCorrected` is stricter: it needs an edit of an existing
 * part.
 *
 * Do not change the formula: running clusters store this digest, and their failed tests would no longer stop the same change.
 */
export function digestForTestRecord({ config: { cluster, context }, rendered }: TaskInput): string {
  const files = rendered.fileSets.flatMap((each) => each.files.filter(({ path }) => !isOfPki(path)));
  const objects = workloads(cluster, context).map(({ data }) => data);
  const contents = [...new Set(files.map((file) => sha256(file.content)))].sort();
  return sha256(jsonText([contents, objects, cluster.packages?.containerdVersion ?? ''])).slice(0, 16);
}

/** Kubelets replace the tokens of their pods within this time. */
const TOKEN_REFRESH_MS = 60 * 60_000;

/** Whether a node returns to the files that it had a short time ago. Running pods then have tokens from before the change that is undone. */
export function undoesRecentChange(
  { revisions, current = 0, clock }: Pick<NodeFacts, 'revisions' | 'current' | 'clock'>,
  desiredDigest: string,
): boolean {
  const [previousRevision, currentRevision] = revisions
    .filter(({ number, takenBack }) => number === current || (number < current && !takenBack))
    .slice(-2);
  return previousRevision?.digest === desiredDigest && clock - Date.parse(currentRevision?.at ?? '') < TOKEN_REFRESH_MS;
}
