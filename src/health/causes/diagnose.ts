import { listed } from '../../util/text.ts';
import type { ClusterProblem } from '../problem.ts';
import {
  type Cause,
  CLUSTER_PARTS,
  OWN_PODS,
  type Part,
  type ProblemCode,
  type ProblemPlace,
  type RepairAction,
} from './cause.ts';
import { CAUSES, type Finding } from './table.ts';

/** A finding with its sentences, and its place among the others. */
export type Problem = Finding &
  ClusterProblem & {
    readonly code: ProblemCode;
    /** How `apply` repairs it; undefined if it does not. */
    readonly action: RepairAction | undefined;
    readonly isTransient: boolean;
    readonly isOfSettings: boolean;
    readonly isCertain: boolean;
    /** What fails: the same in two observations, also if the cause that is found has changed. */
    readonly key: string;
    /** The problem that it is a consequence of, and whose hint it has. That one has no cause itself. */
    readonly causedBy: Problem | undefined;
  };

/** The commands for the problems of a node, or of the cluster. */
export type Advice = (node: string | undefined) => Omit<ProblemPlace, 'node' | 'component'>;

const PLAIN_ADVICE: Advice = () => ({ apply: '`bootstrap apply`', kubectl: 'kubectl' });

const NOT_ON_WORKERS: readonly Part[] = [...OWN_PODS.filter((pod) => pod !== 'haproxy'), 'peers', 'endpoint'];

/** The row of a finding, filled in with its evidence. */
function rowOf(found: Finding, isWorker: boolean) {
  const row = CAUSES[found.cause] as Cause<unknown>;
  const place = { component: found.component ?? '' };
  const value = <T>(given: T | ((evidence: unknown, at: typeof place) => T)): T =>
    given instanceof Function ? given(found.evidence, place) : given;
  const breaks = value<readonly Part[]>(row.breaks ?? []).filter((part) => !isWorker || !NOT_ON_WORKERS.includes(part));
  return {
    found,
    row,
    code: value(row.code),
    action: value(row.action),
    // all nodes keep using a failed API server until its lease expires
    breaks: breaks.includes('kube-apiserver') ? [...breaks, 'api-service' as const] : breaks,
    follows: value<readonly Part[]>(row.follows ?? []),
    isTransient: value(row.isTransient ?? false),
    isCertain: value(row.isCertain ?? false),
    isOfSettings: value(row.isOfSettings ?? false),
    isOnlyCause: value(row.isOnlyCause ?? false),
  };
}

type Row = ReturnType<typeof rowOf>;

const ORDER = Object.keys(CAUSES);

function explains(cause: Row, effect: Row): boolean {
  if (cause === effect || (cause.isTransient && !effect.isTransient && effect.found.severity === 'error')) return false;
  const [a, b] = [cause.found.node?.toLowerCase(), effect.found.node?.toLowerCase()];
  const isNear = a === undefined || b === undefined || a === b;
  return effect.follows.some(
    (part) => cause.breaks.includes(part) && (isNear || CLUSTER_PARTS.some((each) => each === part)),
  );
}

/** Finds for each row the one that explains it and has no cause itself. @param rows in the order of the table */
function rootsOf(rows: readonly Row[]): ReadonlyMap<Row, Row> {
  const parents = new Map<Row, Row>();
  const rootOf = (row: Row): Row => {
    const parent = parents.get(row);
    return parent ? rootOf(parent) : row;
  };
  // from the end: if two explain each other, the earlier one is the cause
  for (const row of rows.toReversed()) {
    const isOwn = ({ found }: Row) => found.node === row.found.node;
    const candidates = rows.filter((each) => explains(each, row) && rootOf(each) !== row);
    // on its own node, the deepest one; elsewhere the most direct one, because a cause need not have broken all that it can
    const parent = (row.found.node === undefined ? undefined : candidates.find(isOwn)) ?? candidates.at(-1);
    if (parent) parents.set(row, parent);
  }
  return new Map(rows.map((row) => [row, rootOf(row)]));
}

/** Whether a container has exited, and the kubelet waits before it starts it again. */
export const isInBackOff = ({ cause, component }: Finding): boolean =>
  component !== 'kubelet' && ['crashes', 'back-off', 'port-in-use', 'out-of-memory'].includes(cause);

/**
 * Sorts findings into causes and consequences, and adds their sentences. Pure.
 * @returns each cause followed by its consequences; errors first. A cause is as severe as its worst consequence.
 */
export function diagnose(
  findings: readonly Finding[],
  advice = PLAIN_ADVICE,
  workers: readonly string[] = [],
): readonly Problem[] {
  const rows = findings
    .map((each) => rowOf(each, workers.includes(each.node ?? '')))
    .toSorted((a, b) => ORDER.indexOf(a.found.cause) - ORDER.indexOf(b.found.cause));
  const roots = rootsOf(rows);
  const problemOf = (
    { found, row, code, action, isTransient, isCertain, isOfSettings }: Row,
    causedBy?: Problem,
  ): Problem => {
    const place = { ...advice(found.node), node: found.node ?? '', component: found.component ?? '' };
    const hint = causedBy?.hint ?? row.repair(found.evidence, place);
    const key = [code, place.node.toLowerCase(), place.component, row.identity?.(found.evidence)].join();
    const traits = { action, isTransient, isCertain, isOfSettings };
    return { ...found, ...traits, code, key, causedBy, what: row.what(found.evidence, place), hint };
  };
  const groups = rows
    .filter((row) => roots.get(row) === row)
    .flatMap((root) => {
      const effects = rows.filter((row) => row !== root && roots.get(row) === root && !row.isOnlyCause);
      if (root.isOnlyCause && !effects.length) return [];
      const all = [root, ...effects].map(({ found }) => found);
      const crashed = root.row.leavesBackOff
        ? [...new Set(all.filter(isInBackOff).map(({ component = '' }) => component))]
        : [];
      const own = problemOf(root);
      const cause: Problem = {
        ...own,
        severity: all.some(({ severity }) => severity === 'error') ? 'error' : 'warning',
        hint: crashed.length
          ? `${own.hint}. Afterwards, \`bootstrap apply\` restarts ${listed(crashed, 5)} without the kubelet's back-off`
          : own.hint,
      };
      return [[cause, ...effects.map((row) => problemOf(row, cause))] as const];
    });
  return groups.toSorted(([a], [b]) => Number(b.severity === 'error') - Number(a.severity === 'error')).flat();
}

/** Problems for `-o json`. `causedBy` is the index of the cause in this list. */
export const problemsData = (problems: readonly Problem[]) =>
  problems.map(({ severity, code, cause, node = null, component = null, what, hint, causedBy }) => ({
    ...{ severity, code, cause, node, component, what, hint },
    causedBy: causedBy ? problems.indexOf(causedBy) : null,
  }));

/** `cp3 etcd: its member is unhealthy`. */
export function withSubject({ node, component, what }: Problem): string {
  const subject = [node, component].filter(Boolean).join(' ');
  return subject ? `${subject}: ${what}` : what;
}
