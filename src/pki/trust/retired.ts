import { createPublicKey, type KeyObject } from 'node:crypto';
import { AUTHORITY_PATHS } from '../inventory.ts';
import type { AuthorityName } from '../pki.ts';
import { GENERATIONS, readGenerations, type Trust, trustLine } from '../records/generation.ts';
import { inspectFiles, type RotationFiles } from '../rotation/files.ts';
import { isRollback } from '../rotation/journal.ts';
import { readJournal, trustedBundle } from '../rotation/overlay.ts';
import { CAS, isRemoval, parseRecordedPhase } from '../rotation/phases.ts';
import { type PkiStore, withoutKeys } from '../store.ts';
import {
  type Certificate,
  hasSameKey,
  isAuthority,
  isIssuedBy,
  issuerText,
  shareAuthority,
  subjectText,
  uniqueCertificates,
} from '../x509/certificate.ts';
import { certificatesOf } from './trust-bundles.ts';

/**
 * The record of the CAs that rotations have removed. Restoring a snapshot of etcd or of a machine can make the cluster trust them again,
 * and only this record distinguishes them from CAs that a user has added on purpose.
 */

/** In `pki/`. Each line has a CA's purpose, public key in base64 and subject. It has no certificate that could be trusted by mistake. */
const RETIRED = 'retired-cas';

interface RetiredCa {
  readonly publicKey: KeyObject;
  readonly subject: string;
}

/** What `pki/` knows of the CAs for one purpose: `kubernetes`, `etcd` or `front-proxy`. */
export interface CaTrust {
  readonly trusted: readonly Certificate[];
  /** Removed by a finished rotation or rollback. */
  readonly retired: readonly RetiredCa[];
  /** The time of the last removal, if `retired` is incomplete: releases up to 0.7.0 keep no record. Otherwise 0. */
  readonly unrecordedUntil: number;
}

/** It lacks the purposes for which `pki/` has no CA, such as an external etcd. */
export type ClusterTrust = ReadonlyMap<AuthorityName, CaTrust>;

/** `unrecorded`: it has the name and the age of a retired CA, but the record does not prove that. */
export type Origin = 'trusted' | 'retired' | 'unrecorded' | 'foreign';

/** @param certificate a CA, or a certificate that a CA has issued */
export function originOf(certificate: Certificate, { trusted, retired, unrecordedUntil }: CaTrust): Origin {
  const isCa = isAuthority(certificate);
  if (trusted.some((ca) => (isCa ? hasSameKey(certificate, ca) : isIssuedBy(certificate, ca)))) return 'trusted';

  const { x509, publicKey } = certificate;
  if (retired.some((ca) => (isCa ? publicKey.equals(ca.publicKey) : x509.verify(ca.publicKey)))) return 'retired';

  const names = [...trusted.map(subjectText), ...retired.map(({ subject }) => subject)];
  const hasOwnName = names.includes(isCa ? subjectText(certificate) : issuerText(certificate));
  return hasOwnName && certificate.notBefore < unrecordedUntil ? 'unrecorded' : 'foreign';
}

/** Whether a rotation has certainly or probably removed it. */
export const isRemoved = (origin: Origin): boolean => origin === 'retired' || origin === 'unrecorded';

const linesOf = (store: PkiStore): readonly string[] => (store.read(RETIRED)?.text ?? '').split('\n').filter(Boolean);

/** The CA of a damaged line counts as unrecorded. */
function readRetired(store: PkiStore, name: AuthorityName): readonly RetiredCa[] {
  return linesOf(store).flatMap((line) => {
    const [purpose, key = '', subject = ''] = line.split('\t');
    if (purpose !== name) return [];
    try {
      return [
        { publicKey: createPublicKey({ key: Buffer.from(key, 'base64'), format: 'der', type: 'spki' }), subject },
      ];
    } catch {
      return [];
    }
  });
}

/**
 * All CAs that the cluster trusts or has trusted, as far as `pki/` records them, as lines such as `etcd trusts 3f2a…`.
 * @param plainStore without the overlay of a rotation
 */
export function knownCas(plainStore: PkiStore): Trust {
  const linesFor = (name: AuthorityName, { trusted, retired }: CaTrust) =>
    [...trusted, ...retired].map(({ publicKey }) => trustLine(name, publicKey));
  return new Set([...readClusterTrust(plainStore)].flatMap((each) => linesFor(...each)));
}

/** The CAs in the trust bundle for one purpose. */
export function trustedIn(store: PkiStore, authorityPath: string): readonly Certificate[] {
  const files = [`${authorityPath}-bundle.crt`, `${authorityPath}.crt`];
  return uniqueCertificates(files.flatMap((file) => certificatesOf(store.read(file)?.text ?? '')));
}

/**
 * Both CAs of a rotation count as trusted until it has finished, because nodes receive its phases one at a time.
 * @param plainStore without the overlay of a rotation. No key is read
 */
export function readClusterTrust(plainStore: PkiStore): ClusterTrust {
  const store = withoutKeys(plainStore);
  const journal = readJournal(store);
  const generations = readGenerations(store.read(GENERATIONS)?.text ?? '');

  const trustOf = (name: AuthorityName): CaTrust => {
    const rotated = journal?.subjects.includes(name) ? inspectFiles(store, journal, name) : undefined;
    const trusted = rotated ? bundleIn(rotated, 'issue') : trustedIn(store, AUTHORITY_PATHS[name]);
    const retired = readRetired(store, name);

    const phases = generations.flatMap(({ what, since }) => {
      const recorded = parseRecordedPhase(what);
      return recorded?.subjects.includes(name) ? [{ removes: isRemoval(recorded), at: Date.parse(since) }] : [];
    });
    // counts each finished removal once. A phase can add several generations, so only the last in a row counts. If that is the
    // last of all, and this CA is being rotated, the removal is not finished
    const removals = phases.filter(({ removes }, i) => removes && !(phases[i + 1]?.removes ?? rotated));
    const isRecordComplete = removals.length <= retired.length;
    return { trusted, retired, unrecordedUntil: isRecordComplete ? 0 : (removals.at(-1)?.at ?? 0) };
  };
  return new Map(CAS.map((name) => [name, trustOf(name)] as const).filter(([, { trusted }]) => trusted.length));
}

const bundleIn = (...phase: Parameters<typeof trustedBundle>) => certificatesOf(trustedBundle(...phase));

/** The CAs that the last phase of this rotation, or of its rollback, removes from the trust bundle. */
export function removedByRotation(files: RotationFiles): readonly Certificate[] {
  const kept = bundleIn(files, isRollback(files.journal) ? 'prepare' : 'distrust');
  return bundleIn(files, 'issue').filter((ca) => !shareAuthority([ca], kept));
}

/** Call it before the certificates of the removed CAs are deleted. It can be repeated. */
export async function recordRetired(files: RotationFiles): Promise<void> {
  const { store, subject } = files;
  if (subject === 'service-account') return;

  const added = removedByRotation(files).map((ca) =>
    [subject, ca.publicKeyInfo.toString('base64'), subjectText(ca)].join('\t'),
  );
  const lines = new Set([...linesOf(store), ...added]);
  if (added.length) await store.write([{ path: RETIRED, content: `${[...lines].join('\n')}\n` }]);
}
