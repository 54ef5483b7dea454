/** Packs and unpacks tar archives in memory. */

import type { TarHeader } from 'modern-tar';

export interface TarFile {
  /** Relative, with `/` as separator. */
  readonly path: string;
  readonly content: Buffer;
}

/**
 * Packs files reproducibly. They belong to root and are readable only by it, so that unpacking them with these permissions exposes
 * nothing.
 */
export async function packFiles(files: readonly TarFile[]): Promise<Buffer> {
  return packEntries(
    files.map(({ path, content }) => ({
      header: { name: path, type: 'file', size: content.length, mode: 0o600, uid: 0, gid: 0 },
      body: content,
    })),
  );
}

/** An entry of a tar. All entries have the same time stamp, so that the result is reproducible. */
export interface TarEntry {
  readonly header: Omit<TarHeader, 'mtime'>;
  readonly body?: Buffer;
}

export async function packEntries(entries: readonly TarEntry[]): Promise<Buffer> {
  // loaded on demand: most commands do not connect to nodes
  const { packTar } = await import('modern-tar');
  const mtime = new Date(0);
  const tar = await packTar(entries.map(({ header, ...rest }) => ({ header: { ...header, mtime }, ...rest })));
  return Buffer.from(tar.buffer, tar.byteOffset, tar.byteLength);
}

const BLOCK_BYTES = 512;

/** The first file whose path matches, for callers that cannot await `unpackFiles`. Only paths of up to 100 bytes are found. */
export function findFile(tar: Buffer, path: RegExp): Buffer | undefined {
  for (let at = 0; at + BLOCK_BYTES <= tar.length;) {
    // the name and the octal size in a ustar header
    const name = tar.toString('utf8', at, at + 100).replace(/\0.*/s, '');
    const size = Math.max(0, Number.parseInt(tar.toString('latin1', at + 124, at + 136), 8) || 0);
    at += BLOCK_BYTES;
    if (path.test(name)) return tar.subarray(at, at + size);
    at += Math.ceil(size / BLOCK_BYTES) * BLOCK_BYTES;
  }
  return undefined;
}

/**
 * Unpacks the files in a tar, by path without a leading `./`. Empty for an empty buffer.
 * @throws Error if it is damaged or truncated
 */
export async function unpackFiles(tar: Buffer): Promise<ReadonlyMap<string, Buffer>> {
  if (tar.length === 0) return new Map();
  const { unpackTar } = await import('modern-tar');
  const entries = await unpackTar(tar, { strict: true });
  const files = entries.filter(({ header }) => (header.type ?? 'file') === 'file');
  return new Map(files.map(({ header, data }) => [header.name.replace(/^\.\//, ''), Buffer.from(data ?? [])]));
}
