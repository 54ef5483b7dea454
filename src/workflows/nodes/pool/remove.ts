/**
 * The destructive steps of `nodes replace --group` (see replace.ts): drains workers, deletes their Nodes, and runs the
 * user's program.
 */

import { readNode } from '../../../health/state/node-objects.ts';
import type { Removal } from '../../../health/state/pool-record.ts';
import { uidOf } from '../../../kubernetes/api/objects.ts';
import type { Permit } from '../../../machines/permit.ts';
import { disruptNode, only } from '../../../rollout/disrupt-node.ts';
import { drainNode, NotDrained } from '../../../rollout/drain.ts';
import { pause, Semaphore } from '../../../util/concurrency.ts';
import { BootstrapError, ignoreBootstrapError, replaceHint } from '../../../util/errors.ts';
import { type PoolContext, readingApi, readWorkers, withSignal } from './context.ts';
import { findArrivals } from './decide.ts';
import { rejectLostVolumes } from './losses.ts';
import { awaitLease, copyOf, deleteNode, testLease } from './old-machine.ts';
import { runReplacementProgram } from './program.ts';
import type { Worker } from './workers.ts';

/**
 * Drains workers together, and removes each as soon as it is drained: a PodDisruptionBudget may block the others until its pods run on the new machine.
 * The program runs for one at a time, because tools such as Terraform lock their state. A failure stops the drains, but not a program.
 */
export async function removeWorkers(context: PoolContext, batch: readonly Worker[]): Promise<void> {
  const { run } = context;
  const failed = new AbortController();
  const stop = (error: unknown) => failed.abort(error);
  const draining = withSignal(context, AbortSignal.any([run.signal, failed.signal]));
  const programs = new Semaphore(1);

  const replace = async (worker: Worker) => {
    await run.step(`draining ${worker.name}`, () => drain(draining, worker)).catch(stop);
    await programs.use(async () => {
      if (!failed.signal.aborted) await removeDrained(context, worker).catch(stop);
    });
  };
  await Promise.all(batch.map(replace));
  failed.signal.throwIfAborted();
}

/** Records the removal of a drained worker, deletes its Node, and runs the program. */
async function removeDrained(context: PoolContext, worker: Worker): Promise<void> {
  const { name, uid, address, providerID } = worker;
  if (worker.isReady) await awaitLease(context, name);
  const uids = (await readWorkers(context)).map((each) => each.uid);
  const node = await readNode(readingApi(context), name);
  // an autoscaler may have removed it
  if (!node || uidOf(node) !== uid) return;

  // a volume may have been created during the drain
  const lostClaims = await rejectLostVolumes(context, [worker]);
  context.run.note('is drained', name);

  const machine = { name, uid, address, providerID, bootID: node.status?.nodeInfo?.bootID ?? '' };
  const carried = { node: copyOf(node), labels: node.metadata?.labels ?? {}, lostClaims };
  const removal: Removal = { ...machine, ...carried, step: 'removed', since: new Date().toISOString() };
  const record = context.record();
  // `known` lists the Nodes that cannot be replacements, because they existed before the first open removal. There is one
  // special case: an earlier run has returned this machine to service because it still ran, and it has stopped since. Its
  // deletion was only slow then, so the Nodes that have registered since its return may be its replacement
  const hasDiedSinceReturn = !worker.isReady && record.knownAtReturn.includes(uid) && record.rejected.includes(uid);
  const knownNow = hasDiedSinceReturn ? record.knownAtReturn : uids;
  const known = record.removals.length ? record.known : knownNow;
  await context.save({ ...record, known, removals: [...record.removals, removal] });

  await deleteNode(context, removal);
  await runProgramFor(context, removal);
}

async function drain({ run, api, seconds, force, gate }: PoolContext, { name, uid }: Worker): Promise<void> {
  // report the wait as progress, which is also printed without a terminal, because a PodDisruptionBudget can block the
  // drain for long
  const waiting = (text: string) => run.onEvent({ kind: 'progress', text });
  const evict = async (permit: Permit) => {
    const left = await drainNode({ ...run, waiting }, api, name, {
      permit,
      seconds,
      force,
      uid,
      isTemporaryCordon: true,
      awaitsBudgets: true,
    });
    if (left.length) run.note(`its kubelet does not respond, so these pods may still run: ${left.join(', ')}`, name);
  };

  await disruptNode({ ...run, gate }, { node: name, drain: evict, begin: only() }).catch((error: unknown) => {
    if (!(error instanceof NotDrained)) throw error;
    const remedies =
      error.code === 'refused'
        ? 'make the pods of that budget ready, add replicas or workers, or relax the budget (`kubectl get pdb -A`). If it waits for the other pods to leave, evict them with `kubectl drain`'
        : 'find out why these pods do not terminate, or allow more time with --timeout';
    throw replaceHint(error, `${remedies}; then run the same command again to resume`);
  });
}

/**
 * Runs the user's program for a machine whose Node is deleted, and stores its start and its outcome in the pool's record.
 * @throws BootstrapError `failed` with the output of the program
 */
export async function runProgramFor(context: PoolContext, removal: Removal): Promise<void> {
  const { run, program, seconds, desired } = context;
  const { name } = removal;
  const renews = removal.renews ?? (await testLease(context, removal));
  const enter = (step: Removal['step']) => {
    const record = context.record();
    const entered = { step, since: new Date().toISOString(), renews };
    const removals = record.removals.map((each) => (each.uid === removal.uid ? { ...each, ...entered } : each));
    return context.save({ ...record, removals });
  };

  const failure = await run.step(`running ${program.shown} ${name}`, async () => {
    await enter('started');
    run.note(`running ${program.shown}`, name);

    const ended = new AbortController();
    const guard = watchDuringProgram(context, name, AbortSignal.any([run.signal, ended.signal]));
    const result = await runReplacementProgram(program, removal, { pool: desired.name, seconds, signal: run.signal });
    ended.abort();
    await guard;
    return result;
  });

  await enter(failure ? 'failed' : 'ran');
  if (!failure) return;

  const next = 'run the same command again to resume: it repeats the program, unless a new worker has registered';
  const hint = [...failure.lines.map((line) => `| ${line}`), next].join('\n  ');
  throw new BootstrapError('failed', `${name} was drained, but ${failure.message}`, { hint });
}

/** Milliseconds between two checks while the program runs. */
const GUARD_PAUSE_MS = 2000;

/** Until `signal` is aborted, shows the progress, and deletes the Nodes that old machines register again. */
async function watchDuringProgram(context: PoolContext, node: string, signal: AbortSignal): Promise<void> {
  const check = async () => {
    context.run.onEvent({ kind: 'readiness', node, pending: [context.program.shown] });
    const watching = withSignal(context, signal);
    await removeReturned(watching, findArrivals(context.record(), await readWorkers(watching)).returned);
  };

  await pause(GUARD_PAUSE_MS, signal);
  while (!signal.aborted) {
    await check().catch((error: unknown) => signal.aborted || ignoreBootstrapError(error));
    await pause(GUARD_PAUSE_MS, signal);
  }
}

/** Deletes the Nodes that old kubelets have registered again: a new machine with that name would inherit their labels. */
export async function removeReturned(context: PoolContext, returned: readonly Worker[]): Promise<void> {
  const { run } = context;
  for (const worker of returned) {
    await drain({ ...context, gate: undefined }, worker);
    await deleteNode(context, worker);
    run.note('the old machine has registered again, so its Node was deleted again', worker.name);
  }
}
