import { constants, deflateRawSync, gunzipSync, gzipSync, type ZlibOptions } from 'node:zlib';
import { BootstrapError } from '../../util/errors.ts';
import type { CloudProvider, Form } from './providers.ts';

/** A document in the form in which it is passed to the provider. */
export interface Encoded {
  readonly content: Buffer;
  /** The size in bytes, as the provider's limit counts it. */
  readonly counted: number;
  readonly form: Form;
  /** The file name extension without the first dot: `yaml.gz`. */
  readonly extension: string;
}

/**
 * Compresses a document for a provider and calculates its size as the provider does. Ignition documents are never compressed
 * here, because their contents already are.
 * @throws BootstrapError `usage` if compression was requested, but the provider does not support it
 */
export function encode(document: Buffer, provider: CloudProvider, compress: Compress, format: Format): Encoded {
  const plain = encodeAs(document, 'plain', provider, format);
  if (compress === 'none' || format === 'ignition') return plain;
  const form = compressedForm(provider, format);
  if (form === undefined) {
    if (compress === 'auto') return plain;
    throw new BootstrapError('usage', `--compress gzip: ${provider.title} only supports plain text as user-data`, {
      hint: 'use `--compress auto`: the files in the user-data are compressed anyway',
    });
  }
  const compressed = encodeAs(document, form, provider, format);
  if (compress === 'gzip') return compressed;
  const isWanted = format === 'tar' || provider.auto === 'smaller' || !fits(plain, provider);
  return isWanted && compressed.counted < plain.counted ? compressed : plain;
}

/** The document in a file that has an extension of {@link encode}. @throws if it is damaged */
export function decode(content: Buffer, file: string): Buffer {
  if (file.endsWith(EXTENSIONS['gzip+base64'])) return gunzipSync(Buffer.from(content.toString(), 'base64'));
  return file.endsWith(EXTENSIONS.gzip) ? gunzipSync(content) : content;
}

export function fits({ counted }: Encoded, { limit }: CloudProvider): boolean {
  return limit === undefined || counted <= limit;
}

/** Tar archives are not passed to a provider, so they can always be binary. */
function compressedForm({ gzip }: CloudProvider, format: Format): Form | undefined {
  if (format === 'tar' || gzip === 'binary') return 'gzip';
  return gzip === 'base64' ? 'gzip+base64' : undefined;
}

function encodeAs(document: Buffer, form: Form, provider: CloudProvider, format: Format): Encoded {
  const content = inForm(document, form);
  // most providers count bytes, and there are never fewer bytes than characters
  const counted = provider.counts === 'base64' ? 4 * Math.ceil(content.length / 3) : content.length;
  return { content, counted, form, extension: `${nameOf(document, format)}${EXTENSIONS[form]}` };
}

const EXTENSIONS: Readonly<Record<Form, string>> = { plain: '', gzip: '.gz', 'gzip+base64': '.gz.b64' };

function nameOf(document: Buffer, format: Format): string {
  if (format === 'ignition') return 'ign';
  if (format === 'tar') return 'tar';
  return document.subarray(0, 13).toString('latin1') === '#cloud-config' ? 'yaml' : 'mime';
}

/** Encodes base64 without line breaks, not even at the end: cloud-init's maybe_b64decode accepts nothing else. */
function inForm(document: Buffer, form: Form): Buffer {
  if (form === 'plain') return document;
  const packed = compressFully(document);
  return form === 'gzip' ? packed : Buffer.from(packed.toString('base64'), 'latin1');
}

export const USER_DATA_FORMATS = ['cloud-config', 'ignition', 'tar'] as const;
export type Format = (typeof USER_DATA_FORMATS)[number];

/** Whether to compress; `auto`: if the provider supports it. */
export const COMPRESS = ['auto', 'gzip', 'none'] as const;
export type Compress = (typeof COMPRESS)[number];

/** Offset of the byte for the operating system (RFC 1952 section 2.3), and its value for an unknown one. */
const SYSTEM_OFFSET = 9;
const UNKNOWN = 255;
/** Around the compressed blocks. The trailer depends only on the content. */
const [HEADER_BYTES, TRAILER_BYTES] = [10, 8];

/**
 * zlib starts a new block with new Huffman codes after 64 << memLevel symbols (deflate.c, deflateInit2_). Mixed text, DER and
 * base64 benefit from separate codes, but every block adds overhead. The best value can only be found by trying.
 */
const MEM_LEVELS = [3, 4, 5, 6, 7, 8, 9] as const;

/** Compresses with gzip as much as zlib can. The result depends only on the content and the zlib version. */
export function compressFully(content: Buffer): Buffer {
  const whole = shortest(MEM_LEVELS.map((memLevel) => gzipSync(content, { level: 9, memLevel })));
  whole[SYSTEM_OFFSET] = UNKNOWN;
  const blocks = separateBlocks(content);
  if (!blocks) return whole;
  return shortest([whole, Buffer.concat([whole.subarray(0, HEADER_BYTES), ...blocks, whole.subarray(-TRAILER_BYTES)])]);
}

/** Compresses the parts of a cloud-config or a payload that have different kinds of content, each with its own Huffman codes. */
function separateBlocks(content: Buffer): readonly Buffer[] | undefined {
  const text = content.toString('latin1');
  const part = (from: number, to?: number, strategy: number = constants.Z_DEFAULT_STRATEGY) =>
    deflate(content.subarray(from, to), {
      strategy,
      ...(from > 0 && { dictionary: content.subarray(0, from) }),
      ...(to !== undefined && { finishFlush: constants.Z_SYNC_FLUSH }),
    });
  // base64 of compressed data has no useful repetitions; a separate block without references saves 200 bytes
  const base64 = /(?<=: )[A-Za-z0-9+/]{1000,}/.exec(text);
  if (base64) {
    const end = base64.index + base64[0].length;
    return [part(0, base64.index), part(base64.index, end, constants.Z_HUFFMAN_ONLY), part(end)];
  }
  // the list of a payload, its certificates and keys, its YAML files
  const keys = text.indexOf('\nend\n') + '\nend\n'.length;
  const yaml = text.indexOf('apiVersion', keys);
  if (!text.includes('\nend\n') || yaml <= keys) return undefined;
  return [part(0, keys), shortest([part(keys, yaml), part(keys, yaml, constants.Z_FILTERED)]), part(yaml)];
}

const deflate = (content: Buffer, options: ZlibOptions): Buffer =>
  shortest(MEM_LEVELS.map((memLevel) => deflateRawSync(content, { level: 9, memLevel, ...options })));

const shortest = (all: readonly Buffer[]): Buffer =>
  all.reduce((best, next) => (next.length < best.length ? next : best));
