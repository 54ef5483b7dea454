import { existsSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { isObjectName } from '../../kubernetes/values/names.ts';
import { AGE_SUFFIX, readStored } from '../../pki/store.ts';

/**
 * The layout of the directory that `bootstrap serve` reads: an index, the server's certificate and key, and a PodList for each node.
 * published.ts writes it, and snapshot.ts reads it.
 */

/** Paths in the directory that `bootstrap serve` reads. */
export const INDEX = 'index.json';
export const CERTIFICATE = 'tls/server.crt';
export const KEY = 'tls/server.key';
export const LISTS = 'nodes';
/** For lists with secrets, if the keys are encrypted. */
export const ENCRYPTED_LISTS = 'encrypted';

/** JSON, because twenty thousand lists must be parsed quickly. The kubelet accepts both JSON and YAML. */
export function listFile(node: string): string {
  return `${LISTS}/${node}.json`;
}

export const encryptedListFile = (node: string): string => `${ENCRYPTED_LISTS}/${node}.json`;

/** What must be decrypted before the directory is read: a file, and a folder. */
export const encryptedServedFiles = (dir: string): readonly string[] => [
  join(dir, KEY + AGE_SUFFIX),
  join(dir, ENCRYPTED_LISTS),
];

/**
 * The list of a node, if it is stored encrypted.
 * @throws BootstrapError if it was not decrypted
 */
export const readEncryptedList = (dir: string, node: string): string | undefined =>
  existsSync(join(dir, listFile(node))) ? undefined : readStored(join(dir, encryptedListFile(node)))?.text;

/**
 * The index of that directory. It is written last and contains the hashes of all other files. If they do not match, the directory
 * is being changed and is not served.
 */
export interface ServedIndex {
  readonly version: 1;
  readonly cluster: string;
  /** `host:port` at which nodes connect to the server. */
  readonly endpoint: string;
  /** Seconds between two polls of a kubelet. */
  readonly pollSeconds: number;
  /** SHA-256 (hex) of the files. */
  readonly tls: { readonly certificate: string; readonly key: string };
  /** Every node with a token. */
  readonly nodes: Readonly<Record<string, ServedNodeEntry>>;
}

export interface ServedNodeEntry {
  /** SHA-256 (hex) of the node's token. */
  readonly token: string;
  /** The node's list of pods; missing if it has no pods by URL. */
  readonly list?: { readonly sha256: string; readonly pods: readonly string[] };
}

/** @throws Error with the reason why the index is invalid */
export function parseIndex(text: string): ServedIndex {
  const index = JSON.parse(text) as Partial<ServedIndex> | null;
  const { version, cluster, endpoint, pollSeconds, tls, nodes = {} } = index ?? {};
  if (version !== 1) throw new Error(`has version ${JSON.stringify(version)}, but only version 1 is supported`);

  const entries = Object.values(nodes);
  const lists = entries.flatMap(({ list }) => list ?? []);
  const digests = [
    tls?.certificate,
    tls?.key,
    ...entries.map(({ token }) => token),
    ...lists.map((list) => list.sha256),
  ];
  // the names of nodes are checked, because they become parts of paths
  const isValid =
    digests.every((digest = '') => /^[0-9a-f]{64}$/.test(digest)) && Object.keys(nodes).every(isObjectName);
  if (!isValid || !tls || cluster === undefined || endpoint === undefined || pollSeconds === undefined)
    throw new Error('is incomplete');
  return { version, cluster, endpoint, pollSeconds, tls, nodes };
}

/** The index in `dir`; undefined if it is missing or invalid. */
export function publishedIndex(dir: string): ServedIndex | undefined {
  try {
    return parseIndex(readFileSync(join(dir, INDEX), 'utf8'));
  } catch {
    return undefined;
  }
}
