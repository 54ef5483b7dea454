import { unlessRejected } from '../../health/addons.ts';
import { factsRequest, readReachable } from '../../health/managed-node.ts';
import { type ClusterObject, objectName, objectPath } from '../../render/cluster/object.ts';
import { RejectedChange } from '../../rollout/changes/reject-changes.ts';
import type { Plan } from '../../rollout/plan/types.ts';
import { findRenewedPaths, isOnlyRenewal } from '../../rollout/renewals.ts';
import { describeKeptFiles, FIX_FORWARD_HINT } from '../../rollout/step.ts';
import { mapConcurrent } from '../../util/concurrency.ts';
import { BootstrapError, errorText } from '../../util/errors.ts';
import { below, withEntries } from '../../util/json.ts';
import { inOrderOf } from '../../util/order.ts';
import { listed } from '../../util/text.ts';
import { earlierNode, keepNewKeys, rollbackTasks } from '../earlier-revisions.ts';
import { type CheckWithVerdict, describeChecks } from '../verify/await-verdict.ts';
import { endTestSession } from '../verify/baseline.ts';
import {
  explainFailures,
  FAILED_READS_CHECK_KEY,
  retestAfterRollback,
  type TestSession,
  testCluster,
} from '../verify/change-test.ts';
import type { TaskContext } from './context.ts';
import type { NodeToUpdate, TaskInput } from './input.ts';
import { applyAndReportObjects, openApiWithObjectLock } from './objects/api-objects.ts';
import { rollBackWorkloads } from './objects/workloads/roll-back.ts';
import type { Task } from './task.ts';
import { hasSettingsChange, SETTINGS_CONFIG_MAPS } from './verify/test-plan.ts';

const FIX_CONFIG_HINT = 'correct cluster.yaml and run `bootstrap apply` again';

export const FAILED_TEST_HINT =
  '`bootstrap status` may show the cause. `bootstrap apply` fails until the test passes, or until you add --skip-work-checks';

export async function describeRegressions(test: TestSession, failures: readonly CheckWithVerdict[]): Promise<string> {
  return ['the change has broken what worked before:', ...(await explainFailures(test, failures))].join('\n  ');
}

/** The nodes that this run has changed and confirmed, the last one first. */
function listChangedNodes({ changing }: TaskInput, { results }: TaskContext): readonly NodeToUpdate[] {
  const committed = changing.filter((each) => hasSettingsChange(each) && results.revisions.has(each.node.name));
  return inOrderOf(results.revisions.keys(), committed, ({ node }) => node.name).toReversed();
}

/**
 * After any failure of a run: rolls back what the tests blame, tests again, and records what still fails. An interrupted run keeps its
 * record, so that the next one finishes the tests.
 * @throws BootstrapError that replaces `error`, if a test has failed
 */
export async function handleApplyFailure(input: TaskInput, context: TaskContext, error: unknown): Promise<void> {
  const { run, change, signal } = context;
  const { test, failures } = change;
  if (!test || signal.aborted || !(error instanceof BootstrapError)) return;
  if (!failures.length && error.code !== 'failed' && error.code !== 'refused') return;
  const lines = [error.message];
  const hasChanged = listChangedNodes(input, context).length > 0 || change.workloads.size > 0;
  if (!failures.length && hasChanged) {
    // the earlier nodes may be the cause of the error
    failures.push(...(await run.step('testing the changed nodes', () => testCluster(test, 'midway'))));
    if (failures.length) lines.push(await describeRegressions(test, failures));
    delete change.isLastStepUndone;
  }
  // the run that finishes a half-applied change needs the record for the postponed steps
  const isHalfApplied = hasChanged || test.baseline.failures.some(({ key }) => test.baseline.passed.includes(key));
  if (!failures.length && test.postponed.length && isHalfApplied) return;
  if (!failures.length) return endTestSession(test, test.baseline.failures);
  const result = await rollBackAndRetest(input, context, test);
  const older = test.baseline.failures.filter(({ key }) => !failures.some((each) => each.key === key));
  await endTestSession(test, [...older, ...result.remaining]);
  const hint = result.hint ?? error.hint ?? FIX_CONFIG_HINT;
  throw new BootstrapError('failed', [...lines, ...result.lines].join('\n'), { hint, cause: error });
}

interface RetestResult {
  readonly lines: readonly string[];
  readonly remaining: readonly CheckWithVerdict[];
  readonly hint?: string | undefined;
}

const describeRetest = (lines: readonly string[], remaining: readonly CheckWithVerdict[]): RetestResult => {
  if (!remaining.length) return { lines: [...lines, 'this works again'], remaining };
  const result =
    remaining[0]?.key === FAILED_READS_CHECK_KEY
      ? 'the test after the rollback could not be finished'
      : 'the rollback has not helped, so the cause may lie elsewhere';
  return { lines: [...lines, `${result}: ${describeChecks(remaining)[0]}`], remaining, hint: FAILED_TEST_HINT };
};

/** The node or workload whose test has failed was rolled back first. The others keep the change if only that one was broken. */
async function rollBackAndRetest(input: TaskInput, context: TaskContext, test: TestSession): Promise<RetestResult> {
  const { run, change } = context;
  const { failures, isLastStepUndone, workloads } = change;
  if (isLastStepUndone === false) return { lines: [], remaining: failures };
  const retest = () => run.step('testing again', () => retestAfterRollback(test, failures));
  const earlier = listChangedNodes(input, context).map(({ node }) => node.name);
  const hasMore = earlier.length > 0 || workloads.size > 0;
  if (!hasMore && !isLastStepUndone)
    return {
      lines: ['packages that have passed their test are not rolled back'],
      remaining: failures,
      hint: FAILED_TEST_HINT,
    };
  if (!hasMore) return describeRetest([], await retest());
  const isLocal = failures.every(({ node, step }) => node !== undefined && (step || !earlier.includes(node)));
  if (isLastStepUndone && isLocal && !(await retest()).length) {
    if (listNodesNotYetUpdated(input, context).length)
      await restoreSettingsConfigMaps(input, context).catch(unlessRejected);
    return describeRetest(earlier.length ? [`not rolled back, because the tests pass: ${earlier.join(', ')}`] : [], []);
  }
  const { lines, isComplete, isRejected } = await rollBackAll(input, context, describeChecks(failures)[0] ?? '');
  if (isComplete) return describeRetest(lines, await retest());
  return { lines, remaining: failures, hint: isRejected ? FIX_FORWARD_HINT : FAILED_TEST_HINT };
}

const listNodesNotYetUpdated = ({ changing }: TaskInput, { results }: TaskContext) =>
  changing.filter(({ node }) => !results.revisions.has(node.name));

interface RollbackSummary {
  /** What has happened, or why it has not. */
  readonly lines: readonly string[];
  readonly isComplete: boolean;
  /** The rollback would do harm, so nothing was rolled back. */
  readonly isRejected?: boolean;
}

/**
 * Returns the nodes and workloads that this run has changed to their previous versions, like `rollback`: one node at a time, with all
 * checks before each. A run does this once.
 * @param why the evidence, which the nodes record
 */
async function rollBackAll(input: TaskInput, context: TaskContext, why: string): Promise<RollbackSummary> {
  const workloads = () => rollBackWorkloads(input, context, [...context.change.workloads.values()]);
  let first: readonly string[] | undefined;
  // after the guards, and before the API servers, because kube-proxy must not be newer than these
  const revertFirst: Task = () => ({
    run: async () => {
      const lines = await workloads();
      if (!context.change.workloads.size) first = lines;
    },
  });
  const nodes = await rollBackNodes(input, context, why, revertFirst);
  if (nodes.isRejected) return nodes;
  if (nodes.isComplete) await restoreSettingsConfigMaps(input, context).catch(unlessRejected);
  // the API may work again
  const lines = [...(first ?? (await workloads())), ...nodes.lines];
  return { lines, isComplete: nodes.isComplete && !context.change.workloads.size };
}

async function rollBackNodes(
  input: TaskInput,
  context: TaskContext,
  why: string,
  before: Task,
): Promise<RollbackSummary> {
  const { run, signal, runMore } = context;
  const due = listChangedNodes(input, context).filter(
    ({ plan: { changes } }) => !isOnlyRenewal(changes, findRenewedPaths(changes, 'after')),
  );
  const workerNodes = due.map(({ node }) => node).filter(({ node }) => node.role === 'worker');
  const { unreachable } = await readReachable(workerNodes, (node) => node.agent.facts(factsRequest(node)));
  const lines = [...unreachable.keys()].map((name) => `${name} is unreachable, and keeps the change`);
  const changed = due.filter(({ node }) => !unreachable.has(node.name));
  if (!changed.length) return { lines, isComplete: true };
  const { connections, rendered, endpoints } = input;
  const names = changed.map(({ node }) => node.name);
  const targets = new Map(changed.map(({ node, plan }) => [node.name, plan.currentRevision]));
  const committed = new Map<string, number | undefined>();
  // a worker must not keep the control plane from its rollback
  const failed = new Map<string, string>();
  try {
    const earlier = async <Node extends NodeToUpdate['node']>(node: Node): Promise<Node> => {
      if (!targets.has(node.name)) return node;
      const found = await earlierNode(node, rendered, ({ current }) => {
        committed.set(node.name, current);
        return targets.get(node.name);
      });
      return keepNewKeys(found.node);
    };
    const controlPlane = await Promise.all(connections.controlPlane.map(earlier));
    const workers = await Promise.all(inOrderOf(names, connections.workers, ({ name }) => name).map(earlier));
    run.onEvent({ kind: 'note', text: `${why}: rolling back ${listed(names, 5)}` });
    const desired = { rendered, endpoints, connections: { ...connections, controlPlane, workers } };
    // first, so that no later `apply` installs the change again if this is interrupted
    const noteRollbacks: Task = () => ({
      run: () => mapConcurrent(changed, ({ node }) => node.agent.noteRollback(committed.get(node.name) ?? 0, why)),
    });
    const tasks = rollbackTasks(
      (node) => targets.get(node) ?? 0,
      [noteRollbacks, before],
      {
        isSameRun: true,
        order: names,
        hasNewMembers: context.plan.members.length > 0,
      },
      (node, error) => failed.set(node, errorText(error)),
    );
    await runMore(desired, tasks, { chosen: new Set(names), command: 'rollback' });
    lines.push(...[...controlPlane, ...workers].flatMap(({ name, keptPaths }) => describeKeptFiles(name, keptPaths)));
  } catch (error) {
    if (error instanceof RejectedChange)
      return {
        lines: ['the change was not rolled back, because that would do harm:', ...error.reasons],
        isComplete: false,
        isRejected: true,
      };
    if (!(error instanceof BootstrapError)) throw error;
    const what = `${listed(names, 5)} could not all be rolled back: ${errorText(error)}`;
    const hint = 'restore the previous cluster.yaml, and run `bootstrap apply`';
    if (signal.aborted) throw new BootstrapError('failed', `${why}\n${what}`, { hint });
    return { lines: [what, `to undo the change, ${hint}`], isComplete: false };
  }
  const done = names.filter((name) => !failed.has(name));
  for (const [node, error] of failed) lines.push(`${node} could not be rolled back: ${error}`);
  if (done.length) lines.push(`${listed(done, 5)} ${done.length > 1 ? 'were' : 'was'} rolled back`);
  return { lines, isComplete: !failed.size };
}

/** The `SETTINGS_CONFIG_MAPS` that the plan changes, with their current data. */
export async function readSettingsConfigMaps(input: TaskInput, plan: Plan): Promise<readonly ClusterObject[]> {
  const changed = SETTINGS_CONFIG_MAPS.filter((name) => plan.objects?.some(({ object }) => object === name));
  const objects = input.read.desiredObjects()?.objects.filter((each) => changed.includes(objectName(each))) ?? [];
  const found = objects.map(async (object) => {
    const data = below(await input.api?.get(objectPath(object)).catch(unlessRejected), 'data');
    return data ? [{ ...object, data: withEntries(object.data, { data }) }] : [];
  });
  return (await Promise.all(found)).flat();
}

async function restoreSettingsConfigMaps(input: TaskInput, { run, results, change }: TaskContext): Promise<void> {
  const objects = change.previousSettings?.filter((each) => results.objects.includes(objectName(each))) ?? [];
  if (objects.length) await applyAndReportObjects(run, await openApiWithObjectLock(input), { objects, nodes: [] });
}
