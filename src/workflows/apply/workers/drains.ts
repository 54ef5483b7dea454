import { drainBlockers, drainNode, uncordonNode } from '../../../rollout/drain.ts';
import type { NodeDrainer } from '../../../rollout/step.ts';
import { type Connections, readyApi } from '../../../session/connections.ts';
import type { Run } from '../../../session/run.ts';
import { suggest } from '../../../util/advice.ts';
import { mapConcurrent } from '../../../util/concurrency.ts';
import { BootstrapError, errorText } from '../../../util/errors.ts';
import type { TaskInput } from '../input.ts';
import type { Task } from '../task.ts';

/**
 * The task that drains nodes for kubelet settings that need an empty node. Its hooks apply to control-plane nodes too.
 */

/** Uncordons a node, also after an interruption. A failure is only a warning, so that it does not hide the result of the change. */
async function uncordonOrWarn(run: Run, connections: Connections, node: string): Promise<void> {
  try {
    await uncordonNode(await readyApi(connections), node, new AbortController().signal);
  } catch (error) {
    run.warn(
      `${node} may still be cordoned: ${errorText(error)}`,
      `run ${suggest(`bootstrap nodes uncordon ${node}`)}`,
    );
  }
}

/** Blockers for kubelets that get a new `--root-dir` while no API is available: it is unknown which pods would lose their volumes. */
function listRootDirBlockers({ changing, controlPlane, force }: TaskInput): readonly string[] {
  if (force || controlPlane?.plan.mode === 'first-boot') return [];

  const advice = 'restore the API with the previous value first, or use --force';
  return changing
    .filter(({ plan }) => plan.staleState?.drains && plan.staleState.podDirs && !plan.recorded)
    .map(({ node }) => `${node.name}: a new --root-dir needs a drain, but no API server is ready: ${advice}`);
}

/** Drains the nodes whose kubelet gets settings that the state of its pods depends on (src/kubernetes/kubelet/pod-state.ts). */
export const drainForKubeletPolicyChange: Task = async (input) => {
  const { changing, connections, force = false, signal } = input;
  const drained = changing.filter(({ plan }) => plan.staleState?.drains).map(({ node }) => node.name);
  // An interrupted run may have left these nodes cordoned. That includes nodes with `cpuStateAtRisk`: once a drain has freed the
  // reserved CPUs, the next plan no longer contains a drain.
  const resumed = changing.filter(({ plan }) => plan.unfinished || plan.cpuStateAtRisk).map(({ node }) => node.name);
  if (!drained.length && !resumed.length) return undefined;
  if (!input.config.cluster.controlPlaneNodes.length) return undefined;

  const api = input.controlPlane ? input.api : await input.read.anyApi();
  if (!api)
    return {
      warnings: drained.map((node) => `${node} is not drained, because no API server is ready`),
      blockers: listRootDirBlockers(input),
    };

  const findLosses = async (node: string) => {
    const blockers = await drainBlockers(api, node, signal);
    return blockers.losses.map((loss) => `${node}: ${loss}`);
  };
  const losses = force ? [] : (await mapConcurrent(drained, findLosses)).flat();

  return {
    check: () => {
      if (!losses.length) return;
      const message = ['the new setting of the kubelet needs a drain, which would lose pods or data:', ...losses];
      throw new BootstrapError('refused', message.join('\n  '), {
        hint: 'move them first, or accept this with --force',
      });
    },
    warnings: losses,
    onNodes: ({ run, times }): { drains: NodeDrainer } => ({
      drains: {
        evict: async (node, permit) => {
          const options = { permit, seconds: times.readySeconds, force, isTemporaryCordon: true };
          await drainNode(run, await readyApi(connections), node, options);
          run.note('is drained', node);
        },
        uncordon: (node) => uncordonOrWarn(run, connections, node),
      },
    }),
    // runs after the nodes are updated. If the revision of an interrupted run is no longer desired, no update uncordons its node
    run: async ({ run }) => {
      for (const node of resumed) await uncordonOrWarn(run, connections, node);
    },
  };
};
