import type { Cluster } from '../../config/cluster.ts';
import { type LifeState, lifeState, reportWindow } from '../../pki/checks/life.ts';
import { type ClusterTrust, isRemoved } from '../../pki/trust/retired.ts';
import { type Certificate, certificatesIn, hasCertificate, uniqueCertificates } from '../../pki/x509/certificate.ts';
import { type CertificateFacts, factsOf } from '../../pki/x509/facts.ts';
import type { ExternalEtcdCertificate } from '../../render/credentials/external-etcd.ts';
import type { Finding } from '../causes/table.ts';
import { clockOf } from '../checks/status/clocks.ts';
import { isReached, type NodeState, type ReachedNode } from '../state/node-state.ts';
import { extensionFindings } from './extension.ts';
import { findUntrusted, findUntrustedInRendered, type RemovedInApi, type Untrusted } from './held.ts';
import { type CertificateInventory, type CertificateRow, KUBELET_OWN, type PlacedFile, placesOf } from './inventory.ts';
import { SERVING, type ServedCertificate, type Server } from './served.ts';
import type { FileUse } from './uses.ts';

/** The certificates on the nodes, compared with the cluster directory. */
export interface LiveView {
  /** The checked nodes, in the order of the cluster file; with `why` if a node is unreachable. */
  readonly nodes: readonly { readonly name: string; readonly why: string | undefined }[];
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
  readonly removedInApi: readonly RemovedInApi[];
  /** Nodes that should extend their certificates, but do not. */
  readonly notExtending: readonly Finding[];
  /** Servers that presented no certificate, with the reason. */
  readonly silent: readonly (Port & { readonly node: string; readonly why: string })[];
}

type Port = Pick<ServedCertificate, 'server' | 'port'>;

interface FoundCertificate {
  readonly node: string;
  /** Its counterpart in the cluster directory. */
  readonly row: CertificateRow | undefined;
  readonly facts: CertificateFacts;
  /** By the clock of the node, which shows `now`. */
  readonly state: LifeState;
  readonly now: number;
}

export interface LiveInput extends Pick<CertificateInventory, 'rows' | 'uses' | 'placement' | 'issuerOf'> {
  /** The checked nodes, in the order of the cluster file. */
  readonly nodes: readonly NodeState[];
  /** Expected SHA-256 (hex) of files with keys, by node and path. */
  readonly digests: ReadonlyMap<string, ReadonlyMap<string, string>>;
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

export function liveView(input: LiveInput): LiveView {
  const { nodes, rows, externalEtcd = [] } = input;
  const servers = nodes.flatMap(({ node, served }) =>
    served.map((each) => ({ ...each, node, row: rowOfServer(node, each.server, input) })),
  );

  const agreements = new Map<CertificateRow, Agreement>();
  for (const row of rows) {
    const shown = servers.find((each) => each.row === row)?.certificate;
    const found = row.kind === 'leaf' ? compareLeaf(row, input, shown) : compareAuthority(row, input);
    if (found) agreements.set(row, found);
  }

  const served: (FoundCertificate & Port)[] = [];
  const silent: LiveView['silent'][number][] = [];
  for (const { node, server, port, certificate, row } of servers) {
    if (typeof certificate === 'string') silent.push({ node, server, port, why: certificate });
    else served.push({ server, port, ...foundCertificate(node, certificate, input, row) });
  }

  return {
    nodes: nodes
      .filter(({ contact }) => contact.kind !== 'api')
      .map(({ node, contact }) => ({ name: node, why: contact.kind === 'unreachable' ? contact.why : undefined })),
    agreements,
    served,
    differing: rows.flatMap((row) => differing(row, input)),
    foreign: nodes.filter(isReached).flatMap((state) => foreignOn(state, input)),
    externalEtcd: externalEtcd
      .filter(({ certificate }) => !rows.some(({ facts }) => facts?.fingerprint === certificate.fingerprint))
      .map(({ certificate, ...each }) => ({ ...each, ...foundCertificate(each.node, certificate, input) })),
    untrusted: nodes.flatMap((state) => untrustedOn(state, input)),
    removedInApi: input.removedInApi ?? [],
    notExtending: nodes.flatMap(extensionFindings),
    silent,
  };
}

/** The files of a node show the cause, so its servers count only if the files are right, or were not read. */
function untrustedOn(state: NodeState, input: LiveInput): LiveView['untrusted'] {
  const { node, served } = state;
  const presented = served.flatMap(({ server, port, certificate }) => {
    const authority = rowOfServer(node, server, input)?.authority;
    return authority && typeof certificate !== 'string' ? [{ place: `port ${port}`, authority, certificate }] : [];
  });

  const inFiles = findUntrustedInRendered(state, input.cluster, input.trust);
  // the user's own certificate may be served for the name of the endpoint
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

/** @param row its counterpart in the cluster directory. If there is one, the same renewal window decides whether both are expiring. */
function foundCertificate(node: string, certificate: Certificate, input: LiveInput, row?: CertificateRow) {
  const { issuerOf, within, certValidity } = input;
  const now = clockOf(input.nodes, node, input.now);
  const facts = factsOf(certificate, issuerOf(certificate));
  return {
    node,
    row,
    facts,
    now,
    state: lifeState(facts, now, row ? reportWindow(facts, certValidity, within) : within),
  };
}

/** @param shown the certificate that the process serves, or the reason why none; undefined without such a process */
function compareLeaf(row: CertificateRow, { nodes, digests }: LiveInput, shown: Certificate | string | undefined) {
  const { node, facts, places } = row;
  const state = nodes.find((each) => each.node === node);
  if (!state) return undefined;
  // Without SSH, the node's files cannot be read, so only the served certificate is compared.
  if (state.contact.kind === 'api')
    return typeof shown === 'object' ? agreement('unseen', compare(facts, shown)) : undefined;
  if (!isReached(state)) return agreement('unreachable');

  const onNode = certificateOn(state, row);
  const file = places.some(isCertificate) ? compare(facts, onNode) : compareKubeconfig(row, state, digests);

  if (shown === undefined) return agreement(file);
  if (typeof shown === 'string') return agreement(file, 'silent');
  return agreement(file, compare(facts, shown), onNode?.fingerprint === shown.fingerprint);
}

/** A kubeconfig contains its key, so only its digest is read. */
function compareKubeconfig({ places }: CertificateRow, state: ReachedNode, digests: LiveInput['digests']): Comparison {
  const kubeconfig = places.find(({ path }) => path.endsWith('.conf'))?.path ?? '';
  const digest = state.contact.facts.files.get(kubeconfig)?.sha256;
  if (digest === undefined) return 'absent';
  return digest === digests.get(state.node)?.get(kubeconfig) ? 'same' : 'other';
}

/** The certificate in the node's file, if it differs from the one in the cluster directory, or is invalid only by the node's clock. */
function differing(row: CertificateRow, input: LiveInput) {
  const state = row.kind === 'leaf' ? input.nodes.find(({ node }) => node === row.node) : undefined;
  const onNode = state && certificateOn(state, row);
  if (!state || !onNode) return [];

  const found = { ...foundCertificate(state.node, onNode, input, row), row };
  const isInvalidThere = found.state !== row.time && ['expired', 'not-yet-valid'].includes(found.state);
  return compare(row.facts, onNode) !== 'same' || isInvalidThere ? [found] : [];
}

function isCertificate({ path, sensitive }: PlacedFile): boolean {
  return !sensitive && path.endsWith('.crt');
}

function certificateOn(state: NodeState, { places }: CertificateRow): Certificate | undefined {
  return certificatesAt(state, places.find(isCertificate)?.path ?? '')[0];
}

/** Empty if the file does not exist or cannot be read. */
function certificatesAt({ contents }: NodeState, path: string): readonly Certificate[] {
  return certificatesIn(contents.get(path)?.toString() ?? '');
}

/** Checks that a CA is in all files of all nodes that should contain it. */
function compareAuthority(row: CertificateRow, input: LiveInput): Agreement | undefined {
  const { facts } = row;
  const expectedOn = input.nodes
    .map((state) => ({ state, paths: certificatePaths(row, state.node, input) }))
    .filter(({ paths }) => paths.length);
  if (!expectedOn.length || !facts) return undefined;

  const reached = expectedOn.filter(({ state }) => isReached(state));
  if (expectedOn.some(({ state }) => state.contact.kind === 'api')) return undefined;
  if (!reached.length) return agreement('unreachable');

  const missing = reached.flatMap(({ state, paths }) =>
    paths.filter((path) => !hasCertificate(certificatesAt(state, path), facts)).map((path) => `${state.node} ${path}`),
  );
  if (missing.length) {
    const more = missing.length > 1 ? ` and ${missing.length - 1} more` : '';
    return { node: 'absent', process: undefined, text: `not in ${missing[0]}${more}` };
  }

  const names = reached.map(({ state }) => state.node).join(', ');
  const text = reached.length < expectedOn.length ? `same on ${names}` : 'same';
  return { node: 'same', process: undefined, text };
}

function certificatePaths(row: CertificateRow, node: string, { placement }: LiveInput): readonly string[] {
  return placesOf(row, placement.get(node))
    .filter(isCertificate)
    .map(({ path }) => path);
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

/** A certificate that was found on a node, compared with the one in the cluster directory. */
type Comparison = 'same' | 'older' | 'newer' | 'other' | 'absent';

/** Whether a node and its process use the certificate of the cluster directory. */
interface Agreement {
  /** In the node's files; `unreachable` if they could not be read, `unseen` if they were not checked. */
  readonly node: Comparison | 'unreachable' | 'unseen';
  /** In a TLS handshake; `silent` if it failed, undefined if no process serves the certificate. */
  readonly process: Comparison | 'silent' | undefined;
  /** `same`, `the node has an older one`, `the process still serves an older one`. */
  readonly text: string;
}

function compare(known: CertificateFacts | undefined, found: Certificate | undefined): Comparison {
  if (!found) return 'absent';
  if (!known) return 'other';
  if (found.fingerprint === known.fingerprint) return 'same';

  const newerByMs = found.notBefore - known.notBefore || found.notAfter - known.notAfter;
  if (newerByMs < 0) return 'older';
  return newerByMs > 0 ? 'newer' : 'other';
}

const DIFFERENCE_WORDS = {
  older: 'an older one',
  newer: 'a newer one',
  other: 'a different one',
  absent: 'none',
} as const;

/** @param servesNodeFile whether the process serves the certificate in the node's file */
function agreement(node: Agreement['node'], process?: Agreement['process'], servesNodeFile = false): Agreement {
  return { node, process, text: agreementText(node, process, servesNodeFile) };
}

function agreementText(node: Agreement['node'], process: Agreement['process'], servesNodeFile: boolean): string {
  if (node === 'unreachable') return 'the node is unreachable';

  const file = node === 'same' || node === 'unseen' ? '' : `the node has ${DIFFERENCE_WORDS[node]}`;
  if (process === undefined) return file || 'same';
  if (process === 'silent') return `${file || 'same on the node'}, the process serves none`;
  if (process === 'same' || process === 'absent') return file ? `${file}, the process serves this one` : 'same';

  // the process uses the file of the node, so one statement is enough
  if (servesNodeFile) return file;
  const shown = process === 'older' ? 'still serves an older one' : `serves ${DIFFERENCE_WORDS[process]}`;
  return file ? `${file}, the process ${shown}` : `the process ${shown}`;
}
