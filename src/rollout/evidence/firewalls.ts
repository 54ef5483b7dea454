import type { ReadingApi } from '../../clients/api-client.ts';
import { ignoreProbeError } from '../../clients/probe-error.ts';
import type { Cluster, ClusterNode } from '../../config/cluster.ts';
import { listNodes } from '../../health/state/node-objects.ts';
import { hasStoppedReporting } from '../../health/state/through-api.ts';
import { nameOf } from '../../kubernetes/api/manifest.ts';
import { type Node, PATHS } from '../../kubernetes/api/objects.ts';
import { outermost } from '../../kubernetes/values/addresses.ts';
import { SOURCES_RECORD } from '../../render/machine/firewall.ts';
import { blockedByPools, type FirewallOptions, type Firewalls, isObjectOf } from '../../rules/firewalls.ts';
import { findRejections } from '../../rules/rules.ts';
import { MACHINES_AT_ONCE, mapConcurrent } from '../../util/concurrency.ts';
import { scaled } from '../../util/timeouts.ts';

/**
 * Reads through the API which sources the firewalls of the nodes admit, for `src/rules/firewalls.ts`. Each node records
 * them in a file, which its kubelet serves among the logs.
 */

/**
 * What the rules need to know about the firewalls of a running cluster.
 * @throws ProbeError if the API does not respond
 */
export async function observeFirewalls(
  api: ReadingApi,
  cluster: Cluster,
  options: FirewallOptions = {},
): Promise<Firewalls & FirewallOptions> {
  const read = (nodes: readonly Node[]) => readFirewalls(api, cluster, nodes);
  return { ...options, cluster, objects: await listNodes(api), hasStopped: hasStoppedReporting, read };
}

/**
 * Judges the user-data of a pool.
 * @returns `ofPools`: the firewalls of pools, which only new user-data can change
 * @throws ProbeError if the API does not respond
 */
export async function poolRejections(api: ReadingApi, cluster: Cluster, pool: ClusterNode) {
  const observed = await observeFirewalls(api, cluster);
  const poolFirewalls = { ...observed, ...(await observed.read(observed.objects)), pool };
  return { rejections: await findRejections('user-data', { poolFirewalls }), ofPools: blockedByPools(poolFirewalls) };
}

const SECONDS = 5;

/** Reads the record of each node. A node without one has no firewall that bootstrap has restricted. */
async function readFirewalls(api: ReadingApi, cluster: Cluster, objects: readonly Node[]) {
  // without `firewallSources`, rules can only be left from before its removal, so querying the control-plane nodes is enough
  const shouldQuery = (object: Node) =>
    cluster.networking.firewallSources !== undefined ||
    cluster.controlPlaneNodes.some(({ name }) => isObjectOf(object, name));

  const read = async (node: Node) => {
    const path = `${PATHS.nodes.named(nameOf(node))}/proxy/logs/${SOURCES_RECORD}`;
    // for any other type, the kubelet responds with 406
    const response = await api
      .request('GET', path, { accept: '*/*', seconds: scaled(SECONDS) })
      .catch(ignoreProbeError);
    const sources = response?.status === 200 ? outermost(response.text.split(/\s+/)) : [];
    return { node, sources, isUnknown: !response || response.status >= 500 };
  };
  const running = objects.filter((object) => shouldQuery(object) && !hasStoppedReporting(object));
  const all = await mapConcurrent(running, read, MACHINES_AT_ONCE);
  return { firewalls: all.filter(({ sources }) => sources.length), unknown: all.filter(({ isUnknown }) => isUnknown) };
}
