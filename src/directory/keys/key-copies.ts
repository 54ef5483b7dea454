import { createPublicKey } from 'node:crypto';
import { existsSync, readdirSync } from 'node:fs';
import { join, relative, resolve } from 'node:path';
import { GENERATED_DIRS } from '../../config/read/allowed-paths.ts';
import { AUTHORITY_PATHS } from '../../pki/inventory.ts';
import { openPlainStore, readRawFile } from '../../pki/store.ts';
import { makeDirectory, writeFileAtomic } from '../../util/atomic-file.ts';
import { parseJson } from '../../util/json.ts';
import { holdsKey } from '../../util/secret.ts';
import { ignoreWholeFolder } from '../git/gitignore.ts';
import { USER_DATA } from '../own-files.ts';

/** Finds copies of the cluster's keys outside of `pki/`, so that the end of a rotation can report those that still have the old keys. */

/** Limits the search, because the cluster directory may be the user's home. It is deep enough for `secrets/company/etcd/ca.key`. */
const MAX_DEPTH = 3;

/** Unencrypted copies of the CA keys and the service-account key among the user's own files in the cluster directory. */
export function findKeyCopies(dir: string): readonly string[] {
  const store = openPlainStore(dir);
  const publicFiles = [...Object.values(AUTHORITY_PATHS).map((path) => `${path}.crt`), 'sa.pub'];

  const isCopy = (file: string) => {
    try {
      const text = readRawFile(file)?.text ?? '';
      const clusterPems = publicFiles.flatMap((path) => store.read(path)?.text ?? []);
      return holdsKey(text) && clusterPems.map(publicKeyOf).includes(publicKeyOf(text));
    } catch {
      // unreadable, or protected by a passphrase
      return false;
    }
  };

  return keyFilesIn(dir, 0).filter(isCopy);
}

const publicKeyOf = (pem: string) => createPublicKey(pem).export({ type: 'spki', format: 'pem' });

function keyFilesIn(folder: string, depth: number): readonly string[] {
  return entriesOf(folder).flatMap((entry) => {
    const path = join(folder, entry.name);
    if (entry.isFile()) return /\.(key|pem)$/.test(entry.name) ? path : [];

    const isSkipped = entry.name === '.git' || (depth === 0 && GENERATED_DIRS.includes(entry.name));
    if (!entry.isDirectory() || isSkipped || depth >= MAX_DEPTH) return [];
    return keyFilesIn(path, depth + 1);
  });
}

function entriesOf(folder: string) {
  try {
    return readdirSync(folder, { withFileTypes: true });
  } catch {
    return [];
  }
}

/** The directories of `render --out`, relative to the cluster directory. It is next to the record of user-data, which git ignores. */
const RECORD = join(USER_DATA, '.rendered-copies.json');

/** The directories of `render --out` that still exist, as absolute paths. */
export function listRenderedCopies(dir: string): readonly string[] {
  const record = parseJson(readRawFile(join(dir, RECORD))?.text ?? '');
  const paths = Array.isArray(record) ? record.filter((each) => typeof each === 'string') : [];
  return paths.map((path) => resolve(dir, path)).filter((path) => existsSync(path));
}

/** Records a directory of `render --out`, so that the end of a rotation finds the old keys in it. */
export async function recordRenderedCopy(dir: string, folder: string): Promise<void> {
  const known = listRenderedCopies(dir);
  if (known.includes(folder)) return;

  if (!existsSync(join(dir, USER_DATA))) {
    await makeDirectory(join(dir, USER_DATA), 0o700);
    await ignoreWholeFolder(join(dir, USER_DATA));
  }
  const record = [...known, folder].map((path) => relative(dir, path));
  await writeFileAtomic(join(dir, RECORD), `${JSON.stringify(record)}\n`, 0o600);
}
