import { BootstrapError } from '../../../util/errors.ts';
import { type ChangeProgress, defineTaskState } from '../change.ts';
import type { ApiTaskContext } from '../context.ts';
import { failLater } from '../fail-later.ts';

/**
 * Lets `apply --objects` continue with its other tasks if the new machine of a replaced node (`replacement.ts`) does
 * not join.
 */

const replacementState = defineTaskState((): { failedNode?: string } => ({}));

/** The node whose new machine has not joined in this run. */
export const failedReplacementOf = (change: ChangeProgress): string | undefined => replacementState(change).failedNode;

/**
 * Wraps a step of the replacement so that its error is postponed: the other nodes then get addons and serving certificates even
 * if the machine never joins. After one step has failed, the later ones are skipped.
 */
export function deferFailure(node: string, work: (context: ApiTaskContext) => Promise<void>) {
  return async (context: ApiTaskContext): Promise<void> => {
    if (failedReplacementOf(context.change) !== undefined) return;
    try {
      await work(context);
    } catch (error) {
      if (context.signal.aborted || !(error instanceof BootstrapError) || error.code === 'locked') throw error;
      replacementState(context.change).failedNode = node;
      failLater(context.change, error);
      context.run.note('its replacement has a problem; the other changes are applied first', node);
    }
  };
}
