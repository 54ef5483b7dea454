import { ignoreProbeError } from '../../../clients/probe-error.ts';
import { listNodes } from '../../../health/state/node-objects.ts';
import { observePools } from '../../../session/observe-pools.ts';
import { defineApiTask } from '../task.ts';

/** `apply` never changes the workers of pools, so it reports those that it leaves outdated. */
export const comparePools = defineApiTask(async (input) => {
  const { api, rendered, signal } = input;
  // `plan --kubeconfig` has the Nodes already, and may lack the certificates
  if (!api || input.access === 'read-only') return undefined;

  const nodes = await listNodes(api, { signal }).catch(ignoreProbeError);
  return nodes && { pools: (await observePools(input, rendered.identities, nodes, api)).pools };
});
