import { groupByKey, listed } from '../../../util/text.ts';
import { getRepairTarget, type Repair } from './table.ts';

/** The outcomes of repairs, and their descriptions for the result of `apply`, the history and the JSON output. */

/** `dropped`: its cause was gone, or the process responded. `skipped`: it was not safe, or had not helped on another node. */
export type RepairOutcome = 'helped' | 'did-not-help' | 'dropped' | 'skipped';

export interface RepairResult {
  readonly repair: Repair;
  readonly outcome: RepairOutcome;
}

export const filterRepairsByOutcome = (
  results: Iterable<RepairResult>,
  ...outcomes: readonly RepairOutcome[]
): readonly Repair[] => [...results].filter(({ outcome }) => outcomes.includes(outcome)).map(({ repair }) => repair);

/** For the history. */
export const listRestartedComponents = (results: readonly RepairResult[] = []): readonly string[] =>
  filterRepairsByOutcome(results, 'helped', 'did-not-help').map(getRepairTarget);

/** `etcd and kubelet on cp1, flannel on cp2`. */
export const describeRepairTargets = (repairs: readonly Repair[]): string =>
  [...groupByKey(repairs.map((each) => [each.node, getRepairTarget(each)]))]
    .map(([node, names]) => `${listed([...new Set(names)], 5)} on ${node}`)
    .join(', ');

export const isRuntimeStart = ({ action, state }: Repair): boolean => action === 'start-runtime' && state === 'stopped';

/** For the last line of `apply`. */
export function describeRepairResults(results: readonly RepairResult[] = []): readonly string[] {
  const helped = filterRepairsByOutcome(results, 'helped');
  const failed = filterRepairsByOutcome(results, 'did-not-help');
  const dropped = filterRepairsByOutcome(results, 'dropped');
  const skipped = filterRepairsByOutcome(results, 'skipped');
  const verb = helped.every(isRuntimeStart) ? 'started' : 'restarted';

  const parts: string[] = [];
  if (helped.length) parts.push(`${verb} ${describeRepairTargets(helped)}`);
  if (failed.length) parts.push(`a restart of ${describeRepairTargets(failed)} did not help`);
  if (dropped.length) parts.push(`${describeRepairTargets(dropped)} needed no restart`);
  if (skipped.length) parts.push(`did not restart ${describeRepairTargets(skipped)}`);
  return parts;
}

/** For `-o json` and the plan file. */
export const serializeRepair = ({ node, action, problem }: Repair) => ({
  node,
  action,
  component: problem.component ?? null,
  cause: problem.cause,
});
