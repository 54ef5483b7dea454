import { createPrivateKey, X509Certificate } from 'node:crypto';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { readStored } from '../../pki/store.ts';
import { below, type Json, listAt, textAt } from '../../util/json.ts';
import { sha256 } from '../../util/sha256.ts';
import { CERTIFICATE, INDEX, KEY, listFile, parseIndex, readEncryptedList, type ServedIndex } from './layout.ts';

/**
 * Reads the directory of `bootstrap serve` into memory. Kubelets poll that server for their pod list (`staticPodURL`), and stop every pod
 * that is missing from it. Another command may be writing the directory, so each file is verified against its hash in `index.json`.
 * A snapshot here is that copy in memory, and has nothing to do with etcd. `watch.ts` decides when to load a new one.
 */

/** All published files, read and verified together. Immutable: a change creates a new snapshot. */
export interface Snapshot {
  readonly index: ServedIndex;
  /** SHA-256 (hex) of the index, which identifies the content of the snapshot. */
  readonly revision: string;
  readonly tls: { readonly cert: Buffer; readonly key: Buffer };
  /** When the server's certificate expires, in ISO 8601. */
  readonly notAfter: string;
  /** By the name of the node. */
  readonly nodes: ReadonlyMap<string, SnapshotNode>;
}

export interface SnapshotNode {
  /** SHA-256 of the bearer token with which its kubelet authenticates. */
  readonly token: Buffer;
  /** The PodList that its kubelet gets, as JSON. Undefined if the node has no pods with `via: http`. */
  readonly list: { readonly body: Buffer; readonly sha256: string } | undefined;
}

/**
 * Reads and verifies all files of the directory.
 * @param previous is returned if the index is unchanged. Otherwise, its unchanged pod lists are reused
 * @throws Error if any file is missing, invalid or does not match the index. The message starts with the name of that file
 */
export function loadSnapshot(dir: string, previous?: Snapshot): Snapshot {
  const indexContent = read(dir, INDEX);
  const revision = sha256(indexContent);
  if (previous?.revision === revision) return previous;

  const index = withFileInError(INDEX, () => parseIndex(indexContent.toString()));
  const { tls, notAfter } = readTls(dir, index);

  const nodes = new Map<string, SnapshotNode>();
  for (const [node, entry] of Object.entries(index.nodes)) {
    const list = entry.list && readPodList(dir, node, entry.list.sha256, previous);
    nodes.set(node, { token: Buffer.from(entry.token, 'hex'), list });
  }
  return { index, revision, tls, notAfter, nodes };
}

/** Reads only the certificate and key, so that the server can respond with 503 if `loadSnapshot` fails. Undefined if they are invalid too. */
export function loadTls(dir: string): Snapshot['tls'] | undefined {
  try {
    return readTls(dir, parseIndex(read(dir, INDEX).toString())).tls;
  } catch {
    return undefined;
  }
}

function readTls(dir: string, index: ServedIndex): Pick<Snapshot, 'tls' | 'notAfter'> {
  const cert = read(dir, CERTIFICATE);
  verifyHash(CERTIFICATE, cert, index.tls.certificate);

  // `readStored` also finds an encrypted key. If it finds none, `read` reports the reason
  const stored = readStored(join(dir, KEY));
  if (stored?.isLocked) throw new Error(`${KEY} is encrypted, and was not decrypted`);
  const key = stored ? Buffer.from(stored.text) : read(dir, KEY);
  verifyHash(KEY, key, index.tls.key);

  const leaf = withFileInError(CERTIFICATE, () => new X509Certificate(cert));
  const isPair = withFileInError(KEY, () => leaf.checkPrivateKey(createPrivateKey(key)));
  if (!isPair) throw new Error(`${KEY} does not belong to ${CERTIFICATE}`);
  return { tls: { cert, key }, notAfter: new Date(leaf.validTo).toISOString() };
}

function readPodList(dir: string, node: string, digest: string, previous: Snapshot | undefined): SnapshotNode['list'] {
  const previousList = previous?.nodes.get(node)?.list;
  if (previousList?.sha256 === digest) return previousList;

  const file = listFile(node);
  const decrypted = readEncryptedList(dir, node);
  const body = decrypted === undefined ? read(dir, file) : Buffer.from(decrypted);
  verifyHash(file, body, digest);
  withFileInError(file, () => checkPodList(body));
  return { body, sha256: digest };
}

/** Rejects lists that would make the kubelet stop pods. */
function checkPodList(body: Buffer): void {
  const list = JSON.parse(body.toString()) as Json;
  if (below(list, 'kind') !== 'PodList') throw new Error('does not contain a PodList');

  const items = listAt(list, 'items');
  if (!items.length) throw new Error('contains no pods');

  const isPod = (pod: Json) =>
    below(pod, 'kind') === 'Pod' && textAt(pod, 'metadata', 'name') && listAt(pod, 'spec', 'containers').length;
  if (!items.every(isPod)) throw new Error('contains an invalid Pod');
}

function verifyHash(file: string, content: Buffer, expected: string): void {
  if (sha256(content) !== expected) throw new Error(`${file} does not match ${INDEX}`);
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
    // an error about a key could quote a part of it
    const why = file === KEY || !(error instanceof Error) ? 'cannot be used' : error.message;
    throw new Error(`${file} ${why}`);
  }
}
