import { existsSync } from 'node:fs';
import { dirname, join, resolve } from 'node:path';
import type { Cluster } from '../../config/cluster.ts';
import { whyNotRead } from '../../config/read/allowed-paths.ts';
import { readBytes } from '../../config/read/read-file.ts';
import { type Tree, toJson } from '../../config/tree.ts';
import { AGE_SUFFIX } from '../../pki/store.ts';
import { unlessInvalid } from '../../util/errors.ts';
import { withLf } from '../../util/line-ends.ts';
import { sha256 } from '../../util/sha256.ts';
import { filesIn, referencesIn } from '../own-files.ts';
import type { Workspace } from '../workspace.ts';
import { mayRead, templateFolders } from './template-files.ts';

/**
 * The input is everything that the user has written for a cluster. `nodes/` records its digest, so that later commands can tell whether
 * it was edited since.
 */

const MAX_BYTES = 1024 * 1024;
/** Leaves out hidden files, such as those of editors. */
const NOT_HIDDEN = /(?:^|\/)[^./][^/]*$/;

/**
 * A hash of everything that the user has written for `nodes/`: the cluster file, its overrides, profiles and templates, and the files
 * that they refer to. It depends neither on the version of bootstrap, nor on the place or the line ends of the checkout.
 */
export function inputDigest(workspace: Workspace, document: Tree, cluster: Cluster): string {
  const hashOf = (path: string) => unlessInvalid(() => sha256(withLf(readBytes(path, path, MAX_BYTES))));
  const parts: unknown[] = [toJson(document), cluster.layers.map(({ name }) => name)];
  const profiles = ownProfiles(workspace, cluster);
  for (const { name, path } of profiles) parts.push(name, hashOf(path));

  // for profiles that are chosen by name, `otherInputs` finds these two files, because it lists their entire folders
  for (const { schema, template } of profiles.filter(({ isByPath }) => isByPath))
    parts.push(schema?.text, template?.text);

  for (const { name, path, isAllowed } of otherInputs(workspace, cluster))
    parts.push(name, isAllowed ? hashOf(path) : undefined);
  return sha256(JSON.stringify(parts));
}

/** The paths of the existing files that `inputDigest` covers. */
export function inputPaths(workspace: Workspace, cluster: Cluster): readonly string[] {
  const others = [...otherInputs(workspace, cluster)].filter(({ isAllowed }) => isAllowed);
  const paths = [...ownProfiles(workspace, cluster), ...others].map(({ path }) => path);
  return [workspace.clusterFile, ...paths].filter((path) => existsSync(path));
}

/** Where a file of the user would replace a profile of this cluster, or add a template. These paths need not exist. */
export function optionalInputPaths(workspace: Workspace, cluster: Cluster): readonly string[] {
  const named = cluster.layers.filter(({ isByPath }) => !isByPath);
  // the last folder has the built-in profiles
  const profiles = workspace.profileFolders
    .slice(0, -1)
    .flatMap(({ path }) => named.map(({ name }) => join(path, `${name}.yaml`)));
  const templates = templateFolders(workspace, ownProfiles(workspace, cluster)).map(({ dir, path }) => join(dir, path));
  return [...profiles, ...templates];
}

/** The cluster's profiles that the user has written, as opposed to the built-in ones. */
const ownProfiles = ({ packageDir }: Workspace, { layers }: Cluster) =>
  layers.filter(({ folder }) => folder.path !== join(packageDir, 'profiles'));

/** The user's templates, and the files that the settings refer to. */
function* otherInputs(workspace: Workspace, cluster: Cluster) {
  for (const folder of templateFolders(workspace, ownProfiles(workspace, cluster))) {
    const { dir, path, source, isConfined } = folder;
    const listed = source === 'profile' && !isConfined ? dirname(path) : path;
    const files = unlessInvalid(() => filesIn({ ...workspace, dir }, listed, NOT_HIDDEN)) ?? [];
    for (const file of files) yield { ...file, isAllowed: mayRead(workspace, folder, file.path) };
  }

  // Helm charts and their values have no effect on nodes/
  const base = dirname(workspace.clusterFile);
  for (const [field, name] of referencesIn(cluster.spec)) {
    if (field === 'chart' || field === 'valuesFiles') continue;
    const path = resolve(base, name);
    const isAllowed = (file: string) => workspace.trusted || whyNotRead(file, workspace.dir, base) === undefined;
    yield { name, path, isAllowed: isAllowed(path) };
    if (existsSync(path + AGE_SUFFIX)) yield { name, path: path + AGE_SUFFIX, isAllowed: isAllowed(path + AGE_SUFFIX) };
  }
}
