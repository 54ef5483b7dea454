import type { KeyObject } from 'node:crypto';
import { suggest } from '../util/advice.ts';
import { BootstrapError, type Diagnostic, error, warning } from '../util/errors.ts';
import { shellQuoted } from '../util/posix-quote.ts';
import { type Pem, SecretPem, SecretText } from '../util/secret.ts';
import { hasConflictMarkers } from '../util/text.ts';
import type { AuthorityEntry, LeafEntry, PkiInventory, TokenEntry } from './inventory.ts';
import type { AuthorityName } from './pki.ts';
import type { PkiStore, StoredFile } from './store.ts';
import { CHAIN, findIssuers } from './trust/chain.ts';
import { warnAboutIssuers } from './trust/issuer-limits.ts';
import {
  type Certificate,
  isAuthority,
  readCertificate,
  readCertificates,
  uniqueCertificates,
} from './x509/certificate.ts';
import {
  keyAlgorithm,
  matchesCertificate,
  privateKey,
  publicKeyOf,
  publicKeys,
  samePublicKey,
  signatureDigest,
} from './x509/keys.ts';
import { canonicalPem, MERGE_CONFLICT, PemError, RESOLVE_CONFLICT, unlessDamaged } from './x509/pem-blocks.ts';

/** Parses the CAs, keys and certificates in `pki/`, and reports damaged files and keys that do not match. */

/** The parsed files under `pki/`, with all checks that do not depend on the time. */
export interface ParsedPki {
  readonly authorities: ReadonlyMap<AuthorityName, StoredAuthority>;
  readonly serviceAccount: StoredServiceAccount;
  readonly leaves: readonly StoredLeaf[];
  readonly tokens: readonly StoredToken[];
  readonly warnings: readonly Diagnostic[];
}

/** If both exist, key and certificate belong together. */
export interface StoredAuthority {
  readonly entry: AuthorityEntry;
  readonly certificate: Certificate | undefined;
  readonly key: SecretPem | undefined;
  /** All trusted certificates, including its own. */
  readonly bundle: readonly Certificate[];
  readonly hasBundleFile: boolean;
  /** The issuers of the certificates in `bundle`, which are not trusted themselves; only for the cluster CA. */
  readonly chain: readonly Certificate[];
}

interface StoredServiceAccount {
  readonly key: SecretPem | undefined;
  /** The content of the file, which includes the public key of `key`. */
  readonly publicKeys: Pem | undefined;
}

export interface StoredLeaf {
  readonly entry: LeafEntry;
  readonly certificate: Certificate | undefined;
  readonly key: SecretPem | undefined;
  /** The key is encrypted and was not decrypted: whether it matches the certificate is unknown. */
  readonly isLocked?: boolean;
  /** Why the certificate file is invalid, as a phrase that follows its name in a message: `contains no PEM certificate`. */
  readonly damage: string | undefined;
}

interface StoredToken {
  readonly entry: TokenEntry;
  readonly token: SecretText | undefined;
}

/** The files of the service account key pair, and their common base name. */
export const SERVICE_ACCOUNT = { path: 'sa', key: 'sa.key', publicKeys: 'sa.pub' } as const;

/** Where CAs and keys are read from: `pki/`, or a directory with the same layout that is being imported. */
export type PkiReading = Pick<PkiStore, 'directory' | 'shown' | 'read'>;

/**
 * Reads all files of the inventory. Damaged leaf certificates are part of the result, because they can be reissued.
 * @param isImported `ca.crt` can contain several certificates; `bundle` then has all of them
 * @throws BootstrapError with all damaged or mismatched files of CAs, the service account key pair and tokens
 */
export function readStoredPki(inventory: PkiInventory, store: PkiReading, isImported = false): ParsedPki {
  const reader = new PkiReader(store);
  const authorities = new Map(inventory.authorities.map((entry) => [entry.name, reader.authority(entry, isImported)]));
  const serviceAccount = reader.serviceAccount();
  const leaves = inventory.leaves.map((entry) => reader.leaf(entry));
  const tokens = inventory.tokens.map((entry) => reader.token(entry));

  failWith(reader.diagnostics, store.directory);
  const warnings = [...reader.warnings, ...warnAboutIssuers(inventory, store)];
  return { authorities, serviceAccount, leaves, tokens, warnings };
}

/**
 * Reads one CA that is being imported.
 * @throws BootstrapError like `readStoredPki`
 */
export function readGivenAuthority(entry: AuthorityEntry, source: PkiReading): StoredAuthority {
  const reader = new PkiReader(source, 'pass the certificate and the key of a CA as PEM');
  const authority = reader.authority(entry, true);
  failWith(reader.diagnostics, source.directory);
  return authority;
}

/** The certificate for the key. Without a key, the first one that has issued none of the others: a chain can be in any order. */
function findSigner(all: readonly Certificate[], key: SecretPem | undefined): Certificate | undefined {
  if (all.length < 2) return all[0];

  const hasIssuedOthers = (ca: Certificate) => all.some((other) => findIssuers([other], [ca]).length > 0);
  const isSigner = (ca: Certificate) => (key ? matchesCertificate(ca, key) : !hasIssuedOthers(ca));
  return all.find(isSigner) ?? all[0];
}

/** Throws an error for the problems, if any. */
export function failWith(diagnostics: readonly Diagnostic[], where: string, commonHint?: string): void {
  const [first] = diagnostics;
  if (!first) return;

  if (diagnostics.length === 1) {
    const hint = commonHint ?? first.hint;
    throw new BootstrapError('failed', first.message, hint === undefined ? {} : { hint });
  }

  throw new BootstrapError('failed', `${where}: ${diagnostics.length} errors`, {
    diagnostics,
    ...(commonHint !== undefined && { hint: commonHint }),
  });
}

/** Collects all problems, so that they are reported together. */
class PkiReader {
  readonly diagnostics: Diagnostic[] = [];
  readonly #readableByOthers: { readonly file: string; readonly mode: number }[] = [];
  readonly #store: PkiReading;
  readonly #defaultHint: string;

  constructor(store: PkiReading, defaultHint = 'restore it from a backup; it is never overwritten') {
    this.#defaultHint = defaultHint;
    this.#store = store;
  }

  /** One warning for all files with wrong permissions: one command fixes them, and after a copy or `git clone` it is every key. */
  get warnings(): readonly Diagnostic[] {
    const [first, ...more] = this.#readableByOthers;
    if (!first) return [];

    const shown = this.#store.shown(first.file);
    const mode = `mode ${first.mode.toString(8).padStart(4, '0')}`;
    if (!more.length)
      return [warning(`${shown}: readable by other users (${mode})`, `chmod 600 ${shellQuoted(shown)}`)];

    const text = `${shown} and ${more.length} more keys and tokens: readable by other users (${mode})`;
    return [warning(text, `chmod -R go= ${shellQuoted(this.#store.directory)}`)];
  }

  authority(entry: AuthorityEntry, isImported: boolean): StoredAuthority {
    const certificateFile = `${entry.path}.crt`;
    const keyFile = `${entry.path}.key`;
    const bundleFile = `${entry.path}-bundle.crt`;

    const inCertificateFile = this.#certificates(certificateFile);
    // with more than one, kube-controller-manager does not start: "expected 1 certificate, found 2"
    if (inCertificateFile.length > 1 && !isImported) {
      const hint = `keep only the signing one, and move all trusted ones to ${this.#store.shown(bundleFile)}`;
      this.#report(certificateFile, `contains ${inCertificateFile.length} certificates instead of one`, hint);
    }

    const key = this.#signingKey(keyFile);
    const certificate = findSigner(inCertificateFile, key);
    const inBundleFile = this.#certificates(bundleFile);
    // a bundle file is used unchanged, because another order would restart the processes that read it
    const bundle =
      inBundleFile.length && !isImported ? inBundleFile : uniqueCertificates([...inBundleFile, ...inCertificateFile]);
    const chain = entry.name === 'kubernetes' ? findIssuers(bundle, this.#certificates(CHAIN)) : [];
    const authority = { entry, certificate, key, bundle, hasBundleFile: inBundleFile.length > 0, chain };
    if (!certificate) return authority;

    if (!isAuthority(certificate)) this.#report(certificateFile, 'is not a CA certificate');
    this.#checkStrength(certificateFile, certificate.publicKey);
    if (key && !matchesCertificate(certificate, key)) {
      this.#report(keyFile, `does not match ${this.#store.shown(certificateFile)}`, 'replace them by a matching pair');
    }
    if (!bundle.some(({ fingerprint }) => fingerprint === certificate.fingerprint)) {
      const hint = 'add it: otherwise certificates of this CA are not trusted';
      this.#report(bundleFile, `does not contain ${this.#store.shown(certificateFile)}`, hint);
    }

    return authority;
  }

  serviceAccount(): StoredServiceAccount {
    const { key: keyFile, publicKeys: publicFile } = SERVICE_ACCOUNT;
    const key = this.#signingKey(keyFile);
    const text = this.#store.read(publicFile)?.text;
    if (text === undefined) return { key, publicKeys: undefined };

    const accepted = this.#parsed(publicFile, () => publicKeys(text));
    if (accepted && !accepted.length) this.#report(publicFile, 'contains no PEM public key');
    else if (key && accepted && !accepted.some((other) => samePublicKey(other, publicKeyOf(key)))) {
      const message = `does not contain the public key of ${this.#store.shown(keyFile)}`;
      this.#report(publicFile, message, 'remove it: it is regenerated from the key');
    }

    return { key, publicKeys: normalizedPem(text) as Pem };
  }

  leaf(entry: LeafEntry): StoredLeaf {
    return storedLeaf(entry, this.#store, this.#secret(`${entry.path}.key`));
  }

  /** Never regenerated automatically: a new token would lock out its node until the next `apply`. The user can remove the file. */
  token(entry: TokenEntry): StoredToken {
    const stored = this.#store.read(entry.path);
    if (!stored) return { entry, token: undefined };

    this.#noteMode(entry.path, stored);
    const token = readToken(stored.text);
    if (hasConflictMarkers(stored.text)) this.#report(entry.path, MERGE_CONFLICT, RESOLVE_CONFLICT);
    else if (!token) {
      this.#report(
        entry.path,
        'is not a token: 43 letters, digits, "-" and "_" on one line',
        `restore it from a copy of pki/, or remove it: a new one is generated, and ${suggest('bootstrap apply')} installs it on ${entry.node}`,
      );
    }
    return { entry, token };
  }

  #secret(file: string): SecretPem | undefined {
    const stored = this.#store.read(file);
    if (!stored) return undefined;
    this.#noteMode(file, stored);
    return new SecretPem(normalizedPem(stored.text));
  }

  /** The key of a CA, or the service account key; undefined if it is missing or damaged. */
  #signingKey(file: string): SecretPem | undefined {
    const pem = this.#secret(file);
    const key = pem && this.#parsed(file, () => privateKey(pem));
    if (!key) return undefined;

    this.#checkStrength(file, key);
    return pem;
  }

  #noteMode(file: string, { mode }: StoredFile): void {
    if (mode & 0o077) this.#readableByOthers.push({ file, mode });
  }

  #checkStrength(file: string, key: KeyObject): void {
    if (signatureDigest(key)) return;
    const hint = 'use RSA with 2048 bits or more, or ECDSA on P-256, P-384 or P-521';
    this.#report(file, `contains a key of type ${keyAlgorithm(key)}`, hint);
  }

  #certificates(file: string): readonly Certificate[] {
    const text = this.#store.read(file)?.text;
    if (text === undefined) return [];
    return this.#parsed(file, () => readCertificates(text)) ?? [];
  }

  #parsed<T>(file: string, read: () => T): T | undefined {
    return unlessDamaged(read, ({ message, hint }) => this.#report(file, message, hint));
  }

  #report(file: string, message: string, hint = this.#defaultHint): void {
    this.diagnostics.push(error(`${this.#store.shown(file)}: ${message}`, hint));
  }
}

/** Reformats PEM so that Go and OpenSSL on the nodes can read it. A damaged text is returned unchanged: parsing it reports the error. */
const normalizedPem = (text: string): string => unlessDamaged(() => canonicalPem(text)) ?? text;

/** A leaf certificate on disk with its key; damage is part of the result. */
export function storedLeaf(entry: LeafEntry, store: PkiReading, key: SecretPem | undefined): StoredLeaf {
  const stored = store.read(`${entry.path}.crt`);
  try {
    return { entry, key, certificate: stored && readCertificate(stored.text), damage: undefined };
  } catch (error) {
    if (!(error instanceof PemError)) throw error;
    return { entry, key, certificate: undefined, damage: error.message };
  }
}

/** Base64url without padding (RFC 4648, section 5), which needs no quoting in headers and YAML. */
const TOKEN = /^[A-Za-z0-9_-]{43}$/;

/** Parses the content of a token file; undefined if it is damaged. */
export function readToken(text: string): SecretText | undefined {
  const token = text.replace(/\r?\n$/, '');
  return TOKEN.test(token) ? new SecretText(token) : undefined;
}
