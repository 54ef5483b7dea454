import { unlessRejected } from '../../health/addons.ts';
import { BootstrapError, errorText } from '../../util/errors.ts';
import { listed } from '../../util/text.ts';
import { earlierNode, rollbackTasks } from '../earlier-revisions.ts';
import { changedNodes, irreversibleStep, stateOf } from './change-state.ts';
import type { ChangingNode, TaskContext, TaskInput } from './task.ts';
import { revertWorkloads, workloadChanges } from './workload-changes.ts';

export interface TakenBack {
  /** What has happened, or why it has not. */
  readonly lines: readonly string[];
  readonly isComplete: boolean;
}

/**
 * Returns the nodes and workloads that this run has changed to their previous versions, like `rollback`: one node at a time, with all
 * checks before each. A run does this once.
 * @param why the evidence, which the nodes record
 */
export async function takeBack(input: TaskInput, context: TaskContext, why: string): Promise<TakenBack> {
  stateOf(input).isSettled = true;
  const irreversible = irreversibleStep(input, context.plan);
  if (irreversible) return { lines: [`the change was not rolled back: ${irreversible}`], isComplete: false };
  const workloads = () => revertWorkloads(input, context, [...workloadChanges(input).values()]);
  // before the API servers, than which kube-proxy must not be newer
  const first = await workloads();
  const isDone = workloadChanges(input).size === 0;
  const nodes = await rollBackNodes(input, context, changedNodes(input, context), why);
  // the API may work again
  const lines = [...(isDone ? first : await workloads()), ...nodes.lines];
  return { lines, isComplete: nodes.isComplete && !workloadChanges(input).size };
}

async function rollBackNodes(
  input: TaskInput,
  { run, signal, runMore }: TaskContext,
  changed: readonly ChangingNode[],
  why: string,
): Promise<TakenBack> {
  if (!changed.length) return { lines: [], isComplete: true };
  const { connections, rendered, endpoints } = input;
  const names = changed.map(({ node }) => node.name);
  const targets = new Map(changed.map(({ node, plan }) => [node.name, plan.currentRevision]));
  const committed = new Map<string, number | undefined>();
  try {
    const earlier = async <Node extends ChangingNode['node']>(node: Node): Promise<Node> => {
      if (!targets.has(node.name)) return node;
      const found = await earlierNode(node, rendered, ({ current }) => {
        committed.set(node.name, current);
        return targets.get(node.name);
      });
      return found.node;
    };
    const controlPlane = await Promise.all(connections.controlPlane.map(earlier));
    const workers = await Promise.all(connections.workers.map(earlier));
    run.onEvent({ kind: 'note', text: `${why}: rolling back ${listed(names, 5)}` });
    const desired = { rendered, endpoints, connections: { ...connections, controlPlane, workers } };
    const more = { chosen: new Set(names), command: 'rollback' };
    await runMore(
      desired,
      rollbackTasks((node) => targets.get(node) ?? 0),
      more,
    );
  } catch (error) {
    if (signal.aborted || !(error instanceof BootstrapError)) throw error;
    const resume = `\`bootstrap status\` shows which nodes have the change; restore the previous cluster file and apply it`;
    return {
      lines: [`${listed(names, 5)} could not all be rolled back: ${errorText(error)}`, resume],
      isComplete: false,
    };
  }
  for (const { node } of changed)
    await node.agent.noteRollback(committed.get(node.name) ?? 0, why).catch(unlessRejected);
  return { lines: [`${listed(names, 5)} ${names.length > 1 ? 'were' : 'was'} rolled back`], isComplete: true };
}
