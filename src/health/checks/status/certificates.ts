/** The certificates that `status` lists, and its findings about them: expired, expiring, not reloaded, or from an untrusted CA. */

import type { Cluster } from '../../../config/cluster.ts';
import { daysLeft, lifeState, reportWindow } from '../../../pki/checks/life.ts';
import { CHAIN } from '../../../pki/trust/chain.ts';
import { type ClusterTrust, isRemoved } from '../../../pki/trust/retired.ts';
import { hasCertificate } from '../../../pki/x509/certificate.ts';
import { PKI } from '../../../render/layout.ts';
import { compareTexts, groupByKey, isoTime, oneLine } from '../../../util/text.ts';
import { type Finding, finding } from '../../causes/table.ts';
import { extensionFindings } from '../../certificates/extension.ts';
import { findUntrustedInRendered, hasOldMember, type RemovedInApi } from '../../certificates/held.ts';
import { certificateName, KUBELET_OWN, seenExternalCertificates } from '../../certificates/inventory.ts';
import { SERVING } from '../../certificates/served.ts';
import type { CertificateSeen, NodeState } from '../../state/node-state.ts';
import { clockOf } from './clocks.ts';
import type { ClusterObservation } from './observe.ts';
import type { CertificateStatus } from './status.ts';

/** All certificates of all nodes without duplicates, the first to expire on top. */
export function certificateStatuses(
  { nodes, etcd, certValidity }: Pick<ClusterObservation, 'nodes' | 'etcd' | 'certValidity'>,
  now: number,
): readonly CertificateStatus[] {
  const external = etcd.kind === 'external' ? seenExternalCertificates(etcd, nodes, now) : [];
  const externalPaths = external.map(({ path }) => path);
  const sightings: readonly Sighting[] = [
    ...external.map(({ node, name, path, certificate, renewal }) => ({
      node,
      name,
      seen: { ...certificate, path },
      externalRenewal: renewal,
    })),
    ...nodes.flatMap((node) => sightingsOn(node, externalPaths)),
  ];

  const found = new Map<string, CertificateStatus>();
  for (const { node, name, seen, servedBy, externalRenewal } of sightings) {
    // the same certificate may also be in a bundle
    const key = `${seen.fingerprint} ${servedBy ?? ''}`;
    const before = found.get(key);
    const clock = clockOf(nodes, node, now);
    // A certificate that `render` issues, or that its node extends itself (`isExtendable`), counts as expiring within its renewal
    // window. All others, such as CAs, use the default window.
    const isIssuedHere =
      !externalRenewal && seen.path.startsWith(`${PKI}/`) && !AUTHORITY_NAME.test(certificateName(seen.path));
    const state = lifeState(
      seen,
      clock,
      (isIssuedHere || seen.isExtendable) && certValidity ? reportWindow(seen, certValidity) : undefined,
    );
    found.set(key, {
      name: before?.name ?? name,
      path: before?.path ?? oneLine(seen.path),
      nodes: [...new Set(before?.nodes).add(node)],
      notAfter: isoTime(seen.notAfter),
      daysLeft: before?.daysLeft ?? daysLeft(seen.notAfter, clock),
      // a node with a wrong clock has its own finding, so a shared certificate is judged by the first node
      state: before?.state ?? state,
      servedBy,
      ...(externalRenewal && { externalRenewal }),
    });
  }
  return [...found.values()].sort((a, b) => compareTexts(a.notAfter, b.notAfter));
}

/** A certificate in one file or at one port of a node. */
interface Sighting extends Partial<Pick<CertificateStatus, 'servedBy' | 'externalRenewal'>> {
  readonly node: string;
  readonly name: string;
  readonly seen: CertificateSeen;
}

/** The certificates in the files of a node, shortest path first, and then those that only its processes have. */
function sightingsOn({ node, certificates, served }: NodeState, externalPaths: readonly string[]): readonly Sighting[] {
  const sightings: Sighting[] = certificates
    .filter(({ path }) => !externalPaths.includes(path))
    // no component needs the issuers of the CA; `certs check` reports when they expire
    .filter(({ path }) => !path.endsWith(`/${CHAIN}`))
    .sort((a, b) => a.path.length - b.path.length)
    .map((seen) => ({ node, name: oneLine(certificateName(seen.path)), seen }));

  for (const { server, port, path = '', certificate } of served) {
    if (typeof certificate === 'string' || hasCertificate(certificates, certificate)) continue;
    sightings.push({ node, name: `${server} on port ${port}`, seen: { ...certificate, path }, servedBy: server });
  }
  return sightings;
}

/** The certificate problems of one node, or of several with a shared certificate. */
export function certificateFindings(
  all: readonly CertificateStatus[],
  nodes: readonly NodeState[],
  now: number,
): readonly Finding[] {
  const statuses = all.filter(({ externalRenewal }) => !externalRenewal);
  // the certificates of an external etcd are not grouped, because each has its own advice
  const ofExternalEtcd = all
    .filter(({ externalRenewal }) => externalRenewal)
    .flatMap((each) => validityFindings(ownerOf(each), [each], new Set(), now));

  const commonExpiry = expiredOnSeveral(statuses, nodes, now);
  const caExpiries = new Set(statuses.filter(isAuthority).map(({ notAfter }) => notAfter));
  const groups = groupByKey(statuses.map((each) => [ownerOf(each), each]));
  // `undefined` is the owner of the certificates that several nodes share.
  const ofOwners = [undefined, ...nodes.map(({ node }) => node)]
    .flatMap((node) => validityFindings(node, groups.get(node) ?? [], caExpiries, clockOf(nodes, node, now)))
    .filter(({ cause }) => cause !== 'certificate-expired' || !commonExpiry.length);
  return [
    ...commonExpiry,
    ...ofOwners,
    ...ofExternalEtcd,
    ...nodes.flatMap((node) => staleInMemoryFindings(node, clockOf(nodes, node.node, now))),
    ...nodes.flatMap(extensionFindings),
  ];
}

/** The node that has this certificate; undefined if several nodes share it. */
const ownerOf = ({ nodes }: CertificateStatus): string | undefined => (nodes.length > 1 ? undefined : nodes[0]);

/** False for a certificate that a process still serves although its file was replaced: that gets a separate finding. */
const countsForExpiry = ({ servedBy, path }: CertificateStatus): boolean => servedBy === undefined || path === '';

/** Whether it has expired, and is not a CA. */
const isExpiredLeaf = (each: CertificateStatus): boolean =>
  each.state === 'expired' && !isAuthority(each) && countsForExpiry(each);

/** If certificates have expired on several nodes, this is reported as one problem, unless a CA is among them. */
function expiredOnSeveral(
  statuses: readonly CertificateStatus[],
  all: readonly NodeState[],
  now: number,
): readonly Finding[] {
  const expired = statuses.filter((each) => each.state === 'expired' && countsForExpiry(each));
  const nodes = all.map(({ node }) => node).filter((node) => expired.some((each) => each.nodes.includes(node)));
  const [first] = expired;
  if (!first || nodes.length < 2 || !expired.every(isExpiredLeaf)) return [];

  const names = [...new Set(expired.map(({ name }) => name))].sort();
  return [
    finding('error', 'certificates-expired', {
      nodes,
      names,
      agoMs: clockOf(all, first.nodes[0], now) - Date.parse(first.notAfter),
    }),
  ];
}

/**
 * One finding each for the certificates that have expired, expire soon, or are not valid yet.
 * @param caExpiries expiry dates of the CAs: renewing a certificate does not help if its CA expires at the same time
 */
function validityFindings(
  node: string | undefined,
  all: readonly CertificateStatus[],
  caExpiries: ReadonlySet<string>,
  now: number,
) {
  return (['expired', 'ending', 'not-yet-valid'] as const).flatMap((state) => {
    const inState = all.filter((each) => each.state === state && countsForExpiry(each));
    const [first] = inState;
    if (!first) return [];

    const evidence = {
      names: inState.map(({ name }) => name),
      leftMs: Date.parse(first.notAfter) - now,
      expireWithCa: inState.some(({ notAfter }) => caExpiries.has(notAfter)),
      areOfKubelet: inState.every(({ path }) => path === KUBELET_OWN),
      external: first.externalRenewal && { renewal: first.externalRenewal, path: first.path },
    };
    return [finding(state === 'ending' ? 'warning' : 'error', `certificate-${state}`, evidence, { node })];
  });
}

const AUTHORITY_NAME = /(^|\/)(front-proxy-)?ca(-bundle)?$/;

export function isAuthority({ name }: Pick<CertificateStatus, 'name'>): boolean {
  return AUTHORITY_NAME.test(name);
}

/** A process that still uses an old certificate, although its file was renewed. */
function staleInMemoryFindings({ node, certificates, served }: NodeState, now: number): readonly Finding[] {
  return served.flatMap(({ server, port, path, certificate }) => {
    const onDisk = certificates.filter((each) => each.path === path);
    if (typeof certificate === 'string' || path === undefined || !onDisk.length) return [];
    if (hasCertificate(onDisk, certificate)) return [];

    const evidence = { port, path: oneLine(path), leftMs: certificate.notAfter - now };
    const on = { node, component: SERVING[server].component };
    return [finding(evidence.leftMs > 0 ? 'warning' : 'error', 'certificate-in-memory', evidence, on)];
  });
}

/** The nodes that have certificates of a CA that `pki/` does not trust. */
export function untrustedFindings(
  { nodes, etcd }: Pick<ClusterObservation, 'nodes' | 'etcd'>,
  cluster: Cluster,
  trust: ClusterTrust,
): readonly Finding[] {
  // a member is only healthy if its cluster has a quorum
  const hasQuorum = etcd.kind === 'seen' && etcd.view.healthyVoters > 0;
  const oldMember = hasQuorum ? ('alone' as const) : ('without-quorum' as const);
  return nodes.flatMap((state) => {
    // a CA that the user has added on the node is reported as drift, and one that the user has removed from pki/ as a pending change
    const untrusted = findUntrustedInRendered(state, cluster, trust).filter(
      ({ place, origin }) => isRemoved(origin) || !place.endsWith('-bundle.crt'),
    );
    if (!untrusted.length) return [];

    const evidence = {
      names: [...new Set(untrusted.map(({ place }) => certificateName(place)))],
      isRemoved: untrusted.some(({ origin }) => isRemoved(origin)),
      oldMember: hasOldMember(untrusted) ? oldMember : undefined,
    };
    return [finding('error', 'untrusted-ca', evidence, { node: state.node })];
  });
}

export function removedInApiFindings(removed: readonly RemovedInApi[]): readonly Finding[] {
  // `retired`: pki/ has a record that a rotation has removed the CA. Without one, the user may have added it. That does not
  // matter for cluster-info, which `apply` overwrites completely.
  const isCertain = ({ object, origin }: RemovedInApi) => origin === 'retired' || object === 'cluster-info';
  const groups = groupByKey(removed.map((each) => [`${each.object} ${isCertain(each)}`, each]));
  return [...groups.values()].flatMap(([first, ...others]) => {
    if (!first) return [];
    const fields = [...new Set([first, ...others].map(({ place }) => place))];
    const evidence = { object: first.object, fields, isCertain: isCertain(first) };
    return [finding(evidence.isCertain ? 'error' : 'warning', 'removed-ca-in-api', evidence)];
  });
}
