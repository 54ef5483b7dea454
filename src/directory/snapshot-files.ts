import { existsSync, readdirSync } from 'node:fs';
import { join } from 'node:path';
import { isAgeFile } from '../pki/age/stream.ts';

/** Where the cluster directory stores etcd snapshots. src/workflows/backup creates them. */

/** Relative to the cluster directory. */
export const FOLDER = 'snapshots';

/** For snapshots that are taken automatically before a change. */
export const AUTOMATIC = join(FOLDER, 'automatic');

/** A snapshot may be encrypted. */
export const ENDING = /\.db(\.age)?$/;

export const SNAPSHOT_FOLDERS = [FOLDER, AUTOMATIC] as const;

/** Absolute paths of the snapshots in a cluster directory. With a different `ending`, their metadata files. */
export const snapshotsIn = (dir: string, ending = ENDING): readonly string[] =>
  SNAPSHOT_FOLDERS.map((folder) => join(dir, folder))
    .filter((folder) => existsSync(folder))
    .flatMap((folder) => readdirSync(folder).map((name) => join(folder, name)))
    .filter((path) => ending.test(path));

/** Unencrypted snapshots, judged by their content, as far as this user can read them. */
export const plainSnapshots = (dir: string): readonly string[] =>
  snapshotsIn(dir).filter((file) => {
    try {
      return !isAgeFile(file);
    } catch {
      return false;
    }
  });
