import { poolOf } from '../../changes/pools.ts';
import type { Rejection } from '../../changes/rejection.ts';
import type { ReadingApi } from '../../clients/api-client.ts';
import { ignoreProbeError } from '../../clients/probe-error.ts';
import { allNodes, type Cluster, type ClusterNode, isPoolPlaceholder } from '../../config/cluster.ts';
import { listNodes } from '../../health/state/node-objects.ts';
import { hasStoppedReporting } from '../../health/state/through-api.ts';
import { nameOf } from '../../kubernetes/api/manifest.ts';
import { type Node, nodeAddresses, PATHS } from '../../kubernetes/api/objects.ts';
import { isAddress, isCovered, outermost, sameAddress } from '../../kubernetes/values/addresses.ts';
import { SOURCES_FIELD, SOURCES_RECORD, sourcesOf, stateSourcesHint } from '../../render/machine/firewall.ts';
import { MACHINES_AT_ONCE, mapConcurrent } from '../../util/concurrency.ts';
import { listed } from '../../util/text.ts';
import { scaled } from '../../util/timeouts.ts';

/** Whether the firewalls of a running cluster and those of its new machines admit each other. */

/** A Node, with the sources that its firewall admits. */
interface Firewall {
  readonly node: Node;
  readonly sources: readonly string[];
}

interface Options {
  /** A node that gets a new machine, even if it keeps its address. */
  readonly replaced?: string;
  /** The nodes whose firewalls this command updates first. */
  readonly updated?: ReadonlySet<string>;
  /** This command closes ports of running nodes. */
  readonly closes?: boolean;
}

/** The addresses from which a Node connects to others: the first one of each IP family. */
export function registeredSources(node: Node): readonly string[] {
  const addresses = nodeAddresses(node, 'InternalIP').filter(isAddress);
  return [...Map.groupBy(addresses, (address) => address.includes(':')).values()].flatMap((same) => same.slice(0, 1));
}

/**
 * Rejects listed nodes that would join at an address that a running firewall blocks.
 * @throws ProbeError if the API does not respond
 */
export async function firewallRejections(
  api: ReadingApi,
  cluster: Cluster,
  options: Options = {},
): Promise<readonly Rejection[]> {
  const objects = await listNodes(api);
  const isRegistered = ({ name, addresses: [first] }: ClusterNode) =>
    objects.some(
      (object) =>
        isObjectOf(object, name) &&
        nodeAddresses(object, 'InternalIP', 'ExternalIP').some((each) => sameAddress(each, first)),
    );
  const joining = allNodes(cluster).filter(
    (node) => !isPoolPlaceholder(node) && (node.name === options.replaced || !isRegistered(node)),
  );
  if (!joining.length) return options.closes ? excludedNodes(cluster, objects) : [];

  const changing = [...joining.map(({ name }) => name), ...(options.updated ?? [])];
  const others = objects.filter((object) => !changing.some((name) => isObjectOf(object, name)));
  const { firewalls, unknown } = await readFirewalls(api, cluster, others);
  const moved = joining.find((node) => node.name === options.replaced && !isRegistered(node));
  return [
    ...(moved ? uncheckedMembers(cluster, unknown, moved) : []),
    ...excludedNodes(cluster, objects),
    ...joining.flatMap((node) => blockedBy(cluster, firewalls, node.name, sourcesOf(cluster, node))),
  ];
}

/**
 * The same for the workers of a pool, which can get any address in their networks.
 * @returns `ofPools`: the firewalls of pools, which only new user-data can change
 * @throws ProbeError if the API does not respond
 */
export async function poolRejections(api: ReadingApi, cluster: Cluster, pool: ClusterNode) {
  const objects = await listNodes(api);
  const { firewalls: all } = await readFirewalls(api, cluster, objects);
  const { listed: firewalls = [], pool: ofPools = [] } = Object.groupBy(all, ({ node }) =>
    poolOf(node) ? 'pool' : 'listed',
  );

  const { firewallSources: stated } = cluster.networking;
  const networks = pool.nodeSubnets.length || typeof stated !== 'object' ? pool.nodeSubnets : stated;
  const who = `the pool ${pool.name}`;
  const outside = excludedNodes(
    cluster,
    objects.filter((object) => !poolOf(object)),
  );
  return {
    rejections: [
      ...outside,
      ...(networks.length
        ? blockedBy(cluster, firewalls, who, networks)
        : withoutCommonNetwork(cluster, firewalls, who)),
    ],
    ofPools: blockedBy(cluster, ofPools, who, networks),
  };
}

const isObjectOf = (object: Node, name: string): boolean => nameOf(object) === name.toLowerCase();

const SECONDS = 5;

/** Nodes without a record have no firewall that we have restricted. */
async function readFirewalls(api: ReadingApi, cluster: Cluster, objects: readonly Node[]) {
  // without the field, only its removal can have left rules, and the control plane shows that
  const isAsked = (object: Node) =>
    cluster.networking.firewallSources !== undefined ||
    cluster.controlPlaneNodes.some(({ name }) => isObjectOf(object, name));

  const read = async (node: Node) => {
    const path = `${PATHS.nodes.named(nameOf(node))}/proxy/logs/${SOURCES_RECORD}`;
    // for any other type, the kubelet responds with 406
    const answer = await api.request('GET', path, { accept: '*/*', seconds: scaled(SECONDS) }).catch(ignoreProbeError);
    const sources = answer?.status === 200 ? outermost(answer.text.split(/\s+/)) : [];
    return { node, sources, isUnknown: !answer || answer.status >= 500 };
  };
  const running = objects.filter((object) => isAsked(object) && !hasStoppedReporting(object));
  const all = await mapConcurrent(running, read, MACHINES_AT_ONCE);
  return { firewalls: all.filter(({ sources }) => sources.length), unknown: all.filter(({ isUnknown }) => isUnknown) };
}

const namesOf = (firewalls: readonly Firewall[]): string => listed(firewalls.map(({ node }) => nameOf(node)));

function blockedBy(
  cluster: Cluster,
  firewalls: readonly Firewall[],
  who: string,
  wanted: readonly string[],
): readonly Rejection[] {
  const blocks = ({ sources }: Firewall, source: string) => !isCovered(source, sources);
  const blocking = firewalls.filter((firewall) => wanted.some((source) => blocks(firewall, source)));
  const [first] = blocking;
  if (!first) return [];

  const blocked = wanted.filter((source) => blocking.some((firewall) => blocks(firewall, source)));
  const what = `the firewall of ${namesOf(blocking)} would block ${who} at ${listed(blocked)}; ${nameOf(first.node)} admits only ${listed(first.sources, 9)}`;
  return [
    { field: SOURCES_FIELD, what, way: `use addresses in these networks. Or ${openingAdvice(cluster, blocking)}` },
  ];
}

/** The removal of an etcd member cannot be undone, so its peers must be known to admit the new address. */
function uncheckedMembers(cluster: Cluster, unknown: readonly Firewall[], moved: ClusterNode): readonly Rejection[] {
  const members = unknown.filter(({ node }) => cluster.controlPlaneNodes.some(({ name }) => isObjectOf(node, name)));
  if (!members.length || !cluster.networking.firewallSources) return [];

  const what = `the kubelet of ${namesOf(members)} does not report whether a firewall blocks ${moved.name} at its new address`;
  return [{ field: SOURCES_FIELD, what, way: 'run the command again, or keep the address' }];
}

/** Workers without known networks can only be in one that all firewalls admit. */
function withoutCommonNetwork(cluster: Cluster, firewalls: readonly Firewall[], who: string): readonly Rejection[] {
  const networks = firewalls.flatMap(({ sources }) => sources).filter((source) => !isAddress(source));
  const isCommon = (network: string) => firewalls.every(({ sources }) => isCovered(network, sources));
  if (!firewalls.length || networks.some(isCommon)) return [];

  const what = `the firewalls of ${namesOf(firewalls)} admit no common network, so one of them would block each worker of ${who}`;
  return [{ field: SOURCES_FIELD, what, way: openingAdvice(cluster, firewalls) }];
}

function openingAdvice(cluster: Cluster, firewalls: readonly Firewall[]): string {
  const steps: string[] = [];
  if (!Array.isArray(cluster.networking.firewallSources)) steps.push(stateSourcesHint(cluster));
  if (firewalls.some(({ node }) => !poolOf(node)))
    steps.push(
      'update these firewalls before you add the node: run `bootstrap apply`, or without SSH replace these machines at their addresses',
    );
  for (const pool of new Set(firewalls.flatMap(({ node }) => poolOf(node) ?? [])))
    steps.push(`replace the workers of ${pool} with new user-data: \`bootstrap nodes replace --group ${pool}\``);
  return steps.join('; then ');
}

/** New rules would cut off the running Nodes outside the list. The checks of the cluster file cover its own nodes. */
function excludedNodes(cluster: Cluster, objects: readonly Node[]): readonly Rejection[] {
  const { firewallSources: stated } = cluster.networking;
  if (typeof stated !== 'object') return [];

  const excluded = objects
    .filter((object) => !hasStoppedReporting(object) && !allNodes(cluster).some(({ name }) => isObjectOf(object, name)))
    .flatMap((object) =>
      registeredSources(object)
        .filter((address) => !isCovered(address, stated))
        .map((address) => `${nameOf(object)} (${address})`),
    );
  if (!excluded.length) return [];

  const what = `it does not contain ${listed(excluded)}, so firewalls would block these running nodes`;
  return [{ field: SOURCES_FIELD, what, way: 'add their network, and keep it until they are removed or replaced' }];
}
