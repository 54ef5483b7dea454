/**
 * Reads bbolt, the file format of etcd's database and snapshots. It consists of pages with a header (number, type, number of elements,
 * number of further pages that belong to it), then their elements. Pages 0 and 1 contain the page size and the root of a tree of buckets,
 * each of which is a tree of keys (bbolt, internal/common: page.go, meta.go, bucket.go).
 */

/** The file is not a complete database. */
export class DamagedDatabase extends Error {}

const HEADER_BYTES = 16;
const ELEMENT_BYTES = 16;
const BUCKET_HEADER_BYTES = 16;
const BRANCH = 1;
const LEAF = 2;
const MAGIC = 0xed0cdaed;
/** The part of pages 0 and 1 before their checksum. */
const META_BYTES = 56;
/** A database has the page size of the machine that created it, so page 1 starts at one of these offsets. */
const PAGE_SIZES = [4096, 16384, 65536];
/** The start of a file that contains pages 0 and 1, whatever the page size. */
export const HEAD_BYTES = 2 * 65536;
/** Far more than etcd accepts in a request. Anything longer only looks like a page. */
const MAX_PAGE_BYTES = 256 * 1024 * 1024;

/** The offsets of the fields in each structure. */
const HEADER = { number: 0, kind: 8, elements: 10, furtherPages: 12 };
const META = { magic: 0, pageSize: 8, root: 16, transaction: 48 };
const BRANCH_ELEMENT = { child: 8 };
const LEAF_ELEMENT = { isBucket: 0, keyOffset: 4, keyBytes: 8, valueBytes: 12 };

const CHECKSUM_BYTES = 8;
const MIN_PAGE_SIZE = 1024;

const numberAt = (bytes: Buffer, at: number): number => Number(bytes.readBigUInt64LE(at));

function fnv64a(bytes: Buffer): bigint {
  return bytes.reduce((sum, byte) => BigInt.asUintN(64, (sum ^ BigInt(byte)) * 0x100000001b3n), 0xcbf29ce484222325n);
}

/**
 * Reads the page size and root page of the last complete transaction. bbolt writes them to pages 0 and 1 in turns (the "meta
 * pages"), so one valid page is enough.
 * @throws DamagedDatabase
 */
function metaIn(head: Buffer) {
  const valid = [0, ...PAGE_SIZES].flatMap((offset) => {
    const meta = head.subarray(offset + HEADER_BYTES, offset + HEADER_BYTES + META_BYTES + CHECKSUM_BYTES);
    if (meta.length < META_BYTES + CHECKSUM_BYTES || meta.readUInt32LE(META.magic) !== MAGIC) return [];

    const pageSize = meta.readUInt32LE(META.pageSize);
    const isValid = fnv64a(meta.subarray(0, META_BYTES)) === meta.readBigUInt64LE(META_BYTES);
    const isFirstOrSecondPage = offset === 0 || offset === pageSize;
    if (!isValid || !isFirstOrSecondPage || pageSize < MIN_PAGE_SIZE) return [];
    return { pageSize, root: numberAt(meta, META.root), transaction: numberAt(meta, META.transaction) };
  });

  const [last] = valid.sort((a, b) => b.transaction - a.transaction);
  if (!last) throw new DamagedDatabase('it has no valid header');
  return last;
}

/** Converts a key and its value. It must copy what it keeps of them. */
type ReadEntry<T> = (key: Buffer, value: Buffer) => T;

interface Page<T> {
  readonly children: readonly number[];
  readonly entries: readonly T[];
  /** Each bucket's name, with the number of its root page. A small bucket is stored inline, and has its only page instead. */
  readonly buckets: readonly (readonly [string, number | Page<T>])[];
}

/** The length in bytes of a page with its further pages; 0 if these bytes are not a branch or leaf page with this number. */
function lengthOf(page: Buffer, pageNumber: number, pageSize: number): number {
  const length = (1 + page.readUInt32LE(HEADER.furtherPages)) * pageSize;
  const isOfTree =
    numberAt(page, HEADER.number) === pageNumber && [BRANCH, LEAF].includes(page.readUInt16LE(HEADER.kind));
  return isOfTree && length <= MAX_PAGE_BYTES ? length : 0;
}

/** @returns undefined if an element is not within the page */
function parsePage<T>(page: Buffer, readEntry: ReadEntry<T>): Page<T> | undefined {
  if (page.length < HEADER_BYTES) return undefined;
  const kind = page.readUInt16LE(HEADER.kind);
  const end = HEADER_BYTES + page.readUInt16LE(HEADER.elements) * ELEMENT_BYTES;
  if (end > page.length) return undefined;

  const children: number[] = [];
  const entries: T[] = [];
  const buckets: Page<T>['buckets'][number][] = [];
  for (let at = HEADER_BYTES; at < end; at += ELEMENT_BYTES) {
    if (kind === BRANCH) {
      children.push(numberAt(page, at + BRANCH_ELEMENT.child));
      continue;
    }

    const keyAt = at + page.readUInt32LE(at + LEAF_ELEMENT.keyOffset);
    const valueAt = keyAt + page.readUInt32LE(at + LEAF_ELEMENT.keyBytes);
    const valueEnd = valueAt + page.readUInt32LE(at + LEAF_ELEMENT.valueBytes);
    if (keyAt < end || valueEnd > page.length) return undefined;

    const key = page.subarray(keyAt, valueAt);
    const value = page.subarray(valueAt, valueEnd);
    if (!page.readUInt32LE(at + LEAF_ELEMENT.isBucket)) {
      entries.push(readEntry(key, value));
      continue;
    }

    if (value.length < BUCKET_HEADER_BYTES) return undefined;
    // a root of 0 means that the only page of the bucket follows its header
    const root = numberAt(value, 0) || parsePage(value.subarray(BUCKET_HEADER_BYTES), readEntry);
    if (!root) return undefined;
    buckets.push([key.toString('latin1'), root]);
  }
  return { children, entries, buckets };
}

const invalidPage = (pageNumber: number) => new DamagedDatabase(`its page ${pageNumber} is missing or invalid`);

/**
 * Reads a database in one pass, so it can come from a stream. Free pages still contain old data: only those in a tree count.
 * @param produce passes the file to `take`, in pieces of any size
 * @returns the entries of each bucket, in the order of their keys
 * @throws DamagedDatabase
 */
export async function readBuckets<T>(
  produce: (take: (piece: Buffer) => Promise<void>) => Promise<void>,
  readEntry: ReadEntry<T>,
): Promise<ReadonlyMap<string, readonly T[]>> {
  // Pieces are buffered until they contain the next complete page. All pages are parsed first, and the trees are walked at the end.
  const pages = new Map<number, Page<T> | undefined>();
  let buffered: Buffer[] = [];
  let bufferedBytes = 0;
  let neededBytes = HEAD_BYTES;
  let pageNumber = 0;
  let meta: ReturnType<typeof metaIn> | undefined;

  const parseBuffered = (isEnd: boolean) => {
    let rest = Buffer.concat(buffered);
    meta ??= metaIn(rest);
    const { pageSize } = meta;

    // The loop advances by one page, even if a header claims further pages: the header may be that of a freed page, whose
    // further pages are in use again.
    neededBytes = pageSize;
    while (rest.length >= pageSize) {
      const length = lengthOf(rest, pageNumber, pageSize);
      if (length > rest.length && !isEnd) {
        neededBytes = length;
        break;
      }
      if (length && length <= rest.length) pages.set(pageNumber, parsePage(rest.subarray(0, length), readEntry));
      rest = rest.subarray(pageSize);
      pageNumber++;
    }

    buffered = [rest];
    bufferedBytes = rest.length;
    return meta;
  };

  await produce(async (piece) => {
    buffered.push(piece);
    bufferedBytes += piece.length;
    if (bufferedBytes >= neededBytes) parseBuffered(false);
  });

  const leavesOf = (root: number | Page<T>): readonly Page<T>[] => {
    const page = typeof root === 'number' ? pages.get(root) : root;
    if (!page) throw invalidPage(Number(root));
    // A valid tree has no page twice. Removing visited pages turns a cycle into an error.
    if (typeof root === 'number') pages.delete(root);
    return page.children.length ? page.children.flatMap(leavesOf) : [page];
  };
  const buckets = leavesOf(parseBuffered(true).root).flatMap((leaf) => leaf.buckets);
  return new Map(buckets.map(([name, root]) => [name, leavesOf(root).flatMap(({ entries }) => entries)]));
}

/** Reads a part of a file; less at its end. */
export type ReadPart = (offset: number, bytes: number) => Promise<Buffer>;

/** A deeper tree would be larger than any disk, so it must be damaged. */
const MAX_DEPTH = 16;

/**
 * The last entry of a bucket, from a few pages; undefined if it has none.
 * @throws DamagedDatabase
 */
export const lastEntry = async <T>(readPart: ReadPart, bucket: string, readEntry: ReadEntry<T>) =>
  (await readEntries(readPart, bucket, readEntry, (children) => children.slice(-1))).at(-1);

/**
 * The entries of a small bucket, from a few pages.
 * @throws DamagedDatabase
 */
export const allEntries = <T>(readPart: ReadPart, bucket: string, readEntry: ReadEntry<T>) =>
  readEntries(readPart, bucket, readEntry, (children) => children);

/** @param follow selects the children of a branch that are read */
async function readEntries<T>(
  readPart: ReadPart,
  bucket: string,
  readEntry: ReadEntry<T>,
  follow: (children: readonly number[]) => readonly number[],
): Promise<readonly T[]> {
  const { pageSize, root } = metaIn(await readPart(0, HEAD_BYTES));

  const pageAt = async (pageNumber: number, depth: number): Promise<Page<T>> => {
    const offset = pageNumber * pageSize;
    if (depth >= MAX_DEPTH || !Number.isSafeInteger(offset)) throw invalidPage(pageNumber);

    const first = await readPart(offset, pageSize);
    const length = first.length === pageSize ? lengthOf(first, pageNumber, pageSize) : 0;
    if (!length) throw invalidPage(pageNumber);

    const bytes = length > pageSize ? await readPart(offset, length) : first;
    const page = parsePage(bytes, readEntry);
    if (!page) throw invalidPage(pageNumber);
    return page;
  };

  const findBucket = async (pageNumber: number, depth: number): Promise<number | Page<T> | undefined> => {
    const { children, buckets } = await pageAt(pageNumber, depth);
    let found = buckets.find(([name]) => name === bucket)?.[1];
    for (const child of children) found ??= await findBucket(child, depth + 1);
    return found;
  };

  const entriesBelow = async (at: number | Page<T>, depth: number): Promise<readonly T[]> => {
    const { children, entries } = typeof at === 'number' ? await pageAt(at, depth) : at;
    const all = [...entries];
    for (const child of follow(children)) all.push(...(await entriesBelow(child, depth + 1)));
    return all;
  };

  const found = await findBucket(root, 0);
  return found === undefined ? [] : entriesBelow(found, 0);
}
