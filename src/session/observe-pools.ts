/** Finds out which workers of the pools are outdated. A pool is a group of workers that boot from the same user-data. */

import type { ObjectApi } from '../clients/api-retry.ts';
import { nodeNames } from '../config/cluster.ts';
import type { ClusterDirectory } from '../directory/cluster-directory.ts';
import { desiredPools, type PoolPki } from '../directory/pools.ts';
import { judgeUnlisted, type UnlistedNodes } from '../health/checks/status/pools.ts';
import { nameOf } from '../kubernetes/api/manifest.ts';
import type { Node } from '../kubernetes/api/objects.ts';
import { hasSecrets, poolOf } from '../rules/pools.ts';
import { ignoreBootstrapError } from '../util/errors.ts';
import { listed } from '../util/text.ts';
import { findNewerVersion, newerPoolTexts, readPoolHistory } from './pool-history.ts';
import type { ReaderContext } from './reader.ts';

/**
 * Compares the Nodes that the cluster file does not list with their pools. It sends a request only for a pool with outdated workers.
 * @param pki undefined if the cluster directory is out of date: then all workers are unknown
 * @param nodes all Nodes of the cluster
 */
export async function observePools(
  directory: ClusterDirectory,
  pki: PoolPki | undefined,
  nodes: readonly Node[],
  api?: ObjectApi,
): Promise<UnlistedNodes> {
  const unlisted = unlistedIn(directory, nodes);
  const names = unlisted.flatMap((node) => poolOf(node) ?? []);
  const desired = new Map(pki && (await desiredPools(directory, pki, names)));

  // A worker also differs from the desired settings if this checkout is the older side, because a colleague's edit was not
  // pulled yet. Such a pool is taken out of `desired`, so that its workers count as unknown, and not as outdated.
  const newer = new Map<string, string>();
  for (const { name, outdated, desired: wanted } of judgeUnlisted(unlisted, desired).pools) {
    if (!api || !wanted || !outdated.length) continue;
    const history = (await readPoolHistory(api, name).catch(ignoreBootstrapError)) ?? [];
    const labels = outdated.map(({ object }) => object.metadata?.labels ?? {});
    const version = await findNewerVersion(directory, history, wanted, labels);
    if (!version) continue;

    newer.set(name, newerPoolTexts(name, version).join('; '));
    desired.delete(name);
  }

  const judged = judgeUnlisted(unlisted, desired);
  return { ...judged, pools: judged.pools.map((pool) => ({ ...pool, newer: newer.get(pool.name) })) };
}

function unlistedIn({ config }: ClusterDirectory, nodes: readonly Node[]): readonly Node[] {
  // the names of Node objects are in lower case
  const names = new Set(nodeNames(config.cluster).map((name) => name.toLowerCase()));
  return nodes.filter((node) => !names.has(nameOf(node)));
}

/**
 * Like `observePools`, for a user who has only a kubeconfig (`--kubeconfig`), and may lack the keys of the cluster directory.
 * @returns also what could not be compared
 */
export async function observePoolsAsReader(
  directory: ClusterDirectory,
  { api, view, outdated, readPoolPki }: ReaderContext,
): Promise<UnlistedNodes & { readonly unchecked: readonly string[] }> {
  const nodes = [...view.nodes.values()];
  const workers = unlistedIn(directory, nodes).filter(poolOf);
  const withSecrets = workers.some(hasSecrets);
  const pki = workers.length && !outdated ? await readPoolPki({ withSecrets }) : undefined;
  const observed = await observePools(directory, pki, nodes, api);

  // without the keys, a worker counts as current although its secrets were not compared, so the result mentions its pool
  const uncompared = observed.pools
    .filter((pool) => pool.desired?.values.secrets === undefined)
    .filter((pool) => pool.workers.some(({ object, state }) => hasSecrets(object) && state.kind === 'current'))
    .map(({ name }) => name);
  const text = `whether the registry logins and secret files of ${listed(uncompared)} are current: that needs the keys`;
  return { ...observed, unchecked: uncompared.length ? [text] : [] };
}
