import { hash } from 'node:crypto';

/** The SHA-256 hash in hexadecimal digits. */
export function sha256(content: string | Buffer): string {
  return hash('sha256', content);
}
