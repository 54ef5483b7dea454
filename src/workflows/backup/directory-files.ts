/**
 * Selects the files that belong in a copy of the cluster directory: `ownFiles` for the Secret in the API, and `backupFiles` for
 * the archive in the bucket (directory.ts). "Own" files are those that the user has written, unlike the generated ones.
 *
 * `../common` is a folder next to the cluster directory with files that several clusters share.
 */

import { existsSync, readdirSync, readFileSync, realpathSync, statSync } from 'node:fs';
import { dirname, join, normalize, relative, resolve, sep } from 'node:path';
import type { Cluster } from '../../config/cluster.ts';
import { commonDir, GENERATED_DIRS, pathBelow } from '../../config/read/allowed-paths.ts';
import { isRecordOfCopy } from '../../config/read/decrypted-copy.ts';
import type { Tree } from '../../config/tree.ts';
import { ENCRYPTABLE_FIELDS, referencesIn } from '../../directory/own-files.ts';
import type { Workspace } from '../../directory/workspace.ts';
import { UNDELIVERED } from '../../pki/records/undelivered.ts';
import type { TarFile } from '../../util/tar.ts';
import { filesOfProfiles, withPathsInCopy } from './profile-files.ts';

export const CLUSTER_FILE = 'cluster.yaml';

/** In an archive, the place of `../common/files`. */
export const COMMON_FILES = '.common/files/';

const FOLDERS = ['profiles', 'templates', 'addons'];

/** Whether a relative path is one of the user's files in a cluster directory, other than the cluster file. */
export function isOwn(path: string): boolean {
  const isHiddenOrOutside = /^[./]/.test(normalize(path));
  const [topFolder = ''] = path.split(sep);
  return !isHiddenOrOutside && !GENERATED_DIRS.includes(topFolder) && path !== CLUSTER_FILE;
}

/** A file on this machine, and its name in a copy of the cluster directory. */
interface Entry {
  readonly name: string;
  readonly path: string;
}

/** The cluster file, then the files that it uses. Secrets of bootstrap and files outside of the directory are left out. */
export function ownFiles(workspace: Workspace, cluster: Cluster, maxBytes: number): readonly TarFile[] {
  // a chart with a .sha256 file was downloaded, and can be downloaded again
  const below = entriesBelow(workspace.dir, [...FOLDERS, 'charts']).filter(({ path }) => !existsSync(`${path}.sha256`));
  const entries = [...below, ...namedEntries(workspace, cluster), ...profileEntries(workspace, cluster)].filter(
    ({ name, path }) => isOwn(name) && isOwnIn(workspace.dir, path) && statSync(path).size < maxBytes,
  );
  return readWithClusterFile(workspace, entries);
}

/**
 * Everything in the cluster directory that cannot be generated again. The profiles, templates and addons of `../common` are
 * stored as if they were in the cluster directory.
 * @returns `missing`: the files that a recovery would need, but that cannot be part of it
 */
export function backupFiles(workspace: Workspace, cluster: Cluster, maxBytes: number) {
  const { dir, trusted, show } = workspace;
  const common = commonDir(dir);

  // a symbolic link, for example from a pull request, must not add an arbitrary file of this machine to the backup
  const isAllowed = ({ name, path }: Entry) => {
    // a link in `pki/` may lead elsewhere, but only if it is named like a key, certificate or login
    if (name.startsWith(`pki${sep}`))
      return pathBelow(join(dir, 'pki'), path) !== undefined || /\.(?:key|crt|pub|age|login|token)$/.test(name);
    const isInside = isOwnIn(dir, path) || (common !== undefined && pathBelow(common, path) !== undefined);
    return (isOwn(name) || name.startsWith(COMMON_FILES)) && (trusted || isInside);
  };

  // if the cluster has its own profile with the name of a common one, the templates of the common one must not be merged into it
  const isOfShadowedProfile = ({ name }: Entry) => {
    const [folder, profile, below] = name.split(sep);
    if (folder !== 'profiles' || !below) return false;
    const isUsed = cluster.layers.some((each) => each.name === profile && dirname(each.folder.path) === common);
    return !isUsed && existsSync(join(dir, folder, `${profile}.yaml`));
  };

  const ofProfiles = profileEntries(workspace, cluster);
  const all = [
    ...(common ? entriesBelow(common, FOLDERS).filter((entry) => !isOfShadowedProfile(entry)) : []),
    // the record of undelivered certificates changes after the upload of a renewal, and a recovery installs all certificates
    ...entriesBelow(dir, [...FOLDERS, 'charts', 'pki']).filter(({ name }) => name !== join('pki', UNDELIVERED)),
    ...namedEntries(workspace, cluster),
    ...ofProfiles,
  ];

  // `filesOfProfiles` lists only files that the cluster file may read
  const mayKeep = (entry: Entry) => (ofProfiles.includes(entry) ? isOwn(entry.name) : isAllowed(entry));
  const kept = new Set(all.filter((entry) => mayKeep(entry) && statSync(entry.path).size < maxBytes));
  const names = new Set([CLUSTER_FILE, ...[...kept].map(({ name }) => name)]);
  const missing = all.filter(({ name, isOptional }: NamedEntry) => !names.has(name) && !isOptional);
  const files = readWithClusterFile(workspace, [...kept], (entry, content) =>
    withPathsInCopy(workspace, cluster, entry, content),
  );
  return { files, missing: [...new Set(missing.map(({ path }) => show(path)))] };
}

function isOwnIn(dir: string, path: string): boolean {
  const name = pathBelow(dir, path);
  return name !== undefined && isOwn(name);
}

/** Later entries replace earlier ones with the same name. */
function readWithClusterFile(
  { clusterFile }: Workspace,
  entries: readonly Entry[],
  convert = (_: Entry, content: Buffer) => content,
): readonly TarFile[] {
  const pathsByName = new Map(entries.map(({ name, path }) => [name, path]));
  const sorted = [...pathsByName].sort(([a], [b]) => (a < b ? -1 : 1));
  const all = [[CLUSTER_FILE, clusterFile] as const, ...sorted];
  return all.map(([name, path]) => ({ path: name, content: convert({ name, path }, readFileSync(path)) }));
}

const isFile = (path: string): boolean => existsSync(path) && statSync(path).isFile();

const profileEntries = (workspace: Workspace, cluster: Cluster): readonly Entry[] =>
  filesOfProfiles(workspace, cluster).filter(({ path }) => isFile(path) && !existsSync(`${path}.age`));

/** The files in these folders, following symbolic links. A file next to its `.age` file is a decrypted copy, and is left out. */
function entriesBelow(dir: string, folders: readonly string[], ancestors: readonly string[] = []): readonly Entry[] {
  return folders.flatMap((name) => {
    const path = join(dir, name);
    if (!existsSync(path) || isRecordOfCopy(path)) return [];
    if (!statSync(path).isDirectory()) return isFile(path) && !existsSync(`${path}.age`) ? [{ name, path }] : [];

    const real = realpathSync(path);
    const isLinkCycle = ancestors.includes(real);
    if (isLinkCycle) return [];

    const children = readdirSync(path).map((child) => join(name, child));
    return entriesBelow(dir, children, [...ancestors, real]);
  });
}

interface NamedEntry extends Entry {
  /** A recovery does not need it: the SSH `configFile` belongs to this machine, like the SSH key. */
  readonly isOptional?: boolean;
}

/** The files that the cluster file names, by the path that it uses. */
function namedEntries({ dir, clusterFile }: Workspace, { spec }: Cluster): readonly NamedEntry[] {
  const base = dirname(clusterFile);
  const common = join(dirname(dir), 'common', 'files', sep);
  const nameOf = (text: string, path: string): string => {
    if (text.startsWith('/')) return text;
    const isCommon = base === dir && path.startsWith(common);
    return isCommon ? COMMON_FILES + relative(common, path) : relative(base, path);
  };

  return [...referencesIn(spec)].flatMap(([key, text]) => {
    const suffix = ENCRYPTABLE_FIELDS.includes(key) && isFile(`${resolve(base, text)}.age`) ? '.age' : '';
    const path = resolve(base, text) + suffix;
    return isFile(path) ? [{ name: nameOf(text + suffix, path), path, isOptional: key === 'configFile' }] : [];
  });
}

/** The fields that the command line sets, except for those that belong to this machine. */
export function fieldsOfOptions(tree: Tree): readonly string[] {
  if (/\.(?:ssh|bundle)$/.test(tree.path)) return [];
  if (tree.kind === 'scalar') return tree.origin.kind === 'option' ? [tree.path] : [];

  const children = tree.kind === 'list' ? tree.items : [...tree.entries.values()];
  return children.flatMap(fieldsOfOptions);
}
