import { createPrivateKey, X509Certificate } from 'node:crypto';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { readStored } from '../../pki/store.ts';
import { errorText } from '../../util/errors.ts';
import { below, type Json, listAt, textAt } from '../../util/json.ts';
import { sha256 } from '../../util/sha256.ts';
import { CERTIFICATE, INDEX, KEY, listFile, parseIndex, readEncryptedList, type ServedIndex } from './published.ts';
import type { ServeState } from './server.ts';

/** All published files, read and verified together. Immutable: a change creates a new snapshot. */
export interface Snapshot {
  readonly index: ServedIndex;
  /** SHA-256 (hex) of the index, which identifies the content of the snapshot. */
  readonly revision: string;
  readonly tls: { readonly cert: Buffer; readonly key: Buffer };
  /** ISO 8601. */
  readonly notAfter: string;
  readonly nodes: ReadonlyMap<string, SnapshotNode>;
}

export interface SnapshotNode {
  /** SHA-256 of its token. */
  readonly token: Buffer;
  /** Undefined if the node has no pods by URL. */
  readonly list: { readonly body: Buffer; readonly sha256: string } | undefined;
}

/**
 * Reads the directory completely or not at all. Files that are being changed do not match the index.
 * @param last the previous snapshot: unchanged lists are not read again
 * @throws Error with the reason, as text that follows the directory's name
 */
export function loadSnapshot(dir: string, last?: Snapshot): Snapshot {
  const text = read(dir, INDEX);
  const revision = sha256(text);
  if (last?.revision === revision) return last;

  const index = withFileInError(INDEX, () => parseIndex(text.toString()));
  const { tls, notAfter } = tlsOf(dir, index);

  const nodes = new Map<string, SnapshotNode>();
  for (const [node, { token, list }] of Object.entries(index.nodes)) {
    nodes.set(node, { token: Buffer.from(token, 'hex'), list: list && listOf(dir, node, list.sha256, last) });
  }
  return { index, revision, tls, notAfter, nodes };
}

/** Reads only the certificate and key, with which the server can at least return 503. Undefined if they are invalid too. */
export function loadTls(dir: string): Snapshot['tls'] | undefined {
  try {
    return tlsOf(dir, parseIndex(read(dir, INDEX).toString())).tls;
  } catch {
    return undefined;
  }
}

function tlsOf(dir: string, { tls }: ServedIndex): Pick<Snapshot, 'tls' | 'notAfter'> {
  const cert = readVerified(dir, CERTIFICATE, tls.certificate);

  const stored = readStored(join(dir, KEY));
  if (stored?.isLocked) throw new Error(`${KEY} is encrypted, and was not decrypted`);
  const key = stored ? Buffer.from(stored.text) : read(dir, KEY);
  if (sha256(key) !== tls.key) throw new Error(`${KEY} does not match ${INDEX}`);

  const leaf = withFileInError(CERTIFICATE, () => new X509Certificate(cert));
  const isPair = withFileInError(KEY, () => leaf.checkPrivateKey(createPrivateKey(key)));
  if (!isPair) throw new Error(`${KEY} does not belong to ${CERTIFICATE}`);
  return { tls: { cert, key }, notAfter: new Date(leaf.validTo).toISOString() };
}

function listOf(dir: string, node: string, digest: string, last: Snapshot | undefined): SnapshotNode['list'] {
  const known = last?.nodes.get(node)?.list;
  if (known?.sha256 === digest) return known;

  const file = listFile(node);
  const decrypted = readEncryptedList(dir, node);
  const body = readVerified(dir, file, digest, decrypted === undefined ? undefined : Buffer.from(decrypted));
  withFileInError(file, () => checkList(body));
  return { body, sha256: digest };
}

/** Rejects lists that would make the kubelet stop pods. */
function checkList(body: Buffer): void {
  const list = JSON.parse(body.toString()) as Json;
  if (below(list, 'kind') !== 'PodList') throw new Error('does not contain a PodList');

  const items = listAt(list, 'items');
  if (!items.length) throw new Error('contains no pods');

  const isPod = (pod: Json) =>
    below(pod, 'kind') === 'Pod' && textAt(pod, 'metadata', 'name') && listAt(pod, 'spec', 'containers').length;
  if (!items.every(isPod)) throw new Error('contains an invalid Pod');
}

function readVerified(dir: string, file: string, digest: string, content = read(dir, file)): Buffer {
  if (sha256(content) !== digest) throw new Error(`${file} does not match ${INDEX}`);
  return content;
}

function read(dir: string, file: string): Buffer {
  try {
    return readFileSync(join(dir, file));
  } catch (error) {
    const { code } = error as NodeJS.ErrnoException;
    throw new Error(code === 'ENOENT' ? `${file} does not exist` : `${file} cannot be read (${code})`);
  }
}

/** Adds the name of the file to an error of `work`. */
function withFileInError<T>(file: string, work: () => T): T {
  try {
    return work();
  } catch (error) {
    // never add details about a key
    const why = file === KEY || !(error instanceof Error) ? 'cannot be used' : error.message;
    throw new Error(`${file} ${why}`);
  }
}

/** Milliseconds for which the last valid snapshot is served while the directory is being changed. */
const GRACE_MS = 2000;
/** Milliseconds between two checks. An unchanged index is recognized by its hash, so this also works on network file systems. */
const INTERVAL_MS = 250;
/** The pause between two checks is at least this many times the duration of the last one: reading twenty thousand lists takes a second. */
const PAUSE_FACTOR = 4;

export interface DirectoryWatcher {
  state(): ServeState;
  /** The last valid snapshot, also if the server has stopped serving it. */
  last(): Snapshot | undefined;
  /**
   * How often a new snapshot was loaded, the time of the last one in milliseconds since the epoch, and how often the directory was
   * inconsistent.
   */
  counts(): Readonly<Record<'taken' | 'takenAt' | 'failed', number>>;
  /** Checks the directory immediately. */
  look(): void;
  stop(): void;
}

/**
 * Checks several times a second whether the server's directory has changed, and reads it again.
 * @param onChange called with every new state
 */
export function watchServeDirectory(dir: string, onChange: (state: ServeState) => void): DirectoryWatcher {
  let last: Snapshot | undefined;
  let state: ServeState = { kind: 'doubt', why: 'the files have not been read yet' };
  let doubtSince: number | undefined;
  let taken = 0;
  let takenAt = 0;
  let failed = 0;
  let timer: NodeJS.Timeout | undefined;

  const setState = (next: ServeState) => {
    const isSame = isSameState(state, next);
    state = next;
    if (!isSame) onChange(next);
  };

  const reload = () => {
    try {
      const snapshot = loadSnapshot(dir, last);
      if (snapshot !== last) {
        taken += 1;
        takenAt = Date.now();
      }
      last = snapshot;
      doubtSince = undefined;
      setState({ kind: 'whole', snapshot });
    } catch (error) {
      failed += 1;
      doubtSince ??= performance.now();
      const why = errorText(error);
      if (!last || performance.now() - doubtSince >= GRACE_MS) setState({ kind: 'doubt', why });
    }
  };

  const look = () => {
    clearTimeout(timer);
    const began = performance.now();
    reload();
    timer = setTimeout(look, Math.max(INTERVAL_MS, (performance.now() - began) * PAUSE_FACTOR));
  };

  look();
  return {
    state: () => state,
    last: () => last,
    counts: () => ({ taken, takenAt, failed }),
    look,
    stop: () => clearTimeout(timer),
  };
}

function isSameState(a: ServeState, b: ServeState): boolean {
  if (a.kind === 'whole') return b.kind === 'whole' && a.snapshot === b.snapshot;
  return b.kind === 'doubt' && a.why === b.why;
}
