import { planChanges } from '../../rollout/plan/has-changes.ts';
import { planData } from '../../rollout/plan/plan-data.ts';
import { rolloutTimes } from '../../session/rollout-times.ts';
import { suggest } from '../../util/advice.ts';
import { BootstrapError, EXIT_STATUS } from '../../util/errors.ts';
import { type RollbackRequest, rollback as rollbackNodes } from '../../workflows/rollback/rollback.ts';
import type { OptionsOf } from '../command-parts.ts';
import type { ROLLBACK_OPTIONS } from '../definitions/change.ts';
import { awaitNewMachines } from '../new-machines.ts';
import { appliedData } from '../output/apply-text.ts';
import { reportDiagnostics } from '../output/format.ts';
import { planText } from '../output/plan-text.ts';
import { exitStatusWithSkipped, rolloutRequest, warnAboutSkipped, withRollout } from '../rollout/rollout-request.ts';
import { openCluster } from '../workspace.ts';

/** `rollback`: returns nodes to a revision stored on them, with the same health checks as `apply`. */
export async function rollback(options: OptionsOf<typeof ROLLBACK_OPTIONS>): Promise<number> {
  // reject invalid options before reading any files
  rolloutTimes(options);
  const to = revisionNumber(options.to);
  const opened = await openCluster(options, 'keep');
  const { io, workspace, config, cluster } = opened;
  reportDiagnostics(config.warnings, io);
  await awaitNewMachines(opened, options);

  const { dryRun = false } = options;
  const request: RollbackRequest = {
    ...rolloutRequest(opened, options),
    to,
    force: options.force,
    dryRun,
    show: (plan, unreached, targets) => {
      warnAboutSkipped(io, unreached);
      if (options.quiet) return;
      io.note(planText(plan, io));
      for (const [node, revision] of targets) io.note(`${node} rolls back to revision ${revision}`);
    },
  };
  const applied = await withRollout(opened, 'bootstrap rollback', dryRun, (run) => rollbackNodes(run, request));

  const { plan, revisions, unreached } = applied;
  const machines = cluster.workers.length ? 'nodes' : 'control-plane nodes';
  if (dryRun) {
    io.result(planData(plan), () => planText(plan, io));
    return exitStatusWithSkipped(io, unreached, planChanges(plan) ? EXIT_STATUS.difference : 0);
  }

  io.result(appliedData(applied), () =>
    revisions.size
      ? [...revisions].map(([node, revision]) => `${node} rolled back to revision ${revision}`).join(', ')
      : `nothing to do: the ${machines} already have this revision`,
  );

  if (revisions.size)
    io.note(
      `${workspace.show(workspace.clusterFile)} is unchanged: ${suggest('bootstrap plan')} shows the differences between it and the ${machines}`,
    );
  return exitStatusWithSkipped(io, unreached, 0);
}

function revisionNumber(text: string | undefined): number | undefined {
  if (text === undefined) return undefined;
  if (/^[1-9]\d{0,8}$/.test(text)) return Number(text);
  throw new BootstrapError('usage', `--to ${text}: is not a revision number`, {
    hint: 'for example --to 3; default: the revision before the current one',
  });
}
