import { dirname, join, resolve } from 'node:path';
import type { Cluster } from '../config/cluster.ts';
import { whyNotRead } from '../config/read/allowed-paths.ts';
import { readBytes } from '../config/read/read-file.ts';
import { type Tree, toJson } from '../config/tree.ts';
import { BootstrapError } from '../util/errors.ts';
import { sha256 } from '../util/sha256.ts';
import type { Workspace } from './load-cluster.ts';
import { filesIn, referencesIn } from './own-files.ts';
import { mayRead, templateFolders } from './template-files.ts';

const MAX_BYTES = 1024 * 1024;
/** Leaves out hidden files, such as those of editors. */
const NOT_HIDDEN = /(?:^|\/)[^./][^/]*$/;

/**
 * A hash of everything that the user has written for `nodes/`: the cluster file, its overrides, profiles and templates, and the files
 * that they refer to. It depends neither on the version of bootstrap, nor on the place of the directory.
 */
export function inputDigest(space: Workspace, document: Tree, cluster: Cluster): string {
  const base = dirname(space.clusterFile);
  const parts: unknown[] = [toJson(document), cluster.layers.map(({ name }) => name)];
  const add = (name: string, path: string, isAllowed: boolean) =>
    parts.push(name, isAllowed ? hashOf(path) : undefined);

  const builtin = join(space.packageDir, 'profiles');
  const profiles = cluster.layers.filter(({ folder }) => folder.path !== builtin);
  for (const { name, path } of profiles) add(name, path, true);

  // those of other profiles are listed with their folders
  for (const { schema, template } of profiles.filter(({ isByPath }) => isByPath))
    parts.push(schema?.text, template?.text);

  for (const folder of templateFolders(space, profiles)) {
    const { dir, path, source, isConfined } = folder;
    const listed = source === 'profile' && !isConfined ? dirname(path) : path;
    const files = unlessUnreadable(() => filesIn({ ...space, dir }, listed, NOT_HIDDEN)) ?? [];
    for (const file of files) add(file.name, file.path, mayRead(space, folder, file.path));
  }

  // Helm charts and their values have no effect on nodes/
  for (const [field, name] of referencesIn(cluster.spec)) {
    if (field === 'chart' || field === 'valuesFiles') continue;
    const path = resolve(base, name);
    add(name, path, space.trusted || whyNotRead(path, space.dir, base) === undefined);
  }

  return sha256(JSON.stringify(parts));
}

function hashOf(path: string): string | undefined {
  return unlessUnreadable(() => sha256(readBytes(path, path, MAX_BYTES)));
}

/** Undefined if reading fails. The error is dropped, because loading the cluster reports every needed file that is unreadable. */
function unlessUnreadable<T>(read: () => T): T | undefined {
  try {
    return read();
  } catch (error) {
    if (error instanceof BootstrapError) return undefined;
    throw error;
  }
}
