/** Reports the previous API endpoints of a cluster, and the clients that still use them (`clients.ts`). */

import { CUT_OFF } from '../../clients/kubelet-client.ts';
import { formatHostPort, type HostPort, parseEndpoint } from '../../kubernetes/values/addresses.ts';
import {
  type Endpoints,
  keptEndpoints,
  mergeEndpoints,
  sameEndpoint,
  withFormer,
  withoutFormer,
} from '../../pki/records/endpoints.ts';
import { isFor, namesOf, type Reachable } from '../../rules/reachable.ts';
import { suggest } from '../../util/advice.ts';
import { BootstrapError } from '../../util/errors.ts';
import type { Json } from '../../util/json.ts';
import { ENDPOINT_ANNOTATION, KUBE_PROXY, type ObservedClients, type ObservedWorker } from './clients.ts';

/** Old API endpoints and their clients. Endpoints are `host:port`. */
export interface EndpointReport {
  readonly current: string;
  readonly former: readonly FormerUse[];
  /** Workers whose endpoint is unknown; each may use any of them. */
  readonly unknownWorkers: readonly { readonly node: string; readonly why: string }[];
  /** Number of workers that were not checked because there are too many. */
  readonly skippedWorkers: number;
  /** No API server responds, so no clients are known. */
  readonly isApiDown: boolean;
  /** Names that will be removed from the certificates of these control-plane nodes; no known client uses them. */
  readonly gone: readonly { readonly name: string; readonly controlPlane: readonly string[] }[];
  /** Workers whose kubelet cannot connect to the API. */
  readonly lost: readonly string[];
  /** Workers whose endpoint is missing in the certificate of an API server: they lose access when their kubelet restarts. */
  readonly cutOff: readonly {
    readonly node: string;
    readonly endpoint: string;
    readonly controlPlane: readonly string[];
  }[];
}

/** An old endpoint and the clients that still use it. A type, not an interface, so that it can be printed as data. */
export type FormerUse = {
  readonly endpoint: string;
  /** When it was replaced, or found to be still in use; ISO 8601. */
  readonly until: string;
  readonly workers: readonly string[];
  /** API objects that contain it, or whose pods use it: `ConfigMap kube-public/cluster-info`. */
  readonly objects: readonly string[];
};

export interface EndpointsSeen {
  /** The reachable control-plane nodes, by name. `hosts` has the name and the addresses that lead only to that node. */
  readonly controlPlane: ReadonlyMap<string, Reachable & { readonly hosts: readonly string[] }>;
  /** Undefined if no API server responds. */
  readonly clients: ObservedClients | undefined;
}

/** Merges the endpoints recorded in the cluster directory and on the control-plane nodes. */
export function endpointsRecorded(known: Endpoints, controlPlane: EndpointsSeen['controlPlane'], now: Date): Endpoints {
  let merged = known;
  for (const { endpoints } of controlPlane.values()) {
    if (endpoints) merged = mergeEndpoints(merged, endpoints, now);
  }
  return merged;
}

/**
 * The recorded endpoints, plus each endpoint that is in use but would be missing in the desired certificates. Such an endpoint
 * is added as a former one, so that the certificates stay valid for it.
 * @param wanted the names for the certificate of each control-plane node
 * @param presumed endpoints that count as in use if the certificate of a node is valid for them
 */
export function endpointsFound(
  known: Endpoints,
  { controlPlane, clients }: EndpointsSeen,
  wanted: ReadonlyMap<string, readonly string[]>,
  now: Date,
  presumed: readonly HostPort[] = [],
): Endpoints {
  const used = [
    ...presumed.filter(({ host }) => [...controlPlane.values()].some(({ names }) => isFor(names, host))),
    ...(clients?.objects ?? []).map(({ server }) => server),
    ...(clients?.workers ?? []).flatMap(({ servers }) => servers),
  ];

  const wouldBeMissing = ({ host }: HostPort) =>
    nodesBehind(controlPlane, host).some((name) => !isFor(wanted.get(name) ?? [], host));
  return withFormer(endpointsRecorded(known, controlPlane, now), used.filter(wouldBeMissing), now);
}

/** The control-plane nodes that a host may lead to: the node with this name or address, or else all (a load balancer). */
function nodesBehind(controlPlane: EndpointsSeen['controlPlane'], host: string): readonly string[] {
  const owners = [...controlPlane].filter(([, { hosts }]) => isFor(namesOf(hosts), host));
  return (owners.length ? owners : [...controlPlane]).map(([name]) => name);
}

/** @param wanted the names for the certificate of each control-plane node; omit it if nothing will change */
export function endpointReport(
  known: Endpoints,
  { controlPlane, clients }: EndpointsSeen,
  wanted: ReadonlyMap<string, readonly string[]> = new Map(),
): EndpointReport {
  const { workers = [], objects = [], skippedWorkers = 0, isProxyLagging = false } = clients ?? {};
  const lagging = isProxyLagging ? [KUBE_PROXY] : [];
  const former = keptEndpoints(known).map((place) => {
    const isThis = (server: HostPort) => sameEndpoint(server, place);
    return {
      endpoint: formatHostPort(place),
      until: place.until,
      workers: workers.filter(({ servers }) => servers.some(isThis)).map(({ node }) => node),
      objects: [...objects.filter(({ server }) => isThis(server)).map(({ object }) => object), ...lagging],
    };
  });

  return {
    current: formatHostPort(known.current),
    former,
    unknownWorkers: workers.flatMap(({ node, servers, problem }) =>
      servers.length || problem === undefined ? [] : [{ node, why: problem }],
    ),
    skippedWorkers,
    isApiDown: !clients,
    gone: namesToRemove(controlPlane, wanted),
    lost: workers.filter(({ problem }) => problem === CUT_OFF).map(({ node }) => node),
    cutOff: workers.flatMap((worker) => uncertifiedEndpointsOf(worker, controlPlane)),
  };
}

/** The names in the current certificates that the desired ones lack. */
function namesToRemove(
  controlPlane: EndpointsSeen['controlPlane'],
  wanted: ReadonlyMap<string, readonly string[]>,
): EndpointReport['gone'] {
  const current = new Set([...controlPlane.values()].flatMap(({ names }) => names));
  return [...current].flatMap((name) => {
    const losing = [...controlPlane].filter(([node, { names }]) => {
      const next = wanted.get(node);
      return next && names.includes(name) && !isFor(next, name);
    });
    return losing.length ? [{ name, controlPlane: losing.map(([node]) => node) }] : [];
  });
}

/** The endpoints of a worker that lead to an API server whose certificate is not valid for them. */
function uncertifiedEndpointsOf(
  { node, servers }: ObservedWorker,
  controlPlane: EndpointsSeen['controlPlane'],
): EndpointReport['cutOff'] {
  return servers.flatMap((server) => {
    const lacking = nodesBehind(controlPlane, server.host).filter((name) => {
      const { names = [] } = controlPlane.get(name) ?? {};
      return names.length && !isFor(names, server.host);
    });
    return lacking.length ? [{ node, endpoint: formatHostPort(server), controlPlane: lacking }] : [];
  });
}

/** The report for `-o json`; its keys are stable. */
export function endpointData(report: EndpointReport | undefined): Json {
  if (!report) return null;
  const { current, former, unknownWorkers, skippedWorkers, isApiDown, gone } = report;
  return { current, former, unseen: unknownWorkers, complete: !isApiDown && !skippedWorkers, gone };
}

/**
 * Removes an old endpoint.
 * @param text `host` or `host:port`
 * @throws BootstrapError `usage` if it is not an old endpoint; `refused` with all clients that use it or may use it
 */
export function dropEndpoint(known: Endpoints, report: EndpointReport, text: string, now: Date): Endpoints {
  const place = parseEndpoint(text.toLowerCase(), 0);
  // The default port 0 means that the user gave none; then any port matches.
  const matchesText = (each: HostPort) =>
    !('error' in place) && sameEndpoint(each, { ...place, port: place.port || each.port });
  const toDrop = keptEndpoints(known).filter(matchesText);
  if (!toDrop.length) {
    const names = report.former.map(({ endpoint }) => endpoint);
    throw new BootstrapError('usage', `--drop-endpoint ${text}: is not an old endpoint of this cluster`, {
      hint: names.length ? `old endpoints: ${names.join(', ')}` : 'the certificates contain no old endpoints',
    });
  }

  const users = usersOf(report, new Set(toDrop.map(formatHostPort)));
  if (!users.length) return withoutFormer(known, toDrop, now);
  throw new BootstrapError('refused', [`${text} may still be in use:`, ...users].join('\n  '), {
    hint: `${suggest('bootstrap plan')} prints the commands that switch workers. If a node no longer exists, run \`kubectl delete node NODE\`. If a node cannot be checked but certainly uses a different endpoint, run \`kubectl annotate node NODE ${ENDPOINT_ANNOTATION}=${report.current}\``,
  });
}

function usersOf(
  { former, unknownWorkers, isApiDown }: EndpointReport,
  places: ReadonlySet<string>,
): readonly string[] {
  const uses = former.filter(({ endpoint }) => places.has(endpoint));
  return [
    ...(isApiDown ? ['no API server responds, so its clients are unknown'] : []),
    ...uses.flatMap(({ workers }) => workers.map((node) => `${node}: its kubelet uses it`)),
    ...[...new Set(uses.flatMap(({ objects }) => objects))].map((object) =>
      object === KUBE_PROXY ? `${object}: some of its pods have not restarted yet` : `${object}: refers clients to it`,
    ),
    ...unknownWorkers.map(({ node, why }) => `${node}: cannot be checked: ${why}`),
  ];
}
