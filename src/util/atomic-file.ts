/** Writes files so that a crash or a power failure never leaves a partial one. */

import { randomBytes } from 'node:crypto';
import {
  chmodSync,
  existsSync,
  fchmodSync,
  fstatSync,
  fsync,
  mkdirSync,
  readdirSync,
  readFileSync,
  renameSync,
  rmSync,
  statSync,
  writeFileSync,
} from 'node:fs';
import { open } from 'node:fs/promises';
import { basename, dirname, join, resolve } from 'node:path';
import { promisify } from 'node:util';
import { mapConcurrent } from './concurrency.ts';
import { BootstrapError, systemErrorCode } from './errors.ts';
import { fileError } from './file-error.ts';
import { openFile } from './open-file.ts';

export interface AtomicFile {
  readonly path: string;
  readonly content: string | Buffer;
  /** Permission bits, e.g. 0o600; the umask does not apply. */
  readonly mode: number;
}

/** Maximum number of open files: well below the usual limit of 1024, but enough to keep the disk busy. */
const OPEN_AT_ONCE = 64;

/** The leading dot matters: in the manifests directory, the kubelet ignores only files whose names start with a dot. */
const temporaryName = /^\..+\.tmp-[0-9a-f]{12}$/;

/** Whether this is a temporary file of {@link writeFilesAtomic}, left by a killed run. */
export function isTemporaryName(name: string): boolean {
  return temporaryName.test(name);
}

const temporaryEnding = (): string => `.tmp-${randomBytes(6).toString('hex')}`;

/** A new path for a temporary file next to `path`. */
export const temporaryPath = (path: string, ending = temporaryEnding()): string =>
  join(dirname(path), `.${basename(path)}${ending}`);

const sync = promisify(fsync);

/**
 * Writes files so that each path always contains either the old or the complete new content.
 * First, all contents are flushed to disk, then the files are renamed in the given order, then their directories are synced. When the
 * promise resolves, everything survives a power failure. Directories must exist.
 *
 * @param durable false skips the flushing, for files that can be regenerated. A killed run still leaves no partial file.
 * A power failure can leave one, and the next run repairs it.
 * @param readBack for files that replace the only copy of something: compares each one with its content before any is renamed
 * @throws BootstrapError with the file; no file has been replaced then, unless a rename failed
 */
export async function writeFilesAtomic(
  files: readonly AtomicFile[],
  { durable = true, readBack = false } = {},
): Promise<void> {
  // the same ending for all files saves time with many files
  const ending = temporaryEnding();
  const pending = files.map((file) => ({ ...file, temporary: temporaryPath(file.path, ending) }));

  let renamed = 0;
  try {
    await mapConcurrent(pending, (file) => writeTemporary(file, durable), OPEN_AT_ONCE);
    for (const { path, temporary, content } of readBack ? pending : []) {
      const written = withFileError(path, () => readFileSync(temporary));
      if (!written.equals(Buffer.from(content))) throw notWrittenCorrectly(path);
    }
    for (const { path, temporary } of pending) {
      withFileError(path, () => renameSync(temporary, path));
      renamed++;
    }
  } finally {
    const notRenamed = pending.slice(renamed).map(({ temporary }) => temporary);
    for (const temporary of notRenamed.filter((path) => existsSync(path))) rmSync(temporary, { force: true });
  }

  if (durable) await syncDirectories(files.map((file) => dirname(file.path)));
}

/** A new file differs from what was written to it, and has not replaced anything. */
export function notWrittenCorrectly(path: string): BootstrapError {
  return new BootstrapError('failed', `${path}: was not written correctly, so the previous file is kept`, {
    hint: 'check the disk, and run the command again',
  });
}

export function writeFileAtomic(path: string, content: string | Buffer, mode: number): Promise<void> {
  return writeFilesAtomic([{ path, content, mode }]);
}

/**
 * Writes a file in several parts, which can be larger than memory. It gets its name when `write` has finished.
 * @param write receives a function that appends a part, and must await it
 * @param verify reads the complete temporary file, and throws to discard it
 */
export async function streamFileAtomic<T>(
  path: string,
  mode: number,
  write: (take: (piece: Buffer) => Promise<void>) => Promise<T>,
  verify?: (temporary: string, result: T) => Promise<void>,
): Promise<T> {
  const temporary = temporaryPath(path);
  const failed = (error: unknown) => fail(path, error);
  const handle = await open(temporary, 'wx', mode).catch(failed);

  const remove = () => rmSync(temporary, { force: true });
  // also remove the partial file if the process exits, because it can be large and contain secrets
  process.once('exit', remove);

  try {
    const result = await write((piece) => handle.appendFile(piece).catch(failed));
    await handle.chmod(mode).catch(failed);
    await handle.sync().catch(failed);
    await verify?.(temporary, result);
    withFileError(path, () => renameSync(temporary, path));
    await syncDirectories([dirname(path)]);
    return result;
  } finally {
    await handle.close();
    remove();
    process.removeListener('exit', remove);
  }
}

/**
 * Removes temporary files that killed runs of {@link writeFilesAtomic} left in `directory`. The caller must hold the lock that excludes
 * other writers, or set `idle`. Does nothing if the directory does not exist.
 * @param idle minimum time since the last write, in seconds
 */
export function removeStaleTemps(directory: string, idle = 0): void {
  let names: readonly string[];
  try {
    names = readdirSync(directory);
  } catch (error) {
    if (systemErrorCode(error) === 'ENOENT') return;
    throw fileError(directory, 'read', error);
  }

  for (const path of names.filter(isTemporaryName).map((name) => join(directory, name))) {
    const written = idle ? statSync(path, { throwIfNoEntry: false })?.mtimeMs : undefined;
    const isStale = !written || Date.now() - written > idle * 1000;
    if (isStale) rmSync(path, { force: true });
  }
}

/**
 * Creates a directory and its missing parents, all with exactly `mode`; existing ones are unchanged. New directories survive a power
 * failure once a file in them has been written atomically.
 *
 * @returns the created directories, outermost first
 * @throws BootstrapError with the directory
 */
export async function makeDirectory(path: string, mode: number): Promise<readonly string[]> {
  const directory = resolve(path);
  const made = withFileError(path, () => {
    const outermostCreated = mkdirSync(directory, { recursive: true, mode });
    if (outermostCreated === undefined) return [];

    const created: string[] = [];
    for (let next = directory; next.length >= outermostCreated.length; next = dirname(next)) {
      chmodSync(next, mode);
      created.unshift(next);
    }
    return created;
  });

  await syncDirectories(made.map((each) => dirname(each)));
  return made;
}

/** Removes files in this order and syncs their directories. Missing files are ignored. */
export async function removeFiles(paths: readonly string[]): Promise<void> {
  const found = paths.filter((path) => existsSync(path));
  for (const path of found) withFileError(path, () => rmSync(path));
  await syncDirectories(found.map((path) => dirname(path)));
}

/**
 * Opening and writing are synchronous on purpose: for small files this takes microseconds, while each call through the thread pool
 * takes longer. Only fsync uses the thread pool.
 */
async function writeTemporary(
  { path, temporary, content, mode }: AtomicFile & { readonly temporary: string },
  durable: boolean,
): Promise<void> {
  using file = withFileError(path, () => openFile(temporary, 'wx', mode));
  withFileError(path, () => {
    if ((fstatSync(file.descriptor).mode & 0o7777) !== mode) fchmodSync(file.descriptor, mode);
    writeFileSync(file.descriptor, content);
  });
  if (durable) await sync(file.descriptor).catch((error: unknown) => fail(path, error));
}

async function syncDirectories(directories: readonly string[]): Promise<void> {
  await mapConcurrent([...new Set(directories)], syncDirectory, OPEN_AT_ONCE);
}

async function syncDirectory(directory: string): Promise<void> {
  using file = withFileError(directory, () => openFile(directory, 'r'));
  try {
    await sync(file.descriptor);
  } catch (error) {
    // some network and FUSE file systems cannot sync directories; there is no alternative
    if (!['EINVAL', 'ENOTSUP', 'EPERM'].includes(systemErrorCode(error) ?? '')) fail(directory, error);
  }
}

function withFileError<T>(path: string, action: () => T): T {
  try {
    return action();
  } catch (error) {
    return fail(path, error);
  }
}

function fail(path: string, error: unknown): never {
  if (systemErrorCode(error) === undefined) throw error;
  throw fileError(path, 'written', error);
}
