import type { SnapshotFile } from '../machines/agent.ts';

type Read = SnapshotFile['read'];

/** The objects in an etcd snapshot. */
export interface SnapshotContents {
  /** Of the last write. */
  readonly revision: number;
  /** Key → the beginning of its value. */
  readonly values: ReadonlyMap<string, string>;
  /** The complete ConfigMap `kube-system/bootstrap`, in the storage format of the API, which is binary; '' if it is missing. */
  readonly identity: string;
}

const IDENTITY = '/configmaps/kube-system/bootstrap';

const known = new WeakMap<Read, Promise<SnapshotContents>>();

/** Reads a snapshot without etcd, which new machines do not have yet. Each one is read once. @throws RangeError if it is damaged */
export function contentsOf({ read }: Pick<SnapshotFile, 'read'>): Promise<SnapshotContents> {
  const contents = known.get(read) ?? readContents(read);
  known.set(read, contents);
  return contents;
}

/**
 * The file is a bbolt database: pages with a header (number, type, number of elements, number of further pages that belong to it),
 * then their elements. Pages 0 and 1 contain the page size and the root of the tree (bbolt, internal/common: page.go, meta.go). Free
 * pages still contain old data, so only pages in the tree count.
 */
const HEADER_BYTES = 16;
const ELEMENT_BYTES = 16;
const MIN_PAGE_BYTES = 1024;
const [BRANCH, LEAF] = [1, 2];
const ROOT_OFFSET = HEADER_BYTES + 16;
const TRANSACTION_OFFSET = HEADER_BYTES + 48;
const PAGE_SIZE_OFFSET = HEADER_BYTES + 8;
/** The bucket with the objects (etcd, server/mvcc/buckets). */
const BUCKET = 'key';

/** All pages in order; those for which `isWhole` is true together with the pages that belong to them. */
async function* pagesOf(read: Read, isWhole: (number: number) => boolean): AsyncGenerator<readonly [number, Buffer]> {
  let held: Buffer = Buffer.alloc(0);
  let [number, size] = [0, 0];
  for await (const piece of read()) {
    held = Buffer.concat([held, piece]);
    if (!size && held.length > ROOT_OFFSET) size = Math.max(MIN_PAGE_BYTES, held.readUInt32LE(PAGE_SIZE_OFFSET));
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
  let [root, transaction] = [0, -1];
  for await (const [number, page] of pagesOf(read, () => false)) {
    // bbolt writes these two pages in turns
    if (number < 2 && numberAt(page, TRANSACTION_OFFSET) > transaction)
      [root, transaction] = [numberAt(page, ROOT_OFFSET), numberAt(page, TRANSACTION_OFFSET)];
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

async function readContents(read: Read): Promise<SnapshotContents> {
  const leaves = await leavesOf(read);
  // etcd also keeps older writes, and records deletions
  const last = new Map<string, { readonly revision: string; readonly value: string }>();
  const isLeaf = (number: number) => number > 0 && leaves.has(number);
  let newest = 0;
  for await (const [number, page] of pagesOf(read, isLeaf)) {
    if (!isLeaf(number)) continue;
    for (const at of elementsOf(page)) {
      const begin = at + page.readUInt32LE(at + 4);
      const end = begin + page.readUInt32LE(at + 8);
      const revision = page.toString('latin1', begin, end);
      const { key, value } = keyValueIn(page.subarray(end, end + page.readUInt32LE(at + 12)));
      if (revision > (last.get(key)?.revision ?? '')) last.set(key, { revision, value });
      newest = Math.max(newest, Number(page.readBigUInt64BE(begin)));
    }
  }
  const values = new Map([...last].flatMap(([key, { value }]) => (value ? [[key, value] as const] : [])));
  return { revision: newest, values, identity: [...values].find(([key]) => key.endsWith(IDENTITY))?.[1] ?? '' };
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
    if (tag >> 3 === 5)
      value = bytes.toString('latin1', at, at + (key.endsWith(IDENTITY) ? number : Math.min(number, 256)));
    at += number;
  }
  return { key, value };
}
