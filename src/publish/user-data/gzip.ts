import { crc32, gunzipSync } from 'node:zlib';
import { newCache } from '../../util/cache.ts';
import { deflate } from '../../util/deflate/deflate.ts';
import { sha256 } from '../../util/sha256.ts';

/** The gzip header: maximum compression, no time, and an unknown operating system (RFC 1952 section 2.3). */
const HEADER = Buffer.from([0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 2, 255]);

/** Caches the results, because a payload is the same in all variants of user-data that are tried. */
const compressed = newCache<Buffer>();

/**
 * Compresses with gzip as much as possible. The result depends only on the content: otherwise Terraform would show changes.
 * @param boundaries see `deflate`
 */
export function compressFully(content: Buffer, boundaries = aroundBase64(content)): Buffer {
  return compressed(`${sha256(content)} ${boundaries}`, () => {
    const trailer = Buffer.alloc(8);
    trailer.writeUInt32LE(crc32(content));
    trailer.writeUInt32LE(content.length, 4);

    const result = Buffer.concat([HEADER, deflate(content, boundaries), trailer]);
    if (!gunzipSync(result).equals(content)) throw new Error('the compressed data differs from the original');
    return result;
  });
}

/** The number of characters above which base64 is compressed separately from the text around it. */
const LONG_BASE64 = 2000;

/** The offsets at which long base64 begins and ends. */
function aroundBase64(content: Buffer): readonly number[] {
  const offsets: number[] = [];
  for (const match of content.toString('latin1').matchAll(/[A-Za-z0-9+/]{64}[A-Za-z0-9+/\n]*/g)) {
    const [base64] = match;
    if (base64.length > LONG_BASE64) offsets.push(match.index, match.index + base64.length);
  }
  return offsets;
}
