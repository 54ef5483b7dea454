import { chmodSync, type Dirent, existsSync, lstatSync, mkdirSync, readdirSync, rmdirSync } from 'node:fs';
import { basename, dirname, join } from 'node:path';
import type { NodeFile, NodeFiles } from '../../node-files/node-files.ts';
import { hasUnknownSecrets, hasUserSecrets } from '../../node-files/secret-files.ts';
import {
  type AtomicFile,
  isTemporaryName,
  makeDirectory,
  removeFiles,
  removeStaleTemps,
  writeFilesAtomic,
} from '../../util/atomic-file.ts';
import { BootstrapError, systemErrorCode } from '../../util/errors.ts';
import { fileError } from '../../util/file-error.ts';
import { withLf } from '../../util/line-ends.ts';
import { sha256 } from '../../util/sha256.ts';
import {
  contentOf,
  INDEX,
  type Index,
  nodeOf,
  OBJECT_PREFIX,
  type Records,
  readIndex,
  SECRETS_PREFIX,
  secretsIn,
  TEXT_PREFIX,
  textIn,
  withRecords,
  writeIndex,
} from './rendered-index.ts';

/**
 * Plans and writes `nodes/`, which has a folder for each node with its files at their paths on the machine: `nodes/cp1/etc/kubernetes/…`.
 * The index (rendered-index.ts) tells generated files from those that the user has added or edited.
 */

/** The file with the earlier settings of the control plane, which `user-data` compares with the current ones. */
export const INSTALLED = '.installed.json';

/** The folder with the scripts and lists for copying the files to the nodes. */
export const DELIVERY = '.delivery';

export interface DirectoryChange {
  readonly kind: 'create' | 'change' | 'remove';
  /** Relative to the directory: `cp1/etc/kubernetes/manifests/etcd.yaml`. */
  readonly path: string;
  readonly sensitive: boolean;
  readonly before?: Buffer;
  readonly after?: Buffer;
  /** If git ignores the file for its secrets, a clone lacks it. This is its last content without them, only for comparisons. */
  readonly recorded?: Buffer | undefined;
  /** The file was changed after it was rendered. */
  readonly edited: boolean;
}

interface RestoredFile {
  /** Relative to the directory. */
  readonly path: string;
  readonly content: Buffer;
  readonly mode: number;
}

export interface DirectoryPlan {
  readonly changes: readonly DirectoryChange[];
  /** Unmanaged files in the directory of a node. They are not changed. */
  readonly strays: readonly string[];
  /** Unmanaged files that would be overwritten by rendered ones. */
  readonly foreign: readonly string[];
  /** Includes `restored`. */
  readonly unchanged: number;
  /** Unchanged files that are written again, because a checkout or a copy has given them other modes or line ends. */
  readonly restored: readonly RestoredFile[];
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

/** Returns a function like {@link renderedFile} for comparisons. It undoes git's conversion of line ends, and uses recorded texts. */
export function readerOfRendered(root: string): (node: string, path: string) => Buffer | undefined {
  const index = readIndex(root);
  return (node, path) => asRendered(renderedFile(root, node, path), index[node + path]) ?? textIn(index, node + path);
}

/**
 * Undoes a conversion of line ends by git: returns the content with LF if that matches the recorded digest, or else unchanged.
 */
function asRendered(content: Buffer | undefined, digest: string | undefined): Buffer | undefined {
  const converted = content && withLf(content);
  return converted && converted !== content && sha256(converted) === digest ? converted : content;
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
 * @param editableModes files for which another mode is a change, because the user may have edited it. git does not keep modes
 */
export function planDirectory(
  root: string,
  all: readonly NodeFiles[],
  chosen: ReadonlySet<string>,
  banned: ReadonlySet<string> = new Set(),
  editableModes: ReadonlySet<string> = new Set(),
): DirectoryPlan {
  const present = walk(root);
  const index = readIndex(root);

  const chosenSets = all.filter(({ node }) => chosen.has(node));
  const { writes, unchanged, restored } = planWrites(root, chosenSets, index, editableModes);
  const foreign = writes.filter((change) => overwritesUnmanaged(change, index)).map(({ path }) => path);

  const { removals, strays } = planRemovals(root, undesiredFiles(present, all, chosen), index, banned);
  return { changes: [...writes, ...removals], strays, foreign, unchanged, restored };
}

function planWrites(root: string, fileSets: readonly NodeFiles[], index: Index, editableModes: ReadonlySet<string>) {
  const writes: DirectoryChange[] = [];
  const restored: RestoredFile[] = [];
  let unchanged = 0;
  for (const { node, files } of fileSets) {
    const isNew = !existsSync(join(root, node));
    for (const file of files) {
      const path = node + file.path;
      const found = isNew ? undefined : fileAt(join(root, path));
      const state = stateOf(file, found, index[path], editableModes);
      if (state === 'changed') writes.push(planWrite(path, file, asRendered(found?.content, index[path]), index));
      else unchanged++;
      if (state === 'converted') restored.push({ path, content: file.content, mode: file.mode });
    }
  }
  return { writes, unchanged, restored };
}

function fileAt(path: string): Pick<NodeFile, 'content' | 'mode'> | undefined {
  const content = contentOf(path);
  return content && { content, mode: modeOf(path) };
}

/** `converted`: the file differs only in its mode or line ends, as after a git checkout. */
function stateOf(
  file: NodeFile,
  found: Pick<NodeFile, 'content' | 'mode'> | undefined,
  digest: string | undefined,
  editableModes: ReadonlySet<string>,
): 'equal' | 'converted' | 'changed' {
  if (!found || (found.mode !== file.mode && editableModes.has(file.path))) return 'changed';
  if (found.content.equals(file.content)) return found.mode === file.mode ? 'equal' : 'converted';
  return asRendered(found.content, digest)?.equals(file.content) ? 'converted' : 'changed';
}

function planWrite(path: string, file: NodeFile, before: Buffer | undefined, index: Index): DirectoryChange {
  const { content: after } = file;
  const sensitive = file.sensitive || (before !== undefined && hasUnknownSecrets(before, secretsIn(index)(path)));
  if (!before) return { kind: 'create', path, sensitive, after, edited: false, recorded: textIn(index, path) };

  const edited = index[path] !== undefined && index[path] !== sha256(before);
  return { kind: 'change', path, sensitive, before, after, edited };
}

function overwritesUnmanaged({ path, before, after }: DirectoryChange, index: Index): boolean {
  // an empty file may be left over from a power failure, and overwriting it loses nothing
  if (!before?.length) return false;
  return index[path] === undefined && !after?.equals(before);
}

/** The existing files that are in no file set, except in the directories of nodes that were not chosen. */
function undesiredFiles(
  present: readonly string[],
  all: readonly NodeFiles[],
  chosen: ReadonlySet<string>,
): readonly string[] {
  const desired = new Set<string>();
  const skippedNodes = new Set<string>();
  for (const { node, files } of all) {
    for (const file of files) desired.add(node + file.path);
    if (!chosen.has(node)) skippedNodes.add(node);
  }

  const isInternal = (path: string) =>
    [INDEX, INSTALLED, '.gitignore'].includes(path) || nodeOf(path) === DELIVERY || isTemporaryName(basename(path));
  return present.filter((path) => !desired.has(path) && !skippedNodes.has(nodeOf(path)) && !isInternal(path));
}

/** Only banned files, and rendered files that were not edited, are removed. */
function planRemovals(root: string, undesired: readonly string[], index: Index, banned: ReadonlySet<string>) {
  const removals: DirectoryChange[] = [];
  const strays: string[] = [];
  for (const path of undesired) {
    const isBanned = banned.has(path.slice(nodeOf(path).length));
    const isRecorded = index[path] !== undefined;
    const before = isRecorded || isBanned ? asRendered(contentOf(join(root, path)), index[path]) : undefined;
    const isOurs = before !== undefined && index[path] === sha256(before);

    if (before && (isOurs || isBanned))
      removals.push({ kind: 'remove', path, sensitive: true, before, edited: !isOurs });
    else strays.push(path);
  }
  return { removals, strays };
}

const modeOf = (path: string): number => lstatSync(path).mode & 0o7777;

/**
 * Writes the file sets to the directory: each file atomically, and manifests after the files they need. Deletes rendered files that
 * are no longer desired; unmanaged files are kept. The caller must hold the lock of the directory.
 * Only the index is flushed to disk (fsync). After a power failure, the next run uses it to render damaged files again.
 * @param fileSets of the chosen nodes
 * @throws BootstrapError if a file cannot be written; a later run resumes from there
 */
export async function writeDirectory(
  root: string,
  fileSets: readonly NodeFiles[],
  plan: DirectoryPlan,
  records: Records = {},
): Promise<void> {
  await makeDirectory(root, 0o700);
  const changedNodes = new Set([...plan.changes, ...plan.restored].map(({ path }) => nodeOf(path)));
  const umask = process.umask();
  for (const fileSet of fileSets) if (changedNodes.has(fileSet.node)) makeDirectories(root, fileSet, umask);

  // new files are recorded before they are written, so that the next run recognizes the files of an interrupted one
  await recordNewFiles(root, fileSets, plan);
  await writeFilesAtomic(writesInOrder(root, fileSets, plan), { durable: false });

  const removals = plan.changes.filter(({ kind }) => kind === 'remove');
  await removeFiles(removals.map(({ path }) => join(root, path)));
  for (const node of changedNodes) {
    const isRemoved = !fileSets.some((fileSet) => fileSet.node === node);
    if (isRemoved) removeEmptyDirectories(join(root, node));
  }

  const index = nextIndex(readIndex(root), fileSets, plan, records.objects);
  await writeIndex(root, withRecords(index, records));
}

async function recordNewFiles(root: string, fileSets: readonly NodeFiles[], { changes }: DirectoryPlan): Promise<void> {
  const created = new Set(changes.filter(({ kind }) => kind === 'create').map(({ path }) => path));
  const added = fileSets.map((each) => ({
    ...each,
    files: each.files.filter(({ path }) => created.has(each.node + path)),
  }));
  if (created.size) await writeIndex(root, nextIndex(readIndex(root), added, { changes: [] }));
}

/** Manifests come last. */
function writesInOrder(
  root: string,
  fileSets: readonly NodeFiles[],
  { changes, restored }: DirectoryPlan,
): readonly AtomicFile[] {
  const modes = new Map(
    fileSets.flatMap(({ node, files }) => files.map(({ path, mode }) => [node + path, mode] as const)),
  );

  const writes: AtomicFile[] = restored.map((file) => ({ ...file, path: join(root, file.path) }));
  for (const { path, after } of changes) {
    if (after) writes.push({ path: join(root, path), content: after, mode: modes.get(path) ?? 0o600 });
  }
  return writes.sort((a, b) => Number(isManifest(a.path)) - Number(isManifest(b.path)));
}

const isManifest = (path: string) => path.includes('/etc/kubernetes/manifests/');

function makeDirectories(root: string, fileSet: NodeFiles, umask: number): void {
  const modes = new Map(fileSet.directories.map(({ path, mode }) => [path, mode]));
  // parents come first. The node's folder needs the mode of `/`, because copying it to the machine can apply its mode to `/`
  const needed = new Map([['/', 0o755]]);
  const addWithParents = (path: string): void => {
    if (needed.has(path)) return;
    addWithParents(dirname(path));
    needed.set(path, modes.get(path) ?? 0o755);
  };
  for (const path of [...modes.keys(), ...fileSet.files.map((file) => dirname(file.path))]) addWithParents(path);

  for (const [path, mode] of needed) {
    const dir = join(root, fileSet.node, path);
    let isNew: boolean;
    try {
      isNew = mkdirSync(dir, { recursive: true, mode }) !== undefined;
      const mayHaveOtherMode = !isNew || (umask & mode) !== 0;
      if (mayHaveOtherMode && modeOf(dir) !== mode) chmodSync(dir, mode);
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
  plan: Pick<DirectoryPlan, 'changes'>,
  objects?: ReadonlyMap<string, string>,
): Record<string, string> {
  const next = Object.fromEntries(Object.entries(index).filter(([key]) => !objects || !key.startsWith(OBJECT_PREFIX)));
  for (const [name, text] of objects ?? []) next[OBJECT_PREFIX + name] = text;
  for (const { path } of plan.changes.filter(({ kind }) => kind === 'remove')) {
    delete next[path];
    delete next[SECRETS_PREFIX + path];
    delete next[TEXT_PREFIX + path];
  }
  for (const { node, files } of fileSets) {
    for (const file of files) {
      const { path, content, secrets = 0 } = file;
      next[node + path] = sha256(content);
      if (hasUserSecrets(file)) next[SECRETS_PREFIX + node + path] = String(secrets);
      else for (const prefix of [SECRETS_PREFIX, TEXT_PREFIX]) delete next[prefix + node + path];
    }
  }
  return next;
}
