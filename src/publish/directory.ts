import {
  chmodSync,
  type Dirent,
  existsSync,
  lstatSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  rmdirSync,
} from 'node:fs';
import { basename, dirname, join } from 'node:path';
import type { NodeFiles } from '../node-files/node-files.ts';
import {
  type AtomicFile,
  isTemporaryName,
  makeDirectory,
  removeFiles,
  removeStaleTemps,
  writeFileAtomic,
  writeFilesAtomic,
} from '../util/atomic-file.ts';
import { BootstrapError, systemErrorCode } from '../util/errors.ts';
import { fileError } from '../util/file-error.ts';
import { sha256 } from '../util/sha256.ts';

/** Lists the rendered files and their hashes: only these files are ever replaced or deleted. */
const INDEX = '.rendered.json';

/** The folder with the scripts and lists for copying the files to the nodes. */
export const DELIVERY = '.delivery';

/** `cp1/etc/kubernetes/…` → SHA-256 of the rendered content; {@link OBJECT} and the name of an API object → its text. */
type Index = Readonly<Record<string, string>>;

/** No node has such names. */
const OBJECT = 'api:';
const INPUT = 'input:';

/** The digest of the input of the last complete run. Releases up to 0.4.0 recorded none. */
export const recordedInput = (root: string): string | undefined => readIndex(root)[INPUT];

/** The API objects of the last run by their names; empty if none are recorded. */
export function recordedObjects(root: string): ReadonlyMap<string, string> {
  const entries = Object.entries(readIndex(root)).filter(([key]) => key.startsWith(OBJECT));
  return new Map(entries.map(([key, text]) => [key.slice(OBJECT.length), String(text)]));
}

export interface DirectoryChange {
  readonly kind: 'create' | 'change' | 'remove';
  /** Relative to the directory: `cp1/etc/kubernetes/manifests/etcd.yaml`. */
  readonly path: string;
  readonly sensitive: boolean;
  readonly before?: Buffer;
  readonly after?: Buffer;
  readonly edited: boolean;
}

export interface DirectoryPlan {
  readonly changes: readonly DirectoryChange[];
  /** Unmanaged files in the directory of a node. They are not changed. */
  readonly strays: readonly string[];
  /** Unmanaged files that would be overwritten by rendered ones. */
  readonly foreign: readonly string[];
  readonly unchanged: number;
}

export function wasRendered(root: string): boolean {
  return existsSync(join(root, INDEX));
}

/**
 * The content of a node's file in the directory.
 * @throws BootstrapError if it exists, but cannot be read
 */
export const renderedFile = (root: string, node: string, path: string): Buffer | undefined =>
  contentOf(join(root, node, path));

function readIndex(root: string): Index {
  const text = contentOf(join(root, INDEX))?.toString() ?? '{}';
  try {
    return JSON.parse(text) as Index;
  } catch {
    return {};
  }
}

/** @throws BootstrapError for an unreadable file: it would otherwise count as missing and be overwritten */
function contentOf(path: string): Buffer | undefined {
  try {
    return readFileSync(path);
  } catch (error) {
    if (['ENOENT', 'ENOTDIR'].includes(systemErrorCode(error) ?? '')) return undefined;
    throw fileError(path, 'read', error);
  }
}

/**
 * All files below `root`, as relative paths.
 * @throws BootstrapError `refused` for a link, because writing would change its target
 */
function walk(root: string, below = ''): readonly string[] {
  let entries: readonly Dirent[];
  try {
    entries = readdirSync(join(root, below), { withFileTypes: true });
  } catch (error) {
    if (systemErrorCode(error) === 'ENOENT') return [];
    throw fileError(join(root, below), 'read', error);
  }

  return entries.flatMap((entry) => {
    const path = below ? `${below}/${entry.name}` : entry.name;
    if (entry.isSymbolicLink()) {
      throw new BootstrapError('refused', `${join(root, path)} is a link, where only rendered files belong`, {
        hint: 'remove it: bootstrap would read and write where it leads',
      });
    }
    return entry.isDirectory() ? walk(root, path) : [path];
  });
}

/**
 * Plans the changes of {@link writeDirectory}.
 * @param root the directory with one subdirectory per node
 * @param all the file sets of the complete cluster; directories of other nodes belong to removed nodes
 * @param chosen the nodes to write; others are not changed
 * @param banned files that must be deleted from the directories of all nodes, even if they are unmanaged: `/etc/kubernetes/…`
 */
export function planDirectory(
  root: string,
  all: readonly NodeFiles[],
  chosen: ReadonlySet<string>,
  banned: ReadonlySet<string> = new Set(),
): DirectoryPlan {
  const present = walk(root);
  const index = readIndex(root);
  const changes: DirectoryChange[] = [];
  const wanted = new Set<string>();
  const foreign: string[] = [];
  let unchanged = 0;
  for (const fileSet of all) {
    const isNew = !existsSync(join(root, fileSet.node));
    for (const file of fileSet.files) {
      const path = fileSet.node + file.path;
      wanted.add(path);
      if (!chosen.has(fileSet.node)) continue;
      const before = isNew ? undefined : contentOf(join(root, path));
      if (before?.equals(file.content) && (lstatSync(join(root, path)).mode & 0o7777) === file.mode) {
        unchanged++;
        continue;
      }
      const edited = before !== undefined && index[path] !== undefined && index[path] !== sha256(before);
      // an empty file may be left over from a power failure, and overwriting it loses nothing
      if (before?.length && index[path] === undefined && !before.equals(file.content)) foreign.push(path);
      const kind = before ? 'change' : 'create';
      changes.push({ kind, path, sensitive: file.sensitive, ...(before && { before }), after: file.content, edited });
    }
  }
  const members = new Set(all.map((fileSet) => fileSet.node));
  const strays: string[] = [];
  for (const path of present) {
    const node = path.split('/')[0] ?? '';
    const isSkipped = members.has(node) && !chosen.has(node);
    if (path === INDEX || node === DELIVERY || wanted.has(path) || isSkipped || isTemporaryName(basename(path)))
      continue;
    const isBanned = banned.has(path.slice(node.length));
    const before = index[path] === undefined && !isBanned ? undefined : contentOf(join(root, path));
    const isOurs = before !== undefined && index[path] === sha256(before);
    if (before && (isOurs || isBanned))
      changes.push({ kind: 'remove', path, sensitive: true, before, edited: !isOurs });
    else strays.push(path);
  }
  return { changes, strays, foreign, unchanged };
}

/**
 * Writes the file sets to the directory: each file atomically, and manifests after the files they need. Deletes rendered files that
 * are no longer desired; unmanaged files are kept. The caller must hold the lock of the directory.
 * Only the index is flushed to disk (fsync). After a power failure, the next run uses it to render damaged files again.
 * @param fileSets of the chosen nodes
 * @param objects API objects to record instead of the previous ones
 * @param input the digest to record as {@link recordedInput}
 * @throws BootstrapError if a file cannot be written; a later run resumes from there
 */
export async function writeDirectory(
  root: string,
  fileSets: readonly NodeFiles[],
  plan: DirectoryPlan,
  objects?: ReadonlyMap<string, string>,
  input?: string,
): Promise<void> {
  await makeDirectory(root, 0o700);

  const modes = new Map(fileSets.flatMap((b) => b.files.map((file) => [b.node + file.path, file.mode] as const)));
  const writes: AtomicFile[] = plan.changes.flatMap(({ path, after }) =>
    after ? [{ path: join(root, path), content: after, mode: modes.get(path) ?? 0o600 }] : [],
  );

  const changed = new Set(plan.changes.map(({ path }) => path.split('/')[0]));
  const umask = process.umask();
  for (const fileSet of fileSets) if (changed.has(fileSet.node)) makeDirectories(root, fileSet, umask);

  // before they are written, so that the next run recognizes the files of an interrupted one
  const created = plan.changes.flatMap(({ kind, path, after }) =>
    kind === 'create' && after ? [[path, sha256(after)] as const] : [],
  );
  if (created.length) await writeIndex(root, { ...readIndex(root), ...Object.fromEntries(created) });
  writes.sort((a, b) => Number(isManifest(a.path)) - Number(isManifest(b.path)));
  await writeFilesAtomic(writes, { durable: false });

  await removeFiles(plan.changes.flatMap(({ kind, path }) => (kind === 'remove' ? [join(root, path)] : [])));
  for (const node of changed)
    if (!fileSets.some((fileSet) => fileSet.node === node)) removeEmptyDirectories(join(root, node ?? ''));

  const index = nextIndex(readIndex(root), fileSets, plan, objects);
  await writeIndex(root, input === undefined ? index : { ...index, [INPUT]: input });
}

async function writeIndex(root: string, index: Index): Promise<void> {
  const path = join(root, INDEX);
  const content = `${JSON.stringify(index, Object.keys(index).sort(), 1)}\n`;
  if (contentOf(path)?.toString() !== content) await writeFileAtomic(path, content, 0o600);
}

const isManifest = (path: string) => path.includes('/etc/kubernetes/manifests/');

function makeDirectories(root: string, fileSet: NodeFiles, umask: number): void {
  const modes = new Map(fileSet.directories.map(({ path, mode }) => [path, mode]));
  // parents first; the root corresponds to `/`, which gets its mode if the user copies it to the machine
  const needed = new Map([['/', 0o755]]);
  const need = (path: string): void => {
    if (needed.has(path)) return;
    need(dirname(path));
    needed.set(path, modes.get(path) ?? 0o755);
  };
  for (const path of [...modes.keys(), ...fileSet.files.map((file) => dirname(file.path))]) need(path);

  for (const [path, mode] of needed) {
    const dir = join(root, fileSet.node, path);
    let isNew: boolean;
    try {
      isNew = mkdirSync(dir, { recursive: true, mode }) !== undefined;
      if ((!isNew || umask & mode) && (lstatSync(dir).mode & 0o7777) !== mode) chmodSync(dir, mode);
    } catch (error) {
      throw fileError(dir, 'written', error);
    }
    if (!isNew) removeStaleTemps(dir);
  }
}

/** Deletes the empty directories of a removed node; unmanaged files are kept. */
function removeEmptyDirectories(dir: string): void {
  removeStaleTemps(dir);
  for (const entry of readdirSync(dir, { withFileTypes: true }))
    if (entry.isDirectory()) removeEmptyDirectories(join(dir, entry.name));
  if (!readdirSync(dir).length) rmdirSync(dir);
}

/** Keeps the entries of other nodes. Uses the file sets, not the changes, to be complete after an interrupted run. */
function nextIndex(
  index: Index,
  fileSets: readonly NodeFiles[],
  plan: DirectoryPlan,
  objects?: ReadonlyMap<string, string>,
): Index {
  const next = Object.fromEntries(Object.entries(index).filter(([key]) => !objects || !key.startsWith(OBJECT)));
  for (const [name, text] of objects ?? []) next[OBJECT + name] = text;
  for (const { kind, path } of plan.changes) if (kind === 'remove') delete next[path];
  for (const fileSet of fileSets)
    for (const file of fileSet.files) next[fileSet.node + file.path] = sha256(file.content);
  return next;
}
