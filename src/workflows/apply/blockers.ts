import { suggest } from '../../util/advice.ts';
import { nothingChanged } from '../../util/changed.ts';
import { BootstrapError } from '../../util/errors.ts';
import type { PlanContribution } from './task.ts';

/**
 * A "blocker" is a problem that a task reports while planning. `plan` only shows it; `apply` stops before it changes
 * anything.
 */

/** @throws BootstrapError `refused` with everything that prevents the change */
export function rejectBlockedPlan(tasks: readonly PlanContribution[]): void {
  const blocking = tasks.filter((task) => task.blockers?.length);
  if (!blocking.length) return;

  const lines = [`these problems prevent the change, so ${nothingChanged()}:`, ...collectPlanBlockers(tasks).blockers];
  const canForce = blocking.every((task) => task.yieldsToForce);
  throw new BootstrapError(
    'refused',
    lines.join('\n  '),
    canForce ? { hint: `${suggest('bootstrap apply --force')} ignores them` } : {},
  );
}

export const collectPlanBlockers = (tasks: readonly PlanContribution[]) => ({
  blockers: tasks.flatMap((task) => task.blockers ?? []),
  losses: tasks.flatMap((task) => task.losses ?? []),
});
