/** Finds leftover copies of the private keys that a rotation has replaced, so that the user can delete them. */

import { readdirSync, readFileSync, statSync } from 'node:fs';
import { join } from 'node:path';
import type { ClusterDirectory } from '../../directory/cluster-directory.ts';
import { listRenderedCopies } from '../../directory/keys/key-copies.ts';
import type { ClusterOptions } from '../../directory/load/load-cluster.ts';
import { findOutdatedUserData, readSources } from '../../output/user-data/workflow/outdated.ts';
import { inspectFiles, keepsKey, type RotationFiles } from '../../pki/rotation/files.ts';
import { isRollback, type Journal, NEW, sidesOf } from '../../pki/rotation/journal.ts';
import { fingerprintsIn, PKI_ON_NODES } from '../../pki/rotation/key-file.ts';
import { rotatedIn } from '../../pki/rotation/phases.ts';
import { AGE_SUFFIX } from '../../pki/store.ts';
import { runProgram } from '../../util/run-program.ts';
import type { RotationRun } from './context.ts';

/** Where the private keys that a rotation has removed still are. Copies on other machines cannot be found. */
export interface KeyCopies {
  /** Paths for the user, sorted. */
  readonly files: readonly string[];
  /** The git history has keys of this CA, or service-account keys, encrypted or not. */
  readonly isInGit: boolean;
}

/**
 * Searches the cluster directory, and what `user-data` and `render --out` have written. Call it in the last phase, or after the end.
 * @param options select the cluster, to compare its user-data
 */
export async function findRemovedKeys(run: RotationRun, journal: Journal, options: ClusterOptions): Promise<KeyCopies> {
  const { workspace, store } = run;
  const { removed: side } = sidesOf(journal);
  const rotated = rotatedIn(journal.subjects).map((subject) => inspectFiles(store, journal, subject));
  const removed = rotated.filter((files) => !keepsKey(files) && files.keys[side].fingerprint);
  if (!removed.length) return { files: [], isInGit: false };

  const fingerprints = removed.map(({ keys }) => keys[side].fingerprint);
  const own = removed.map(({ paths }) => store.shown(paths.key[side])).flatMap((file) => [file, file + AGE_SUFFIX]);
  // the end of the rotation deletes these
  const isDeleted = (file: string) => own.includes(file) || file.startsWith(store.shown(NEW));
  const searched = [workspace.dir, ...listRenderedCopies(workspace.dir)].flatMap((folder) => filesIn(folder, 0));
  const copies = searched.filter((file) => !isDeleted(file) && hasKey(file, fingerprints));

  const userData = removed.some(wasOnNodes) ? await findUserData(run, options) : [];
  const files = [...new Set([...copies, ...userData])].sort().map(workspace.show);
  return {
    files,
    isInGit: await isCommitted(
      workspace.dir,
      removed.map(({ paths }) => paths.key[side]),
    ),
  };
}

/**
 * Whether the removed key may have been installed on nodes, and so may be in their user-data. Control-plane nodes get only
 * the keys that sign the certificates of kubelets and tokens.
 */
function wasOnNodes({ journal, subject, keys }: RotationFiles): boolean {
  // a rollback removes the new key, which nodes only got if the rotation had reached the phase in which it signs
  const hasSigned = !isRollback(journal) || journal.records.some(({ phase }) => phase === 'issue' || phase === 'sign');
  // the old key counts even if it is lost now, because it may have been here when the user-data was generated
  const wasHere = !isRollback(journal) || keys.new.hasKey;
  return hasSigned && wasHere && (subject === 'kubernetes' || subject === 'service-account');
}

/**
 * The outdated user-data of control-plane nodes. It is not searched for the key, because it has many encodings: all of it
 * counts.
 */
async function findUserData({ workspace, config: { cluster } }: ClusterDirectory, options: ClusterOptions) {
  const changed = cluster.controlPlaneNodes.map(({ name }) => `${name}${PKI_ON_NODES}`);
  const outdated = await findOutdatedUserData(workspace, options, changed);

  const sources = readSources(workspace.dir);
  return outdated.filter((file) => {
    const source = sources.get(file);
    return !source?.isGroup && !cluster.workers.some(({ name }) => name === source?.name);
  });
}

/** Limits the search, because the cluster directory may be the user's home. It is deep enough for a copy of `nodes/`. */
const MAX_DEPTH = 7;
const MAX_BYTES = 256 * 1024;
const SKIPPED = ['.git', '.cache', 'node_modules'];

function filesIn(folder: string, depth: number): readonly string[] {
  try {
    return readdirSync(folder, { withFileTypes: true }).flatMap((entry) => {
      const path = join(folder, entry.name);
      if (entry.isFile()) return path;
      return entry.isDirectory() && depth < MAX_DEPTH && !SKIPPED.includes(entry.name) ? filesIn(path, depth + 1) : [];
    });
  } catch {
    return [];
  }
}

function textOf(file: string): string {
  try {
    return statSync(file).size > MAX_BYTES ? '' : readFileSync(file, 'latin1');
  } catch {
    return '';
  }
}

const PRIVATE_KEY = /-----BEGIN ([A-Z ]*PRIVATE KEY)-----[^-]+-----END \1-----/g;

function hasKey(file: string, fingerprints: readonly string[]): boolean {
  const contains = (text: string) => fingerprintsIn(text).some((each) => fingerprints.includes(each));
  const [, name] = /^(.+)\.key\.age$/.exec(file) ?? [];
  // an encrypted key is recognized by its certificate or public key
  if (name) return contains(textOf(`${name}.crt`) || textOf(`${name}.pub`));
  return (textOf(file).match(PRIVATE_KEY) ?? []).some(contains);
}

/** @param keys relative to `pki/` */
async function isCommitted(dir: string, keys: readonly string[]): Promise<boolean> {
  const paths = keys.flatMap((key) => [`pki/${key}`, `pki/${key}${AGE_SUFFIX}`]);
  const { stdout } = await runProgram(['git', '-C', dir, 'log', '--all', '-1', '--format=%h', '--', ...paths]);
  return stdout.length > 0;
}
