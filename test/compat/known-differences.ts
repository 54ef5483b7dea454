import { readFileSync } from 'node:fs';
import { parse } from 'yaml';

/** The commits that were released, oldest first. */
export const RELEASES = [
  '2285306',
  'cb1ff91',
  'bd70f61',
  'c781eeff',
  '564c1ee7',
  '9c30d526',
  '4ed19357',
  'a7540a9a',
  '5d319f60',
  'c1bb7c5c',
];

export const LAST_RELEASE = RELEASES.at(-1) ?? '';

/** An entry of known-differences.yaml. */
export interface Known {
  readonly changelog?: string;
  readonly reason?: string;
  readonly releases: readonly string[];
  readonly differences: readonly string[];
}

export const KNOWN: readonly Known[] = parse(readFileSync(new URL('known-differences.yaml', import.meta.url), 'utf8'), {
  // a commit can look like a number
  schema: 'failsafe',
});

/** `*` matches text without spaces, `**` any text, and `{a,b}` one of the alternatives. */
function matches(pattern: string, difference: string): boolean {
  const source = pattern
    .replaceAll(/[.+?^$()|[\]\\]/g, '\\$&')
    .replaceAll(/\{([^{}]*,[^{}]*)\}/g, (_, list: string) => `(?:${list.replaceAll(',', '|')})`)
    .replaceAll(/\*\*?/g, (stars) => (stars === '*' ? '\\S*' : '.*'));
  return new RegExp(`^${source}$`).test(difference);
}

export const patternsFor = (release: string): readonly string[] =>
  KNOWN.filter(({ releases }) => releases.includes(release)).flatMap(({ differences }) => differences);

export const unlisted = (differences: readonly string[], patterns: readonly string[]): readonly string[] =>
  differences.filter((each) => !patterns.some((pattern) => matches(pattern, each)));

export const unused = (differences: readonly string[], patterns: readonly string[]): readonly string[] =>
  patterns.filter((pattern) => !differences.some((each) => matches(pattern, each)));

/** The quotes that are in no line of this changelog. Links count as their text. */
export function missingQuotes(changelog: string): readonly string[] {
  const text = changelog.replaceAll(/\[([^\]]*)\]\([^)]*\)/g, '$1');
  const quotes = KNOWN.filter(({ reason }) => !reason).map((each) => each.changelog ?? '');
  return quotes.filter((quote) => !quote || !text.includes(quote));
}
