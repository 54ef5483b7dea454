import { closeSync, constants, fstatSync, openSync, readFileSync } from 'node:fs';
import { homedir } from 'node:os';
import { join } from 'node:path';
import { BootstrapError, systemErrorCode, systemErrorReason } from '../../util/errors.ts';
import { bytesInWords } from '../../util/text.ts';

const MAX_BYTES = 1024 * 1024;

/**
 * Reads a text file of at most 1 MiB: see `textOf`.
 * @param shown the name to use in messages
 * @throws BootstrapError `cluster-file` if the file is invalid; `usage` if it does not exist
 */
export function readTextFile(path: string, shown: string): string {
  return textOf(readBytes(path, shown, MAX_BYTES), shown);
}

/**
 * Decodes a text file from a user: UTF-8, or UTF-16 as PowerShell writes it. Removes byte-order marks, also those of files that were
 * joined, and converts all line endings to LF.
 * @throws BootstrapError `cluster-file` with the likely encoding for any other text
 */
export function textOf(bytes: Buffer, shown: string, limit = MAX_BYTES): string {
  checkSize(bytes.length, shown, limit);

  const encoding = encodingOf(bytes);
  let text: string;
  try {
    text = new TextDecoder(encoding, { fatal: true }).decode(bytes);
  } catch {
    // the decoder replaces invalid bytes by U+FFFD
    const lines = (lenientText(bytes).split('\ufffd')[0] ?? '').split(/\r\n?|\n/);
    const place = `line ${lines.length}, column ${(lines.at(-1)?.length ?? 0) + 1}`;
    throw invalid(shown, `is not valid ${encoding.toUpperCase()} text: ${place}`, 'save the file as UTF-8');
  }

  if (text.includes('\0')) throw invalid(shown, 'is not a text file: it contains NUL bytes', 'save the file as UTF-8');
  return text.replace(/\r\n?/g, '\n').replace(/^\ufeff/gm, '');
}

/**
 * Rejects a new cluster file that would be too large to read again.
 * @throws BootstrapError `cluster-file`
 */
export function checkNewClusterFile(text: string, shown: string): void {
  const bytes = Buffer.byteLength(text);
  if (bytes <= MAX_BYTES) return;
  const hint = 'list fewer workers; any number of them can join with `bootstrap user-data` or `bootstrap token create`';
  throw invalid(shown, `would have ${bytes} bytes, more than the limit of ${bytesInWords(MAX_BYTES)}`, hint);
}

export function checkSize(bytes: number, shown: string, limit: number): void {
  if (bytes <= limit) return;

  const size = bytesInWords(bytes);
  const shownLimit = bytesInWords(limit);
  throw invalid(shown, `is ${size === shownLimit ? `${bytes} bytes` : size}, larger than ${shownLimit}`);
}

function invalid(shown: string, problem: string, hint?: string): BootstrapError {
  return new BootstrapError('cluster-file', `${shown}: ${problem}`, hint === undefined ? {} : { hint });
}

/** Without a byte-order mark, UTF-16 is recognized by the zero bytes of its ASCII characters. */
function encodingOf(bytes: Buffer): 'utf-8' | 'utf-16le' | 'utf-16be' {
  const start = bytes.subarray(0, 4).toString('latin1');
  if (/^(?:\xff\xfe|[^\0]\0[^\0]\0)/.test(start)) return 'utf-16le';
  return /^(?:\xfe\xff|\0[^\0]\0[^\0])/.test(start) ? 'utf-16be' : 'utf-8';
}

/**
 * Converts UTF-16 to UTF-8, and returns UTF-8 unchanged.
 * @throws BootstrapError like `textOf`
 */
export function asUtf8(bytes: Buffer, shown: string): Buffer {
  const text = textOf(bytes, shown);
  return encodingOf(bytes) === 'utf-8' ? bytes : Buffer.from(text);
}

/** Decodes a file of which only a part must be valid, such as the PEM blocks between other text. */
export function lenientText(bytes: Buffer): string {
  return new TextDecoder(encodingOf(bytes)).decode(bytes);
}

/** Reads a file of at most `limit` bytes. Throws the same errors as `readTextFile`. */
export function readBytes(path: string, shown: string, limit: number): Buffer {
  let handle: number;
  try {
    // non-blocking, because opening a named pipe would wait for a writer
    handle = openSync(path, constants.O_RDONLY | constants.O_NONBLOCK);
  } catch (error) {
    const problem = `cannot be read: ${systemErrorReason(error)}`;
    if (systemErrorCode(error) !== 'ENOENT') throw invalid(shown, problem);
    throw new BootstrapError('usage', `${shown}: ${problem}`, { missingFile: shown });
  }

  try {
    const stat = fstatSync(handle);
    if (!stat.isFile())
      throw invalid(shown, `is ${stat.isDirectory() ? 'a directory' : 'a device or a pipe'}, not a file`);

    checkSize(stat.size, shown, limit);
    const bytes = readFileSync(handle);
    checkSize(bytes.length, shown, limit);
    return bytes;
  } finally {
    closeSync(handle);
  }
}

/** Replaces a leading `~/` by the home directory, as a shell does. */
export const expandHome = (path: string): string => (path.startsWith('~/') ? join(homedir(), path.slice(2)) : path);
