/**
 * Builds the view that the `certs` commands show of a running cluster: which certificates the nodes have in their files and serve at
 * their ports, and how these differ from the cluster directory. A "row" is one certificate of that directory (`inventory.ts`).
 */

import type { Cluster } from '../../config/cluster.ts';
import { type LifeState, lifeState, reportWindow } from '../../pki/checks/life.ts';
import { type ClusterTrust, isRemoved } from '../../pki/trust/retired.ts';
import { type Certificate, certificatesIn, hasCertificate, uniqueCertificates } from '../../pki/x509/certificate.ts';
import { type CertificateFacts, factsOf } from '../../pki/x509/facts.ts';
import type { ExternalEtcdCertificate } from '../../render/credentials/external-etcd.ts';
import type { Finding } from '../causes/table.ts';
import { clockOf } from '../checks/status/clocks.ts';
import { isReached, type NodeState } from '../state/node-state.ts';
import {
  type Agreement,
  type AgreementInput,
  certificateOn,
  certificatePaths,
  certificatesAt,
  compareAuthority,
  compareCertificate,
  compareLeaf,
} from './agreement.ts';
import { extensionFindings } from './extension.ts';
import { findUntrusted, findUntrustedInRendered, type RemovedInApi, type Untrusted } from './held.ts';
import { type CertificateInventory, type CertificateRow, KUBELET_OWN } from './inventory.ts';
import { SERVING, type ServedCertificate, type Server } from './served.ts';
import type { FileUse } from './uses.ts';

/** The certificates on the nodes, compared with the cluster directory. */
export interface LiveView {
  /** The checked nodes, in the order of the cluster file; with `why` if a node is unreachable. */
  readonly nodes: readonly { readonly name: string; readonly why: string | undefined }[];
  /** For each certificate of the cluster directory that was checked: whether the nodes use it. */
  readonly agreements: ReadonlyMap<CertificateRow, Agreement>;
  /** Certificates from TLS handshakes; without a row if the process generates its own. */
  readonly served: readonly (FoundCertificate & Port)[];
  /** Certificates in files of a node that differ from the cluster directory. */
  readonly differing: readonly (FoundCertificate & { readonly row: CertificateRow })[];
  /** Trusted CAs that are not in the cluster directory, and the client certificate that the kubelet requested itself (`own`). */
  readonly foreign: readonly (FoundCertificate & { readonly kind: 'trusted' | 'own'; readonly path: string })[];
  /** Certificates of an external etcd that are not in the cluster directory. */
  readonly externalEtcd: readonly (FoundCertificate & Omit<ExternalEtcdCertificate, 'certificate'>)[];
  /** Certificates in files or at ports of a node that come from no CA that the cluster directory trusts. */
  readonly untrusted: readonly (Untrusted & { readonly node: string })[];
  /** CAs that a rotation has removed, but that ConfigMaps in the API still contain. */
  readonly removedInApi: readonly RemovedInApi[];
  /** Nodes that should extend their certificates, but do not. */
  readonly notExtending: readonly Finding[];
  /** Servers that presented no certificate, with the reason. */
  readonly silent: readonly (Port & { readonly node: string; readonly why: string })[];
}

type Port = Pick<ServedCertificate, 'server' | 'port'>;

/** A certificate in a file or at a port of a node. */
interface FoundCertificate {
  readonly node: string;
  /** Its counterpart in the cluster directory. */
  readonly row: CertificateRow | undefined;
  readonly facts: CertificateFacts;
  /** Whether it is valid at `now`. */
  readonly state: LifeState;
  /** The time by the node's clock, in milliseconds since the epoch. */
  readonly now: number;
}

export interface LiveInput extends AgreementInput, Pick<CertificateInventory, 'rows' | 'uses' | 'issuerOf'> {
  readonly externalEtcd?: readonly ExternalEtcdCertificate[];
  readonly cluster: Cluster;
  readonly trust: ClusterTrust;
  readonly removedInApi?: readonly RemovedInApi[] | undefined;
  readonly now: number;
  /** Certificates that expire within this time count as expiring, in milliseconds; undefined for the default. */
  readonly within: number | undefined;
  /** Validity of new certificates, in milliseconds. */
  readonly certValidity: number;
}

/** Compares what was read from the nodes with the cluster directory. Pure. */
export function liveView(input: LiveInput): LiveView {
  const { nodes, rows } = input;
  const handshakes = nodes.flatMap(({ node, served }) =>
    served.map((each): Handshake => ({ ...each, node, row: rowOfServer(node, each.server, input) })),
  );

  const served: (FoundCertificate & Port)[] = [];
  const silent: LiveView['silent'][number][] = [];
  for (const { node, server, port, certificate, row } of handshakes) {
    if (typeof certificate === 'string') silent.push({ node, server, port, why: certificate });
    else served.push({ server, port, ...foundCertificate(node, certificate, input, row) });
  }

  return {
    nodes: nodes
      .filter(({ contact }) => contact.kind !== 'api')
      .map(({ node, contact }) => ({ name: node, why: contact.kind === 'unreachable' ? contact.why : undefined })),
    agreements: agreementsByRow(input, handshakes),
    served,
    differing: rows.flatMap((row) => differingOnNode(row, input)),
    foreign: nodes.filter(isReached).flatMap((state) => foreignOn(state, input)),
    externalEtcd: unlistedOfExternalEtcd(input),
    untrusted: nodes.flatMap((state) => untrustedOn(state, input)),
    removedInApi: input.removedInApi ?? [],
    notExtending: nodes.flatMap(extensionFindings),
    silent,
  };
}

/** A TLS handshake with a server of a node. If it has failed, `certificate` is the reason. */
type Handshake = ServedCertificate & Pick<FoundCertificate, 'node' | 'row'>;

function agreementsByRow(input: LiveInput, handshakes: readonly Handshake[]): LiveView['agreements'] {
  const agreements = new Map<CertificateRow, Agreement>();
  for (const row of input.rows) {
    const served = handshakes.find((each) => each.row === row)?.certificate;
    const agreement = row.kind === 'leaf' ? compareLeaf(row, input, served) : compareAuthority(row, input);
    if (agreement) agreements.set(row, agreement);
  }
  return agreements;
}

/** The certificates of an external etcd that have no row. */
function unlistedOfExternalEtcd(input: LiveInput): LiveView['externalEtcd'] {
  const { rows, externalEtcd = [] } = input;
  return externalEtcd
    .filter(({ certificate }) => !rows.some(({ facts }) => facts?.fingerprint === certificate.fingerprint))
    .map(({ certificate, ...each }) => ({ ...each, ...foundCertificate(each.node, certificate, input) }));
}

/**
 * The certificates of a node whose CA is not trusted. A wrong file explains a wrong certificate at a port, so ports are only
 * reported if no file is.
 */
function untrustedOn(state: NodeState, input: LiveInput): LiveView['untrusted'] {
  const { node, served } = state;
  const presented = served.flatMap(({ server, port, certificate }) => {
    const authority = rowOfServer(node, server, input)?.authority;
    return authority && typeof certificate !== 'string' ? [{ place: `port ${port}`, authority, certificate }] : [];
  });

  const inFiles = findUntrustedInRendered(state, input.cluster, input.trust);
  // Only removed CAs count here: for the name of the endpoint, a server may present the user's certificate from an unrelated CA.
  const atPorts = findUntrusted(presented, input.trust).filter(({ origin }) => isRemoved(origin));
  return (inFiles.length ? inFiles : atPorts).map((each) => ({ ...each, node }));
}

/** The certificate of the cluster directory that a server is configured to present. */
function rowOfServer(node: string, server: Server, { rows, uses }: LiveInput): CertificateRow | undefined {
  const { component, flag, field } = SERVING[server];
  const isServing = (use: FileUse) => use.component === component && (use.by === `--${flag}` || use.by === field);
  const path = uses.get(node)?.find(isServing)?.path;
  return rows.find((row) => row.node === node && row.places.some((place) => place.path === path));
}

/**
 * Describes a certificate of a node, and judges its validity by that node's clock.
 * @param row its counterpart in the cluster directory. If there is one, the same renewal window decides whether both are expiring.
 */
function foundCertificate(node: string, certificate: Certificate, input: LiveInput, row?: CertificateRow) {
  const { issuerOf, within, certValidity } = input;
  const now = clockOf(input.nodes, node, input.now);
  const facts = factsOf(certificate, issuerOf(certificate));
  const expiringWithin = row ? reportWindow(facts, certValidity, within) : within;
  return { node, row, facts, now, state: lifeState(facts, now, expiringWithin) };
}

/** The certificate in the node's file, if it differs from the one in the cluster directory, or is invalid only by the node's clock. */
function differingOnNode(row: CertificateRow, input: LiveInput) {
  const state = row.kind === 'leaf' ? input.nodes.find(({ node }) => node === row.node) : undefined;
  const onNode = state && certificateOn(state, row);
  if (!state || !onNode) return [];

  const found = { ...foundCertificate(state.node, onNode, input, row), row };
  const isInvalidThere = found.state !== row.time && ['expired', 'not-yet-valid'].includes(found.state);
  return compareCertificate(row.facts, onNode) !== 'same' || isInvalidThere ? [found] : [];
}

/** The certificates on a node that are not from the cluster directory: unknown CAs, and the kubelet's own. */
function foreignOn(state: NodeState, input: LiveInput): LiveView['foreign'] {
  const { node, contents, kubeletIdentity } = state;
  const known = input.rows.flatMap(({ facts }) => facts ?? []);
  const bundles = input.rows.flatMap((row) => (row.kind === 'authority' ? certificatePaths(row, node, input) : []));
  const trusted = [...contents.keys()]
    .filter((path) => bundles.includes(path))
    .flatMap((path) => certificatesAt(state, path).map((each) => ({ ...each, path, kind: 'trusted' as const })))
    .filter((each) => !hasCertificate(known, each));

  const own = certificatesIn(kubeletIdentity).map((each) => ({ ...each, path: KUBELET_OWN, kind: 'own' as const }));
  // the same CA is usually in several files
  const found = [...uniqueCertificates(trusted), ...own.slice(0, 1)];
  return found.map(({ kind, path, ...certificate }) => ({ kind, path, ...foundCertificate(node, certificate, input) }));
}
