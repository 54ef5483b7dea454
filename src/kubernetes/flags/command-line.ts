import { type Json, listAt } from '../../util/json.ts';
import { groupByKey } from '../../util/text.ts';

/** Splits the command line of a component into its flags. */

export interface Flag {
  /** Without dashes. */
  readonly name: string;
  /** Undefined for a flag without a value, which means `true`. */
  readonly value: string | undefined;
}

/** Matches `--name`, `--name=value`, and `-v=4`, which pflag and the flag package of Go accept too. */
const FLAG = /^-(?:-([^=]+)(?:=(.*))?|([^-=]+)=(.*))$/s;

/** The command and arguments of a container. */
export function wordsOf(container: Json | undefined): readonly Json[] {
  return [...listAt(container, 'command'), ...listAt(container, 'args')];
}

/**
 * Finds the flags in a command, in order. Control plane programs have no positional arguments ("does not take any arguments"), so
 * a word after a flag without `=` is its value (pflag, parseLongArg).
 */
export function flagsIn(words: readonly Json[]): readonly Flag[] {
  return words.flatMap((word, i) => {
    if (typeof word !== 'string') return [];

    const [, longName, longValue, shortName, shortValue] = FLAG.exec(word) ?? [];
    const name = longName ?? shortName;
    if (name === undefined) return [];

    const next = words[i + 1];
    const separateValue = typeof next === 'string' && !next.startsWith('-') ? next : undefined;
    return [{ name, value: longValue ?? shortValue ?? separateValue }];
  });
}

/** Formats the flag as one word. */
export function flagText({ name, value }: Flag): string {
  return value === undefined ? `--${name}` : `--${name}=${value}`;
}

/** Flag name → values; `true` for a flag without a value. */
export function valuesByName(flags: readonly Flag[]): ReadonlyMap<string, readonly string[]> {
  return groupByKey(flags.map(({ name, value = 'true' }) => [name, value]));
}

/** The last flag with this name, which takes effect. */
export function lastFlag<T extends Flag>(flags: readonly T[], name: string): T | undefined {
  return flags.findLast((flag) => flag.name === name);
}
