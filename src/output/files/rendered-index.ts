import { readFileSync, statSync } from 'node:fs';
import { join } from 'node:path';
import { writeFileAtomic } from '../../util/atomic-file.ts';
import { systemErrorCode } from '../../util/errors.ts';
import { fileError } from '../../util/file-error.ts';
import { sha256 } from '../../util/sha256.ts';

/**
 * Reads and writes `nodes/.rendered.json`: the hash of each generated file, and a few facts about the last run. `root` is the path of
 * `nodes/`, or of the directory of `render --out`.
 */

/** Lists the rendered files and their hashes: only these files are ever replaced or deleted. */
export const INDEX = '.rendered.json';

/** Path of a file (`cp1/etc/kubernetes/…`) → SHA-256 of its rendered content. The constants below describe the other keys. */
export type Index = Readonly<Record<string, string>>;

/** Key prefix, followed by the name of an API object. The value is its text. The colon prevents a clash with a node's name. */
export const OBJECT_PREFIX = 'api:';
/** Key prefix, followed by a file's path. The value is the number of its secret values; 0 if it has only other secrets. */
export const SECRETS_PREFIX = 'secrets:';
/** Key prefix, followed by a path on the nodes. It marks a file that has secrets, but keeps the mode 0644. */
const OPEN_PREFIX = 'open:';
/** Key prefix, followed by the path of a file that git ignores for its secrets. The value is its text without them. */
export const TEXT_PREFIX = 'text:';
/** The key for the digest of the input from which the files were rendered. */
const INPUT_KEY = 'input:';

/** The digest of the input of the last complete run. Releases up to 0.4.0 recorded none. */
export const recordedInput = (root: string): string | undefined => readIndex(root)[INPUT_KEY];

/**
 * Call this after an edit of the input that changes no rendered file. If the files were rendered from the `old` input, they are
 * recorded as rendered from the new one.
 */
export async function replaceRecordedInput(root: string, old: string, input: string): Promise<void> {
  if (recordedInput(root) === old) await writeIndex(root, withRecords(readIndex(root), { input }));
}

/** The SHA-256 of each file when it was rendered, by its path: `cp1/etc/kubernetes/…`. */
export const recordedDigests = (root: string): Index => readIndex(root);

/** One digest for the files of the last run, and for its input, which has the secrets that `nodes/` may omit. Undefined without a record. */
export function digestOfRendered(root: string): string | undefined {
  // Only the keys of files have no colon in their first part.
  const files = Object.entries(readIndex(root)).filter(([key]) => key === INPUT_KEY || !nodeOf(key).includes(':'));
  return files.length ? sha256(files.map(String).sort().join('\n')) : undefined;
}

/** Returns how many secrets a file had when it was rendered, by its path: `cp1/etc/kubernetes/…`. */
export const recordedSecrets = (root: string) => secretsIn(readIndex(root));

export const secretsIn = (index: Index) => (path: string) => Number(index[SECRETS_PREFIX + path]) || undefined;

/**
 * The paths on the nodes of files that were rendered without secrets (`plain`), and of files that have secrets now, but have
 * kept the mode 0644 (`kept`).
 */
export function recordedOpenFiles(root: string) {
  const index = readIndex(root);
  const keys = Object.keys(index);
  const pathsOf = (chosen: readonly string[]) => chosen.map((key) => key.slice(key.indexOf('/')));
  const secret = new Set(pathsOf(keys.filter((key) => key.startsWith(SECRETS_PREFIX))));
  return {
    // a file can have a secret on only some nodes
    plain: pathsOf(keys.filter((key) => !nodeOf(key).includes(':'))).filter((path) => !secret.has(path)),
    kept: pathsOf(keys.filter((key) => key.startsWith(OPEN_PREFIX))),
  };
}

/** The API objects of the last run by their names; empty if none are recorded. */
export function recordedObjects(root: string): ReadonlyMap<string, string> {
  const entries = Object.entries(readIndex(root)).filter(([key]) => key.startsWith(OBJECT_PREFIX));
  return new Map(entries.map(([key, text]) => [key.slice(OBJECT_PREFIX.length), String(text)]));
}

export const textIn = (index: Index, path: string) =>
  index[TEXT_PREFIX + path] === undefined ? undefined : Buffer.from(index[TEXT_PREFIX + path] ?? '');

export function readIndex(root: string): Index {
  const text = contentOf(join(root, INDEX))?.toString() ?? '{}';
  try {
    return JSON.parse(text) as Index;
  } catch {
    return {};
  }
}

/** @throws BootstrapError for an unreadable file: it would otherwise count as missing and be overwritten */
export function contentOf(path: string): Buffer | undefined {
  try {
    // callers ask for many files that a worker does not have, and an exception takes much longer than this
    if (!statSync(path, { throwIfNoEntry: false })) return undefined;
    return readFileSync(path);
  } catch (error) {
    if (['ENOENT', 'ENOTDIR'].includes(systemErrorCode(error) ?? '')) return undefined;
    throw fileError(path, 'read', error);
  }
}

/** `cp1/etc/kubernetes/…` → `cp1`. */
export const nodeOf = (path: string): string => path.split('/')[0] ?? '';

/** What a run stores in the index in addition to the hashes. Each field that is set replaces its previous value. */
export interface Records {
  readonly objects?: ReadonlyMap<string, string> | undefined;
  /** See {@link recordedInput}. */
  readonly input?: string | undefined;
  /** See {@link recordedOpenFiles}. */
  readonly open?: ReadonlySet<string> | undefined;
  /** By path, for the files that git ignores for their secrets. */
  readonly texts?: ReadonlyMap<string, string>;
}

export function withRecords(index: Index, { input, open, texts = new Map() }: Records): Index {
  const kept = Object.entries(index).filter(([key]) => !open || !key.startsWith(OPEN_PREFIX));
  return Object.fromEntries([
    ...kept,
    ...[...texts].map(([path, text]) => [TEXT_PREFIX + path, text]),
    ...[...(open ?? [])].map((path) => [OPEN_PREFIX + path, '']),
    ...(input === undefined ? [] : [[INPUT_KEY, input]]),
  ]);
}

export async function writeIndex(root: string, index: Index): Promise<void> {
  const path = join(root, INDEX);
  const content = `${JSON.stringify(index, Object.keys(index).sort(), 1)}\n`;
  if (contentOf(path)?.toString() !== content) await writeFileAtomic(path, content, 0o600);
}
