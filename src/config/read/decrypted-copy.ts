import { lstatSync, readFileSync } from 'node:fs';
import { basename, dirname, join } from 'node:path';
import { suggest } from '../../util/advice.ts';
import { BootstrapError, type Diagnostic, warningAt } from '../../util/errors.ts';
import { shellQuoted } from '../../util/posix-quote.ts';
import { sha256 } from '../../util/sha256.ts';

/**
 * Decides between an encrypted file of the user and the decrypted copy next to it. `pki decrypt FILE` records what both contained, so
 * their contents show which one has changed since. All paths are absolute, and those of the copy.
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

/** The digest of the ciphertext serves commands that decrypt nothing. `pki rekey` changes only that one. */
export const recordText = (path: string, decrypted: Buffer): string =>
  `${sha256(decrypted)} ${sha256(readFileSync(`${path}.age`))}\n`;

/** A link must not lead to a file that the cluster file may not read. */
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

/** Undefined if it is clear which of the two files counts. */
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

/** Reminds the user of a copy that does not stop the command. */
export function copyWarnings(path: string, state: CopyState | undefined, show: Show, at?: Diagnostic['at']) {
  const copy = show(path);
  if (state === 'outdated')
    return [warningAt(at, `${copy} is not used, because ${copy}.age has changed`, 'delete it; it has no edits')];

  const hint = `run ${suggest(`bootstrap pki encrypt ${shellQuoted(copy)}`)}, or delete it`;
  return state === 'current' ? [warningAt(at, `the decrypted copy ${copy} is used instead of ${copy}.age`, hint)] : [];
}
