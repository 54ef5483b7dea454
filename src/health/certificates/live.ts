import { type LifeState, lifeState, renewalWindow } from '../../pki/checks/life.ts';
import { type Certificate, certificatesIn, hasCertificate, uniqueCertificates } from '../../pki/x509/certificate.ts';
import { type CertificateFacts, factsOf } from '../../pki/x509/facts.ts';
import { isReached, type NodeState } from '../state/node-state.ts';
import type { ExternalEtcdCertificate } from './external-etcd.ts';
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
  /** Servers that presented no certificate, with the reason. */
  readonly silent: readonly (Port & { readonly node: string; readonly why: string })[];
}

type Port = Pick<ServedCertificate, 'server' | 'port'>;

interface FoundCertificate {
  readonly node: string;
  /** Its counterpart in the cluster directory. */
  readonly row: CertificateRow | undefined;
  readonly facts: CertificateFacts;
  readonly state: LifeState;
}

export interface LiveInput extends Pick<CertificateInventory, 'rows' | 'uses' | 'placement' | 'issuerOf'> {
  /** The checked nodes, in the order of the cluster file. */
  readonly nodes: readonly NodeState[];
  /** Expected SHA-256 (hex) of files with keys, by node and path. */
  readonly digests: ReadonlyMap<string, ReadonlyMap<string, string>>;
  readonly externalEtcd?: readonly ExternalEtcdCertificate[];
  readonly now: number;
  /** Certificates that expire within this time count as expiring, in milliseconds; undefined for the default. */
  readonly within: number | undefined;
  /** Validity of new certificates, in milliseconds. */
  readonly certValidity: number;
}

export function liveView(input: LiveInput): LiveView {
  const { nodes, rows, uses, externalEtcd = [] } = input;
  const rowOf = (node: string, server: Server) => {
    const { component, flag, field } = SERVING[server];
    const isIt = (use: FileUse) => use.component === component && (use.by === `--${flag}` || use.by === field);
    const path = uses.get(node)?.find(isIt)?.path;
    return rows.find((row) => row.node === node && row.places.some((place) => place.path === path));
  };

  const servers = nodes.flatMap(({ node, served }) =>
    served.map((each) => ({ ...each, node, row: rowOf(node, each.server) })),
  );
  return {
    nodes: nodes
      .filter(({ contact }) => contact.kind !== 'api')
      .map(({ node, contact }) => ({ name: node, why: contact.kind === 'unreachable' ? contact.why : undefined })),
    agreements: new Map(
      rows.flatMap((row) => {
        const shown = servers.find((each) => each.row === row)?.certificate;
        const found = row.kind === 'leaf' ? compareLeaf(row, input, shown) : compareAuthority(row, input);
        return found ? [[row, found] as const] : [];
      }),
    ),
    served: servers.flatMap(({ node, server, port, certificate, row }) =>
      typeof certificate === 'string' ? [] : [{ server, port, ...foundCertificate(node, certificate, input, row) }],
    ),
    differing: rows.flatMap((row) => differing(row, input)),
    foreign: nodes.filter(isReached).flatMap((state) => foreignOn(state, input)),
    externalEtcd: externalEtcd
      .filter(({ certificate }) => !rows.some(({ facts }) => facts?.fingerprint === certificate.fingerprint))
      .map(({ certificate, ...each }) => ({ ...each, ...foundCertificate(each.node, certificate, input) })),
    silent: servers.flatMap(({ node, server, port, certificate }) =>
      typeof certificate === 'string' ? [{ node, server, port, why: certificate }] : [],
    ),
  };
}

/** @param row its counterpart in the cluster directory: both expire at the same time wherever they are found */
function foundCertificate(node: string, certificate: Certificate, input: LiveInput, row?: CertificateRow) {
  const { issuerOf, now, within, certValidity } = input;
  const facts = factsOf(certificate, issuerOf(certificate));
  return { node, row, facts, state: lifeState(facts, now, within ?? (row && renewalWindow(certValidity))) };
}

/** @param shown the certificate that the process serves, or the reason why none; undefined without such a process */
function compareLeaf(row: CertificateRow, { nodes, digests }: LiveInput, shown: Certificate | string | undefined) {
  const { node, facts, places } = row;
  const state = nodes.find((each) => each.node === node);
  if (!state) return undefined;
  if (state.contact.kind === 'api')
    return typeof shown === 'object' ? agreement('unseen', compare(facts, shown)) : undefined;
  if (!isReached(state)) return agreement('unreachable');

  const onNode = certificateOn(state, row);
  const kubeconfig = places.find(({ path }) => path.endsWith('.conf'))?.path ?? '';
  const digest = state.contact.facts.files.get(kubeconfig)?.sha256;
  const byDigest =
    digest === undefined ? 'absent' : digest === digests.get(state.node)?.get(kubeconfig) ? 'same' : 'other';
  const file = places.some(isCertificate) ? compare(facts, onNode) : byDigest;

  if (shown === undefined) return agreement(file);
  if (typeof shown === 'string') return agreement(file, 'silent');
  return agreement(file, compare(facts, shown), onNode?.fingerprint === shown.fingerprint);
}

function differing(row: CertificateRow, input: LiveInput) {
  const state = row.kind === 'leaf' ? input.nodes.find(({ node }) => node === row.node) : undefined;
  const onNode = state && certificateOn(state, row);
  if (!state || !onNode || compare(row.facts, onNode) === 'same') return [];
  return [{ ...foundCertificate(state.node, onNode, input, row), row }];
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
  const wanted = input.nodes.flatMap((state) => {
    const paths = certificatePaths(row, state.node, input);
    return paths.length ? [{ state, paths }] : [];
  });
  if (!wanted.length || !facts) return undefined;

  const looked = wanted.filter(({ state }) => isReached(state));
  if (wanted.some(({ state }) => state.contact.kind === 'api')) return undefined;
  if (!looked.length) return agreement('unreachable');

  const missing = looked.flatMap(({ state, paths }) =>
    paths.filter((path) => !hasCertificate(certificatesAt(state, path), facts)).map((path) => `${state.node} ${path}`),
  );
  if (missing.length) {
    const more = missing.length > 1 ? ` and ${missing.length - 1} more` : '';
    return { node: 'absent', process: undefined, text: `not in ${missing[0]}${more}` };
  }

  const names = looked.map(({ state }) => state.node).join(', ');
  const text = looked.length < wanted.length ? `same on ${names}` : 'same';
  return { node: 'same', process: undefined, text };
}

function certificatePaths(row: CertificateRow, node: string, { placement }: LiveInput): readonly string[] {
  return placesOf(row, placement.get(node))
    .filter(isCertificate)
    .map(({ path }) => path);
}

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
type Found = 'same' | 'older' | 'newer' | 'other' | 'absent';

/** Whether a node and its process use the certificate of the cluster directory. */
interface Agreement {
  /** In the node's files; `unreachable` if they could not be read, `unseen` if they were not checked. */
  readonly node: Found | 'unreachable' | 'unseen';
  /** In a TLS handshake; `silent` if it failed, undefined if no process serves the certificate. */
  readonly process: Found | 'silent' | undefined;
  /** `same`, `the node has an older one`, `the process still serves an older one`. */
  readonly text: string;
}

function compare(known: CertificateFacts | undefined, found: Certificate | undefined): Found {
  if (!found) return 'absent';
  if (!known) return 'other';
  if (found.fingerprint === known.fingerprint) return 'same';
  const age = found.notBefore - known.notBefore || found.notAfter - known.notAfter;
  return age < 0 ? 'older' : age > 0 ? 'newer' : 'other';
}

const WORDS = { older: 'an older one', newer: 'a newer one', other: 'a different one' } as const;

/** @param isOfFile whether the process serves the certificate in the node's file */
function agreement(node: Agreement['node'], process?: Agreement['process'], isOfFile = false): Agreement {
  return { node, process, text: agreementText(node, process, isOfFile) };
}

function agreementText(node: Agreement['node'], process: Agreement['process'], isOfFile: boolean): string {
  if (node === 'unreachable') return 'the node is unreachable';
  const file =
    node === 'same' || node === 'unseen' ? '' : node === 'absent' ? 'the node has none' : `the node has ${WORDS[node]}`;
  if (process === undefined) return file || 'same';
  if (process === 'silent') return `${file || 'same on the node'}, the process serves none`;
  if (process === 'same' || process === 'absent') return file ? `${file}, the process serves this one` : 'same';

  // the process uses the file of the node, so one statement is enough
  if (isOfFile) return file;
  const shown = process === 'older' ? 'still serves an older one' : `serves ${WORDS[process]}`;
  return file ? `${file}, the process ${shown}` : `the process ${shown}`;
}
