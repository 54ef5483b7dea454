import { allNodes, type Cluster, type ClusterNode, isPoolPlaceholder } from '../config/cluster.ts';
import { nameOf } from '../kubernetes/api/manifest.ts';
import { type Node, nodeAddresses } from '../kubernetes/api/objects.ts';
import { isAddress, isCovered, sameAddress } from '../kubernetes/values/addresses.ts';
import { SOURCES_FIELD, sourcesOf, stateSourcesHint } from '../render/machine/firewall.ts';
import { suggest } from '../util/advice.ts';
import { listed } from '../util/text.ts';
import { poolOf } from './pools.ts';
import type { Rejection } from './rejection.ts';

/** Rules for `spec.networking.firewallSources`: the firewalls of a running cluster and of its new machines must admit each other. */

/** A Node, with the sources that its firewall admits. */
interface Firewall {
  readonly node: Node;
  readonly sources: readonly string[];
}

export interface FirewallOptions {
  /** A node that gets a new machine, even if it keeps its address. */
  readonly replaced?: string;
  /** The nodes whose firewalls this command updates first. */
  readonly updated?: ReadonlySet<string>;
  /** This command closes ports of running nodes. */
  readonly closes?: boolean;
}

/** The Nodes of a running cluster, and a reader of their firewalls. */
export interface Firewalls {
  readonly cluster: Cluster;
  readonly objects: readonly Node[];
  readonly hasStopped: (node: Node) => boolean;
  /** `unknown`: the nodes that do not respond. */
  readonly read: (nodes: readonly Node[]) => Promise<Record<'firewalls' | 'unknown', readonly Firewall[]>>;
}

/** The addresses from which a Node connects to others: the first one of each IP family. */
export function registeredSources(node: Node): readonly string[] {
  const addresses = nodeAddresses(node, 'InternalIP').filter(isAddress);
  return [...Map.groupBy(addresses, (address) => address.includes(':')).values()].flatMap((same) => same.slice(0, 1));
}

/** Rejects nodes of the cluster file that would join at an address that a running firewall blocks. */
export async function blockedNodes(given: Firewalls & FirewallOptions): Promise<readonly Rejection[]> {
  const { cluster, objects } = given;
  const isRegistered = ({ name, addresses: [first] }: ClusterNode) =>
    objects.some(
      (object) =>
        isObjectOf(object, name) &&
        nodeAddresses(object, 'InternalIP', 'ExternalIP').some((each) => sameAddress(each, first)),
    );
  const joining = allNodes(cluster).filter(
    (node) => !isPoolPlaceholder(node) && (node.name === given.replaced || !isRegistered(node)),
  );
  if (!joining.length) return given.closes ? excludedNodes(given, objects) : [];

  const changing = [...joining.map(({ name }) => name), ...(given.updated ?? [])];
  const others = objects.filter((object) => !changing.some((name) => isObjectOf(object, name)));
  const { firewalls, unknown } = await given.read(others);
  // a replaced node whose new machine gets another address
  const moved = joining.find((node) => node.name === given.replaced && !isRegistered(node));
  return [
    ...(moved ? uncheckedMembers(cluster, unknown, moved) : []),
    ...excludedNodes(given, objects),
    ...joining.flatMap((node) => blockedBy(cluster, firewalls, node.name, sourcesOf(cluster, node))),
  ];
}

/** The firewalls that the workers of a pool must pass. These workers can get any address in their networks. */
export type PoolFirewalls = Firewalls & { readonly pool: ClusterNode; readonly firewalls: readonly Firewall[] };

/** Rejects a pool that the firewalls of listed nodes would block, or whose firewalls would block these nodes. */
export function blockedPool(given: PoolFirewalls): readonly Rejection[] {
  const { cluster, objects, pool } = given;
  const firewalls = given.firewalls.filter(({ node }) => !poolOf(node));
  const listedNodes = objects.filter((object) => !poolOf(object));
  const networks = networksOf(given);
  const who = `the pool ${pool.name}`;
  return [
    ...excludedNodes(given, listedNodes),
    ...(networks.length ? blockedBy(cluster, firewalls, who, networks) : withoutCommonNetwork(cluster, firewalls, who)),
  ];
}

/** The firewalls of pools that would block this pool. The pool is not rejected, because only new user-data can change them. */
export function blockedByPools(given: PoolFirewalls): readonly Rejection[] {
  const firewalls = given.firewalls.filter(({ node }) => poolOf(node));
  return blockedBy(given.cluster, firewalls, `the pool ${given.pool.name}`, networksOf(given));
}

/** The networks in which the workers of the pool can get their addresses; empty if they are unknown. */
function networksOf({ cluster, pool }: PoolFirewalls): readonly string[] {
  const { firewallSources: configured } = cluster.networking;
  return pool.nodeSubnets.length || typeof configured !== 'object' ? pool.nodeSubnets : configured;
}

/** Whether this is the Node of the node with that name in the cluster file. */
export const isObjectOf = (object: Node, name: string): boolean => nameOf(object) === name.toLowerCase();

const namesOf = (firewalls: readonly Firewall[]): string => listed(firewalls.map(({ node }) => nameOf(node)));

function blockedBy(
  cluster: Cluster,
  firewalls: readonly Firewall[],
  who: string,
  newSources: readonly string[],
): readonly Rejection[] {
  const blocks = ({ sources }: Firewall, source: string) => !isCovered(source, sources);
  const blocking = firewalls.filter((firewall) => newSources.some((source) => blocks(firewall, source)));
  const [first] = blocking;
  if (!first) return [];

  const blocked = newSources.filter((source) => blocking.some((firewall) => blocks(firewall, source)));
  const message = `the firewall of ${namesOf(blocking)} would block ${who} at ${listed(blocked)}; ${nameOf(first.node)} admits only ${listed(first.sources, 9)}`;
  return [
    { field: SOURCES_FIELD, message, hint: `use addresses in these networks. Or ${openingAdvice(cluster, blocking)}` },
  ];
}

/** The removal of an etcd member cannot be undone, so its peers must be known to admit the new address. */
function uncheckedMembers(cluster: Cluster, unknown: readonly Firewall[], moved: ClusterNode): readonly Rejection[] {
  const members = unknown.filter(({ node }) => cluster.controlPlaneNodes.some(({ name }) => isObjectOf(node, name)));
  if (!members.length || !cluster.networking.firewallSources) return [];

  const message = `the kubelet of ${namesOf(members)} does not report whether a firewall blocks ${moved.name} at its new address`;
  return [{ field: SOURCES_FIELD, message, hint: 'run the command again, or keep the address' }];
}

/** Workers without known networks can only be in one that all firewalls admit. */
function withoutCommonNetwork(cluster: Cluster, firewalls: readonly Firewall[], who: string): readonly Rejection[] {
  const networks = firewalls.flatMap(({ sources }) => sources).filter((source) => !isAddress(source));
  const isCommon = (network: string) => firewalls.every(({ sources }) => isCovered(network, sources));
  if (!firewalls.length || networks.some(isCommon)) return [];

  const message = `the firewalls of ${namesOf(firewalls)} admit no common network, so one of them would block each worker of ${who}`;
  return [{ field: SOURCES_FIELD, message, hint: openingAdvice(cluster, firewalls) }];
}

function openingAdvice(cluster: Cluster, firewalls: readonly Firewall[]): string {
  const steps: string[] = [];
  if (!Array.isArray(cluster.networking.firewallSources)) steps.push(stateSourcesHint(cluster));
  if (firewalls.some(({ node }) => !poolOf(node)))
    steps.push(
      `update these firewalls before you add the node: run ${suggest('bootstrap apply')}, or without SSH replace these machines at their addresses`,
    );
  for (const pool of new Set(firewalls.flatMap(({ node }) => poolOf(node) ?? [])))
    steps.push(
      `replace the workers of ${pool} with new user-data: ${suggest(`bootstrap nodes replace --group ${pool}`)}`,
    );
  return steps.join('; then ');
}

/** Rejects a list of sources that excludes running Nodes. Those in the cluster file are skipped, because its validation covers them. */
function excludedNodes({ cluster, hasStopped }: Firewalls, objects: readonly Node[]): readonly Rejection[] {
  const { firewallSources: configured } = cluster.networking;
  if (typeof configured !== 'object') return [];

  const excluded = objects
    .filter((object) => !hasStopped(object) && !allNodes(cluster).some(({ name }) => isObjectOf(object, name)))
    .flatMap((object) =>
      registeredSources(object)
        .filter((address) => !isCovered(address, configured))
        .map((address) => `${nameOf(object)} (${address})`),
    );
  if (!excluded.length) return [];

  const message = `it does not contain ${listed(excluded)}, so firewalls would block these running nodes`;
  return [{ field: SOURCES_FIELD, message, hint: 'add their network, and keep it until they are removed or replaced' }];
}
