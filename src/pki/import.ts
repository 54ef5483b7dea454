import { statSync } from 'node:fs';
import { join } from 'node:path';
import { BootstrapError, type Diagnostic, error } from '../util/errors.ts';
import { Secret } from '../util/secret.ts';
import { lifeProblems } from './checks/assess.ts';
import type { PkiInventory } from './inventory.ts';
import { type PkiFile, type PkiStore, readStored } from './store.ts';
import { failWith, readStoredPki, SERVICE_ACCOUNT, type StoredAuthority } from './stored.ts';
import { CHAIN, findIssuers } from './trust/chain.ts';
import { checkGivenAuthority, describeIntermediate } from './trust/given-authority.ts';
import { warnAboutOtherTrust } from './trust/other-trust.ts';
import {
  certificatesIn,
  hasCertificate,
  isIssuedBy,
  isSelfIssued,
  issuerText,
  joinPem,
  subjectText,
} from './x509/certificate.ts';
import { canonicalPem, unlessDamaged } from './x509/pem-blocks.ts';

export interface ImportedPki {
  /** The written paths, relative to the cluster directory, with slashes; empty if everything was already imported. */
  readonly written: readonly string[];
  /** Information for the user: missing files that will be generated, certificates that cannot be issued here. */
  readonly notes: readonly string[];
}

/** An existing PKI with the layout of kubeadm's `/etc/kubernetes/pki`. */
export interface PkiSource {
  /** The name of the whole source for messages. */
  readonly name: string;
  /** The name of one of its files for messages, by its path in the source: `etcd/ca.crt`. */
  shown(file: string): string;
  read(file: string): string | undefined;
  /**
   * For a running cluster: certificates and keys of its nodes, with their paths in `pki/`. All CAs must then exist, because the
   * cluster would not trust new ones.
   */
  readonly leaves?: readonly PkiFile[];
}

/** @throws BootstrapError `usage` if the directory does not exist */
export function pkiDirectory(directory: string): PkiSource {
  if (!statSync(directory, { throwIfNoEntry: false })?.isDirectory()) {
    throw new BootstrapError('usage', `${directory}: directory not found`);
  }
  const shown = (file: string) => join(directory, file);
  return { name: directory, shown, read: (file) => readStored(shown(file))?.text };
}

/**
 * Imports CAs and the service account key pair. All certificates in `ca.crt` are trusted, except that a new cluster does not trust the
 * issuers of its CA. From a running cluster, leaf certificates are imported too if `pki/` has none yet. The caller must hold the lock on
 * the cluster directory.
 *
 * @throws BootstrapError with all files that are invalid or differ from existing files under `pki/`
 */
export async function importPki(
  source: PkiSource,
  inventory: PkiInventory,
  store: PkiStore,
  { now }: { readonly now: Date },
): Promise<ImportedPki> {
  store.removeStaleTemps();

  const read = (file: string) => {
    const text = source.read(file);
    return text === undefined ? undefined : { text, mode: 0o600 };
  };
  const onlyAuthorities = { ...inventory, leaves: [], tokens: [] };
  const given = readStoredPki(onlyAuthorities, { directory: source.name, shown: source.shown, read }, true);
  const diagnostics: Diagnostic[] = [];
  const notes: string[] = [];
  const diagnostic = (file: string, message: string) => diagnostics.push(error(`${source.shown(file)}: ${message}`));
  const notFound = (file: string, effect: string) => {
    if (!store.read(file)) notes.push(`${source.shown(file)}: not found: ${effect}`);
  };

  const certificates: PkiFile[] = [];
  const keys: PkiFile[] = [];
  // only a cluster that exists has tokens to keep valid
  const isExistingCluster = given.serviceAccount.key !== undefined;
  for (const authority of given.authorities.values()) {
    const { entry, key } = authority;
    const certificate = findUsedSigner(authority, source, store) ?? authority.certificate;
    const certificateFile = `${entry.path}.crt`;
    const keyFile = `${entry.path}.key`;
    if (!certificate) {
      if (key || entry.name === 'kubernetes' || source.leaves) diagnostic(certificateFile, 'is missing');
      else notFound(certificateFile, 'a new CA will be generated');
      continue;
    }
    const file = source.shown(certificateFile);
    const bundleFile = `${entry.path}-bundle.crt`;
    const known = [...authority.bundle, ...authority.chain];
    const issuers = findIssuers([certificate], known);
    const ca = { name: entry.name, file, certificate, key, issuers };
    // a cluster that runs with this CA must stay manageable; `certs check` reports what is wrong
    diagnostics.push(
      ...(source.leaves ? lifeProblems(certificate, file, now) : checkGivenAuthority(ca, inventory, now)),
    );
    const listed = certificatesIn(source.read(bundleFile) ?? store.read(bundleFile)?.text ?? '');
    const bundle = authority.bundle.filter(
      (each) => isExistingCluster || hasCertificate(listed, each) || !hasCertificate(issuers, each),
    );
    const top = issuers.at(-1) ?? certificate;
    const unrelated = bundle.find((each) => !hasCertificate([certificate, ...listed], each));
    // it may be the root, above a missing issuer
    if (unrelated && !isSelfIssued(top) && !isExistingCluster) {
      const text = `${file}: contains ${subjectText(unrelated)}, but not ${issuerText(top)}, the issuer of ${subjectText(top)}`;
      diagnostics.push(
        error(text, `complete the chain. To trust other CAs too, list them in ${source.shown(bundleFile)}`),
      );
    }
    const chain = entry.name === 'kubernetes' ? findIssuers(bundle, known) : [];
    if (!issuers.some((each) => hasCertificate(bundle, each))) notes.push(...describeIntermediate(ca));
    certificates.push({ path: certificateFile, content: certificate.pem });
    if (bundle.length > 1) certificates.push({ path: bundleFile, content: joinPem(bundle) });
    if (chain.length) certificates.push({ path: CHAIN, content: joinPem(chain) });
    if (key) keys.push({ path: keyFile, content: key });
    else notFound(keyFile, 'this CA cannot issue certificates here');
  }

  const { key, publicKeys } = given.serviceAccount;
  if (publicKeys !== undefined) certificates.push({ path: SERVICE_ACCOUNT.publicKeys, content: publicKeys });
  if (key) keys.push({ path: SERVICE_ACCOUNT.key, content: key });
  else if (publicKeys !== undefined || source.leaves) diagnostic(SERVICE_ACCOUNT.key, 'is missing');
  else {
    // a directory with only CAs is for a new cluster, which has no tokens
    const hasTokens = source.read('apiserver.crt') !== undefined || source.read('admin.crt') !== undefined;
    const loss = hasTokens ? ', which invalidates all existing service account tokens' : '';
    notFound(SERVICE_ACCOUNT.key, `a new key pair will be generated${loss}`);
  }

  // certificates first: for a CA with only a key, the next `init` would issue a new certificate
  const files = [...certificates, ...keys].filter((file) => {
    const there = store.read(file.path)?.text;
    if (there !== undefined && !isSame(there, file)) {
      const hint = 'existing files are not overwritten: import into a new cluster directory';
      const message = `${store.shown(file.path)}: already exists and differs from ${source.shown(file.path)}`;
      diagnostics.push(error(message, hint));
    }
    return there === undefined;
  });
  failWith(diagnostics, source.name);
  files.push(...(source.leaves ?? []).filter(({ path }) => !store.read(path)));
  if (files.length) await store.write(files);
  notes.push(...warnAboutOtherTrust(store).map(({ message, hint }) => `${message}; ${hint}`));
  return { written: files.map(({ path }) => `pki/${path}`), notes };
}

/** Without its key, a CA in a chain is identified by an earlier import, or by the certificates of the running cluster. */
function findUsedSigner({ entry, key, bundle }: StoredAuthority, source: PkiSource, store: PkiStore) {
  if (key || bundle.length < 2) return undefined;

  const own = certificatesIn(source.read(`${entry.path}.crt`) ?? '');
  const imported = certificatesIn(store.read(`${entry.path}.crt`)?.text ?? '');
  const leaves = (source.leaves ?? []).flatMap(({ content }) =>
    typeof content === 'string' ? certificatesIn(content).slice(0, 1) : [],
  );
  return own.find((ca) => hasCertificate(imported, ca) || leaves.some((leaf) => isIssuedBy(leaf, ca)));
}

function isSame(there: string, { content }: PkiFile): boolean {
  return unlessDamaged(() => canonicalPem(there)) === (content instanceof Secret ? content.reveal() : content);
}
