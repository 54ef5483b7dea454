import type { FailedRepair } from '../../machines/node-facts.ts';
import { groupByKey, listed } from '../../util/text.ts';
import {
  type Cause,
  CLUSTER_PARTS,
  IN_BACK_OFF,
  OWN_PODS,
  type Part,
  type ProblemCode,
  type ProblemPlace,
  type RepairAction,
  type RepairNeeds,
} from './cause.ts';
import type { ClusterProblem } from './problem.ts';
import { CAUSES, type Finding, finding } from './table.ts';

export type RepairKind = RepairNeeds & { readonly action: Exclude<RepairAction, 'plan'> };

/** A finding with its sentences, and its place among the others. */
export type Problem = Finding &
  ClusterProblem & {
    readonly code: ProblemCode;
    /** How `apply` repairs it; undefined if it does not. */
    readonly action: RepairAction | undefined;
    /** Whether `apply` does something about it, if it is a cause. */
    readonly isAttempted: boolean;
    /** What would restart for it; undefined if nothing, or if that has not helped before. */
    readonly repair: RepairKind | undefined;
    readonly hasFailedRepair: boolean;
    /** A container has exited, and the kubelet waits before it starts it again. */
    readonly isInBackOff: boolean;
    /** It does not respond in time. */
    readonly isSlow: boolean;
    readonly crashedWorkload: Cause<unknown>['crashedWorkload'];
    readonly isTransient: boolean;
    readonly mayBeCausedBySettings: boolean;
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
  const code = value(row.code);
  const action = value<RepairAction | undefined>(row.action);
  const isInBackOff = row.hasExited !== undefined && found.component !== 'kubelet';
  const own = action && action !== 'plan' && row.needs ? { ...row.needs, action } : undefined;
  const repair: RepairKind | undefined = isInBackOff ? { ...IN_BACK_OFF, action: 'restart-kubelet' } : own;

  return {
    ...{ found, row, code, action, isInBackOff, repair },
    key: [code, (found.node ?? '').toLowerCase(), place.component, row.identity?.(found.evidence)].join(),
    isSlow: row.symptom === 'slow',
    isTurnedOff: value(row.isTurnedOff ?? false),
    // all nodes keep using a failed API server until its lease expires
    breaks: breaks.includes('kube-apiserver') ? [...breaks, 'api-service' as const] : breaks,
    follows: value<readonly Part[]>(row.follows ?? []),
    isTransient: value(row.isTransient ?? false),
    isCertain: value(row.isCertain ?? false),
    mayBeCausedBySettings: value(row.mayBeCausedBySettings ?? false),
    isOnlyCause: value(row.isOnlyCause ?? false),
  };
}

type Row = ReturnType<typeof rowOf>;

const ORDER = Object.keys(CAUSES);

function explains(cause: Row, effect: Row): boolean {
  if (cause === effect || (cause.isTransient && !effect.isTransient && effect.found.severity === 'error')) return false;

  const a = cause.found.node?.toLowerCase();
  const b = effect.found.node?.toLowerCase();
  const isNear = a === undefined || b === undefined || a === b;
  return effect.follows.some(
    (part) => cause.breaks.includes(part) && (isNear || CLUSTER_PARTS.some((each) => each === part)),
  );
}

/**
 * Finds for each row the one that explains it and has no cause itself.
 * @param rows in the order of the table
 */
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

/** What the table of causes needs to know of a cluster. */
export interface Surroundings {
  readonly controlPlane?: readonly string[];
  readonly workers?: readonly string[];
  readonly failedRepairs?: readonly FailedRepair[];
}

/** Gives the causes that are the same symptom on all control-plane nodes, or on all workers, one common cause. */
function withCommonCauses(roots: ReadonlyMap<Row, Row>, roles: readonly (readonly string[])[]): ReadonlyMap<Row, Row> {
  const symptoms = [...roots.keys()].flatMap((each) =>
    each.row.symptom ? [[`${each.row.symptom} ${each.found.component}`, each] as const] : [],
  );
  const down = [...roots.keys()].flatMap(({ found }) => (found.cause === 'unreachable' ? [found.node] : []));
  let result = roots;
  for (const same of groupByKey(symptoms).values())
    for (const nodes of roles.map((all) => all.filter((node) => !down.includes(node)))) {
      const own = same.filter((each) => nodes.includes(each.found.node ?? '') && roots.get(each) === each);
      const [first, second] = own;
      if (!first?.row.symptom || !second || !nodes.every((node) => same.some(({ found }) => found.node === node)))
        continue;
      const { node = '', component, evidence } = first.found;
      const what = first.row.what(evidence, { ...PLAIN_ADVICE(node), node, component: component ?? '' });
      const found = finding(
        'error',
        'common-cause',
        { symptom: first.row.symptom, nodes, code: first.code, what },
        { component },
      );
      const common = { ...rowOf(found, false), isSlow: first.isSlow };
      // it takes the place of the first one
      result = new Map(
        [...result].flatMap(([row, root]) => [
          ...(row === first ? [[common, common] as const] : []),
          [row, own.includes(root) ? common : root] as const,
        ]),
      );
    }
  return result;
}

/** The repair of a row that has not helped: on its own node, or on another one that still has the problem, unless it only starts something. */
function failedRepairOf(own: Row, rows: readonly Row[], failed: readonly FailedRepair[]) {
  const { repair, found } = own;
  const isSame = (other: Row) => other.found.cause === found.cause && other.found.component === found.component;
  const others = repair?.state === 'silent' || repair?.state === 'working' ? rows.filter(isSame) : [];
  return [own, ...others].flatMap(({ key, found: { node } }) =>
    failed
      .filter(({ action, problem }) => action === repair?.action && problem === key)
      .map(({ at }) => ({ at, node })),
  )[0];
}

/**
 * Sorts findings into causes and consequences, and adds their sentences. Pure.
 * @returns each cause followed by its consequences; errors first. A cause is as severe as its worst consequence.
 */
export function diagnose(
  findings: readonly Finding[],
  advice = PLAIN_ADVICE,
  { controlPlane = [], workers = [], failedRepairs = [] }: Surroundings = {},
): readonly Problem[] {
  const sorted = findings
    .map((each) => rowOf(each, workers.includes(each.node ?? '')))
    .toSorted((a, b) => ORDER.indexOf(a.found.cause) - ORDER.indexOf(b.found.cause));
  const roots = withCommonCauses(rootsOf(sorted), [controlPlane, workers]);
  const rows = [...roots.keys()];

  const problemOf = (own: Row, causedBy?: Problem): Problem => {
    const { found, row, code, key, isTransient, isCertain, mayBeCausedBySettings, isInBackOff, isSlow } = own;
    const place = { ...advice(found.node), node: found.node ?? '', component: found.component ?? '' };
    const failed = failedRepairOf(own, rows, failedRepairs);
    const instead =
      failed &&
      row.needs &&
      `a restart on ${failed.node} at ${failed.at} has not helped: ${row.needs.otherwise(place)}`;
    const off = own.repair && rows.find((each) => each.isTurnedOff && each.found.node === found.node);
    const hint =
      causedBy?.hint ?? off?.row.repair(off.found.evidence, place) ?? instead ?? row.repair(found.evidence, place);
    const { action, repair } = failed || off ? { action: undefined, repair: undefined } : own;
    const isAttempted = action !== undefined || (repair !== undefined && row.hasExited === 'retried');
    return {
      ...found,
      ...{ isTransient, isCertain, mayBeCausedBySettings, isInBackOff, isSlow, crashedWorkload: row.crashedWorkload },
      ...{ action, repair, isAttempted, hasFailedRepair: failed !== undefined },
      ...{ code, key, causedBy, what: row.what(found.evidence, place), hint },
    };
  };

  const groups = rows
    .filter((row) => roots.get(row) === row)
    .flatMap((root) => {
      const effects = rows.filter((row) => row !== root && roots.get(row) === root && !row.isOnlyCause);
      if (root.isOnlyCause && !effects.length) return [];
      const all = [root, ...effects].map(({ found }) => found);
      const waiting = [root, ...effects].filter((row) => row.isInBackOff && !failedRepairOf(row, rows, failedRepairs));
      const crashed = root.row.leavesBackOff ? [...new Set(waiting.map(({ found }) => found.component ?? ''))] : [];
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
