/**
 * `nodes replace --group`: a rolling replacement of the workers of a pool. A pool is a group of machines that boot from
 * the same user-data, and are neither listed in the cluster file nor reached over SSH. For each batch, it drains the
 * old workers, runs the user's program that replaces their machines, and waits for the new Nodes. The progress is
 * stored in the API (the "record"), so an interrupted run can be resumed.
 *
 * A "checkout" is the git commit of the cluster directory. The pool's history records which checkout each version of its
 * settings came from, so that an older checkout does not revert them.
 */

import { type ClusterDirectory, renderInMemory } from '../../../directory/cluster-directory.ts';
import { type Checkout, readCheckout } from '../../../directory/git/checkout.ts';
import { LossError } from '../../../directory/losses.ts';
import { desiredPools } from '../../../directory/pools.ts';
import { EMPTY_RECORD, readPoolRecord, writePoolRecord } from '../../../health/state/pool-record.ts';
import { GATE_SECONDS } from '../../../rollout/control-plane/gates.ts';
import { setTaint, uncordonNode } from '../../../rollout/drain.ts';
import { atOnce, type MaxUnavailable } from '../../../rollout/workers/plan.ts';
import { poolLabels, replacementTaint } from '../../../rules/pools.ts';
import { type MachineData, machineLosses } from '../../../session/machine-losses.ts';
import { lockedApi, openObjectLock, POOLS } from '../../../session/object-lock.ts';
import {
  findNewerVersion,
  newerPoolTexts,
  type PoolVersion,
  readPoolHistory,
  recordPoolVersion,
  versionOf,
} from '../../../session/pool-history.ts';
import type { Run } from '../../../session/run.ts';
import { openApiChange, type RecordChange } from '../../../session/session.ts';
import { suggest } from '../../../util/advice.ts';
import { mapConcurrent } from '../../../util/concurrency.ts';
import { BootstrapError, errorText, ignoreBootstrapError } from '../../../util/errors.ts';
import { isMap, parseJson } from '../../../util/json.ts';
import { withResources } from '../../../util/resources.ts';
import { listed } from '../../../util/text.ts';
import { checkResult, waitFor } from '../../../util/wait.ts';
import { readAwaitedWorkers } from '../../rotation/pools.ts';
import { deleteTestObjects } from '../../smoke-test/steps/objects.ts';
import { awaitReplacements, type Replaced, resumeRemovals } from './await-replacements.ts';
import { recordWork } from './await-work.ts';
import {
  endpointError,
  rejectIfNoWorkerCanJoin,
  rejectLosses,
  rejectUnknownPool,
  tokenError,
  warnOfDrainBlockers,
} from './checks.ts';
import { type OpenedPool, type PoolContext, type PoolSettings, readWorkers, withSignal } from './context.ts';
import { type Batch, nextBatch, type PoolPlan, planPool } from './decide.ts';
import { readLosses, rejectLostVolumes, rejectStrandedPods } from './losses.ts';
import type { ReplacementProgram } from './program.ts';
import { removeWorkers } from './remove.ts';
import { returnUnreplaced } from './return-to-service.ts';
import { isInPool, type Worker } from './workers.ts';

export interface ReplacePoolRequest extends ClusterDirectory, PoolSettings {
  readonly pool: string;
  /** The Nodes to replace. Without any, the outdated workers are replaced. */
  readonly names: readonly string[];
  /** Undefined in a dry run. */
  readonly program: ReplacementProgram | undefined;
  /** Default: one worker. */
  readonly maxUnavailable: MaxUnavailable | undefined;
  readonly retry: boolean;
  /**
   * Shows the plan, and asks the user.
   * @throws if the answer is no
   */
  readonly confirm: (plan: ReplacementPlan) => Promise<void>;
}

export interface ReplacementPlan extends PoolPlan {
  /** All Nodes of the cluster. */
  readonly workers: readonly Worker[];
  /** How many workers of the pool may be unavailable. */
  readonly limit: number;
  readonly losses: MachineData;
  /** Where the settings of the targets came from, if that is known. */
  readonly from: readonly PoolVersion[];
  readonly to: Checkout;
  /** Set if workers already have settings from a newer checkout, which this replacement would revert. */
  readonly newer: PoolVersion | undefined;
}

export interface ReplacementResult {
  readonly plan: ReplacementPlan;
  readonly replaced: readonly Replaced[];
  /** Workers of the plan whose Nodes have disappeared before their turn. */
  readonly vanished: readonly string[];
  /** Outdated workers that are left, because they have joined in the meantime, or were not named. */
  readonly outdated: readonly string[];
}

export const hasWork = ({ targets, record }: PoolPlan): boolean => targets.length + record.removals.length > 0;

/**
 * Replaces workers of a pool, with only the API. The cluster directory is not locked, because the program may generate user-data.
 * @throws BootstrapError `refused` before a drain that the cluster cannot afford; `failed` at the first replacement that fails; `locked`
 */
export async function replaceWorkers(run: Run, request: ReplacePoolRequest): Promise<ReplacementResult> {
  await using pool = await openPool(run, request);
  const { program, force } = request;
  const plan = await run.step('comparing the workers', () => makePlan(pool, request));
  const unchanged = { plan, replaced: [], vanished: [], outdated: outdatedIn(plan.workers) };
  const blockers = hasWork(plan) ? await findBlockers(pool, request, plan) : [];

  if (!program) {
    await warnOfBlockers(pool, plan, blockers, force);
    return unchanged;
  }

  if (!hasWork(plan)) {
    await releaseWorkers(pool, []);
    await writePoolRecord(pool.api, request.pool, EMPTY_RECORD);
    return unchanged;
  }

  if (blockers[0]) throw blockers[0];
  if (!force) await rejectLosses(pool, plan.targets);
  await request.confirm(plan);
  return await pool.record(() => replaceInBatches(contextOf(pool, { ...request, program }, plan), plan));
}

/**
 * Finds the problems that would make the replacement fail. A dry run reports these, and a real one stops at the first.
 * @throws BootstrapError `refused` if there can be no current worker at all
 */
async function findBlockers(pool: OpenedPool, settings: PoolSettings, plan: ReplacementPlan) {
  const [message, hint] = plan.newer ? newerPoolTexts(pool.desired.name, plan.newer) : [];
  if (message && hint) return [new BootstrapError('refused', message, { hint })];

  await rejectIfNoWorkerCanJoin(pool);
  // the first worker to be drained. There is none yet if an earlier run has left removals: they are finished first, and
  // their program may create the token
  const first = plan.record.removals.length ? [] : plan.targets.slice(0, 1).map(({ worker }) => worker);
  const losses = pool.workspace.acceptsLosses ? [] : machineLosses(plan.losses, settings.force);
  const found = [
    await endpointError(pool),
    await tokenError(pool, membersOf(plan.workers, plan), first, true),
    losses.length ? new LossError(losses) : undefined,
  ];
  return found.filter((error) => error !== undefined);
}

/** For a dry run: reports what would stop the run now. */
async function warnOfBlockers(
  pool: OpenedPool,
  plan: ReplacementPlan,
  found: readonly BootstrapError[],
  force: boolean,
) {
  const batch = batchOf(plan.workers, plan, 1);
  const errors = batch.kind === 'short' ? [...found, noSpareWorkerError(pool.desired.name, batch)] : found;
  for (const { message, hint } of errors) pool.run.warn(message, hint);
  await warnOfDrainBlockers(pool, plan.targets, force);
}

/** Connects to the API, rejects an outdated cluster directory, and takes the lock of the pools, except in a dry run. */
async function openPool(
  run: Run,
  { workspace, config, pool: name, program }: ReplacePoolRequest,
): Promise<OpenedPool & AsyncDisposable & { readonly record: RecordChange }> {
  const source = await run.step('rendering', () => renderInMemory({ workspace, config }));
  const desired = (await desiredPools(source, source.rendered.identities, [name])).get(name);
  if (!desired)
    throw new BootstrapError('usage', `--group ${name}: a cluster without control-plane nodes has no pools`);

  await using resources = new AsyncDisposableStack();
  const { api: direct, record } = resources.use(await openApiChange(run, source));
  const lock = resources.use(openObjectLock(run, [], POOLS));
  const api = program ? await lockedApi(lock, direct) : { ...direct, holdLock: async () => {} };
  return withResources({ ...source, run, api, desired, record }, resources);
}

async function makePlan(pool: OpenedPool, request: ReplacePoolRequest): Promise<ReplacementPlan> {
  const { names, retry, maxUnavailable = { nodes: 1 } } = request;
  const [record, workers, awaited, history] = await Promise.all([
    readPoolRecord(pool.api, request.pool),
    readWorkers(pool),
    readAwaitedWorkers(pool),
    readPoolHistory(pool.api, request.pool),
  ]);
  if (!names.length && !record.removals.length && !record.rejected.length) await rejectUnknownPool(pool, workers);

  const desired = JSON.stringify(poolLabels(pool.desired));
  const plan = planPool({ record, workers, names, awaited, desired, retry, now: Date.now() });
  const size = workers.filter((worker) => isInPool(worker) || names.includes(worker.name)).length;
  const targets = plan.targets.map(({ worker }) => worker);
  // release 0.7.0 deleted Nodes without checking their volumes (`lostClaims`), and those machines may still exist
  const unchecked = plan.record.removals.filter(({ lostClaims, step }) => !lostClaims && step !== 'ran');
  // the record counts too: an interrupted run from a newer git checkout may have left no worker that shows its settings
  const awaitedLabels = record.removals.length ? labelsIn(record.desired) : [];
  const inPool = [...workers.filter(isInPool).map(({ labels }) => labels), ...awaitedLabels];

  return {
    ...plan,
    workers,
    limit: atOnce(size + plan.record.removals.length, maxUnavailable),
    losses: await readLosses(pool, [...targets, ...unchecked]),
    from: [...new Set(targets.flatMap(({ labels }) => versionOf(history, labels) ?? []))],
    to: await readCheckout(pool),
    newer: await findNewerVersion(pool, history, pool.desired, inPool),
  };
}

function labelsIn(text: string): readonly Worker['labels'][] {
  const labels = parseJson(text);
  return isMap(labels) ? [labels as Worker['labels']] : [];
}

/** Adds the state of a confirmed run. `save` stores the pool record in the API, and `record` returns the last saved one. */
function contextOf(
  pool: OpenedPool,
  settings: PoolSettings & Pick<PoolContext, 'program'>,
  plan: ReplacementPlan,
): PoolContext {
  const { seconds, force, skipWorkChecks, gate, program } = settings;
  let stored = plan.record;
  const save: PoolContext['save'] = async (record) => {
    stored = record;
    await writePoolRecord(pool.api, pool.desired.name, record);
  };
  const { knownAtReturn } = plan.record;
  const counted = new Set(knownAtReturn.length ? knownAtReturn : plan.workers.map(({ uid }) => uid));
  const acceptedClaims = new Set(plan.losses.volumes.map(({ claim }) => claim));
  const state = { counted, acceptedClaims, record: () => stored, save };
  return { ...pool, seconds, force, skipWorkChecks, gate, program, ...state };
}

/** Taints all targets, finishes the removals of an earlier run, and then replaces the targets batch by batch. */
async function replaceInBatches(context: PoolContext, plan: ReplacementPlan): Promise<ReplacementResult> {
  const { run, api, desired } = context;
  const targets = plan.targets.map(({ worker }) => worker);
  const replaced: Replaced[] = [];

  try {
    await recordPoolVersion(api, context, desired);
    await context.save(plan.record);
    await releaseWorkers(context, targets);
    const taint = replacementTaint(desired.name);
    await mapConcurrent(targets, (worker) => setTaint(api, worker, taint, true, run.signal));

    if (plan.record.removals.length) {
      // a killed run may have left a test pod, which would keep its node from being drained
      await deleteTestObjects(api).catch(ignoreBootstrapError);
      await resumeRemovals(context);
      replaced.push(...(await awaitReplacements(context)));
    }

    for (;;) {
      // the first replacement shows whether the program and the user-data work
      const batch = await awaitBatch(context, plan, replaced.length ? plan.limit : 1);
      if (!batch.length) break;
      await checkBatch(context, plan, batch);
      await recordWork(context, batch);
      await removeWorkers(context, batch);
      replaced.push(...(await awaitReplacements(context)));
    }
  } catch (error) {
    throw await afterFailure(context, error);
  }

  await context.save(EMPTY_RECORD);
  const vanished = targets.map(({ name }) => name).filter((name) => !replaced.some(({ node }) => node === name));
  return { plan, replaced, vanished, outdated: outdatedIn(await readWorkers(context)) };
}

/** @throws BootstrapError `refused` for what has changed since the plan */
async function checkBatch(context: PoolContext, plan: PoolPlan, batch: readonly Worker[]): Promise<void> {
  const error = await tokenError(context, membersOf(await readWorkers(context), plan), batch, false);
  if (error) throw error;
  await rejectLostVolumes(context, batch);
  await rejectStrandedPods(context, batch);
}

/** Named Nodes belong to the pool too. */
const membersOf = (workers: readonly Worker[], { targets }: PoolPlan) =>
  workers.filter((each) => isInPool(each) || targets.some(({ worker }) => worker.uid === each.uid));

const outdatedIn = (workers: readonly Worker[]) =>
  workers.filter(({ state }) => state === 'outdated').map(({ name }) => name);

function batchOf(workers: readonly Worker[], { targets, limit }: ReplacementPlan, size: number): Batch {
  const uids = targets.map(({ worker }) => worker.uid);
  return nextBatch(workers, uids, { size, maxUnavailable: limit });
}

/** Waits a while for workers that are unavailable, because an autoscaler may just have added them. */
async function awaitBatch(context: PoolContext, plan: ReplacementPlan, size: number): Promise<readonly Worker[]> {
  const { run, desired, seconds } = context;
  let batch = batchOf(plan.workers, plan, size);
  const checkBatchAvailable = async () => {
    batch = batchOf(await readWorkers(context), plan, size);
    return checkResult(batch.kind === 'short' ? [unavailableText(batch.unavailable)] : []);
  };
  const onPending = ([text]: readonly string[]) =>
    run.onEvent({ kind: 'progress', text: `waiting before the next drain: ${text}` });
  await waitFor(checkBatchAvailable, {
    seconds: Math.min(seconds, GATE_SECONDS),
    pauseMs: 3000,
    signal: run.signal,
    onPending,
  });

  if (batch.kind === 'short') throw noSpareWorkerError(desired.name, batch);
  return batch.workers;
}

const unavailableText = (workers: readonly Worker[]): string =>
  listed(workers.map(({ name, isReady }) => `${name} is ${isReady ? 'cordoned' : 'not ready'}`));

function noSpareWorkerError(pool: string, { unavailable }: Extract<Batch, { kind: 'short' }>): BootstrapError {
  const names = unavailable.map(({ name }) => name).join(' ');
  const repair = unavailable.every(({ isReady }) => isReady)
    ? `run ${suggest(`bootstrap nodes uncordon ${names}`)}`
    : 'if a machine no longer exists, run `kubectl delete node NAME`. Otherwise repair it';
  return new BootstrapError('refused', `${pool} cannot spare another worker: ${unavailableText(unavailable)}`, {
    hint: `${repair}, or run ${suggest(`bootstrap nodes replace ${names} --group ${pool} --with PROGRAM`)} first; --max-unavailable ${unavailable.length + 1} continues anyway`,
  });
}

/** Removes the taint and the cordon that this run, or a killed one, has set. The workers in `kept` keep both. */
async function releaseWorkers(pool: OpenedPool, kept: readonly Worker[]): Promise<void> {
  const { run, api, desired } = pool;
  const { signal } = run;
  const tainted = (await readWorkers(pool)).filter(({ isTainted }) => isTainted);

  await mapConcurrent(tainted, async (worker) => {
    if (kept.some(({ uid }) => uid === worker.uid)) return;
    if (worker.isCordoned && (await uncordonNode(api, worker.name, signal)))
      run.note('was uncordoned again', worker.name);
    await setTaint(api, worker, replacementTaint(desired.name), false, signal);
  });
}

/**
 * Returns the workers that were not replaced to service.
 * @returns the error to report
 */
async function afterFailure(context: PoolContext, error: unknown): Promise<unknown> {
  const { run, desired } = context;
  // both steps must also run after an interruption
  const uninterruptible = withSignal(context);
  await returnUnreplaced(uninterruptible).catch((cause: unknown) => {
    run.warn(
      `a machine of ${desired.name} may be running without its Node: ${errorText(cause)}`,
      'run the same command again',
    );
  });
  await releaseWorkers(uninterruptible, []).catch((cause: unknown) => {
    const what = `workers of ${desired.name} may still be cordoned, or have the taint ${replacementTaint(desired.name).key}`;
    run.warn(`${what}: ${errorText(cause)}`, 'the next run of this command removes both');
  });
  if (!run.signal.aborted) return error;

  const missing = context.record().removals.map(({ name }) => name);
  const message = missing.length ? `interrupted before ${listed(missing)} had a verified replacement` : 'interrupted';
  return new BootstrapError('failed', message, { hint: 'run the same command again to resume' });
}
