import { existsSync, readdirSync, statSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { suggest } from '../../util/advice.ts';
import {
  type AtomicFile,
  makeDirectory,
  notWrittenCorrectly,
  removeFiles,
  writeFilesAtomic,
} from '../../util/atomic-file.ts';
import { BootstrapError } from '../../util/errors.ts';
import { shellQuoted } from '../../util/posix-quote.ts';
import { SecretPem, SecretText } from '../../util/secret.ts';
import { hasConflictMarkers, listed } from '../../util/text.ts';
import {
  AGE_SUFFIX,
  filesToWrite,
  openPlainStore,
  RECIPIENTS,
  readRawFile,
  readRecipients,
  readStored,
} from '../store.ts';
import { certificatesIn } from '../x509/certificate.ts';
import { matchesCertificate } from '../x509/keys.ts';
import { RESOLVE_CONFLICT, unlessDamaged } from '../x509/pem-blocks.ts';
import {
  checkRecipients,
  encryptIdentities,
  encryptTexts,
  type Identity,
  newIdentity,
  open,
  openedText,
  recipientsOf,
} from './age.ts';
import {
  allOf,
  forgetIdentities,
  loadIdentities,
  OWN_IDENTITY,
  rememberIdentities,
  type Unlocking,
} from './identities.ts';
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

/**
 * Encrypts the private keys in `pki/` with age (age-encryption.org), so that the directory can be committed and shared. Files are
 * encrypted for "recipients" (public keys), and decrypted with an "identity" (a private key).
 */

/** Options for encrypting or re-encrypting all keys. */
export interface EncryptionOptions extends Unlocking {
  /** Additional recipients: `age1…`. */
  readonly recipients: readonly string[];
  /** Prompts for a new passphrase. */
  readonly askNewPassphrase: () => Promise<SecretText>;
}

export interface EncryptedKeys {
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

/**
 * Decrypts the files under `pki/`, only into the memory of this process.
 * @param root `pki` of a cluster directory
 * @throws BootstrapError if a secret file is not encrypted, or if no identity can decrypt a file
 */
export async function unlockKeys(root: string, unlocking: Unlocking): Promise<void> {
  rejectLockedGitCrypt(root, unlocking);
  const recipients = readRecipients(root);
  if (!recipients) {
    // without a list of recipients, the directory should be unencrypted.
    // Two keys that every cluster has are enough to check that, without listing the files of thousands of nodes
    if (!['ca.key', 'sa.key'].some((name) => existsSync(join(root, name + AGE_SUFFIX)))) return;
    throw withoutRecipients(root, unlocking);
  }

  const { plain, encrypted } = secretsIn(root);
  rejectUnencrypted(plain, unlocking);
  await openAll(root, encrypted, unlocking);
  rejectChangedRecipients(root, encrypted, recipients, unlocking);
}

/**
 * Rejects a git clone whose keys are still encrypted by git-crypt. Git would stage new keys in plain text there, and `pki
 * encrypt` would take the ciphertext for keys.
 */
function rejectLockedGitCrypt(root: string, { show }: Unlocking): void {
  if (!readRawFile(join(root, 'sa.key'))?.text.startsWith('\0GITCRYPT\0')) return;
  throw new BootstrapError('failed', `the keys in ${show(root)} are encrypted by git-crypt`, {
    hint: 'run `git-crypt unlock` first',
  });
}

/**
 * Decrypts copies of the cluster's keys outside of `pki/`.
 * @param paths files, or directories with the layout of `pki/`; unencrypted and missing files are ignored
 */
export async function openCopies(root: string, paths: readonly string[], unlocking: Unlocking): Promise<void> {
  await openAll(root, paths.flatMap(encryptedFilesAt), unlocking);
}

function encryptedFilesAt(path: string): readonly string[] {
  if (statSync(path, { throwIfNoEntry: false })?.isDirectory()) return secretsIn(path).encrypted;
  return path.endsWith(AGE_SUFFIX) && existsSync(path) ? [path] : [];
}

/**
 * Encrypts all secret files under `pki/`, or prepares an empty directory for encryption. Each key is removed only after its
 * encrypted copy was read back and decrypted. To resume an interrupted run, call this again. The caller must hold the lock on the
 * cluster directory.
 * @param earlierCopies finds the encrypted files that `pki decrypt` has removed, by their paths
 */
export async function encryptKeys(
  root: string,
  options: EncryptionOptions,
  earlierCopies?: (files: readonly string[]) => Promise<ReadonlyMap<string, string>>,
): Promise<EncryptedKeys> {
  rejectLockedGitCrypt(root, options);
  await checkRecipients(options.recipients);
  await makeDirectory(root, 0o700);
  removeStaleTemps(root);
  const { plain, encrypted } = secretsIn(root);

  const identityFile = join(root, OWN_IDENTITY);
  // a user without an identity gets a new one, protected by a passphrase, unless the directory already has one or has encrypted
  // keys
  const needsIdentity = options.identity === undefined && !existsSync(identityFile) && !encrypted.length;
  const userIdentities = needsIdentity
    ? { identities: [await newIdentity()], others: [] }
    : await loadIdentities(root, options);
  const { identities } = userIdentities;
  await openAll(root, encrypted, options);

  rejectDifferentCopies(plain, options);
  const before = readRecipients(root);
  if (!before && encrypted.length) throw withoutRecipients(root, options);
  if (before) rejectChangedRecipients(root, encrypted, before, options);

  const added = options.recipients.filter((recipient) => !before?.includes(recipient));
  if (encrypted.length && added.length) {
    throw new BootstrapError('refused', `${options.show(root)} is already encrypted`, {
      hint: `${suggest(recipientCommand(added))} adds recipients`,
    });
  }

  // the recipients from before an earlier `pki decrypt` become recipients again
  const kept = readKeptRecipients(root, allOf(userIdentities));
  const approvedRecipients = [...options.recipients, ...kept.verified];
  if (plain.length)
    rejectUnknownRecipients(root, encrypted, identities, { ...options, recipients: approvedRecipients });

  if (needsIdentity) {
    const passphrase = await options.askNewPassphrase();
    await writeIdentities(identityFile, identities, passphrase);
  }
  rememberIdentities(root, options, userIdentities);

  // from here on, new secrets are written encrypted, and all other commands reject unencrypted ones
  const recipients = await writeRecipients(root, options.recipients, identities, { initial: kept.list });
  const earlier = plain.length ? await earlierCopies?.(plain.map((file) => file + AGE_SUFFIX)) : undefined;
  await encryptFiles(plain, recipients, identities, (file) => readRawFile(file)?.text ?? earlier?.get(file));
  await forgetKeptRecipients(root);

  const unverified = kept.unverified.filter((recipient) => !recipients.includes(recipient));
  return { files: plain, recipients, before: recipients, unverified };
}

/**
 * Re-encrypts all files for the recipients in `recipients.txt`, and replaces a passphrase by a new one. The caller can decrypt all
 * files at any time, even after an interrupted run, and must hold the lock on the cluster directory.
 */
export async function rekeyKeys(root: string, options: EncryptionOptions): Promise<EncryptedKeys> {
  removeStaleTemps(root);
  const { plain, encrypted } = secretsIn(root);

  await checkRecipients(options.recipients);
  const userIdentities = await loadIdentities(root, options);
  const { identities, others, file } = userIdentities;
  await openAll(root, encrypted, options);

  rejectDifferentCopies(plain, options);
  // an identity from the passphrase-protected file is replaced below, so it is removed from the recipients
  const retired = file === undefined ? [] : identities;
  rejectUnknownRecipients(root, encrypted, identities, options, retired);

  const before = [...new Set(encrypted.flatMap(listedRecipients))];
  const files = [...new Set([...plain, ...encrypted.map(plainPathOf)])];

  let nextIdentities = identities;
  if (file !== undefined) {
    const fresh = await newIdentity();
    const passphrase = await options.askNewPassphrase();
    // the old identities are still needed for files elsewhere: etcd snapshots, older copies
    const all = [fresh, ...identities];
    await writeIdentities(file, all, passphrase);
    rememberIdentities(root, options, { identities: all, others, file });
    nextIdentities = [fresh];
  }

  const recipients = await writeRecipients(root, options.recipients, nextIdentities, { retired });
  await encryptFiles(files, recipients, nextIdentities);
  return { files, recipients, before };
}

async function writeIdentities(path: string, identities: readonly Identity[], passphrase: SecretText): Promise<void> {
  const content = await encryptIdentities(identities, passphrase);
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
  const { plain, encrypted } = secretsIn(root);

  await openAll(root, encrypted, unlocking);
  rejectDifferentCopies(plain, unlocking);

  await decryptOtherFiles();
  if (encrypted.length) {
    const { identities } = await loadIdentities(root, unlocking);
    await keepRecipients(root, commonRecipients(encrypted), identities);
  }

  const files = encrypted.map(plainPathOf);
  const secrets = files.map((path) => ({ path, content: new SecretText(readStored(path)?.text ?? '') }));
  await writeFilesAtomic(await filesToWrite(secrets, undefined), { readBack: true });

  // the list of recipients is removed last, because an interrupted run is detected by that file
  await removeFiles([...encrypted, join(root, RECIPIENTS)]);
  return files;
}

const plainPathOf = (encryptedPath: string): string => encryptedPath.slice(0, -AGE_SUFFIX.length);

const removeStaleTemps = (root: string): void => openPlainStore(dirname(root)).removeStaleTemps();

/** Absolute paths of the secret files below `pki/`, including unencrypted temporary files of interrupted runs. */
function secretsIn(root: string): { readonly plain: readonly string[]; readonly encrypted: readonly string[] } {
  if (!existsSync(root)) return { plain: [], encrypted: [] };
  const files = readdirSync(root, { recursive: true, withFileTypes: true })
    .filter((entry) => !entry.isDirectory())
    .map((entry) => join(entry.parentPath, entry.name))
    .sort();
  return {
    plain: files.filter((file) => SECRET.test(file)),
    encrypted: files.filter((file) => file.endsWith(AGE_SUFFIX) && file !== join(root, OWN_IDENTITY)),
  };
}

function rejectUnencrypted([first, ...more]: readonly string[], { show }: Unlocking): void {
  if (first === undefined) return;
  const what = more.length ? `${show(first)} and ${more.length} more are` : `${show(first)} is`;
  throw new BootstrapError('refused', `${what} not encrypted, although this directory uses encryption`, {
    hint: `run ${suggest('bootstrap pki encrypt')}; if a \`pki decrypt\` was interrupted, run that again instead`,
  });
}

/** Decrypts the files. Does not prompt if all of them are cached. */
async function openAll(root: string, files: readonly string[], unlocking: Unlocking): Promise<void> {
  const { show } = unlocking;
  const locked = files
    .map((file) => ({ file, text: readRawFile(file)?.text ?? '' }))
    .filter(({ text }) => openedText(text) === undefined);
  if (!locked.length) return;

  const conflicts = locked.filter(({ text }) => hasConflictMarkers(text)).map(({ file }) => show(file));
  if (conflicts.length)
    throw new BootstrapError('failed', `unresolved merge conflict in ${listed(conflicts, 5)}`, {
      hint: RESOLVE_CONFLICT,
    });

  const userIdentities = await loadIdentities(root, unlocking);
  const opened = await Promise.all(locked.map(({ text }) => open(text, allOf(userIdentities))));
  const undecryptable = locked.filter((_, i) => opened[i] === undefined);
  const [first] = undecryptable;
  if (!first) return;

  // `serve` retries this, possibly with a changed identity file
  forgetIdentities(unlocking);
  const more = undecryptable.length > 1 ? ` and ${undecryptable.length - 1} more are` : ' is';
  const [yours] = [...userIdentities.others, ...userIdentities.identities];
  const addYou = `another recipient can add you with ${suggest(recipientCommand(yours ? [yours.recipient] : []))}`;
  const canOpenOthers = undecryptable.length < files.length;
  throw new BootstrapError('failed', `${show(first.file)}${more} not encrypted for your identity, or damaged`, {
    hint: canOpenOthers ? `restore it with git, or from a backup of pki/. If it is intact, ${addYou}` : addYou,
  });
}

/**
 * An interrupted run, or `git restore` after `pki decrypt`, can leave an encrypted and an unencrypted copy of a key.
 * @param plain absolute paths
 * @throws BootstrapError `refused` if they are not the same key
 */
function rejectDifferentCopies(plain: readonly string[], { show }: { show(path: string): string }): void {
  const different = plain.filter(
    (file) => readRawFile(file + AGE_SUFFIX) && decryptedTextOf(file) !== readRawFile(file)?.text,
  );
  const [first] = different;
  if (first === undefined) return;

  const unused = different.flatMap(unusedCopyOf).map((file) => shellQuoted(show(file)));
  throw new BootstrapError('refused', `${show(first)} and ${show(first + AGE_SUFFIX)} are different keys`, {
    hint: unused.length
      ? `\`rm ${unused.join(' ')}\` removes the keys that do not match their certificates`
      : 'move the wrong one out of pki/, and keep it until you are sure that no node uses it',
  });
}

const decryptedTextOf = (file: string): string | undefined => openedText(readRawFile(file + AGE_SUFFIX)?.text ?? '');

/**
 * Of the plain and the encrypted copy of a key, the one that the user can delete: it does not match the certificate, and the
 * other one does. Empty for a CA, whose key could not be generated again after a mistake.
 */
function unusedCopyOf(file: string): readonly string[] {
  const [certificate] = certificatesIn(readRawFile(file.replace(/\.key$/, '.crt'))?.text ?? '');
  if (!certificate || certificate.x509.ca) return [];

  const matches = (text = '') => unlessDamaged(() => matchesCertificate(certificate, new SecretPem(text)));
  if (matches(decryptedTextOf(file))) return [file];
  return matches(readRawFile(file)?.text) ? [file + AGE_SUFFIX] : [];
}

/**
 * Encrypts secret files for these recipients. No file is replaced or removed before all new ones were decrypted and read back.
 * @param files paths without `.age`
 * @param earlierCopy an earlier text of an encrypted file. It is used again if it is still right: each encryption gives other bytes,
 * which git would show as a change
 */
async function encryptFiles(
  files: readonly string[],
  recipients: readonly string[],
  identities: readonly Identity[],
  earlierCopy?: (path: string) => string | undefined,
): Promise<void> {
  const encrypt = async (file: string): Promise<AtomicFile> => {
    const path = file + AGE_SUFFIX;
    const text = readStored(file)?.text ?? '';
    const isUpToDate = async (copy: string) =>
      isSameSet(recipientsOf(copy), recipients) && (await open(copy, identities)) === text;

    const earlier = earlierCopy?.(path);
    if (earlier && (await isUpToDate(earlier))) return { path, content: earlier, mode: 0o600 };

    const [content = ''] = await encryptTexts([text], recipients);
    if (!(await isUpToDate(content))) throw notWrittenCorrectly(path);
    return { path, content, mode: 0o600 };
  };

  await writeFilesAtomic(await Promise.all(files.map(encrypt)), { readBack: true });
  await removeFiles(files);
}

const isSameSet = (a: readonly string[], b: readonly string[]): boolean =>
  a.every((each) => b.includes(each)) && b.every((each) => a.includes(each));
