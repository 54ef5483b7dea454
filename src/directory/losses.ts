import { nothingChanged } from '../util/changed.ts';
import { BootstrapError } from '../util/errors.ts';
import type { Problem } from '../util/problem.ts';
import type { Workspace } from './workspace.ts';

/** The common rule for commands that can destroy data: they list each loss first, and continue only with `--accept-losses`. */

/** Data that a command would destroy, strand or put at risk, and that has no other copy. */
export interface Loss extends Problem {
  /** Names the data. */
  readonly message: string;
  /** How to keep it. */
  readonly hint: string;
}

export const lossLines = (losses: readonly Loss[]): readonly string[] => losses.map(({ message }) => message);

export const howToSave = (losses: readonly Loss[]): readonly string[] => [...new Set(losses.map(({ hint }) => hint))];

/** The one rejection that only `--accept-losses` overrides. */
export class LossError extends BootstrapError {
  constructor(losses: readonly Loss[], otherwise = '--accept-losses continues anyway') {
    const message = [
      `${nothingChanged()}, because this would destroy data or risk its only copy:`,
      ...lossLines(losses),
    ];
    super('refused', message.join('\n  '), { hint: [...howToSave(losses), otherwise].join('\n  ') });
  }
}

/**
 * Call this before a command's first change, with everything that the command would lose.
 * @throws LossError unless there is nothing, or the user has accepted losses
 */
export function rejectLosses({ acceptsLosses }: Pick<Workspace, 'acceptsLosses'>, losses: readonly Loss[]): void {
  if (losses.length && !acceptsLosses) throw new LossError(losses);
}

/**
 * Call this again just before the destructive step: the prompt may have waited for hours, and the user has accepted only the
 * losses that the plan showed.
 * @throws LossError
 */
export function rejectUnplannedLosses(planned: readonly Loss[], current: readonly Loss[]): void {
  const added = current.filter(({ message }) => !lossLines(planned).includes(message));
  if (added.length) throw new LossError(added, 'this was not in the plan: the same command shows a new one');
}
