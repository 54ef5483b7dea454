/**
 * `config/secrecy` decides what is secret. Loading a cluster notes its secrets here, and all output for people, logs and records
 * passes through {@link hideSecrets}.
 */

import type { Diagnostic } from './errors.ts';
import { type SecretScope, SecretSearch } from './secret-search.ts';

export const HIDDEN = '[secret]';
/** In a comparison, a secret that replaces another one. */
export const HIDDEN_OTHER = '[another secret]';

/** `values`: the secrets that templates can insert into files. `all`: those, and the secrets that are only hidden in output. */
const known = { values: new Set<string>(), all: new Set<string>() };
let searches: Partial<Record<keyof typeof known, SecretSearch>> = {};
let hasFailed = false;

function searchFor(which: keyof typeof known): SecretSearch {
  searches[which] ??= new SecretSearch(known[which]);
  return searches[which];
}

/**
 * @param values the secrets that templates can insert
 * @param others secrets that are only hidden
 */
export function noteSecrets(values: readonly string[], others: readonly string[] = []): void {
  const before = known.values.size + known.all.size;
  for (const text of values) known.values.add(text);
  for (const text of [...values, ...others]) known.all.add(text);
  if (known.values.size + known.all.size > before) searches = {};
}

export function forgetSecrets(): void {
  known.values.clear();
  known.all.clear();
  searches = {};
  hasFailed = false;
}

const WITHHELD = '[text withheld: the filter for secrets has failed, which is a bug in bootstrap]';

/**
 * Replaces the known secrets in a text. If that fails, it withholds the whole text instead of throwing: the error could quote
 * the secrets, and its report would pass through this function again.
 */
export function hideSecrets(
  text: string,
  scope: SecretScope = 'everywhere',
  placeholderOf: (secret: string) => string = () => HIDDEN,
): string {
  try {
    return known.all.size ? searchFor('all').replace(text, scope, placeholderOf) : text;
  } catch {
    hasFailed = true;
    return WITHHELD;
  }
}

/** Whether {@link hideSecrets} has withheld a text. */
export const hasFilterFailed = (): boolean => hasFailed;

/**
 * Counts the occurrences of known secret values in a text. If an old file has fewer than it was rendered with, it contains
 * earlier secrets, which are no longer known and so cannot be hidden.
 */
export const countSecrets = (text: Buffer | string): number =>
  known.values.size ? searchFor('values').count(text.toString(), 'asValues') : 0;

/** Messages quote values, so even a secret that is an ordinary word is recognized there. */
export function withoutSecrets(diagnostic: Diagnostic): Diagnostic {
  const message = diagnostic.message.replace(/"[^"]*"/g, (quoted) => hideSecrets(quoted, 'asValues'));
  const origin = diagnostic.at?.origin;
  if (origin?.kind !== 'option') return { ...diagnostic, message };
  const at = { path: diagnostic.at?.path ?? '', origin: { ...origin, text: hideSecrets(origin.text, 'asValues') } };
  return { ...diagnostic, message, at };
}
