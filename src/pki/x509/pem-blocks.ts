import { hasConflictMarkers } from '../../util/text.ts';

/** Splits PEM files into their blocks. `PemError` is the error for every damaged certificate or key file. */

/** What is wrong with a PEM file, as a phrase that follows the file name: `is truncated`. Never contains any content of the file. */
export class PemError extends Error {
  override readonly name = 'PemError';
  readonly hint: string | undefined;

  constructor(message: string, hint?: string) {
    super(message);
    this.hint = hint;
  }
}

/** One block of RFC 7468. */
export interface PemBlock {
  /** As in `BEGIN CERTIFICATE`. */
  readonly label: string;
  /** Encoded again, with a final newline: Go and OpenSSL cannot read every layout that is accepted here. */
  readonly pem: string;
  readonly der: Buffer;
}

export const MERGE_CONFLICT = 'has an unresolved merge conflict';
export const RESOLVE_CONFLICT =
  'take all of pki/ from the side that the cluster runs with, so that keys and certificates match: `git checkout BRANCH -- pki`';

const begin = '-----BEGIN ';
const dashes = '-----';
const base64 = /^[A-Za-z0-9+/\s]*={0,2}\s*$/;

/**
 * Parses the PEM blocks of a text in order, in any layout. Like Go and OpenSSL, it skips other text.
 * @throws PemError if a block is truncated or not base64, or if the text has conflict markers
 */
export function pemBlocks(text: string): readonly PemBlock[] {
  if (hasConflictMarkers(text)) throw new PemError(MERGE_CONFLICT, RESOLVE_CONFLICT);

  const blocks: PemBlock[] = [];
  let start = text.indexOf(begin);
  while (start >= 0) {
    const labelEnd = text.indexOf(dashes, start + begin.length);
    const label = text.slice(start + begin.length, labelEnd);
    if (labelEnd < 0 || label.includes('\n')) throw new PemError('contains an invalid BEGIN line');

    const ending = `${dashes}END ${label}${dashes}`;
    const bodyEnd = text.indexOf(ending, labelEnd);
    if (bodyEnd < 0) throw new PemError(`is truncated: the block "${label}" has no end`);

    const der = decode(label, text.slice(labelEnd + dashes.length, bodyEnd));
    blocks.push({ label, pem: pemOf(label, der), der });
    start = text.indexOf(begin, bodyEnd + ending.length);
  }
  return blocks;
}

/** Encodes DER like OpenSSL: base64 in lines of 64 characters, with a final newline. */
export function pemOf(label: string, der: Buffer): string {
  const lines = der.toString('base64').match(/.{1,64}/g) ?? [];
  return `${begin}${label}${dashes}\n${lines.join('\n')}\n${dashes}END ${label}${dashes}\n`;
}

/**
 * All blocks of a text in the layout of OpenSSL, without other text.
 * @throws PemError like `pemBlocks`
 */
export const canonicalPem = (text: string): string =>
  pemBlocks(text)
    .map(({ pem }) => pem)
    .join('');

function decode(label: string, written: string): Buffer {
  // newlines are escaped in values copied from JSON or an environment variable
  const body = written.replace(/\\r|\\n/g, '\n');
  if (body.includes('Proc-Type: 4,ENCRYPTED')) throw encryptedKeyError();
  if (!base64.test(body)) throw new PemError(`is damaged: the block "${label}" is not base64`);
  return Buffer.from(body, 'base64');
}

/** For encrypted private keys, which neither Kubernetes nor etcd supports. */
export function encryptedKeyError(): PemError {
  return new PemError(
    'is encrypted with a passphrase, which Kubernetes and etcd do not support',
    'decrypt it with: openssl pkey -in KEY -out KEY.plain',
  );
}

/** Returns the result of `read`; for damaged PEM, calls `report` and returns undefined. */
export function unlessDamaged<T>(read: () => T, report: (error: PemError) => void = () => {}): T | undefined {
  try {
    return read();
  } catch (error) {
    if (!(error instanceof PemError)) throw error;
    report(error);
    return undefined;
  }
}
