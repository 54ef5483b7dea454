/** Decides whether a change is rolled back. Everything here is pure. */

import { type DiagnosedProblem, diagnose } from '../../health/causes/diagnose.ts';
import { placedMessage } from '../../util/errors.ts';
import type { Problem } from '../../util/problem.ts';
import { listed } from '../../util/text.ts';
import { scaled } from '../../util/timeouts.ts';
import { formatCheckKey } from './check-key.ts';
import { blockedOutcome, type Step, type TestOutcome } from './steps/steps.ts';

/** The result of a step of the smoke test, or a problem of one of our own components. */
export interface CheckOutcome extends TestOutcome {
  /** A `CheckKey` as text. */
  readonly key: string;
  /** Undefined for the problem of a component. */
  readonly step?: Step;
  /** The earlier step that has not passed, so that this one could not run. */
  readonly waitsFor?: Step;
  /** The node that has to do this work; undefined for the control plane as a whole. */
  readonly node: string | undefined;
  /** Only set for the problem of a component. */
  readonly cause?: DiagnosedProblem['cause'];
  /** The problem of a component that `text` describes. */
  readonly problem?: Problem;
}

/** What is known about a check when it is judged. `verdict-options.ts` derives it from the baseline and the progress of a run. */
export interface CheckFacts {
  readonly state: CheckOutcome['state'];
  /** It has stayed in this state for longer than its time limit. */
  readonly hasLasted: boolean;
  readonly workedBefore: boolean;
  /** This run has changed its node, or the control plane if it has no node. */
  readonly isOnChangedNode: boolean;
  /** It cannot pass until the rest of the change is applied. */
  readonly isPostponed: boolean;
  /** The run has nothing more to change, and the check is a recorded failure or has got no response from the API. */
  readonly mustPass: boolean;
}

export type Verdict = 'continue' | 'wait' | 'not-tested' | 'fail' | 'roll-back';

/** The first rule that applies decides. */
export function judgeCheck(facts: CheckFacts): Verdict {
  const { state, hasLasted, workedBefore, isOnChangedNode, isPostponed, mustPass } = facts;
  if (state === 'passed' || isPostponed) return 'continue';

  const provesNothing = !workedBefore && !mustPass;
  if (provesNothing) return 'not-tested';

  const mayStillPass = state !== 'blocked' && !hasLasted;
  if (mayStillPass) return 'wait';

  const isRegression = state === 'failed' && workedBefore && isOnChangedNode;
  if (isRegression) return 'roll-back';

  return mustPass ? 'fail' : 'not-tested';
}

/** What a run has changed so far. Nodes have their names in the API. */
export interface ChangeScope {
  readonly nodes: ReadonlySet<string>;
  readonly hasControlPlane: boolean;
  /** The nodes with new eviction thresholds or reservations. Otherwise, pressure comes from users' pods. */
  readonly thresholds: ReadonlySet<string>;
}

/** @param node undefined for the control plane as a whole */
export const isInChangeScope = ({ nodes, hasControlPlane }: ChangeScope, node: string | undefined): boolean =>
  node === undefined ? hasControlPlane : nodes.has(node.toLowerCase());

/** Pressure is only a warning, but counts here because such a node accepts no pods. */
const isSevereProblem = ({ severity, cause }: DiagnosedProblem): boolean =>
  severity === 'error' || cause === 'node-pressure';

const buildNodeDownKey = ({ node = '' }: DiagnosedProblem): string =>
  formatCheckKey({ kind: 'node-down', node: node.toLowerCase() });

const isNodeDownProblem = ({ severity, code, component, node }: DiagnosedProblem): boolean =>
  severity === 'error' && node !== undefined && (component === 'kubelet' || NODE_DOWN_CODES.includes(code));

const NODE_DOWN_CODES: readonly DiagnosedProblem['code'][] = ['unreachable', 'node'];

/** The keys of what does not work before a change. */
export const listBaselineFailureKeys = (problems: readonly DiagnosedProblem[]): readonly string[] => [
  ...problems.filter(isSevereProblem).map(({ key }) => key),
  ...problems.filter(isNodeDownProblem).map(buildNodeDownKey),
];

/** The short time limit for problems that a restart cannot explain. Another API server may still need a moment to see a new binding. */
const HARD_FAILURE_GRACE_SECONDS = scaled(2);

export const convertProblemToCheck = (problem: DiagnosedProblem): CheckOutcome => ({
  key: problem.key,
  node: problem.node,
  cause: problem.cause,
  problem,
  state: problem.isTransient ? 'delayed' : 'failed',
  text: placedMessage(problem),
  seconds: problem.isCertain ? HARD_FAILURE_GRACE_SECONDS : undefined,
});

/**
 * The failures of our own components that new settings can explain. Old problems and those of unchanged nodes are left out first, so that
 * they do not hide a new one as its supposed cause.
 */
export function findNewFailures(
  problems: readonly DiagnosedProblem[],
  broken: ReadonlySet<string>,
  changed: ChangeScope,
) {
  const candidates = problems.filter((problem) => {
    const { key, node, cause, isCertain } = problem;
    if (broken.has(key)) return false;

    // A node that was down before the change may already have had this problem, unless its settings prove the cause.
    const isProven = isCertain && cause !== 'node-pressure';
    if (!isProven && broken.has(buildNodeDownKey(problem))) return false;

    // Pressure counts only on nodes whose eviction thresholds have changed.
    const scope = cause === 'node-pressure' ? { ...changed, nodes: changed.thresholds } : changed;
    return isInChangeScope(scope, node);
  });
  return diagnose(candidates).filter((each) => !each.causedBy && each.mayBeCausedBySettings && isSevereProblem(each));
}

/** The unchanged nodes to which no pod can connect, whatever the run has changed. */
export function findFailedPeers(problems: readonly DiagnosedProblem[], changed: ChangeScope): ReadonlySet<string> {
  const isUnchanged = (node: string) => !isInChangeScope(changed, node);
  const suspects = problems.flatMap((problem) => {
    if (problem.cause !== 'packets-lost') {
      const cutsOffNode = isNodeDownProblem(problem) || problem.code === 'pod-network';
      return cutsOffNode ? (problem.node ?? []) : [];
    }

    // a loss to or from a changed node does not show which end has failed
    const losses = problem.evidence.losses.filter(({ from }) => isUnchanged(from)).flatMap(({ to }) => to);
    return [...losses, problem.causedBy?.node ?? []].flat();
  });
  return new Set(suspects.filter(isUnchanged).map((node) => node.toLowerCase()));
}

/** A connection cannot be tested if all nodes at its other end have failed. */
export function markBlockedIfAllPeersFailed(check: CheckOutcome, failedPeers: ReadonlySet<string>): CheckOutcome {
  const { peers = [] } = check;
  if (!peers.length || !peers.every((peer) => failedPeers.has(peer))) return check;
  return {
    ...check,
    ...blockedOutcome(`the pod network has failed on ${listed([...new Set(peers)])}, which has not changed`),
  };
}
