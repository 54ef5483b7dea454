import { isDeepStrictEqual } from 'node:util';
import { BootstrapError } from '../../util/errors.ts';
import { isMap, listAt, parseJson } from '../../util/json.ts';
import type { PkiStore } from '../store.ts';

/** Relative to `pki/`, which every copy of the cluster directory has, unlike `user-data/`. */
const MERGED_FILES = 'merged-files.json';

/** For each node and pool, the names of the files that its user-data has merged, without their folders. */
export type MergedFiles = ReadonlyMap<string, readonly string[]>;

/** @throws BootstrapError if the file is damaged */
export function readMergedFiles(store: PkiStore): MergedFiles {
  const data = parseJson(store.read(MERGED_FILES)?.text ?? '{}');
  if (isMap(data)) return new Map(Object.keys(data).map((node) => [node, listAt(data, node).map(String)]));

  throw new BootstrapError('failed', `${store.shown(MERGED_FILES)} is damaged`, {
    hint: 'restore it with git, or delete it. It only lists the files that earlier user-data has merged',
  });
}

export async function writeMergedFiles(store: PkiStore, all: MergedFiles): Promise<void> {
  const merged = new Map([...all].filter(([, names]) => names.length));
  if (isDeepStrictEqual(merged, readMergedFiles(store))) return;

  if (!merged.size) await store.remove([MERGED_FILES]);
  else await store.write([{ path: MERGED_FILES, content: `${JSON.stringify(Object.fromEntries(merged), null, 2)}\n` }]);
}
