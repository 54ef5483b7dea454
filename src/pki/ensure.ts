import type { KeyAlgorithm } from '../config/cluster.ts';
import { suggest } from '../util/advice.ts';
import { type Diagnostic, error, warning } from '../util/errors.ts';
import { type SecretPem, SecretText } from '../util/secret.ts';
import { assessLeaf, blockers, keyHasAlgorithm, type LeafVerdict, type Renewal } from './checks/assess.ts';
import type { PkiInventory } from './inventory.ts';
import { checkExternalCa } from './inventory.ts';
import { type AuthorityName, type CertifiedAuthority, makePki, type Pki, type PkiParts } from './pki.ts';
import { readReplacement } from './records/replacement.ts';
import type { PkiFile, PkiStore } from './store.ts';
import { failWith, type ParsedPki, readStoredPki, SERVICE_ACCOUNT } from './stored.ts';
import { joinPem, readCertificate, shareAuthority } from './x509/certificate.ts';
import { keyAlgorithm, privateKey, publicPem } from './x509/keys.ts';
import { findExcludedName } from './x509/name-constraints.ts';
import { issueReproducibly } from './x509/reproducible.ts';
import { BACKDATED_MS, type Issuing, issueAuthority, issueLeaf, type Signer } from './x509/x509.ts';

/** Brings `pki/` in line with the inventory (`inventory.ts`), and returns the `Pki` that is rendered. */

export interface EnsureOptions extends Sources {
  /** Certificates with less time left than this are renewed, in milliseconds. Default: `renewalWindow`. */
  readonly renewBefore?: number | undefined;
  /** Valid certificates to renew. */
  readonly renewal?: Renewal | undefined;
  /** Runs after all checks, before the first file is written. */
  beforeWriting?(): Promise<unknown>;
}

/** A file under `pki/` that was generated. */
export interface PkiChange {
  readonly kind: 'created' | 'reissued' | 'renewed';
  /** Relative to the cluster directory, with slashes: `pki/nodes/cp1/apiserver.crt`. */
  readonly path: string;
  /** Why it was generated, as phrases that follow the path in a message: `has no key file`. Empty if the file was missing. */
  readonly reasons: readonly string[];
  /** The certificate was renewed with the existing key. */
  readonly keptKey?: true;
}

export type EnsuredPki = Awaited<ReturnType<typeof ensurePki>>;

const MISSING_CA_KEY_HINT = `${suggest('bootstrap certs csr')} creates signing requests for them, ${suggest('bootstrap certs import')} imports the signed certificates; or copy the CA key there, and later remove it with ${suggest('bootstrap certs export --remove-key')}. If it is lost, ${suggest('bootstrap certs rotate-ca CA --lost-key --apply')} replaces the CA`;

/**
 * Generates all missing, expired or mismatched files of the inventory and keeps the rest. CAs, the service account key and tokens are
 * never overwritten: to replace a token, the user removes its file and runs `apply`. Each key is written to disk before its
 * certificate, so that the same call can resume after a SIGKILL at any time. The caller must hold the lock on the cluster directory,
 * and reject the files of `findMissingFiles` first.
 *
 * @throws BootstrapError with all existing files that are invalid or must not be replaced
 */
export async function ensurePki(inventory: PkiInventory, store: PkiStore, options: EnsureOptions) {
  const { now, renewBefore, renewal } = options;
  const { algorithm, certValidity } = inventory;
  store.removeStaleTemps();
  const stored = readStoredPki(inventory, store);
  failWith(blockers(stored, now, store), store.directory);

  const authorities = await makeAuthorities(stored, inventory, options);
  // an external CA is one whose key is not in `pki/`
  const external = [...authorities.values()].filter(({ key }) => !key);
  failWith(
    external.flatMap(({ entry }) => checkExternalCa(inventory, entry.name, store.shown(`${entry.path}.crt`))),
    store.directory,
  );

  const demands = { algorithm, certValidity, now, renewBefore };
  const assessed = stored.leaves.map((leaf) => {
    const issuer = authorities.get(leaf.entry.authority);
    if (!issuer) throw new Error(`the inventory lacks the CA ${leaf.entry.authority}`);
    return assessLeaf(leaf, issuer, demands, store, renewal);
  });
  const diagnostics = assessed.filter((each) => 'severity' in each);
  failWith(diagnostics, store.directory, MISSING_CA_KEY_HINT);
  const verdicts = assessed.filter((each) => 'leaf' in each);
  failWith(excludedNames(authorities, verdicts, store), store.directory);

  const [serviceAccount, leaves] = await Promise.all([
    makeServiceAccount(stored, inventory, options),
    makeLeaves(verdicts, authorities, inventory, options),
  ]);
  const tokens = new Map(stored.tokens.map(({ entry, token }) => [entry.node, token ?? newToken(options)]));
  const { keys, certificates, changes } = newFiles(stored, { authorities, serviceAccount, leaves, tokens });
  await options.beforeWriting?.();
  await store.write(keys);
  await store.write(certificates);

  const kept = verdicts.filter(({ change }) => !change);
  const identities = makePki({
    authorities: new Map([...authorities].map(([name, ca]) => [name, asAuthority(ca)])),
    serviceAccount,
    leaves,
    tokens,
  });
  const pki: Pki = { ...identities, replacement: readReplacement(store) };
  return {
    pki,
    changes,
    /** Certificates that should be renewed, but the key of their CA is not here; paths as in `changes`. */
    elsewhere: kept.filter(({ isDue }) => isDue).map(({ leaf }) => `pki/${leaf.entry.path}.crt`),
    warnings: [
      ...stored.warnings,
      ...kept.flatMap((verdict) => leafWarnings(verdict, store)),
      ...[...authorities.values()].flatMap((authority) => authorityAdvice(authority, inventory, verdicts, store)),
      ...sharedCaAdvice(stored, store),
      ...serviceAccountAdvice(serviceAccount.key, inventory, store),
    ],
  };
}

/** Inputs of generating keys and certificates. */
export interface Sources {
  readonly now: Date;
  readonly randomBytes: (size: number) => Buffer;
  /** Called for all keys in parallel. */
  readonly generateKey: (algorithm: KeyAlgorithm) => Promise<SecretPem>;
  /** Issues leaf certificates as of this time, and without randomness. */
  readonly reproducibleAt?: Date | undefined;
}

type Authorities = ReadonlyMap<AuthorityName, CertifiedAuthority>;

/** Generates missing CAs. An interrupted run can leave a CA key without its certificate. */
async function makeAuthorities(stored: ParsedPki, inventory: PkiInventory, sources: Sources): Promise<Authorities> {
  const made = [...stored.authorities.values()].map(async ({ entry, certificate, key, bundle, chain }) => {
    if (certificate) return [entry.name, { entry, certificate, key, bundle, chain }] as const;

    const caKey = key ?? (await sources.generateKey(inventory.algorithm));
    const pem = await issueAuthority(entry, caKey, issuing(inventory.caValidity, sources));
    const issued = readCertificate(pem);
    return [entry.name, { entry, certificate: issued, key: caKey, bundle: [issued, ...bundle], chain }] as const;
  });
  return new Map(await Promise.all(made));
}

async function makeServiceAccount(
  { serviceAccount }: ParsedPki,
  { serviceAccountAlgorithm }: PkiInventory,
  { generateKey }: Sources,
): Promise<Pki['serviceAccount']> {
  const key = serviceAccount.key ?? (await generateKey(serviceAccountAlgorithm));
  return { key, publicKeys: serviceAccount.publicKeys ?? publicPem(key) };
}

/** A CA as nodes get it. */
function asAuthority({ certificate, key, bundle, chain }: CertifiedAuthority) {
  return { certificate: certificate.pem, key, bundle: joinPem(bundle), ...(chain.length && { chain: joinPem(chain) }) };
}

/** Issues all missing certificates and adds the existing ones. */
async function makeLeaves(
  verdicts: readonly LeafVerdict[],
  authorities: Authorities,
  inventory: PkiInventory,
  sources: Sources,
) {
  const signers = new Map<AuthorityName, Signer>();
  for (const [name, { certificate, key }] of authorities) {
    if (key) signers.set(name, { certificate, key: privateKey(key) });
  }

  const made = verdicts.map(async (verdict) => {
    const { entry, certificate } = verdict.leaf;
    if (!verdict.change && certificate && verdict.key)
      return { verdict, entry, pair: { certificate: certificate.pem, key: verdict.key } };

    const signer = signers.get(entry.authority);
    if (!signer) throw new Error(`the key of the authority ${entry.authority} is not here`);

    if (sources.reproducibleAt) {
      const { algorithm, certValidity: validity } = inventory;
      const key = await keyToReproduce(verdict.leaf.key, algorithm, sources);
      // `certs check` reports only the expiration of the stored certificate, so the reproducible one must not be dated earlier
      const storedIssuedAt = Math.min((certificate?.notBefore ?? 0) + BACKDATED_MS, sources.now.getTime());
      const now = new Date(Math.max(sources.reproducibleAt.getTime(), storedIssuedAt));
      const pair = await issueReproducibly(entry, signer, { now, validity, algorithm, key });
      return { verdict, entry, pair };
    }

    const key = verdict.key ?? (await sources.generateKey(inventory.algorithm));
    const issued = await issueLeaf(entry, key, signer, issuing(inventory.certValidity, sources));
    return { verdict, entry, pair: { certificate: issued, key } };
  });
  return Promise.all(made);
}

/**
 * The key for a reproducible certificate: the stored one if it has the right algorithm. Otherwise undefined, so that
 * `issueReproducibly` derives one. RSA keys cannot be derived, so they are random, which `user-data` rejects.
 */
function keyToReproduce(stored: SecretPem | undefined, algorithm: KeyAlgorithm, { generateKey }: Sources) {
  if (stored && keyHasAlgorithm(stored, algorithm)) return stored;
  return algorithm.startsWith('RSA') ? generateKey(algorithm) : undefined;
}

function issuing(validity: number, { now, randomBytes }: Sources): Issuing {
  return { now, validity, serial: randomBytes(16) };
}

/** 256 bits, like a key, in base64url, which needs no quoting in headers and YAML. */
const newToken = ({ randomBytes }: Sources): SecretText => new SecretText(randomBytes(32).toString('base64url'));

/** All certificates and keys, new and existing ones. */
interface CompletePki extends Pick<PkiParts, 'serviceAccount' | 'tokens'> {
  readonly authorities: Authorities;
  readonly leaves: Awaited<ReturnType<typeof makeLeaves>>;
}

interface NewFiles {
  /** Private keys and tokens. */
  readonly keys: PkiFile[];
  readonly certificates: PkiFile[];
  readonly changes: PkiChange[];
}

function newFiles(stored: ParsedPki, made: CompletePki): NewFiles {
  const files: NewFiles = { keys: [], certificates: [], changes: [] };
  addAuthorities(files, stored, made);
  addServiceAccount(files, stored, made);
  addLeaves(files, made);
  addTokens(files, stored, made);
  return files;
}

function addAuthorities({ keys, certificates, changes }: NewFiles, stored: ParsedPki, made: CompletePki): void {
  for (const { entry, certificate, key } of made.authorities.values()) {
    const before = stored.authorities.get(entry.name);
    if (before?.certificate) continue;

    if (key && !before?.key) keys.push({ path: `${entry.path}.key`, content: key });
    certificates.push({ path: `${entry.path}.crt`, content: certificate.pem });
    changes.push(created(`${entry.path}.crt`, before?.key));
  }
}

function addServiceAccount({ keys, certificates, changes }: NewFiles, stored: ParsedPki, made: CompletePki): void {
  if (!stored.serviceAccount.key) {
    keys.push({ path: SERVICE_ACCOUNT.key, content: made.serviceAccount.key });
    changes.push(created(SERVICE_ACCOUNT.key));
  }

  if (stored.serviceAccount.publicKeys === undefined) {
    certificates.push({ path: SERVICE_ACCOUNT.publicKeys, content: made.serviceAccount.publicKeys });
    changes.push(created(SERVICE_ACCOUNT.publicKeys, stored.serviceAccount.key));
  }
}

function addLeaves({ keys, certificates, changes }: NewFiles, made: CompletePki): void {
  for (const { entry, pair, verdict } of made.leaves) {
    const { change, key: existingKey, reasons } = verdict;
    if (!change) continue;

    const path = `${entry.path}.crt`;
    if (!existingKey) keys.push({ path: `${entry.path}.key`, content: pair.key });
    certificates.push({ path, content: pair.certificate });

    if (change === 'created') changes.push(created(path, existingKey));
    else {
      const messages = reasons.map(({ message }) => message);
      changes.push({ kind: change, path: `pki/${path}`, reasons: messages, ...(existingKey && { keptKey: true }) });
    }
  }
}

function addTokens({ keys, changes }: NewFiles, stored: ParsedPki, made: CompletePki): void {
  for (const { entry, token } of stored.tokens) {
    const fresh = made.tokens.get(entry.node);
    if (token || !fresh) continue;

    keys.push({ path: entry.path, content: new SecretText(`${fresh.reveal()}\n`) });
    changes.push(created(entry.path));
  }
}

function created(path: string, existingKey?: SecretPem): PkiChange {
  return { kind: 'created', path: `pki/${path}`, reasons: existingKey ? ['only its key existed'] : [] };
}

/** Names that the name constraints of a CA exclude from certificates that it should issue. */
function excludedNames(
  authorities: Authorities,
  verdicts: readonly LeafVerdict[],
  store: PkiStore,
): readonly Diagnostic[] {
  const toIssue = verdicts.filter(({ change }) => change).map(({ leaf }) => leaf.entry);
  return [...authorities.values()].flatMap(({ entry, certificate }) => {
    const leaves = toIssue.filter(({ authority }) => authority === entry.name);
    const problem = findExcludedName(certificate, leaves);
    const hint = 'Kubernetes would reject the certificate: use another CA';
    return problem === undefined ? [] : error(`${store.shown(`${entry.path}.crt`)}: ${problem}`, hint);
  });
}

function leafWarnings({ leaf, reasons }: LeafVerdict, store: PkiStore): readonly Diagnostic[] {
  const hint = `the key of its CA is not here: create a signing request with ${suggest('bootstrap certs csr')}`;
  // `certs import` has reported what the CA added to the subject, and a new request would not change it
  const fixable = reasons.filter(({ kind }) => kind !== 'subject');
  return fixable.map(({ message }) => warning(`${store.shown(`${leaf.entry.path}.crt`)}: ${message}`, hint));
}

/** Warns if the service account key does not have the configured algorithm: it is never replaced automatically. */
function serviceAccountAdvice(key: SecretPem, { serviceAccountAlgorithm: desired }: PkiInventory, store: PkiStore) {
  const algorithm = keyAlgorithm(privateKey(key));
  if (algorithm === desired) return [];
  const text = `${store.shown(SERVICE_ACCOUNT.key)}: is still ${algorithm}, but spec.pki.serviceAccountAlgorithm is ${desired}`;
  return [warning(text, `set it to ${algorithm}, or rotate the key`)];
}

/** Warns if etcd trusts the cluster CA: etcd gives full access to every client with a certificate of a CA that it trusts. */
function sharedCaAdvice({ authorities }: ParsedPki, store: PkiStore): readonly Diagnostic[] {
  const cluster = authorities.get('kubernetes');
  const etcd = authorities.get('etcd');
  if (!cluster || !etcd || !shareAuthority(cluster.bundle, etcd.bundle)) return [];
  const text = 'etcd trusts the cluster CA: every kubelet can read and change all stored data';
  const hint = `${suggest('bootstrap certs rotate-ca etcd --apply')} creates a separate CA for etcd`;
  return [warning(`${store.shown(`${etcd.entry.path}.crt`)}: ${text}`, hint)];
}

/** Warns if a CA keeps its algorithm while its certificates get another one. */
function authorityAdvice(
  { entry, certificate }: CertifiedAuthority,
  inventory: PkiInventory,
  verdicts: readonly LeafVerdict[],
  store: PkiStore,
): readonly Diagnostic[] {
  // an imported CA may use a different algorithm; warn only if the user changes the algorithm of the certificates
  const isChanging = verdicts.some(
    ({ change, leaf, reasons }) =>
      change && leaf.entry.authority === entry.name && reasons.some((reason) => reason.kind === 'algorithm'),
  );
  const kind = keyAlgorithm(certificate.publicKey);
  if (!isChanging || kind === inventory.algorithm) return [];

  const text = `the key of the CA is still ${kind}, but spec.pki.algorithm is ${inventory.algorithm}`;
  return [warning(`${store.shown(`${entry.path}.crt`)}: ${text}`)];
}
