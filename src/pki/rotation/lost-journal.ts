import { BootstrapError } from '../../util/errors.ts';
import { GENERATIONS, type Generation, readGenerations } from '../records/generation.ts';
import type { PkiStore } from '../store.ts';
import { type Certificate, certificatesIn, isIssuedBy } from '../x509/certificate.ts';
import { BACKDATED_MS } from '../x509/x509.ts';
import { pathsOf } from './files.ts';
import { beginJournal, enterPhase, JOURNAL, type Journal, markPlaced, markVerified } from './journal.ts';
import { fingerprintsIn, probeFile, readRendered } from './key-file.ts';
import { readJournal } from './overlay.ts';
import { CAS, commandOf, type Phase, phasesOf, type Rotated, subjectsText } from './phases.ts';

/** Detects and rebuilds a lost or outdated journal. Each phase that was rendered has added a generation that names it. */

/** A phase of a rotation of CAs or the service-account key. */
interface RenderedPhase extends Pick<Journal, 'direction'> {
  readonly subjects: readonly Rotated[];
  readonly phase: Phase;
  readonly since: Date;
}

/** Parses the description that `ensureCertificates` gives a generation during a rotation. */
function phaseOf({ what, since }: Generation): RenderedPhase | undefined {
  const [, rollback, names = '', name] = /^(rollback of the )?rotation of (.+), phase (\w+)$/.exec(what) ?? [];
  const isOfTokens = names === subjectsText(['service-account']);
  const subjects: readonly Rotated[] = isOfTokens ? ['service-account'] : CAS.filter((ca) => names.includes(ca));
  if (!subjects.length || names !== subjectsText(subjects) || Number.isNaN(Date.parse(since))) return undefined;

  // earlier versions rotated CAs with a separate phase `sign`
  const phase = phasesOf(subjects).find((each) => each === (name === 'sign' && !isOfTokens ? 'issue' : name));
  return phase && { subjects, phase, direction: rollback ? 'back' : 'forward', since: new Date(since) };
}

/** The phases of the rotation with which the generations end, oldest first. */
export function lastRotationIn(generations: readonly Generation[]): readonly RenderedPhase[] {
  const phases: RenderedPhase[] = [];
  for (const generation of generations.toReversed()) {
    const found = phaseOf(generation);
    if (!found || found.phase === 'prepare') break;

    const [later] = phases;
    const isOfEarlierRotation = found.phase === 'distrust' && later && later.phase !== 'distrust';
    if (isOfEarlierRotation) break;
    phases.unshift(found);
  }
  return phases;
}

/**
 * The journal that `pki/` should have, if its own is lost, or older than the last phase that was rendered. That phase is repeated.
 * @param store without the overlay of a rotation
 */
export function rebuildJournal(store: PkiStore): Journal | undefined {
  const phases = lastRotationIn(readGenerations(store.read(GENERATIONS)?.text ?? ''));
  const [first] = phases;
  const last = phases.at(-1);
  if (!first || !last) return undefined;

  const stored = readJournal(store);
  if (stored ? !isBehind(stored, last) : isFinished(store, last) && !hasOldClusterCa(store, first)) return undefined;

  let journal = beginJournal(last.subjects, first.since);
  for (const { phase, since } of phases)
    journal = enterPhase(markVerified(markPlaced(journal, since), since), phase, since);
  return { ...stored, ...journal, direction: last.direction, settings: '', isRebuilt: true };
}

/** A rollback that was rejected leaves a generation, but no record. */
function isBehind({ subjects, records }: Journal, last: RenderedPhase): boolean {
  const isSameRotation = `${subjects}` === `${last.subjects}` && Date.parse(records[0]?.begun ?? '') <= +last.since;
  return isSameRotation && last.direction === 'forward' && !records.some(({ phase }) => phase === last.phase);
}

/** The end of a rotation adds no generation. New files that it has left equal those in use. */
function isFinished(store: PkiStore, { subjects, phase }: RenderedPhase): boolean {
  if (phase !== 'distrust') return false;

  return subjects.every((subject) => {
    const { key, certificate } = pathsOf(subject);
    const keysOf = (side: 'old' | 'new') =>
      [certificate[side], key[side]].flatMap((path) => probeFile(store, path).fingerprints);
    const [fresh] = keysOf('new');
    // an interrupted preparation of the next rotation leaves new files too, but the nodes do not trust those
    return fresh === undefined || keysOf('old').includes(fresh) || !isRendered(store, subject, fresh);
  });
}

/** If the new files are lost too, the certificates in `pki/` show that the cluster CA next to them is the removed one. */
function hasOldClusterCa(store: PkiStore, { subjects, since }: RenderedPhase): boolean {
  if (!subjects.includes('kubernetes')) return false;

  const [ca] = certificatesIn(store.read('ca.crt')?.text ?? '');
  const [admin] = certificatesIn(store.read('super-admin.crt')?.text ?? '');
  // a CA that the user has put there after the rotation is younger, or has another name
  if (!ca || !admin || ca.notBefore + BACKDATED_MS > since.getTime()) return false;
  return admin.issuer.equals(ca.subject) && !isIssuedBy(admin, ca) && isIssuedSince(admin, since);
}

/** Certificates have no fractions of seconds. */
const isIssuedSince = ({ notBefore }: Certificate, since: Date): boolean =>
  notBefore + BACKDATED_MS + 1000 > since.getTime();

/** True if that is unknown. */
function isRendered(store: PkiStore, subject: Rotated, fingerprint: string): boolean {
  const rendered = readRendered(store, pathsOf(subject).trusted);
  return !rendered || fingerprintsIn(rendered.text).includes(fingerprint);
}

/**
 * Without its journal, the directory would return to the old keys.
 * @param store without the overlay of a rotation
 * @throws BootstrapError `refused` if the journal is lost or outdated
 */
export function rejectLostJournal(store: PkiStore): void {
  const rebuilt = rebuildJournal(store);
  if (!rebuilt) return;

  const command = `${commandOf(rebuilt.subjects)}${rebuilt.direction === 'back' ? ' --rollback' : ''}`;
  throw new BootstrapError('refused', lostJournalText(store, rebuilt), {
    hint: `restore it with git, or from a backup of pki/. Otherwise \`${command}\` rebuilds it, and changes no node`,
  });
}

export function lostJournalText(store: PkiStore, { subjects, records }: Journal): string {
  const problem = store.read(JOURNAL) ? 'is out of date' : 'is missing';
  const rotation = `a rotation of ${subjectsText(subjects)} in the phase ${records.at(-1)?.phase}`;
  return `${store.shown(JOURNAL)}: ${problem}: ${store.shown(GENERATIONS)} shows ${rotation}`;
}
