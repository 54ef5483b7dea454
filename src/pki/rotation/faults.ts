import { existsSync } from 'node:fs';
import { dirname } from 'node:path';
import { suggest } from '../../util/advice.ts';
import { BootstrapError, type Diagnostic, error } from '../../util/errors.ts';
import { shellQuoted } from '../../util/posix-quote.ts';
import type { PkiStore } from '../store.ts';
import { CHAIN } from '../trust/chain.ts';
import { inspectFiles, keepsKey, type RotationFiles } from './files.ts';
import { removalAdvice } from './finished-elsewhere.ts';
import {
  beginRollback,
  canRollBack,
  currentRecord,
  isOnlyPrepared,
  isRollback,
  type Journal,
  NEW,
  resumeOption,
  type Side,
} from './journal.ts';
import { fingerprintsIn, PKI_ON_NODES, probeFile, readRendered, shownOnDisk } from './key-file.ts';
import { commandOf, hasReached, type Phase, phasesOf, rotatedIn } from './phases.ts';

/**
 * A "fault" is a missing or damaged file that a rotation needs. `files.ts` finds all files with problems; this file decides
 * which of them block the remaining phases, and tells the user how to restore them or to continue without them.
 * A "side" is the old or the new CA or key. phases.ts describes the phases, and overlay.ts the view of `pki/` in each of them.
 */

/** The side whose private key signs in a phase. */
export function signerIn(files: RotationFiles, phase: Phase): Side {
  // a new certificate for the same key has no key file of its own, so the old file keeps signing
  const usesOldKey = keepsKey(files) && !files.keys.new.hasKey;
  // the service-account key has no phase `issue`: the condition is true from its phase `sign` on
  return hasReached(phase, 'issue') && !usesOldKey ? 'new' : 'old';
}

/** The files with problems without which the certificates and the trusted keys of a phase cannot be rendered. */
export function faultsIn(files: RotationFiles, phase: Phase): readonly string[] {
  const { subject, paths, keys, problems } = files;
  const needed = [paths.key[signerIn(files, phase)]];
  needed.push(...(subject === 'service-account' ? neededPublicKeys(files, phase) : neededCertificates(files, phase)));

  // `distrust` must remove the old key from the trusted ones. If its fingerprint is unknown, and other keys are trusted too,
  // only the old key or certificate file shows which one that is
  const trustsOthers = keys.lists[paths.trusted]?.some((each) => each !== keys.new.fingerprint);
  if (phase === 'distrust' && !keys.old.fingerprint && trustsOthers)
    needed.push(subject === 'service-account' ? paths.key.old : paths.certificate.old);

  return [...new Set(needed)].filter((path) => problems.has(path));
}

function neededCertificates({ journal, paths }: RotationFiles, phase: Phase): readonly string[] {
  const usesNewChain = phase !== 'prepare' && !isRollback(journal);
  const needed = [paths.trusted, ...paths.chains.filter((path) => usesNewChain || !path.startsWith(NEW))];
  if (phase !== 'distrust') needed.push(paths.certificate.old);
  if (phase !== 'prepare') needed.push(paths.certificate.new);
  return needed;
}

/**
 * Like `neededCertificates`, for the service-account key. A public key is needed only if it cannot be derived from its private
 * key.
 */
function neededPublicKeys(files: RotationFiles, phase: Phase): readonly string[] {
  const { paths, problems, missing } = files;
  const needed: string[] = [];
  if (!missing.has(paths.trusted) || !canDeriveAccepted(files, phase)) needed.push(paths.trusted);
  if (phase !== 'prepare' && problems.has(paths.key.new)) needed.push(paths.certificate.new);
  return needed;
}

/** Whether a lost `sa.pub` can be rebuilt: it had no keys except the old one, and that is readable or no longer needed. */
function canDeriveAccepted({ paths, keys, problems }: RotationFiles, phase: Phase): boolean {
  const acceptsOthers = keys.lists[paths.trusted]?.some((each) => each !== keys.old.fingerprint);
  return !acceptsOthers && (phase === 'distrust' || !problems.has(paths.key.old));
}

/** The faults that prevent the current phase or a later one, in the direction of the journal. */
function faultsAhead(files: RotationFiles): readonly string[] {
  const { journal } = files;
  // this rollback only deletes the new files
  if (isRollback(journal) && isOnlyPrepared(journal)) return [];

  const phases = phasesOf(journal.subjects);
  const at = phases.indexOf(currentRecord(journal).phase);
  const ahead = isRollback(journal) ? phases.slice(0, at + 1) : phases.slice(at);
  return [...new Set(ahead.flatMap((phase) => faultsIn(files, phase)))];
}

const inspectAll = (store: PkiStore, journal: Journal): readonly RotationFiles[] =>
  rotatedIn(journal.subjects).map((subject) => inspectFiles(store, journal, subject));

const canFinish = (store: PkiStore, journal: Journal): boolean =>
  inspectAll(store, journal).every((files) => !faultsAhead(files).length);

/** Whether the rotation needs new keys or certificates that this directory does not have. */
export const lacksNewFiles = (store: PkiStore, journal: Journal): boolean =>
  inspectAll(store, journal).some((files) => faultsAhead(files).some((path) => sideOfFile(path) === 'new'));

function canFinishRollback(store: PkiStore, journal: Journal): boolean {
  return canRollBack(journal) && canFinish(store, beginRollback(journal, new Date()));
}

/** After the phase `issue`, the old CAs must issue all certificates again, which only an external CA can do without its key here. */
function needsOldKeyElsewhere(store: PkiStore, journal: Journal): boolean {
  const hasIssued = hasReached(currentRecord(journal).phase, 'issue');
  return hasIssued && inspectAll(store, journal).some(({ keys }) => !keys.old.hasKey);
}

/**
 * Whether `--lost-key` can continue without a file. It must be the key of a CA that signs in the current phase. If that is the
 * new key, a rollback is preferred, unless it cannot be finished here.
 */
function canBeDeclaredLost(files: RotationFiles, path: string): boolean {
  const { store, journal, subject, paths, keys } = files;
  const signer = signerIn(files, currentRecord(journal).phase);
  if (subject === 'service-account' || path !== paths.key[signer]) return false;
  if (!keys.old.fingerprint || !keys.new.fingerprint) return false;
  return signer === 'old' || !canFinishRollback(store, journal) || needsOldKeyElsewhere(store, journal);
}

/**
 * The missing or unreadable CA keys without which `--lost-key` continues. A file with a valid, but different key is not
 * included.
 */
export function findLostKeys(store: PkiStore, journal: Journal) {
  return inspectAll(store, journal).flatMap((files) => {
    const side = signerIn(files, currentRecord(journal).phase);
    const path = files.paths.key[side];
    const isLost = files.problems.has(path) && probeFile(store, path).state !== 'intact';
    return isLost && canBeDeclaredLost(files, path) ? [{ files, side, path }] : [];
  });
}

/**
 * @param store without the overlay of the rotation
 * @param isRollingBack the command rolls the rotation back
 * @throws BootstrapError with the files without which the rotation cannot be finished in that direction
 */
export function rejectFaults(store: PkiStore, journal: Journal, isRollingBack: boolean): void {
  const directed = isRollingBack ? beginRollback(journal, new Date()) : journal;
  const faults = inspectAll(store, journal).flatMap((files) =>
    faultsAhead({ ...files, journal: directed }).map((path) => describeFault(files, path)),
  );
  if (faults.length) throw faultError(faults);
}

/** @throws BootstrapError with the encrypted keys that are truncated: no command can open the directory with them */
export function rejectUndecryptable(store: PkiStore, journal: Journal): void {
  const faults = inspectAll(store, journal).flatMap((files) => {
    const damaged = [...files.problems.keys()].filter((path) => store.read(path)?.isLocked);
    return damaged.map((path) => describeFault(files, path));
  });
  if (faults.length) throw faultError(faults);
}

/** The files of a rotation that are damaged, or missing although it needs them. */
export function listFaults(store: PkiStore, journal: Journal) {
  return inspectAll(store, journal).flatMap((files) => {
    const needed = faultsAhead(files);
    // a rotation that was interrupted while finishing has already replaced some old files
    const isDamaged = (path: string) => !files.missing.has(path) && !journal.isFinishing;
    const faults = [...files.problems].filter(([path]) => needed.includes(path) || isDamaged(path));
    return faults.map(([path, message]) => ({ subject: files.subject, path, message, hint: hintFor(files, path) }));
  });
}

interface Fault {
  readonly diagnostic: Diagnostic;
  readonly isMissing: boolean;
}

export function describeFault(files: RotationFiles, path: string): Fault {
  const problem = files.problems.get(path);
  const diagnostic = error(`${shownOnDisk(files.store, path)}: ${problem}`, hintFor(files, path));
  return { diagnostic, isMissing: files.missing.has(path) };
}

/** A missing key has the same exit status as outside of a rotation. */
export function faultError(faults: readonly Fault[]): BootstrapError {
  const code = faults.some(({ isMissing }) => isMissing) ? 'refused' : 'failed';
  const diagnostics = faults.map(({ diagnostic }) => diagnostic);
  const [first, ...more] = diagnostics;
  if (first && !more.length) return new BootstrapError(code, first.message, { hint: first.hint ?? '' });
  return new BootstrapError(code, `the rotation needs ${diagnostics.length} files that are missing or damaged`, {
    diagnostics,
  });
}

function hintFor(files: RotationFiles, path: string): string {
  const { store, journal, paths, problems } = files;
  const phase = currentRecord(journal).phase;

  // the same file on the other side. If that has the content that belongs here, the two were swapped
  const partner = path.startsWith(NEW) ? path.slice(NEW.length + 1) : `${NEW}/${path}`;
  const [inPartner = ''] = problems.has(partner) ? probeFile(store, partner).fingerprints : [];
  if (expectedIn(files, path).includes(inPartner))
    return `its content is in ${shownOnDisk(store, partner)}: exchange the two files`;

  if (isOfIntactPair(files, path)) return hintForPair(files, path);

  const sentences = [restoreHint(files, path)];
  if (path === 'sa.pub' && canDeriveAccepted(files, phase)) sentences.push('Or remove it: it is derived from the keys');
  if (path === 'sa.key' && !files.keys.old.fingerprint)
    sentences.push(`Or keep only its public key in ${store.shown(paths.trusted)}, and add the others again afterwards`);

  return [...sentences, ...hintsIfLost(files, path)].join('.\n  ');
}

/** Whether a file is a key that matches the certificate or public key next to it, or is that certificate. */
function isOfIntactPair({ store, paths }: RotationFiles, path: string): boolean {
  const pair = [paths.key[sideOfFile(path)], paths.certificate[sideOfFile(path)]];
  const [key = [], certified = []] = pair.map((each) => probeFile(store, each).fingerprints);
  return pair.includes(path) && key.some((each) => certified.includes(each));
}

/**
 * The hint for a key and a certificate that match each other, but not the journal. The cluster may be using this key now, so
 * the hint must not tell the user to overwrite it.
 */
function hintForPair(files: RotationFiles, path: string): string {
  const { store, journal, paths } = files;
  const side = sideOfFile(path);
  const sentences = [
    `${shownOnDisk(store, paths.key[side])} matches ${store.shown(paths.certificate[side])}: do not overwrite them`,
  ];
  const resume = `${commandOf(journal.subjects)}${isRollback(journal) ? ' --rollback' : ''} ${resumeOption(journal)}`;
  if (!faultsAhead(files).includes(path)) return `${sentences[0]}. ${suggest(resume)} finishes the rotation`;

  if (side === 'old')
    sentences.push(`If they are from a copy that has finished this rotation, ${removalAdvice(store)}`);
  sentences.push('If they do not belong here, move both out of pki/, and run the same command again');
  return sentences.join('.\n  ');
}

/** How the rotation can end without a file; empty if it cannot. */
function hintsIfLost(files: RotationFiles, path: string): readonly string[] {
  const { store, journal, missing } = files;
  const command = (...options: readonly string[]) =>
    suggest([commandOf(journal.subjects), ...options, resumeOption(journal)].join(' '));
  const direction = isRollback(journal) ? ['--rollback'] : [];

  // no command can decrypt a damaged key, and `--lost-key` does not delete a valid one
  const mustBeMoved = !missing.has(path) && path.endsWith('.key');
  const ifLost = `If it is lost, ${mustBeMoved ? 'move the file out of pki/, and ' : ''}run`;
  if (!faultsAhead(files).includes(path)) return [`${ifLost} ${command(...direction)}, which finishes without it`];
  if (canBeDeclaredLost(files, path)) return [`${ifLost} ${command(...direction, '--lost-key')}`];

  const canStartAgain = sideOfFile(path) === 'new' && !isRollback(journal) && canFinishRollback(store, journal);
  return canStartAgain ? [`${ifLost} ${command('--rollback')}; then you can start again`] : [];
}

/** The fingerprints that belong into a file. */
function expectedIn({ paths, keys }: RotationFiles, path: string): readonly string[] {
  const expected = paths.chains.includes(path) ? keys.lists[path] : [keys[sideOfFile(path)].fingerprint];
  return (expected ?? []).filter(Boolean);
}

const sideOfFile = (path: string): Side => (path.startsWith(NEW) ? 'new' : 'old');

function restoreHint(files: RotationFiles, path: string): string {
  const { store, journal, subject, paths } = files;
  const command = copyCommand(files, path);
  if (command) return `${suggest(command)} restores it`;

  const fromBackup = 'restore it with git, or from a backup of pki/';
  if (paths.chains.includes(path)) return `${fromBackup}, or get the certificates of the issuers from your CA`;
  if (path === paths.trusted) return `${fromBackup}, or copy ${PKI_ON_NODES}/${path} from a control-plane node`;
  if (!path.endsWith('.key')) {
    const isOnNodes = sideOfFile(path) === 'old' || !isOnlyPrepared(journal);
    const kind = subject === 'service-account' ? 'key' : 'certificate';
    const block = sideOfFile(path) === 'new' ? `the last ${kind}` : `the old ${kind}`;
    const fromNode = `${fromBackup}, or take only ${block} of ${PKI_ON_NODES}/${paths.trusted} on a control-plane node`;
    return isOnNodes ? fromNode : fromBackup;
  }

  // the nodes have only the key that signs, and none of the etcd CA and the front-proxy CA
  const isSigner = path === paths.key[signerIn(files, currentRecord(journal).phase)];
  if (!isSigner || subject === 'etcd' || subject === 'front-proxy') return fromBackup;

  const fromNode = `${fromBackup}, or copy ${PKI_ON_NODES}/${paths.key.old} from a control-plane node`;
  if (shownOnDisk(store, path) === store.shown(path)) return fromNode;
  return `${fromNode} to ${store.shown(path)}, remove any ${shownOnDisk(store, path)}, and run ${suggest('bootstrap pki encrypt')}`;
}

/** The shell command that restores a file from `nodes/`; undefined if that has no copy. */
function copyCommand(files: RotationFiles, path: string): string | undefined {
  const { store, journal, paths, keys } = files;
  const target = store.shown(path);
  const prefix = existsSync(dirname(target)) ? '' : `mkdir -p ${shellQuoted(dirname(target))} && `;
  const expected = [...expectedIn(files, path)];
  if (path === paths.trusted && currentRecord(journal).phase === 'distrust') expected.push(keys.new.fingerprint);

  const sources = path.endsWith('.key') ? [paths.key.old] : [paths.trusted, CHAIN];
  for (const { file, text } of sources.flatMap((source) => readRendered(store, source) ?? [])) {
    const blocks = fingerprintsIn(text);
    // the positions of the expected PEM blocks in the copy, from 1, as awk counts them
    const numbers = expected.map((each) => blocks.indexOf(each) + 1).filter(Boolean);
    if (!numbers.length) continue;

    const copiesEntireFile = path === paths.trusted || path.endsWith('.key') || numbers.length === blocks.length;
    if (copiesEntireFile) return `${prefix}cp ${shellQuoted(file)} ${shellQuoted(target)}`;
    const selection = numbers.map((n) => `n==${n}`).join('||');
    return `${prefix}awk '/-BEGIN/{n++} ${selection}' ${shellQuoted(file)} >${shellQuoted(target)}`;
  }
  return undefined;
}
