import { retryFor } from '../../../../clients/api-retry.ts';
import { ignoreProbeError } from '../../../../clients/probe-error.ts';
import { KUBE_ROUTER } from '../../../../health/checks/network/pods.ts';
import { nameOf } from '../../../../kubernetes/api/manifest.ts';
import { namespaceOf, PATHS } from '../../../../kubernetes/api/objects.ts';
import { readLive } from '../../../../rollout/objects/diff-objects.ts';
import type { PlanPart } from '../../../../rollout/plan/types.ts';
import type { JsonMap } from '../../../../util/json.ts';
import type { ApiTaskInput } from '../../input.ts';

/** @returns `unknown` if no API server responds, or if the user may not read the DaemonSet */
export async function readKubeRouter(input: ApiTaskInput): Promise<JsonMap | 'absent' | 'unknown'> {
  if (!input.api) return 'unknown';

  const onHidden = input.access === 'read-only' ? input.onHidden : undefined;
  const live = await readLive(input.api, { ...KUBE_ROUTER, data: {} }, retryFor(10, input.signal), onHidden);
  return live === 'hidden' ? 'unknown' : (live ?? 'absent');
}

/** The part of the plan for turning enforcement on or off. It lists every NetworkPolicy, because all begin or cease to apply. */
export async function describePolicies({ api, config, signal }: ApiTaskInput): Promise<PlanPart> {
  const enforced = config.cluster.networking.networkPolicy;
  const found = await api?.list(PATHS.networkPolicies.all, { metadataOnly: true, signal }).catch(ignoreProbeError);
  const policies = found?.map((each) => `${namespaceOf(each)}/${nameOf(each)}`);
  const change = `NetworkPolicies ${enforced ? 'begin' : 'cease'} to apply`;

  return {
    label: 'policies',
    rows: [`${change}: ${describeNames(policies)}`],
    summary: [change],
    data: { networkPolicies: { enforced, policies: policies ?? null } },
  };
}

function describeNames(policies: readonly string[] | undefined): string {
  if (!policies) return 'they could not be read; `kubectl get networkpolicies --all-namespaces` lists them';
  return policies.join(', ') || 'the cluster has none';
}
