/**
 * `recover` ends with an `apply`, which also installs pending edits of the cluster file. This file rejects harmful
 * edits before that.
 */

import { nodeNames } from '../../config/cluster.ts';
import type { ClusterDirectory } from '../../directory/cluster-directory.ts';
import type { ManagedNode } from '../../health/connect/managed-node.ts';
import { apiOfStored, type StoredObject } from '../../health/etcd/data/stored-objects.ts';
import { findNode } from '../../health/state/node-objects.ts';
import { imagesIn, readManifest } from '../../kubernetes/api/manifest.ts';
import { REVISIONS } from '../../machines/revisions.ts';
import { clusterObjects } from '../../render/cluster/cluster-objects.ts';
import { KUBELET_CONFIG, KUBELET_DROP_IN, MANIFESTS } from '../../render/layout.ts';
import { type ClusterChange, clusterChange } from '../../rollout/evidence/cluster-change.ts';
import { evidenceOfObjects, rejectionsOf } from '../../rollout/evidence/evidence.ts';
import { restartsRuntime } from '../../rollout/plan/has-changes.ts';
import { changesRuntime, needsCredentials, startingImages } from '../../rollout/runtime.ts';
import { type PlannedNode, planNodeChanges, type Survey, surveyNode } from '../../rollout/survey.ts';
import { planWorker } from '../../rollout/workers/plan.ts';
import { rejectAll } from '../../rules/reject-changes.ts';
import type { Rejection } from '../../rules/rejection.ts';
import { findRejections } from '../../rules/rules.ts';
import { runningWith } from '../../rules/running.ts';
import { newUpgrades } from '../../rules/upgrades.ts';
import { anyApi, refreshAll } from '../../session/connections.ts';
import type { Run } from '../../session/run.ts';
import { type ConnectedCluster, openSession } from '../../session/session.ts';
import { suggest } from '../../util/advice.ts';
import { MACHINES_AT_ONCE, mapConcurrent } from '../../util/concurrency.ts';
import { BootstrapError, replaceHint, unlessInvalid } from '../../util/errors.ts';
import { rejectBlockedPlan } from '../apply/blockers.ts';
import { readWorkloads } from '../apply/check/edited-tags.ts';
import { checkOidcIssuers } from '../apply/check/issuers.ts';
import { findMovedContainerdDirs } from '../apply/check/runtime-places.ts';
import { checkMachinesForUpgrade } from '../apply/check/upgrade-checks.ts';
import { revertsKubeletEdit } from '../apply/verify/test-plan.ts';
import { resolveEndpoints } from '../desired/endpoints.ts';
import { stillStored } from '../encryption-status.ts';
import { findRolledBackEdit } from './rolled-back.ts';

export interface CheckRequest extends ClusterDirectory {
  readonly force?: boolean | undefined;
  /** The user has passed `--retry`. */
  readonly repeatsRolledBack?: boolean | undefined;
}

interface Recovery {
  /** The state of the control-plane nodes before the recovery. */
  readonly found: Survey;
  /** The recovery is a "move": it gives the control-plane nodes new addresses. */
  readonly isMove: boolean;
  /** The API objects in the data that will be restored; undefined if the cluster keeps its data. */
  readonly objects?: readonly StoredObject[];
}

/**
 * Runs the checks of `apply` before a recovery changes any data, because that recovery ends with an `apply`. Only edits are judged:
 * the state of a broken cluster must not prevent its repair.
 * @throws BootstrapError `refused` with the edits that cannot be applied; `cluster-file` for invalid addons
 */
export async function checkClusterFile(
  run: Run,
  { workspace, config, force = false, repeatsRolledBack = false }: CheckRequest,
  recovery: Recovery,
): Promise<void> {
  // report invalid addons now: they are otherwise read only when they are first needed
  config.addons();

  const machines = new Set(nodeNames(config.cluster));
  await using session = await openSession(run, { workspace, config, machines, needed: new Set() });
  const desired = { ...session, ...(await resolveEndpoints(run, { ...session, chosen: machines })) };
  await run.step('checking the cluster file', async () => {
    try {
      const change = await readClusterChange(desired, recovery);
      const editedTags = await findEditedTags(desired, change, recovery);
      rejectAll([...(await findHarmfulChanges(change, recovery)), ...editedTags]);
      await checkMachines(run, desired, recovery, {
        force,
        repeatsRolledBack,
        isUpgrade: newUpgrades(change).length > 0,
      });
    } catch (error) {
      if (!(error instanceof BootstrapError) || error.code !== 'refused') throw error;
      throw replaceHint(error, `correct the cluster file, and run ${suggest('bootstrap recover')} again`);
    }
  });
}

async function readClusterChange(
  { cluster, rendered, connections }: ConnectedCluster,
  { found, isMove, objects }: Recovery,
): Promise<ClusterChange> {
  const nodes = cluster.controlPlaneNodes.map(({ name }) => name);
  await refreshAll(connections);
  const api = objects ? undefined : await anyApi(connections);

  const request: Parameters<typeof clusterChange>[0] = {
    controlPlane: connections.controlPlane,
    nodes,
    chosen: new Set(nodes),
    workers: cluster.workers.map(({ name }) => name),
    served: connections.names,
    networking: cluster.networking,
    retired: rendered.identities.encryption?.retired ?? new Set(),
    // only a move removes keys before etcd can be queried
    isStored: isMove ? stillStored(connections, cluster) : async () => false,
    endpointAnswers: async () => !isMove && cluster.endpoint !== undefined,
    api: async () => api,
  };
  return afterRecovery(await clusterChange(request, found, connections.observer), nodes);
}

async function findHarmfulChanges(change: ClusterChange, { isMove, objects }: Recovery): Promise<readonly Rejection[]> {
  // a move may change the load balancer, because no client can use the old virtual IP anyway
  const ofNodes = (await rejectionsOf(change)).filter(({ field }) => !isMove || field !== 'spec.loadBalancer');
  const stored = objects && (await evidenceOfObjects(change, apiOfStored(objects)));
  const ofRecovery = await findRejections('apply', { ...stored, move: isMove ? change : undefined });
  return [...new Map([...ofNodes, ...ofRecovery].map((each) => [each.message, each])).values()];
}

/** Compares the pinned images with those of the workloads in the data that will be restored, or in the API. */
export async function findEditedTags(
  { config: { cluster, context }, rendered }: ConnectedCluster,
  change: ClusterChange,
  { objects }: Recovery,
): Promise<readonly Rejection[]> {
  if (!cluster.images.size) return [];

  const api = await change.api();
  const desired = unlessInvalid(() => clusterObjects(cluster, rendered.identities, context).objects);
  const workloads = await readWorkloads(desired ?? [], async (path) =>
    objects ? objects.find((each) => each.path === path)?.data : api?.get(path),
  );
  return findRejections('apply', { workloads });
}

/**
 * The change with etcd as it will be after the recovery, which clears its alarms, and removes the members that are no
 * longer control-plane nodes.
 */
function afterRecovery(change: ClusterChange, nodes: readonly string[]): ClusterChange {
  const members = change.etcd.members.filter(({ name }) => nodes.includes(name));
  return { ...change, etcd: { ...change.etcd, members: members.map((member) => ({ ...member, alarms: [] })) } };
}

async function checkMachines(
  { signal }: Run,
  { config, connections }: ConnectedCluster,
  { objects = [] }: Recovery,
  { force, repeatsRolledBack, isUpgrade }: Readonly<Record<'force' | 'repeatsRolledBack' | 'isUpgrade', boolean>>,
): Promise<void> {
  const options = { now: Date.now };

  const planNode = async (node: ManagedNode) => {
    const worker = connections.workers.find((each) => each === node);
    if (worker) return planWorker(worker, options);
    const seen = await surveyNode(node);
    // `findHarmfulChanges` covers the kubelets of control-plane nodes
    return { ...seen, node, plan: planNodeChanges(node, seen, Date.now()), kubeletBlockers: [] };
  };

  const inspect = async (node: ManagedNode) => {
    const planned = await planNode(node);
    // a new machine has no earlier settings
    if (planned.facts.current === undefined) return [];
    const blockers = config.cluster.bundle ? [] : await findMissingImages(planned);
    blockers.push(...planned.kubeletBlockers);

    const rejections = [...(await findEditedProviderId(planned, objects))];
    if (!force) rejections.push(...(await findCapacityChange(planned)));
    if (!repeatsRolledBack) rejections.push(...(await findRolledBackEdit(planned)));
    if (restartsRuntime(planned.plan)) rejections.push(...(await findMovedContainerdDirs(node)));
    return [{ ...planned, rejections, blockers: blockers.map((what) => `${node.name}: ${what}`) }];
  };

  // a machine that cannot be inspected is skipped here, because the final `apply` reports or repairs it
  const inspectUnlessBroken = (node: ManagedNode) =>
    inspect(node).catch((error: unknown) => {
      if (signal.aborted || !(error instanceof BootstrapError)) throw error;
      return [];
    });

  const machines = [...connections.controlPlane, ...connections.workers];
  const changing = (await mapConcurrent(machines, inspectUnlessBroken, MACHINES_AT_ONCE)).flat();
  rejectAll(changing.flatMap(({ rejections }) => rejections));

  const surveyed = new Map(changing.map((each) => [each.node.name, each]));
  rejectBlockedPlan([...changing, await checkOidcIssuers({ config, connections, changing, surveyed, force, signal })]);

  if (!isUpgrade) return;
  const existing = changing.map(({ node }) => node);
  rejectBlockedPlan([await checkMachinesForUpgrade(config.cluster, { machines: existing, signal, force })]);
}

/**
 * Compares the desired provider ID with that of the Node in the restored data, but only if the plan edits that setting.
 * Otherwise a difference is harmless: a snapshot may still have the Node of a machine that was replaced since.
 */
async function findEditedProviderId(
  planned: PlannedNode,
  objects: readonly StoredObject[],
): Promise<readonly Rejection[]> {
  const { name, node } = planned.node;
  const stored = await findNode(apiOfStored(objects), name);
  const edits = changedLines(planned, KUBELET_CONFIG) + changedLines(planned, KUBELET_DROP_IN);
  if (!/provider-?id/i.test(edits)) return [];
  return findRejections('apply', {
    providerIds: [{ name, current: stored?.spec?.providerID, wanted: node.providerID }],
  });
}

/** Lines that a plan adds to or removes from this file. */
const changedLines = ({ plan }: PlannedNode, file: string): string =>
  plan.changes
    .find(({ path }) => path === file)
    ?.diff?.match(/^[-+].*/gm)
    ?.join('\n') ?? '';

/** Checks new kubelet settings with the rules that work without an API. */
export async function findCapacityChange(planned: PlannedNode): Promise<readonly Rejection[]> {
  const { node, running, plan } = planned;
  // `recorded` means that the node's revision already has the desired files. Its kubelet then only changes if an edit on
  // the node is reverted
  if (!running.kubelet || (plan.recorded && !revertsKubeletEdit(planned))) return [];

  const recoveredKubelet = {
    node: node.name,
    now: running.kubelet,
    desired: runningWith(node.fileSet).kubelet,
    flagDiff: changedLines(planned, KUBELET_DROP_IN),
    hasStaleState: plan.staleState !== undefined,
    isEditedOnNode: Boolean(plan.recorded),
  };
  return findRejections('apply', { recoveredKubelet });
}

/** Pulls the images that an edit adds, and lists the failures. Other images are not checked: their registry may run in this cluster. */
async function findMissingImages(planned: PlannedNode): Promise<string[]> {
  const { node, facts } = planned;
  const starting = startingImages(planned);
  // containerd may need its new settings to pull them
  if (!starting.length || changesRuntime(planned)) return [];

  const manifests = facts.index.filter(({ path }) => path.startsWith(`${MANIFESTS}/`));
  const confirmed = await node.agent.read(manifests.map(({ path }) => `${REVISIONS}/${facts.current}/files${path}`));
  const known = [...confirmed.values()].flatMap((content) => imagesIn(readManifest(content)));
  const added = starting.filter((image) => !known.includes(image));
  if (!added.length) return [];

  const { missing } = await node.agent.pull(added, node.node.kubelet.criSocket);
  return [...missing]
    .filter(([, why]) => !needsCredentials(why))
    .map(([image, why]) => `${image} is missing and cannot be pulled: ${why}`);
}
