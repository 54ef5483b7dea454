import { suggest } from '../util/advice.ts';
import { BootstrapError, isTimeout } from '../util/errors.ts';
import { mapInOrderOf } from '../util/order.ts';

/** Runs the steps of several nodes, one at a time or in parallel, and combines their failures into one error. */

export type StepOutcome =
  | { readonly kind: 'done' }
  | { readonly kind: 'failed'; readonly error: BootstrapError }
  /** Interrupted by the user. If the revision was activated (`isPlaced`), the node rolls it back after `confirmSeconds`; 0 = never. */
  | { readonly kind: 'interrupted'; readonly isPlaced: boolean; readonly confirmSeconds: number };

export interface NodeStep {
  readonly node: string;
  /** A canary is updated alone, before the steps that run in parallel. It is a function, because earlier steps can change the answer. */
  readonly isCanary?: () => boolean | undefined;
  /** @throws BootstrapError if no revision was activated */
  take(): Promise<StepOutcome>;
}

/** Records the error of a node whose failure does not stop the command. */
export type SkipNode = (node: string, error: BootstrapError) => void;

/** Runs the work for one node. With `skip`, its error is recorded instead of thrown, and the result is undefined. */
export async function runOrSkip<T>(node: string, skip: SkipNode | undefined, work: () => Promise<T>) {
  try {
    return await work();
  } catch (error) {
    if (!skip || !(error instanceof BootstrapError)) throw error;
    skip(node, error);
    return undefined;
  }
}

/**
 * Updates the first node and the canaries one at a time, and then the others, `atOnce` in parallel. After a failure, running
 * steps are finished and no new ones are started.
 * @param later the nodes that the caller updates afterwards
 * @throws BootstrapError with the reason for each failed node, and the nodes that were not changed
 */
export async function takeSteps(
  steps: readonly NodeStep[],
  signal: AbortSignal,
  atOnce = 1,
  later: readonly string[] = [],
): Promise<void> {
  const queue = [...steps];
  const outcomes = new Map<string, StepOutcome>();
  // thrown after the running steps have finished
  const internalErrors: unknown[] = [];
  const isStopped = () =>
    signal.aborted || internalErrors.length > 0 || [...outcomes.values()].some(({ kind }) => kind !== 'done');

  const take = async (step: NodeStep): Promise<void> => {
    queue.splice(queue.indexOf(step), 1);
    try {
      outcomes.set(step.node, await step.take());
    } catch (error) {
      if (signal.aborted) outcomes.set(step.node, { kind: 'interrupted', isPlaced: false, confirmSeconds: 0 });
      else if (error instanceof BootstrapError) outcomes.set(step.node, { kind: 'failed', error });
      else internalErrors.push(error);
    }
  };

  // the first step and the canaries
  let alone = queue[0];
  while (alone && !isStopped()) {
    await take(alone);
    alone = queue.find(({ isCanary }) => isCanary?.());
  }

  // all others: `atOnce` loops take their steps from the same queue
  const takeRemaining = async (): Promise<void> => {
    while (queue[0] && !isStopped()) await take(queue[0]);
  };
  await Promise.all(Array.from({ length: atOnce }, takeRemaining));

  if (internalErrors.length) throw internalErrors[0];
  const names = steps.map(({ node }) => node);
  const unchanged = queue.map(({ node }) => node);
  throwUnlessAllDone(mapInOrderOf(names, outcomes), unchanged, later);
}

function throwUnlessAllDone(
  outcomes: ReadonlyMap<string, StepOutcome>,
  notStarted: readonly string[],
  later: readonly string[],
): void {
  const steps = [...outcomes].map(([node, outcome]) => ({ node, ...outcome }));
  const errors = steps.filter((step) => step.kind === 'failed').map(({ error }) => error);
  if (errors.length) throw combineErrors(errors, [...notStarted, ...later]);

  const stopped = steps.filter((step) => step.kind === 'interrupted');
  if (!stopped.length && !notStarted.length) return;

  const placed = stopped.filter(({ isPlaced }) => isPlaced);
  const unchanged = stopped.filter(({ isPlaced }) => !isPlaced).map(({ node }) => node);
  throw interrupted(placed, [...unchanged, ...notStarted, ...later]);
}

function combineErrors(errors: readonly BootstrapError[], unchanged: readonly string[]): BootstrapError {
  const [first] = errors;
  const codes = new Set(errors.map(({ code }) => code));
  const message = [...errors.map((error) => error.message), ...notChangedLines(unchanged)].join('\n');
  return new BootstrapError(codes.size === 1 && first ? first.code : 'failed', message, {
    ...(first?.hint !== undefined && { hint: first.hint }),
    timedOut: errors.some(isTimeout),
    ...(errors.length === 1 && { cause: first }),
  });
}

/**
 * The error for a run that the user has interrupted.
 * @param placed nodes with an activated but unconfirmed revision
 */
export function interrupted(
  placed: readonly { readonly node: string; readonly confirmSeconds: number }[],
  unchanged: readonly string[] = [],
): BootstrapError {
  const seconds = Math.max(0, ...placed.map(({ confirmSeconds }) => confirmSeconds));
  const names = placed.map(({ node }) => node).join(', ');
  const what = placed.length ? `interrupted while the new revision was checked on ${names}` : 'interrupted';
  const later = seconds ? `; otherwise the new revision is automatically rolled back within ${seconds} s` : '';
  const hint = `run ${suggest('bootstrap apply')} to resume${later}`;
  return new BootstrapError('failed', [what, ...notChangedLines(unchanged)].join('\n'), { hint });
}

const notChangedLines = (nodes: readonly string[]): readonly string[] =>
  nodes.length ? [`not changed: ${nodes.join(', ')}`] : [];
