import { isDnsLabel } from '../../../kubernetes/values/names.ts';
import { reasonsText } from '../../../rules/pools.ts';
import { machineDataLines } from '../../../session/machine-losses.ts';
import { checkoutText, versionText } from '../../../session/pool-history.ts';
import { maxUnavailable } from '../../../session/rollout-times.ts';
import { parseTime } from '../../../session/time-option.ts';
import { manualPage, suggest } from '../../../util/advice.ts';
import { BootstrapError, EXIT_STATUS } from '../../../util/errors.ts';
import { count, listed, oneLine } from '../../../util/text.ts';
import { scaled } from '../../../util/timeouts.ts';
import { findProgram } from '../../../workflows/nodes/pool/program.ts';
import {
  hasWork,
  type ReplacementPlan,
  type ReplacementResult,
  replaceWorkers,
} from '../../../workflows/nodes/pool/replace.ts';
import { isInPool } from '../../../workflows/nodes/pool/workers.ts';
import type { OptionsOf } from '../../command-parts.ts';
import type { NODES_REPLACE_OPTIONS } from '../../definitions/nodes.ts';
import type { Io } from '../../io.ts';
import { reportError, table, wrap } from '../../output/format.ts';
import { confirm, withRollout } from '../../rollout/rollout-request.ts';
import { openCluster } from '../../workspace.ts';

type ReplaceOptions = OptionsOf<typeof NODES_REPLACE_OPTIONS>;

/**
 * `nodes replace --group NAME --with PROGRAM`: replaces the outdated workers of a pool, or the named ones. A *pool* is a group of
 * workers that boot from the same user-data, and that the cluster file does not list. The user's program replaces their machines.
 * @param given the names of workers; if empty, all outdated ones
 */
export async function replacePool(options: ReplaceOptions, pool: string, given: readonly string[]): Promise<number> {
  const { dryRun = false, yes } = options;
  const settings = settingsOf(options, pool);
  const opened = await openCluster({ ...options, allowsUnsafeSettings: true });
  const { io, workspace, config } = opened;

  const shownProgram = options.with ?? 'the program';
  const confirmPlan = async (plan: ReplacementPlan) => {
    io.note(planLines(plan, pool, shownProgram, io).join('\n'));
    await confirm(io, 'Continue?', { yes });
  };
  const names = [...new Set(given.map((name) => name.toLowerCase()))];
  const result = await withRollout(opened, 'bootstrap nodes replace --group', true, (run) =>
    replaceWorkers(run, { workspace, config, pool, names, ...settings, confirm: confirmPlan }),
  );

  const { plan } = result;
  const isPending = dryRun && hasWork(plan);
  io.result(resultData(result, pool), () =>
    isPending ? planLines(plan, pool, shownProgram, io) : resultText(result, pool),
  );
  for (const note of notesOn(result, pool, names)) io.note(wrap(note, io).join('\n'));
  if (isPending) return EXIT_STATUS.difference;
  if (dryRun || names.length || !result.outdated.length) return 0;

  // this run should have replaced all outdated workers, so those that remain have joined from old user-data
  const message = `outdated workers have joined in the meantime: ${listed(result.outdated)}`;
  const hint = `check that all new machines get the output of ${suggest(`bootstrap user-data --workers ${pool}`)}, and run the same command again`;
  reportError(new BootstrapError('failed', message, { hint }), io);
  return EXIT_STATUS.failed;
}

/** @throws BootstrapError `usage` */
function settingsOf(options: ReplaceOptions, pool: string) {
  const { dryRun, gate, force = false, retry = false, skipWorkChecks = false, timeout = `${scaled(15)}m` } = options;
  if (!isDnsLabel(pool))
    throw new BootstrapError('usage', `--group ${pool}: is not a valid name for a pool`, {
      hint: `use the name from ${suggest('bootstrap user-data --workers NAME')}`,
    });
  if (options.with === undefined && !dryRun)
    throw new BootstrapError('usage', '--group needs --with PROGRAM', {
      hint: `the program gets the name of a drained Node, deletes its machine, and creates a new one; see ${manualPage('docs/guides/pools.md')}. --dry-run works without it`,
    });

  const seconds = Math.ceil(parseTime('--timeout', timeout) / 1000);
  if (seconds < 1) throw new BootstrapError('usage', `--timeout ${timeout}: must be at least 1s`);

  const program = options.with === undefined ? undefined : findProgram(options.with);
  const limit = maxUnavailable(options.maxUnavailable);
  return {
    program: dryRun ? undefined : program,
    maxUnavailable: limit,
    seconds,
    force,
    retry,
    skipWorkChecks,
    gate,
  };
}

function planLines(plan: ReplacementPlan, pool: string, program: string, io: Io) {
  const { targets, record, limit, workers, losses } = plan;
  const rows = [
    ...record.removals.map(({ name }) => [name, 'removed', 'an earlier run has not finished its replacement']),
    ...targets.map(({ worker, why }) => [worker.name, worker.isReady ? 'ready' : 'not ready', why]),
  ];
  const pace = limit > 1 ? `first one, then up to ${limit} at a time` : 'one at a time';
  const steps = `Each is drained, its Node is deleted, and ${program} replaces its machine. Data on these machines is lost.`;
  const isAlone = rows.length === 1 && workers.filter(isInPool).length <= 1;
  const outage = isAlone ? ' The pool has no other worker for its pods.' : '';
  const hasBroken = targets.some(({ worker }) => !worker.isReady);
  const advice = hasBroken
    ? ' If an autoscaler has already deleted a machine, first run `kubectl delete node NAME`.'
    : '';

  return [
    table(['NODE', 'STATE', 'REASON'], rows),
    ...changeLines(plan, io),
    ...machineDataLines(losses).flatMap((text) => wrap(text, io, 'loses   ')),
    '',
    ...wrap(
      `${count(rows.length, 'worker')} of ${pool} to replace${rows.length > 1 ? `, ${pace}` : ''}. ${steps}${outage}${advice}`,
      io,
    ),
  ];
}

/** The settings that the workers have, and those that their replacements get. */
function changeLines({ targets, from, to }: ReplacementPlan, io: Io): readonly string[] {
  const changes = targets.flatMap(({ worker }) => worker.changes);
  const texts = changes.map((each) => `${reasonsText([each.reason])}: from ${oneLine(each.from, 63)} to ${each.to}`);
  if (!texts.length) return [];

  return [
    '',
    ...[...new Set(texts)].flatMap((text) => wrap(text, io, 'changes ')),
    ...from.flatMap((version) => wrap(versionText(version), io, 'from    ')),
    ...wrap(`this checkout: ${checkoutText(to)}`, io, 'to      '),
  ];
}

function resultText({ plan, replaced, vanished }: ReplacementResult, pool: string): string {
  if (hasWork(plan)) {
    const gone = vanished.length ? `; ${listed(vanished)} had disappeared` : '';
    return `${count(replaced.length, 'worker')} of ${pool} replaced${gone}`;
  }
  if (plan.done.length) return `nothing to do: an earlier run has replaced ${listed(plan.done)}`;
  return `nothing to do: ${pool} has no ${plan.workers.some(isInPool) ? 'outdated ' : ''}workers`;
}

function notesOn({ plan, outdated }: ReplacementResult, pool: string, names: readonly string[]): readonly string[] {
  const notes: string[] = [];
  const command = (nodes: string) => suggest(`bootstrap nodes replace ${nodes}--group ${pool} --with PROGRAM`);
  const isPlanned = (name: string) => plan.targets.some(({ worker }) => worker.name === name);

  const left = outdated.filter((name) => !isPlanned(name));
  if (names.length && left.length) notes.push(`Still outdated: ${listed(left)}. Run ${command('')}.`);

  const unknown = plan.workers.filter(
    ({ name, state }) => ['unlabelled', 'unknown'].includes(state) && !isPlanned(name),
  );
  if (unknown.length && !names.length)
    notes.push(
      `The settings of ${listed(unknown.map(({ name }) => name))} are unknown. To replace workers from user-data of an earlier release, name them: ${command('NODE... ')}.`,
    );
  return notes;
}

function resultData({ plan, replaced, vanished }: ReplacementResult, pool: string) {
  return {
    group: pool,
    changes: hasWork(plan),
    planned: plan.targets.map(({ worker, why }) => ({ node: worker.name, reason: why, changes: worker.changes })),
    volumes: plan.losses.volumes,
    resumed: plan.record.removals.map(({ name }) => name),
    replaced: replaced.map(({ node, by }) => ({ node, by })),
    vanished,
  };
}
