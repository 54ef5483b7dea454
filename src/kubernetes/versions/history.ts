import { NEWEST_MEASURED_MINOR, NEWEST_MINOR_WITH_FLAGS } from '../../generated/measured.ts';
import { type Diagnostic, error, warning } from '../../util/errors.ts';
import { didYouMean } from '../../util/text.ts';
import type { Component } from '../component.ts';
import { minorText } from './version.ts';

/** A program in one minor version: `kubelet 1.36`, `etcd 3.6`. */
export interface Program {
  readonly name: Component;
  readonly major: number;
  readonly minor: number;
}

/**
 * The history of flags or feature gates by name: a string if all minor versions have the same type or state, otherwise the values
 * by the minor version that introduced them, and null for the one that removed it. `src/build/histories.ts` generates them from
 * `data/1.36.json` and similar files.
 */
export type Histories = Readonly<Record<string, string | Readonly<Record<string, string | null>>>>;

export type Availability =
  | { readonly kind: 'there'; readonly is: string }
  | { readonly kind: 'removed'; readonly in: string }
  | { readonly kind: 'later'; readonly from: string }
  | { readonly kind: 'unknown' };

/** Whether a flag or gate exists in this version of the program. */
export function availabilityIn(
  { major, minor }: Pick<Program, 'major' | 'minor'>,
  histories: Histories,
  name: string,
): Availability {
  const history = Object.hasOwn(histories, name) ? histories[name] : undefined;
  if (history === undefined) return { kind: 'unknown' };
  if (typeof history === 'string') return { kind: 'there', is: history };

  // numeric keys are in ascending order
  const steps = Object.entries(history).map(([since, is]) => ({ since: Number(since), is }));
  const step = steps.findLast(({ since }) => since <= minor) ?? steps[0];
  if (!step) return { kind: 'unknown' };

  const since = minorText({ major, minor: step.since });
  if (step.since > minor) return { kind: 'later', from: since };
  return step.is === null ? { kind: 'removed', in: since } : { kind: 'there', is: step.is };
}

/** Everything that exists in this version of the program: name → type or state. */
export function availableIn(program: Program, histories: Histories): ReadonlyMap<string, string> {
  const available = new Map<string, string>();
  for (const name of Object.keys(histories)) {
    const found = availabilityIn(program, histories, name);
    if (found.kind === 'there') available.set(name, found.is);
  }
  return available;
}

/**
 * Whether the data of this version is complete. Without a file `data/1.NN.json`, it comes from the release notes, which omit
 * changes: unknown names may exist.
 */
export function isCompletelyKnown({ major, minor }: Pick<Program, 'major' | 'minor'>): boolean {
  // a major version other than 1 is etcd, whose data is always complete
  return major !== 1 || minor <= NEWEST_MEASURED_MINOR;
}

/** Whether all flags of this version are known, also if the rest of its data is incomplete. */
export const hasFlagTable = (program: Program): boolean =>
  isCompletelyKnown(program) || program.minor <= NEWEST_MINOR_WITH_FLAGS;

/**
 * Reports a name that this version of the program does not have.
 * @param what for messages: `feature gate WatchList`
 * @param isPlausible whether the name may be a new one, although it is similar to a known one
 * @param isComplete whether `histories` has all names of this version
 */
export function absence(
  program: Program,
  histories: Histories,
  name: string,
  what: string,
  { isPlausible = false, isComplete = isCompletelyKnown(program) } = {},
): Diagnostic | undefined {
  const found = availabilityIn(program, histories, name);
  const message = `${programText(program)} has no ${what}`;
  if (found.kind === 'there') return undefined;
  if (found.kind === 'removed') return error(`${message}: it was removed in ${found.in}`, 'remove it');
  if (found.kind === 'later') return error(`${message} yet: it was added in ${found.from}`);

  const hint = name === '' ? undefined : didYouMean(name, availableIn(program, histories).keys());
  const isMistake = name === '' || (hint && !isPlausible);
  if (isMistake || isComplete) return error(message, hint);
  return warning(`unknown ${what} of ${programText(program)}`, 'if it does not exist, the program will not start');
}

export function programText(program: Program): string {
  return `${program.name} ${minorText(program)}`;
}
