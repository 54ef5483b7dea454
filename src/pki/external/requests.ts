import type { KeyAlgorithm } from '../../config/cluster.ts';
import { SecretPem } from '../../util/secret.ts';
import { blockers, keyHasAlgorithm, leafMismatches } from '../checks/assess.ts';
import type { Mismatch } from '../checks/fit.ts';
import { day } from '../checks/life.ts';
import type { LeafEntry, PkiInventory } from '../inventory.ts';
import type { PkiFile, PkiStore } from '../store.ts';
import { failWith, type ParsedPki, readStoredPki, SERVICE_ACCOUNT, type StoredLeaf } from '../stored.ts';
import type { Certificate } from '../x509/certificate.ts';
import { publicPem } from '../x509/keys.ts';
import { requestLeaf } from '../x509/x509.ts';

/** The first half of working with an external CA, whose key is not in `pki/`: `certs csr` writes signing requests for it. */

export interface RequestOptions {
  readonly now: Date;
  readonly generateKey: (algorithm: KeyAlgorithm) => Promise<SecretPem>;
  /** Certificates with less time left than this are requested again, in milliseconds. Default: `renewalWindow`. */
  readonly renewBefore?: number | undefined;
  /** Selected certificates: paths under `pki/`, without extension. */
  readonly paths: ReadonlySet<string>;
  /** The user selected them by name: valid certificates are requested too. */
  readonly named: boolean;
  /** Do not reuse keys of earlier requests. */
  readonly newKeys: boolean;
}

export type Requests = Awaited<ReturnType<typeof makeRequests>>;
/** A signing request for an external CA. */
export type LeafRequest = Requests['requests'][number];

/**
 * Generates keys and signing requests for missing certificates that cannot be issued here. Keys are written to `pki/pending/`
 * before the requests are returned; files in use are not changed. The caller must hold the lock on the cluster directory.
 * @throws BootstrapError if a CA or the service account key pair is damaged
 */
export async function makeRequests(inventory: PkiInventory, store: PkiStore, options: RequestOptions) {
  const { now, named, newKeys, generateKey } = options;
  const { algorithm } = inventory;
  store.removeStaleTemps();
  const stored = readStoredPki(inventory, store);
  failWith(blockers(stored, now, store), store.directory);

  const chosen = stored.leaves.filter(({ entry }) => options.paths.has(entry.path));
  const toRequest = chosen.flatMap((leaf) => {
    const { entry, certificate } = leaf;
    const issuer = externalIssuer(stored, leaf);
    if (!issuer) return [];

    const reasons = mismatches(leaf, issuer, inventory, options).map(({ message }) => message);
    if (!reasons.length && named && certificate) reasons.push(`expires on ${day(certificate.notAfter)}`);
    return reasons.length ? [{ entry, issuer, reasons }] : [];
  });

  const withKeys = await Promise.all(
    toRequest.map(async (each) => {
      const earlierKey = newKeys ? undefined : usableKey(store, each.entry.path, algorithm);
      const key = earlierKey ?? (await generateKey(algorithm));
      return { ...each, key, keptKey: earlierKey !== undefined };
    }),
  );

  // a new cluster gets its service account key here; the caller has already rejected a lost one
  const founded = withKeys.length > 0 && stored.serviceAccount.key === undefined;
  const files: PkiFile[] = [];
  if (founded) {
    const serviceAccountKey = await generateKey(inventory.serviceAccountAlgorithm);
    files.push({ path: SERVICE_ACCOUNT.key, content: serviceAccountKey });
    files.push({ path: SERVICE_ACCOUNT.publicKeys, content: publicPem(serviceAccountKey) });
  }
  for (const { entry, key, keptKey } of withKeys) {
    if (!keptKey) files.push({ path: pendingKey(entry.path), content: key });
  }
  await store.write(files);

  const requests = await Promise.all(
    withKeys.map(async ({ key, ...rest }) => ({ ...rest, request: await requestLeaf(rest.entry, key) })),
  );
  const issuedHere = named ? chosen.filter((leaf) => !externalIssuer(stored, leaf)) : [];
  return {
    requests,
    /** Certificates selected by name whose CA key is here, so that no request is needed. */
    issuedHere: issuedHere.map(({ entry }) => entry),
    /** The service account key pair was generated: `init` needs it for a new cluster. */
    founded,
  };
}

/** Certificates that are required for rendering and can only be issued by an external CA, which has not done so. */
export function stillMissing(inventory: PkiInventory, store: PkiStore, now: Date): readonly LeafEntry[] {
  const stored = readStoredPki(inventory, store);
  return stored.leaves
    .filter((leaf) => {
      const issuer = externalIssuer(stored, leaf);
      return issuer && mismatches(leaf, issuer, inventory, { now, renewBefore: 0 }).some(({ harmful }) => harmful);
    })
    .map(({ entry }) => entry);
}

/** What is wrong with a certificate, including that it is missing. */
function mismatches(
  leaf: StoredLeaf,
  issuer: Certificate,
  { algorithm, certValidity }: PkiInventory,
  { now, renewBefore }: Pick<RequestOptions, 'now' | 'renewBefore'>,
): readonly Pick<Mismatch, 'message' | 'harmful'>[] {
  if (!leaf.certificate && leaf.damage === undefined) return [{ message: 'is missing', harmful: true }];
  return leafMismatches(leaf, issuer, { algorithm, certValidity, now, renewBefore });
}

/** The CA certificate of a leaf if its key is not here. Undefined for a missing CA, which `init` generates. */
function externalIssuer({ authorities }: ParsedPki, { entry }: StoredLeaf): Certificate | undefined {
  const authority = authorities.get(entry.authority);
  return authority?.key ? undefined : authority?.certificate;
}

/** The key of an earlier request, unless its algorithm has changed. */
function usableKey(store: PkiStore, path: string, algorithm: KeyAlgorithm): SecretPem | undefined {
  const file = store.read(pendingKey(path));
  const key = file && new SecretPem(file.text);
  return key && keyHasAlgorithm(key, algorithm) ? key : undefined;
}

/** The path of the private key for a requested certificate, relative to `pki/`. */
export function pendingKey(path: string): string {
  return `pending/${path}.key`;
}
