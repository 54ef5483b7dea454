/** The findings of `status` about what flannel sets up on a node: its devices, files and routes. */

import { nameOf } from '../../../kubernetes/api/manifest.ts';
import type { Node } from '../../../kubernetes/api/objects.ts';
import { contains, familyOf, parseCidr } from '../../../kubernetes/values/addresses.ts';
import type { Records } from '../../../machines/node-script.ts';
import { oneLine } from '../../../util/text.ts';
import { type Finding, finding } from '../../causes/table.ts';
import type { ReachedNode } from '../../state/node-state.ts';
import type { ClusterObservation } from './observe.ts';

/** Milliseconds after which a ready flannel has written its files and annotated its Node. */
export const SETUP_MS = 10_000;

/** The addresses of a machine, without prefix length; empty if they are unknown. */
export const addressesOf = (machine: Records) =>
  (machine.get('address') ?? []).map(([device = '', cidr = '']) => ({
    device: oneLine(device, 20),
    address: oneLine(cidr.replace(/\/.*/, ''), 60),
  }));

const FLANNEL_DEVICE = /^(cni0|flannel(-v6)?\.1)$/;

/** Finds a network device of flannel whose addresses are all outside the current pod range of its Node. */
export function outdatedRange(machine: Records, { spec }: Node) {
  for (const range of spec?.podCIDRs ?? []) {
    const cidr = parseCidr(range);
    if ('error' in cidr) continue;

    const assigned = addressesOf(machine).filter(
      ({ device, address }) => FLANNEL_DEVICE.test(device) && familyOf(address) === cidr.family,
    );
    const hasAddressInRange = (name: string) =>
      assigned.some(({ device, address }) => device === name && contains(cidr, address));
    const old = assigned.find(({ device }) => !hasAddressInRange(device));
    if (old) return { ...old, range: oneLine(range) };
  }
  return undefined;
}

/** flannel sets a node up only when its pod starts. It does not notice if that is undone, or if the Node is created again. */
export function flannelFindings(
  { node, machine, object, contact }: ReachedNode,
  { cluster, flannel, podNetwork }: ClusterObservation,
): readonly Finding[] {
  if (cluster?.networking.plugin !== 'flannel' || !object || object === 'missing') return [];

  const old = outdatedRange(machine, object);
  if (old) return [finding('error', 'pod-range-changed', old)];

  const readySince = flannel?.get(node.toLowerCase());
  if (readySince === undefined || contact.facts.clock - readySince < SETUP_MS) return [];
  const missing = missingSetup(machine, object);
  if (missing !== undefined) return [finding('error', 'flannel-incomplete', { missing: oneLine(missing) })];

  // Routes are only expected to peers whose flannel has finished its setup. If it is not ready, NaN makes this false.
  const isSettled = (peer: Node) => contact.facts.clock - (flannel?.get(nameOf(peer)) ?? Number.NaN) > SETUP_MS;
  const peers = (podNetwork?.objects ?? []).filter((peer) => nameOf(peer) !== nameOf(object) && isSettled(peer));
  return machine.has('route') && backendOf(object) === 'vxlan' ? routeFindings(machine, object, peers) : [];
}

/** The file or annotation that flannel should have created. */
function missingSetup(machine: Records, object: Node): string | undefined {
  const missingFiles = machine.get('no-flannel-file')?.[0];
  if (missingFiles) return missingFiles[0];
  return backendOf(object) ? undefined : 'the annotation of its Node';
}

const backendOf = ({ metadata }: Node) => metadata?.annotations?.['flannel.alpha.coreos.com/backend-type'];

/** Checks the routes from this node to the pods of its peers, and to its own pods. */
function routeFindings(machine: Records, object: Node, peers: readonly Node[]): readonly Finding[] {
  const routes = new Set(machine.get('route')?.map(([range]) => range));
  const stateOf = (device: string) => {
    const [, isUp] = machine.get('device')?.find(([name]) => name === device) ?? [];
    if (isUp === undefined) return 'missing';
    return isUp === '1' ? 'up' : 'down';
  };

  const unrouted = (nodes: readonly Node[]) =>
    nodes
      .flatMap(({ spec }) => spec?.podCIDRs ?? [])
      .filter((range) => !routes.has(range))
      .map((range) => oneLine(range));

  const found: Finding[] = [];
  const ranges = unrouted(peers.filter(backendOf));
  const device = ranges[0]?.includes(':') ? 'flannel-v6.1' : 'flannel.1';
  if (ranges.length) found.push(finding('error', 'routes-missing', { device, state: stateOf(device), ranges }));

  const [ownRange] = unrouted([object]);
  if (ownRange) found.push(finding('error', 'bridge-broken', { state: stateOf('cni0'), range: ownRange }));
  return found;
}
