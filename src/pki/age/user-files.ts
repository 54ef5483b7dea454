import { existsSync, readdirSync, readFileSync, rmSync } from 'node:fs';
import { basename, dirname, join } from 'node:path';
import { buffer } from 'node:stream/consumers';
import { recordOfCopy, recordText } from '../../config/read/decrypted-copy.ts';
import { removeFiles, removeStaleTemps, writeFilesAtomic } from '../../util/atomic-file.ts';
import { BootstrapError } from '../../util/errors.ts';
import { git } from '../../util/git.ts';
import { AGE_SUFFIX } from '../store.ts';
import { encryptBytes, open } from './age.ts';
import { type IdentitySource, isAgeFile, readDecrypted } from './stream.ts';

/** The user's encrypted files: addons, values files, and the sources of files and static pods. */

/** The folders of the cluster directory that can contain encrypted addon files. */
export const ADDON_FOLDERS: readonly string[] = ['addons', 'charts'];

/** The decrypted content of each file by its path, only in the memory of this process. */
const opened = new Map<string, Buffer>();

/** Undefined if the file was not decrypted. */
export const openedUserFile = (path: string): Buffer | undefined => opened.get(path);

export const forgetUserFiles = (): void => opened.clear();

/** The absolute paths of the encrypted addon files of a cluster directory. */
export function encryptedAddonFiles(dir: string): readonly string[] {
  return ADDON_FOLDERS.map((name) => join(dir, name))
    .filter(existsSync)
    .flatMap((folder) => readdirSync(folder, { recursive: true, encoding: 'utf8' }).map((name) => join(folder, name)))
    .filter((path) => /\.(?:ya?ml|json)\.age$/.test(path))
    .sort();
}

/**
 * Decrypts these files into memory.
 * @returns the errors of those that cannot be decrypted
 */
export async function openUserFiles(paths: readonly string[], identities: IdentitySource) {
  const failures = new Map<string, BootstrapError>();
  // if the user has no identity or gives a wrong passphrase, all files fail without another prompt
  let userIdentities: ReturnType<IdentitySource> | undefined;
  const once = () => {
    userIdentities ??= identities();
    return userIdentities;
  };

  for (const path of paths) {
    try {
      if (!isAgeFile(path)) throw new BootstrapError('failed', `${path}: is not an encrypted file`);
      opened.set(path, await buffer(readDecrypted(path, once)));
    } catch (error) {
      if (!(error instanceof BootstrapError)) throw error;
      opened.delete(path);
      failures.set(path, error);
    }
  }
  return failures;
}

/** Enough for a copy that was forgotten for years. */
const MAX_VERSIONS = 50;

/**
 * Whether the decrypted copy at `path` equals a version of its encrypted file in git. If so, it has no edits that could be
 * lost. This is for a copy that lacks the record of `writeDecryptedCopy`.
 */
export async function isEarlierVersion(path: string, identities: IdentitySource): Promise<boolean> {
  const [folder, name] = [dirname(path), basename(path) + AGE_SUFFIX];
  const log = await git(folder, ['log', `-${MAX_VERSIONS}`, '--format=%H', '--', name]);
  const copy = readFileSync(path, 'utf8');
  for (const commit of String(log ?? '').match(/\w+/g) ?? []) {
    const encrypted = await git(folder, ['show', `${commit}:./${name}`]);
    if (encrypted && (await open(String(encrypted), await identities())) === copy) return true;
  }
  return false;
}

/** Encrypts the decrypted files among these for other recipients. */
export async function rekeyUserFiles(paths: readonly string[], recipients: readonly string[]): Promise<void> {
  for (const [path, content] of opened) if (paths.includes(path)) await writeEncrypted(path, content, recipients);
}

/** Replaces a file by an encrypted one. */
export async function encryptUserFile(
  path: string,
  content: Buffer,
  recipients: readonly string[],
  identities: IdentitySource,
): Promise<void> {
  await writeEncrypted(path + AGE_SUFFIX, content, recipients);

  await openUserFiles([path + AGE_SUFFIX], identities);
  if (!opened.get(path + AGE_SUFFIX)?.equals(content))
    throw new BootstrapError('failed', `${path}${AGE_SUFFIX}: cannot be decrypted again, so ${path} is kept`);

  await removeFiles([path, recordOfCopy(path)]);
}

/** Writes a copy for editing, after the record with which `stateOfCopy` compares it. */
export async function writeDecryptedCopy(path: string, content: Buffer): Promise<void> {
  await writeFilesAtomic([
    { path: recordOfCopy(path), content: recordText(path, content), mode: 0o600 },
    { path, content, mode: 0o600 },
  ]);
}

/**
 * Removes the plain text that a killed `pki decrypt FILE` has left, and the records of copies that the user has deleted. The caller
 * must hold the lock of the cluster directory.
 * @param encrypted paths with `.age`
 */
export function removeLeftoverCopies(encrypted: readonly string[]): void {
  for (const folder of new Set(encrypted.map(dirname))) removeStaleTemps(folder);
  for (const path of encrypted.map((each) => each.slice(0, -AGE_SUFFIX.length)))
    if (!existsSync(path)) rmSync(recordOfCopy(path), { force: true });
}

async function writeEncrypted(path: string, content: Buffer, recipients: readonly string[]): Promise<void> {
  await writeFilesAtomic([{ path, content: await encryptBytes(content, recipients), mode: 0o600 }], { readBack: true });
}
