import { existsSync, readdirSync } from 'node:fs';
import type { Cluster } from '../../config/cluster.ts';
import {
  endsWithState,
  GENERATIONS,
  providersIn,
  readGenerations,
  rosterEntry,
  type Trust,
  writersIn,
} from '../records/generation.ts';
import {
  currentProviders,
  decryptOnlyEncryptions,
  KEYS,
  type ProviderLists,
  providerLists,
  readProviders,
} from '../secrets/encryption.ts';
import type { PkiStore } from '../store.ts';
import { findIssuers } from '../trust/chain.ts';
import { certificatesIn } from '../x509/certificate.ts';
import { keyFingerprint } from '../x509/keys.ts';
import { inspectFiles, pathsOf, type RotationFiles } from './files.ts';
import { probeFile, readRendered } from './key-file.ts';
import { knownCertificates, readJournal } from './overlay.ts';
import { CAS, hasReached, type Phase, phasesOf, type Rotated, rotatedIn } from './phases.ts';

/**
 * A generation (`records/generation.ts`) stores only a hash of its state: the lines that list the keys in use. To find out which keys
 * those were after files were lost, this file builds the possible states, for comparison with the hash. A match proves the state.
 */

/** The old and the new key of a rotated CA or service account key pair. */
export interface KeyChange {
  readonly name: Rotated;
  /** SHA-256 of the public keys, as in generations. */
  readonly old: string;
  readonly fresh: string;
  /** The issuers that the last phase has removed from the nodes. */
  readonly issuers: readonly string[];
}

export function changeOf(files: RotationFiles, phase: Phase): KeyChange {
  const { subject: name, paths, keys } = files;
  const cas = [paths.certificate.old, paths.certificate.new].flatMap((path) =>
    certificatesIn(files.read(path)?.text ?? ''),
  );
  const removed = phase === 'distrust' ? findIssuers(cas, knownCertificates(files)) : [];
  const issuers = removed.map(({ publicKey }) => shortened(keyFingerprint(publicKey)));
  return { name, old: shortened(keys.old.fingerprint), fresh: shortened(keys.new.fingerprint), issuers };
}

/**
 * The keys that the cluster would trust and sign with in this phase.
 * @param own the state of `pki/` without the rotation
 */
export function stateIn(phase: Phase, own: Trust, changes: readonly KeyChange[]): Trust {
  const unchanged = [...own].filter((line) => !changes.some((change) => isChangedByRotation(line, change)));
  return new Set([...unchanged, ...changes.flatMap((change) => linesIn(phase, own, change))]);
}

function isChangedByRotation(line: string, { name, old, fresh, issuers }: KeyChange): boolean {
  if (line.startsWith(`${name} issues `) || line.startsWith(`${name} signs `)) return true;
  return [old, fresh, ...issuers].some((key) => line === `${name} trusts ${key}`);
}

/** The lines of `Trust` for one CA or key. */
function linesIn(phase: Phase, own: Trust, { name, old, fresh }: KeyChange): readonly string[] {
  const used = hasReached(phase, 'issue') ? fresh : old;
  const isExternal = own.values().some((line) => line.startsWith(`${name} signs `) && line.endsWith(' elsewhere'));

  const lines: string[] = [];
  if (phase !== 'distrust') lines.push(`${name} trusts ${old}`);
  if (phase !== 'prepare') lines.push(`${name} trusts ${fresh}`);
  if (name !== 'service-account') lines.push(`${name} issues ${used}`);
  lines.push(`${name} signs ${used}${isExternal ? ' elsewhere' : ''}`);
  return lines;
}

/** A fingerprint as it is in a generation. */
const shortened = (fingerprint: string): string => fingerprint.slice(0, 32);

/** Groups of lines of `Trust`, of which one applies. */
type Alternatives = readonly (readonly string[])[];

/**
 * The states that `pki/` can have been rendered with, apart from a rotation. There are several, because no key is decrypted, and keys
 * may have been lost or the cluster file edited since.
 * @param store without the overlay of a rotation
 */
export function possibleStates(store: PkiStore, cluster: Cluster | undefined): readonly Trust[] {
  const parts = [
    ...CAS.map((name) => authorityLines(store, name)),
    tokenLines(store),
    encryptionLines(store, cluster),
    nodeLines(store, cluster),
  ];
  // every combination of one alternative from each part
  const states = parts.reduce((all, part) => all.flatMap((lines) => part.map((more) => [...lines, ...more])));
  return states.map((lines) => new Set(lines));
}

/**
 * The keys and control-plane nodes of the last generation, also during a rotation. Undefined if there is none, or if `pki/` no longer
 * shows what it was hashed from.
 * @param store without the overlay of a rotation
 */
export function findRecordedState(store: PkiStore, cluster: Cluster): Trust | undefined {
  const generations = readGenerations(store.read(GENERATIONS)?.text ?? '');
  if (!generations.length) return undefined;

  const isRecorded = (state: Trust) => endsWithState(generations, state);
  const states = possibleStates(store, cluster);
  const found = states.find(isRecorded);
  const journal = readJournal(store);
  if (found || !journal) return found;

  const rotated = rotatedIn(journal.subjects).map((subject) => inspectFiles(store, journal, subject));
  const statesIn = (phase: Phase) => {
    const changes = rotated.map((files) => changeOf(files, phase));
    return states.map((state) => stateIn(phase, state, changes));
  };
  return phasesOf(journal.subjects).values().flatMap(statesIn).find(isRecorded);
}

/** The encryption of the API servers in `nodes/`; undefined if they have none. */
export function renderedProviders(store: PkiStore): ProviderLists | undefined {
  const rendered = readRendered(store, `${KEYS}/providers`);
  return rendered && readProviders(rendered.text);
}

const digestsIn = (store: PkiStore, path: string) => probeFile(store, path).fingerprints.map(shortened);

/**
 * Two alternatives for a CA: with its key in `pki/`, and external (` elsewhere`). `[[]]` is one alternative without any lines.
 */
function authorityLines(store: PkiStore, name: Rotated): Alternatives {
  const { certificate, trusted } = pathsOf(name);
  const [own] = digestsIn(store, certificate.old);
  if (own === undefined) return [[]];

  const trusts = [own, ...digestsIn(store, trusted)].map((digest) => `${name} trusts ${digest}`);
  return ['', ' elsewhere'].map((where) => [...trusts, `${name} issues ${own}`, `${name} signs ${own}${where}`]);
}

/** If `sa.key` cannot be read, each accepted public key may be the one that signs. */
function tokenLines(store: PkiStore): Alternatives {
  const signer = digestsIn(store, 'sa.key');
  const accepted = [...signer, ...digestsIn(store, 'sa.pub')];
  const trusts = accepted.map((digest) => `service-account trusts ${digest}`);
  if (!accepted.length) return [[]];
  return (signer.length ? signer : accepted).map((digest) => [...trusts, `service-account signs ${digest}`]);
}

function encryptionLines(store: PkiStore, cluster: Cluster | undefined): Alternatives {
  const lists = [undefined, ...(cluster?.encryption ?? [])].map((settings) => currentProviders(settings, store));
  const rendered = renderedProviders(store);
  if (rendered) lists.push(rendered);

  const rotation = readJournal(store)?.encryption;
  if (rotation) {
    const { from, to } = rotation;
    const phases = [[from], [from, to], [to, from], [to]];
    lists.push(...phases.map((writings) => providerLists(writings, decryptOnlyEncryptions(store))));
  }
  return lists.map((each) => [...providersIn(each), ...writersIn(each)]);
}

/** The control-plane nodes that have certificates, those of the cluster file, and those before a node was added or removed. */
function nodeLines(store: PkiStore, cluster: Cluster | undefined): Alternatives {
  const names = existsSync(store.shown('nodes')) ? readdirSync(store.shown('nodes')) : [];
  const all = names.filter((name) => existsSync(store.shown(`nodes/${name}/apiserver.crt`))).map(rosterEntry);
  if (!cluster) return [all];

  const desired = cluster.controlPlaneNodes.map(({ name }) => rosterEntry(name));
  const kept = all.filter((entry) => desired.includes(entry));
  const beforeRemoval = all.filter((entry) => !desired.includes(entry)).map((entry) => [...kept, entry]);
  return [all, desired, kept, ...beforeRemoval];
}
