import { existsSync } from 'node:fs';
import { basename, dirname, join, relative, resolve, sep } from 'node:path';
import { hasAsset, listAssets } from '../../util/assets.ts';
import { type Located, placedError } from '../../util/errors.ts';
import { didYouMean, quote } from '../../util/text.ts';
import {
  OUTSIDE,
  pathBelow,
  realPath,
  TRUST_HINT,
  whyNotInProfile,
  whyNotProfile,
  whyNotRead,
} from '../read/allowed-paths.ts';
import { readTextFile } from '../read/read-file.ts';
import type { Tree } from '../tree.ts';

/** Finds the files of a profile, by its name in the profile folders or by its path, and checks that the cluster file may use them. */

/** Folders with profiles, in search order; the last one has the built-in profiles. `shown` is the name of the folder in messages. */
export interface ProfileFolder {
  readonly path: string;
  readonly shown: string;
  /** Links in the folder must not lead out of this directory; undefined = no restriction. */
  readonly within?: string;
}

/** Where the profiles of a cluster may be. */
export interface ProfileSearch {
  readonly profileFolders: readonly ProfileFolder[];
  /** The cluster directory. */
  readonly dir: string;
  readonly clusterFile: string;
  /** Allows paths outside of the git work tree. */
  readonly trusted: boolean;
  /** Formats a path for messages. */
  readonly show: (path: string) => string;
}

/** An entry of `--profile`, `profiles` or `extends`. */
export interface ProfileRequest {
  /** A name or a path. */
  readonly name: string;
  readonly at?: Tree;
  /** The file that a path is relative to; undefined for the working directory. */
  readonly from?: string;
}

export interface ProfileFile {
  readonly name: string;
  readonly path: string;
  /** For messages. */
  readonly file: string;
  /** The folder that contains the file. */
  readonly folder: ProfileFolder;
  /** It is in none of the profile folders, so only a path leads to it. */
  readonly isByPath: boolean;
  /** The folder with its schema and templates: its path without the extension. Undefined if that is a cluster directory. */
  readonly home: string | undefined;
}

/** A file in the folder of a profile. */
export interface ProfileText {
  readonly path: string;
  /** For messages. */
  readonly file: string;
  readonly text: string;
}

/** The name of a profile. It cannot be a path, and is safe in a completion script. */
const NAME = /^[A-Za-z0-9][A-Za-z0-9._-]*$/;
const EXTENSION = /\.ya?ml$/;

/** Names of all available profiles, sorted. */
export function profileNames(folders: readonly ProfileFolder[]): readonly string[] {
  const names = folders.flatMap(({ path }) => listAssets(path));
  const profiles = names.filter((name) => name.endsWith('.yaml')).map((name) => name.slice(0, -'.yaml'.length));
  return [...new Set(profiles.filter((name) => NAME.test(name)))].sort();
}

const folderWith = (name: string, folders: readonly ProfileFolder[]) =>
  NAME.test(name) ? folders.find(({ path }) => hasAsset(join(path, `${name}.yaml`))) : undefined;

/** Whether an entry of `--profile`, `profiles` or `extends` is a path, not a name. */
export const isProfilePath = (text: string, folders: readonly ProfileFolder[]): boolean =>
  text.includes('/') || (EXTENSION.test(text) && !folderWith(text, folders));

/** The form of a path for a file in `dir`: relative, so that it works in every clone. */
export function pathFrom(dir: string, path: string): string {
  const text = relative(dir, path).replaceAll(sep, '/');
  return text.startsWith('../') ? text : `./${text}`;
}

/** Converts the values of `--profile` to entries of `spec.profiles`: a path becomes relative to the cluster file. */
export function profilesForFile(names: readonly string[], { profileFolders, clusterFile }: ProfileSearch): string[] {
  return names.map((name) => {
    if (!isProfilePath(name, profileFolders)) return name;
    return pathFrom(realPath(dirname(clusterFile)), join(realPath(resolve(dirname(name))), basename(name)));
  });
}

/**
 * Finds a profile, without reading it.
 * @param folders the folders in which a name is searched
 * @throws BootstrapError `cluster-file` if it does not exist, or must not be read
 */
export function findProfile(
  request: ProfileRequest,
  search: ProfileSearch,
  folders = search.profileFolders,
): ProfileFile {
  if (isProfilePath(request.name, folders)) return findByPath(request, search);

  const folder = folderWith(request.name, folders);
  if (!folder)
    throw placedError(request.at, `profile ${quote(request.name)} does not exist`, whereSearched(request, search));
  return inFolder(request.name, folder, request.at);
}

function whereSearched({ name }: ProfileRequest, { profileFolders }: ProfileSearch): string {
  const names = profileNames(profileFolders);
  const own = profileFolders.slice(0, -1).map(({ shown }) => `${shown}/`);
  const places = [own.join(', '), 'the built-in profiles'].filter(Boolean).join(' and ');
  const byPath = 'For a profile in a different folder, write its path, such as ../shared/NAME.yaml';
  return didYouMean(name, names) ?? `searched ${places}, and found ${names.join(', ')}. ${byPath}`;
}

function inFolder(name: string, folder: ProfileFolder, requestedAt: Located | undefined): ProfileFile {
  const file = `${folder.shown}/${name}.yaml`;
  const path = join(folder.path, `${name}.yaml`);
  if (folder.within !== undefined && pathBelow(folder.within, path) === undefined)
    throw placedError(requestedAt, `${file} ${OUTSIDE}`, TRUST_HINT, 'outside-of-directory');
  return { name, path, file, folder, isByPath: false, home: join(folder.path, name) };
}

function findByPath({ name: given, at, from }: ProfileRequest, search: ProfileSearch): ProfileFile {
  const { profileFolders, dir, clusterFile, trusted, show } = search;
  const subject = `profile ${quote(given)}`;
  const path = realPath(from === undefined ? resolve(given) : resolve(realPath(dirname(from)), given));

  // checked first, so that no error reveals which files exist in other places
  const forbidden = trusted ? undefined : whyNotProfile(path, dir, dirname(clusterFile));
  if (forbidden) throw placedError(at, `${subject} ${forbidden.message}`, forbidden.hint);

  const name = basename(path).replace(EXTENSION, '');
  if (!EXTENSION.test(path) || !NAME.test(name)) {
    const hint = 'write the path of a file NAME.yaml, with only letters, digits, ".", "_" and "-" in NAME';
    throw placedError(at, `${subject} is not the path of a profile`, hint);
  }
  if (!existsSync(path)) {
    const start = from === undefined ? 'the working directory' : show(from);
    throw placedError(at, `${subject} does not exist`, `searched ${show(path)}; the path is relative to ${start}`);
  }

  const known = profileFolders.find((folder) => join(realPath(folder.path), `${name}.yaml`) === path);
  if (known) return inFolder(name, known, at);

  const folder = { path: dirname(path), shown: show(dirname(path)) };
  const home = join(folder.path, name);
  const isCluster = home === realPath(dir) || existsSync(join(home, 'cluster.yaml'));
  return { name, path, file: show(path), folder, isByPath: true, home: isCluster ? undefined : home };
}

/**
 * Reads a file in the folder of a profile; undefined if it does not exist.
 * @throws BootstrapError if it cannot or must not be read
 */
export function readInHome(profile: ProfileFile, name: string, search: ProfileSearch): ProfileText | undefined {
  const { home, folder, isByPath } = profile;
  const path = home && join(home, name);
  if (!path || !existsSync(path)) return undefined;

  const file = search.show(path);
  const problem = isByPath ? whyNotInProfile(path, path) : whyNotRead(path, dirname(folder.path));
  if (problem && !search.trusted) throw placedError(undefined, `${file} ${problem}`, TRUST_HINT);
  return { path, file, text: readTextFile(path, file) };
}
