import { ignoreProbeError } from '../../../clients/probe-error.ts';
import {
  podRangeWarnings,
  readBalancers,
  readNetwork,
  serviceRangeWarnings,
} from '../../../rollout/evidence/network-objects.ts';
import { rejectAll } from '../../../rules/reject-changes.ts';
import { findRejections } from '../../../rules/rules.ts';
import { defineApiTask } from '../task.ts';

/** Rejects changes of the cluster's networks in runs without SSH. With SSH, the planning of the control-plane nodes does that. */
export const rejectChangedNetworks = defineApiTask(async (input) => {
  if (!input.api) return undefined;

  const { networking, loadBalancer } = input.config.cluster;
  const network = await readNetwork(input.api, networking);
  // a run that uses only the API cannot install HAProxy, so every node must have it already
  const needsInstalledBalancers = input.access === 'api' && loadBalancer.type === 'local';
  const balancers = needsInstalledBalancers ? await readBalancers(input.api, []) : undefined;

  rejectAll(await findRejections('apply', { network, balancers }));
  return undefined;
});

/** Warns if the running cluster does not use the pod or service ranges of the cluster file, even if the plan has no changes. */
export const warnOfCidrMismatch = defineApiTask(async ({ access, api, config: { cluster }, warn }) => {
  if (!api) return undefined;

  // read-only access has no permission to list ServiceCIDRs
  const checks = access === 'read-only' ? [podRangeWarnings] : [podRangeWarnings, serviceRangeWarnings];
  const found = await Promise.all(checks.map((check) => check(api, cluster.networking).catch(ignoreProbeError)));
  for (const text of found.flatMap((texts) => texts ?? [])) warn(text);
  return undefined;
});
