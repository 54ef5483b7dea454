import { constants, fstatSync, readFileSync } from 'node:fs';
import { homedir } from 'node:os';
import { join } from 'node:path';
import { suggest } from '../../util/advice.ts';
import { BootstrapError, systemErrorCode, systemErrorReason } from '../../util/errors.ts';
import { type OpenFile, openFile } from '../../util/open-file.ts';
import { bytesInWords } from '../../util/text.ts';

/** Reads the user's input files, with a size limit and in the encodings that editors write. */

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
 * Decodes a text file from a user: UTF-8, or UTF-16 as PowerShell writes it. Removes byte-order marks, also those of
 * files that were joined, and converts all line endings to LF.
 * @throws BootstrapError `cluster-file` with the place of the first invalid byte
 */
export function textOf(bytes: Buffer, shown: string, limit = MAX_BYTES, lineEnd = /\r\n?/g): string {
  checkSize(bytes.length, shown, limit);

  let text: string;
  try {
    text = decodeText(bytes, true);
  } catch {
    const lines = (decodeText(bytes).split('\ufffd')[0] ?? '').split(/\r\n?|\n/);
    const place = `line ${lines.length}, column ${(lines.at(-1)?.length ?? 0) + 1}`;
    throw invalid(shown, `is not valid UTF-8 text: ${place}`, 'save the file as UTF-8');
  }

  if (text.includes('\0')) throw invalid(shown, 'is not a text file: it contains NUL bytes', 'save the file as UTF-8');
  return text.replace(lineEnd, '\n').replace(/^\ufeff/gm, '');
}

/**
 * Rejects a new cluster file that would be too large to read again.
 * @throws BootstrapError `cluster-file`
 */
export function checkNewClusterFile(text: string, shown: string): void {
  const bytes = Buffer.byteLength(text);
  if (bytes <= MAX_BYTES) return;
  const hint = `list fewer workers; any number of them can join with ${suggest('bootstrap user-data')} or ${suggest('bootstrap token create')}`;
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

const ENCODING_BY_MARK: Readonly<Record<string, string>> = { fffe: 'utf-16le', feff: 'utf-16be' };

/**
 * Turns the bytes of any input into text: UTF-8, unless a byte-order mark says otherwise.
 * @param fatal throws for invalid bytes. By default they become U+FFFD, for files of which only a part is used, such as
 *   PEM blocks
 */
export const decodeText = (bytes: Buffer, fatal = false): string =>
  new TextDecoder(ENCODING_BY_MARK[bytes.toString('hex', 0, 2)], { fatal }).decode(bytes);

/** Reads a file of at most `limit` bytes. Throws the same errors as `readTextFile`. */
export function readBytes(path: string, shown: string, limit: number): Buffer {
  using file = openInput(path, shown);
  const stat = fstatSync(file.descriptor);
  if (!stat.isFile())
    throw invalid(shown, `is ${stat.isDirectory() ? 'a directory' : 'a device or a pipe'}, not a file`);

  checkSize(stat.size, shown, limit);
  const bytes = readFileSync(file.descriptor);
  checkSize(bytes.length, shown, limit);
  return bytes;
}

function openInput(path: string, shown: string): OpenFile {
  try {
    // non-blocking, because opening a named pipe would wait for a writer
    return openFile(path, constants.O_RDONLY | constants.O_NONBLOCK);
  } catch (error) {
    const problem = `cannot be read: ${systemErrorReason(error)}`;
    if (systemErrorCode(error) !== 'ENOENT') throw invalid(shown, problem);
    throw new BootstrapError('usage', `${shown}: ${problem}`, { missingFile: shown });
  }
}

/** Replaces a leading `~/` by the home directory, as a shell does. */
export const expandHome = (path: string): string => (path.startsWith('~/') ? join(homedir(), path.slice(2)) : path);
