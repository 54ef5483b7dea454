import { nothingChanged } from '../../util/changed.ts';
import { BootstrapError } from '../../util/errors.ts';
import type { PlanContribution } from './task.ts';

/** @throws BootstrapError `refused` with everything that prevents the change */
export function rejectBlockedPlan(tasks: readonly PlanContribution[]): void {
  const { obstacles, failedChecks } = collectPlanBlockers(tasks);
  const all = [...obstacles, ...failedChecks];
  if (!all.length) return;

  const message = [`these problems prevent the change, so ${nothingChanged()}:`, ...all].join('\n  ');
  if (obstacles.length) throw new BootstrapError('refused', message);
  throw new BootstrapError('refused', message, { hint: '`bootstrap apply --force` ignores them' });
}

/** `--force` overrides `failedChecks`, but in general not `obstacles`. */
export const collectPlanBlockers = (tasks: readonly PlanContribution[]) => ({
  obstacles: tasks.flatMap((task) => task.obstacles ?? []),
  failedChecks: tasks.flatMap((task) => task.failedChecks ?? []),
  losses: tasks.flatMap((task) => task.losses ?? []),
});
