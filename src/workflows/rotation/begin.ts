/**
 * Begins a rotation in the cluster directory: generates the new keys, and writes the journal, the file in `pki/` that
 * records its progress. Also repairs a lost journal. rotate.ts or manual/next-phase.ts then goes through the phases.
 */

import { randomBytes } from 'node:crypto';
import { existsSync } from 'node:fs';
import { isDeepStrictEqual } from 'node:util';
import type { Cluster } from '../../config/cluster.ts';
import { missingPkiHint } from '../../directory/keys/guard-pki.ts';
import { countedKeys, rosterOf } from '../../directory/write/certificates.ts';
import { type OutdatedDirectory, trustBundlesOn } from '../../health/state/generations.ts';
import { pkiInventory } from '../../pki/inventory.ts';
import { GENERATIONS, generationsText } from '../../pki/records/generation.ts';
import { findLostKeys, lacksNewFiles, rejectFaults } from '../../pki/rotation/faults.ts';
import { inspectFiles, keepsKey, withFingerprints } from '../../pki/rotation/files.ts';
import { finishRotation } from '../../pki/rotation/finish.ts';
import {
  beginJournal,
  canRollBack,
  currentRecord,
  isOnlyPrepared,
  isRollback,
  type Journal,
  resumeOption,
  writeJournal,
} from '../../pki/rotation/journal.ts';
import { shownOnDisk } from '../../pki/rotation/key-file.ts';
import {
  endsWithRollback,
  lostJournalText,
  rebuildJournal,
  rejectUnrecordedRotation,
} from '../../pki/rotation/lost-journal.ts';
import { isPrepared, rejectSameTrust, warnAboutNewAuthority } from '../../pki/rotation/new-authority.ts';
import { knownCertificates, readJournal } from '../../pki/rotation/overlay.ts';
import { commandOf, rotatedIn, type Subject, subjectsText } from '../../pki/rotation/phases.ts';
import { prepareGiven, prepareNew } from '../../pki/rotation/prepare.ts';
import { restoreJournal } from '../../pki/rotation/restore.ts';
import { keyFile, keyNameOf } from '../../pki/secrets/encryption.ts';
import { isEncrypted } from '../../pki/store.ts';
import { findIssuers } from '../../pki/trust/chain.ts';
import { describeIntermediate } from '../../pki/trust/given-authority.ts';
import { warnAboutIssuers } from '../../pki/trust/issuer-limits.ts';
import type { Run } from '../../session/run.ts';
import { NO_LOCKS, openChange } from '../../session/session.ts';
import { suggest, suggestLine } from '../../util/advice.ts';
import { BootstrapError, type Diagnostic } from '../../util/errors.ts';
import { rejectOutsideTokenKeys, rejectTrustBypasses } from './bypasses.ts';
import type { RotationRun } from './context.ts';
import { prepareEncryption } from './encryption.ts';
import { hasDesiredEncryption } from './finished.ts';
import { prepareFromRendered } from './manual/encryption.ts';
import { settingsDigest } from './phase-files.ts';

/**
 * Starts a rotation, or returns the current one. With `rollback`, checks that it can be reversed. Changes no machine.
 * @param listsFiles whether to report each created file
 * @param advises whether to warn that the new keys must be kept
 * @param usesSsh whether the current encryption is read from the nodes, or from `nodes/`
 * @throws BootstrapError `refused` if another rotation is in progress, or a client would lose access
 */
export async function beginRotation(
  run: RotationRun,
  {
    rollback = false,
    listsFiles = true,
    advises = true,
    usesSsh = true,
  }: Partial<Readonly<Record<'rollback' | 'listsFiles' | 'advises' | 'usesSsh', boolean>>>,
): Promise<Journal> {
  const { store, config, settings } = run;
  const journal = readJournal(store);
  rejectUnrecordedRotation(store);
  rejectOtherRotation(journal, settings.subjects, rollback);
  rejectWithoutControlPlane(config.cluster);

  if (rollback) return checkFiles(run, rejectIrreversible(store, journal), true);
  if (journal && !isOnlyPrepared(journal)) return checkFiles(run, rejectOtherAuthority(run, journal), false);

  rejectOutsideTokenKeys(run);
  await rejectTrustBypasses(run);
  for (const given of settings.given) rejectSameTrust(given, store);
  // a rotation that is only prepared has reached no node yet. It is reused, unless its new keys no longer fit
  const isResumed =
    journal !== undefined && !hasOutdatedEncryption(journal, config.cluster) && !isInUse(store, journal);
  const begun = isResumed ? journal : await prepareJournal(run, listsFiles, usesSsh);

  // no node has the prepared CAs yet, so those of --new-ca (`given`) can still replace them. Their recorded fingerprints
  // are deleted, and `checkFiles` records the new ones
  const keys = { ...begun.keys };
  const written: string[] = [];
  for (const given of settings.given) {
    written.push(...(await prepareGiven(given, store)));
    delete keys[given.name];
  }
  if (listsFiles) noteCreated(run, written);

  const prepared = await checkFiles(run, begun.keys ? { ...begun, keys } : begun, false);
  for (const given of settings.given) {
    const issuers = findIssuers([given.certificate], knownCertificates(inspectFiles(store, prepared, given.name)));
    for (const note of describeIntermediate({ ...given, issuers })) run.note(note);
  }

  const issuerWarnings = settings.given.length ? warnAboutIssuers(pkiInventory(config.cluster), store) : [];
  run.onEvent({ kind: 'diagnostics', diagnostics: [...warnAboutNewAuthorities(run, prepared), ...issuerWarnings] });
  if (!isResumed && advises) adviseToKeep(run, prepared);
  return prepared;
}

/**
 * Records the fingerprints that the journal lacks, and the keys of `--lost-key`.
 * @throws BootstrapError if the rotation needs a file that is missing or damaged
 */
async function checkFiles(run: RotationRun, from: Journal, rollback: boolean): Promise<Journal> {
  const { store, settings } = run;
  let journal = withFingerprints(store, from);

  const lost = settings.isKeyLost ? findLostKeys(store, journal) : [];
  for (const { files, side, path } of lost) {
    const keys = { ...files.keys, [side]: { ...files.keys[side], hasKey: false } };
    journal = { ...journal, keys: { ...journal.keys, [files.subject]: keys } };
    const hint = `afterwards, ${suggest(`${commandOf([files.subject])} --lost-key`)} replaces that CA`;
    const staysInUse = side === 'new' || rollback;
    const text = `${shownOnDisk(store, path)} is lost: the rotation continues, but this CA cannot issue certificates`;
    run.warn(text, staysInUse ? hint : undefined);
  }
  // if the file of a lost key still exists, it is damaged
  await store.remove(lost.map(({ path }) => path));

  if (!isDeepStrictEqual(journal, readJournal(store))) await writeJournal(store, journal);
  rejectFaults(store, journal, rollback);
  return journal;
}

/** Rebuilds a journal that is lost or outdated. The caller must hold the lock of the cluster directory. */
export async function repairJournal(
  { config, store, warn }: Pick<RotationRun, 'config' | 'store' | 'warn'>,
  rollback = false,
): Promise<Journal | undefined> {
  const rebuilt = rebuildJournal(store, config.cluster);
  if (!rebuilt) return undefined;
  if (rollback) rejectIrreversible(store, rebuilt);

  warn(`${lostJournalText(store, rebuilt)}. It was rebuilt, and that phase is repeated`);
  return writeJournal(store, rebuilt);
}

function adviseToKeep({ workspace, store, warn }: RotationRun, { keys = {}, encryption }: Journal): void {
  const hasEncryptionKey = encryption?.to !== undefined && keyNameOf(encryption.to.provider) !== undefined;
  if (!hasEncryptionKey && !Object.values(keys).some((each) => each.new.hasKey)) return;

  const how = isEncrypted(store.directory) ? 'commit' : 'back up';
  warn(`the new keys must be kept: ${how} ${workspace.show(store.directory)} now, and after each phase`);
}

function noteCreated(run: RotationRun, paths: readonly string[]): void {
  for (const path of paths) run.note(`created ${run.store.shown(path)}`);
}

/** If `work` starts a rotation but fails before its first phase, no rotation stays in progress. Keys that were there before stay. */
export async function discardIfRejected<T>({ store }: RotationRun, work: () => Promise<T>): Promise<T> {
  if (readJournal(store)) return work();

  const hadNewFiles = existsSync(store.shown('rotation'));
  try {
    return await work();
  } catch (error) {
    const journal = readJournal(store);
    if (journal && isOnlyPrepared(journal)) await discard(store, journal, hadNewFiles);
    throw error;
  }
}

async function discard(store: RotationRun['store'], { encryption, ...journal }: Journal, keepsNewFiles: boolean) {
  // `encryption` is left out of the journal, so that the current key for Secrets stays the same
  await finishRotation(store, journal, { keepsNewFiles });

  const unusedKey = encryption?.to && keyNameOf(encryption.to.provider);
  if (unusedKey) await store.remove([keyFile(unusedKey)]);
}

export function warnAboutNewAuthorities(
  { config, store, settings }: RotationRun,
  journal: Journal,
): readonly Diagnostic[] {
  const rotated = pkiInventory(config.cluster).authorities.filter(({ name }) => settings.subjects.includes(name));
  return rotated.flatMap((entry) => warnAboutNewAuthority(entry, store, journal));
}

/** @throws BootstrapError `refused` if the user passes a new CA, but nodes may already trust a different one */
function rejectOtherAuthority({ store, settings }: RotationRun, journal: Journal): Journal {
  const other = settings.given.find((given) => !isPrepared(given, store));
  if (!other) return journal;

  const message = `${other.file}: the rotation has already begun with a different certificate or key for the CA ${other.name}`;
  const hint = 'continue without --new-ca; or roll the rotation back, and start it again';
  throw new BootstrapError('refused', message, { hint });
}

/** Whether another copy of the directory has put the prepared keys into use. */
function isInUse(store: RotationRun['store'], journal: Journal): boolean {
  return rotatedIn(journal.subjects).some((subject) => {
    const files = inspectFiles(store, journal, subject);
    const recorded = journal.keys?.[subject];
    return recorded !== undefined && keepsKey(files) && recorded.old.fingerprint !== files.keys.old.fingerprint;
  });
}

/** Whether spec.encryption has changed before any file of this rotation was applied. */
const hasOutdatedEncryption = (journal: Journal, cluster: Cluster): boolean =>
  isOnlyPrepared(journal) && !hasDesiredEncryption(journal, cluster);

/** Only one rotation at a time, because each changes what the components trust. */
function rejectOtherRotation(journal: Journal | undefined, subjects: readonly Subject[], rollback: boolean): void {
  if (!journal) return;
  const same =
    journal.subjects.length === subjects.length && subjects.every((subject) => journal.subjects.includes(subject));
  if (!same) {
    const message = `a rotation of ${subjectsText(journal.subjects)} is in progress (phase "${currentRecord(journal).phase}")`;
    // resuming could pass the last phase that can be rolled back, so the advice keeps the direction that the user wants
    const option = rollback || isRollback(journal) ? ' --rollback' : '';
    const command = suggest(`${commandOf(journal.subjects)}${option} ${resumeOption(journal)}`);
    const hint = rollback ? `to roll it back, run ${command}` : `finish it first: ${command}`;
    throw new BootstrapError('refused', message, { hint });
  }

  if (isRollback(journal) && !rollback)
    throw new BootstrapError('refused', `the rotation of ${subjectsText(subjects)} is being rolled back`, {
      hint: `finish that first: ${suggest(`${commandOf(subjects)} --rollback ${resumeOption(journal)}`)}`,
    });
}

/** Generates the new keys and certificates, then the journal, which marks the rotation as in progress. */
async function prepareJournal(run: RotationRun, listsFiles: boolean, usesSsh: boolean): Promise<Journal> {
  const { config, store, settings } = run;
  const inventory = pkiInventory(config.cluster);
  if (!store.read('ca.crt')) {
    const message = `${store.directory} does not contain a PKI yet`;
    throw new BootstrapError('usage', message, { hint: missingPkiHint(run.workspace) });
  }

  // keys that a rollback has removed from the nodes are never used again
  if (!readJournal(store) && endsWithRollback(store)) await store.removeTree('rotation');

  const { subjects, given, isKeyLost } = settings;
  const sources = { now: new Date(), randomBytes, generateKey: countedKeys(run.workspace) };
  const prepare = usesSsh ? prepareEncryption : prepareFromRendered;
  const encryption = subjects.includes('encryption') ? await prepare(run) : undefined;
  const written = await prepareNew(subjects, inventory, store, sources, given, isKeyLost);
  if (listsFiles) noteCreated(run, written);

  const journal = {
    ...beginJournal(subjects, new Date(), encryption),
    settings: settingsDigest(config.cluster, subjects),
  };
  return writeJournal(store, withFingerprints(store, journal));
}

/** @throws BootstrapError if no rotation can be rolled back */
function rejectIrreversible(store: RotationRun['store'], journal: Journal | undefined): Journal {
  if (!journal) throw new BootstrapError('usage', 'no rotation is in progress: there is nothing to roll back');
  if (!canRollBack(journal)) {
    const message = 'control-plane nodes may no longer trust the old one: a rollback is impossible';
    const hint = lacksNewFiles(store, journal)
      ? 'this directory lacks the new keys: you need a newer copy of pki/, from git, a backup, or the user who ran the rotation'
      : `continue: ${suggestLine(`${commandOf(journal.subjects)} ${resumeOption(journal)}`)}; to replace the new one, start another rotation afterwards`;
    throw new BootstrapError('refused', message, { hint });
  }
  return journal;
}

/** @throws BootstrapError `refused` */
function rejectWithoutControlPlane({ controlPlaneNodes }: Cluster): void {
  if (controlPlaneNodes.length) return;

  const message = 'this cluster has no control-plane nodes, so there is nothing to rotate';
  const hint = `for a new CA, remove pki/, nodes/ and .bootstrap-version, run \`mkdir pki\`, then ${suggest('bootstrap init')} and ${suggest('bootstrap apply')}`;
  throw new BootstrapError('refused', message, { hint });
}

/**
 * Restores the journal of a rotation from the control-plane nodes, if the cluster directory that had it is lost and this is an older copy.
 * No node is changed.
 * @throws BootstrapError `refused` if that is not possible
 */
export async function restoreRotation(
  run: Run,
  { workspace, config, store }: Pick<RotationRun, 'workspace' | 'config' | 'store'>,
): Promise<Journal> {
  const { cluster } = config;
  const needed = new Set(cluster.controlPlaneNodes.map(({ name }) => name));
  const tolerates = ({ kind }: OutdatedDirectory) => kind === 'behind';

  await using session = await openChange(run, { workspace, config, needed, locks: NO_LOCKS, tolerates });
  const { change } = session;
  const { rendered } = session;
  const { outdated, records } = change.generations;
  if (!outdated)
    throw new BootstrapError('usage', 'this cluster directory is up to date: no rotation has to be restored');

  const newer = [...records].filter(([, { name }]) => outdated.who.includes(name));
  const histories = (newer.length ? newer : [...records]).map(([node, { generations }]) => ({ node, generations }));
  const [newest] = histories.sort((a, b) => b.generations.length - a.generations.length);
  const generations = newest?.generations ?? [];
  const bundles = newest ? await trustBundlesOn(newest.node) : new Map();

  // generations are hashes of both the trusted keys and the list of control-plane nodes
  const stateOfCopy = new Set([...rendered.trust.trust, ...rosterOf(cluster)]);
  const restored = restoreJournal(store, stateOfCopy, { generations, bundles }, new Date());
  if (typeof restored === 'string')
    throw new BootstrapError('refused', `the rotation cannot be restored from the nodes: ${restored}`, {
      hint: 'look for a newer copy of cluster.yaml and pki/',
    });

  await store.write(restored.files);
  await writeJournal(store, withFingerprints(store, restored.journal));
  // the history is written last: until then, this copy counts as stale and must not change anything
  await store.write([{ path: GENERATIONS, content: generationsText(restored.generations) }]);
  return restored.journal;
}
