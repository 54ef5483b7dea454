import { BootstrapError } from '../../../util/errors.ts';
import type { CloudProvider, Form } from '../providers.ts';
import { compressFully } from './gzip.ts';

/** The last step for a user-data document: compression, and its size as the provider counts it. */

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
  if (compress === 'gzip') return encodeAs(document, form, provider, format);

  const triesCompression = format === 'tar' || provider.auto === 'smaller' || !fits(plain, provider);
  if (!triesCompression) return plain;

  const compressed = encodeAs(document, form, provider, format);
  return compressed.counted < plain.counted ? compressed : plain;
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
  const unsplit = encodeParts([document], form, provider, format);
  const payloadStart = format === 'cloud-config' && form !== 'plain' ? document.lastIndexOf(GZIP_IN_BASE64) : -1;
  if (fits(unsplit, provider) || payloadStart < 0) return unsplit;

  // text and base64 compress better apart. cloud-init reads all members of a gzip file (RFC 1952, section 2.2)
  const split = encodeParts(
    [document.subarray(0, payloadStart), document.subarray(payloadStart)],
    form,
    provider,
    format,
  );
  return split.counted < unsplit.counted ? split : unsplit;
}

/** How the packed payload starts. */
const GZIP_IN_BASE64 = ' H4sI';

function encodeParts(
  parts: readonly [Buffer, ...Buffer[]],
  form: Form,
  provider: CloudProvider,
  format: Format,
): Encoded {
  const [document] = parts;
  const content = inForm(parts, form);
  // most providers count bytes, and there are never fewer bytes than characters
  const counted = provider.counts === 'base64' ? 4 * Math.ceil(content.length / 3) : content.length;
  return { content, counted, form, extension: `${baseExtensionOf(document, format)}${EXTENSIONS[form]}` };
}

const EXTENSIONS: Readonly<Record<Form, string>> = { plain: '', gzip: '.gz', 'gzip+base64': '.gz.b64' };

function baseExtensionOf(document: Buffer, format: Format): string {
  if (format === 'ignition') return 'ign';
  if (format === 'tar') return 'tar';
  const header = '#cloud-config';
  return document.toString('latin1', 0, header.length) === header ? 'yaml' : 'mime';
}

/** Encodes base64 without line breaks, not even at the end: cloud-init's maybe_b64decode accepts nothing else. */
function inForm(parts: readonly Buffer[], form: Form): Buffer {
  if (form === 'plain') return Buffer.concat(parts);
  const packed = Buffer.concat(parts.map(compressFully));
  return form === 'gzip' ? packed : Buffer.from(packed.toString('base64'), 'latin1');
}

export const USER_DATA_FORMATS = ['cloud-config', 'ignition', 'tar'] as const;
export type Format = (typeof USER_DATA_FORMATS)[number];

/** Whether to compress; `auto`: if the provider supports it. */
export const COMPRESS = ['auto', 'gzip', 'none'] as const;
export type Compress = (typeof COMPRESS)[number];
