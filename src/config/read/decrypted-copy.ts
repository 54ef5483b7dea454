import { lstatSync, readFileSync } from 'node:fs';
import { basename, dirname, join } from 'node:path';
import { suggest } from '../../util/advice.ts';
import { BootstrapError, type Diagnostic, warningAt } from '../../util/errors.ts';
import { shellQuoted } from '../../util/posix-quote.ts';
import { sha256 } from '../../util/sha256.ts';

/**
 * Decides between an encrypted file of the user (`FILE.age`) and the decrypted copy next to it (`FILE`), which the user may edit.
 * `pki decrypt FILE` writes a record with the digests of both, which later shows which one has changed. Every `path` in this file
 * is the absolute path of the copy.
 */

/**
 * - `current`: the encrypted file has nothing that the copy lacks. Only this copy is used.
 * - `outdated`: only the encrypted file has changed, as by a colleague's commit.
 * - `conflict`: both have changed.
 * - `unrelated`: they differ, and `pki decrypt` has not written the copy.
 */
export type CopyState = 'current' | 'outdated' | 'conflict' | 'unrelated';

export const recordOfCopy = (path: string): string => join(dirname(path), `.${basename(path)}.decrypted`);

export const isRecordOfCopy = (path: string): boolean => /^\..+\.decrypted$/.test(basename(path));

/**
 * The record: the digest of the decrypted content, and that of the encrypted file. Commands that cannot decrypt compare the
 * second one. The others compare the first, which stays the same when `pki rekey` encrypts the file again.
 */
export const recordText = (path: string, decrypted: Buffer): string =>
  `${sha256(decrypted)} ${sha256(readFileSync(`${path}.age`))}\n`;

/** Undefined for anything but a regular file: a symbolic link could lead to a file that the cluster file may not read. */
const readRegular = (path: string) =>
  lstatSync(path, { throwIfNoEntry: false })?.isFile() ? readFileSync(path) : undefined;

/**
 * @param decrypted the content of the encrypted file, if it is known
 * @returns undefined if there is no copy, or nothing to compare it with
 */
export function stateOfCopy(path: string, decrypted: Buffer | undefined): CopyState | undefined {
  const copy = readRegular(path);
  if (!copy) return undefined;
  if (decrypted?.equals(copy)) return 'current';

  const [plain, ciphertext] = readRegular(recordOfCopy(path))?.toString().trim().split(' ') ?? [];
  if (!decrypted) return ciphertext === sha256(readFileSync(`${path}.age`)) ? 'current' : undefined;
  if (!plain) return 'unrelated';
  if (plain === sha256(decrypted)) return 'current';
  return plain === sha256(copy) ? 'outdated' : 'conflict';
}

type Show = (path: string) => string;

/** The error for a copy if the user must choose between the two files; otherwise undefined. */
export function copyError(path: string, state: CopyState | undefined, show: Show): BootstrapError | undefined {
  if (state !== 'conflict' && state !== 'unrelated') return undefined;

  const [copy, encrypted] = [show(path), `${show(path)}.age`];
  const message =
    state === 'conflict'
      ? `both ${copy} and ${encrypted} have changed since the copy was decrypted`
      : `${copy} differs from ${encrypted}, and it is unknown which of them is newer`;
  return new BootstrapError('refused', message, { hint: howToChoose(path, state, show) });
}

export function howToChoose(path: string, state: CopyState, show: Show): string {
  const copy = shellQuoted(show(path));
  const forget = state === 'unrelated' ? '' : `\`rm ${shellQuoted(show(recordOfCopy(path)))}\` and `;
  return [
    `to keep the encrypted content, run \`rm ${copy}\``,
    `to replace it by the copy, run ${forget}${suggest(`bootstrap pki encrypt ${copy}`)}`,
  ].join('\n  ');
}

/** Warns that a current copy is used, or that an outdated one is ignored. */
export function copyWarnings(path: string, state: CopyState | undefined, show: Show, at?: Diagnostic['at']) {
  const copy = show(path);
  if (state === 'outdated')
    return [warningAt(at, `${copy} is not used, because ${copy}.age has changed`, 'delete it; it has no edits')];

  const hint = `run ${suggest(`bootstrap pki encrypt ${shellQuoted(copy)}`)}, or delete it`;
  return state === 'current' ? [warningAt(at, `the decrypted copy ${copy} is used instead of ${copy}.age`, hint)] : [];
}
