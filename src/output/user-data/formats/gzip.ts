import { gunzipSync } from 'node:zlib';
import { gzip } from 'libdeflate';

/** The first level that searches for the cheapest matches. 12 takes twice as long, and saves 0.2 %. */
const LEVEL = 10;

/**
 * Compresses with gzip. Unlike that of node:zlib, the result does not depend on the version of
 * Node.js or on the CPU, so Terraform shows no changes. It is also 7 % smaller, which AWS's limit needs.
 */
export function compressFully(content: Buffer): Buffer {
  const listeners = process.listeners('uncaughtException');
  const result = Buffer.from(gzip(content, LEVEL));
  // the library's loader adds a listener that would end the process before an internal error is reported
  for (const each of process.listeners('uncaughtException'))
    if (!listeners.includes(each)) process.off('uncaughtException', each);

  if (!gunzipSync(result).equals(content)) throw new Error('the compressed data differs from the original');
  return result;
}
