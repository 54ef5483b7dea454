/**
 * Turns the findings of all checks into the problems that `status` reports and `apply` repairs. It looks each finding up in the table of
 * causes, links consequences to their root cause, and adds messages and hints.
 */

import type { FailedRepair } from '../../machines/node-facts.ts';
import { onNode, suggest } from '../../util/advice.ts';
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

/** A finding with its message and its hint, and a link to the problem that has caused it. */
export type DiagnosedProblem = Finding &
  ClusterProblem & {
    readonly code: ProblemCode;
    /** How `apply` repairs it; undefined if it does not. */
    readonly action: RepairAction | undefined;
    /** Whether `apply` tries to repair it, provided that it is a root cause. */
    readonly isAttempted: boolean;
    /** The restart that repairs it; undefined if there is none, or if that restart has already failed to help. */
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
    /** Identifies the problem across observations, even if they attribute it to different causes. */
    readonly key: string;
    /** The root cause, if this problem is a consequence. Both then have the same hint. */
    readonly causedBy: DiagnosedProblem | undefined;
  };

/** The commands for the problems of a node, or of the cluster. */
export type Advice = (node: string | undefined) => Omit<ProblemPlace, 'node' | 'component'>;

const PLAIN_ADVICE: Advice = () => ({ apply: suggest('bootstrap apply'), kubectl: 'kubectl' });

/**
 * Parts that a problem on a worker cannot break, because they are on the control-plane nodes. A worker can have its own HAProxy.
 */
const NOT_ON_WORKERS: readonly Part[] = [...OWN_PODS.filter((pod) => pod !== 'haproxy'), 'peers', 'endpoint'];

/** Looks up a finding in the table of causes, and evaluates the fields of that row with the finding's evidence. */
function entryOf(found: Finding, isWorker: boolean) {
  const row = CAUSES[found.cause] as Cause<unknown>;
  const place = { component: found.component ?? '' };
  const value = <T>(given: T | ((evidence: unknown, at: typeof place) => T)): T =>
    given instanceof Function ? given(found.evidence, place) : given;

  const breaks = value<readonly Part[]>(row.breaks ?? []).filter((part) => !isWorker || !NOT_ON_WORKERS.includes(part));
  const code = value(row.code);
  const action = value<RepairAction | undefined>(row.action);
  const isInBackOff = row.hasExited !== undefined && found.component !== 'kubelet';
  const ownRepair = action && action !== 'plan' && row.needs ? { ...row.needs, action } : undefined;
  // restarting the kubelet ends the delay (back-off) before it starts a crashed container again
  const repair: RepairKind | undefined = isInBackOff ? { ...IN_BACK_OFF, action: 'restart-kubelet' } : ownRepair;

  return {
    found,
    row,
    code,
    action,
    isInBackOff,
    repair,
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

/** A finding together with its evaluated row of the table. */
type Entry = ReturnType<typeof entryOf>;

const TABLE_ORDER = Object.keys(CAUSES);

/** Whether `cause` breaks a part that `effect` follows from, on the same node or for the entire cluster. */
function explains(cause: Entry, effect: Entry): boolean {
  if (cause === effect) return false;
  const isLastingError = !effect.isTransient && effect.found.severity === 'error';
  if (cause.isTransient && isLastingError) return false;

  const causeNode = cause.found.node?.toLowerCase();
  const effectNode = effect.found.node?.toLowerCase();
  const mayShareNode = causeNode === undefined || effectNode === undefined || causeNode === effectNode;
  const isShared = (part: Part) => mayShareNode || CLUSTER_PARTS.some((each) => each === part);
  return effect.follows.some((part) => cause.breaks.includes(part) && isShared(part));
}

/**
 * Maps each entry to its root cause. An entry that nothing explains is mapped to itself.
 * @param entries in the order of the table
 */
function rootsOf(entries: readonly Entry[]): ReadonlyMap<Entry, Entry> {
  const parents = new Map<Entry, Entry>();
  const rootOf = (entry: Entry): Entry => {
    const parent = parents.get(entry);
    return parent ? rootOf(parent) : entry;
  };

  // from the end: if two explain each other, the earlier one is the cause
  for (const entry of entries.toReversed()) {
    const { node } = entry.found;
    const candidates = entries.filter((each) => explains(each, entry) && rootOf(each) !== entry);
    // The table lists deeper causes first. On the same node, take the deepest one. Otherwise take the most direct one, which is
    // the last: `breaks` lists what a problem can break, and a deep cause on another node may not have broken it.
    const onOwnNode = candidates.find(({ found }) => node !== undefined && found.node === node);
    const parent = onOwnNode ?? candidates.at(-1);
    if (parent) parents.set(entry, parent);
  }
  return new Map(entries.map((entry) => [entry, rootOf(entry)]));
}

/** What the table of causes needs to know of a cluster. */
export interface Surroundings {
  readonly controlPlane?: readonly string[];
  readonly workers?: readonly string[];
  readonly failedRepairs?: readonly FailedRepair[];
}

/** If all reachable control-plane nodes, or all reachable workers, have the same unexplained symptom, adds one common cause for it. */
function withCommonCauses(
  roots: ReadonlyMap<Entry, Entry>,
  nodesByRole: readonly (readonly string[])[],
): ReadonlyMap<Entry, Entry> {
  const entries = [...roots.keys()];
  const symptoms = entries.filter(({ row }) => row.symptom);
  const bySymptom = groupByKey(symptoms.map((each) => [`${each.row.symptom} ${each.found.component}`, each]));
  const unreachable = entries.filter(({ found }) => found.cause === 'unreachable').map(({ found }) => found.node);
  const reachedByRole = nodesByRole.map((all) => all.filter((node) => !unreachable.includes(node)));

  let result = roots;
  for (const sameSymptom of bySymptom.values()) {
    for (const nodes of reachedByRole) {
      const isOnAllNodes = nodes.every((node) => sameSymptom.some(({ found }) => found.node === node));
      const unexplained = sameSymptom.filter(
        (each) => nodes.includes(each.found.node ?? '') && roots.get(each) === each,
      );
      if (isOnAllNodes && unexplained.length > 1) result = withCommonCause(result, unexplained, nodes);
    }
  }
  return result;
}

/** Makes these symptoms and their consequences follow from a new entry, which is inserted before the first symptom. */
function withCommonCause(roots: ReadonlyMap<Entry, Entry>, symptoms: readonly Entry[], nodes: readonly string[]) {
  const [first] = symptoms;
  if (!first?.row.symptom) return roots;

  const { node = '', component, evidence } = first.found;
  const message = first.row.message(evidence, { ...PLAIN_ADVICE(node), node, component: component ?? '' });
  const found = finding(
    'error',
    'common-cause',
    { symptom: first.row.symptom, nodes, code: first.code, message },
    { component },
  );
  const common = { ...entryOf(found, false), isSlow: first.isSlow };

  const result = new Map<Entry, Entry>();
  for (const [entry, root] of roots) {
    if (entry === first) result.set(common, common);
    result.set(entry, symptoms.includes(root) ? common : root);
  }
  return result;
}

/** What is needed to turn an entry into a problem. */
interface Diagnosis {
  readonly entries: readonly Entry[];
  readonly advice: Advice;
  readonly failedRepairs: readonly FailedRepair[];
}

/** When and where this repair has failed before. For the restart of a running process, a failure on another node counts too. */
function failedRepairOf(entry: Entry, { entries, failedRepairs }: Diagnosis) {
  const { repair, found } = entry;
  const isSame = (other: Entry) => other.found.cause === found.cause && other.found.component === found.component;
  const others = repair?.state === 'silent' || repair?.state === 'working' ? entries.filter(isSame) : [];

  for (const candidate of [entry, ...others]) {
    const failed = failedRepairs.find(({ action, problem }) => action === repair?.action && problem === candidate.key);
    if (failed) return { at: failed.at, node: candidate.found.node ?? '' };
  }
  return undefined;
}

function problemOf(entry: Entry, diagnosis: Diagnosis, causedBy?: DiagnosedProblem): DiagnosedProblem {
  const { found, row } = entry;
  const place = { ...diagnosis.advice(found.node), node: found.node ?? '', component: found.component ?? '' };

  const failed = failedRepairOf(entry, diagnosis);
  const turnedOff =
    entry.repair && diagnosis.entries.find((each) => each.isTurnedOff && each.found.node === found.node);
  const mayRepair = !failed && !turnedOff;
  const action = mayRepair ? entry.action : undefined;
  const repair = mayRepair ? entry.repair : undefined;

  const nextStep = (): string => {
    if (causedBy) return causedBy.hint;
    if (turnedOff) return turnedOff.row.hint(turnedOff.found.evidence, place);
    if (failed && row.needs)
      return `a restart ${onNode(failed.node)} at ${failed.at} has not helped: ${row.needs.otherwise(place)}`;
    return row.hint(found.evidence, place);
  };

  return {
    ...found,
    isTransient: entry.isTransient,
    isCertain: entry.isCertain,
    mayBeCausedBySettings: entry.mayBeCausedBySettings,
    isInBackOff: entry.isInBackOff,
    isSlow: entry.isSlow,
    crashedWorkload: row.crashedWorkload,
    action,
    repair,
    isAttempted: action !== undefined || (repair !== undefined && row.hasExited === 'retried'),
    hasFailedRepair: failed !== undefined,
    code: entry.code,
    key: entry.key,
    causedBy,
    message: row.message(found.evidence, place),
    hint: nextStep(),
  };
}

/** The problem of a root cause. Its severity and its hint also cover its effects. */
function rootProblemOf(root: Entry, effects: readonly Entry[], diagnosis: Diagnosis): DiagnosedProblem {
  const all = [root, ...effects];
  const hasError = all.some(({ found }) => found.severity === 'error');
  const problem: DiagnosedProblem = { ...problemOf(root, diagnosis), severity: hasError ? 'error' : 'warning' };

  const waiting = all.filter((entry) => entry.isInBackOff && !failedRepairOf(entry, diagnosis));
  if (!root.row.leavesBackOff || !waiting.length) return problem;

  const crashed = [...new Set(waiting.map(({ found }) => found.component ?? ''))];
  const hint = `${problem.hint}. Afterwards, ${suggest('bootstrap apply')} restarts ${listed(crashed, 5)} without the kubelet's back-off`;
  return { ...problem, hint };
}

/**
 * Sorts findings into causes and consequences, and adds their messages and hints. It performs no I/O.
 * @returns each cause followed by its consequences; errors first. A cause is as severe as its worst consequence.
 */
export function diagnose(
  findings: readonly Finding[],
  advice = PLAIN_ADVICE,
  { controlPlane = [], workers = [], failedRepairs = [] }: Surroundings = {},
): readonly DiagnosedProblem[] {
  const sorted = findings
    .map((each) => entryOf(each, workers.includes(each.node ?? '')))
    .toSorted((a, b) => TABLE_ORDER.indexOf(a.found.cause) - TABLE_ORDER.indexOf(b.found.cause));
  const roots = withCommonCauses(rootsOf(sorted), [controlPlane, workers]);
  const entries = [...roots.keys()];
  const diagnosis = { entries, advice, failedRepairs };

  const errors: DiagnosedProblem[] = [];
  const warnings: DiagnosedProblem[] = [];
  for (const root of entries.filter((entry) => roots.get(entry) === entry)) {
    const effects = entries.filter((entry) => entry !== root && roots.get(entry) === root && !entry.isOnlyCause);
    if (root.isOnlyCause && !effects.length) continue;

    const cause = rootProblemOf(root, effects, diagnosis);
    const list = cause.severity === 'error' ? errors : warnings;
    list.push(cause, ...effects.map((entry) => problemOf(entry, diagnosis, cause)));
  }
  return [...errors, ...warnings];
}

/** Problems for `-o json`. `causedBy` is the index of the cause in this list. */
export const problemsData = (problems: readonly DiagnosedProblem[]) =>
  problems.map(({ severity, code, cause, node = null, component = null, message, hint, causedBy }) => ({
    severity,
    code,
    cause,
    node,
    component,
    what: message,
    hint,
    causedBy: causedBy ? problems.indexOf(causedBy) : null,
  }));
