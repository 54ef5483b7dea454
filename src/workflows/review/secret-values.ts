/**
 * For without-secrets.ts: finds the secret values in a cluster, replaces them by placeholders, and hides them in
 * messages.
 */

import { isSecretValue } from '../../config/profiles/secret-values.ts';
import { MIN_COPY_LENGTH, mapScalars } from '../../config/secrets.ts';
import type { ScalarTree } from '../../config/tree.ts';
import type { ValuesEditor } from '../../directory/load/edit-values.ts';
import { HIDDEN, HIDDEN_OTHER } from '../../util/known-secrets.ts';

type Side = 'base' | 'head';

/** A placeholder is a number for a number, and otherwise a word that every format accepts unchanged. */
const FIRST_PLACEHOLDER = 1_987_600_000;
const PLACEHOLDERS = /x(19876\d{5})x|(19876\d{5})/g;

/** The secret values of a cluster in a revision and in the working tree. What is secret in one of them is secret in both. */
export function newSecretValues() {
  /** The number in the placeholder of each secret. Two placeholders are equal exactly if their secrets are. */
  const numbers = new Map<string, number>();
  /** The paths of the secret values, as JSON. */
  const paths = new Set<string>();
  /** The secrets as they are written in the YAML, which may differ from their values: `007` for 7. */
  const sources = new Set<string>();
  const numbersInBase = new Set<number>();
  /** The secret for each placeholder. */
  const originals = new Map<string, string>();

  const numberOf = (secret: ScalarTree) =>
    numbers.getOrInsertComputed(String(secret.value), () => FIRST_PLACEHOLDER + numbers.size);

  const isCopy = ({ value }: ScalarTree) => String(value).length >= MIN_COPY_LENGTH && numbers.has(String(value));

  const placeholderOf = (secret: ScalarTree, side: Side): ScalarTree => {
    const number = numberOf(secret);
    if (side === 'base') numbersInBase.add(number);

    const value = typeof secret.value === 'number' ? number : `x${number}x`;
    originals.set(String(value), String(secret.value));
    return { kind: 'scalar', path: secret.path, origin: secret.origin, value, source: String(value) };
  };

  /** Records the secrets, and changes nothing. */
  const finder: ValuesEditor = {
    edit: (values, schemas) =>
      mapScalars(values, (scalar, path) => {
        if (!isSecretValue(path, scalar, schemas)) return scalar;
        paths.add(JSON.stringify(path));
        sources.add(scalar.source);
        numberOf(scalar);
        return scalar;
      }),
  };

  return {
    finder,

    /** Replaces the secrets by placeholders, after `finder` has seen both sides. */
    replacer: (side: Side): ValuesEditor => ({
      originals,
      edit: (values, schemas) =>
        mapScalars(values, (scalar, path) => {
          const isSecret = isSecretValue(path, scalar, schemas) || paths.has(JSON.stringify(path)) || isCopy(scalar);
          return isSecret ? placeholderOf(scalar, side) : scalar;
        }),
    }),

    texts: (): readonly string[] => [...numbers.keys(), ...sources],

    /**
     * Writes `[secret]` for each placeholder, or `[another secret]` if the revision has secrets and this is not one of
     * them.
     */
    labelPlaceholders: (text: string): string =>
      text.replace(PLACEHOLDERS, (found, inWord, alone) => {
        if (!originals.has(found)) return found;
        return !numbersInBase.size || numbersInBase.has(Number(inWord ?? alone)) ? HIDDEN : HIDDEN_OTHER;
      }),
  };
}

/**
 * A message can quote a part of a value, such as its start or an item of a list. Any `enough` consecutive characters of a
 * secret are hidden. A shorter secret or item is hidden if it appears in full, and has at least `least` characters.
 */
const PART_LENGTH = { least: 4, enough: 8 } as const;

/** Returns a function that hides these secrets and their parts in a message. */
export function messageHider(secrets: readonly string[]): (message: string) => string {
  const parts = new Set<string>();
  const spellings = secrets.flatMap((secret) => [secret, ...secret.split(/[\s,=]+/)]);
  // a short secret is only recognized by its quotes
  const quoted = secrets.filter(({ length }) => length < PART_LENGTH.least).map((secret) => `"${secret}"`);
  for (const text of [...quoted, ...spellings.flatMap((each) => [each, JSON.stringify(each).slice(1, -1)])]) {
    const length = Math.min(text.length, PART_LENGTH.enough);
    for (let start = 0; start + length <= text.length; start++) parts.add(text.slice(start, start + length));
  }

  return (message) => {
    // matches may overlap, so they are first marked with NUL characters
    const characters = message.split('');
    for (let length: number = PART_LENGTH.least; length <= PART_LENGTH.enough; length++) {
      for (let start = 0; start + length <= message.length; start++)
        if (parts.has(message.slice(start, start + length))) characters.fill('\0', start, start + length);
    }
    return characters.join('').replace(/\0+/g, HIDDEN);
  };
}
