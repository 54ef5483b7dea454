import { factsRequest, readReachable } from '../../../health/connect/managed-node.ts';
import { findRenewedPaths, isOnlyRenewal } from '../../../rollout/renewals.ts';
import { describeKeptFiles } from '../../../rollout/roll-back-node.ts';
import { RejectedChange } from '../../../rules/reject-changes.ts';
import { suggest } from '../../../util/advice.ts';
import { mapConcurrent } from '../../../util/concurrency.ts';
import { BootstrapError, errorText } from '../../../util/errors.ts';
import { inOrderOf } from '../../../util/order.ts';
import { listed } from '../../../util/text.ts';
import { announceLossOfPods } from '../check/pod-capacity.ts';
import type { TaskContext } from '../context.ts';
import type { NodeToUpdate, TaskInput } from '../input.ts';
import { rollBackWorkloads } from '../objects/workloads/roll-back.ts';
import type { Task } from '../task.ts';
import { earlierNode, keepNewKeys, rollbackTasks } from './earlier-revisions.ts';

/**
 * Undoes the changes of the nodes and workloads that `decide.ts` has chosen, during the automatic rollback of a failed
 * `apply`.
 */

interface RollbackSummary {
  /** What has happened, or why it has not. */
  readonly lines: readonly string[];
  readonly isComplete: boolean;
  /** The rollback would do harm, so nothing was rolled back. */
  readonly isRejected?: boolean;
}

/**
 * Returns nodes and workloads that this run has changed to their previous versions, like `rollback`: one node at a time, with all
 * checks before each.
 * @param why the evidence, which the nodes record
 */
export async function undoChanges(
  input: TaskInput,
  context: TaskContext,
  chosen: { readonly nodes: readonly NodeToUpdate[]; readonly workloads: boolean },
  why: string,
): Promise<RollbackSummary> {
  const listWorkloads = () => (chosen.workloads ? [...context.change.rollback.workloads.values()] : []);
  const revertWorkloads = () => rollBackWorkloads(input, context, listWorkloads());

  let workloadLines: readonly string[] | undefined;
  // workloads are reverted after the rollback has passed its checks, but before the nodes: kube-proxy must not be newer
  // than the API servers
  const revertFirst: Task = () => ({
    run: async () => {
      const lines = await revertWorkloads();
      if (!listWorkloads().length) workloadLines = lines;
    },
  });

  const nodesSummary = await rollBackNodes(input, context, chosen.nodes, why, revertFirst);
  if (nodesSummary.isRejected) return nodesSummary;

  // if the first attempt has failed or not run, the API may work now
  workloadLines ??= await revertWorkloads();
  const lines = [...workloadLines, ...nodesSummary.lines];
  return { lines, isComplete: nodesSummary.isComplete && !listWorkloads().length };
}

async function rollBackNodes(
  input: TaskInput,
  context: TaskContext,
  nodes: readonly NodeToUpdate[],
  why: string,
  beforeFirstNode: Task,
): Promise<RollbackSummary> {
  const { run, signal, runMore } = context;
  // a node that has only got renewed certificates keeps them
  const due = nodes.filter(({ plan: { changes } }) => !isOnlyRenewal(changes, findRenewedPaths(changes, 'after')));
  const workerNodes = due.map(({ node }) => node).filter(({ node }) => node.role === 'worker');
  const { unreachable } = await readReachable(workerNodes, (node) => node.agent.facts(factsRequest(node)));
  const lines = [...unreachable.keys()].map((name) => `${name} is unreachable, and keeps the change`);
  const changed = due.filter(({ node }) => !unreachable.has(node.name));
  if (!changed.length) return { lines, isComplete: true };

  const { connections, rendered, endpoints } = input;
  const names = changed.map(({ node }) => node.name);
  const targetRevisions = new Map(changed.map(({ node, plan }) => [node.name, plan.currentRevision]));
  const currentRevisions = new Map<string, number | undefined>();
  // errors of workers are only collected, so that they do not prevent the rollback of the control plane
  const workerErrors = new Map<string, string>();

  try {
    const withEarlierFiles = async <Node extends NodeToUpdate['node']>(node: Node): Promise<Node> => {
      if (!targetRevisions.has(node.name)) return node;
      const found = await earlierNode(node, rendered, ({ current }) => {
        currentRevisions.set(node.name, current);
        return targetRevisions.get(node.name);
      });
      return keepNewKeys(found.node);
    };
    const controlPlane = await Promise.all(connections.controlPlane.map(withEarlierFiles));
    const workers = await Promise.all(inOrderOf(names, connections.workers, ({ name }) => name).map(withEarlierFiles));

    run.onEvent({ kind: 'note', text: `${why}: rolling back ${listed(names, 5)}` });
    const desired = { rendered, endpoints, connections: { ...connections, controlPlane, workers } };
    // leave out nodes that an earlier attempt has already rolled back
    const unrecorded = changed.filter(({ node: { name } }) => currentRevisions.get(name) !== targetRevisions.get(name));
    // record the rollback before it starts, so that no later `apply` installs the change again if this run is interrupted
    const recordRollbacks: Task = () => ({
      run: () =>
        mapConcurrent(unrecorded, ({ node }) => node.agent.noteRollback(currentRevisions.get(node.name) ?? 0, why)),
    });

    const revisionOf = (node: string) => targetRevisions.get(node) ?? 0;
    const options = { isSameRun: true, order: names, hasNewMembers: context.plan.members.length > 0 };
    const skipWorker = (node: string, error: unknown) => workerErrors.set(node, errorText(error));
    const tasks = rollbackTasks(
      revisionOf,
      [announceLossOfPods, recordRollbacks, beforeFirstNode],
      options,
      skipWorker,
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
    const hint = `restore the previous cluster.yaml, and run ${suggest('bootstrap apply')}`;
    if (signal.aborted) throw new BootstrapError('failed', `${why}\n${what}`, { hint });
    return { lines: [what, `to undo the change, ${hint}`], isComplete: false };
  }

  const done = names.filter((name) => !workerErrors.has(name));
  for (const [node, error] of workerErrors) lines.push(`${node} could not be rolled back: ${error}`);
  if (done.length) lines.push(`${listed(done, 5)} ${done.length > 1 ? 'were' : 'was'} rolled back`);
  return { lines, isComplete: !workerErrors.size };
}
