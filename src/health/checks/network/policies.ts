/** Finds NetworkPolicies that have no effect, because nothing in the cluster enforces them. */

import type { ReadingApi } from '../../../clients/api-client.ts';
import { ignoreProbeError } from '../../../clients/probe-error.ts';
import type { Cluster } from '../../../config/cluster.ts';
import { nameOf } from '../../../kubernetes/api/manifest.ts';
import { PATHS } from '../../../kubernetes/api/objects.ts';
import { policiesWithoutEffect } from '../../../render/cluster/network-addons.ts';
import type { Diagnostic } from '../../../util/errors.ts';
import { textAt } from '../../../util/json.ts';

/** Warns of the NetworkPolicies in the API if nothing enforces them. Empty if they cannot be read. */
export async function unenforcedPolicies(
  api: ReadingApi,
  cluster: Cluster,
  signal: AbortSignal,
): Promise<readonly Diagnostic[]> {
  const read = async (kind: string, path: string) => {
    const objects = await api.list(path, { signal });
    return objects.map((data) => ({
      kind,
      data,
      name: nameOf(data),
      namespace: textAt(data, 'metadata', 'namespace'),
    }));
  };

  const policies = await read('NetworkPolicy', PATHS.networkPolicies.all).catch(ignoreProbeError);
  if (!policies?.length) return [];

  const daemonSets = await read('DaemonSet', PATHS.daemonSets.all).catch(ignoreProbeError);
  return daemonSets ? policiesWithoutEffect(cluster, [...policies, ...daemonSets]) : [];
}
