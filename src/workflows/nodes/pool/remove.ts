import type { Permit } from '../../../machines/permit.ts';
import { disruptNode, only } from '../../../rollout/disrupt-node.ts';
import { NotDrained, removeNodeWithUid } from '../../../rollout/drain.ts';
import { pause, Semaphore } from '../../../util/concurrency.ts';
import { BootstrapError, replaceHint, unlessRejected } from '../../../util/errors.ts';
import { drainAndReport } from '../../apply/finish/removed-nodes.ts';
import { type PoolContext, readWorkers } from './context.ts';
import { findArrivals } from './decide.ts';
import { runReplacementProgram } from './program.ts';
import type { Machine, Removal } from './record.ts';
import type { Worker } from './workers.ts';

/**
 * Drains workers together, and removes each as soon as it is drained: a budget may block the others until its pods run on the new machine.
 * The program runs for one at a time, because tools such as Terraform lock their state. A failure stops the drains, but not a program.
 */
export async function removeWorkers(context: PoolContext, batch: readonly Worker[]): Promise<void> {
  const { run } = context;
  const failed = new AbortController();
  const stop = (error: unknown) => failed.abort(error);
  const draining = { ...context, run: { ...run, signal: AbortSignal.any([run.signal, failed.signal]) } };
  const programs = new Semaphore(1);

  const replace = async (worker: Worker) => {
    await run.step(`draining ${worker.name}`, () => drain(draining, worker)).catch(stop);
    await programs.use(async () => failed.signal.aborted || removeDrained(context, worker).catch(stop));
  };
  await Promise.all(batch.map(replace));
  failed.signal.throwIfAborted();
}

async function removeDrained(context: PoolContext, worker: Worker): Promise<void> {
  const { run, api } = context;
  const uids = (await readWorkers(context)).map(({ uid }) => uid);
  // an autoscaler may have removed it
  if (!uids.includes(worker.uid)) return;

  run.note('is drained', worker.name);
  const record = context.record();
  const removal = removalOf(worker, 'removed');
  const known = record.removals.length ? record.known : uids;
  await context.save({ ...record, known, removals: [...record.removals, removal] });

  // a kubelet sets its labels only if it creates the Node, and the new machine may have the same name
  await removeNodeWithUid(api, worker.name, worker.uid, run.signal);
  await runProgramFor(context, removal);
}

const removalOf = ({ name, uid, address, providerID, bootID }: Machine, step: Removal['step']): Removal => ({
  ...{ name, uid, address, providerID, bootID },
  step,
  since: new Date().toISOString(),
});

async function drain({ run, api, seconds, force, gate }: PoolContext, { name, uid }: Worker): Promise<void> {
  // also without a terminal, because a budget can block it for long
  const waiting = (text: string) => run.onEvent({ kind: 'progress', text });
  const evict = async (permit: Permit) => {
    const left = await drainAndReport({ ...run, waiting }, api, name, { permit, seconds, force, uid, forAWhile: true });
    if (left.length) run.note(`its kubelet does not respond, so these pods may still run: ${left.join(', ')}`, name);
  };

  await disruptNode({ ...run, gate }, { node: name, drain: evict, begin: only() }).catch((error: unknown) => {
    if (!(error instanceof NotDrained)) throw error;
    const ways =
      error.code === 'refused'
        ? 'make the pods of that budget ready, add replicas or workers, or relax the budget (`kubectl get pdb -A`)'
        : 'find out why these pods do not terminate, or allow more time with --timeout';
    throw replaceHint(error, `${ways}; then run the same command again to resume`);
  });
}

/** @throws BootstrapError `failed` with the output of the program */
export async function runProgramFor(context: PoolContext, removal: Removal): Promise<void> {
  const { run, program, seconds, desired } = context;
  const { name } = removal;
  const enter = (step: Removal['step']) => {
    const record = context.record();
    const removals = record.removals.map((each) => (each.uid === removal.uid ? removalOf(each, step) : each));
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

  const next = `run the same command again to resume: it repeats the program, unless a new worker has registered. If the old machine still exists, a reboot makes it join again`;
  const hint = [...failure.lines.map((line) => `| ${line}`), next].join('\n  ');
  throw new BootstrapError('failed', `${name} is drained and its Node is deleted, but ${failure.text}`, { hint });
}

/** Milliseconds between two checks while the program runs. */
const GUARD_PAUSE_MS = 2000;

async function watchDuringProgram(context: PoolContext, node: string, signal: AbortSignal): Promise<void> {
  const check = async () => {
    context.run.onEvent({ kind: 'readiness', node, pending: [context.program.shown] });
    const { returned } = findArrivals(context.record(), await readWorkers(context, signal));
    await removeReturned({ ...context, run: { ...context.run, signal } }, returned);
  };

  for (await pause(GUARD_PAUSE_MS, signal); !signal.aborted; await pause(GUARD_PAUSE_MS, signal))
    await check().catch((error: unknown) => signal.aborted || unlessRejected(error));
}

/** Deletes the Nodes that old kubelets have registered again: a new machine with that name would inherit their labels. */
export async function removeReturned(context: PoolContext, returned: readonly Worker[]): Promise<void> {
  const { run, api } = context;
  for (const worker of returned) {
    await drain({ ...context, gate: undefined }, worker);
    await removeNodeWithUid(api, worker.name, worker.uid, run.signal);
    run.note('the old machine has registered again, so its Node was deleted again', worker.name);
  }
}
