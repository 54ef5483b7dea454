/**
 * Makes `nodes replace --group` wait until the pods that a drain has evicted run again elsewhere. work.ts defines how
 * they are counted.
 */

import { BootstrapError } from '../../../util/errors.ts';
import { secondsText } from '../../../util/text.ts';
import { type CheckResult, waitFor } from '../../../util/wait.ts';
import { type PoolContext, readingApi, readWorkers } from './context.ts';
import { findArrivals } from './decide.ts';
import { findMissingWork, mergeWork, readWork } from './work.ts';
import type { Worker } from './workers.ts';

/** Before their drain, stores which pods these workers run (their "work") in the pool's record in the API. */
export async function recordWork(context: PoolContext, batch: readonly Worker[]): Promise<void> {
  if (context.skipWorkChecks) return;

  const names = batch.map(({ name }) => name);
  const current = await readWork(readingApi(context), names, context.run.signal);
  const record = context.record();
  await context.save({ ...record, work: mergeWork(record.work, current), workSince: new Date().toISOString() });
}

/** A container without a readiness probe is ready until it crashes, so the pods must stay ready for this long. */
const STEADY_MS = 2000;

/**
 * Waits until the work of the drained machines runs again.
 * @throws BootstrapError `failed` with the pods that do not. The record keeps them, so the next run waits again
 */
export async function awaitWork(context: PoolContext): Promise<void> {
  const { run, seconds, skipWorkChecks } = context;
  const { work } = context.record();
  if (skipWorkChecks || !work.length) return;

  let missing: readonly string[] = [];
  let readySince: number | undefined;
  const checkWork = async (): Promise<CheckResult> => {
    const workers = await readWorkers(context);
    const { pairs } = findArrivals(context.record(), workers);
    const replacements = pairs.flatMap(({ replacement }) => replacement?.name ?? []);
    const existing = new Set(workers.map(({ name }) => name));
    missing = await findMissingWork(readingApi(context), work, { existing, replacements });

    readySince = missing.length ? undefined : (readySince ?? performance.now());
    const isSteady = readySince !== undefined && performance.now() - readySince >= STEADY_MS;
    return isSteady ? { kind: 'good' } : { kind: 'pending', pending: missing };
  };
  const onPending = (pending: readonly string[]) =>
    pending.length && run.onEvent({ kind: 'progress', text: `waiting for pods: ${pending.join('; ')}` });
  await run.step('waiting for the evicted pods', () =>
    waitFor(checkWork, { seconds, pauseMs: 3000, signal: run.signal, onPending }),
  );
  if (!missing.length) return;

  const lines = missing.map((text) => `  ${text}`);
  const message = [`pods that were ready before the drain are not ready after ${secondsText(seconds)}:`, ...lines];
  throw new BootstrapError('failed', message.join('\n'), { hint: adviceOnWork(context) });
}

function adviceOnWork({ record }: PoolContext): string {
  const { lostLabels, removals } = record();
  const advice = [
    'no other worker is replaced until they are ready. Fix the cause, and run the same command again; --skip-work-checks continues without them',
  ];
  if (lostLabels.length) advice.push(lostLabelAdvice(lostLabels));

  for (const claim of removals.flatMap(({ lostClaims = [] }) => lostClaims)) {
    const [namespace, name] = claim.split('/');
    advice.push(
      `the claim ${claim} has lost its volume. For a new, empty one, run \`kubectl delete pvc ${name} -n ${namespace}\`, and delete its pod`,
    );
  }
  return advice.join('\n  ');
}

export const lostLabelAdvice = (labels: readonly string[]): string =>
  `new machines lack these labels of the old ones: ${labels.join(', ')}. If pods need one, let your program set it with \`kubectl label node\`, or select a label from spec.nodeGroups instead`;
