/**
 * For `plan --base` (see review.ts): collects from the git revision the files that the cluster needs, so that copy.ts
 * can write them.
 */

import { existsSync, lstatSync, readdirSync, readlinkSync } from 'node:fs';
import { dirname, join, relative, resolve, sep } from 'node:path';
import { commonDir } from '../../config/read/allowed-paths.ts';
import { decodeText } from '../../config/read/read-file.ts';
import { readYaml } from '../../config/read/read-yaml.ts';
import { asText, at, type Tree } from '../../config/tree.ts';
import { convertedAmong } from '../../directory/git/line-ends.ts';
import { isFilterOutput, MAX_FILE_BYTES, readIfPossible } from '../../directory/load/for-review.ts';
import type { Workspace } from '../../directory/workspace.ts';
import { BootstrapError } from '../../util/errors.ts';
import { ignoredAmong } from '../../util/git.ts';
import { withCrlf } from '../../util/line-ends.ts';
import type { Revision } from './revision.ts';

/** The files of a revision that one cluster may read, in memory. All paths are absolute, and those of the working tree. */
export interface BaseFiles {
  readonly contents: ReadonlyMap<string, Buffer>;
  /** Links with their targets. */
  readonly links: ReadonlyMap<string, string>;
  /** Files whose content git does not have, such as ignored ones. `contents` has them as they are in the working tree. */
  readonly borrowed: ReadonlySet<string>;
  /** The sizes of the files that are too large for any use. `contents` lacks them. */
  readonly oversized: ReadonlyMap<string, number>;
  /** Whether any of the added files differs from the working tree. */
  readonly differs: () => boolean;
  /** Adds files, and folders with their content. */
  add(paths: readonly string[]): Promise<void>;
  /** The content of an added file, also behind links. */
  read(path: string): Buffer | undefined;
}

const SEARCHED_FOLDERS = ['profiles', 'templates', 'addons'];

/** As in Linux. */
const MAX_LINKS = 40;

export const isBelow = (dir: string, path: string): boolean => relative(dir, path).split(sep)[0] !== '..';

/**
 * Reads the cluster file of a revision, the profiles that it names by path, and the folders that are searched for other files.
 * @returns undefined if the revision has no such cluster file
 * @throws BootstrapError if the clone lacks a file, or a link leads out of the repository
 */
export async function readBaseFiles(revision: Revision, workspace: Workspace): Promise<BaseFiles | undefined> {
  const reading: Reading = {
    revision,
    workspace,
    contents: new Map(),
    links: new Map(),
    borrowed: new Set(),
    oversized: new Map(),
    visited: new Set(),
    withCrlf: new Map(),
    absent: [],
    differs: false,
  };
  const files: BaseFiles = {
    contents: reading.contents,
    links: reading.links,
    borrowed: reading.borrowed,
    oversized: reading.oversized,
    differs: () => reading.differs,
    add: async (paths) => {
      await Promise.all(paths.map((path) => addPath(reading, path)));
      await addIgnoredFromWorkingTree(reading);
      await convertLineEnds(reading);
    },
    read: (path) => reading.contents.get(followLinks(reading.links, path)),
  };

  if (isBelow(revision.root, workspace.clusterFile)) await addPath(reading, workspace.clusterFile);
  if (!files.read(workspace.clusterFile)) return undefined;

  const dirs = [workspace.dir, join(dirname(workspace.dir), 'common')];
  await files.add(dirs.flatMap((dir) => SEARCHED_FOLDERS.map((folder) => join(dir, folder))));

  // the loop also processes the profiles that it adds
  const isInProfiles = (path: string) => dirs.some((dir) => dirname(path) === join(dir, 'profiles'));
  const documents = new Set([workspace.clusterFile, ...[...files.contents.keys()].filter(isInProfiles)]);
  for (const document of documents) {
    const profiles = profilePathsIn(document, files.read(document));
    await files.add(profiles);
    for (const profile of profiles.map((path) => followLinks(files.links, path))) {
      await files.add(await partsOfProfile(revision, profile));
      documents.add(profile);
    }
  }
  return files;
}

/**
 * The paths of a profile's templates and schema, which are in the folder with the profile's name. Other files in it are not
 * read, because an unrelated folder may have that name.
 */
async function partsOfProfile(revision: Revision, profile: string): Promise<readonly string[]> {
  const home = profile.replace(/\.ya?ml$/, '');
  const folder = (await revision.find(home))?.entry;
  const names = [...(folder?.kind === 'directory' ? (await folder.list()).keys() : []), ...namesOnDisk(home)];
  return ['templates', ...names.filter((name) => /\.(?:hbs|json|ya?ml)$/.test(name))].map((name) => join(home, name));
}

/** One run of `readBaseFiles`. */
interface Reading {
  readonly revision: Revision;
  readonly workspace: Workspace;
  readonly contents: Map<string, Buffer>;
  readonly links: Map<string, string>;
  readonly borrowed: Set<string>;
  readonly oversized: Map<string, number>;
  readonly visited: Set<string>;
  /** The contents in the working tree of files that differ, perhaps only because git has converted their line ends. */
  readonly withCrlf: Map<string, Buffer>;
  /** Files that only the working tree has. */
  readonly absent: string[];
  differs: boolean;
}

async function addPath(reading: Reading, wanted: string, linksFollowed = 0): Promise<void> {
  const { revision, visited } = reading;
  if (visited.has(wanted) || linksFollowed > MAX_LINKS) return;
  visited.add(wanted);

  const found = await revision.find(wanted);
  if (!found) return addAbsent(reading, wanted);

  const { entry, path } = found;
  if (entry.kind === 'directory') {
    const names = new Set([...(await entry.list()).keys(), ...namesOnDisk(path)]);
    await Promise.all([...names].map((name) => addPath(reading, join(path, name))));
  } else if (entry.kind === 'link') {
    const target = addLink(reading, path, String(await entry.read()));
    await addPath(reading, join(target, relative(path, wanted)), linksFollowed + 1);
  } else if (path !== reading.workspace.clusterFile && (await entry.size()) > MAX_FILE_BYTES) {
    reading.oversized.set(path, await entry.size());
    reading.differs = true;
  } else {
    addFile(reading, path, await entry.read());
  }
}

function addFile(reading: Reading, path: string, stored: Buffer): void {
  const current = readIfPossible(path);
  // git has only the output of a filter, such as the ciphertext of git-crypt, so use the readable file in the working tree
  if (current && isFilterOutput(stored) && !isFilterOutput(current)) {
    addFromWorkingTree(reading, path);
    return;
  }

  reading.contents.set(path, stored);
  if (current?.equals(stored)) return;
  if (current?.includes('\r\n')) reading.withCrlf.set(path, current);
  else reading.differs = true;
}

/** Gives the files of the revision the line ends that a checkout would have here. */
async function convertLineEnds(reading: Reading): Promise<void> {
  const candidates = [...reading.withCrlf];
  reading.withCrlf.clear();

  const converted = await convertedAmong(candidates.map(([path]) => path));
  for (const [path, current] of candidates) {
    const stored = reading.contents.get(path) ?? Buffer.alloc(0);
    const isConverted = converted.has(path) && !stored.includes('\r\n');
    const checkedOut = isConverted ? withCrlf(stored) : stored;
    // git also reads a file with mixed line ends as unchanged
    const isSame = isConverted && checkedOut.equals(withCrlf(current));
    reading.contents.set(path, isSame ? current : checkedOut);
    if (!isSame) reading.differs = true;
  }
}

function addLink(reading: Reading, path: string, text: string): string {
  const { revision, workspace } = reading;
  const target = resolve(dirname(path), text);
  if (!isBelow(revision.root, target))
    throw new BootstrapError('cluster-file', `${workspace.show(path)} is a link that leads out of the repository`);

  reading.links.set(path, target);
  if (!statOf(path)?.isSymbolicLink() || readlinkSync(path) !== text) reading.differs = true;
  return target;
}

/** Remembers the files at a path that the revision lacks, if the working tree has them and the cluster may read them. */
function addAbsent(reading: Reading, path: string): void {
  const { revision, workspace } = reading;
  const common = commonDir(workspace.dir);
  const mayBeRead =
    workspace.trusted || isBelow(revision.root, path) || (common !== undefined && isBelow(common, path));
  const stat = mayBeRead ? statOf(path) : undefined;
  if (stat?.isDirectory()) for (const name of namesOnDisk(path)) addAbsent(reading, join(path, name));
  else if (stat) reading.absent.push(path);
}

/**
 * Takes files that are ignored or outside of the repository from the working tree, because no revision has them. Any other
 * file that the revision lacks is new, and counts as a difference.
 */
async function addIgnoredFromWorkingTree(reading: Reading): Promise<void> {
  const absent = reading.absent.splice(0);
  const isInside = (path: string) => isBelow(reading.revision.root, path);
  const ignored = await ignoredAmong(absent.filter(isInside));
  for (const path of absent) {
    if (ignored.has(path) || !isInside(path)) addFromWorkingTree(reading, path);
    else reading.differs = true;
  }
}

function addFromWorkingTree({ contents, borrowed }: Reading, path: string): void {
  const content = readIfPossible(path);
  if (content) contents.set(path, content);
  borrowed.add(path);
}

/** `existsSync` also covers a file in the place of a parent directory, for which `lstat` throws. */
const statOf = (path: string) => (existsSync(path) ? lstatSync(path) : undefined);

const namesOnDisk = (path: string): readonly string[] =>
  statOf(path)?.isDirectory() ? readdirSync(path).filter((name) => name !== '.git') : [];

function followLinks(links: ReadonlyMap<string, string>, start: string): string {
  let path = start;
  for (let i = 0; i < MAX_LINKS; i++) {
    const link = [...links].find(([from]) => isBelow(from, path));
    if (!link) break;
    path = join(link[1], relative(link[0], path));
  }
  return path;
}

/** The profiles that a cluster file or a profile names by path. */
function profilePathsIn(file: string, content: Buffer | undefined): readonly string[] {
  // most files need not be parsed
  const text = content ? decodeText(content) : '';
  if (!/\.ya?ml\b/.test(text.replace(/^\s*#.*/gm, ''))) return [];

  const [document] = readYaml({ file, text }).documents;
  const names = [at(document, ['spec', 'profiles']), at(document, ['extends'])].flatMap(textsIn);
  return names.filter((name) => /\.ya?ml$/.test(name)).map((name) => resolve(dirname(file), name));
}

function textsIn(tree: Tree | undefined): readonly string[] {
  if (tree?.kind === 'list') return tree.items.flatMap(textsIn);
  if (tree?.kind === 'map') return [...tree.entries.values()].flatMap(textsIn);
  return [asText(tree) ?? ''];
}
