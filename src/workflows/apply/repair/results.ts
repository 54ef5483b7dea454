import { groupByKey, listed } from '../../../util/text.ts';
import { getRepairTarget, type Repair } from './table.ts';

/** `dropped`: its cause was gone, or the process responded. `skipped`: it was not safe, or had not helped on another node. */
export type RepairOutcome = 'helped' | 'did-not-help' | 'dropped' | 'skipped';

export interface RepairResult {
  readonly repair: Repair;
  readonly outcome: RepairOutcome;
}

export const filterRepairsByOutcome = (
  results: Iterable<RepairResult>,
  ...outcomes: readonly RepairOutcome[]
): readonly Repair[] => [...results].flatMap(({ repair, outcome }) => (outcomes.includes(outcome) ? repair : []));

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
  const text = (outcome: RepairOutcome, words: (subjects: string, repairs: readonly Repair[]) => string) => {
    const repairs = filterRepairsByOutcome(results, outcome);
    return repairs.length ? [words(describeRepairTargets(repairs), repairs)] : [];
  };
  return [
    ...text('helped', (subjects, repairs) => `${repairs.every(isRuntimeStart) ? 'started' : 'restarted'} ${subjects}`),
    ...text('did-not-help', (subjects) => `a restart of ${subjects} did not help`),
    ...text('dropped', (subjects) => `${subjects} needed no restart`),
    ...text('skipped', (subjects) => `did not restart ${subjects}`),
  ];
}

/** For `-o json` and the plan file. */
export const serializeRepair = ({ node, action, problem }: Repair) => ({
  node,
  action,
  component: problem.component ?? null,
  cause: problem.cause,
});
