import { constants, existsSync, fstatSync, lstatSync, readdirSync, readFileSync, rmSync } from 'node:fs';
import { basename, dirname, join } from 'node:path';
import { decodeText } from '../config/read/read-file.ts';
import { type AtomicFile, isTemporaryName, makeDirectory, removeFiles, writeFilesAtomic } from '../util/atomic-file.ts';
import { BootstrapError, systemErrorCode } from '../util/errors.ts';
import { fileError } from '../util/file-error.ts';
import { rejectMissingFilter } from '../util/git-secrets.ts';
import { openFile } from '../util/open-file.ts';
import { Secret } from '../util/secret.ts';
import { encryptTexts, openedText } from './age/age.ts';
import { withRotation } from './rotation/overlay.ts';

/** File access to `pki/` of the cluster directory. It encrypts and decrypts secret files, so other code sees only their plain text. */

/** A file to write under `pki/`. A secret one gets mode 0600 and is encrypted if `pki/` is, others get 0644. */
export interface PkiFile {
  /** Relative to `pki/`: `nodes/cp1/apiserver.crt`. */
  readonly path: string;
  readonly content: string | Secret;
}

export interface StoredFile {
  /** Reading it throws a BootstrapError if the file is encrypted and was not decrypted. */
  readonly text: string;
  /** Permission bits; 0600 for an encrypted file, whose real permissions do not matter. */
  readonly mode: number;
  /** The file is encrypted and was not decrypted: only its existence is known. */
  readonly isLocked?: boolean;
}

/** Extension of encrypted files. */
export const AGE_SUFFIX = '.age';

/**
 * The recipients of the secret files under `pki/`, one per line, as for `age -R`. If this file exists, no secret is written
 * unencrypted.
 */
export const RECIPIENTS = 'recipients.txt';

export const recipientsIn = (text: string): readonly string[] =>
  text.split(/\s*\n\s*/).filter((line) => line && !line.startsWith('#'));

/**
 * @param root `pki` of a cluster directory
 * @returns undefined if it is not encrypted
 */
export function readRecipients(root: string): readonly string[] | undefined {
  const file = join(root, RECIPIENTS);
  const text = readRawFile(file)?.text;
  if (text === undefined) return undefined;

  const found = recipientsIn(text);
  // the recipients are validated, because suggested commands contain them, and anyone may have edited the file
  const invalid = found.find((line) => !/^age1[0-9a-z]+$/.test(line));
  if (invalid !== undefined) {
    throw new BootstrapError('refused', `${file}: ${JSON.stringify(invalid)} is not an age recipient`, {
      hint: 'each line must be one recipient: age1, then lowercase letters and digits. Restore the file',
    });
  }

  if (found.length) return found;
  throw new BootstrapError('failed', `${file}: contains no recipients`, {
    hint: 'restore it from a copy of pki/',
  });
}

/** Encrypts secret files if there are recipients, and adds their extension. */
export async function filesToWrite(
  files: readonly PkiFile[],
  recipients: readonly string[] | undefined,
): Promise<readonly AtomicFile[]> {
  const secrets = files.flatMap(({ content }) => (content instanceof Secret ? [content.reveal()] : []));
  const encryptedTexts = recipients ? [...(await encryptTexts(secrets, recipients))] : [];

  return files.map(({ path, content }) => {
    if (!(content instanceof Secret)) return { path, content, mode: 0o644 };

    // the encrypted texts are in the order of the secret files
    const encrypted = encryptedTexts.shift();
    if (encrypted === undefined) return { path, content: content.reveal(), mode: 0o600 };
    return { path: path + AGE_SUFFIX, content: encrypted, mode: 0o600 };
  });
}

/** The files under `pki/` of a cluster directory. Paths are relative to `pki/`, with slashes. */
export interface PkiStore {
  /** Path of `pki` as the user would write it. */
  readonly directory: string;
  /** The path of a file for messages. */
  shown(path: string): string;
  /** @throws BootstrapError if the file exists but cannot be read */
  read(path: string): StoredFile | undefined;
  /**
   * Writes all files atomically and durably, in this order; creates their directories (0700).
   * @throws BootstrapError with the file that could not be written
   */
  write(files: readonly PkiFile[]): Promise<void>;
  /**
   * Removes existing files durably.
   * @throws BootstrapError with the file that could not be removed
   */
  remove(files: readonly string[]): Promise<void>;
  /** Removes a directory with its content, if it exists. */
  removeTree(path: string): Promise<void>;
  /** Removes temporary files of interrupted runs. The caller must hold the lock on the cluster directory. */
  removeStaleTemps(): void;
}

/**
 * A store that keeps changes in memory, for a dry run.
 * @param files receives them, by path
 */
export function inMemory(store: PkiStore, files = new Map<string, PkiFile>()): PkiStore {
  return {
    ...store,
    read: (path) => {
      const file = files.get(path);
      if (!file) return store.read(path);
      const { content } = file;
      return typeof content === 'string' ? { text: content, mode: 0o644 } : { text: content.reveal(), mode: 0o600 };
    },

    write: async (all) => {
      for (const file of all) files.set(file.path, file);
    },

    remove: () => Promise.reject(new Error('a dry run must not remove files')),
    removeTree: () => Promise.reject(new Error('a dry run must not remove files')),
    removeStaleTemps: () => undefined,
  };
}

const MAX_BYTES = 1024 * 1024;

/**
 * Opens `pki/` with the files of the current rotation phase.
 * @param directory the cluster directory, which contains `pki/`
 * @throws BootstrapError if the journal of a rotation is invalid
 */
export function openPkiStore(directory: string): PkiStore {
  return withRotation(openPlainStore(directory));
}

/**
 * Opens `pki/` as it is on disk. Unlike `openPkiStore`, it does not substitute the files of a rotation's phase
 * (rotation/overlay.ts).
 */
export function openPlainStore(directory: string): PkiStore {
  const root = join(directory, 'pki');
  const shown = (path: string) => join(root, path);

  return {
    directory: root,
    shown,
    read: (path) => readStored(shown(path)),

    async write(files) {
      const outside = files.find(({ path }) => path.startsWith('/') || path.split('/').includes('..'));
      if (outside) throw new BootstrapError('internal', `${outside.path} is not under ${root}`);

      const secrets = files.filter(({ content }) => content instanceof Secret).map(({ path }) => shown(path));
      // unencrypted keys may rely on a git filter such as git-crypt, which must then be set up
      if (!isEncrypted(root)) await rejectMissingFilter(secrets);

      for (const parent of new Set(files.map(({ path }) => dirname(shown(path))))) await makeDirectory(parent, 0o700);
      const withFullPaths = files.map(({ path, content }) => ({ path: shown(path), content }));
      await writeFilesAtomic(await filesToWrite(withFullPaths, readRecipients(root)));
    },

    remove: async (paths) => {
      await removeFiles(paths.map(shown).flatMap((path) => [path, path + AGE_SUFFIX]));
    },

    removeTree: async (path) => {
      rmSync(shown(path), { recursive: true, force: true });
    },

    removeStaleTemps: () => removeTemporaryFiles(root),
  };
}

/**
 * Reads a file, or its encrypted copy with the extension `.age`. Undefined if neither exists.
 * @throws BootstrapError if it exists but cannot be read
 */
export function readStored(file: string): StoredFile | undefined {
  const plain = readRawFile(file);
  if (plain) return plain;

  const encrypted = readRawFile(file + AGE_SUFFIX);
  if (!encrypted) return undefined;

  const text = openedText(encrypted.text);
  return text === undefined
    ? lockedFile(`${file}${AGE_SUFFIX}: is encrypted and was not decrypted`)
    : { text, mode: 0o600 };
}

function lockedFile(why: string): StoredFile {
  return {
    mode: 0o600,
    isLocked: true,
    get text(): string {
      throw new BootstrapError('failed', why);
    },
  };
}

/**
 * A store for commands without access to keys: keys appear to exist, but reading their text throws an error. If `pki/` is encrypted, keys
 * that are missing on disk are still reported as missing.
 */
export function withoutKeys(store: PkiStore): PkiStore {
  const hasRecipients = store.read(RECIPIENTS) !== undefined;
  return {
    ...store,
    read: (path) => {
      if (!/\.(key|token|login)$/.test(path)) return store.read(path);
      return hasRecipients && !store.read(path) ? undefined : lockedFile(`${store.shown(path)}: not read here`);
    },
  };
}

/**
 * Reads a file without decrypting it.
 * @throws BootstrapError if it exists but cannot be read
 */
export function readRawFile(file: string): StoredFile | undefined {
  try {
    // lstat is much faster than a failed open; new clusters have no files yet
    if (!lstatSync(file, { throwIfNoEntry: false })) return undefined;

    // non-blocking, because opening a named pipe would wait for a writer
    using opened = openFile(file, constants.O_RDONLY | constants.O_NONBLOCK);
    const stat = fstatSync(opened.descriptor);
    if (!stat.isFile()) throw new BootstrapError('failed', `${file}: is not a regular file`);
    if (stat.size > MAX_BYTES) {
      throw new BootstrapError('failed', `${file}: is too large (${stat.size} bytes) to be a key or a certificate`);
    }
    return { text: decodeText(readFileSync(opened.descriptor)), mode: stat.mode & 0o7777 };
  } catch (error) {
    if (error instanceof BootstrapError) throw error;
    if (systemErrorCode(error) !== 'ENOENT') throw fileError(file, 'read', error);
    // a key may be on a removable medium that is not mounted: this is not the same as a missing key
    throw new BootstrapError('failed', `${file}: is a link to a missing file`);
  }
}

function removeTemporaryFiles(root: string): void {
  if (!existsSync(root)) return;
  const names = readdirSync(root, { recursive: true }).map(String);
  for (const name of names.filter((each) => isTemporaryName(basename(each)))) rmSync(join(root, name), { force: true });
}

/**
 * Whether secret files under `pki/` are encrypted.
 * @param root `pki` of a cluster directory
 */
export const isEncrypted = (root: string): boolean => existsSync(join(root, RECIPIENTS));
