import { suggest } from '../../util/advice.ts';
import { type Diagnostic, error, warning } from '../../util/errors.ts';
import { SecretPem } from '../../util/secret.ts';
import { blockers } from '../checks/assess.ts';
import { type CertificateRequirements, findMismatches, type Mismatch } from '../checks/fit.ts';
import { day } from '../checks/life.ts';
import type { AuthorityEntry, LeafEntry, PkiInventory } from '../inventory.ts';
import { rejectDuringRotation } from '../rotation/journal.ts';
import { inMemory, type PkiFile, type PkiStore } from '../store.ts';
import { failWith, type ParsedPki, readStoredPki, type StoredLeaf } from '../stored.ts';
import {
  type Certificate,
  hasCertificate,
  hasSameKey,
  isAuthority,
  noCertificate,
  readCertificate,
  subjectText,
} from '../x509/certificate.ts';
import { matchesCertificate, privateKey, publicKeyInfoOf, publicKeyOf } from '../x509/keys.ts';
import { PemError, pemBlocks, unlessDamaged } from '../x509/pem-blocks.ts';
import { acceptRenewedAuthorities, type RenewedAuthority } from './renewed-authorities.ts';
import { pendingKey } from './requests.ts';

/**
 * The second half of working with an external CA, whose key is not in `pki/`: `certs import` checks and stores what that CA has issued.
 */

/** A file to import. */
export interface GivenFile {
  /** For messages. */
  readonly name: string;
  readonly text: string;
  /** The user gave this file explicitly; otherwise it was found in a directory and may be unrelated. */
  readonly named: boolean;
}

/** The validated content of imported files, not written yet. */
export interface Accepted {
  readonly leaves: readonly AcceptedLeaf[];
  /** CAs whose key is restored. */
  readonly authorities: readonly {
    readonly entry: AuthorityEntry;
    readonly key: SecretPem;
    /** The key is already in `pki/`. */
    readonly isThere: boolean;
  }[];
  readonly renewed: readonly RenewedAuthority[];
  /** The files with the renewed CA certificates, in the order in which they must be written. */
  readonly renewedFiles: readonly PkiFile[];
  /** Files that were ignored, and why. */
  readonly notes: readonly string[];
  readonly warnings: readonly Diagnostic[];
}

interface AcceptedLeaf {
  readonly entry: LeafEntry;
  readonly certificate: Certificate;
  /** The key in `pki/pending/` for which `certs csr` has requested the certificate; undefined if it is for the key in use. */
  readonly pendingKey: SecretPem | undefined;
  /** The same certificate is already installed. */
  readonly isThere: boolean;
  /** Name of the source file, for messages. */
  readonly file: string;
}

/** What is reported about the files. */
interface Report {
  readonly diagnostics: Diagnostic[];
  readonly warnings: Diagnostic[];
  readonly notes: string[];
}

/**
 * Determines what imported files are for. Certificates are matched by their public key to pending keys and keys in use; private keys
 * to their CA certificate. A CA certificate renews the CA with the same key, or completes its chain.
 * @throws BootstrapError with everything that cannot be used, and why
 */
export function acceptGiven(
  inventory: PkiInventory,
  store: PkiStore,
  files: readonly GivenFile[],
  now: Date,
): Accepted {
  const before = readStoredPki(inventory, store);
  const report: Report = { diagnostics: [], warnings: [...before.warnings], notes: [] };
  const { certificates, keys } = readGiven(files, report);

  const signed = certificates.filter(({ content }) => !isAuthority(content));
  const cas = certificates.filter(({ content }) => isAuthority(content));
  // CA certificates that accompany signed certificates are only their chain: they renew no CA, which would restart components
  const candidates = signed.length ? [] : cas.map(({ file, content }) => ({ file: file.name, certificate: content }));
  const { renewed, files: renewedFiles, diagnostics } = acceptRenewedAuthorities(candidates, before, inventory, now);
  failWith(diagnostics, 'the given files');
  if (renewed.length) rejectDuringRotation(store, 'imported');

  // the other checks use the renewed CAs, because a renewal can replace a CA that has expired
  const stored = readStoredPki(inventory, inMemory(store, new Map(renewedFiles.map((file) => [file.path, file]))));
  if (!renewed.length) failWith(blockers(stored, now, store), store.directory);

  const authorities = keys.flatMap((key) => acceptKey(key, stored, store, report));

  // a CA certificate that was not used normally gets only a note. It is an error if the files contain nothing else
  const unused = cas.flatMap((ca) => explainUnusedAuthority(ca, stored));
  const isEverythingUnused = unused.length === certificates.length + keys.length;
  // it is also an error if the user evidently wanted to import a reissued CA. The file may contain its chain too, and those
  // certificates are already known, so they do not count as unused above
  const isReissueIgnored =
    !renewed.length && !signed.length && !keys.length && cas.some(({ content }) => isReissued(content, stored));
  if (isEverythingUnused || isReissueIgnored) report.diagnostics.push(...unused);
  else report.notes.push(...unused.map(({ message }) => message));

  const demands = { algorithm: inventory.algorithm, certValidity: inventory.certValidity, now };
  const { leaves, strangers } = acceptLeaves(signed, stored, store, demands, report);
  const isNothingAccepted = !leaves.length && !authorities.length;
  for (const { file, content } of strangers) {
    const text = `${file.name}: ${subjectText(content)} matches no key of this cluster`;
    if (file.named || isNothingAccepted) report.diagnostics.push(error(text));
    else report.notes.push(`${text}, ignored`);
  }

  failWith(report.diagnostics, 'the given files');
  return { leaves, authorities, renewed, renewedFiles, notes: report.notes, warnings: report.warnings };
}

const knownAuthorities = ({ authorities }: ParsedPki): readonly Certificate[] =>
  [...authorities.values()].flatMap(({ bundle, chain }) => [...bundle, ...chain]);

/** Whether the cluster directory has this CA, but only with older certificates. */
function isReissued(ca: Certificate, stored: ParsedPki): boolean {
  const same = knownAuthorities(stored).filter((each) => hasSameKey(each, ca));
  return same.length > 0 && !hasCertificate(same, ca) && same.every(({ notBefore }) => notBefore <= ca.notBefore);
}

/** Why a CA certificate is not imported; empty if the cluster directory has it. */
function explainUnusedAuthority({ file, content }: Given<Certificate>, stored: ParsedPki): readonly Diagnostic[] {
  const known = knownAuthorities(stored);
  if (hasCertificate(known, content)) return [];

  const ignored = `${file.name}: ignored the CA certificate ${subjectText(content)}`;
  const current = known.find((each) => hasSameKey(each, content));
  if (!current)
    return [error(`${ignored}, which is not a CA of this cluster`, `to replace a CA, run ${ROTATE_COMMAND}`)];
  if (current.notAfter >= content.notAfter) {
    const hint = 'to use it anyway, replace that certificate in the files of pki/ that contain it';
    return [error(`${ignored}, because the current one is valid until ${day(current.notAfter)}`, hint)];
  }
  return [error(`${ignored}; to renew that CA, import it without signed certificates`)];
}

const ROTATE_COMMAND = suggest('bootstrap certs rotate-ca NAME --new-ca NAME=FILE');

const OTHER_ISSUER_HINT = `the CA in pki/ must sign it directly. To let an intermediate CA sign, make it the CA: for a new cluster with ${suggest('bootstrap init --pki')} in an empty directory, otherwise with ${ROTATE_COMMAND}`;

/** Only private keys of CAs can be imported. */
function acceptKey(
  { file, content: key }: Given<SecretPem>,
  { authorities }: ParsedPki,
  store: PkiStore,
  { diagnostics }: Report,
): Accepted['authorities'] {
  const known = [...authorities.values()].filter(({ certificate }) => certificate);
  const found = known.find(({ certificate }) => certificate && matchesCertificate(certificate, key));
  if (found) return [{ entry: found.entry, key, isThere: found.key !== undefined }];

  const caFiles = known.map(({ entry }) => store.shown(`${entry.path}.crt`)).join(', ') || 'none';
  const text = `${file.name}: contains a private key that matches no CA here`;
  diagnostics.push(error(text, `CA certificates: ${caFiles}`));
  return [];
}

const HINTS: Partial<Record<Mismatch['kind'], string>> = {
  issuer: OTHER_ISSUER_HINT,
  subject: 'the CA must keep the subject of the request; with Vault, use sign-verbatim',
};

/**
 * Selects the usable certificate with the latest expiration for each key. `strangers` are certificates that match no key here.
 */
function acceptLeaves(
  certificates: readonly Given<Certificate>[],
  stored: ParsedPki,
  store: PkiStore,
  demands: CertificateRequirements,
  { diagnostics, warnings, notes }: Report,
): { readonly leaves: readonly AcceptedLeaf[]; readonly strangers: readonly Given<Certificate>[] } {
  const candidates = candidatesByKey(stored, store);
  const matches = certificates.flatMap(({ file, content: certificate }) => {
    const candidate = candidates.get(certificate.publicKeyInfo.toString('hex'));
    const issuer = candidate && stored.authorities.get(candidate.leaf.entry.authority)?.certificate;
    if (!issuer) return [];
    const mismatches = findMismatches(certificate, candidate.leaf.entry, issuer, demands);
    // unusable certificates come last, so their errors are reported only if the key has no usable one
    const rank = mismatches.some(({ harmful }) => harmful) ? 0 : certificate.notAfter;
    return [{ file, certificate, ...candidate, mismatches, rank }];
  });

  const accepted = new Map<LeafEntry, AcceptedLeaf>();
  for (const { file, certificate, leaf, pending, mismatches } of matches.sort((a, b) => b.rank - a.rank)) {
    const { entry } = leaf;
    const better = accepted.get(entry);
    if (better) {
      notes.push(`${file.name}: ignored, because ${better.file} is for the same key`);
      continue;
    }

    for (const { kind, message: mismatch, harmful } of mismatches) {
      const message = `${file.name}: the certificate for ${entry.path} ${mismatch}`;
      if (harmful) diagnostics.push(error(message, HINTS[kind]));
      else warnings.push(warning(message));
    }

    const isKeyInstalled = !pending || pending.reveal() === leaf.key?.reveal();
    const isThere = leaf.certificate?.fingerprint === certificate.fingerprint && isKeyInstalled;
    accepted.set(entry, { entry, certificate, pendingKey: pending, isThere, file: file.name });
  }

  return {
    leaves: stored.leaves.flatMap(({ entry }) => accepted.get(entry) ?? []),
    strangers: certificates.filter(({ content }) => !matches.some(({ certificate }) => certificate === content)),
  };
}

/**
 * Writes the imported files: each key, then its certificate; the pending keys are removed last. All files are written to temporary
 * files before the first rename. To resume after a SIGKILL, call this again with the same files.
 * @returns the written paths, relative to the cluster directory
 */
export async function takeIn(
  { leaves, authorities, renewedFiles }: Accepted,
  store: PkiStore,
): Promise<readonly string[]> {
  for (const file of renewedFiles) await store.write([file]);

  const files: PkiFile[] = [];
  for (const { entry, key, isThere } of authorities) {
    if (!isThere) files.push({ path: `${entry.path}.key`, content: key });
  }
  for (const { entry, certificate, pendingKey: key, isThere } of leaves) {
    if (isThere) continue;
    if (key) files.push({ path: `${entry.path}.key`, content: key });
    files.push({ path: `${entry.path}.crt`, content: certificate.pem });
  }
  if (files.length) await store.write(files);

  const usedPendingKeys = leaves.filter((leaf) => leaf.pendingKey).map(({ entry }) => pendingKey(entry.path));
  if (usedPendingKeys.length) await store.remove(usedPendingKeys);
  return [...new Set([...renewedFiles, ...files].map(({ path }) => `pki/${path}`))];
}

/** A key that an imported certificate can be for. */
interface Candidate {
  readonly leaf: StoredLeaf;
  /** Undefined for the key in use. */
  readonly pending: SecretPem | undefined;
}

/** The candidates by their public key. Pending keys take precedence. */
function candidatesByKey({ leaves }: ParsedPki, store: PkiStore): ReadonlyMap<string, Candidate> {
  const inUse = leaves.map((leaf) => ({ leaf, key: leaf.key, pending: undefined }));
  const requested = leaves.map((leaf) => {
    const file = store.read(pendingKey(leaf.entry.path));
    const pending = file && new SecretPem(file.text);
    return { leaf, key: pending, pending };
  });

  const found = new Map<string, Candidate>();
  for (const { leaf, key, pending } of [...inUse, ...requested]) {
    const publicKey = key && unlessDamaged(() => publicKeyOf(key));
    if (publicKey) found.set(publicKeyInfoOf(publicKey).toString('hex'), { leaf, pending });
  }
  return found;
}

interface Given<T> {
  readonly file: GivenFile;
  readonly content: T;
}

interface GivenContent {
  readonly certificates: Given<Certificate>[];
  readonly keys: Given<SecretPem>[];
}

/** Reads certificates and private keys from PEM files. Signing requests are skipped. */
function readGiven(files: readonly GivenFile[], { diagnostics }: Report): GivenContent {
  const content: GivenContent = { certificates: [], keys: [] };
  for (const file of files) {
    const reportDamage = ({ message, hint }: PemError) => diagnostics.push(error(`${file.name}: ${message}`, hint));
    unlessDamaged(() => addContent(content, file), reportDamage);
  }
  return content;
}

/** @throws PemError if the file is damaged, or has no certificate or key although it should */
function addContent({ certificates, keys }: GivenContent, file: GivenFile): void {
  const countBefore = certificates.length + keys.length;
  const blocks = pemBlocks(file.text);
  for (const { label, pem } of blocks) {
    if (label === 'CERTIFICATE' || label === 'PKCS7') certificates.push({ file, content: readCertificate(pem) });
    else if (label.endsWith('PRIVATE KEY')) {
      const key = new SecretPem(pem);
      privateKey(key); // throws if the key is invalid
      keys.push({ file, content: key });
    }
  }

  const hasContent = certificates.length + keys.length > countBefore;
  const mayBeUnrelated = !file.named && blocks.length > 0;
  if (hasContent || mayBeUnrelated) return;

  if (blocks.some(({ label }) => label.endsWith('CERTIFICATE REQUEST')))
    throw new PemError('is a signing request, not the signed certificate');
  throw noCertificate(file.text);
}
