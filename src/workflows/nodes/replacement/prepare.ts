import { isDeepStrictEqual } from 'node:util';
import type { ApiClient } from '../../../clients/api-client.ts';
import { deleteObject, pendingIfSilent, retryFor } from '../../../clients/api-retry.ts';
import { addLearner, moveLeader, removeMember } from '../../../clients/etcd-client.ts';
import type { Cluster } from '../../../config/cluster.ts';
import { type EtcdThroughApi, withEtcdThroughApi } from '../../../health/etcd/etcd-through-api.ts';
import { generationsObject } from '../../../health/state/generations.ts';
import { readOpenReplacement } from '../../../health/state/replacement.ts';
import { hasStoppedReporting } from '../../../health/state/through-api.ts';
import { nodeNameOf, PATHS } from '../../../kubernetes/api/objects.ts';
import type { Permit } from '../../../machines/permit.ts';
import { type RenderedCluster, renderClusterDirectory, renderInMemory } from '../../../operation/cluster-directory.ts';
import { rosterOf } from '../../../operation/directory/certificates.ts';
import type { Workspace } from '../../../operation/load-cluster.ts';
import { type LockedApi, lockedApi, type ObjectLock } from '../../../operation/object-lock.ts';
import { beginApiChange, type RecordChange, withDirectApiChange } from '../../../operation/open-cluster.ts';
import type { RolloutTimes, Run } from '../../../operation/run.ts';
import { addGeneration } from '../../../pki/records/generation.ts';
import { REPLACEMENT, REPLACEMENT_OF, type Replacement, writeReplacement } from '../../../pki/records/replacement.ts';
import { openPkiStore } from '../../../pki/store.ts';
import { GATE_SECONDS } from '../../../rollout/control-plane/gates.ts';
import { type Blocked, nextPreparationStep, type PreparationStep } from '../../../rollout/control-plane/replacement.ts';
import { disruptNode, only } from '../../../rollout/disrupt-node.ts';
import { rejectLossesOn, removeNodeObject } from '../../../rollout/drain.ts';
import { applyObjects } from '../../../rollout/objects/apply-objects.ts';
import { BootstrapError, replaceHint } from '../../../util/errors.ts';
import { anyTimedOut, type Pending, pendingLine } from '../../../util/failed-check.ts';
import { thisUser } from '../../../util/lock.ts';
import { scaled } from '../../../util/timeouts.ts';
import { checkResult, waitFor } from '../../../util/wait.ts';
import {
  type ObservedReplacement,
  observeReplacement,
  otherVoter,
  type ReplacementAccess,
  withNewConnections,
} from '../../apply/control-plane/observe-replacement.ts';
import { drainAndReport } from '../../apply/finish/removed-nodes.ts';
import { saveAutomaticSnapshot } from '../../backup/snapshot.ts';
import type { CheckedChange } from '../../change-cluster-file.ts';
import { checkWorkerBalancers } from './balancers.ts';
import { blockedError, LOST_QUORUM_HINT, rejectUnsuitableNode } from './checks.ts';
import { withoutApiOf } from './endpoint.ts';
import { rejectHarmfulSettings } from './settings.ts';

export interface PrepareRequest {
  readonly space: Workspace;
  /** The edit of the cluster file, which is written after the confirmation. */
  readonly change: CheckedChange;
  /** Used instead of `change` if an earlier run has begun the replacement of this node. */
  readonly resumedChange: CheckedChange | undefined;
  /** The cluster without that edit. */
  readonly before: Cluster;
  readonly node: string;
  readonly dryRun: boolean;
  readonly force: boolean;
  readonly times: Pick<RolloutTimes, 'gate' | 'readySeconds'>;
  /**
   * Shows the plan and asks the user.
   * @throws if the answer is no
   */
  readonly confirm: (plan: PlanWithChange) => Promise<void>;
}

export interface ReplacementPlan {
  /** The first change of etcd that is still needed. */
  readonly step: Exclude<PreparationStep, Blocked>;
  readonly observed: ObservedReplacement;
  /** The kubelet of the old machine still reports, so its pods are evicted first. */
  readonly drains: boolean;
}

export type PlanWithChange = ReplacementPlan & Pick<PrepareRequest, 'change'>;

interface Preparation extends ReplacementAccess, RenderedCluster, PrepareRequest {
  readonly api: LockedApi;
}

export const changesMembers = ({ step }: ReplacementPlan): boolean => step.kind === 'remove' || step.kind === 'add';

/** Seconds for the API to respond, and for etcd to be healthy: a load balancer may still use the lost machine. */
const PATIENCE_SECONDS = 15;

/**
 * Prepares etcd and the cluster directory for a new control-plane machine, using only the API. It continues where an earlier run has
 * stopped. The caller must hold the lock of the cluster directory, except for a dry run.
 * @throws BootstrapError `refused` if that would endanger the cluster; `unreachable` without an API
 */
export async function prepareReplacement(run: Run, request: PrepareRequest): Promise<PlanWithChange> {
  const { space, node } = request;
  const { loaded } = request.change;
  const { signal } = run;
  rejectUnsuitableNode(loaded.cluster, node);
  const initial = await run.step('rendering', () => renderInMemory({ space, loaded }));

  const reachable = await withoutApiOf(request.before, node);
  let apiInHint = 'the API endpoint';
  if (loaded.cluster.endpoint && !reachable.endpoint) {
    apiInHint = 'the API server of another node, or point the endpoint to one';
    run.warn(`the API endpoint leads only to ${node}, so its clients cannot connect until the new machine has joined`);
  }

  const connection = { ...initial, loaded: { ...loaded, cluster: reachable }, seconds: scaled(PATIENCE_SECONDS) };
  let isConnected = false;
  try {
    return await withDirectApiChange(run, connection, (direct, record, lock) =>
      withEtcdThroughApi(direct, initial.rendered, signal, async (etcd) => {
        isConnected = true;
        return planAndPrepare(run, request, initial, { api: withNewConnections(direct, signal), etcd, record, lock });
      }),
    );
  } catch (error) {
    if (isConnected || !(error instanceof BootstrapError) || error.code !== 'unreachable') throw error;
    throw replaceHint(error, `check that this machine can connect to ${apiInHint}. ${LOST_QUORUM_HINT}`);
  }
}

interface Connected {
  readonly api: ApiClient;
  readonly etcd: EtcdThroughApi;
  readonly record: RecordChange;
  readonly lock: ObjectLock;
}

/** @param initial the cluster as rendered with `request.change` */
async function planAndPrepare(
  run: Run,
  request: PrepareRequest,
  initial: RenderedCluster,
  { api, etcd, record, lock }: Connected,
): Promise<PlanWithChange> {
  const { space, node, dryRun } = request;
  const { signal } = run;

  const locked = dryRun ? undefined : await lockedApi(lock, api);
  // check again that the cluster directory is up to date: the previous holder of the lock may have changed the cluster
  await beginApiChange(api, initial);

  const store = openPkiStore(space.dir);
  const open = await readOpenReplacement(api, store);
  const resumed = open ? request.resumedChange : undefined;
  const change = resumed ?? request.change;
  const directory = resumed ? await renderInMemory({ space, loaded: resumed.loaded }) : initial;

  const access = { node, api, etcd, store, fileSets: directory.rendered.fileSets, signal };
  const plan = { ...(await run.step('checking etcd', () => planReplacement(run, access))), change };
  await rejectHarmfulSettings({ ...access, ...directory }, plan.observed);
  checkWorkerBalancers(run, plan, request.force);
  if (plan.drains && !request.force) await rejectLossesOn(api, [node], signal);
  // a dry run ends here
  if (!locked) return plan;

  const preparation = { ...request, ...directory, ...access, change, api: locked };
  if (changesMembers(plan)) {
    await request.confirm(plan);
    await record(() => replaceMember(run, preparation, plan));
  } else {
    await recordReplacement(run, preparation, plan);
  }
  return plan;
}

/**
 * Decides on the next step. If etcd is unhealthy, waits briefly for it to recover.
 * @throws BootstrapError `refused`
 */
async function planReplacement(run: Run, access: ReplacementAccess): Promise<ReplacementPlan> {
  const { node, signal } = access;
  let outcome: ReplacementPlan | BootstrapError | undefined;
  const tryToPlan = async () => {
    const observed = await observeReplacement(access);
    const step = nextPreparationStep(observed);
    if (step.kind === 'blocked') {
      outcome = blockedError(step, observed);
      const mayBeTemporary = step.code === 'no-quorum' || step.code === 'unsafe';
      return { kind: mayBeTemporary ? 'pending' : 'failed', pending: step.reasons } as const;
    }

    const object = observed.objects.nodes.get(node.toLowerCase());
    const isReporting = object !== undefined && !hasStoppedReporting(object);
    outcome = { step, observed, drains: step.kind === 'remove' && isReporting };
    return checkResult([]);
  };

  const onPending = (pending: readonly string[]) => run.onEvent({ kind: 'gate', node, pending });
  await waitFor(tryToPlan, { seconds: scaled(PATIENCE_SECONDS), signal, onPending });
  if (!outcome || outcome instanceof BootstrapError) throw outcome;
  return outcome;
}

async function replaceMember(run: Run, preparation: Preparation, plan: ReplacementPlan): Promise<void> {
  const { node, api, force, times } = preparation;
  const begin = only(async (permit: Permit) => {
    // plan again, because the prompt and the --gate program may have waited for hours
    const current = await planReplacement(run, preparation);
    rejectUnconfirmed(current.step, plan);

    await run.step('taking a snapshot of etcd', () => saveAutomaticSnapshot(run, preparation));
    if (current.drains) await drainAndReport(run, api, node, { permit, force, seconds: times.readySeconds });
    await recordReplacement(run, preparation, plan);
    await run.step('changing the etcd members', () => changeMembers(run, preparation, plan));
  });
  await disruptNode({ ...run, gate: times.gate }, { node, begin });
}

/** @throws BootstrapError `refused` if a member would be removed that the user has not seen in this state */
export function rejectUnconfirmed(step: PreparationStep, { step: confirmed, observed }: ReplacementPlan): void {
  if (step.kind !== 'remove') return;
  const isSame = confirmed.kind === 'remove' && confirmed.member.id === step.member.id;
  const hasRecovered = isSame && !confirmed.member.healthy && step.member.healthy;
  if (isSame && !hasRecovered) return;

  const what = isSame ? 'is healthy again' : 'has changed';
  throw new BootstrapError('refused', `the etcd member of ${observed.own.node} ${what} since this was planned`, {
    hint: 'run the command again: it creates a new plan',
  });
}

/**
 * Records the replacement in the cluster directory and the API, and renders the files of the new machine. It adds a generation,
 * which marks other copies of the directory as outdated: they would render the old files.
 */
async function recordReplacement(
  run: Run,
  preparation: Preparation,
  { step, observed }: ReplacementPlan,
): Promise<void> {
  const { space, loaded, rendered, change, store, node, api, signal } = preparation;
  const { own, others, recorded } = observed;
  let oldMemberId = recorded?.node === node ? recorded.oldMemberId : '';
  if (step.kind === 'remove' && step.member.voter) oldMemberId = step.member.id;
  const replacement: Replacement = {
    node,
    oldMemberId,
    initialCluster: [...others, own].flatMap(({ entries }) => entries),
  };

  await api.holdLock();
  await change.write();
  if (change.isEdit) run.note(`${change.current.shown}: ${change.said}`);

  if (!isDeepStrictEqual(replacement, recorded)) {
    // first delete the record of a replacement that another copy of the directory has finished: the new generation would reopen it
    if (!recorded && store.read(REPLACEMENT)) await store.remove([REPLACEMENT]);
    const state = new Set([...rendered.trust.trust, ...rosterOf(loaded.cluster)]);
    await addGeneration(store, state, {
      since: new Date().toISOString(),
      by: thisUser(),
      what: REPLACEMENT_OF + node,
    });
    await writeReplacement(store, replacement);
  }

  const { trust } = await renderClusterDirectory(space, loaded, {});
  await applyObjects(
    api,
    { objects: [generationsObject(trust)], nodes: [] },
    { signal, retry: retryFor(scaled(60), signal) },
  );
}

/** Removes the old etcd member and adds a learner. Each change is decided from a new observation, so a lost response does no harm. */
async function changeMembers(run: Run, preparation: Preparation, plan: ReplacementPlan): Promise<void> {
  const { node, api, etcd, signal } = preparation;
  // takes one step, and returns what is still pending
  const advance = async (): Promise<readonly string[]> => {
    const observed = await observeReplacement(preparation);
    const step = nextPreparationStep(observed);
    if (step.kind === 'blocked') return step.reasons;
    if (step.kind === 'prepared' || step.kind === 'joined') return [];

    rejectUnconfirmed(step, plan);
    await api.holdLock();
    const other = otherVoter(preparation, observed);

    if (step.kind === 'add') {
      await deleteOldObjects(preparation, observed);
      await addLearner(other.client, observed.own.peerUrls);
      run.onEvent({ kind: 'member', node, state: 'learner' });
      return ['etcd does not list the learner yet'];
    }

    if (step.member.leader && step.member.healthy) {
      await moveLeader(etcd.client(node), other.id);
      run.onEvent({ kind: 'leader-moved', node, to: other.node });
      return ['the old member is not removed yet'];
    }

    await removeMember(other.client, step.member.id);
    run.onEvent({ kind: 'member', node, state: 'removed' });
    return ['the learner is not added yet'];
  };

  const pending = await waitFor<Pending>(() => advance().then(checkResult, pendingIfSilent), {
    seconds: 2 * GATE_SECONDS,
    signal,
  });
  if (!pending.length) return;

  throw new BootstrapError('failed', `etcd is not prepared for the new machine of ${node}: ${pendingLine(pending)}`, {
    hint: 'run the same command again to resume',
    timedOut: anyTimedOut(pending),
  });
}

/**
 * Deletes the Node object and the remaining pods of the old machine.
 * The new machine registers with its own provider ID, and the old mirror pods must not count as its own. The old kubelet cannot create
 * them again, because its API server has no etcd.
 */
async function deleteOldObjects({ node, api, signal }: Preparation, { objects }: ObservedReplacement): Promise<void> {
  await removeNodeObject(api, node, signal);
  for (const [name, pod] of objects.pods) {
    if (nodeNameOf(pod) !== node.toLowerCase()) continue;
    const path = PATHS.pods.named('kube-system', name);
    await deleteObject(api, path, `the pod ${name}`, retryFor(30, signal), { gracePeriodSeconds: 0 });
  }
}
