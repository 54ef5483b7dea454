import { type ApiClient, listPodsOn } from '../../../clients/api-client.ts';
import { kubeletSetupIn } from '../../../health/pods/desired.ts';
import { readNode } from '../../../health/state/node-objects.ts';
import { nameOf, readManifest } from '../../../kubernetes/api/manifest.ts';
import {
  controllerOf,
  isFinished,
  isMirrorPod,
  isTerminating,
  namespaceOf,
  PATHS,
  type Pod,
} from '../../../kubernetes/api/objects.ts';
import { hasStricterTopology, listRemovedSysctls, TOPOLOGY_HARM } from '../../../kubernetes/kubelet/admission.ts';
import { listFittingPods } from '../../../kubernetes/kubelet/allocatable.ts';
import { asSettings } from '../../../kubernetes/kubelet/pod-state.ts';
import { KUBELET_DROP_IN } from '../../../render/layout.ts';
import { nameOnNode, podNameOf } from '../../../render/static-pods/static-pod.ts';
import { startingPods } from '../../../rollout/plan/has-changes.ts';
import { messageWithCode } from '../../../rules/reject-changes.ts';
import { findRejections } from '../../../rules/rules.ts';
import { suggest } from '../../../util/advice.ts';
import { nothingChanged } from '../../../util/changed.ts';
import { mapConcurrent } from '../../../util/concurrency.ts';
import { BootstrapError, ignoreBootstrapError } from '../../../util/errors.ts';
import { listed } from '../../../util/text.ts';
import type { NodeToUpdate, TaskInput } from '../input.ts';
import type { Task } from '../task.ts';
import {
  hasEvictionThresholdChange,
  hasSettingsChange,
  listChangedKubeletFields,
  revertsKubeletEdit,
} from '../verify/test-plan.ts';
import { acceptStops } from './accepted-stops.ts';

/**
 * Predicts whether new kubelet settings or static pods would stop the pods that run on a node, and rejects the change
 * if so.
 */

/** The KubeletConfiguration fields that determine how much of a node pods can use. */
const CAPACITY_FIELDS =
  /Reserved$|^(reservedSystemCPUs|evictionHard|mergeDefaultEvictionSettings|maxPods|podsPerCore)$/;

/** A line of a diff that adds or changes a request or a limit. */
const NEW_RESOURCE_LINE = /^\+.*\b(cpu|memory|ephemeral-storage):/m;

/** Whether the node may get fewer allocatable resources, or its static pods may request more. Only then are its pods listed. */
function mayLoseCapacity(node: NodeToUpdate): boolean {
  // even with unchanged settings, the update can overwrite a manual edit of the kubelet's files
  if (!hasSettingsChange(node)) return revertsKubeletEdit(node);
  if (listChangedKubeletFields(node).some((field) => CAPACITY_FIELDS.test(field))) return true;

  return node.plan.changes.some(({ kind, path, effect, diff }) => {
    if (effect.kind !== 'manifest') return path === KUBELET_DROP_IN;
    return kind === 'create' || diff === undefined || NEW_RESOURCE_LINE.test(diff);
  });
}

/**
 * Describes the pods that the update of a node would stop: for a shortage of resources, forbidden sysctls, or new eviction thresholds.
 * @throws ProbeError
 */
async function readLosses(
  api: ApiClient,
  update: NodeToUpdate,
  signal: AbortSignal,
): Promise<Record<'shortages' | 'forbidden' | 'evictions', readonly string[]>> {
  const { plan, running } = update;
  const { name, fileSet } = update.node;
  const [nodeObject, pods] = await Promise.all([readNode(api, name, { signal }), listPodsOn(api, name, signal)]);
  if (!nodeObject) return { shortages: [], forbidden: [], evictions: [] };

  const replaced = plan.pods.map(({ pod }) => nameOnNode(pod, name));
  const active = pods.filter((pod) => !isFinished(pod) && !isTerminating(pod));
  const staying = listFittingPods(nodeObject, active).filter((pod) => {
    if (isMirrorPod(pod)) return !replaced.includes(podNameOf(namespaceOf(pod), nameOf(pod)));
    // a drain evicts all other pods, except for those of DaemonSets
    return !plan.staleState?.drains || controllerOf(pod)?.kind === 'DaemonSet';
  });

  const added = fileSet.files
    .filter(({ effect }) => effect.kind === 'manifest' && startingPods(plan).includes(effect.pod))
    .map(({ content }): Pod => readManifest(content) ?? {});

  const wanted = kubeletSetupIn(fileSet);
  const podsOnNode = { node: name, nodeObject, now: running, wanted, staying, added };
  const found = await findRejections('apply', { podsOnNode });
  const rowsOf = (code: string) => found.filter((each) => each.code === code).map(messageWithCode);
  const evictions = await readEvictions(api, update, signal);
  return { shortages: rowsOf('pod-capacity'), forbidden: rowsOf('pod-sysctls'), evictions };
}

/** The new eviction thresholds that the node is already beyond. None if its kubelet does not respond. */
async function readEvictions(api: ApiClient, update: NodeToUpdate, signal: AbortSignal): Promise<readonly string[]> {
  if (!hasEvictionThresholdChange(update)) return [];

  const { node, running } = update;
  const path = `${PATHS.nodes.named(node.name.toLowerCase())}/proxy/stats/summary`;
  const response = await api.request('GET', path, { signal }).catch(ignoreBootstrapError);
  const disks = [{ node: node.name, now: running, wanted: kubeletSetupIn(node.fileSet), disks: response?.body }];
  return (await findRejections('apply', { disks })).map(messageWithCode);
}

const losesSysctls = ({ node, running, plan }: NodeToUpdate): boolean =>
  plan.kubelet !== 'start' && listRemovedSysctls(running, kubeletSetupIn(node.fileSet)).length > 0;

/** A stricter topology policy can make the kubelet reject running pods, unless the node is drained or has only one NUMA node. */
function warnOfStricterTopology({ changing, surveyed }: TaskInput): readonly string[] {
  const nodes = changing
    .filter(({ node, running }) => hasStricterTopology(asSettings(running), asSettings(kubeletSetupIn(node.fileSet))))
    .filter(({ node, plan }) => !plan.staleState?.drains && !surveyed.get(node.name)?.facts.cpus?.hasOneNumaNode)
    .map(({ node }) => node.name);
  return nodes.length ? [`${listed(nodes, 10)}: ${TOPOLOGY_HARM}`] : [];
}

/** The error, with advice for one kind of loss: a shortage of resources first, then eviction thresholds, then sysctls. */
function rejection(rows: readonly string[], overfullNode: string | undefined, evicts: boolean): BootstrapError {
  const lines = [`the new settings would make the kubelet stop running pods, so ${nothingChanged()}:`, ...rows];
  let advice = 'keep these sysctls in allowedUnsafeSysctls, or remove them from the pods first, in a separate change';
  if (evicts)
    advice = 'free space on these nodes, or lower the thresholds in spec.kubelet.config.evictionHard (0% for none)';
  if (overfullNode)
    advice = `leave more resources for pods, or move the pods first: ${suggest(`bootstrap nodes drain ${overfullNode}`)}, the same command with \`--node ${overfullNode}\`, then ${suggest(`bootstrap nodes uncordon ${overfullNode}`)}`;
  const hint = `${advice}. --force stops them, regardless of disruption budgets`;
  return new BootstrapError('refused', lines.join('\n  '), { hint });
}

/**
 * Rejects settings that leave too few resources for the pods that run on a node, or that forbid their sysctls. With `--force`, the plan
 * announces that they stop.
 */
export const rejectLossOfPods: Task = async (input) => {
  const { changing, config, read, force, signal } = input;
  const warnings = [...warnOfStricterTopology(input)];
  const due = changing.filter((each) => mayLoseCapacity(each) || losesSysctls(each));
  if (!due.length || !config.cluster.controlPlaneNodes.length) return warnings.length ? { warnings } : undefined;

  const api = await read.anyApi();
  const results = await mapConcurrent(due, async (each) => ({
    node: each.node.name,
    losses: api && (await readLosses(api, each, signal).catch(ignoreBootstrapError)),
  }));

  const unread = results.filter(({ losses }) => !losses).map(({ node }) => node);
  if (unread.length)
    warnings.push(`not checked: whether the pods on ${listed(unread)} still fit, because the API does not list them`);
  const rows = results.flatMap(({ losses }) => Object.values(losses ?? {}).flat());
  if (!rows.length) return { warnings };

  const overfull = results.filter(({ losses }) => losses?.shortages.length).map(({ node }) => node);
  const rejecting = results.filter(({ losses }) => losses?.forbidden.length).map(({ node }) => node);
  const evicting = results.filter(({ losses }) => losses?.evictions.length).map(({ node }) => node);
  const losing = [...new Set([...overfull, ...rejecting, ...evicting])];
  const summary = [`pods stop on ${listed(losing)}${force ? '' : ', so this needs --force'}`];
  return {
    warnings,
    part: { label: 'stop', rows, summary, restarts: ['pods'], data: { stoppedPods: rows } },
    check: () => {
      if (!force) throw rejection(rows, overfull[0], evicting.length > 0);
    },
    run: async ({ change }) => {
      acceptStops(change, 'overfullNodes', overfull);
      if (force) acceptStops(change, 'rejectingNodes', rejecting);
    },
  };
};

/** Only announces the pods that stop, because a recovery or an automatic rollback must not be rejected once it has begun. */
export const announceLossOfPods: Task = (input) => rejectLossOfPods({ ...input, force: true });
