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
  '96309297',
  'eac4ec40',
];

export const LAST_RELEASE = RELEASES.at(-1) ?? '';

/** An entry of known-differences.yaml. */
interface Known {
  readonly changelog: string;
  readonly differences: readonly string[];
}

const KNOWN: readonly Known[] = parse(readFileSync(new URL('known-differences.yaml', import.meta.url), 'utf8')) ?? [];

/** `*` matches text without spaces, `**` any text, and `{a,b}` one of the alternatives. */
function matches(pattern: string, difference: string): boolean {
  const source = pattern
    .replaceAll(/[.+?^$()|[\]\\]/g, '\\$&')
    .replaceAll(/\{([^{}]*,[^{}]*)\}/g, (_, list: string) => `(?:${list.replaceAll(',', '|')})`)
    .replaceAll(/\*\*?/g, (stars) => (stars === '*' ? '\\S*' : '.*'));
  return new RegExp(`^${source}$`).test(difference);
}

const ALL_PATTERNS = KNOWN.flatMap(({ differences }) => differences);

/** The patterns for the manual, and those for the effects of cluster files. */
export const PATTERNS = {
  manual: ALL_PATTERNS.filter((pattern) => pattern.startsWith('manual: ')),
  effects: ALL_PATTERNS.filter((pattern) => !pattern.startsWith('manual: ')),
};

export const unlisted = (differences: readonly string[], patterns: readonly string[]): readonly string[] =>
  differences.filter((each) => !patterns.some((pattern) => matches(pattern, each)));

export const unused = (differences: readonly string[], patterns: readonly string[]): readonly string[] =>
  patterns.filter((pattern) => !differences.some((each) => matches(pattern, each)));

/** The quotes that are not among the upgrade steps of the newest version in this changelog. Links count as their text. */
export function missingQuotes(changelog: string, known = KNOWN): readonly string[] {
  const [, newest = ''] = changelog.replaceAll(/\[([^\]]*)\]\([^)]*\)/g, '$1').split(/^## /m);
  const steps = newest.split(/^### /m).find((section) => section.startsWith('What you must do')) ?? '';
  return known.map((each) => each.changelog).filter((quote) => !quote || !steps.includes(quote));
}
