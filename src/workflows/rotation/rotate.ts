/**
 * The main loop of a rotation over SSH. A CA or key is replaced in phases, so that no connection breaks: trust the new
 * one, use it, and stop trusting the old one. phases.ts has the steps of each phase, and the journal in `pki/` records
 * the progress.
 *
 * Each phase is first placed (its files are installed on the control-plane nodes), then proven (verified), and then
 * installed on the workers. A rotation is "only prepared" while its new keys exist, but no node has them.
 */

import { type RenderedDirectory, renderIfPossible } from '../../directory/cluster-directory.ts';
import { explainPhase } from '../../directory/phase-changes.ts';
import { finishRotation } from '../../pki/rotation/finish.ts';
import {
  beginRollback,
  currentPhaseText,
  currentRecord,
  enterPhase,
  isOnlyPrepared,
  isRollback,
  type Journal,
  markResumed,
  markTime,
  markWorkersDone,
  nextAction,
  nextPhase,
  writeJournal,
} from '../../pki/rotation/journal.ts';
import { rollBackEncryption, takeUp } from '../../pki/secrets/encryption.ts';
import { describeManifests } from '../../rules/manifest-reasons.ts';
import type { Run } from '../../session/run.ts';
import { suggest } from '../../util/advice.ts';
import {
  BootstrapError,
  describeDiagnostic,
  type ErrorCode,
  errorTextOn,
  uniqueDiagnostics,
} from '../../util/errors.ts';
import { mapInOrderOf } from '../../util/order.ts';
import { withSlowHint } from '../../util/timeouts.ts';
import { takeSnapshot } from '../backup/automatic-snapshot.ts';
import { applyPhase, openControlPlane, rejectOtherChanges } from './apply-phase.ts';
import { type RotationContext, type RotationRun, workersBehind, workersOf } from './context.ts';
import { recordFinished } from './finished.ts';
import { rejectOtherPhase, settingsDigest } from './phase-files.ts';
import { stepsOf } from './phases.ts';
import { checkPodServer } from './pod-server.ts';
import { warnOfOutdatedPools } from './pools.ts';
import { mayRestartStaticPods, updateStaticPods } from './static-pods.ts';

export interface Outcome {
  readonly journal: Journal;
  /** Why it has paused, as text for the user; undefined if it is finished. */
  readonly pause: string | undefined;
}

/**
 * Continues a rotation until it is finished or has to pause. Each action is recorded in the journal first, so that the same call
 * can resume it after a SIGKILL at any time.
 * @throws BootstrapError `refused` if continuing would endanger the cluster; `failed` if a phase fails
 */
export async function rotate(run: RotationRun, from: Journal): Promise<Outcome> {
  const { config, store } = run;
  const onRendered = warnOnce(run.onEvent);

  let journal = markResumed(from, new Date());
  if (currentRecord(journal).phase !== currentRecord(from).phase) await writeJournal(store, journal);

  // an interrupted run may have skipped workers or static pods in the last phase
  const hasPodsLeft = !isOnlyPrepared(journal) && mayRestartStaticPods({ run, journal });
  const hasWorkLeft = hasPodsLeft || workersBehind(config.cluster, journal).length > 0;
  // the files on the control-plane nodes must match the phase only if an earlier run has finished installing them
  const wasPlaced = !isOnlyPrepared(from) && currentRecord(from).placed !== undefined;

  // each pass completes one phase and enters the next
  let isFirstPass = true;
  while (nextAction(journal) !== 'end' || (isFirstPass && hasWorkLeft)) {
    // this includes workers that have the files of the phase: their static pods and serving certificates may still be outdated
    const workers = workersOf(config.cluster, journal);
    // rendering uses the phase in the journal on disk
    const opening = { workers, rendering: {}, onRendered };
    await using session = await openControlPlane(run, opening);
    const { rendered, connections } = session;
    const context = { run, journal, rendered, connections };
    await checkCluster(context);
    if (isFirstPass && wasPlaced) await rejectOtherPhase(connections, journal);

    const outcome = await completeAndEnterNext(context);
    if (outcome.pause !== undefined) return outcome;

    journal = outcome.journal;
    isFirstPass = false;
  }

  await finishRotation(store, journal, { report: () => recordFinished(store, journal) });
  return { journal, pause: undefined };
}

/**
 * Completes the current phase, and enters the next one. If that fails after the files were installed, the history entry of
 * that installation gets the error.
 */
async function completeAndEnterNext(context: RotationContext): Promise<Outcome> {
  try {
    return await enterNextPhase({ ...context, journal: await completePhase(context) });
  } catch (error) {
    await context.connections.lastEntry.markFailed(error);
    throw error;
  }
}

/** Runs whenever the cluster is opened for a phase. Before the first change, it also takes an etcd snapshot. */
async function checkCluster(context: RotationContext): Promise<void> {
  const { run, journal, rendered, connections } = context;
  if (isOnlyPrepared(journal)) await takeSnapshot(run, { ...run, rendered, connections });
  await stepsOf(journal, currentRecord(journal).phase).always?.(context);
  if (!isOnlyPrepared(journal)) await rejectOtherChanges(context);
}

/** Applies the current phase to the control-plane nodes, verifies it, and applies it to the workers. Skips what is done. */
async function completePhase(context: RotationContext): Promise<Journal> {
  const { run, connections } = context;
  let { journal } = context;
  const { phase } = currentRecord(journal);
  const text = currentPhaseText(journal);

  if (nextAction(journal) === 'place') {
    run.onEvent({ kind: 'phase', phase, text, isVerified: false });
    for (const line of describeManifests(explainPhase(context).manifests)) run.note(line);
    await applyPhase(context, run.config.cluster.controlPlaneNodes);
    journal = await writeJournal(run.store, markTime(journal, 'placed', new Date()));
  } else {
    await Promise.all(connections.controlPlane.map((node) => connections.observer.refresh(node)));
  }
  if (nextAction(journal) !== 'prove') return updateWorkers({ ...context, journal });

  for (const step of stepsOf(journal, phase).verify) await step({ ...context, journal });
  journal = await writeJournal(run.store, markTime(journal, 'proven', new Date()));
  journal = await updateWorkers({ ...context, journal });
  run.onEvent({ kind: 'phase', phase, text, isVerified: true });
  return journal;
}

/**
 * Applies the current phase to workers, several in parallel, and checks each. Unreachable ones are reported, and must be updated
 * before the next phase that would disconnect them.
 */
async function updateWorkers(context: RotationContext): Promise<Journal> {
  const { run, journal, connections } = context;
  const names = workersBehind(run.config.cluster, journal);
  const reachable = connections.workers.filter(({ name }) => names.includes(name));
  const skipped = new Map([...connections.unreachable].filter(([name]) => names.includes(name)));
  if (reachable.length) {
    const becameUnreachable = await applyPhase(context, reachable);
    for (const [name, error] of becameUnreachable) skipped.set(name, error);
  }

  const nextCommand = nextPhase(journal) ? 'the same command' : suggest('bootstrap apply');
  for (const [name, error] of mapInOrderOf(connections.names, skipped))
    run.warn(
      `${name} was not updated: ${errorTextOn(name, error)}`,
      withSlowHint(error.timedOut, `${nextCommand} updates it once it is reachable`),
    );

  const updated = names.filter((name) => !skipped.has(name));
  return updated.length ? writeJournal(run.store, markWorkersDone(journal, updated)) : journal;
}

/** Enters the next phase, if there is one, unless the rotation has to pause or a client would lose access. */
async function enterNextPhase(context: RotationContext): Promise<Outcome> {
  const { run, journal } = context;
  const next = nextPhase(journal);
  const isPauseRequested = !isRollback(journal) && run.settings.pauseBefore === next;
  await updateStaticPods(context, isPauseRequested);
  if (!next || isPauseRequested) await warnOfOutdatedPools(context);
  if (!next) return { journal, pause: undefined };

  const steps = stepsOf(journal, next);
  // the wait also precedes a pause, because the user may restart clients during the pause
  const awaited = (await steps.awaits?.(context)) ?? journal;
  const pause = isPauseRequested ? `paused before ${next}, as requested` : steps.pause?.(context);
  if (pause !== undefined) return { journal: awaited, pause };

  for (const step of steps.before ?? []) await step({ ...context, journal: awaited });

  const settings = settingsDigest(run.config.cluster, journal.subjects);
  const entered = await writeJournal(run.store, enterPhase({ ...awaited, settings }, next, new Date()));
  return { journal: entered, pause: undefined };
}

/** Prints each warning only once, even if it occurs in several phases. */
function warnOnce(onEvent: Run['onEvent']) {
  const printed = new Set<string>();
  return ({ warnings }: RenderedDirectory) => {
    const fresh = uniqueDiagnostics(warnings).filter((diagnostic) => !printed.has(describeDiagnostic(diagnostic)));
    for (const diagnostic of fresh) printed.add(describeDiagnostic(diagnostic));
    onEvent({ kind: 'diagnostics', diagnostics: fresh });
  };
}

/** Errors with which a command is rejected before it changes a node. */
const REJECTIONS: readonly ErrorCode[] = ['refused', 'unreachable', 'locked'];

/**
 * Reverses a rotation, or resumes its rollback. If that is rejected before a node is changed, the rotation keeps its direction.
 * @throws BootstrapError like `rotate`
 */
export async function rollBackRotation(run: RotationRun, from: Journal): Promise<Outcome> {
  const isStarting = !isRollback(from) && !isOnlyPrepared(from);
  if (isStarting) await checkBeforeRollback(run, from);
  const settings = settingsDigest(run.config.cluster, from.subjects);
  const reversed = await recordRollback(run, isStarting ? { ...from, settings } : from);

  let hasChangedNodes = false;
  const onEvent: Run['onEvent'] = (event) => {
    if (event.kind === 'activated') hasChangedNodes = true;
    run.onEvent(event);
  };

  try {
    return await rotate({ ...run, onEvent }, reversed);
  } catch (error) {
    const isRejected = error instanceof BootstrapError && REJECTIONS.includes(error.code);
    if (isStarting && isRejected && !hasChangedNodes) await cancelRollback(run, from);
    throw error;
  }
}

/** Records in the cluster directory that the rotation is being rolled back. */
export async function recordRollback(run: Pick<RotationRun, 'store'>, journal: Journal): Promise<Journal> {
  const reversed = await writeJournal(run.store, beginRollback(journal, new Date()));
  // the journal is written first, so that the same call can repeat this step after an interruption
  await rollBackEncryption(run.store, reversed);
  return reversed;
}

/** Rejects a rollback before it changes the cluster directory, for the reasons that need no plan. */
async function checkBeforeRollback(run: RotationRun, journal: Journal): Promise<void> {
  if (!(await renderIfPossible(run, { dryRun: true }))) return;
  await using session = await openControlPlane(run, {});
  await rejectOtherChanges({ ...session, run, journal });
  // from `trust`, a rollback immediately removes the new CA. `bootstrap serve` may already have a certificate of that CA, from a copy of
  // the cluster directory that was lost
  if (currentRecord(journal).phase === 'trust')
    await checkPodServer({ ...session, run, journal: { ...journal, direction: 'back' } });
}

/** Restores the state of the cluster directory from before a rollback that has changed no node. */
async function cancelRollback(run: RotationRun, journal: Journal): Promise<void> {
  // the restored journal uses the new encryption, so that encryption is first marked as used again
  if (journal.encryption?.to) await takeUp(run.store, journal.encryption.to);
  await writeJournal(run.store, journal);
  await renderIfPossible(run, {});
}
