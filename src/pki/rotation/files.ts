import { SecretPem } from '../../util/secret.ts';
import { AUTHORITY_PATHS } from '../inventory.ts';
import type { PkiStore, StoredFile } from '../store.ts';
import { CHAIN, findIssuers } from '../trust/chain.ts';
import { certificatesIn, isSelfIssued } from '../x509/certificate.ts';
import { keyFingerprint } from '../x509/keys.ts';
import { BACKDATED_MS } from '../x509/x509.ts';
import { currentRecord, isOnlyPrepared, type Journal, NEW, type RotatedKeys, type Side } from './journal.ts';
import { fingerprintsIn, type Probe, probeFile, readRendered } from './key-file.ts';
import { type Rotated, rotatedIn } from './phases.ts';

/**
 * During a rotation, `pki/` has the old and the new files of a CA or key. `inspectFiles` compares them with the fingerprints in the
 * journal, so that no step uses a missing, damaged or exchanged file.
 * "Old" and "new" are the two sides. A rotation is "only prepared" while the new files exist, but no node has received them.
 */

/** The files of a rotated CA or key, relative to `pki/`. */
export interface RotationPaths {
  readonly key: Readonly<Record<Side, string>>;
  /** The certificates. For the service-account key: the public keys. */
  readonly certificate: Readonly<Record<Side, string>>;
  /** Everything that was trusted before the rotation: the bundle, or `sa.pub`. */
  readonly trusted: string;
  /** The issuers of the CAs. */
  readonly chains: readonly string[];
}

export function pathsOf(subject: Rotated): RotationPaths {
  const both = (path: string) => ({ old: path, new: `${NEW}/${path}` });
  if (subject === 'service-account')
    return { key: both('sa.key'), certificate: both('sa.pub'), trusted: 'sa.pub', chains: [] };

  const path = AUTHORITY_PATHS[subject];
  return {
    key: both(`${path}.key`),
    certificate: both(`${path}.crt`),
    trusted: `${path}-bundle.crt`,
    chains: [`${NEW}/${path}-chain.crt`, CHAIN],
  };
}

/** The files of a rotated CA or key, compared with the journal. */
export interface RotationFiles {
  /** Without the overlay of the rotation. */
  readonly store: PkiStore;
  readonly journal: Journal;
  readonly subject: Rotated;
  readonly paths: RotationPaths;
  /** From the journal. If it has none, they are derived from the files, and a fingerprint that no file shows is ''. */
  readonly keys: RotatedKeys;
  /** Path → what is wrong with the file, as a phrase that follows its name. */
  readonly problems: ReadonlyMap<string, string>;
  /** The paths in `problems` that do not exist. The others are damaged, or contain the wrong key. */
  readonly missing: ReadonlySet<string>;
  /** Undefined if the file has a problem. */
  read(path: string): StoredFile | undefined;
}

const SIDES: readonly Side[] = ['old', 'new'];

const MISSING = 'is missing';

/** Compares the files with the journal. Of a key that is encrypted and was not decrypted, only the existence is checked. */
export function inspectFiles(store: PkiStore, journal: Journal, subject: Rotated): RotationFiles {
  const paths = pathsOf(subject);
  const probes = new Map<string, Probe>();
  const probe = (path: string): Probe => {
    const found = probes.get(path) ?? probeFile(store, path);
    probes.set(path, found);
    return found;
  };

  const source = { store, journal, subject, paths, probe };
  const keys = expectedKeys(source);
  const problems = findProblems(source, keys);
  const missing = new Set(problems.keys().filter((path) => probe(path).state === 'missing'));
  const read = (path: string) => (problems.has(path) ? undefined : store.read(path));
  return { store, journal, subject, paths, keys, problems, missing, read };
}

interface Source extends Pick<RotationFiles, 'store' | 'journal' | 'subject' | 'paths'> {
  probe(path: string): Probe;
}

/**
 * The keys that the files should contain. They are those of the journal, except that either side can still change while the
 * rotation is only prepared.
 */
function expectedKeys(source: Source): RotatedKeys {
  const { journal, subject, paths, probe } = source;
  const inJournal = journal.keys?.[subject];
  if (!inJournal) return deriveKeys(source);
  if (!isOnlyPrepared(journal)) return inJournal;

  const recorded = withKeyInUse(source, inJournal);
  if (subject === 'service-account') return recorded;

  // until a node has the new CA, `--new-ca` may replace it. Its files are written before the journal gets their fingerprints.
  // So if the new certificate differs from the journal, and no key file contradicts it, the files are right
  const [certificate = recorded.new.fingerprint] = probe(paths.certificate.new).fingerprints;
  const key = probe(paths.key.new);
  const isPair = key.state === 'missing' || key.state === 'locked' || key.fingerprints.includes(certificate);
  if (certificate === recorded.new.fingerprint || !isPair) return recorded;
  return { ...deriveKeys(source), old: recorded.old };
}

/**
 * Updates the old side of a rotation that is only prepared. Another copy of the directory may have finished its own rotation
 * since. If `pki/` now has a different, consistent pair, and no trace of the recorded old key, that pair is the one to replace.
 */
function withKeyInUse(source: Source, recorded: RotatedKeys): RotatedKeys {
  const { paths, probe } = source;
  const certified = probe(paths.certificate.old).fingerprints;
  const key = probe(paths.key.old);
  const [inUse] = key.state === 'intact' ? key.fingerprints : certified;
  const isPair = inUse !== undefined && key.state !== 'damaged' && certified.includes(inUse);

  const hasOldKey = (path: string) => probe(path).fingerprints.includes(recorded.old.fingerprint);
  if (!isPair || Object.values(paths.certificate).some(hasOldKey)) return recorded;
  const derived = deriveKeys(source);
  return { ...derived, old: { ...derived.old, fingerprint: inUse }, new: recorded.new };
}

/** Reads the fingerprints from the files, for a journal that has none: it is new, or was rebuilt or converted. */
function deriveKeys(source: Source): RotatedKeys {
  const { paths, probe } = source;
  const lists = [paths.trusted, ...paths.chains].filter((path) => probe(path).state !== 'missing');
  return {
    ...(source.subject === 'service-account' ? deriveTokenKeys(source) : deriveAuthorities(source)),
    lists: Object.fromEntries(lists.map((path) => [path, probe(path).fingerprints])),
  };
}

function deriveTokenKeys(source: Source): Omit<RotatedKeys, 'lists'> {
  const { paths, probe } = source;
  const [fresh = lastRendered(source)] = [paths.key.new, paths.certificate.new].flatMap(
    (path) => probe(path).fingerprints,
  );
  const accepted = probe(paths.trusted).fingerprints;
  const others = accepted.filter((each) => each !== fresh);

  // the end of a rotation replaces sa.pub first, and then sa.key. So sa.key may already be the new key. The old one is then the
  // only other key in sa.pub, or unknown
  const [inKeyFile] = probe(paths.key.old).fingerprints;
  const isOldKey = inKeyFile !== undefined && (inKeyFile !== fresh || accepted.includes(fresh));
  const onlyOther = others.length === 1 ? others[0] : undefined;
  return {
    old: { fingerprint: (isOldKey ? inKeyFile : onlyOther) ?? '', hasKey: true },
    new: { fingerprint: fresh, hasKey: true },
    issuers: [],
  };
}

function deriveAuthorities(source: Source): Omit<RotatedKeys, 'lists'> {
  const { store, journal, paths, probe } = source;
  const fingerprintOf = (side: Side) =>
    probe(paths.certificate[side]).fingerprints[0] ?? probe(paths.key[side]).fingerprints[0];
  const old = fingerprintOf('old') ?? '';
  const fresh = fingerprintOf('new') ?? lastRendered(source);

  const hasKey = (side: Side, fingerprint: string) => {
    if (probe(paths.key[side]).state !== 'missing') return true;
    // the nodes only get a key that was here
    const rendered = isOnlyPrepared(journal) ? undefined : readRendered(store, paths.key.old);
    return rendered !== undefined && fingerprintsIn(rendered.text).includes(fingerprint);
  };
  const hasOldKey = hasKey('old', old);
  // a missing new key counts as lost, and not as external, if the rotation seems to have generated that CA
  const hasNewKey = old !== fresh && (hasKey('new', fresh) || (hasOldKey && wasGenerated(source)));

  const read = (...files: readonly string[]) => files.flatMap((file) => certificatesIn(store.read(file)?.text ?? ''));
  const issuers = findIssuers(read(paths.certificate.old), read(paths.trusted, ...paths.chains));
  return {
    old: { fingerprint: old, hasKey: hasOldKey },
    new: { fingerprint: fresh, hasKey: hasNewKey || (old === fresh && probe(paths.key.new).state !== 'missing') },
    issuers: issuers.map(({ publicKey }) => keyFingerprint(publicKey)),
  };
}

/** The fingerprint of the new key according to `nodes/`: the last trusted key there. '' if the nodes trust nothing new. */
function lastRendered({ store, paths, probe }: Source): string {
  const own = [paths.trusted, paths.certificate.old, paths.key.old].flatMap((path) => probe(path).fingerprints);
  const last = fingerprintsIn(readRendered(store, paths.trusted)?.text ?? '').at(-1) ?? '';
  return own.length && !own.includes(last) ? last : '';
}

/** How long the preparation of a rotation can take, in milliseconds. */
const PREPARATION_MS = 60_000;

/** Whether the new CA looks like one that the rotation has generated, with its key, rather than an external one. */
function wasGenerated({ store, journal, paths }: Source): boolean {
  const [ca] = certificatesIn(store.read(paths.certificate.new)?.text ?? '');
  if (!ca) return true;
  if (isOnlyPrepared(journal) || !isSelfIssued(ca)) return false;

  // a generated CA was issued just before the first record of the journal. A rebuilt journal does not have that time
  const age = Date.parse(journal.records[0]?.begun ?? '') - (ca.notBefore + BACKDATED_MS);
  return journal.isRebuilt === true || (age >= 0 && age < PREPARATION_MS);
}

function findProblems(source: Source, keys: RotatedKeys): ReadonlyMap<string, string> {
  const { subject, paths, probe } = source;
  const problems = new Map<string, string>();
  const report = (path: string, problem: string | undefined) => problem && problems.set(path, problem);

  for (const side of SIDES) {
    report(paths.key[side], checkKeyOrCertificate(source, keys, side, 'key'));
    if (paths.certificate[side] !== paths.trusted)
      report(paths.certificate[side], checkKeyOrCertificate(source, keys, side, 'certificate'));
  }
  // the new public key is optional, because it can be derived from the private key
  const isDerivable = subject === 'service-account' && !problems.has(paths.key.new);
  if (isDerivable && probe(paths.certificate.new).state === 'missing') problems.delete(paths.certificate.new);

  report(paths.trusted, checkTrusted(source, keys));
  for (const path of paths.chains) report(path, checkChain(source, keys, path));
  return problems;
}

function checkKeyOrCertificate(
  source: Source,
  keys: RotatedKeys,
  side: Side,
  kind: 'key' | 'certificate',
): string | undefined {
  const { store, journal, subject, paths, probe } = source;
  const { state, fingerprints, damage } = probe(paths[kind][side]);
  const { fingerprint, hasKey } = keys[side];
  if (state === 'missing') return kind === 'key' && !hasKey ? undefined : MISSING;
  if (state !== 'intact') return damage;
  if (fingerprints.includes(fingerprint)) return undefined;

  // without recorded fingerprints, either file can be the wrong one
  if (!journal.keys?.[subject])
    return `does not match ${store.shown(paths[kind === 'key' ? 'certificate' : 'key'][side])}`;
  return `is not the ${side} ${kind === 'key' || subject === 'service-account' ? 'key' : kind} of this rotation`;
}

/**
 * Checks the bundle or `sa.pub`. It must contain the old key, or in the last phase the new one. The user may change its other
 * entries.
 */
function checkTrusted({ store, journal, subject, paths, probe }: Source, keys: RotatedKeys): string | undefined {
  const { state, fingerprints, damage } = probe(paths.trusted);
  const isExpected = subject === 'service-account' || paths.trusted in keys.lists;
  if (state === 'missing') return isExpected && !journal.isFinishing ? MISSING : undefined;
  if (state !== 'intact') return damage;

  const isLastPhase = currentRecord(journal).phase === 'distrust';
  if (!keys.old.fingerprint || fingerprints.includes(keys.old.fingerprint)) return undefined;
  if (isLastPhase && fingerprints.includes(keys.new.fingerprint)) return undefined;
  return subject === 'service-account'
    ? `does not contain the public key of ${store.shown(paths.key.old)}`
    : `does not contain ${store.shown(paths.certificate.old)}`;
}

function checkChain({ journal, subject, probe }: Source, keys: RotatedKeys, path: string): string | undefined {
  // the other CAs only use this file to recognize their issuers
  if (path === CHAIN && subject !== 'kubernetes') return undefined;

  const { state, fingerprints, damage } = probe(path);
  const recorded = keys.lists[path];
  if (state === 'damaged') return damage;
  if (!recorded || journal.isFinishing) return undefined;
  if (state === 'missing') return MISSING;
  return recorded.some((each) => fingerprints.includes(each)) ? undefined : 'does not contain the issuers of the CA';
}

/** The journal with the fingerprints of all CAs and keys. Those of a subject with a missing or damaged file are not added. */
export function withFingerprints(store: PkiStore, journal: Journal): Journal {
  const keys = { ...journal.keys };
  for (const subject of rotatedIn(journal.subjects)) {
    const files = inspectFiles(store, journal, subject);
    const isKnown = SIDES.every((side) => files.keys[side].fingerprint);
    if (isKnown && !files.problems.size) keys[subject] = files.keys;
  }
  return Object.keys(keys).length ? { ...journal, keys } : journal;
}

/** A private key with the fingerprint of the journal; undefined if it is external, lost or damaged. */
export function readPrivateKey({ paths, read }: RotationFiles, side: Side): SecretPem | undefined {
  const file = read(paths.key[side]);
  return file && new SecretPem(file.text);
}

/** Whether the new CA has the key of the old one. Such a rotation cannot be started, but a stored one can be finished. */
export const keepsKey = ({ keys }: RotationFiles): boolean => keys.old.fingerprint === keys.new.fingerprint;
