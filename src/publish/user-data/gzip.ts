import { gunzipSync } from 'node:zlib';
import { gzip } from 'libdeflate';

const HIGHEST_LEVEL = 12;

/**
 * Compresses with gzip as much as possible. Unlike that of node:zlib, the result does not depend on the version of
 * Node.js or on the CPU, so Terraform shows no changes. It is also 7 % smaller, which AWS's limit needs.
 */
export function compressFully(content: Buffer): Buffer {
  const listeners = process.listeners('uncaughtException');
  const result = Buffer.from(gzip(content, HIGHEST_LEVEL));
  // the library's loader adds a listener that would end the process before an internal error is reported
  for (const each of process.listeners('uncaughtException'))
    if (!listeners.includes(each)) process.off('uncaughtException', each);

  if (!gunzipSync(result).equals(content)) throw new Error('the compressed data differs from the original');
  return result;
}
