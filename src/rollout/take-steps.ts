import { BootstrapError, isTimeout } from '../util/errors.ts';
import { mapInOrderOf } from '../util/order.ts';

export type StepOutcome =
  | { readonly kind: 'done' }
  | { readonly kind: 'failed'; readonly error: BootstrapError }
  /** Interrupted by the user; `confirmSeconds` if the node will automatically roll back the activated revision. */
  | { readonly kind: 'interrupted'; readonly isPlaced: boolean; readonly confirmSeconds: number };

export interface NodeStep {
  readonly node: string;
  /** It is taken alone, before the steps that run in parallel. An earlier step can make it a canary. */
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
 * Updates nodes one at a time, or the first one and the canaries alone and then `atOnce` in parallel. After a failure, running steps are finished
 * and no new ones are started.
 * @throws BootstrapError with the reason for each failed node, and the nodes that were not changed
 */
export async function takeSteps(steps: readonly NodeStep[], signal: AbortSignal, atOnce = 1): Promise<void> {
  const left = [...steps];
  const ends = new Map<string, StepOutcome>();
  const broken: unknown[] = [];
  const isStopped = () => signal.aborted || broken.length > 0 || [...ends.values()].some(({ kind }) => kind !== 'done');
  const takeNext = async (index = 0): Promise<boolean> => {
    const next = isStopped() ? undefined : left.splice(index, 1)[0];
    if (!next) return false;
    try {
      ends.set(next.node, await next.take());
    } catch (error) {
      if (signal.aborted) ends.set(next.node, { kind: 'interrupted', isPlaced: false, confirmSeconds: 0 });
      else if (error instanceof BootstrapError) ends.set(next.node, { kind: 'failed', error });
      // an internal error: the other nodes are finished anyway
      else broken.push(error);
    }
    return true;
  };
  let alone = 0;
  while (alone >= 0 && (await takeNext(alone))) alone = left.findIndex(({ isCanary }) => isCanary?.());
  await Promise.all(
    Array.from({ length: atOnce }, async () => {
      while (await takeNext());
    }),
  );
  if (broken.length) throw broken[0];
  const untouched = left.map(({ node }) => node);
  const names = steps.map(({ node }) => node);
  const inOrder = mapInOrderOf(names, ends);
  const failed = [...inOrder.values()].flatMap((end) => (end.kind === 'failed' ? [end.error] : []));
  if (failed.length) throw failure(failed, untouched);
  const under = [...inOrder].flatMap(([node, end]) => (end.kind === 'interrupted' ? [{ node, ...end }] : []));
  if (!under.length && !untouched.length) return;
  const others = under.filter(({ isPlaced }) => !isPlaced).map(({ node }) => node);
  throw interrupted(
    under.filter(({ isPlaced }) => isPlaced),
    [...others, ...untouched],
  );
}

function failure(errors: readonly BootstrapError[], untouched: readonly string[]): BootstrapError {
  const [first] = errors;
  const codes = new Set(errors.map(({ code }) => code));
  const message = [...errors.map((error) => error.message), ...untouchedLines(untouched)].join('\n');
  return new BootstrapError(codes.size === 1 && first ? first.code : 'failed', message, {
    ...(first?.hint !== undefined && { hint: first.hint }),
    timedOut: errors.some(isTimeout),
    ...(errors.length === 1 && { cause: first }),
  });
}

/** @param placed nodes with an activated but unconfirmed revision */
export function interrupted(
  placed: readonly { readonly node: string; readonly confirmSeconds: number }[],
  untouched: readonly string[] = [],
): BootstrapError {
  const seconds = Math.max(0, ...placed.map(({ confirmSeconds }) => confirmSeconds));
  const names = placed.map(({ node }) => node).join(', ');
  const what = placed.length ? `interrupted while the new revision was checked on ${names}` : 'interrupted';
  const later = seconds ? `; otherwise the new revision is automatically rolled back within ${seconds} s` : '';
  const hint = `run \`bootstrap apply\` to resume${later}`;
  return new BootstrapError('failed', [what, ...untouchedLines(untouched)].join('\n'), { hint });
}

const untouchedLines = (nodes: readonly string[]): readonly string[] =>
  nodes.length ? [`not changed: ${nodes.join(', ')}`] : [];
