/** Finds ports between nodes that a firewall blocks, and the node that is most likely responsible. */

import { allNodes, type Cluster } from '../../../config/cluster.ts';
import type { HostPort } from '../../../kubernetes/values/addresses.ts';
import { portsOf } from '../../../render/machine/node-ports.ts';
import { groupByKey } from '../../../util/text.ts';
import type { PortUser } from '../../causes/machines.ts';
import { type Finding, finding } from '../../causes/table.ts';
import { isReached, type NodeState } from '../../state/node-state.ts';
import type { ClusterObservation } from './observe.ts';

/** A connection between two nodes that does not work. */
interface Blocked {
  readonly from: string;
  readonly to: string;
  readonly user: PortUser;
  readonly port: number;
}

/** Whether the connection from this node to a port has timed out (`silent`), or was refused. */
export const failsWith = ({ machine }: NodeState, failure: 'silent' | 'refused', { host, port }: HostPort): boolean =>
  machine.get(failure)?.some((fields) => fields[0] === host && fields[1] === String(port)) === true;

/** Reports the connections between nodes that fail. They are the same ones that `preflight` tests. */
export function portFindings(observed: ClusterObservation): readonly Finding[] {
  const { cluster, nodes } = observed;
  const suspects = nodes.filter(({ machine }) => machine.has('silent') || machine.has('refused'));
  if (!cluster || !suspects.length) return [];

  const blocked = targetsOf(cluster, observed).flatMap(({ place, responds, ...target }) =>
    suspects
      // A refused connection only points to a firewall if the process is known to listen on that port.
      .filter((node) => failsWith(node, 'silent', place) || (responds && failsWith(node, 'refused', place)))
      .map(({ node }): Blocked => ({ ...target, from: node, port: place.port })),
  );
  const byUser = groupByKey(blocked.map((each) => [each.user, each]));
  return [...byUser.values()].flatMap(byCulprit);
}

/** The ports of the nodes that were checked, and whether their process has responded on the node itself. */
function targetsOf(cluster: Cluster, { nodes, etcd }: ClusterObservation) {
  const members = etcd.kind === 'seen' ? etcd.view.members : [];
  return allNodes(cluster).flatMap((node) => {
    const seen = nodes.find((each) => each.node === node.name);
    // while a revision is installed, the processes of the node may be restarting
    if (!seen || !isReached(seen) || seen.contact.facts.transaction) return [];

    const { apiServer, etcdClient, etcdPeer, kubelet } = portsOf(cluster, node);
    const hasMember = members.some(({ endpointNode, version }) => endpointNode === node.name && version !== undefined);
    const isApiReady = seen.health['kube-apiserver']?.ok === true;
    const all = [
      { user: 'etcd-peer', process: 'etcd', places: etcdPeer, responds: hasMember },
      { user: 'etcd-client', process: 'etcd', places: etcdClient, responds: false },
      { user: 'kube-apiserver', process: 'kube-apiserver', places: apiServer, responds: isApiReady },
      { user: 'kubelet', process: 'kubelet', places: [kubelet], responds: false },
    ] as const;

    // the connection queue of a frozen process fills up, which looks like a blocked port
    return all
      .filter(({ process }) => !seen.containers.frozen.has(process))
      .flatMap(({ user, places, responds }) => places.map((place) => ({ to: node.name, user, place, responds })));
  });
}

/** Blames the node that takes part in most of the connections, then the next one for the rest. */
function byCulprit(blocked: readonly Blocked[]): readonly Finding[] {
  const ofNode = groupByKey(blocked.flatMap((each) => [[each.to, each] as const, [each.from, each] as const]));
  const mostFirst = [...ofNode].toSorted(([, a], [, b]) => b.length - a.length);
  const [node, ofCulprit = []] = mostFirst[0] ?? [];
  const [first] = ofCulprit;
  if (!first) return [];

  const from = ofCulprit.filter(({ to }) => to === node).map((each) => each.from);
  const to = ofCulprit.filter((each) => each.from === node).map((each) => each.to);
  const evidence = { user: first.user, port: first.port, from, to };
  return [
    finding('warning', 'port-blocked', evidence, { node }),
    ...byCulprit(blocked.filter((each) => !ofCulprit.includes(each))),
  ];
}
