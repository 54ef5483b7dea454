/** The findings of `status` about the control-plane endpoint: the address at which clients reach the API, often a virtual IP. */

import { type Cluster, hasKubeVip } from '../../../config/cluster.ts';
import { formatHostPort, sameAddress } from '../../../kubernetes/values/addresses.ts';
import { advertiseAddress, securePort } from '../../../render/view/common.ts';
import { groupByKey, oneLine } from '../../../util/text.ts';
import { type Finding, finding } from '../../causes/table.ts';
import type { EndpointProbe } from '../../endpoints/reach.ts';
import type { EndpointReport } from '../../endpoints/report.ts';
import { addressesOf } from './flannel.ts';
import type { ClusterObservation } from './observe.ts';

/**
 * Reports workers whose endpoint is missing in an API server's certificate (`cutOff`), and workers that have already lost the API
 * (`lost`). The former still work: a kubelet keeps its connections, and fails only after a restart.
 */
export function clientFindings({ cutOff, lost, current }: EndpointReport): readonly Finding[] {
  const byEndpoint = groupByKey(cutOff.map((each) => [each.endpoint, each]));
  const found = [...byEndpoint].map(([endpoint, all]) => {
    const controlPlane = [...new Set(all.flatMap((each) => each.controlPlane))];
    return finding('error', 'endpoint-name-missing', {
      endpoint: oneLine(endpoint),
      workers: all.map(({ node }) => node),
      controlPlane,
    });
  });

  if (lost.length) found.push(finding('error', 'workers-disconnected', { workers: lost, endpoint: current }));
  return found;
}

/** Whether all attempts of one machine to connect have failed. */
const isCutOff = ({ failed, tries }: EndpointProbe): boolean => failed.length === tries;

/** Whether no machine can connect to the endpoint. */
export const isEndpointDown = (endpointProbes: readonly EndpointProbe[] = []): boolean =>
  endpointProbes.length > 0 && endpointProbes.every(isCutOff);

const readyNodes = ({ nodes }: ClusterObservation): readonly string[] =>
  nodes.filter(({ health }) => health['kube-apiserver']?.ok).map(({ node }) => node);

/** The URL of a ready API server, if the endpoint does not work. */
export function directServer(observed: ClusterObservation): string | undefined {
  const node = observed.cluster?.controlPlaneNodes.find(({ name }) => readyNodes(observed).includes(name));
  if (!node || !isEndpointDown(observed.endpointProbes)) return undefined;
  return `https://${formatHostPort({ host: advertiseAddress(node), port: securePort(node) })}`;
}

/** The static pod that gives the virtual IP to one node; undefined if there is none. */
export function holderOf(cluster: Cluster): 'kube-vip' | 'keepalived' | undefined {
  if (cluster.loadBalancer.bgp) return undefined;
  if (hasKubeVip(cluster)) return 'kube-vip';
  return cluster.loadBalancer.type === 'haproxy-keepalived' ? 'keepalived' : undefined;
}

/**
 * Problems that clients have with the endpoint while API servers are ready. If only this machine cannot connect, that is not a
 * problem: it may only have SSH access.
 */
export function endpointFindings(observed: ClusterObservation): readonly Finding[] {
  const { endpointProbes = [] } = observed;
  const ready = readyNodes(observed);
  if (!ready.length || !endpointProbes.length) return [];

  const { holders, findings } = checkVirtualIp(observed);
  if (!isEndpointDown(endpointProbes))
    return [...findings, ...unreliableFindings(observed), ...cutOffFindings(observed)];

  const failed = endpointProbes.flatMap((probe) => probe.failed);
  return [
    ...findings,
    finding('error', 'endpoint-down', { ...failureOf(failed, observed), ready, holder: holders[0] }),
  ];
}

/** Some connections fail from machines that can connect. */
function unreliableFindings(observed: ClusterObservation): readonly Finding[] {
  const { endpointProbes = [], nodes } = observed;
  const connected = endpointProbes.filter((probe) => !isCutOff(probe));
  // if all API servers are ready and some connections work, timeouts only mean that they are slow
  const areAllReady = nodes.every(({ isWorker, health }) => isWorker || health['kube-apiserver']?.ok);
  const failed = connected
    .flatMap((probe) => probe.failed)
    .filter(({ problem }) => !areAllReady || problem !== 'timeout');
  if (!failed.length) return [];

  const tries = connected.reduce((sum, probe) => sum + probe.tries, 0);
  return [finding('error', 'endpoint-unreliable', { ...failureOf(failed, observed), failed: failed.length, tries })];
}

/** All connections fail from some nodes. */
function cutOffFindings(observed: ClusterObservation): readonly Finding[] {
  const { endpointProbes = [] } = observed;
  // `from` is undefined for the probe from this machine.
  const cutOff = endpointProbes.filter((probe) => isCutOff(probe) && probe.from !== undefined);
  const byResponse = groupByKey(cutOff.map((probe) => [failureOf(probe.failed, observed).hasResponded, probe]));

  return [...byResponse.values()].map((same) => {
    const failed = same.flatMap((probe) => probe.failed);
    const nodes = same.flatMap(({ from }) => from ?? []);
    return finding('warning', 'endpoint-partly', { ...failureOf(failed, observed), nodes });
  });
}

function failureOf(failed: EndpointProbe['failed'], observed: ClusterObservation) {
  // a single response shows that the network works
  const why = failed.find(({ hasResponded }) => hasResponded) ?? failed[0];
  return {
    endpoint: oneLine(observed.endpoint ?? ''),
    why: oneLine(why?.seen ?? ''),
    lacksName: why?.problem === 'wrong-name',
    hasResponded: why?.hasResponded === true,
    hasVirtualIp: Boolean(observed.cluster && holderOf(observed.cluster)),
  };
}

/** The nodes that have the virtual IP, and whether there are too few or too many. */
function checkVirtualIp({ cluster, nodes, members, endpointProbes, balancerError = '' }: ClusterObservation) {
  const holder = cluster && holderOf(cluster);
  const address = cluster?.endpoint?.host;
  const withKnownAddresses = nodes.filter(({ node, machine }) => members.includes(node) && machine.has('address'));
  if (!holder || address === undefined) return { holders: [], findings: [] };

  const holders = withKnownAddresses
    .filter(({ machine }) => addressesOf(machine).some((each) => sameAddress(each.address, address)))
    .map(({ node }) => node);
  const isMissing = !holders.length && withKnownAddresses.length === members.length && isEndpointDown(endpointProbes);

  const findings: Finding[] = [];
  if (isMissing) findings.push(finding('error', 'no-virtual-ip', { address, holder, why: balancerError }));
  if (holders.length > 1) findings.push(finding('warning', 'virtual-ip-twice', { address, holder, nodes: holders }));
  return { holders, findings };
}
