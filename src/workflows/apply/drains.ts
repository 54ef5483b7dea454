import { type Connections, readyApi } from '../../operation/connections.ts';
import type { Run } from '../../operation/run.ts';
import { drainObstacles, uncordonNode } from '../../rollout/drain.ts';
import type { Drains } from '../../rollout/step.ts';
import { mapConcurrent } from '../../util/concurrency.ts';
import { errorText } from '../../util/errors.ts';
import { drainAndReport } from './removed-nodes.ts';
import type { Task } from './task.ts';

/** It also runs after an interruption, and does not hide the result of the change. */
async function uncordon(run: Run, connections: Connections, node: string): Promise<void> {
  try {
    await uncordonNode(await readyApi(connections), node, new AbortController().signal);
  } catch (error) {
    run.warn(`${node} may still be cordoned: ${errorText(error)}`, `run \`bootstrap nodes uncordon ${node}\``);
  }
}

/** Drains the nodes whose kubelet gets a different CPU or memory manager policy: running pods keep what the old one has assigned. */
export const drainForNewPolicies: Task = async ({ api, changing, connections, force = false, signal }) => {
  const drained = changing.filter(({ plan }) => plan.staleState?.drains).map(({ node }) => node.name);
  if (!api) {
    const what = (node: string) =>
      `${node}: it must be drained for the new policy of its kubelet, but no API server was found`;
    return connections.nodeClients.size ? { failedChecks: drained.map(what) } : undefined;
  }
  // an interrupted run may have drained them
  const resumed = changing.filter(({ plan }) => plan.unfinished).map(({ node }) => node.name);
  if (!drained.length && !resumed.length) return undefined;
  const losses = await mapConcurrent(drained, async (node) =>
    (await drainObstacles(api, node, signal)).losses.map((loss) => `${node}: it is drained, but ${loss}`),
  );
  return {
    failedChecks: force ? [] : losses.flat(),
    rollout: ({ run, times }): { drains: Drains } => ({
      drains: {
        evict: async (node) => {
          const options = { seconds: times.readySeconds, force, forAWhile: true };
          await drainAndReport(run, await readyApi(connections), node, options);
          run.note('is drained', node);
        },
        uncordon: (node) => uncordon(run, connections, node),
      },
    }),
    run: async ({ run }) => {
      for (const node of resumed) await uncordon(run, connections, node);
    },
  };
};
