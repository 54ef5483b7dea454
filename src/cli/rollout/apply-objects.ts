import { continuesOpenWork } from '../../directory/records/open-work.ts';
import type { SeenApi } from '../../health/connect/find-api.ts';
import { notRegistered } from '../../rollout/objects/mark-nodes.ts';
import { objectData, poolsData } from '../../rollout/plan/plan-data.ts';
import { bootSeconds } from '../../session/rollout-times.ts';
import { suggest } from '../../util/advice.ts';
import { BootstrapError, EXIT_STATUS } from '../../util/errors.ts';
import type { JsonMap } from '../../util/json.ts';
import { count, secondsText, textsByName } from '../../util/text.ts';
import { applyOnlyObjects, hasObjectChanges, type ObjectsPlan } from '../../workflows/apply/objects-only.ts';
import type { PhaseListBuilder } from '../../workflows/apply/task.ts';
import { reportDiagnostics, reportError, wrap } from '../output/format.ts';
import { objectLines, objectSummaries, type PlanTextOptions } from '../output/plan-text.ts';
import { leftBehindLines, outdatedPoolsText } from '../output/pool-text.ts';
import { waitingLine } from '../output/progress.ts';
import { warnOfUndelivered } from '../output/undelivered-text.ts';
import { withRun } from '../run.ts';
import { openCluster, workspaceFor } from '../workspace.ts';
import { type ApplyOptions, confirm, rejectIfCannotAsk } from './rollout-request.ts';

/** The command `apply --objects`, and its output. */

/** `apply --objects`: connects only to the API, not to machines. */
export async function objectsAlone(options: ApplyOptions, tasks: PhaseListBuilder, planFile?: string): Promise<number> {
  rejectCombination(options, planFile);
  const { dryRun = false, yes } = options;
  // a dry run does not wait for the API, unless --timeout is set
  const seconds = dryRun && options.timeout === undefined ? 0 : bootSeconds(options);
  // a setting that needs an entry in `spec.exceptions` must not block a rotation or a replacement that is in progress
  const allowsUnsafeSettings = await continuesOpenWork(workspaceFor(options));
  const { io, workspace, config, cluster } = await openCluster({ ...options, allowsUnsafeSettings });

  const showApiWait = waitingLine(io);
  const showNodeWait = waitingLine(io);
  const locked = dryRun || options.frozen ? undefined : workspace;
  const { planned, ...applied } = await withRun(io, { command: 'bootstrap apply --objects', locked }, (run) =>
    applyOnlyObjects(run, {
      workspace,
      config,
      tasks,
      dryRun,
      gate: options.gate,
      seconds,
      showRendered: ({ pki, warnings, undelivered }) => {
        reportDiagnostics([...config.warnings, ...warnings], io);
        warnOfUndelivered(io, undelivered);
        if (!pki.length) return;
        const what = count(pki.length, 'certificate or key has', 'certificates or keys have');
        io.note(`${what} to be renewed first: run ${suggest('bootstrap render')}`);
      },
      waitingForApi: (seen, left) => {
        // report a missing terminal before waiting, not after 15 minutes
        if (!dryRun) rejectIfCannotAsk(io, { yes });
        showApiWait(waitingForApi(seen, left));
      },
      waitingForNodes: (nodes) => showNodeWait(`waiting for ${nodes.join(', ')} to register`),
      show: (found) => io.note(plannedText(found, { ...io, isApplying: true })),
      confirm: () => confirm(io, 'Continue?', { yes }),
    }),
  );

  const { name } = cluster;
  const data = { cluster: name, ...applied, ...poolsData(planned.pools) };
  const isChange = hasObjectChanges(planned);
  if (dryRun || !isChange) {
    io.result(dryRun ? plannedData(name, planned) : data, () => plannedText(planned, io));
    return isChange ? EXIT_STATUS.difference : 0;
  }

  const { objects } = applied;
  const done = objects.length ? `${count(objects.length, 'API object')} applied` : 'no API objects were changed';
  io.result(data, () => [done, ...leftBehindLines(planned.pools, io)]);
  if (!applied.unregistered.length) return 0;

  // the result lists the applied objects; this reports the missing nodes
  reportError(notRegistered(applied.unregistered, seconds), io);
  return EXIT_STATUS.failed;
}

/** @throws BootstrapError `usage` for options that do not apply to API objects */
function rejectCombination({ node, confirmTimeout, dropEndpoint }: ApplyOptions, planFile: string | undefined): void {
  const clash = (what: string, hint: string) =>
    new BootstrapError('usage', `--objects and ${what} cannot be used together`, { hint });
  if (planFile !== undefined) throw clash('a plan file', 'a saved plan includes the control-plane nodes');
  if (node?.length) throw clash('--node', 'the objects belong to the cluster, not to nodes');
  if (dropEndpoint !== undefined) throw clash('--drop-endpoint', 'it changes certificates on the control-plane nodes');
  if (confirmTimeout !== undefined) throw clash('--confirm-timeout', 'no node is changed');
}

export function plannedText({ changes, parts = [], pools, unregistered }: ObjectsPlan, io: PlanTextOptions): string {
  const rows = parts.flatMap((part) => part.rows.flatMap((row) => wrap(row, io.columns, part.label.padEnd(9))));
  rows.push(...objectLines(changes, io));
  const summaries = [...objectSummaries(changes)];

  if (unregistered.length) {
    const missing = `${unregistered.join(', ')}: not registered yet; labels and taints are set afterwards`;
    rows.push(...wrap(missing, io.columns, 'nodes    '));
    summaries.push(`${count(unregistered.length, 'control-plane node')} to wait for`);
  }

  rows.push(...leftBehindLines(pools, io, 'pool     '));
  const summary = summaries.join('; ') || 'nothing to do: the API objects match the cluster file';
  const last = `${summary}${outdatedPoolsText(pools)}`;
  return io.quiet || !rows.length ? last : `${rows.join('\n')}\n\n${last}`;
}

function plannedData(cluster: string, planned: ObjectsPlan): JsonMap {
  return {
    cluster,
    changes: hasObjectChanges(planned),
    objects: planned.changes.map(objectData),
    unregistered: planned.unregistered,
    ...poolsData(planned.pools),
    ...Object.fromEntries(planned.parts?.flatMap(({ data }) => Object.entries(data)) ?? []),
  };
}

/** `waiting for the API (14 min left): api.example.com:6443, 10.0.0.11:6443 (cp1): connection refused`. */
export function waitingForApi(seen: readonly SeenApi[], secondsLeft: number): string {
  const what = textsByName(seen.map((each) => [each.seen, each.name])).join('; ');
  return `waiting for the API (${secondsText(secondsLeft)} left): ${what}`;
}
