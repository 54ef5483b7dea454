import { constants, fstatSync, readdirSync, readFileSync, renameSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { isSea } from 'node:sea';
import { cachedDataVersionTag } from 'node:v8';
import { readAsset } from '../../util/assets.ts';
import { openFile } from '../../util/open-file.ts';
import { sha256 } from '../../util/sha256.ts';
import { cacheFolderPath, isPrivate, privateFolder } from './cache-folder.ts';

/**
 * Files with V8's compiled code of the program. A user's cache is written at run time. The build writes one to `dist/`, for the first
 * run of a checkout or an executable. A cache only saves time, so no problem with it is an error.
 */

export interface CodeCache {
  /** The commands and functions of the library whose code it contains. */
  readonly tasks: readonly string[];
  /**
   * The compiled code of each file, by the SHA-256 of its source. V8 compares only lengths, and would run another build's code.
   */
  readonly code: ReadonlyMap<string, Buffer>;
}

interface Header {
  readonly tasks: readonly string[];
  readonly lengths: Readonly<Record<string, number>>;
}

/** How many caches are kept: enough for several installations and versions of Node.js side by side. Each has about 5 MB. */
const KEPT_FILES = 4;

/**
 * The files that may be deleted: caches, and the temporary files of killed runs. The folder may also contain files of the user.
 */
const OWN_FILE = /^code-[\da-f]{32}\.cache(?:\.\d+)?$/;

/** A cache begins with the SHA-256 of its remaining bytes, in hex. V8 does not check its data, and crashes if it is damaged. */
const CHECKSUM_LENGTH = 64;

/**
 * The name of the cache for this Node.js binary and its options. V8 can accept the code of another build of its version, and crash.
 * @param digest of `main.cjs`
 */
export function cacheName(digest: string): string {
  // an update can have deleted the running binary
  const { ino, size, mtimeMs, ctimeMs } = unlessFailing(() => statSync(process.execPath)) ?? {};
  const node = [process.version, process.arch, cachedDataVersionTag(), ino, size, mtimeMs, ctimeMs];
  return `code-${sha256(JSON.stringify([digest, node])).slice(0, 32)}.cache`;
}

/** The name of the cache inside a single executable. It can be fixed, because the program and Node.js cannot change there. */
export const EMBEDDED_CACHE = 'main.cache';

/** The user's cache, or else the one from the build. */
export function readCache(dist: string, name: string): CodeCache | undefined {
  const built = join(dist, isSea() ? EMBEDDED_CACHE : name);
  return unlessFailing(() => readUserCache(name)) ?? unlessFailing(() => decodeCache(readAsset(built)));
}

function readUserCache(name: string): CodeCache | undefined {
  const folder = cacheFolderPath(process.env);
  if (folder === undefined) return undefined;

  const { O_RDONLY, O_NOFOLLOW, O_NONBLOCK } = constants;
  using file = openFile(join(privateFolder(folder), name), O_RDONLY | O_NOFOLLOW | O_NONBLOCK);
  return isPrivate(fstatSync(file.descriptor)) ? decodeCache(readFileSync(file.descriptor)) : undefined;
}

/**
 * Replaces the user's cache, and deletes the oldest ones. It needs no sync, because a damaged file fails its checksum.
 * @param create only called if the file can be written, because it takes a while
 */
export function writeUserCache(name: string, create: () => CodeCache): void {
  const path = cacheFolderPath(process.env);
  if (path === undefined) return;

  unlessFailing(() => {
    const folder = privateFolder(path, 2);
    const temporary = join(folder, `${name}.${Math.floor(Math.random() * 2 ** 48)}`);
    using file = openFile(temporary, 'wx', 0o600);
    using _cleanup = { [Symbol.dispose]: () => rmSync(temporary, { force: true }) };
    writeFileSync(file.descriptor, encodeCache(create()));
    renameSync(temporary, join(folder, name));
    deleteOldest(folder);
  });
}

function deleteOldest(folder: string): void {
  const paths = readdirSync(folder).flatMap((name) => (OWN_FILE.test(name) ? join(folder, name) : []));
  const files = paths.map((path) => ({ path, time: statSync(path, { throwIfNoEntry: false })?.mtimeMs ?? 0 }));
  for (const { path } of files.sort((a, b) => b.time - a.time).slice(KEPT_FILES)) rmSync(path, { force: true });
}

/** The checksum, a line of JSON, and the code of each file. */
export function encodeCache({ tasks, code }: CodeCache): Buffer {
  const lengths = Object.fromEntries(code.entries().map(([digest, { length }]) => [digest, length]));
  const body = Buffer.concat([Buffer.from(`${JSON.stringify({ tasks, lengths })}\n`), ...code.values()]);
  return Buffer.concat([Buffer.from(sha256(body)), body]);
}

function decodeCache(file: Buffer): CodeCache | undefined {
  const body = file.subarray(CHECKSUM_LENGTH);
  if (file.toString('latin1', 0, CHECKSUM_LENGTH) !== sha256(body)) return undefined;

  let offset = body.indexOf('\n') + 1;
  const { tasks, lengths }: Header = JSON.parse(body.toString('utf8', 0, offset));
  const code = new Map<string, Buffer>();
  for (const [digest, length] of Object.entries(lengths)) {
    code.set(digest, body.subarray(offset, offset + length));
    offset += length;
  }
  return { tasks, code };
}

function unlessFailing<T>(work: () => T): T | undefined {
  try {
    return work();
  } catch {
    return undefined;
  }
}
