import { ignoreProbeError } from '../../../clients/probe-error.ts';
import { listNodes } from '../../../health/state/node-objects.ts';
import { observePools } from '../../../session/observe-pools.ts';
import { defineApiTask } from '../task.ts';

/**
 * Reports the outdated workers of pools (groups that boot from the same user-data), because `apply` never changes such workers.
 */
export const comparePools = defineApiTask(async (input) => {
  const { api, rendered, signal } = input;
  // `plan --kubeconfig` compares the pools itself: it has already read the Nodes, and may lack the certificates
  if (!api || input.access === 'read-only') return undefined;

  const nodes = await listNodes(api, { signal }).catch(ignoreProbeError);
  return nodes && { pools: (await observePools(input, rendered.identities, nodes, api)).pools };
});
