import { type ApiClient, listPodsOn } from '../../../clients/api-client.ts';
import { kubeletSetupIn } from '../../../health/pods/desired.ts';
import { readNode } from '../../../health/state/node-objects.ts';
import { fullName, nameOf, readManifest } from '../../../kubernetes/api/manifest.ts';
import {
  controllerOf,
  isFinished,
  isMirrorPod,
  isTerminating,
  namespaceOf,
  type Pod,
} from '../../../kubernetes/api/objects.ts';
import {
  findShortages,
  listFittingPods,
  type Resource,
  type Shortage,
} from '../../../kubernetes/kubelet/allocatable.ts';
import { KUBELET_DROP_IN } from '../../../render/layout.ts';
import { nameOnNode, podNameOf } from '../../../render/static-pods/static-pod.ts';
import { startingPods } from '../../../rollout/plan/has-changes.ts';
import { nothingChanged } from '../../../util/changed.ts';
import { mapConcurrent } from '../../../util/concurrency.ts';
import { BootstrapError, unlessRejected } from '../../../util/errors.ts';
import { listed } from '../../../util/text.ts';
import type { NodeToUpdate } from '../input.ts';
import type { Task } from '../task.ts';
import { hasSettingsChange, listChangedKubeletFields, revertsKubeletEdit } from '../verify/test-plan.ts';

/** The KubeletConfiguration fields that determine how much of a node pods can use. */
const CAPACITY_FIELDS =
  /Reserved$|^(reservedSystemCPUs|evictionHard|mergeDefaultEvictionSettings|maxPods|podsPerCore)$/;

/** A line of a diff that adds or changes a request or a limit. */
const NEW_RESOURCE_LINE = /^\+.*\b(cpu|memory|ephemeral-storage):/m;

/** Whether the node may get fewer allocatable resources, or its static pods may request more. Only then are its pods listed. */
function mayLoseCapacity(node: NodeToUpdate): boolean {
  if (!hasSettingsChange(node)) return revertsKubeletEdit(node);
  if (listChangedKubeletFields(node).some((field) => CAPACITY_FIELDS.test(field))) return true;

  return node.plan.changes.some(({ kind, path, effect, diff }) => {
    if (effect.kind !== 'manifest') return path === KUBELET_DROP_IN;
    return kind === 'create' || diff === undefined || NEW_RESOURCE_LINE.test(diff);
  });
}

/**
 * The resources that would be too scarce for the pods of a node after its update.
 * @throws ProbeError
 */
async function readShortages(
  api: ApiClient,
  { node: { name, fileSet }, plan }: NodeToUpdate,
  signal: AbortSignal,
): Promise<readonly Shortage[]> {
  const [nodeObject, pods] = await Promise.all([readNode(api, name, { signal }), listPodsOn(api, name, signal)]);
  if (!nodeObject) return [];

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

  const { kubelet, kubeletFlags } = kubeletSetupIn(fileSet);
  const settings = { config: kubelet, flag: (flag: string) => kubeletFlags?.get(flag)?.at(-1) };
  return findShortages(nodeObject, settings, staying, added);
}

function formatAmount(resource: Resource, thousandths: number): string {
  if (resource === 'cpu') return `${thousandths}m`;
  const amount = thousandths / 1000;
  return resource === 'pods' ? String(amount) : `${Math.round(amount / 2 ** 20)}Mi`;
}

function describeShortage(node: string, { resource, allocatable, requested, pods }: Shortage): string {
  const amounts = `${formatAmount(resource, requested)} requested, ${formatAmount(resource, allocatable)} allocatable`;
  return `${node}: ${listed(pods.map(fullName), 10)} would no longer fit (${resource}: ${amounts})`;
}

/** Rejects settings that leave too few resources for the pods that run on a node. With `--force`, the plan announces that they stop. */
export const rejectLossOfPods: Task = async ({ changing, loaded, read, force, signal }) => {
  const due = changing.filter(mayLoseCapacity);
  if (!due.length || !loaded.cluster.controlPlaneNodes.length) return undefined;

  const api = await read.anyApi();
  const readNodeShortages = async (each: NodeToUpdate) => ({
    node: each.node.name,
    shortages: api && (await readShortages(api, each, signal).catch(unlessRejected)),
  });
  const results = await mapConcurrent(due, readNodeShortages);

  const unread = results.filter(({ shortages }) => !shortages).map(({ node }) => node);
  const warnings = unread.length
    ? [`not checked: whether the pods on ${listed(unread)} still fit, because the API does not list them`]
    : [];
  const overfull = results.filter(({ shortages }) => shortages?.length).map(({ node }) => node);
  if (!overfull.length) return { warnings };

  const rows = results.flatMap(({ node, shortages = [] }) => shortages.map((each) => describeShortage(node, each)));
  const summary = [`pods stop on ${listed(overfull)}${force ? '' : ', so this needs --force'}`];
  return {
    warnings,
    part: { label: 'stop', rows, summary, restarts: ['pods'], data: { stoppedPods: rows } },
    check: () => {
      if (force) return;
      const lines = [`the new settings would make the kubelet stop running pods, so ${nothingChanged()}:`, ...rows];
      const hint = `leave more resources for pods, or move the pods first: \`bootstrap nodes drain ${overfull[0]}\`, the same command with \`--node ${overfull[0]}\`, then \`bootstrap nodes uncordon ${overfull[0]}\`. --force stops them, regardless of disruption budgets`;
      throw new BootstrapError('refused', lines.join('\n  '), { hint });
    },
    run: async ({ change }) => {
      for (const node of overfull) change.overfullNodes.add(node);
    },
  };
};

/** Only announces the pods that stop, because a recovery or an automatic rollback must not be rejected half way. */
export const announceLossOfPods: Task = (input) => rejectLossOfPods({ ...input, force: true });
