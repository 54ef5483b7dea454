/** Reports the results of the smoke test to the user. */

import { fatalMessage } from '../../health/pods/problems.ts';
import { ignoreBootstrapError, placedMessage } from '../../util/errors.ts';
import type { Problem } from '../../util/problem.ts';
import { groupByKey, listed } from '../../util/text.ts';
import { findClusterProblems } from '../status/observe-health.ts';
import { type CheckWithVerdict, type Failures, problemOfCheck } from './await-verdict.ts';
import { FAILED_READS_CHECK_KEY, listNodesOfSteps, nodeOfKey } from './check-key.ts';
import type { TestSession } from './session.ts';
import { STEP_TITLES } from './steps/steps.ts';

/** Prints each step that cannot be tested, once. */
export function reportUntested({ inputs, progress }: TestSession, checks: readonly CheckWithVerdict[]): void {
  const { run } = inputs;
  const { reported } = progress;
  const untested = checks.filter(({ verdict, key }) => verdict === 'not-tested' && !reported.has(key));
  for (const { key } of untested) reported.add(key);

  for (const [text, same] of groupByKey(untested.map((check) => [check.text, check]))) {
    const titles = [...new Set(same.flatMap(({ step }) => (step ? STEP_TITLES[step] : [])))];
    const nodes = listNodesOfSteps(same.map(({ key }) => key));
    const where = nodes.length ? ` on ${listed(nodes)}` : '';
    if (titles.length) run.note(`not tested${where}: ${listed(titles)}: ${text}`);
    if (same.some(({ key }) => key === FAILED_READS_CHECK_KEY)) run.note(`not tested: ${text}`);
  }
}

export function reportPassed({ inputs: { run } }: TestSession, checks: readonly CheckWithVerdict[]): void {
  const byNode = groupByKey(checks.filter(({ step }) => step).map((check) => [nodeOfKey(check.key), check]));
  for (const [node, ofNode] of byNode) {
    const hadTestPod = ofNode.some(({ step }) => step === 'start');
    if (node && hadTestPod && ofNode.every(({ state }) => state === 'passed'))
      run.note('has passed the smoke test', node);
  }
}

/**
 * The failures as lines, followed by what `status` and the logs of the components show about them. Never throws.
 * @param namedNode the caller names this node, so the lines do not start with it
 */
export async function explainFailures(
  { inputs, baseline }: TestSession,
  failures: Failures,
  namedNode?: string,
): Promise<readonly string[]> {
  const { connections } = inputs;
  const lineOf = (problem: Problem) =>
    placedMessage(problem.node === namedNode ? { ...problem, node: undefined } : problem);
  const failureLines = [...new Set(failures.map(problemOfCheck).map(lineOf))];
  if (!failures.some(({ step }) => step)) return failureLines;

  const problems = (await findClusterProblems(inputs, 'thorough').catch(ignoreBootstrapError)) ?? [];
  const causes = problems.filter(
    ({ causedBy, severity, key }) => !causedBy && severity === 'error' && !baseline.record.broken.includes(key),
  );

  const exits = [...new Set(failures.flatMap(({ component }) => component ?? []))].map(async (component) => {
    const logs = connections.controlPlane.map(({ agent }) => agent.logs(component, 5, 'fatal').catch(() => ''));
    const error = (await Promise.all(logs)).map(fatalMessage).find(Boolean);
    return error ? [`${component} has exited: "${error}"`] : [];
  });
  return [...failureLines, ...(await Promise.all(exits)).flat(), ...causes.slice(0, 3).map(lineOf)];
}
