import { randomBytes as newBytes } from 'node:crypto';
import type { EncryptionSettings } from '../../config/cluster.ts';
import { suggest } from '../../util/advice.ts';
import { BootstrapError } from '../../util/errors.ts';
import { SecretText } from '../../util/secret.ts';
import { sha256 } from '../../util/sha256.ts';
import { groupByKey, hasConflictMarkers } from '../../util/text.ts';
import { currentRecord, isOnlyPrepared, isRollback, type Journal, resumeOption } from '../rotation/journal.ts';
import { readJournal } from '../rotation/overlay.ts';
import { hasReached } from '../rotation/phases.ts';
import { inMemory, type PkiFile, type PkiStore } from '../store.ts';
import { MERGE_CONFLICT, RESOLVE_CONFLICT } from '../x509/pem-blocks.ts';

/**
 * The keys with which API servers encrypt resources in etcd (`spec.encryption`): which one writes, and which others are still needed to
 * read. A "writing" is an encryption that API servers write with; a rotation has two, the old and the new one.
 */

/**
 * Identifies a provider of an EncryptionConfiguration: `secretbox:3f2a91bc` (with the name of its key),
 * `kms:vault:unix:///run/kms/vault.sock`, or `identity` for unencrypted storage. Never secret.
 */
export type Provider = string;

export const IDENTITY: Provider = 'identity';

/** How some resources are encrypted; undefined means unencrypted (`identity`). */
export interface ResourceEncryption {
  readonly provider: Provider;
  readonly resources: readonly string[];
}

/** Resource → its providers: the first one encrypts, all of them can decrypt. */
export type ProviderLists = ReadonlyMap<string, readonly Provider[]>;

/** The encryption settings of all API servers. */
export interface Encryption {
  /** All settings needed for decryption; the first one encrypts. Empty if nothing is encrypted. */
  readonly settings: readonly EncryptionSettings[];
  readonly providers: ProviderLists;
  /** Key name → key, for all keys in `providers`. */
  readonly keys: ReadonlyMap<string, SecretText>;
  /** No stored resource uses these now: API servers work without them. */
  readonly retired: ReadonlySet<Provider>;
  /** All resources that were ever encrypted, with their API group. Paths in etcd do not show the group of built-in resources. */
  readonly resources: readonly string[];
}

/** Relative to `pki/`: all keys that were ever used, because an etcd snapshot can need them, and the name of the current one. */
export const KEYS = 'encryption';
export const CURRENT = `${KEYS}/current`;
export const keyFile = (name: string): string => `${KEYS}/${name}.key`;

/** Key size of secretbox and AES-256. */
const KEY_BYTES = 32;

/**
 * Generates a key and writes it to disk.
 * @returns its name, which reveals nothing useful about the key
 */
export async function makeKey(store: PkiStore, randomBytes: (size: number) => Buffer): Promise<string> {
  const text = randomBytes(KEY_BYTES).toString('base64');
  const name = nameOfKey(text);
  await store.write([{ path: keyFile(name), content: new SecretText(`${text}\n`) }]);
  return name;
}

const nameOfKey = (text: string): string => sha256(text).slice(0, 8);

/**
 * Checks the key files of a rotation. The name of a generated key is its fingerprint, so a file with the wrong content is
 * detected too.
 * @param used the names of the keys that the current phase needs
 * @throws BootstrapError if one is missing, invalid or another key
 */
function checkRotatedKeys(store: PkiStore, journal: Journal, used: ReadonlySet<string>): void {
  const { from, to } = journal.encryption ?? {};
  const [old, fresh] = [from, to].map((each) => each && keyNameOf(each.provider));
  // until the phase `encrypt`, nothing is written with the new key
  const isUnused = !journal.records.some(({ phase }) => phase === 'encrypt');
  const rollback = `If it is lost, run ${suggest(`bootstrap encryption rotate --rollback ${resumeOption(journal)}`)}`;

  for (const name of [old, fresh]) {
    if (name === undefined || !used.has(name)) continue;

    const hint = name === fresh && isUnused ? `${RESTORE_KEY}. ${rollback}` : RESTORE_KEY;
    const text = readKey(store, name, hint).reveal();
    // an imported key can have any name
    const isGenerated = name === fresh || /^[0-9a-f]{8}$/.test(name);
    if (isGenerated && nameOfKey(text) !== name)
      throw new BootstrapError('failed', `${store.shown(keyFile(name))}: contains another key`, { hint });
  }
}

const RESTORE_KEY =
  'restore it from a copy of pki/. Control-plane nodes have it too: the content of the file is the `secret` of this key in /etc/kubernetes/pki/encryption/config.yaml';

/** @throws BootstrapError if the key is missing or invalid */
export function readKey(store: PkiStore, name: string, hint = RESTORE_KEY): SecretText {
  const text = store.read(keyFile(name))?.text.trim();
  if (hasConflictMarkers(text ?? ''))
    throw new BootstrapError('failed', `${store.shown(keyFile(name))}: ${MERGE_CONFLICT}`, { hint: RESOLVE_CONFLICT });
  if (text !== undefined && Buffer.from(text, 'base64').length === KEY_BYTES) return new SecretText(text);

  if (text === undefined) throw new BootstrapError('refused', `${store.shown(keyFile(name))}: is missing`, { hint });
  throw new BootstrapError('failed', `${store.shown(keyFile(name))}: is not a valid key`, { hint });
}

/**
 * The encryption with which these settings write resources.
 * @param key the name of the key. Default: the current key, which is generated if there is none
 */
export async function writingOf(
  settings: EncryptionSettings,
  store: PkiStore,
  randomBytes: (size: number) => Buffer,
  key?: string,
): Promise<ResourceEncryption> {
  if (settings.kms) return encryptionWith(settings);

  let name = key ?? store.read(CURRENT)?.text.trim();
  if (name === undefined) {
    name = await makeKey(store, randomBytes);
    await store.write([{ path: CURRENT, content: `${name}\n` }]);
  }
  return encryptionWith(settings, name);
}

/** The providers outside of a rotation. Unlike `ensureEncryption`, this neither reads nor generates a key. */
export function currentProviders(settings: EncryptionSettings | undefined, store: PkiStore): ProviderLists {
  const writing = settings && encryptionWith(settings, store.read(CURRENT)?.text.trim());
  return providerLists([writing], decryptOnlyEncryptions(store));
}

function encryptionWith({ provider, resources, kms }: EncryptionSettings, key = ''): ResourceEncryption {
  return { provider: kms ? `kms:${kms.name}:${kms.endpoint}` : `${provider}:${key}`, resources };
}

/** Converts an encryption back to settings. */
export function encryptionSettingsOf({ provider, resources }: ResourceEncryption): EncryptionSettings {
  const [kind = '', name = '', ...endpoint] = provider.split(':');
  const kms = kind === 'kms' ? { name, endpoint: endpoint.join(':') } : undefined;
  return { provider: kind as EncryptionSettings['provider'], resources, kms };
}

/** The name of the key, if bootstrap manages it. */
export function keyNameOf(provider: Provider): string | undefined {
  const [kind, name] = provider.split(':');
  return kind === 'secretbox' || kind === 'aescbc' ? name : undefined;
}

/** The name of a KMS plugin, which identifies it for API servers even if its socket moves; undefined for other providers. */
export function pluginOf(provider: Provider): string | undefined {
  const [kind, name] = provider.split(':');
  return kind === 'kms' ? name : undefined;
}

/**
 * The encryptions in the current phase of a rotation, the one for writing first. They depend on the phase, not on the cluster file.
 * API servers with and without the files of the phase can read each other's data.
 */
export function writingsIn(journal: Journal): readonly (ResourceEncryption | undefined)[] {
  const { from, to } = journal.encryption ?? {};
  const { phase } = currentRecord(journal);
  if (phase === 'prepare') return [from];
  if (phase === 'distrust') return [to];
  return hasReached(phase, 'encrypt') ? [to, from] : [from, to];
}

/**
 * The providers of each resource. `identity` is always last, so that resources from before the encryption, also in an old snapshot,
 * can be read.
 * @param writings the encryptions in use, the one for writing first
 * @param also encryptions that are only read. They are listed for all resources in `writings` too, because the API server accepts a KMS
 * plugin in only one section of its file
 */
export function providerLists(
  writings: readonly (ResourceEncryption | undefined)[],
  also: readonly ResourceEncryption[] = [],
): ProviderLists {
  const written = new Set(writings.flatMap((writing) => writing?.resources ?? []));

  const listOf = (resource: string) => {
    const current = writings.map((writing) => (writing?.resources.includes(resource) ? writing.provider : IDENTITY));
    const decryptOnly = also
      .filter(({ resources }) => written.has(resource) || resources.includes(resource))
      .map(({ provider }) => provider);
    return [...new Set([...current, ...decryptOnly, IDENTITY])];
  };

  const resources = new Set([...written, ...also.flatMap((writing) => writing.resources)]);
  return new Map([...resources].sort().map((resource) => [resource, listOf(resource)]));
}

/**
 * The encryption settings for the API servers, from the cluster file or the phase of a rotation; generates the first key.
 * @throws BootstrapError if a key is missing
 */
export async function ensureEncryption(
  [settings]: readonly EncryptionSettings[],
  journal: Journal | undefined,
  store: PkiStore,
  randomBytes: (size: number) => Buffer,
): Promise<Encryption> {
  const present = journal?.encryption
    ? writingsIn(journal)
    : [settings && (await writingOf(settings, store, randomBytes))];
  if (journal?.encryption)
    checkRotatedKeys(store, journal, keyNamesIn(providerLists(present, decryptOnlyEncryptions(store))));
  return encryptionOf(present, store, (name) => readKey(store, name));
}

/** The encryption in the phase of a journal, with placeholders for the keys. Its files can be compared, but not installed. */
export const previewEncryption = (journal: Journal, store: PkiStore): Encryption =>
  encryptionOf(writingsIn(journal), store, () => new SecretText(Buffer.alloc(KEY_BYTES).toString('base64')));

const keyNamesIn = (providers: ProviderLists): ReadonlySet<string> =>
  new Set([...providers.values()].flat().flatMap((provider) => keyNameOf(provider) ?? []));

function encryptionOf(
  present: readonly (ResourceEncryption | undefined)[],
  store: PkiStore,
  keyOf: (name: string) => SecretText,
): Encryption {
  const decryptOnly = decryptOnlyEncryptions(store);
  const providers = providerLists(present, decryptOnly);
  const retired = retiredIn(store);
  const unused = retired.filter(({ provider }) => !decryptOnly.some((each) => each.provider === provider));

  return {
    settings: [...present, ...decryptOnly].filter((writing) => !!writing).map(encryptionSettingsOf),
    providers,
    keys: new Map([...keyNamesIn(providers)].map((name) => [name, keyOf(name)])),
    retired: new Set(unused.map(({ provider }) => provider)),
    resources: [...new Set([...providers.keys(), ...retired.flatMap(({ resources }) => resources)])],
  };
}

/** Like `ensureEncryption`, with all earlier keys too, for reading a snapshot of any age. Nothing is written. */
export async function readableEncryption(
  settings: readonly EncryptionSettings[],
  onDisk: PkiStore,
): Promise<Encryption> {
  const store = inMemory(onDisk);
  const hasKey = ({ provider }: ResourceEncryption) => store.read(keyFile(keyNameOf(provider) ?? ''));
  await readAlso(store, retiredIn(store).filter(hasKey));
  return ensureEncryption(settings, readJournal(onDisk), store, newBytes);
}

/** Encryptions that are no longer used for writing, with their resources: `secretbox:3f2a91bc secrets` */
const RETIRED = `${KEYS}/retired`;
/** Encryptions that API servers must be able to read because a snapshot restored them, until all resources are rewritten. */
const ALSO_READ = `${KEYS}/also-read`;

const linesIn = (store: PkiStore, file: string): readonly string[] =>
  store.read(file)?.text.split('\n').filter(Boolean) ?? [];

const encryptionsListedIn = (store: PkiStore, file: string): readonly ResourceEncryption[] =>
  linesIn(store, file).map((line) => {
    const [provider = '', ...resources] = line.split(' ');
    return { provider, resources };
  });
const lineOf = ({ provider, resources }: ResourceEncryption): string => [provider, ...resources].join(' ');

/** Stored resources may need these, although they are no longer used for writing. */
export const decryptOnlyEncryptions = (store: PkiStore): readonly ResourceEncryption[] =>
  encryptionsListedIn(store, ALSO_READ);

/** These are no longer used for writing. */
export const retiredIn = (store: PkiStore): readonly ResourceEncryption[] => encryptionsListedIn(store, RETIRED);

const writeLines = (store: PkiStore, file: string, lines: Iterable<string>): Promise<void> =>
  store.write([{ path: file, content: [...lines].map((line) => `${line}\n`).join('') }]);

/**
 * Makes API servers able to read these encryptions too.
 * @returns a function that undoes the change
 * @throws BootstrapError if a key is missing
 */
export async function readAlso(store: PkiStore, more: readonly ResourceEncryption[]): Promise<() => Promise<void>> {
  for (const { provider, resources } of more) {
    const name = keyNameOf(provider);
    if (name === undefined) throw unmanagedProvider(provider, resources);
    readKey(store, name); // throws if the key is missing
  }

  const before = linesIn(store, ALSO_READ);
  const lines = new Set([...before, ...more.map(lineOf)]);
  if (lines.size === before.length) return async () => undefined;

  await writeLines(store, ALSO_READ, lines);
  return () => (before.length ? writeLines(store, ALSO_READ, before) : store.remove([ALSO_READ]));
}

/** The socket of a KMS plugin, and whether it still runs, are only known from the cluster file. */
function unmanagedProvider(provider: Provider, resources: readonly string[]): BootstrapError {
  const [kind = '', name = ''] = provider.split(':');
  const what = kind === 'kms' ? `the KMS plugin ${name}` : `your own key (${provider})`;
  return new BootstrapError(
    'refused',
    `${resources.join(', ')}: they are encrypted with ${what}, which no API server would have`,
    {
      hint: `add it to the cluster file again, with these resources. On a running cluster, apply this with ${suggest('bootstrap encryption rotate --apply')}. Then run the same command again`,
    },
  );
}

/** The encryptions that a rotation removes and keeps: the old and the new one, or the reverse during a rollback. */
function sidesOf(journal: Journal) {
  const { from, to } = journal.encryption ?? {};
  return isRollback(journal) ? { removed: to, kept: from } : { removed: from, kept: to };
}

/** Records that API servers no longer need an encryption. */
async function retire(store: PkiStore, journal: Journal, also: readonly ResourceEncryption[] = []): Promise<void> {
  const { removed, kept } = sidesOf(journal);
  const all = [...retiredIn(store), ...also];
  if (removed) all.push(removed);

  const others = all.filter(({ provider }) => provider !== kept?.provider);
  if (others.length) await writeLines(store, RETIRED, new Set(others.map(lineOf)));
}

/** Records that all resources were rewritten: only older snapshots need other encryptions. */
export async function retireOthers(store: PkiStore, journal: Journal): Promise<void> {
  await retire(store, journal, decryptOnlyEncryptions(store));
  await store.remove([ALSO_READ]);
}

/** Marks a retired encryption as used again. */
export async function takeUp(store: PkiStore, { provider }: ResourceEncryption): Promise<void> {
  const retired = retiredIn(store);
  const others = retired.filter((each) => each.provider !== provider);
  if (others.length < retired.length) await writeLines(store, RETIRED, others.map(lineOf));
}

/** When a rotation is rolled back, the old encryption is used again, so it is no longer retired. */
export async function rollBackEncryption(store: PkiStore, rollback: Journal): Promise<void> {
  const { kept } = sidesOf(rollback);
  if (kept) await takeUp(store, kept);
  // in the last phase of a rollback, the new encryption is retired: nothing was written with it, or everything was rewritten
  // since. If the rotation was only prepared, no node has ever had it
  if (currentRecord(rollback).phase === 'prepare' && !isOnlyPrepared(rollback)) await retire(store, rollback);
}

/** Ends a rotation: records the key of the remaining encryption as current. The other key is kept: an etcd snapshot may need it. */
export async function settle(store: PkiStore, journal: Journal): Promise<void> {
  const { kept } = sidesOf(journal);
  const name = kept && keyNameOf(kept.provider);
  if (name === undefined) await store.remove([CURRENT]);
  else await store.write([{ path: CURRENT, content: `${name}\n` }]);
}

/** Resources that API servers with these lists would store unencrypted, although the current ones encrypt them. */
export function storedUnencrypted(lists: ProviderLists, present: ProviderLists): readonly string[] {
  const isPlain = (resource: string, each: ProviderLists) => (each.get(resource)?.[0] ?? IDENTITY) === IDENTITY;
  return [...present.keys()].filter((resource) => isPlain(resource, lists) && !isPlain(resource, present));
}

/** The list of providers on each control-plane node, next to the file with the keys: one line per resource. */
export function providersText(lists: ProviderLists): string {
  return [...lists].map(([resource, providers]) => `${[resource, ...providers].join(' ')}\n`).join('');
}

export function readProviders(text: string): ProviderLists {
  const lists = new Map<string, readonly Provider[]>();
  for (const line of text.split('\n')) {
    const [resource, ...providers] = line.split(' ');
    if (resource) lists.set(resource, providers);
  }
  return lists;
}

/** The keys and their records in a copy of `pki/`; empty if it has no current key. */
export function copiedEncryptionFiles(read: (path: string) => string | undefined): readonly PkiFile[] {
  const current = read(CURRENT);
  if (current === undefined) return [];

  const records = [RETIRED, ALSO_READ].flatMap((path) => {
    const content = read(path);
    return content === undefined ? [] : { path, content };
  });
  const providers = records.flatMap(({ content }) => content.match(/^\S+/gm) ?? []);
  const names = new Set([current.trim(), ...providers.flatMap((provider) => keyNameOf(provider) ?? [])]);
  const keys = [...names].map(keyFile).flatMap((path) => {
    const text = read(path);
    return text === undefined ? [] : { path, content: new SecretText(text) };
  });
  return [...keys, ...records, { path: CURRENT, content: current }];
}

/**
 * The files under `pki/` from which `ensureEncryption` reproduces these provider lists.
 * @param keys by name, in base64
 */
export function encryptionFiles(lists: ProviderLists, keys: ReadonlyMap<string, string>): readonly PkiFile[] {
  const files: PkiFile[] = [...keys].map(([name, key]) => ({
    path: keyFile(name),
    content: new SecretText(`${key}\n`),
  }));

  const [currentKey] = [...lists.values()].flatMap(([writer = IDENTITY]) => keyNameOf(writer) ?? []);
  if (currentKey !== undefined) files.push({ path: CURRENT, content: `${currentKey}\n` });

  const decryptOnly = [...lists].flatMap(([resource, providers]) =>
    providers
      .slice(1)
      .filter((provider) => provider !== IDENTITY)
      .map((provider) => [provider, resource] as const),
  );
  const lines = [...groupByKey(decryptOnly)].map(([provider, resources]) => `${lineOf({ provider, resources })}\n`);
  if (lines.length) files.push({ path: ALSO_READ, content: lines.join('') });

  return files;
}
