import { groupByKey, listed } from '../../../util/text.ts';
import { type Repair, subjectOf } from './table.ts';

/** `dropped`: its cause was gone, or the process responded. `skipped`: it was not safe, or had not helped on another node. */
export type Outcome = 'helped' | 'did-not-help' | 'dropped' | 'skipped';

export interface RepairResult {
  readonly repair: Repair;
  readonly outcome: Outcome;
}

export const withOutcome = (results: Iterable<RepairResult>, ...outcomes: readonly Outcome[]): readonly Repair[] =>
  [...results].flatMap(({ repair, outcome }) => (outcomes.includes(outcome) ? repair : []));

/** For the history. */
export const restartedIn = (results: readonly RepairResult[] = []): readonly string[] =>
  withOutcome(results, 'helped', 'did-not-help').map(subjectOf);

/** `etcd and kubelet on cp1, flannel on cp2`. */
export const subjectsText = (repairs: readonly Repair[]): string =>
  [...groupByKey(repairs.map((each) => [each.node, subjectOf(each)]))]
    .map(([node, names]) => `${listed([...new Set(names)], 5)} on ${node}`)
    .join(', ');

export const isOnlyStart = ({ action, state }: Repair): boolean => action === 'start-runtime' && state === 'stopped';

/** For the last line of `apply`. */
export function resultTexts(results: readonly RepairResult[] = []): readonly string[] {
  const text = (outcome: Outcome, words: (subjects: string, repairs: readonly Repair[]) => string) => {
    const repairs = withOutcome(results, outcome);
    return repairs.length ? [words(subjectsText(repairs), repairs)] : [];
  };
  return [
    ...text('helped', (subjects, repairs) => `${repairs.every(isOnlyStart) ? 'started' : 'restarted'} ${subjects}`),
    ...text('did-not-help', (subjects) => `a restart of ${subjects} did not help`),
    ...text('dropped', (subjects) => `${subjects} needed no restart`),
    ...text('skipped', (subjects) => `did not restart ${subjects}`),
  ];
}

/** For `-o json` and the plan file. */
export const repairData = ({ node, action, problem }: Repair) => ({
  node,
  action,
  component: problem.component ?? null,
  cause: problem.cause,
});
