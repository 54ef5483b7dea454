import { existsSync, readdirSync } from 'node:fs';
import type { Cluster } from '../../config/cluster.ts';
import { providersIn, rosterEntry, type Trust, writersIn } from '../records/generation.ts';
import { currentProviders } from '../secrets/encryption.ts';
import type { PkiStore } from '../store.ts';
import { pathsOf } from './files.ts';
import { probeFile } from './key-file.ts';
import { CAS, hasReached, type Phase, type Rotated } from './phases.ts';

/** The states from which generations are hashed. A state that matches a generation proves that exactly these keys were in use. */

/** The old and the new key of a rotated CA or service account key pair. */
export interface KeyChange {
  readonly name: Rotated;
  /** SHA-256 of the public keys, as in generations. */
  readonly old: string;
  readonly fresh: string;
  /** The issuers that the last phase has removed from the nodes. */
  readonly issuers: readonly string[];
}

/** The keys that the cluster would trust and sign with in this phase. */
export function stateIn(phase: Phase, own: Trust, pairs: readonly KeyChange[]): Trust {
  const unchanged = [...own].filter((line) => !pairs.some((pair) => isChangedByRotation(line, pair)));
  return new Set([...unchanged, ...pairs.flatMap((pair) => linesIn(phase, own, pair))]);
}

function isChangedByRotation(line: string, { name, old, fresh, issuers }: KeyChange): boolean {
  if (line.startsWith(`${name} issues `) || line.startsWith(`${name} signs `)) return true;
  return [old, fresh, ...issuers].some((key) => line === `${name} trusts ${key}`);
}

/** The lines of `Trust` for one CA or key. */
function linesIn(phase: Phase, own: Trust, { name, old, fresh }: KeyChange): readonly string[] {
  const used = hasReached(phase, 'issue') ? fresh : old;
  const isExternal = [...own].some((line) => line.startsWith(`${name} signs `) && line.endsWith(' elsewhere'));

  const lines: string[] = [];
  if (phase !== 'distrust') lines.push(`${name} trusts ${old}`);
  if (phase !== 'prepare') lines.push(`${name} trusts ${fresh}`);
  if (name !== 'service-account') lines.push(`${name} issues ${used}`);
  lines.push(`${name} signs ${used}${isExternal ? ' elsewhere' : ''}`);
  return lines;
}

/** A fingerprint as it is in a generation. */
export const shortened = (fingerprint: string): string => fingerprint.slice(0, 32);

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
    rosters(store, cluster),
  ];
  const states = parts.reduce((all, part) => all.flatMap((lines) => part.map((more) => [...lines, ...more])));
  return states.map((lines) => new Set(lines));
}

const digestsIn = (store: PkiStore, path: string) => probeFile(store, path).fingerprints.map(shortened);

function authorityLines(store: PkiStore, name: Rotated): Alternatives {
  const { certificate, trusted } = pathsOf(name);
  const [own] = digestsIn(store, certificate.old);
  if (own === undefined) return [[]];

  const trusts = [own, ...digestsIn(store, trusted)].map((digest) => `${name} trusts ${digest}`);
  return ['', ' elsewhere'].map((where) => [...trusts, `${name} issues ${own}`, `${name} signs ${own}${where}`]);
}

function tokenLines(store: PkiStore): Alternatives {
  const signer = digestsIn(store, 'sa.key');
  const accepted = [...signer, ...digestsIn(store, 'sa.pub')];
  const trusts = accepted.map((digest) => `service-account trusts ${digest}`);
  if (!accepted.length) return [[]];
  return (signer.length ? signer : accepted).map((digest) => [...trusts, `service-account signs ${digest}`]);
}

function encryptionLines(store: PkiStore, cluster: Cluster | undefined): Alternatives {
  const lists = [undefined, ...(cluster?.encryption ?? [])].map((settings) => currentProviders(settings, store));
  return lists.map((each) => [...providersIn(each), ...writersIn(each)]);
}

/** The control-plane nodes that have certificates, and those of the cluster file. */
function rosters(store: PkiStore, cluster: Cluster | undefined): Alternatives {
  const names = existsSync(store.shown('nodes')) ? readdirSync(store.shown('nodes')) : [];
  const all = names.filter((name) => existsSync(store.shown(`nodes/${name}/apiserver.crt`))).map(rosterEntry);
  return cluster ? [all, cluster.controlPlaneNodes.map(({ name }) => rosterEntry(name))] : [all];
}
