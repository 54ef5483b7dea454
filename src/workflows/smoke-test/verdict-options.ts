/** Derives the facts for `judgeCheck`, and the time limits, from the baseline and the progress of a run. */

import type { TestRecord } from '../../health/checks/smoke-test-record.ts';
import { ignoreBootstrapError } from '../../util/errors.ts';
import { scaled } from '../../util/timeouts.ts';
import { findClusterProblems } from '../status/observe-health.ts';
import type { VerdictOptions } from './await-verdict.ts';
import { isKeyOfStep } from './check-key.ts';
import type { TestSession } from './session.ts';
import type { Step } from './steps/steps.ts';
import { type CheckOutcome, findFailedPeers, isInChangeScope } from './verdict.ts';

/** At the `end`, nothing more will change, so recorded failures must pass too, and the API must respond. */
export type RolloutStage = 'midway' | 'end';

/**
 * After an API server has restarted, its clients back off for up to a minute before they watch again, and once more before they list
 * (client-go, reflector.go). A scheduler of 1.34.3 has made no decision for 85 s.
 */
const WATCH_RECONNECT_SECONDS = scaled(150);

const WATCH_DEPENDENT_STEPS: readonly (Step | undefined)[] = ['creation', 'scheduling', 'start', 'dns', 'service'];

function hasWorkedBefore({ passed, broken }: TestRecord, { key, step, component }: CheckOutcome): boolean {
  // A check without a step is a problem of a component.
  if (!step) return !broken.includes(key);
  // One leader serves all nodes, so a step that has passed on any node counts.
  const isOfLeader = component === 'kube-scheduler' || component === 'kube-controller-manager';
  return isOfLeader ? passed.some((each) => isKeyOfStep(each, step)) : passed.includes(key);
}

export function buildVerdictOptions({ inputs, baseline, progress }: TestSession, stage: RolloutStage): VerdictOptions {
  const { run, seconds, postponed } = inputs;
  const { record } = baseline;
  const { changed } = progress;

  const describe: VerdictOptions['describe'] = (check) => {
    const { key, step, node, component, isUnread = false } = check;
    const workedBefore = hasWorkedBefore(record, check);
    const isRecorded = record.failures.some((each) => each.key === key);
    // a failed read can hide a new failure, or a recorded one
    const mayHideFailure = isUnread && (workedBefore || record.failures.length > 0);
    // an API server calls webhooks through the pod network
    const hasApiServerChanged = changed.hasApiServer || changed.hasNetwork;
    return {
      workedBefore,
      isOnChangedNode: component === 'kube-apiserver' ? hasApiServerChanged : isInChangeScope(changed, node),
      isPostponed: stage === 'midway' && step !== undefined && postponed.includes(step),
      mustPass: stage === 'end' && (isRecorded || mayHideFailure),
    };
  };

  const limitFor: VerdictOptions['limitFor'] = ({ step, waitsFor = step, isCrashing }) => {
    const mayAwaitWatch = changed.hasApiServer && !isCrashing && WATCH_DEPENDENT_STEPS.includes(waitsFor);
    return mayAwaitWatch ? WATCH_RECONNECT_SECONDS : seconds;
  };

  const readFailedPeers = async () => {
    // After a change of kube-proxy, flannel or CoreDNS, no node's failure is excused: the change may have reached any of them.
    const problems = changed.hasNetwork
      ? []
      : await findClusterProblems(inputs, 'thorough').catch(ignoreBootstrapError);
    return findFailedPeers(problems ?? [], changed);
  };
  return { run, limitFor, describe, readFailedPeers };
}

/**
 * The options for a node that replaces a canary (the node with the test pod), but already has the change, and so has no
 * baseline. Only checks that are known to have worked before can fail.
 */
export function withoutOwnBaseline({ inputs }: TestSession, options: VerdictOptions): VerdictOptions {
  const describe: VerdictOptions['describe'] = (check) => {
    const facts = options.describe(check);
    return facts.workedBefore ? facts : inputs.baselineJudge.describe(check);
  };
  return { ...options, describe };
}

/** After a rollback, the checks with these keys must pass, and all others are ignored. */
export function buildRetestOptions(test: TestSession, keys: readonly string[]): VerdictOptions {
  const describe: VerdictOptions['describe'] = ({ key }) => ({
    mustPass: keys.includes(key),
    isPostponed: !keys.includes(key),
    workedBefore: false,
    isOnChangedNode: false,
  });
  return { ...buildVerdictOptions(test, 'end'), describe };
}
