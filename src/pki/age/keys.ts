import { existsSync, readdirSync, readFileSync, statSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { makeDirectory, removeFiles, writeFilesAtomic } from '../../util/atomic-file.ts';
import { BootstrapError, systemErrorReason } from '../../util/errors.ts';
import { SecretText } from '../../util/secret.ts';
import { filesToWrite, openPlainStore, RECIPIENTS, readAsItIs, readRecipients, readStored, SEALED } from '../store.ts';
import {
  checkRecipients,
  type Identity,
  newIdentity,
  open,
  openedText,
  readIdentities,
  sealIdentities,
} from './age.ts';
import { rejectDifferentCopies } from './different-copies.ts';
import { encryptFiles } from './encrypt-files.ts';
import { forgetKeptRecipients, keepRecipients, readKeptRecipients } from './kept-recipients.ts';
import {
  commonRecipients,
  listedRecipients,
  recipientCommand,
  rejectChangedRecipients,
  rejectUnknownRecipients,
  withoutRecipients,
  writeRecipients,
} from './recipients.ts';
import { readDecrypted } from './stream.ts';

/** How the user can decrypt keys. */
export interface Unlocking {
  /** The value of BOOTSTRAP_AGE_IDENTITY: an age identity, or the path of a file with identities. */
  readonly identity: string | undefined;
  readonly askPassphrase: (file: string) => Promise<SecretText>;
  readonly show: (path: string) => string;
}

/** Options for encrypting or re-encrypting all keys. */
export interface Sealing extends Unlocking {
  /** Additional recipients: `age1…`. */
  readonly recipients: readonly string[];
  /** Prompts for a new passphrase. */
  readonly askNewPassphrase: () => Promise<SecretText>;
}

export interface Sealed {
  /** Absolute paths of the files, without `.age`. */
  readonly files: readonly string[];
  readonly recipients: readonly string[];
  /** The previous recipients that the files list. */
  readonly before: readonly string[];
  /** Recipients from before `pki decrypt` that were left out, because their signatures are not valid. */
  readonly unverified?: readonly string[];
}

/** Secret files under `pki/`: keys, the tokens of nodes, and logins. Other files are never encrypted. */
const SECRET = /\.(key|token|login)(\.tmp-[0-9a-f]+)?$/;

/** Relative to `pki/`: an identity that is encrypted with a passphrase, for users without their own identity. */
export const OWN_IDENTITY = `identity${SEALED}`;

/** Returns the user's identities for `readOpened`, which decrypts files on demand. `identityLoader` sets it. */
let loadIdentities: () => Promise<readonly Identity[]> = async () => [];

/** Cached identities by input and `pki` directory: a pipe can be read only once, and users should be prompted only once. */
const identityCache = new Map<string, UserIdentities>();

/**
 * Reads a file of any size and decrypts it if necessary.
 * @throws BootstrapError if the user has no matching identity
 */
export const readOpened = (file: string): AsyncIterable<Buffer> => readDecrypted(file, () => loadIdentities());

/**
 * Whether secret files under `pki/` are encrypted.
 * @param root `pki` of a cluster directory
 */
export const isEncrypted = (root: string): boolean => existsSync(join(root, RECIPIENTS));

/**
 * Decrypts the files under `pki/`, only into the memory of this process.
 * @param root `pki` of a cluster directory
 * @throws BootstrapError if a secret file is not encrypted, or if no identity can decrypt a file
 */
export async function unlockKeys(root: string, unlocking: Unlocking): Promise<void> {
  const getIdentities = identityLoader(root, unlocking);
  const recipients = readRecipients(root);
  if (!recipients) {
    // every cluster has these two: if neither is encrypted, there is no need to list the files of thousands of nodes
    if (!['ca.key', 'sa.key'].some((name) => existsSync(join(root, name + SEALED)))) return;
    throw withoutRecipients(root, unlocking);
  }

  const { plain, sealed } = secretsIn(root);
  rejectUnencrypted(plain, unlocking);
  await openAll(sealed, getIdentities, unlocking);
  rejectChangedRecipients(root, sealed, recipients, unlocking);
}

/**
 * Decrypts copies of the cluster's keys outside of `pki/`.
 * @param paths files, or directories with the layout of `pki/`; unencrypted and missing files are ignored
 */
export async function openCopies(root: string, paths: readonly string[], unlocking: Unlocking): Promise<void> {
  await openAll(paths.flatMap(encryptedFilesAt), identityLoader(root, unlocking), unlocking);
}

function encryptedFilesAt(path: string): readonly string[] {
  if (statSync(path, { throwIfNoEntry: false })?.isDirectory()) return secretsIn(path).sealed;
  return path.endsWith(SEALED) && existsSync(path) ? [path] : [];
}

/**
 * Encrypts all secret files under `pki/`, or prepares an empty directory for encryption. Each key is removed only after its
 * encrypted copy was read back and decrypted. To resume an interrupted run, call this again. The caller must hold the lock on the
 * cluster directory.
 * @param earlierCopies finds the encrypted files that `pki decrypt` has removed, by their paths
 */
export async function encryptKeys(
  root: string,
  sealing: Sealing,
  earlierCopies?: (files: readonly string[]) => Promise<ReadonlyMap<string, string>>,
): Promise<Sealed> {
  await checkRecipients(sealing.recipients);
  await makeDirectory(root, 0o700);
  removeStaleTemps(root);
  const { plain, sealed } = secretsIn(root);

  const identityFile = join(root, OWN_IDENTITY);
  const needsIdentity = sealing.identity === undefined && !existsSync(identityFile) && !sealed.length;
  const getIdentities = identityLoader(root, sealing);
  const mine = needsIdentity ? { identities: [await newIdentity()], others: [] } : await getIdentities();
  const { identities } = mine;
  await openAll(sealed, async () => mine, sealing);

  rejectDifferentCopies(plain, sealing);
  const before = readRecipients(root);
  if (!before && sealed.length) throw withoutRecipients(root, sealing);
  if (before) rejectChangedRecipients(root, sealed, before, sealing);

  const added = sealing.recipients.filter((recipient) => !before?.includes(recipient));
  if (sealed.length && added.length) {
    throw new BootstrapError('refused', `${sealing.show(root)} is already encrypted`, {
      hint: `\`${recipientCommand(added)}\` adds recipients`,
    });
  }

  const kept = readKeptRecipients(root, allOf(mine));
  const approvedRecipients = [...sealing.recipients, ...kept.verified];
  if (plain.length) rejectUnknownRecipients(root, sealed, identities, { ...sealing, recipients: approvedRecipients });

  if (needsIdentity) {
    const passphrase = await sealing.askNewPassphrase();
    await writeIdentities(identityFile, identities, passphrase);
  }
  rememberIdentities(root, sealing, mine);

  // from here on, new secrets are written encrypted, and all other commands reject unencrypted ones
  const recipients = await writeRecipients(root, sealing.recipients, identities, { initial: kept.list });
  const earlier = plain.length ? await earlierCopies?.(plain.map((file) => file + SEALED)) : undefined;
  await encryptFiles(plain, recipients, identities, (file) => readAsItIs(file)?.text ?? earlier?.get(file));
  await forgetKeptRecipients(root);

  const unverified = kept.unverified.filter((recipient) => !recipients.includes(recipient));
  return { files: plain, recipients, before: recipients, unverified };
}

/**
 * Re-encrypts all files for the recipients in `recipients.txt`, and replaces a passphrase by a new one. The caller can decrypt all
 * files at any time, even after an interrupted run, and must hold the lock on the cluster directory.
 */
export async function rekeyKeys(root: string, sealing: Sealing): Promise<Sealed> {
  removeStaleTemps(root);
  const { plain, sealed } = secretsIn(root);

  await checkRecipients(sealing.recipients);
  const mine = await identityLoader(root, sealing)();
  const { identities, others, file } = mine;
  await openAll(sealed, async () => mine, sealing);

  rejectDifferentCopies(plain, sealing);
  // an identity from the passphrase-protected file is replaced below, so it is removed from the recipients
  const givenUp = file === undefined ? [] : identities;
  rejectUnknownRecipients(root, sealed, identities, sealing, givenUp);

  const before = [...new Set(sealed.flatMap(listedRecipients))];
  const files = [...new Set([...plain, ...sealed.map(plainPathOf)])];

  let nextIdentities = identities;
  if (file !== undefined) {
    const fresh = await newIdentity();
    const passphrase = await sealing.askNewPassphrase();
    // the old identities are still needed for files elsewhere: etcd snapshots, older copies
    const all = [fresh, ...identities];
    await writeIdentities(file, all, passphrase);
    rememberIdentities(root, sealing, { identities: all, others, file });
    nextIdentities = [fresh];
  }

  const recipients = await writeRecipients(root, sealing.recipients, nextIdentities, { givenUp });
  await encryptFiles(files, recipients, nextIdentities);
  return { files, recipients, before };
}

async function writeIdentities(path: string, identities: readonly Identity[], passphrase: SecretText): Promise<void> {
  const content = await sealIdentities(identities, passphrase);
  await writeFilesAtomic([{ path, content, mode: 0o600 }], { readBack: true });
}

/**
 * Decrypts all files on disk. The passphrase-protected identity is kept, because copies elsewhere may need it, as well as a later
 * encryption. The caller must hold the lock on the cluster directory.
 * @param decryptOtherFiles is called before any key is changed
 */
export async function decryptKeys(
  root: string,
  unlocking: Unlocking,
  decryptOtherFiles: () => Promise<unknown>,
): Promise<readonly string[]> {
  removeStaleTemps(root);
  const { plain, sealed } = secretsIn(root);

  const getIdentities = identityLoader(root, unlocking);
  await openAll(sealed, getIdentities, unlocking);
  rejectDifferentCopies(plain, unlocking);

  await decryptOtherFiles();
  if (sealed.length) await keepRecipients(root, commonRecipients(sealed), (await getIdentities()).identities);

  const files = sealed.map(plainPathOf);
  const secrets = files.map((path) => ({ path, content: new SecretText(readStored(path)?.text ?? '') }));
  await writeFilesAtomic(await filesToWrite(secrets, undefined), { readBack: true });

  // the list of recipients is removed last, because an interrupted run is detected by that file
  await removeFiles([...sealed, join(root, RECIPIENTS)]);
  return files;
}

const plainPathOf = (sealedPath: string): string => sealedPath.slice(0, -SEALED.length);

const removeStaleTemps = (root: string): void => openPlainStore(dirname(root)).removeStaleTemps();

/** Absolute paths of the secret files below `pki/`, including unencrypted temporary files of interrupted runs. */
function secretsIn(root: string): { readonly plain: readonly string[]; readonly sealed: readonly string[] } {
  if (!existsSync(root)) return { plain: [], sealed: [] };
  const files = readdirSync(root, { recursive: true, withFileTypes: true })
    .filter((entry) => !entry.isDirectory())
    .map((entry) => join(entry.parentPath, entry.name))
    .sort();
  return {
    plain: files.filter((file) => SECRET.test(file)),
    sealed: files.filter((file) => file.endsWith(SEALED) && file !== join(root, OWN_IDENTITY)),
  };
}

function rejectUnencrypted([first, ...more]: readonly string[], { show }: Unlocking): void {
  if (first === undefined) return;
  const what = more.length ? `${show(first)} and ${more.length} more are` : `${show(first)} is`;
  throw new BootstrapError('refused', `${what} not encrypted, although this directory uses encryption`, {
    hint: 'run `bootstrap pki encrypt`; if a `pki decrypt` was interrupted, run that again instead',
  });
}

/** Decrypts the files. Does not prompt if all of them are cached. */
async function openAll(files: readonly string[], getIdentities: () => Promise<UserIdentities>, { show }: Unlocking) {
  const locked = files
    .map((file) => ({ file, text: readAsItIs(file)?.text ?? '' }))
    .filter(({ text }) => openedText(text) === undefined);
  if (!locked.length) return;

  const mine = await getIdentities();
  const opened = await Promise.all(locked.map(({ text }) => open(text, allOf(mine))));
  const undecryptable = locked.filter((_, i) => opened[i] === undefined);
  const [first] = undecryptable;
  if (!first) return;

  // `serve` retries this, possibly with a changed identity file
  identityCache.clear();
  const more = undecryptable.length > 1 ? ` and ${undecryptable.length - 1} more are` : ' is';
  const [yours] = [...mine.others, ...mine.identities];
  const addYou = `another recipient can add you with \`${recipientCommand(yours ? [yours.recipient] : [])}\``;
  const canOpenOthers = undecryptable.length < files.length;
  throw new BootstrapError('failed', `${show(first.file)}${more} not encrypted for your identity, or damaged`, {
    hint: canOpenOthers ? `restore it with git, or from a backup of pki/. If it is intact, ${addYou}` : addYou,
  });
}

interface UserIdentities {
  readonly identities: readonly Identity[];
  /** Identities that are not recipients of these keys, but may decrypt older files. */
  readonly others: readonly Identity[];
  /** The passphrase-protected file under `pki/`, if `identities` were read from it. */
  readonly file?: string;
}

const allOf = ({ identities, others }: UserIdentities): readonly Identity[] => [...identities, ...others];

const cacheKey = (root: string, { identity = '' }: Unlocking): string => `${root}\n${identity}`;

/**
 * Determines the identities on first use, so that users are prompted only if something must be decrypted. From now on, `readOpened`
 * uses these identities too.
 */
function identityLoader(root: string, unlocking: Unlocking): () => Promise<UserIdentities> {
  const getIdentities = async () => {
    const mine = identityCache.get(cacheKey(root, unlocking)) ?? (await identitiesFor(root, unlocking));
    return rememberIdentities(root, unlocking, mine);
  };
  loadIdentities = async () => allOf(await getIdentities());
  return getIdentities;
}

function rememberIdentities(root: string, unlocking: Unlocking, mine: UserIdentities): UserIdentities {
  identityCache.set(cacheKey(root, unlocking), mine);
  return mine;
}

/** The identities from BOOTSTRAP_AGE_IDENTITY, or those that a passphrase decrypts. */
async function identitiesFor(root: string, { identity, askPassphrase, show }: Unlocking): Promise<UserIdentities> {
  const given = identity === undefined ? [] : await givenIdentities(identity, askPassphrase);

  const file = join(root, OWN_IDENTITY);
  const recipients = existsSync(file) ? (readRecipients(root) ?? []) : [];
  // users with an unrelated identity may still know the passphrase
  const isUnrelated = recipients.length > 0 && !given.some((each) => recipients.includes(each.recipient));
  if (existsSync(file) && (!given.length || isUnrelated)) {
    const name = show(file);
    const identities = await readIdentities(name, readFileSync(file), () => askPassphrase(name));
    return { identities, others: given, file };
  }
  if (given.length) return { identities: given, others: [] };

  const what = isEncrypted(root)
    ? `the keys in ${show(root)} are encrypted, and no identity is configured`
    : 'the file is encrypted, and no identity is configured';
  throw new BootstrapError('usage', what, {
    hint: [
      'set BOOTSTRAP_AGE_IDENTITY=FILE to your age identity. If you have none, run `age-keygen -o FILE`,',
      'and ask another recipient to add you: `bootstrap pki rekey --recipient age1…`',
    ].join('\n  '),
  });
}

const VARIABLE = 'BOOTSTRAP_AGE_IDENTITY';

async function givenIdentities(identity: string, askPassphrase: Unlocking['askPassphrase']) {
  const isPath = !identity.includes('AGE-SECRET-KEY-');
  const name = isPath ? identity : VARIABLE;
  const content = isPath ? readIdentityFile(identity) : Buffer.from(identity);
  return readIdentities(name, content, () => askPassphrase(name));
}

/** The path can also be a pipe, for example from a password manager. */
function readIdentityFile(path: string): Buffer {
  try {
    return readFileSync(path);
  } catch (cause) {
    if (existsSync(path)) throw new BootstrapError('usage', `${VARIABLE}: ${path}: ${systemErrorReason(cause)}`);
    // the value may be a damaged key or a passphrase, so it must not be shown, not even in the cause
    throw new BootstrapError('usage', `${VARIABLE} is not the path of a readable file`, {
      hint: 'set it to a path (the shell does not expand ~ in quotes), or to the line AGE-SECRET-KEY-1… itself',
    });
  }
}
