import { existsSync, readdirSync } from 'node:fs';
import { dirname } from 'node:path';
import type { Cluster } from '../config/cluster.ts';
import { manualPage, suggest } from '../util/advice.ts';
import { shellQuoted } from '../util/posix-quote.ts';
import type { AuthorityEntry, PkiInventory } from './inventory.ts';
import type { AuthorityName } from './pki.ts';
import { CLUSTER_NAME } from './records/cluster-name.ts';
import { GENERATIONS, type Trust } from './records/generation.ts';
import { fingerprintsIn, PKI_ON_NODES, readRendered, shownOnDisk } from './rotation/key-file.ts';
import { readJournal } from './rotation/overlay.ts';
import { findRecordedState, renderedProviders } from './rotation/phase-state.ts';
import type { Subject } from './rotation/phases.ts';
import { CURRENT, decryptOnlyEncryptions, KEYS, keyFile, keyNameOf, retiredIn } from './secrets/encryption.ts';
import { isEncrypted, type PkiStore } from './store.ts';
import { SERVICE_ACCOUNT } from './stored.ts';
import { CHAIN } from './trust/chain.ts';

/**
 * Detects lost keys. A run generates what `pki/` lacks, but a new CA or encryption key would break a running cluster. This file collects
 * the evidence and the hints; `directory/keys/guard-pki.ts` decides whether a command may continue.
 */

/** A file that `pki/` has had, or may have had, and that no command must generate again. */
export interface MissingFile {
  readonly subject: Subject;
  /** Its name for messages. */
  readonly file: string;
  /** A clause for the message that explains how it is known to have existed: `pki/generations exists`. */
  readonly evidence: string;
  /** How to get it back. */
  readonly restore: string;
  /** What to do if that is impossible. */
  readonly otherwise: string;
  /** What the user can accept instead of restoring it. */
  readonly alternative?: 'external CA' | 'new key';
  /** Nothing shows that it has existed, but nothing shows the opposite either. */
  readonly isUncertain?: boolean;
}

export interface Search {
  /** Without the overlay of a rotation. */
  readonly store: PkiStore;
  readonly cluster: Cluster;
  readonly inventory: PkiInventory;
  /** The path of `nodes/`, if it was rendered. */
  readonly nodes: string | undefined;
  /** Shortens a path for messages. */
  show(path: string): string;
}

interface Facts extends Search {
  /** The CAs and keys that a rotation in progress replaces. They are skipped here, because the rotation checks its own files. */
  readonly rotated: readonly Subject[];
  /** A clause that shows that this directory has had all its keys; undefined for a new cluster. */
  readonly inUse: string | undefined;
  /**
   * The keys of the last run, as lines such as `etcd signs 3f2a…` (records/generation.ts). `pki/generations` has only a hash of
   * them, so this is undefined unless they can be reconstructed from the remaining files.
   */
  recorded(): Trust | undefined;
}

interface Irreplaceable {
  /** Matches the end of a path. */
  readonly pattern: RegExp;
  findMissing(facts: Facts): readonly MissingFile[];
}

/** The files of `pki/` that cannot be replaced. All others are issued again, or are records. */
const IRREPLACEABLE: readonly Irreplaceable[] = [
  { pattern: /\bca\.key$/, findMissing: missingOfAuthorities },
  { pattern: /\bsa\.key$/, findMissing: missingTokenKey },
  { pattern: /\bencryption\/[^/]+\.key$/, findMissing: missingEncryptionKeys },
  // a user deletes the token of a node to get a new one
  { pattern: /\.token$/, findMissing: () => [] },
];

/** Whether a new secret with this path must be saved, because no later run could generate it again. */
export const isIrreplaceable = (path: string): boolean =>
  IRREPLACEABLE.some(({ pattern }) => pattern.test(path.replace(/\.age$/, '')));

/**
 * Once a directory is in use, an absent key counts as lost, unless its records show that it has never existed. So a lost record
 * cannot hide a lost key. No key is decrypted.
 */
export function findMissingFiles(search: Search): readonly MissingFile[] {
  const { store, cluster } = search;
  let state: { readonly value: Trust | undefined } | undefined;
  const recorded = () => {
    state ??= { value: findRecordedState(store, cluster) };
    return state.value;
  };

  const facts = { ...search, rotated: readJournal(store)?.subjects ?? [], inUse: whyInUse(search), recorded };
  return IRREPLACEABLE.flatMap(({ findMissing }) => findMissing(facts));
}

const exists = ({ store, show }: Search, path: string): string | undefined =>
  store.read(path) && `${show(store.shown(path))} exists`;

/**
 * Evidence that this directory has had all its keys; undefined if there is none. A certificate counts as evidence, because a
 * run writes all keys before the first certificate. That does not hold for an external CA, whose certificates are imported
 * earlier.
 */
function whyInUse(search: Search): string | undefined {
  const { store, inventory, nodes, show } = search;
  if (nodes !== undefined) return `${show(nodes)} was rendered with it`;

  const withKey = inventory.authorities.filter(({ path }) => store.read(`${path}.key`)).map(({ name }) => name);
  return exists(search, GENERATIONS) ?? exists(search, CLUSTER_NAME) ?? whyIssued(search, withKey);
}

/** Evidence that one of these CAs has issued a certificate. */
function whyIssued(search: Search, authorities: readonly AuthorityName[]): string | undefined {
  const { store, inventory } = search;
  const leaf = inventory.leaves.find(
    ({ authority, path }) => authorities.includes(authority) && store.read(`${path}.crt`),
  );
  return leaf && exists(search, `${leaf.path}.crt`);
}

const FROM_BACKUP = 'restore pki/ from a backup, or with git';

const NEW_CLUSTER = `to create a new cluster here, remove pki/, nodes/, user-data/ and both kubeconfigs, and run ${suggest('bootstrap init --accept-losses')}`;

function missingOfAuthorities(facts: Facts): readonly MissingFile[] {
  const { store, inventory, rotated } = facts;
  return inventory.authorities.flatMap((entry) => {
    const hasKey = store.read(`${entry.path}.key`) !== undefined;
    const hasCertificate = store.read(`${entry.path}.crt`) !== undefined;
    if (rotated.includes(entry.name) || (hasKey && hasCertificate)) return [];

    if (hasCertificate) return missingCaKey(facts, entry);
    return hasKey ? missingCaCertificate(facts, entry) : missingAuthority(facts, entry);
  });
}

/**
 * For a CA with neither certificate nor key. It is not lost if the cluster has had only workers so far: such a cluster has one
 * CA, and its first control-plane node adds the others.
 */
function missingAuthority(facts: Facts, { name, path }: AuthorityEntry): readonly MissingFile[] {
  const { store, nodes, inUse, show } = facts;
  const hadOnlyWorkers = () => {
    if (name === 'kubernetes' || !store.read('ca.crt')) return false;
    if (nodes !== undefined) return !readRendered(store, 'sa.pub');
    const recorded = facts.recorded();
    return recorded !== undefined && !recorded.values().some((line) => line.startsWith('front-proxy '));
  };

  const evidence = (hadOnlyWorkers() ? undefined : inUse) ?? whyIssued(facts, [name]);
  if (evidence === undefined) return [];

  const restore = `${FROM_BACKUP}, from the nodes with ${suggest('bootstrap init --from-cluster')}, or import it with ${suggest('bootstrap init --pki DIR')}`;
  return [{ subject: name, file: show(store.shown(`${path}.crt`)), evidence, restore, otherwise: NEW_CLUSTER }];
}

/**
 * For a CA with a key, but no certificate. That is normally no loss: users delete an expired certificate to get a new one for
 * the same key. But the new one is self-signed, so it is a loss if the chain file shows that another CA had issued the old one.
 */
function missingCaCertificate(facts: Facts, { name, path }: AuthorityEntry): readonly MissingFile[] {
  const { store, show } = facts;
  const chain = name === 'kubernetes' ? exists(facts, CHAIN) : undefined;
  if (chain === undefined) return [];

  return [
    {
      subject: name,
      file: show(store.shown(`${path}.crt`)),
      evidence: `${chain}, so another CA has issued it`,
      restore: `${FROM_BACKUP}, or copy ${PKI_ON_NODES}/${path}.crt from a node. If it has expired, pass a new one to ${suggest('bootstrap certs import')} afterwards`,
      otherwise: `for a self-signed CA with the same key, remove ${show(store.shown(CHAIN))} too`,
    },
  ];
}

/**
 * For a CA with a certificate, but no key. That is normal for an external CA, so it is a loss only if something shows that the
 * key has been here.
 */
function missingCaKey(facts: Facts, { name, path }: AuthorityEntry): readonly MissingFile[] {
  const { store, show } = facts;
  const missing = { subject: name, file: show(shownOnDisk(store, `${path}.key`)) };
  const copy = findCopy(facts, `${path}.key`, `${path}.crt`);
  if (copy) {
    const otherwise = `if you keep it elsewhere on purpose, remove it from nodes/ too, and run ${suggest('bootstrap render --accept-losses')}`;
    return [{ ...missing, ...copy, otherwise }];
  }

  const evidence = whyNotExternal(facts, name);
  if (evidence === undefined) return [];
  return [
    {
      ...missing,
      evidence: `${evidence}; without it, the certificates of this CA cannot be renewed`,
      restore: `restore it with git, or from a backup. If it is lost: ${suggest(`bootstrap certs rotate-ca ${name} --lost-key --apply`)}`,
      otherwise: `if you keep it elsewhere on purpose: ${suggest('bootstrap render --accept-losses')}`,
      alternative: 'external CA',
    },
  ];
}

function whyNotExternal(facts: Facts, name: AuthorityName): string | undefined {
  const { store, cluster, inUse, show } = facts;
  const recorded = facts.recorded();
  const signer = [...(recorded ?? [])].find((line) => line.startsWith(`${name} signs `));
  if (signer) return signer.endsWith(' elsewhere') ? undefined : 'the last run had it';

  if (inUse !== undefined && cluster.pki.extendOnNodes) return 'spec.pki.extendOnNodes needs it';
  const isRecordLost = store.read(CLUSTER_NAME) && !store.read(GENERATIONS);
  return isRecordLost ? `so is ${show(store.shown(GENERATIONS))}, which shows whether the CA is external` : undefined;
}

/** The copy of a private key in `nodes/`, which the next run would overwrite. */
function findCopy({ store, show }: Search, key: string, publicFile: string) {
  const copy = readRendered(store, key);
  const [fingerprint] = fingerprintsIn(copy?.text ?? '');
  const expected = store.read(publicFile)?.text;
  if (!copy || (expected !== undefined && !fingerprintsIn(expected).includes(fingerprint ?? ''))) return undefined;

  const [from, to] = [copy.file, store.shown(key)].map((path) => shellQuoted(show(path)));
  return { evidence: `${show(copy.file)} is still there`, restore: `copy it back: \`cp ${from} ${to}\`` };
}

function missingTokenKey(facts: Facts): readonly MissingFile[] {
  const { store, inventory, rotated, inUse, show } = facts;
  const { key, publicKeys } = SERVICE_ACCOUNT;
  if (rotated.includes('service-account') || store.read(key)) return [];

  const all = inventory.authorities.map(({ name }) => name);
  const evidence = inUse ?? exists(facts, publicKeys) ?? whyIssued(facts, all);
  if (evidence === undefined) return [];

  const restore = `${FROM_BACKUP}, or copy ${PKI_ON_NODES}/${key} from a control-plane node${thenEncrypt(store)}`;
  const copy = store.read('ca.crt') && findCopy(facts, key, publicKeys);
  const file = show(shownOnDisk(store, key));
  return [{ subject: 'service-account', file, evidence, restore, ...copy, otherwise: NEW_CLUSTER }];
}

const thenEncrypt = ({ directory }: PkiStore): string =>
  isEncrypted(directory) ? `, and then run ${suggest('bootstrap pki encrypt')}` : '';

const ENCRYPTION_CONFIG = `${KEYS}/config.yaml`;

const NEW_KEY = 'a new key cannot read the Secrets in etcd or in its snapshots. If there are none';

/** The keys that API servers get. Retired ones are needed only by old snapshots, whose restore reports them. */
function missingEncryptionKeys(facts: Facts): readonly MissingFile[] {
  const { store, cluster, rotated, show } = facts;
  if (rotated.includes('encryption')) return [];

  const current = store.read(CURRENT)?.text.trim();
  const lost = (name: string, record: string) => {
    if (store.read(keyFile(name))) return [];
    const shown = show(store.shown(record));
    const otherwise = `${NEW_KEY}, delete ${shown}, and run ${suggest('bootstrap render --accept-losses')}`;
    return { ...describeKey(facts, name), evidence: `${shown} names it`, otherwise };
  };

  const toRead = decryptOnlyEncryptions(store).flatMap(({ provider }) => keyNameOf(provider) ?? []);
  const missing = toRead.flatMap((name) => lost(name, `${KEYS}/also-read`));
  if (current === undefined) return [...missing, ...missingCurrentKey(facts)];
  return [...missing, ...(needsKey(cluster) ? [current].flatMap((name) => lost(name, CURRENT)) : [])];
}

const needsKey = ({ encryption }: Cluster): boolean => encryption.some(({ kms }) => !kms);

/**
 * Checks a directory without the file that names the current encryption key. A run would then generate a first key, or remove
 * the copies of the lost one from `nodes/`. Either the key itself is lost, or only that file, or the cluster has never had a
 * key.
 */
function missingCurrentKey(facts: Facts): readonly MissingFile[] {
  const { store, cluster, inUse, show } = facts;
  // the name of the key with which the API servers encrypt, according to `nodes/`
  const [rendered] = [...(renderedProviders(store)?.values() ?? [])].flatMap(
    ([writer = '']) => keyNameOf(writer) ?? [],
  );
  const common = {
    otherwise: `${NEW_KEY}: ${suggest('bootstrap render --accept-losses')}`,
    alternative: 'new key',
  } as const;
  if (rendered !== undefined && inUse !== undefined && !store.read(keyFile(rendered)))
    return [{ ...describeKey(facts, rendered), ...common, evidence: inUse }];
  if (inUse === undefined || !needsKey(cluster) || hadNoKey(facts, rendered)) return [];

  const file = show(store.shown(CURRENT));
  const [name = rendered, ...others] = keysInUse(store);
  const missing = { ...common, subject: 'encryption', file, isUncertain: rendered === undefined } as const;
  // keys exist, so only the file with the name is lost. The name is certain if `nodes/` shows it, or if there is only one key
  if (name !== undefined) {
    const known = rendered ?? (others.length ? undefined : name);
    const restore = `${FROM_BACKUP}, or write the name of the first key in ${PKI_ON_NODES}/${ENCRYPTION_CONFIG} of a control-plane node to it`;
    const command = known === undefined ? '' : `: \`echo ${shellQuoted(known)} >${shellQuoted(file)}\``;
    return [{ ...missing, evidence: `${show(store.shown(KEYS))} contains keys`, restore: restore + command }];
  }

  const restore = `${FROM_BACKUP}, or from a control-plane node (${manualPage('docs/guides/encryption.md')}#keys)`;
  return [{ ...missing, evidence: 'the cluster may already encrypt its Secrets with a key', restore }];
}

/** Whether the last run has written no resource with one of our keys: the user is turning encryption on. */
function hadNoKey(facts: Facts, rendered: string | undefined): boolean {
  const { store, nodes } = facts;
  if (!store.read(GENERATIONS)) return nodes !== undefined && rendered === undefined;

  const recorded = facts.recorded();
  const isKeyWriter = (line: string) => line.startsWith('encryption writes ') && keyNameOf(line.split(' ')[3] ?? '');
  return recorded !== undefined && !recorded.values().some(isKeyWriter);
}

/** The names of the stored keys that are not retired. */
function keysInUse(store: PkiStore): readonly string[] {
  const retired = retiredIn(store).map(({ provider }) => keyNameOf(provider));
  const files = existsSync(store.shown(KEYS)) ? readdirSync(store.shown(KEYS)) : [];
  const names = files.flatMap((file) => /^([^.].*)\.key(?:\.age)?$/.exec(file)?.[1] ?? []);
  return [...new Set(names)].filter((name) => !retired.includes(name));
}

/**
 * Names a missing encryption key, and how to restore it. If `nodes/` still contains the key, the hint has a command that
 * extracts it.
 */
function describeKey({ store, show }: Search, name: string) {
  const missing = { subject: 'encryption', file: show(shownOnDisk(store, keyFile(name))) } as const;
  const copy = readRendered(store, ENCRYPTION_CONFIG);
  if (!copy?.text.includes(name) || !/^\w+$/.test(name))
    return {
      ...missing,
      restore: `${FROM_BACKUP}, or from a control-plane node (${manualPage('docs/guides/encryption.md')}#keys)`,
    };

  const quoted = (path: string) => shellQuoted(show(path));
  const target = store.shown(keyFile(name));
  const extract = `grep -m1 -A1 'name: "*${name}' ${quoted(copy.file)} | sed -n 's/.*secret: //p' | tr -d '"'`;
  const commands = [`mkdir -p -m 700 ${quoted(dirname(target))}`, `(umask 077; ${extract} >${quoted(target)})`];
  if (!store.read(CURRENT)) commands.push(`echo ${name} >${quoted(store.shown(CURRENT))}`);
  return { ...missing, restore: `${FROM_BACKUP}, or copy the key back: \`${commands.join(' && ')}\`` };
}
