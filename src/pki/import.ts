import { readdirSync, statSync } from 'node:fs';
import { join } from 'node:path';
import { BootstrapError, type Diagnostic, error } from '../util/errors.ts';
import { shellQuoted } from '../util/posix-quote.ts';
import { Secret } from '../util/secret.ts';
import { lifeProblems } from './checks/assess.ts';
import type { PkiInventory } from './inventory.ts';
import { copiedEncryptionFiles } from './secrets/encryption.ts';
import { type PkiFile, type PkiStore, readStored } from './store.ts';
import { failWith, type ParsedPki, readStoredPki, SERVICE_ACCOUNT, type StoredAuthority } from './stored.ts';
import { CHAIN, findIssuers } from './trust/chain.ts';
import { checkGivenAuthority, describeIntermediate, type GivenAuthority } from './trust/given-authority.ts';
import { warnAboutOtherTrust } from './trust/other-trust.ts';
import {
  type Certificate,
  certificatesIn,
  hasCertificate,
  isAuthority,
  isIssuedBy,
  isSelfIssued,
  issuerText,
  joinPem,
  subjectText,
} from './x509/certificate.ts';
import { canonicalPem, unlessDamaged } from './x509/pem-blocks.ts';

/** Takes over the CAs and the service-account key of an existing cluster or directory into `pki/`. */

export interface ImportedPki {
  /** The written paths, relative to the cluster directory, with slashes; empty if everything was already imported. */
  readonly written: readonly string[];
  /** Information for the user: missing files that will be generated, certificates that cannot be issued here. */
  readonly notes: readonly string[];
}

/** An existing PKI with the layout of kubeadm's `/etc/kubernetes/pki`. */
export interface PkiSource {
  /** The name of the entire source for messages. */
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

/** @throws BootstrapError `usage` if the directory does not exist; `failed` if its CA has the file names of another tool */
export function pkiDirectory(directory: string): PkiSource {
  if (!statSync(directory, { throwIfNoEntry: false })?.isDirectory()) {
    throw new BootstrapError('usage', `${directory}: directory not found`);
  }
  const shown = (file: string) => join(directory, file);
  const source: PkiSource = { name: directory, shown, read: (file) => readStored(shown(file))?.text };
  if (!source.read('ca.key')) rejectOtherFileNames(source);
  return source;
}

/**
 * Rejects a directory whose CA has the file names of another tool, and suggests a command that converts it. cfssl writes
 * NAME.pem and NAME-key.pem. cert-manager writes tls.crt and tls.key, next to a ca.crt with the root, which we would take for a
 * CA without its key.
 */
function rejectOtherFileNames({ name, shown, read }: PkiSource): void {
  const hasCa = read('ca.crt') !== undefined;
  const ofCfssl = readdirSync(name)
    .filter((file) => (hasCa ? file === 'ca-key.pem' : file.endsWith('-key.pem')))
    .map((key) => ['cfssl', key.replace(/-key\.pem$/, '.pem'), key] as const);
  const pairs = [['cert-manager', 'tls.crt', 'tls.key'] as const, ...ofCfssl].flatMap(([tool, file, key]) => {
    const [ca] = certificatesIn(read(file) ?? '');
    return ca && isAuthority(ca) && read(key) ? { tool, file, key, isRoot: isSelfIssued(ca) } : [];
  });
  // next to an intermediate CA, a root is only its issuer
  const found = pairs.find(({ isRoot }) => !isRoot) ?? pairs[0];
  if (!found) return;

  const { tool, file, key } = found;
  const chain = new Set([file, ...pairs.filter(({ isRoot }) => isRoot && !found.isRoot).map((each) => each.file)]);
  if (hasCa) chain.add('ca.crt');
  const quoted = (each: string) => shellQuoted(shown(each));
  const command = `mkdir -m 700 ${quoted('cluster')} && awk 1 ${[...chain].map(quoted).join(' ')} >${quoted('cluster/ca.crt')} && cp ${quoted(key)} ${quoted('cluster/ca.key')}`;
  const message = `${name}: has the file names of ${tool} (${file}, ${key}), but --pki reads ca.crt and ca.key`;
  throw new BootstrapError('failed', message, { hint: `run \`${command}\`, and pass --pki ${quoted('cluster')}` });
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

  const given = readSource(source, inventory);
  const plan: ImportPlan = { source, store, given, certificates: [], keys: [], diagnostics: [], notes: [] };
  for (const authority of given.authorities.values()) planAuthority(plan, authority, inventory, now);
  planServiceAccount(plan);

  const files = newFilesOf(plan);
  failWith(plan.diagnostics, source.name);

  // a running cluster provides its nodes' certificates. A directory with a service-account key is from an existing cluster, so
  // the keys that encrypt its Secrets are copied too
  const others = source.leaves ?? (given.serviceAccount.key ? copiedEncryptionFiles(source.read) : []);
  files.push(...others.filter(({ path }) => !store.read(path)));
  if (files.length) await store.write(files);

  const trustNotes = warnAboutOtherTrust(store).map(({ message, hint }) => `${message}; ${hint}`);
  return { written: files.map(({ path }) => `pki/${path}`), notes: [...plan.notes, ...trustNotes] };
}

/** Collects the files and problems of an import, before anything is written. */
interface ImportPlan {
  readonly source: PkiSource;
  readonly store: PkiStore;
  /** The CAs and the service account key pair of the source. */
  readonly given: ParsedPki;
  readonly certificates: PkiFile[];
  readonly keys: PkiFile[];
  readonly diagnostics: Diagnostic[];
  readonly notes: string[];
}

function readSource(source: PkiSource, inventory: PkiInventory): ParsedPki {
  const read = (file: string) => {
    const text = source.read(file);
    return text === undefined ? undefined : { text, mode: 0o600 };
  };

  const onlyAuthorities = { ...inventory, leaves: [], tokens: [] };
  // `true` marks an import, in which `ca.crt` may contain several certificates
  return readStoredPki(onlyAuthorities, { directory: source.name, shown: source.shown, read }, true);
}

function planAuthority(plan: ImportPlan, authority: StoredAuthority, inventory: PkiInventory, now: Date): void {
  const { source, store, certificates, keys, diagnostics, notes } = plan;
  const { entry, key } = authority;
  const isClusterCa = entry.name === 'kubernetes';
  const isRunningCluster = source.leaves !== undefined;
  const certificateFile = `${entry.path}.crt`;
  const keyFile = `${entry.path}.key`;

  const certificate = findUsedSigner(authority, source, store) ?? authority.certificate;
  if (!certificate) {
    if (key || isClusterCa || isRunningCluster) reportMissing(plan, certificateFile);
    else noteMissing(plan, certificateFile, 'a new CA will be generated');
    return;
  }

  const file = source.shown(certificateFile);
  const known = [...authority.bundle, ...authority.chain];
  const issuers = findIssuers([certificate], known);
  const ca = { name: entry.name, file, certificate, key, issuers };
  // a cluster that runs with this CA must stay manageable; `certs check` reports what is wrong
  const problems = isRunningCluster ? lifeProblems(certificate, file, now) : checkGivenAuthority(ca, inventory, now);
  diagnostics.push(...problems);

  const bundle = selectTrusted(plan, authority, ca);
  const chain = isClusterCa ? findIssuers(bundle, known) : [];
  const trustsIssuer = issuers.some((each) => hasCertificate(bundle, each));
  if (!trustsIssuer) notes.push(...describeIntermediate(ca));

  certificates.push({ path: certificateFile, content: certificate.pem });
  if (bundle.length > 1) certificates.push({ path: `${entry.path}-bundle.crt`, content: joinPem(bundle) });
  if (chain.length) certificates.push({ path: CHAIN, content: joinPem(chain) });
  if (key) keys.push({ path: keyFile, content: key });
  else noteMissing(plan, keyFile, 'this CA cannot issue certificates here');
}

/** A new cluster trusts the issuers of its CA only if a bundle file lists them. An existing cluster keeps its trust. */
function selectTrusted(
  { source, store, given, diagnostics }: ImportPlan,
  { entry, bundle }: StoredAuthority,
  { file, certificate, issuers }: GivenAuthority,
): readonly Certificate[] {
  const bundleFile = `${entry.path}-bundle.crt`;
  const listed = certificatesIn(source.read(bundleFile) ?? store.read(bundleFile)?.text ?? '');
  // the service account key is imported to keep tokens valid, which only an existing cluster has
  const isExistingCluster = given.serviceAccount.key !== undefined;
  if (isExistingCluster) return bundle;

  const trusted = bundle.filter((each) => hasCertificate(listed, each) || !hasCertificate(issuers, each));

  // a certificate that seems unrelated may be the root, above a missing issuer
  const top = issuers.at(-1) ?? certificate;
  const unrelated = trusted.find((each) => !hasCertificate([certificate, ...listed], each));
  if (unrelated && !isSelfIssued(top)) {
    const text = `${file}: contains ${subjectText(unrelated)}, but not ${issuerText(top)}, the issuer of ${subjectText(top)}`;
    const hint = `complete the chain. To trust other CAs too, list them in ${source.shown(bundleFile)}`;
    diagnostics.push(error(text, hint));
  }
  return trusted;
}

function planServiceAccount(plan: ImportPlan): void {
  const { source, given, certificates, keys } = plan;
  const { key, publicKeys } = given.serviceAccount;
  if (publicKeys !== undefined) certificates.push({ path: SERVICE_ACCOUNT.publicKeys, content: publicKeys });

  if (key) keys.push({ path: SERVICE_ACCOUNT.key, content: key });
  else if (publicKeys !== undefined || source.leaves) reportMissing(plan, SERVICE_ACCOUNT.key);
  else {
    // a directory with only CAs is for a new cluster, which has no tokens
    const hasTokens = source.read('apiserver.crt') !== undefined || source.read('admin.crt') !== undefined;
    const loss = hasTokens ? ', which invalidates all existing service account tokens' : '';
    noteMissing(plan, SERVICE_ACCOUNT.key, `a new key pair will be generated${loss}`);
  }
}

function reportMissing({ source, diagnostics }: ImportPlan, file: string): void {
  diagnostics.push(error(`${source.shown(file)}: is missing`));
}

function noteMissing({ source, store, notes }: ImportPlan, file: string, effect: string): void {
  if (!store.read(file)) notes.push(`${source.shown(file)}: not found: ${effect}`);
}

/** The planned files that `pki/` lacks. Reports files that exist with different content. */
function newFilesOf({ source, store, certificates, keys, diagnostics }: ImportPlan): PkiFile[] {
  const files: PkiFile[] = [];
  // certificates first: for a CA with only a key, the next `init` would issue a new certificate
  for (const file of [...certificates, ...keys]) {
    const existing = store.read(file.path)?.text;
    if (existing === undefined) files.push(file);
    else if (!isSame(existing, file)) {
      const hint = 'existing files are not overwritten: import into a new cluster directory';
      const message = `${store.shown(file.path)}: already exists and differs from ${source.shown(file.path)}`;
      diagnostics.push(error(message, hint));
    }
  }
  return files;
}

/**
 * Selects the signing CA from a file with several certificates, if no key identifies it: the one that was imported earlier, or that issued
 * certificates of the running cluster.
 */
function findUsedSigner({ entry, key, bundle }: StoredAuthority, source: PkiSource, store: PkiStore) {
  if (key || bundle.length < 2) return undefined;

  const candidates = certificatesIn(source.read(`${entry.path}.crt`) ?? '');
  const imported = certificatesIn(store.read(`${entry.path}.crt`)?.text ?? '');
  // keys are not strings; in a certificate file, only the first certificate is the leaf
  const leaves = (source.leaves ?? []).flatMap(({ content }) =>
    typeof content === 'string' ? certificatesIn(content).slice(0, 1) : [],
  );
  return candidates.find((ca) => hasCertificate(imported, ca) || leaves.some((leaf) => isIssuedBy(leaf, ca)));
}

function isSame(existing: string, { content }: PkiFile): boolean {
  const text = content instanceof Secret ? content.reveal() : content;
  return unlessDamaged(() => canonicalPem(existing)) === text;
}
