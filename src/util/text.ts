/** Formats numbers, times, lists and foreign text for messages. */

const UNITS = ['KiB', 'MiB', 'GiB', 'TiB'] as const;

/** `24 MiB`, `1.5 GiB`. */
export function bytesInWords(bytes: number): string {
  if (bytes < 1024) return `${Math.max(0, Math.round(bytes))} bytes`;

  let value = bytes / 1024;
  let unit = 0;
  while (value >= 1024 && unit < UNITS.length - 1) {
    value /= 1024;
    unit++;
  }

  const rounded = value < 10 ? Number(value.toFixed(1)) : Math.round(value);
  return `${rounded} ${UNITS[unit]}`;
}

/** `1 file`, `3 files`. */
export function count(n: number, noun: string, plural = `${noun}s`): string {
  return `${n} ${n === 1 ? noun : plural}`;
}

/** `a`, `a and b`, `a, b and 7 more`. */
export function listed(names: readonly string[], most = 3): string {
  if (names.length > most) return `${names.slice(0, most - 1).join(', ')} and ${names.length - most + 1} more`;
  const last = names.at(-1) ?? '';
  return names.length > 1 ? `${names.slice(0, -1).join(', ')} and ${last}` : last;
}

/** `a`, `a or b`, `a, b or c`. */
export function oneOf(names: readonly string[]): string {
  return names.length > 1 ? `${names.slice(0, -1).join(', ')} or ${names.at(-1)}` : names.join('');
}

/** Sorts by UTF-16 code units, so that the order does not depend on the locale. */
export function compareTexts(a: string, b: string): number {
  if (a === b) return 0;
  return a < b ? -1 : 1;
}

/** Values by their key, in the order in which the keys first occur. */
export function groupByKey<K, V>(entries: Iterable<readonly [key: K, value: V]>): ReadonlyMap<K, readonly V[]> {
  const groups = new Map<K, V[]>();
  for (const [key, value] of entries) groups.getOrInsert(key, []).push(value);
  return groups;
}

/** `cp1, cp2: text`: a line for each text, with the names to which it applies. */
export const textsByName = (entries: Iterable<readonly [text: string, name: string]>): readonly string[] =>
  [...groupByKey(entries)].map(([text, names]) => `${names.join(', ')}: ${text}`);

/** Quotes a text for a message: on one line, shortened if it is long, and without the password of a URL. */
export function quote(original: string): string {
  const text = original.replace(/(?<=:\/\/[^\s/:@]{0,100}:)[^\s/@]+(?=@)/g, '[secret]');
  return JSON.stringify(text.length > 80 ? `${text.slice(0, 77)}...` : text);
}

/** `0.8 s`, `12 s`, `5 minutes`, `3 hours`, `2 days`. */
export function timeInWords(milliseconds: number): string {
  const seconds = Math.abs(milliseconds) / 1000;
  if (seconds < 10) return `${Number(seconds.toFixed(1))} s`;
  if (seconds < 120) return `${Math.round(seconds)} s`;
  if (seconds < 7200) return `${Math.round(seconds / 60)} minutes`;
  if (seconds < 172_800) return `${Math.round(seconds / 3600)} hours`;
  return `${Math.round(seconds / 86_400)} days`;
}

/**
 * Formats external text (logs, messages of a node) on one line: without control characters, which could affect the terminal, and
 * shortened to `most` characters.
 */
export function oneLine(text: string, most = 200): string {
  const plain = text
    .replace(/\x1b\[[0-9;?]*[ -/]*[@-~]/g, '')
    .replace(/[\s\p{Cc}\p{Cf}\p{Zl}\p{Zp}]+/gu, ' ')
    .trim();
  return plain.length > most ? `${[...plain.slice(0, most - 1)].join('').trimEnd()}…` : plain;
}

/** ISO 8601; times out of the range of JavaScript become the latest possible one. */
export function isoTime(milliseconds: number): string {
  return new Date(Math.max(-8.64e15, Math.min(8.64e15, milliseconds || 0))).toISOString();
}

/** ISO 8601 without milliseconds, as in Kubernetes. */
export function isoSeconds(milliseconds: number): string {
  return isoTime(milliseconds).replace(/\.\d+Z$/, 'Z');
}

/** Formats a waiting time: `90 s`, `15 min`. */
export function secondsText(seconds: number): string {
  return seconds <= 120 ? `${Math.ceil(seconds)} s` : `${Math.round(seconds / 60)} min`;
}

/**
 * Optimal string alignment distance: insertions, deletions, substitutions and transpositions cost one each.
 * @param limit returned as soon as the distance cannot be lower
 */
function distance(a: string, b: string, limit: number): number {
  let beforeLast: number[] = [];
  let last = Array.from({ length: b.length + 1 }, (_, j) => j);
  for (let i = 1; i <= a.length; i++) {
    const row = [i];
    for (let j = 1; j <= b.length; j++) {
      const deletion = (last[j] ?? 0) + 1;
      const insertion = (row[j - 1] ?? 0) + 1;
      const substitution = (last[j - 1] ?? 0) + Number(a[i - 1] !== b[j - 1]);
      const isSwapped = i > 1 && j > 1 && a[i - 1] === b[j - 2] && a[i - 2] === b[j - 1];
      const transposition = isSwapped ? (beforeLast[j - 2] ?? 0) + 1 : Infinity;
      row.push(Math.min(deletion, insertion, substitution, transposition));
    }

    if (Math.min(...row) >= limit) return limit;
    beforeLast = last;
    last = row;
  }
  return last[b.length] ?? 0;
}

/** The most similar candidate, ignoring case; undefined if none is similar. */
export function nearest(name: string, candidates: Iterable<string>): string | undefined {
  const wanted = name.toLowerCase().slice(0, 80);
  let best: string | undefined;
  // a candidate is similar if at most a third of the characters differ, or one in a short name
  let bestDistance = Math.max(1, Math.floor(wanted.length / 3)) + 1;
  for (const candidate of candidates) {
    if (Math.abs(candidate.length - wanted.length) >= bestDistance) continue;

    const found = distance(wanted, candidate.toLowerCase(), bestDistance);
    if (found < bestDistance) {
      best = candidate;
      bestDistance = found;
    }
  }
  return best;
}

/** `did you mean "certSANs"?`, or undefined. */
export function didYouMean(name: string, candidates: Iterable<string>): string | undefined {
  const found = nearest(name, candidates);
  return found === undefined ? undefined : `did you mean "${found}"?`;
}

export const capitalized = (text: string): string => text.charAt(0).toUpperCase() + text.slice(1);

/** Whether git has left an unresolved merge conflict in a text. */
export const hasConflictMarkers = (text: string): boolean =>
  /^<{7}(?: |\r?$)/m.test(text) && /^>{7}(?: |\r?$)/m.test(text);
