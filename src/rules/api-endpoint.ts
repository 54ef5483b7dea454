import { formatHostPort, type HostPort } from '../kubernetes/values/addresses.ts';
import { keptEndpoints, sameEndpoint } from '../pki/records/endpoints.ts';
import { PORTS } from '../render/layout.ts';
import { suggest } from '../util/advice.ts';
import { listed } from '../util/text.ts';
import { isFor } from './reachable.ts';
import type { AsyncRule, ProcessChange, Rejection, Rule } from './rejection.ts';
import { apiServerFlag, runsApiServer } from './releases.ts';
import type { HeldPlace, Running } from './running.ts';

/**
 * Rules that keep the API reachable for its clients: at the same names, virtual IP address and port, and through the local load
 * balancers. `now` and `wanted` are a node's current and desired settings. `held` is the virtual IP address and port that its
 * kube-vip or keepalived provides.
 */

/**
 * The endpoint and all previous endpoints stay in the kube-apiserver certificate until they are explicitly removed. An older
 * revision or an old copy of the cluster directory may lack some of them.
 */
export const endpoints = ({ controlPlane }: Pick<ProcessChange, 'controlPlane'>): readonly Rejection[] =>
  controlPlane.flatMap(({ node, now, wanted }) => {
    const known = now.reachable.endpoints;
    if (!known) return [];

    const former = wanted.reachable.endpoints?.former ?? [];
    // the user has removed this previous endpoint on purpose
    const isDropped = (place: HostPort) =>
      former.some((each) => each.dropped !== undefined && sameEndpoint(each, place));
    const losesName = ({ host }: HostPort) => isFor(now.reachable.names, host) && !isFor(wanted.reachable.names, host);
    const lost = [known.current, ...keptEndpoints(known)].filter((place) => losesName(place) && !isDropped(place));
    if (!lost.length) return [];

    const places = lost.map(formatHostPort).join(' and ');
    const message = `${node}: clients connect to the API at ${places}, and its certificate would no longer be valid for that`;
    const hint = `set the new endpoint in the cluster file, and run ${suggest('bootstrap apply')}: it keeps all names that are in use`;
    return [{ field: 'spec.controlPlaneEndpoint', message, hint }];
  });

/**
 * Rejects a change that releases the virtual IP address or its port, because clients keep using them.
 * With keepalived, HAProxy listens on that address at its own port. With kube-vip, kube-apiserver itself responds there, because
 * it listens on all addresses of its machine; it still does after a switch to keepalived.
 */
export const heldAddress: Rule<ProcessChange> = ({ controlPlane, unseen, readyApis }) => {
  const addressOf = (running: Running) => apiServerFlag(running, 'advertise-address');
  const hasMoved = controlPlane.every(({ now, wanted }) => addressOf(now) !== addressOf(wanted));
  // all nodes have moved to another network and the API is down, so the old virtual IP is of no use to any client
  if (hasMoved && !readyApis.size && !unseen.length) return [];

  const changing = controlPlane.find(({ now, wanted }) => now.held && !isHeldAsBefore(now.held, wanted.held));
  const current = changing?.now.held;
  const next = changing?.wanted.held;
  if (!current) return [];

  const field = 'spec.loadBalancer';
  const place = formatHostPort(current);
  // the user has removed the load balancer manually from one node, as the hint of the error recommends
  const isReleased = controlPlane.some(({ now: { held } }) => !held || !sameEndpoint(held, current));
  if (!keepsResponding(current, next) && !isReleased) {
    const then = next === undefined ? 'nothing would respond there' : `it would use ${formatHostPort(next)}`;
    return [
      { field, message: `clients connect to the API at ${place}, which ${current.by} provides; afterwards ${then}` },
    ];
  }

  // a switch between kube-vip and keepalived must reach all nodes, or both would claim the address
  if (current.by === next?.by || !unseen.length) return [];
  const message = `${unseen.join(', ')} cannot be checked, and would return with ${current.by}, which takes ${place} from the other nodes`;
  const hint =
    'wait until it is reachable. If it is permanently lost, remove it from the cluster file, and wipe its disk before it is connected to the network again';
  return [{ field, message, hint }];
};

function keepsResponding(now: HeldPlace, next: HeldPlace | undefined): boolean {
  if (!next) return false;
  return sameEndpoint(now, next) || (now.by === 'kube-vip' && now.host === next.host);
}

const isHeldAsBefore = (now: HeldPlace, next: HeldPlace | undefined): boolean =>
  now.by === next?.by && keepsResponding(now, next);

/** Clients connect through a load balancer with its own list of backends: at least one kube-apiserver must keep its port. */
export const apiPort: AsyncRule<ProcessChange> = async ({ controlPlane, running, endpointAnswers }) => {
  const moved = controlPlane.filter(({ now, wanted }) => runsApiServer(now) && portOf(now) !== portOf(wanted));
  const staying = [...running].filter(([name, now]) => runsApiServer(now) && !moved.some(({ node }) => node === name));
  if (!moved.length || staying.length) return [];
  // if the endpoint does not respond anyway, there is nothing to lose, and this change may fix it
  if (endpointAnswers && !(await endpointAnswers())) return [];

  const ports = moved.map(({ node, now, wanted }) => `${node} from port ${portOf(now)} to ${portOf(wanted)}`);
  const message = `all API servers would change their port together (${ports.join(', ')}), and controlPlaneEndpoint would no longer lead to them`;
  return [{ field: 'spec.apiServer.bindPort', message }];
};

const portOf = (running: Running): string => apiServerFlag(running, 'secure-port') ?? String(PORTS.apiServer);

/** The nodes of a cluster whose kube-proxy is going to connect to the API through an HAProxy on its own machine. */
export interface Balancers {
  readonly nodes: readonly string[];
  /** The names of the mirror pods of HAProxy and keepalived. */
  readonly pods: readonly string[];
  /** The nodes that get their HAProxy in this run. */
  readonly served: readonly string[];
}

/** Every node must run its own HAProxy before kube-proxy is configured to use it. */
export function missingBalancers({ nodes, pods, served }: Balancers): readonly Rejection[] {
  const gettingBalancer = new Set(served.map((name) => name.toLowerCase()));
  const hasStaticPod = (pod: string, node: string) => pods.includes(`${pod}-${node}`);
  // with keepalived, HAProxy listens on a different port
  const hasOwn = (node: string) => hasStaticPod('haproxy', node) && !hasStaticPod('keepalived', node);
  const withoutBalancer = nodes.filter((node) => !gettingBalancer.has(node) && !hasOwn(node));
  if (!withoutBalancer.length) return [];

  const message = `${listed(withoutBalancer, 9)} would lose access to the API: kube-proxy would use an HAProxy on the same machine, which does not exist there`;
  const hint = `run ${suggest('bootstrap apply')} for all nodes together, without --node and --objects, while all are reachable; add missing nodes with ${suggest('bootstrap nodes add')}. Or keep the type`;
  return [{ field: 'spec.loadBalancer', message, hint }];
}
