import type { KeyObject } from 'node:crypto';
import { newCache } from '../../util/cache.ts';
import { sha256 } from '../../util/sha256.ts';
import type { Pki } from '../pki.ts';
import { IDENTITY, type ProviderLists } from '../secrets/encryption.ts';
import type { PkiStore } from '../store.ts';
import { readCertificates } from '../x509/certificate.ts';
import { publicKeyInfoOf, publicKeys, publicPem } from '../x509/keys.ts';

/**
 * The history in `pki/generations`. Several users can have copies of the cluster directory; comparing its history with the one on the
 * nodes keeps an outdated copy from installing old keys.
 */

/**
 * A version of the keys that a cluster trusts and of its list of control-plane nodes. Each change adds a generation to the history, which
 * shows whether a copy of the cluster directory is out of date.
 */
export interface Generation {
  /** A hash of this state and all previous ones, like a git commit: copies that were changed independently never match again. */
  readonly id: string;
  /** ISO 8601. */
  readonly since: string;
  /** `ann@desk`. */
  readonly by: string;
  /** Description of the change. */
  readonly what: string;
}

/** Relative to `pki/`. */
export const GENERATIONS = 'generations';

/** The history as text: one line per generation, oldest first. Identical in the cluster directory, on every node and in the API. */
export function generationsText(generations: readonly Generation[]): string {
  return generations.map(({ id, since, by, what }) => `${[id, since, by, what].map(oneField).join('\t')}\n`).join('');
}

export function readGenerations(text: string): readonly Generation[] {
  return text
    .split('\n')
    .map((line) => line.split('\t'))
    .map(([id = '', since = '', by = '', what = '']) => ({ id, since, by, what }))
    .filter(({ id }) => /^[0-9a-f]{32}$/.test(id));
}

const oneField = (text: string): string => text.replace(/[\t\n]+/g, ' ');

/** The history, with a new generation if `trust`, the current state of the keys, differs from the state of the last one. */
export function withCurrentState(
  generations: readonly Generation[],
  trust: Trust,
  origin: Omit<Generation, 'id'>,
): readonly Generation[] {
  if (endsWithState(generations, trust)) return generations;
  return [...generations, { id: idAfter(generations.at(-1), trust), ...origin }];
}

/** Whether the last generation is this state. */
export const endsWithState = (generations: readonly Generation[], trust: Trust): boolean =>
  generations.at(-1)?.id === idAfter(generations.at(-2), trust);

const subjectOf = (line: string): string => line.slice(0, line.indexOf(' '));

/** What `trust` would be if the keys of these CAs were in `pki/`: their lines lose the mark of an external CA. */
export const withCaKeys = (trust: Trust, names: readonly string[]): Trust =>
  new Set([...trust].map((line) => (names.includes(subjectOf(line)) ? line.replace(EXTERNAL, '') : line)));

function idAfter(before: Generation | undefined, trust: Trust): string {
  const state = [before?.id ?? '', ...[...trust].sort()];
  return sha256(state.join('\n')).slice(0, 32);
}

/** Records the current state under `pki/`. The caller must hold the lock on the cluster directory. */
export async function noteGeneration(
  store: PkiStore,
  trust: Trust,
  origin: Omit<Generation, 'id'>,
): Promise<readonly Generation[]> {
  const known = readGenerations(store.read(GENERATIONS)?.text ?? '');
  const generations = withCurrentState(known, trust, origin);
  if (generations !== known) await store.write([{ path: GENERATIONS, content: generationsText(generations) }]);
  return generations;
}

/** Like `noteGeneration`, for a change that outdates other copies of the directory although the state is the same. */
export async function addGeneration(store: PkiStore, trust: Trust, origin: Omit<Generation, 'id'>): Promise<void> {
  const known = readGenerations(store.read(GENERATIONS)?.text ?? '');
  const added = { id: idAfter(known.at(-1), trust), ...origin };
  await store.write([{ path: GENERATIONS, content: generationsText([...known, added]) }]);
}

/** The relation of two histories of a cluster; `unrelated` if they have diverged. */
type Relation =
  | { readonly kind: 'same' | 'ahead' | 'unrelated' }
  /** `by`: the generations that only the other history has. */
  | { readonly kind: 'behind'; readonly by: readonly Generation[] };

/** @param other not empty */
export function compareGenerations(own: readonly Generation[], other: readonly Generation[]): Relation {
  const ownLast = own.at(-1);
  const otherLast = other.at(-1);
  if (ownLast?.id === otherLast?.id) return { kind: 'same' };
  if (own.some(({ id }) => id === otherLast?.id)) return { kind: 'ahead' };

  const lastSharedIndex = other.findIndex(({ id }) => id === ownLast?.id);
  return lastSharedIndex < 0 ? { kind: 'unrelated' } : { kind: 'behind', by: other.slice(lastSharedIndex + 1) };
}

/**
 * The keys that a cluster trusts and signs with, one per line: `etcd trusts 3f2a…`. Reissuing a certificate for the same key changes
 * nothing. The words in these lines are hashed into generation IDs and must not change.
 */
export type Trust = ReadonlySet<string>;

/** The end of the line for a CA whose key is not in `pki/`. */
const EXTERNAL = ' elsewhere';

/** @param signer the public key of the service account, if its private key cannot be read */
export function trustOf(
  { authorities, serviceAccount, encryption }: Pick<Pki, 'authorities' | 'serviceAccount' | 'encryption'>,
  signer: string = publicPem(serviceAccount.key),
): Trust {
  const lines = [...authorities].flatMap(([name, { certificate, key, bundle }]) => [
    ...authoritiesIn(bundle, name),
    ...keysIn(certificate).map((digest) => `${name} issues ${digest}`),
    ...keysIn(certificate).map((digest) => `${name} signs ${digest}${key ? '' : EXTERNAL}`),
  ]);
  const [tokenKey] = publicKeys(signer).map(keyDigest);

  return new Set([
    ...lines,
    ...tokenKeysIn(serviceAccount.publicKeys),
    `service-account signs ${tokenKey}`,
    ...(encryption ? [...providersIn(encryption.providers), ...writersIn(encryption.providers)] : []),
  ]);
}

/**
 * The lines for a bundle of CA certificates.
 * @throws PemError if it contains anything else
 */
export function authoritiesIn(bundle: string, name: string): readonly string[] {
  return keysIn(bundle).map((key) => `${name} trusts ${key}`);
}

/** The line for one trusted CA. */
export const trustLine = (name: string, key: KeyObject): string => `${name} trusts ${keyDigest(key)}`;

/**
 * The lines for `sa.pub`.
 * @throws PemError if it contains anything else
 */
export function tokenKeysIn(text: string): readonly string[] {
  const digests = cachedDigests(`keys ${text}`, () => publicKeys(text).map(keyDigest));
  return digests.map((digest) => `service-account trusts ${digest}`);
}

/** The line for a control-plane node. */
export const rosterEntry = (name: string): string => `control-plane node ${name}`;

/** The lines for the encryption providers that API servers can read. */
export function providersIn(lists: ProviderLists): readonly string[] {
  const all = new Set([...lists.values()].flat());
  return [...all].filter((provider) => provider !== IDENTITY).map((provider) => `encryption trusts ${provider}`);
}

/** The lines for the providers that encrypt. A copy from before a rotation can list the new key for reading, but still write with the old one. */
export const writersIn = (lists: ProviderLists): readonly string[] =>
  [...lists].map(([resource, [writer]]) => `encryption writes ${resource} ${writer}`);

function keysIn(pem: string): readonly string[] {
  return cachedDigests(`certificates ${pem}`, () => readCertificates(pem).map(({ publicKey }) => keyDigest(publicKey)));
}

/** Caches the digests: every revision on every node has the same keys, and OpenSSL is slow to export them. */
const cachedDigests = newCache<readonly string[]>();

function keyDigest(key: KeyObject): string {
  return sha256(publicKeyInfoOf(key)).slice(0, 32);
}
