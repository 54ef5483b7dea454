/**
 * Compares one certificate of the cluster directory (a "row" of `inventory.ts`) with the files on the nodes, and with the certificate
 * that a process serves. `live.ts` collects the results.
 */

import { type Certificate, certificatesIn, hasCertificate } from '../../pki/x509/certificate.ts';
import type { CertificateFacts } from '../../pki/x509/facts.ts';
import { isReached, type NodeState, type ReachedNode } from '../state/node-state.ts';
import type { CertificateInventory } from './inventory.ts';
import { type CertificateRow, type PlacedFile, placesOf } from './inventory.ts';

export interface AgreementInput extends Pick<CertificateInventory, 'placement'> {
  /** The checked nodes, in the order of the cluster file. */
  readonly nodes: readonly NodeState[];
  /** Expected SHA-256 (hex) of files with keys, by node and path. */
  readonly digests: ReadonlyMap<string, ReadonlyMap<string, string>>;
}

/**
 * Compares a certificate with the file on its node, and with what its process serves. Undefined if neither was checked.
 * @param served the certificate that the process serves, or the reason why none; undefined without such a process
 */
export function compareLeaf(
  row: CertificateRow,
  { nodes, digests }: AgreementInput,
  served: Certificate | string | undefined,
) {
  const { node, facts, places } = row;
  const state = nodes.find((each) => each.node === node);
  if (!state) return undefined;
  // Without SSH, the node's files cannot be read, so only the served certificate is compared.
  if (state.contact.kind === 'api')
    return typeof served === 'object' ? agreement('unseen', compareCertificate(facts, served)) : undefined;
  if (!isReached(state)) return agreement('unreachable');

  const onNode = certificateOn(state, row);
  const file = places.some(isCertificateFile)
    ? compareCertificate(facts, onNode)
    : compareKubeconfig(row, state, digests);

  if (served === undefined) return agreement(file);
  if (typeof served === 'string') return agreement(file, 'silent');
  return agreement(file, compareCertificate(facts, served), onNode?.fingerprint === served.fingerprint);
}

/** A kubeconfig contains its key, so only its digest is read. */
function compareKubeconfig(
  { places }: CertificateRow,
  state: ReachedNode,
  digests: AgreementInput['digests'],
): Comparison {
  const kubeconfig = places.find(({ path }) => path.endsWith('.conf'))?.path ?? '';
  const digest = state.contact.facts.files.get(kubeconfig)?.sha256;
  if (digest === undefined) return 'absent';
  return digest === digests.get(state.node)?.get(kubeconfig) ? 'same' : 'other';
}

function isCertificateFile({ path, sensitive }: PlacedFile): boolean {
  return !sensitive && path.endsWith('.crt');
}

/** The certificate that the node has at the path of this row. */
export function certificateOn(state: NodeState, { places }: CertificateRow): Certificate | undefined {
  return certificatesAt(state, places.find(isCertificateFile)?.path ?? '')[0];
}

/** Empty if the file does not exist or cannot be read. */
export function certificatesAt({ contents }: NodeState, path: string): readonly Certificate[] {
  return certificatesIn(contents.get(path)?.toString() ?? '');
}

/** Checks that a CA is in all files of all nodes that should contain it. */
export function compareAuthority(row: CertificateRow, input: AgreementInput): Agreement | undefined {
  const { facts } = row;
  const expectedOn = input.nodes
    .map((state) => ({ state, paths: certificatePaths(row, state.node, input) }))
    .filter(({ paths }) => paths.length);
  if (!expectedOn.length || !facts) return undefined;

  const reached = expectedOn.filter(({ state }) => isReached(state));
  // without SSH, the files cannot be read, so they are not compared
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

/** The certificate files of a node that should contain the certificate of this row. */
export function certificatePaths(row: CertificateRow, node: string, { placement }: AgreementInput): readonly string[] {
  return placesOf(row, placement.get(node))
    .filter(isCertificateFile)
    .map(({ path }) => path);
}

/** A certificate that was found on a node, compared with the one in the cluster directory. */
type Comparison = 'same' | 'older' | 'newer' | 'other' | 'absent';

/** Whether a node and its process use the certificate of the cluster directory. */
export interface Agreement {
  /** In the node's files; `unreachable` if they could not be read, `unseen` if they were not checked. */
  readonly node: Comparison | 'unreachable' | 'unseen';
  /** In a TLS handshake; `silent` if it failed, undefined if no process serves the certificate. */
  readonly process: Comparison | 'silent' | undefined;
  /** `same`, `the node has an older one`, `the process still serves an older one`. */
  readonly text: string;
}

export function compareCertificate(known: CertificateFacts | undefined, found: Certificate | undefined): Comparison {
  if (!found) return 'absent';
  if (!known) return 'other';
  if (found.fingerprint === known.fingerprint) return 'same';

  // compare the start of the validity; if that is equal, its end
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

/**
 * Combines the comparison of the node's file and that of the served certificate.
 * @param servesNodeFile whether the process serves the certificate in the node's file
 */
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
  const processText = process === 'older' ? 'still serves an older one' : `serves ${DIFFERENCE_WORDS[process]}`;
  return file ? `${file}, the process ${processText}` : `the process ${processText}`;
}
