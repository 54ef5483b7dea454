/**
 * For `plan --base` (see review.ts): finds the pools whose workers a change makes outdated. A pool's workers boot from
 * shared user-data.
 */

import type { Cluster } from '../../config/cluster.ts';
import { asText, at } from '../../config/tree.ts';
import type { ClusterDirectory } from '../../directory/cluster-directory.ts';
import { desiredPools, type PoolPki, unlistedGroups } from '../../directory/pools.ts';
import { OUTDATED_REASONS, type OutdatedReason } from '../../rules/pools.ts';
import { type Pem, SecretPem, SecretText } from '../../util/secret.ts';

export interface OutdatedPool {
  readonly name: string;
  readonly reasons: readonly OutdatedReason[];
}

/**
 * Compares the node groups that no listed node is in: only `user-data --workers` uses them, so no rendered file shows their changes.
 * @param hasSecrets the secret files of the base can be read
 */
export async function findOutdatedPools(
  base: ClusterDirectory,
  head: ClusterDirectory,
  hasSecrets: boolean,
): Promise<readonly OutdatedPool[]> {
  const { cluster } = head.config;
  const names = unlistedGroups(cluster).filter((name) => at(base.config.cluster.spec, ['nodeGroups', name]));

  const before = await desiredPools(base, placeholders(base.config.cluster), names);
  const after = await desiredPools(head, placeholders(cluster), names);
  const compared = OUTDATED_REASONS.filter((reason) => hasSecrets || reason !== 'secrets');
  return [...after].flatMap(([name, { values }]) => {
    const reasons = compared.filter((reason) => before.get(name)?.values[reason] !== values[reason]);
    return reasons.length ? [{ name, reasons }] : [];
  });
}

/**
 * Stand-ins for the keys and logins. The digests of the two sides are only compared with each other, so any values will do.
 */
function placeholders({ registries }: Cluster): PoolPki {
  const names = [...registries.hosts.values()].flatMap(({ credentials }) => asText(credentials) ?? []);
  return {
    authorities: new Map(),
    serviceAccount: { key: new SecretPem('placeholder'), publicKeys: '' as Pem },
    logins: new Map(names.map((name) => [name, new SecretText(name)])),
  };
}
