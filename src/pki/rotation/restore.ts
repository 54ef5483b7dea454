import {
  authoritiesIn,
  endsWithState,
  GENERATIONS,
  type Generation,
  readGenerations,
  type Trust,
  tokenKeysIn,
  withCurrentState,
} from '../records/generation.ts';
import type { PkiFile, PkiStore } from '../store.ts';
import { findIssuers } from '../trust/chain.ts';
import { readCertificates } from '../x509/certificate.ts';
import { pemBlocks } from '../x509/pem-blocks.ts';
import { inspectFiles, type RotationFiles } from './files.ts';
import { beginJournal, beginRollback, enterPhase, isOnlyPrepared, type Journal, markTime } from './journal.ts';
import { lastRotationIn } from './lost-journal.ts';
import { knownCertificates, publicTokenKey, readJournal } from './overlay.ts';
import { type KeyChange, stateIn } from './phase-state.ts';
import { formatRecordedPhase, hasReached, type Phase, phasesOf, type Rotated } from './phases.ts';

/** Recovers from the loss of the cluster directory in the middle of a rotation, with an older copy and what the nodes trust. */

/** The state of a rotation on the control-plane nodes. */
export interface TrustOnNodes {
  readonly generations: readonly Generation[];
  /** Trusted CA certificates and public service account keys, as PEM. */
  readonly bundles: ReadonlyMap<Rotated, string>;
}

interface KeyChangeOnNodes extends KeyChange {
  /** Which of the two the node trusts. */
  readonly trusted: Readonly<Record<'old' | 'fresh', boolean>>;
  /** The new certificate or public key, if this copy does not have it. */
  readonly missing: PkiFile | undefined;
}

interface Restored {
  readonly journal: Journal;
  /** New certificates and public keys for the rotation. */
  readonly files: readonly PkiFile[];
  /** The generations of the nodes, followed by one for each phase that they have reached but not recorded. */
  readonly generations: readonly Generation[];
}

/**
 * Reconstructs the journal of a rotation from an older copy of the cluster directory and the keys that the nodes trust. The result is
 * reliable: the generation recorded on the nodes must exactly match one of its phases. If this copy lacks the new keys, the rotation is
 * rolled back.
 * @param own the keys that this copy trusts and signs with
 * @returns a string with the reason if the journal cannot be restored
 */
export function restoreJournal(store: PkiStore, own: Trust, onNodes: TrustOnNodes, now: Date): Restored | string {
  const ownJournal = readJournal(store);
  const changes = [...onNodes.bundles].flatMap(([name, bundle]) => {
    const files = inspectFiles(store, ownJournal ?? beginJournal([name], now), name);
    return findKeyChange(files, own, bundle) ?? [];
  });
  const subjects = changes.map(({ name }) => name);
  if (!subjects.length) return 'the nodes trust no CA or key that this copy does not have';

  // find the phase whose keys give the last generation of the nodes. Nodes that were updated manually record none: see
  // `phaseInFiles`
  const isRecorded = (each: Phase) => endsWithState(onNodes.generations, stateIn(each, own, changes));
  const recorded = onNodes.generations.length ? phasesOf(subjects).find(isRecorded) : 'prepare';
  if (!recorded)
    return 'more than a rotation of CAs or keys has changed since this copy was made, for example the control-plane nodes';

  const files = changes.flatMap(({ missing }) => missing ?? []);
  const phase = recorded === 'prepare' ? phaseInFiles(changes, files.length ? undefined : ownJournal) : recorded;
  if (phase === 'distrust' && files.length)
    return 'the nodes no longer trust the CA or key of this copy, and it lacks the new one';

  // add a generation for each phase that the nodes have reached without recording it
  const reached = phasesOf(subjects).filter((each) => each !== 'prepare' && hasReached(phase, each));
  let generations = onNodes.generations.length
    ? onNodes.generations
    : readGenerations(store.read(GENERATIONS)?.text ?? '');
  const lastRecorded = reached.findIndex((each) => endsWithState(generations, stateIn(each, own, changes)));
  const unrecorded = reached.slice(lastRecorded + 1);
  for (const each of unrecorded) {
    const origin = {
      since: now.toISOString(),
      by: 'a lost copy',
      what: formatRecordedPhase({ subjects, phase: each, direction: 'forward' }),
    };
    generations = withCurrentState(generations, stateIn(each, own, changes), origin);
  }

  // this copy has a journal and all new keys, so it only needs to catch up with the nodes
  if (ownJournal && !files.length)
    return { journal: { ...enterPhase(ownJournal, phase, now), settings: '' }, files, generations };

  // otherwise record the phases that the nodes have reached, and roll back from there
  let journal = beginJournal(subjects, now);
  for (const each of reached) {
    const rendered = lastRotationIn(onNodes.generations).find((one) => one.phase === each);
    journal = enterPhase(journal, each, rendered?.since ?? now);
    journal = markTime(journal, 'placed', now);
    journal = markTime(journal, 'proven', now);
  }
  return { journal: { ...beginRollback(journal, now), settings: '' }, files, generations };
}

/**
 * The phase of nodes whose files were copied manually, which records no generation. Their bundles do not show which key signs, so a
 * rollback assumes that the new one does.
 * @param journal of a copy that has all new keys
 */
function phaseInFiles(changes: readonly KeyChangeOnNodes[], journal: Journal | undefined): Phase {
  if (!changes.some(({ trusted }) => trusted.fresh)) return 'prepare';
  if (changes.some(({ trusted }) => !trusted.old)) return 'distrust';
  if (journal && isOnlyPrepared(journal)) return 'trust';
  return changes[0]?.name === 'service-account' ? 'sign' : 'issue';
}

/** Undefined if this CA or key is not being rotated. */
function findKeyChange(files: RotationFiles, own: Trust, bundle: string): KeyChangeOnNodes | undefined {
  const { subject: name, paths } = files;
  const isServiceAccount = name === 'service-account';

  const digestOf = (pem: string) => {
    // the digest is the last word of a line such as `etcd trusts DIGEST`
    const [line] = isServiceAccount ? tokenKeysIn(pem) : authoritiesIn(pem, name);
    return line?.split(' ').at(-1) ?? '';
  };

  const old = isServiceAccount ? publicTokenKey(files, 'old') : files.read(paths.certificate.old)?.text;
  const preparedKey = () => files.read(paths.key.new) && publicTokenKey(files, 'new');
  const prepared = isServiceAccount ? preparedKey() : files.read(paths.certificate.new)?.text;
  const trustedOnNodes = isServiceAccount
    ? pemBlocks(bundle).map(({ pem }) => pem)
    : readCertificates(bundle).map(({ pem }) => pem);
  const fresh = prepared ?? trustedOnNodes.find((pem) => !own.has(`${name} trusts ${digestOf(pem)}`));
  if (old === undefined || fresh === undefined) return undefined;

  const missing = prepared === undefined ? { path: paths.certificate.new, content: fresh } : undefined;
  const issuers = isServiceAccount ? [] : findIssuers(readCertificates(old + fresh), knownCertificates(files));
  const removed = issuers.filter(({ pem }) => !trustedOnNodes.includes(pem)).map(({ pem }) => digestOf(pem));
  const isTrusted = (pem: string) => trustedOnNodes.map(digestOf).includes(digestOf(pem));
  const trusted = { old: isTrusted(old), fresh: isTrusted(fresh) };
  return { name, old: digestOf(old), fresh: digestOf(fresh), issuers: removed, trusted, missing };
}
