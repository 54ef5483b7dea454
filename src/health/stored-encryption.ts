import type { CallOptions } from '../clients/api-client.ts';
import { contentOf, keysBelow, keysHolding } from '../clients/etcd-client.ts';
import type { HttpClient } from '../clients/https-client.ts';
import { IDENTITY, keyNameOf, type Provider } from '../pki/encryption.ts';

const PREFIX = /^k8s:enc:([^:]{1,20}):v\d:([^:]{1,200}):/;

/** The encryption provider of a value in etcd, identified by its prefix. */
function providerOf(stored: string): Provider {
  const [, kind, name] = PREFIX.exec(stored) ?? [];
  return kind === undefined ? IDENTITY : `${kind}:${name}`;
}

/**
 * The keys in etcd of all objects of a resource, by encryption provider: `k8s:enc:secretbox:v1:3f2a91bc:…` (apiserver,
 * pkg/server/options/encryptionconfig). Only one object for each provider is transferred, the others are compared in etcd.
 * @param root --etcd-prefix
 * @throws ProbeError
 */
export async function storedWith(
  etcd: HttpClient,
  resource: string,
  root: string,
  options?: CallOptions,
): Promise<ReadonlyMap<Provider, readonly string[]>> {
  const found = new Map<Provider, readonly string[]>();
  for (const place of placesOf(resource)) {
    let rest = await keysBelow(etcd, `${root}/${place}/`, options);
    for (let [first] = rest; first !== undefined; [first] = rest) {
      const value = await contentOf(etcd, first, options);
      const text = value?.toString('latin1', 0, 256) ?? '';
      const [beginning] = PREFIX.exec(text) ?? [];
      const provider = providerOf(text);
      // unencrypted: custom resources in JSON, all others in the protobuf of Kubernetes (apimachinery, serializer/protobuf)
      const plain = text.startsWith('{') ? '{' : 'k8s\0';
      const same = new Set(await keysHolding(etcd, rest, beginning ?? plain, options));
      if (same.size) found.set(provider, [...(found.get(provider) ?? []), ...same]);
      // the first object may have been changed in the meantime
      rest = rest.filter((key) => key !== first && !same.has(key));
    }
  }
  return found;
}

/** Whether a provider can read objects that are stored like this. A KMS plugin is only identified by its name. */
export function isStoredBy(stored: Provider, provider: Provider): boolean {
  const [kind, name] = provider.split(':');
  return stored === (keyNameOf(provider) !== undefined || kind === 'kms' ? `${kind}:${name}` : provider);
}

/** Resources with a different name in etcd (kube-apiserver, pkg/kubeapiserver/default_storage_factory_builder.go). */
const PLACES: Readonly<Record<string, string>> = {
  endpoints: 'services/endpoints',
  'ingresses.networking.k8s.io': 'ingress',
  nodes: 'minions',
  replicationcontrollers: 'controllers',
  services: 'services/specs',
};

/** Built-in resources are stored by name, custom ones below their group; for groups in k8s.io, both are possible. */
function placesOf(resource: string): readonly string[] {
  const known = PLACES[resource];
  if (known !== undefined) return [known];
  const [name = '', ...group] = resource.split('.');
  const own = `${group.join('.')}/${name}`;
  if (!group.length) return [name];
  return group.length === 1 || resource.endsWith('.k8s.io') ? [name, own] : [own];
}

/** The resource of a path below the root: a known one, or derived from the path. */
function resourceAt(path: string, known: readonly string[]): string {
  const own = [...known, ...Object.keys(PLACES)].find((resource) =>
    placesOf(resource).some((place) => path.startsWith(`${place}/`)),
  );
  const [first = '', second = ''] = path.split('/');
  return own ?? (first.includes('.') ? `${second}.${first}` : first);
}

/** Reads an etcd snapshot from its beginning. */
type Read = () => AsyncIterable<Buffer>;

/**
 * The encryption providers of the objects in a snapshot, with their resources; unencrypted objects are left out. This works
 * without etcd, which new machines do not have yet.
 * @param root --etcd-prefix
 * @param known full names of resources; etcd's keys may contain only a part of them
 */
export async function snapshotWrittenWith(
  read: Read,
  root: string,
  known: readonly string[],
): Promise<ReadonlyMap<Provider, ReadonlySet<string>>> {
  const found = new Map<Provider, Set<string>>();
  for (const [key, { provider }] of await lastWriters(read)) {
    if (provider === IDENTITY || !key.startsWith(`${root}/`)) continue;
    const resources = found.get(provider) ?? new Set();
    found.set(provider, resources.add(resourceAt(key.slice(root.length + 1), known)));
  }
  return found;
}

/**
 * The file is a bbolt database: pages with a header (number, type, number of elements, number of further pages that belong to it),
 * then their elements. Page 0 contains the page size and the root of the tree (bbolt, internal/common: page.go, meta.go). Free
 * pages still contain old data, so only pages in the tree count.
 */
const HEADER_BYTES = 16;
const ELEMENT_BYTES = 16;
const [BRANCH, LEAF] = [1, 2];
const ROOT_OFFSET = HEADER_BYTES + 16;
const PAGE_SIZE_OFFSET = HEADER_BYTES + 8;
/** The bucket with the objects (etcd, server/mvcc/buckets). */
const BUCKET = 'key';

/** All pages in order; those for which `isWhole` is true together with the pages that belong to them. */
async function* pagesOf(read: Read, isWhole: (number: number) => boolean): AsyncGenerator<readonly [number, Buffer]> {
  let held: Buffer = Buffer.alloc(0);
  let [number, size] = [0, 0];
  for await (const piece of read()) {
    held = Buffer.concat([held, piece]);
    if (!size && held.length > ROOT_OFFSET) size = held.readUInt32LE(PAGE_SIZE_OFFSET);
    while (size && held.length >= size) {
      const pages = isWhole(number) ? 1 + held.readUInt32LE(12) : 1;
      if (held.length < pages * size) break;
      yield [number, held.subarray(0, pages * size)];
      held = held.subarray(pages * size);
      number += pages;
    }
  }
}

const numberAt = (page: Buffer, at: number): number => Number(page.readBigUInt64LE(at));

/** The elements of a page that are within its bounds. */
function elementsOf(page: Buffer): readonly number[] {
  const most = Math.min(page.readUInt16LE(10), Math.floor((page.length - HEADER_BYTES) / ELEMENT_BYTES));
  return Array.from({ length: most }, (_, i) => HEADER_BYTES + i * ELEMENT_BYTES);
}

/** The pages with the objects. */
async function leavesOf(read: Read): Promise<ReadonlySet<number>> {
  const branches = new Map<number, readonly number[]>();
  const buckets = new Map<number, number>();
  let root = 0;
  for await (const [number, page] of pagesOf(read, () => false)) {
    if (number === 0) root = numberAt(page, ROOT_OFFSET);
    // data inside of a larger element may look like a page
    if (numberAt(page, 0) !== number) continue;
    const kind = page.readUInt16LE(8);
    const child = (at: number) => numberAt(page, at + 8);
    if (kind === BRANCH) branches.set(number, elementsOf(page).map(child));
    if (kind !== LEAF) continue;
    for (const at of elementsOf(page)) {
      const [isBucket, key] = [page.readUInt32LE(at) === 1, at + page.readUInt32LE(at + 4)];
      if (isBucket && page.toString('latin1', key, key + page.readUInt32LE(at + 8)) === BUCKET)
        buckets.set(number, numberAt(page, key + BUCKET.length));
    }
  }
  const below = (number: number): readonly number[] => branches.get(number)?.flatMap(below) ?? [number];
  return new Set(below(root).flatMap((number) => below(buckets.get(number) ?? 0)));
}

interface LastWrite {
  /** Increases with each write. */
  readonly revision: string;
  readonly provider: Provider;
}

/** The last write of each object; etcd also keeps older ones, and records deletions. */
async function lastWriters(read: Read): Promise<ReadonlyMap<string, LastWrite>> {
  const leaves = await leavesOf(read);
  const last = new Map<string, LastWrite>();
  const isLeaf = (number: number) => number > 0 && leaves.has(number);
  for await (const [number, page] of pagesOf(read, isLeaf)) {
    if (!isLeaf(number)) continue;
    for (const at of elementsOf(page)) {
      const begin = at + page.readUInt32LE(at + 4);
      const end = begin + page.readUInt32LE(at + 8);
      const revision = page.toString('latin1', begin, end);
      const { key, value } = keyValueIn(page.subarray(end, end + page.readUInt32LE(at + 12)));
      if (revision > (last.get(key)?.revision ?? '')) last.set(key, { revision, provider: providerOf(value) });
    }
  }
  return last;
}

/** The key and the beginning of the value, in protobuf (etcd, mvccpb.KeyValue); deleted objects have no value. */
function keyValueIn(bytes: Buffer): { readonly key: string; readonly value: string } {
  let at = 0;
  const varint = (): number => {
    for (let [number, scale] = [0, 1]; ; scale *= 128) {
      const byte = bytes[at++] ?? 0;
      number += (byte & 127) * scale;
      if (byte < 128) return number;
    }
  };
  let [key, value] = ['', ''];
  while (at < bytes.length) {
    const [tag, number] = [varint(), varint()];
    if (tag % 8 !== 2) continue;
    if (tag >> 3 === 1) key = bytes.toString('utf8', at, at + number);
    if (tag >> 3 === 5) value = bytes.toString('latin1', at, Math.min(at + number, at + 256));
    at += number;
  }
  return { key, value };
}
