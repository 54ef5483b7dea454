/**
 * Keeps the snapshots in a cluster directory in step with its keys, when those are encrypted with age, decrypted, or
 * get new recipients.
 */

import { createHash } from 'node:crypto';
import { existsSync } from 'node:fs';
import { join } from 'node:path';
import { ignoreWholeFolder } from '../../directory/git/gitignore.ts';
import { SNAPSHOT_FOLDERS, snapshotsIn } from '../../directory/snapshot-files.ts';
import type { Workspace } from '../../directory/workspace.ts';
import { PIECE_SECONDS } from '../../health/etcd/data/members.ts';
import { encrypting, isAgeFile, readDecrypted, type Take } from '../../pki/age/stream.ts';
import { AGE_SUFFIX } from '../../pki/store.ts';
import { notWrittenCorrectly, removeFiles, removeStaleTemps, streamFileAtomic } from '../../util/atomic-file.ts';
import { BootstrapError, type Diagnostic, errorAt } from '../../util/errors.ts';
import { convertFileError } from '../../util/file-error.ts';
import { bytesInWords } from '../../util/text.ts';

/** The result of encrypting or decrypting the snapshots in a cluster directory. */
export interface ConvertedSnapshots {
  /** Absolute paths of the written snapshots. */
  readonly written: readonly string[];
  /** Snapshots that were not changed, with the reason. */
  readonly failed: readonly Diagnostic[];
}

/**
 * Encrypts or decrypts the etcd snapshots in a cluster directory, like its keys. A snapshot is replaced only after the new file
 * was verified. An unreadable one does not stop the others.
 * @param recipients undefined: store them unencrypted
 * @param only `others` skips the snapshots that are already encrypted or unencrypted as desired; `all` rewrites those too
 */
export async function convertSnapshots(
  { dir, show, ageIdentities }: Workspace,
  recipients: readonly string[] | undefined,
  { only, tell }: { readonly only: 'others' | 'all'; readonly tell: (what: string) => void },
): Promise<ConvertedSnapshots> {
  // A recent temporary file may belong to a snapshot that another command is taking, without a lock. Such a command gives up
  // after `PIECE_SECONDS` without data, so much older files are safe to delete.
  for (const folder of SNAPSHOT_FOLDERS) removeStaleTemps(join(dir, folder), 4 * PIECE_SECONDS);
  const files = snapshotsIn(dir);
  // a folder that the user has created is not excluded from git yet
  if (files.length) await ignoreWholeFolder(join(dir, SNAPSHOT_FOLDERS[0]));

  const reader = { show, tell, ageIdentities };
  const written: string[] = [];
  const convert = async (file: string): Promise<void> => {
    const target = file.replace(/\.age$/, '') + (recipients ? AGE_SUFFIX : '');
    const isRenamed = target !== file;
    const isSkipped = only === 'others' && !isRenamed && isAgeFile(file) === Boolean(recipients);
    if (isSkipped) return;

    if (isRenamed && existsSync(target)) {
      await rejectDifferent(reader, file, target);
    } else {
      await writeAndVerify(reader, file, target, recipients);
      written.push(target);
    }
    if (isRenamed) await removeFiles([file]);
  };

  const failed: Diagnostic[] = [];
  for (const file of files) {
    try {
      await convert(file);
    } catch (cause) {
      const error = convertFileError(cause);
      if (!(error instanceof BootstrapError)) throw error;
      failed.push(errorAt(undefined, error.message, error.hint));
    }
  }
  return { written, failed };
}

interface Reader extends Pick<Workspace, 'show' | 'ageIdentities'> {
  /** Reports progress. */
  readonly tell: (what: string) => void;
}

async function writeAndVerify(
  reader: Reader,
  file: string,
  target: string,
  recipients: readonly string[] | undefined,
): Promise<void> {
  const shown = reader.show(target);
  const verify = async (temporary: string, digest: string) => {
    const written = await digestOf({ ...reader, show: () => shown }, temporary).catch((error: unknown) => {
      // a damaged file cannot be decrypted
      if (!(error instanceof BootstrapError)) throw error;
    });
    if (written !== digest) throw notWrittenCorrectly(shown);
  };

  const copy = (write: Take) => encrypting(write, recipients, (take) => digestOf(reader, file, take));
  await streamFileAtomic(target, 0o600, copy, verify);
}

/** An interrupted run may have left both files, which are then identical. If they differ, one of them may be damaged. */
async function rejectDifferent(reader: Reader, file: string, target: string): Promise<void> {
  if ((await digestOf(reader, file)) === (await digestOf(reader, target))) return;

  const { show } = reader;
  throw new BootstrapError('refused', `${show(file)} and ${show(target)} are two different snapshots`, {
    hint: 'remove the damaged one: it may be incomplete',
  });
}

/** The SHA-256 of the decrypted content, which is also passed to `take`. */
async function digestOf({ show, tell, ageIdentities }: Reader, file: string, take?: Take): Promise<string> {
  const hash = createHash('sha256');
  let bytes = 0;
  for await (const piece of readDecrypted(file, ageIdentities)) {
    hash.update(piece);
    bytes += piece.length;
    tell(`${show(file)}: ${bytesInWords(bytes)}`);
    await take?.(piece);
  }
  return hash.digest('hex');
}
