/**
 * `nodes replace --user-data`: replaces the machine of a control-plane node without SSH. This is the first half, which
 * swaps its etcd member. The user then boots the new machine from user-data, and `apply --objects` finishes
 * (../../apply/control-plane/replacement.ts).
 */

import type { ApiClient } from '../../../clients/api-client.ts';
import type { Cluster } from '../../../config/cluster.ts';
import { type RenderedCluster, renderInMemory } from '../../../directory/cluster-directory.ts';
import { rejectLosses, rejectUnplannedLosses } from '../../../directory/losses.ts';
import type { Workspace } from '../../../directory/workspace.ts';
import { type EtcdThroughApi, forwardToEtcd } from '../../../health/etcd/etcd-through-api.ts';
import { readOpenReplacement } from '../../../health/state/replacement.ts';
import type { Permit } from '../../../machines/permit.ts';
import { bucketOf } from '../../../output/user-data/user-data.ts';
import { findForgottenMerges } from '../../../output/user-data/workflow/earlier-merges.ts';
import { findOversizedReplacement } from '../../../output/user-data/workflow/room.ts';
import { userDataSettings } from '../../../output/user-data/workflow/settings.ts';
import { openPkiStore } from '../../../pki/store.ts';
import { disruptNode, only } from '../../../rollout/disrupt-node.ts';
import { drainNode, rejectLossesOn } from '../../../rollout/drain.ts';
import { machineLosses, readMachineData } from '../../../session/machine-losses.ts';
import { lockedApi, type ObjectLock } from '../../../session/object-lock.ts';
import type { RolloutTimes, Run } from '../../../session/run.ts';
import { beginApiChange, openApiChange, type RecordChange } from '../../../session/session.ts';
import { nothingChanged } from '../../../util/changed.ts';
import { BootstrapError, replaceHint } from '../../../util/errors.ts';
import { scaled } from '../../../util/timeouts.ts';
import { withNewConnections } from '../../apply/control-plane/observe-replacement.ts';
import { takeSnapshot } from '../../backup/automatic-snapshot.ts';
import { openUploads } from '../../backup/user-data-uploads.ts';
import type { CheckedChange } from '../../change-cluster-file.ts';
import { checkWorkerBalancers } from './balancers.ts';
import { LOST_QUORUM_HINT, rejectUnsuitableNode } from './checks.ts';
import { withoutApiOf } from './endpoint.ts';
import { changeMembers } from './members.ts';
import {
  changesMembers,
  type LockedAccess,
  PATIENCE_SECONDS,
  type PlanWithChange,
  planReplacement,
  type ReplacementPlan,
  rejectUnconfirmed,
} from './plan.ts';
import { recordReplacement } from './record.ts';
import { rejectHarmfulSettings } from './settings.ts';

export interface PrepareRequest {
  readonly workspace: Workspace;
  /** The edit of the cluster file, which is written after the confirmation. */
  readonly firstChange: CheckedChange;
  /** Used instead of `firstChange` if an earlier run has begun the replacement of this node. */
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

/**
 * Prepares etcd and the cluster directory for a new control-plane machine, using only the API. It continues where an earlier run has
 * stopped. The caller must hold the lock of the cluster directory, except for a dry run.
 * @throws BootstrapError `refused` if that would endanger the cluster; `unreachable` without an API
 */
export async function prepareReplacement(run: Run, request: PrepareRequest): Promise<PlanWithChange> {
  const { workspace, node } = request;
  const { config } = request.firstChange;
  const { signal } = run;
  rejectUnsuitableNode(config.cluster, node);
  const initial = await run.step('rendering', () => renderInMemory({ workspace, config }));

  const reachable = await withoutApiOf(request.before, node);
  let apiInHint = 'the API endpoint';
  if (config.cluster.endpoint && !reachable.endpoint) {
    apiInHint = 'the API server of another node, or point the endpoint to one';
    run.warn(`the API endpoint leads only to ${node}, so its clients cannot connect until the new machine has joined`);
  }

  const connection = {
    workspace,
    config: { ...config, cluster: reachable },
    rendered: initial.rendered,
    seconds: scaled(PATIENCE_SECONDS),
  };
  const explain = (error: unknown): never => {
    if (!(error instanceof BootstrapError) || error.code !== 'unreachable') throw error;
    throw replaceHint(error, `check that this machine can connect to ${apiInHint}. ${LOST_QUORUM_HINT}`);
  };
  await using session = await openApiChange(run, connection).catch(explain);
  await using etcd = await forwardToEtcd(session.api, initial.rendered, signal).catch(explain);

  const { record, objectLock: lock } = session;
  const api = withNewConnections(session.api, signal);
  return await planAndPrepare(run, request, initial, { api, etcd, record, lock });
}

interface Connected {
  readonly api: ApiClient;
  readonly etcd: EtcdThroughApi;
  readonly record: RecordChange;
  readonly lock: ObjectLock;
}

/** @param initial the cluster as rendered with `request.firstChange` */
async function planAndPrepare(
  run: Run,
  request: PrepareRequest,
  initial: RenderedCluster,
  { api, etcd, record, lock }: Connected,
): Promise<PlanWithChange> {
  const { workspace, node, dryRun } = request;
  const { signal } = run;

  const locked = dryRun ? undefined : await lockedApi(lock, api);
  // check again that the cluster directory is up to date: the previous holder of the lock may have changed the cluster
  await beginApiChange(api, initial);

  const store = openPkiStore(workspace.dir);
  const open = await readOpenReplacement(api, store);
  const resumed = open ? request.resumedChange : undefined;
  const change = resumed ?? request.firstChange;
  const directory = resumed ? await renderInMemory({ workspace, config: resumed.config }) : initial;

  const access = { node, api, etcd, store, fileSets: directory.rendered.fileSets, signal };
  const etcdPlan = await run.step('checking etcd', () => planReplacement(run, access));
  const plan = { ...etcdPlan, change, data: await readOldData(api, directory, etcdPlan, signal) };
  await rejectHarmfulSettings(access, directory, plan.observed);
  if (changesMembers(plan)) await checkNewUserData(run, directory, plan);
  checkWorkerBalancers(run, plan, request.force);
  rejectLosses(workspace, machineLosses(plan.data, request.force));
  if (plan.drains && !request.force) await rejectLossesOn(api, [node], signal);
  // a dry run ends here
  if (!locked) return plan;

  const lockedAccess: LockedAccess = { ...access, api: locked };
  if (changesMembers(plan)) {
    await request.confirm(plan);
    await record(() => replaceMember(run, request, lockedAccess, directory, plan));
  } else {
    await recordReplacement(run, lockedAccess, directory, plan);
  }
  return plan;
}

/**
 * The data that is lost with the old machine. Empty once its etcd member is removed, because the user has accepted the loss
 * by then.
 */
const readOldData = (
  api: ApiClient,
  { config }: RenderedCluster,
  { step, observed }: ReplacementPlan,
  signal: AbortSignal,
) => readMachineData(api, step.kind === 'remove' ? [observed.own.node] : [], signal, config.cluster.controlPlaneNodes);

async function replaceMember(
  run: Run,
  { force, times }: PrepareRequest,
  access: LockedAccess,
  directory: RenderedCluster,
  plan: PlanWithChange,
): Promise<void> {
  const { node, api, etcd } = access;
  const begin = only(async (permit: Permit) => {
    // plan again, because the prompt and the --gate program may have waited for hours
    const current = await planReplacement(run, access);
    rejectUnconfirmed(current.step, plan);

    const data = await readOldData(api, directory, current, run.signal);
    rejectUnplannedLosses(machineLosses(plan.data, force), machineLosses(data, force));

    await takeSnapshot(run, { ...directory, etcd });
    if (current.drains) await drainNode(run, api, node, { permit, force, seconds: times.readySeconds });
    await recordReplacement(run, access, directory, plan);
    await run.step('changing the etcd members', () => changeMembers(run, access, plan));
  });
  await disruptNode({ ...run, gate: times.gate }, { node, begin });
}

/**
 * Checks in advance that the user-data of the new machine can be generated. That happens only after the old member is
 * removed, when the cluster tolerates no further failure.
 * @throws BootstrapError `cluster-file` if it would be too large with the settings of the cluster file; others if their bucket cannot be used
 */
async function checkNewUserData(run: Run, source: RenderedCluster, plan: ReplacementPlan): Promise<void> {
  const { node } = plan.observed.own;
  const nodes = new Set([node]);
  const settings = userDataSettings(source.config.cluster, nodes);
  run.onEvent({
    kind: 'diagnostics',
    diagnostics: findForgottenMerges(source.workspace, { nodes, settings, dropped: [] }),
  });

  const bucket = bucketOf(settings);
  // only tests the access key
  if (bucket) await openUploads(bucket, source.rendered, run.signal).list();

  const oversized = await findOversizedReplacement(source, [node], settings);
  if (!oversized) return;
  const message = `the new machine could not be created, so ${nothingChanged()}: ${oversized.message}`;
  throw new BootstrapError(oversized.code, message, { hint: oversized.hint ?? '' });
}
