import { existsSync, lstatSync, readdirSync, readFileSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { openedText } from '../../pki/age/age.ts';
import type { KeyPair } from '../../pki/pki.ts';
import { AGE_SUFFIX, filesToWrite, readRawFile, readStored } from '../../pki/store.ts';
import type { ServedNode } from '../../render/layout.ts';
import { podNameOf } from '../../render/static-pods/static-pod.ts';
import {
  type AtomicFile,
  makeDirectory,
  removeFiles,
  removeStaleTemps,
  writeFilesAtomic,
} from '../../util/atomic-file.ts';
import { BootstrapError } from '../../util/errors.ts';
import { isMap, type Json, type JsonMap, listAt, textAt } from '../../util/json.ts';
import { type Secret, SecretText } from '../../util/secret.ts';
import { sha256 } from '../../util/sha256.ts';
import {
  CERTIFICATE,
  ENCRYPTED_LISTS,
  encryptedListFile,
  INDEX,
  KEY,
  LISTS,
  listFile,
  publishedIndex,
  readEncryptedList,
  type ServedIndex,
  type ServedNodeEntry,
} from './layout.ts';

/**
 * Publishes the static pods with `via: http`: writes each node's pod list to the directory that `bootstrap serve` reads (layout.ts). A
 * running server picks the change up, and kubelets get it with their next poll.
 */

export interface WantedServed extends Pick<ServedIndex, 'cluster' | 'endpoint' | 'pollSeconds'> {
  /** Nodes that get pods by URL. */
  readonly served: readonly ServedNode[];
  /** Node name → its token, for all nodes, including those without pods. */
  readonly tokens: ReadonlyMap<string, SecretText>;
  readonly tls: KeyPair;
  /** Recipients for whom the server's key is encrypted, as in `pki/`; undefined = unencrypted. */
  readonly recipients?: readonly string[] | undefined;
}

export interface ServedChange {
  readonly node: string;
  readonly kind: 'create' | 'change' | 'remove';
  /** `namespace/name`, or only the name in kube-system. */
  readonly pods: readonly { readonly name: string; readonly kind: 'start' | 'restart' | 'stop' }[];
}

/**
 * The maximum size of a list. The kubelet rejects responses that reach its maxConfigLength of 10 MiB
 * (pkg/kubelet/config/common.go; ReadAtMost of k8s.io/utils/io).
 */
const MAX_LIST_BYTES = 10 * 1024 * 1024 - 1;

/**
 * Finds out how publishing would change the nodes' pods.
 * @param wanted undefined if nothing should be served
 * @param chosen the nodes whose lists may change; default all
 */
export function planServed(
  dir: string,
  wanted: Pick<WantedServed, 'served'> | undefined,
  chosen?: ReadonlySet<string>,
): readonly ServedChange[] {
  const published = publishedLists(dir);
  const next = new Map((wanted?.served ?? []).map(({ node, pods }) => [node, pods]));
  const nodes = [...new Set([...next.keys(), ...[...published.keys()].sort()])];

  const changes: ServedChange[] = [];
  for (const node of nodes.filter((each) => isChosen(each, chosen))) {
    const before = published.get(node);
    const after = next.get(node);
    const pods = podChanges(before ?? [], after ?? []);
    if (!pods.length) continue;

    if (!before) changes.push({ node, kind: 'create', pods });
    else if (!after) changes.push({ node, kind: 'remove', pods });
    else changes.push({ node, kind: 'change', pods });
  }
  return changes;
}

const isChosen = (node: string, chosen: ReadonlySet<string> | undefined): boolean => !chosen || chosen.has(node);

/**
 * Writes the desired state to the server's directory: every file atomically, the index last. Then deletes lists that are no
 * longer in the index. The directory contains no CA key. The caller must hold the lock of the cluster directory.
 * @param chosen the nodes whose lists may change
 * @returns whether anything was written
 * @throws BootstrapError if a file cannot be written, or a list is larger than the kubelet's limit
 */
export async function publishServed(
  dir: string,
  wanted: WantedServed | undefined,
  chosen?: ReadonlySet<string>,
): Promise<boolean> {
  if (!wanted) return unpublishAll(dir);

  // nodes that were not chosen keep their published lists, unless they have left the cluster, and so have no token
  const kept = [...publishedLists(dir)].filter(([node]) => !isChosen(node, chosen) && wanted.tokens.has(node));
  const lists = new Map(kept);
  for (const { node, pods } of wanted.served) if (isChosen(node, chosen)) lists.set(node, pods);
  // a kept list is secret if it was published encrypted, and so has no plain file
  const isSecret = (node: string) =>
    isChosen(node, chosen)
      ? wanted.served.some((each) => each.node === node && each.isSecret)
      : !existsSync(join(dir, listFile(node)));
  const secret = new Set(wanted.recipients ? [...lists.keys()].filter(isSecret) : []);
  const files = filesOf(dir, wanted, lists, secret);

  await makeDirectory(dir, 0o700);
  const folders = ['tls', LISTS, ...(secret.size ? [ENCRYPTED_LISTS] : [])];
  for (const name of folders) await makeDirectory(join(dir, name), 0o700);
  for (const name of ['', ...folders]) removeStaleTemps(join(dir, name));

  const encrypted = [...secret].map((node) => ({
    path: join(dir, encryptedListFile(node)),
    content: new SecretText(listText(node, lists.get(node) ?? [])),
  }));
  const secretFiles = await changedSecrets([{ path: join(dir, KEY), content: wanted.tls.key }, ...encrypted], wanted);
  const changed = [...secretFiles, ...files].filter(differsOnDisk);
  const current = new Set(
    [...lists.keys()].map((node) => (secret.has(node) ? encryptedListFile(node) + AGE_SUFFIX : listFile(node))),
  );
  const leftovers = listFiles(dir).filter((file) => !current.has(file));

  // the index is written last: until then, the server sees hashes that do not match, and waits
  if (changed.length) await writeFilesAtomic(changed);
  for (const file of leftovers) rmSync(join(dir, file), { force: true });
  removeUnusedKey(dir, wanted);
  return changed.length > 0;
}

/**
 * Replaces only the server's certificate and key.
 * @param index the published one
 */
export async function publishCertificate(dir: string, index: ServedIndex, wanted: WantedServed): Promise<void> {
  await writeFilesAtomic([
    ...(await changedSecrets([{ path: join(dir, KEY), content: wanted.tls.key }], wanted)),
    servedFile(dir, CERTIFICATE, wanted.tls.certificate),
    indexFile(dir, { ...index, tls: hashKeyPair(wanted.tls) }),
  ]);
  removeUnusedKey(dir, wanted);
}

/** Removes the unencrypted key file if the key is stored encrypted, and the encrypted file otherwise. */
const removeUnusedKey = (dir: string, { recipients }: WantedServed): void =>
  rmSync(join(dir, recipients ? KEY : KEY + AGE_SUFFIX), { force: true });

const hashKeyPair = ({ certificate, key }: KeyPair) => ({
  certificate: sha256(certificate),
  key: sha256(key.reveal()),
});

const servedFile = (dir: string, name: string, content: string): AtomicFile => ({
  path: join(dir, name),
  content,
  mode: 0o600,
});

const indexFile = (dir: string, index: ServedIndex) =>
  servedFile(dir, INDEX, `${JSON.stringify(index, undefined, 1)}\n`);

/** The files that are never encrypted: the certificate, the lists of the nodes that are not in `secret`, and the index. */
function filesOf(
  dir: string,
  { cluster, endpoint, pollSeconds, tls, tokens }: WantedServed,
  lists: ReadonlyMap<string, readonly JsonMap[]>,
  secret: ReadonlySet<string>,
): readonly AtomicFile[] {
  const texts = new Map([...lists].map(([node, pods]) => [node, listText(node, pods)]));
  const sorted = [...tokens].sort(([a], [b]) => (a < b ? -1 : 1));
  const nodes = sorted.map(([node, token]): readonly [string, ServedNodeEntry] => {
    const text = texts.get(node);
    const pods = (lists.get(node) ?? []).map(podNameOfManifest);
    const list = text === undefined ? undefined : { sha256: sha256(text), pods };
    return [node, { token: sha256(token.reveal()), ...(list && { list }) }];
  });

  return [
    servedFile(dir, CERTIFICATE, tls.certificate),
    ...[...texts].flatMap(([node, text]) => (secret.has(node) ? [] : servedFile(dir, listFile(node), text))),
    indexFile(dir, {
      version: 1,
      cluster,
      endpoint,
      pollSeconds,
      tls: hashKeyPair(tls),
      nodes: Object.fromEntries(nodes),
    }),
  ];
}

const listFiles = (dir: string, folders = [LISTS, ENCRYPTED_LISTS]): readonly string[] =>
  folders
    .filter((folder) => existsSync(join(dir, folder)))
    .flatMap((folder) => readdirSync(join(dir, folder)).map((name) => `${folder}/${name}`))
    .filter((file) => /\.json(?:\.age)?$/.test(file));

/**
 * The files to write for these secrets. Skips a secret whose encrypted file already has this content, because encrypting it
 * again would give different bytes.
 */
function changedSecrets(files: readonly { path: string; content: Secret }[], { recipients }: WantedServed) {
  const changed = files.filter(({ path, content }) => {
    const encrypted = recipients && readRawFile(path + AGE_SUFFIX)?.text;
    return encrypted === undefined || openedText(encrypted) !== content.reveal();
  });
  return filesToWrite(changed, recipients);
}

/** Encrypts or decrypts the server's key and its lists with secrets, like the keys in `pki/`. */
export async function convertServedFiles(dir: string, recipients: readonly string[] | undefined): Promise<void> {
  const lists = listFiles(dir, [ENCRYPTED_LISTS]).map((file) => file.replace(/\.age$/, ''));
  for (const path of [KEY, ...lists].map((file) => join(dir, file))) {
    const stored = readStored(path);
    // `apply` replaces a file that cannot be decrypted
    if (!stored || stored.isLocked) continue;

    const files = await filesToWrite([{ path, content: new SecretText(stored.text) }], recipients);
    await writeFilesAtomic(files, { readBack: true });
    await removeFiles([recipients ? path : path + AGE_SUFFIX]);
  }
}

/** Deletes everything that is published. A server that still runs then reports an error. */
function unpublishAll(dir: string): boolean {
  if (!existsSync(join(dir, INDEX))) return false;
  for (const name of [INDEX, LISTS, ENCRYPTED_LISTS, 'tls']) rmSync(join(dir, name), { recursive: true, force: true });
  return true;
}

/** The published pods of each node. Unreadable lists are left out, so that they are written again. */
function publishedLists(dir: string): ReadonlyMap<string, readonly JsonMap[]> {
  const lists = new Map<string, readonly JsonMap[]>();
  for (const [node, { list }] of Object.entries(publishedIndex(dir)?.nodes ?? {})) {
    const pods = list ? readList(dir, node) : [];
    if (pods.length) lists.set(node, pods);
  }
  return lists;
}

function readList(dir: string, node: string): readonly JsonMap[] {
  try {
    const text = readEncryptedList(dir, node) ?? readFileSync(join(dir, listFile(node)), 'utf8');
    return listAt(JSON.parse(text) as Json, 'items').filter(isMap);
  } catch {
    return [];
  }
}

function listText(node: string, pods: readonly JsonMap[]): string {
  const text = `${JSON.stringify({ apiVersion: 'v1', kind: 'PodList', metadata: {}, items: pods })}\n`;
  if (!pods.length) throw new Error(`an empty list would stop all pods of ${node}`);
  if (Buffer.byteLength(text) <= MAX_LIST_BYTES) return text;

  const what = `its pods with \`via: http\` have ${Buffer.byteLength(text)} bytes`;
  throw new BootstrapError('cluster-file', `${node}: ${what}, but the kubelet only accepts ${MAX_LIST_BYTES}`, {
    hint: 'use `via: file` for some of them',
  });
}

/** How a new list changes the pods that a kubelet gets by URL. */
export function podChanges(before: readonly JsonMap[], after: readonly JsonMap[]): ServedChange['pods'] {
  const texts = (pods: readonly JsonMap[]) => new Map(pods.map((pod) => [podNameOfManifest(pod), JSON.stringify(pod)]));
  const old = texts(before);
  const next = texts(after);

  const names = [...new Set([...old.keys(), ...next.keys()])].sort();
  const changed = names.filter((name) => old.get(name) !== next.get(name));
  return changed.map((name) => {
    if (!old.has(name)) return { name, kind: 'start' };
    return { name, kind: next.has(name) ? 'restart' : 'stop' };
  });
}

function podNameOfManifest(pod: JsonMap): string {
  return podNameOf(textAt(pod, 'metadata', 'namespace') || 'default', textAt(pod, 'metadata', 'name'));
}

function differsOnDisk({ path, content, mode }: AtomicFile): boolean {
  const stat = lstatSync(path, { throwIfNoEntry: false });
  return !stat?.isFile() || (stat.mode & 0o7777) !== mode || readFileSync(path, 'utf8') !== content;
}
