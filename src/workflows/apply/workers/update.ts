import type { ManagedNode } from '../../../health/connect/managed-node.ts';
import { readKubeletLease } from '../../../health/readiness/heartbeat.ts';
import { planWorkers } from '../../../rollout/workers/plan.ts';
import { rollOutWorkers, type WorkerContext } from '../../../rollout/workers/roll-out.ts';
import { mapInOrderOf } from '../../../util/order.ts';
import { isControlPlaneSelected, stageDesiredFiles } from '../control-plane/update.ts';
import type { NodeUpdateTask } from '../task.ts';

/** The task that plans and updates the workers. It connects the tasks of `apply` to `src/rollout/workers`. */

/** Updates the workers. By default, their next revisions are made of the rendered files. */
export function createWorkerUpdateTask({
  deliver,
  ...checks
}: Partial<Pick<WorkerContext, 'deliver' | 'skip' | 'findBlockers'>>): NodeUpdateTask {
  return {
    planNodes: async (input) => {
      const { config, chosen, connections, rendered, generations } = input;
      const isChosen = (name: string) => chosen.has(name) && config.cluster.workers.some((node) => node.name === name);
      const disconnected = new Map(
        [...connections.unreachable, ...generations.unreachable].filter(([name]) => isChosen(name)),
      );

      const options = { ...checks, now: Date.now };
      const { plans, blockers, unreachable } = await planWorkers(
        connections.workers.filter(({ name }) => chosen.has(name) && !disconnected.has(name)),
        { ...options, state: input.state, alone: !isControlPlaneSelected(input) },
      );

      const recordGenerationAndStage = async (node: ManagedNode) => {
        await node.agent.claim(rendered.trust.generations);
        return stageDesiredFiles(node);
      };
      const rollout = {
        ...options,
        deliver: deliver ?? recordGenerationAndStage,
        readLease: (node: string) => readKubeletLease([...connections.nodeClients.values()], node),
        watch: connections.observer.watch,
      };

      return {
        workers: plans,
        unreached: mapInOrderOf(connections.names, [...disconnected, ...unreachable]),
        step: 'workers',
        blockers,
        run: ({ run: { who }, signal, onEvent, times, tests, drains, checkPodStarts, readNode }) =>
          rollOutWorkers(
            { ...rollout, ...times, who, signal, onEvent, tests, drains, checkPodStarts, readNode },
            plans,
          ),
      };
    },
  };
}

export const updateWorkerNodes = createWorkerUpdateTask({});
