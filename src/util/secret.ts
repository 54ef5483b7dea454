/** Types that keep secrets and private keys apart from other text, and functions that recognize them. */

import { inspect } from 'node:util';

/** A text that is printed as `[secret]` everywhere; only `reveal()` returns it. */
export abstract class Secret {
  readonly #text: string;

  constructor(text: string) {
    this.#text = text;
  }

  /** The text itself. Pass it only to its recipient. */
  reveal(): string {
    return this.#text;
  }

  toString(): string {
    return '[secret]';
  }

  toJSON(): string {
    return '[secret]';
  }

  [inspect.custom](): string {
    return '[secret]';
  }
}

/** A single-line secret, such as a token. */
export class SecretText extends Secret {
  declare readonly kind: 'text';
}

/** Base64 of `-----BEGIN` and everything after it. */
const ENCODED_PEM = /LS0tLS1CRUdJTi[A-Za-z0-9+/=]+/g;

/** Whether a text contains a private key or an age identity, also in base64 as in kubeconfigs. */
export function holdsKey(text: string): boolean {
  const isKey = (each: string) => /PRIVATE KEY-----|AGE-SECRET-KEY-1/.test(each);
  const encoded = text.match(ENCODED_PEM) ?? [];
  return isKey(text) || encoded.some((base64) => isKey(Buffer.from(base64, 'base64').toString('latin1')));
}

/** One or more public PEM blocks: certificates, public keys. */
export type Pem = string & { readonly __brand: 'Pem' };

/** A private PEM block, which may only be written to files with mode 0600. */
export class SecretPem extends Secret {
  declare readonly kind: 'pem';
}

/** Shorter texts are words such as `true`, which would make a message unreadable if they were hidden. */
const MIN_SECRET_LENGTH = 6;
/** Programs also print parts of a value, such as one line or its beginning. */
const MIN_PART_LENGTH = 8;

/** Replaces secrets in the output of another program, also if they are escaped, in base64, or incomplete. */
export function withoutSecrets(text: string, secrets: readonly string[]): string {
  const isLongEnough = ({ length }: string) => length >= MIN_SECRET_LENGTH;
  const relevant = secrets.filter(isLongEnough);
  const isHidden = new Array<boolean>(text.length).fill(false);

  const lines = relevant.flatMap((secret) => secret.split('\n')).filter(isLongEnough);
  for (const line of lines) {
    for (const match of text.matchAll(anyEscaping(line)))
      isHidden.fill(true, match.index, match.index + match[0].length);
  }

  const parts = partsOf(relevant);
  for (let i = 0; i < text.length; i++)
    if (parts.has(text.slice(i, i + MIN_PART_LENGTH))) isHidden.fill(true, i, i + MIN_PART_LENGTH);

  const shown = isHidden.map((hidden, i) => {
    if (!hidden) return text[i];
    const continuesSecret = isHidden[i - 1];
    return continuesSecret ? '' : '[secret]';
  });
  return shown.join('');
}

/** All pieces of `MIN_PART_LENGTH` characters of the secrets, and of their base64. */
function partsOf(secrets: readonly string[]): ReadonlySet<string> {
  const parts = new Set<string>();
  for (const secret of secrets) {
    for (const form of [secret, Buffer.from(secret).toString('base64')])
      for (let i = 0; i + MIN_PART_LENGTH <= form.length; i++) parts.add(form.slice(i, i + MIN_PART_LENGTH));
  }
  return parts;
}

/** Matches the beginning of a text as Go, JSON, YAML, URLs and HTML write it, also if it was escaped more than once. */
function anyEscaping(text: string): RegExp {
  const escaped = String.raw`\\+(?:u[\da-f]{4}|U[\da-f]{8}|x[\da-f]{2}|[abfrtv])|(?:%[\da-f]{2}){1,4}|&#?\w{2,6};`;
  const patterns = [...text].slice(0, 200).map((character) => {
    const literal = `\\u{${character.codePointAt(0)?.toString(16)}}`;
    if (/[a-z\d]/i.test(character)) return literal;
    // other characters may be an escape sequence, a doubled quote, or follow backslashes: three rounds of escaping add seven
    return `(?:${escaped}|${character === "'" ? "''|" : ''}\\\\{0,7}${literal})`;
  });
  return new RegExp(patterns.join(''), 'giu');
}
