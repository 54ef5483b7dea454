/**
 * The findings of `status` about an etcd that bootstrap does not manage. It has no client for that etcd, so it relies on the connections
 * of the nodes and on the health of the API servers.
 */

import { formatHostPort } from '../../../kubernetes/values/addresses.ts';
import { placesIn } from '../../../render/machine/node-ports.ts';
import { type Finding, finding } from '../../causes/table.ts';
import type { NodeState } from '../../state/node-state.ts';
import type { ClusterObservation } from './observe.ts';
import { failsWith } from './ports.ts';
import type { CertificateStatus } from './status.ts';

/** Endpoints of an external etcd that are blocked or do not respond, and API servers that cannot use it. */
export function externalEtcdFindings(
  { etcd, nodes }: ClusterObservation,
  certificates: readonly CertificateStatus[],
): readonly Finding[] {
  if (etcd.kind !== 'external') return [];
  const urls = etcd.endpoints.map(({ url }) => url);
  const blocked = nodes.flatMap((node) => blockedFinding(node, urls));
  // a node that reaches no endpoint already has its finding in `blocked`
  const connected = nodes.filter((node) => node.health['kube-apiserver'] && !urls.every((url) => isBlocked(node, url)));
  if (!connected.length) return blocked;

  const closed = urls.filter((url) => connected.every((node) => isBlocked(node, url)));
  const silent = etcd.endpoints.filter(({ url, isSilent }) => isSilent && !closed.includes(url)).map(({ url }) => url);
  // An expired certificate has its own finding, which already explains why API servers cannot use etcd.
  const isExpired = certificates.some(({ externalRenewal, state }) => externalRenewal && state === 'expired');
  const failing = isExpired ? [] : connected.filter(lacksEtcd);
  const isApiReady = connected.some(({ health }) => health['kube-apiserver']?.ok);
  // Without etcd, the API servers soon crash and report nothing. So the outage is also inferred if half of the endpoints are down.
  const lacksQuorum = 2 * (closed.length + silent.length) >= urls.length;

  const outage = { endpoints: urls, silent, isUnusable: true };
  if (!isApiReady && (failing.length || lacksQuorum))
    return [...blocked, finding('error', 'external-etcd-fails', outage)];
  if (failing.length)
    return [...blocked, ...failing.map(({ node }) => finding('error', 'external-etcd-fails', outage, { node }))];
  if (silent.length) return [...blocked, finding('warning', 'external-etcd-fails', { ...outage, isUnusable: false })];
  return blocked;
}

function blockedFinding(node: NodeState, urls: readonly string[]): readonly Finding[] {
  const failed = urls.filter((url) => isBlocked(node, url));
  if (!failed.length) return [];
  const evidence = { endpoints: placesIn(failed).map(formatHostPort), isAll: failed.length === urls.length };
  return [finding('warning', 'external-etcd', evidence, { node: node.node })];
}

function isBlocked(node: NodeState, url: string): boolean {
  return placesIn([url]).some((place) => failsWith(node, 'silent', place) || failsWith(node, 'refused', place));
}

function lacksEtcd({ health }: NodeState): boolean {
  return health['kube-apiserver']?.failing.some((check) => check === 'etcd' || check === 'etcd-readiness') ?? false;
}
