import { type Diagnostic, error } from '../../util/errors.ts';
import { didYouMean } from '../../util/text.ts';
import type { Component } from '../component.ts';
import { minorText } from './version.ts';

/** Looks up a flag, feature gate or field in the tables of `data/`, which record in which minor versions it exists. */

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

/**
 * `there`: it exists in this version, and `is` is its type or state. `later`: a newer version adds it. `unknown`: no version has
 * it.
 */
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
 * Reports a name that this version of the program does not have.
 * @param what for messages: `feature gate WatchList`
 */
export function absence(program: Program, histories: Histories, name: string, what: string): Diagnostic | undefined {
  const found = availabilityIn(program, histories, name);
  const message = `${programText(program)} has no ${what}`;
  if (found.kind === 'there') return undefined;
  if (found.kind === 'removed') return error(`${message}: it was removed in ${found.in}`, 'remove it');
  if (found.kind === 'later') return error(`${message} yet: it was added in ${found.from}`);

  return error(message, name === '' ? undefined : didYouMean(name, availableIn(program, histories).keys()));
}

export function programText(program: Program): string {
  return `${program.name} ${minorText(program)}`;
}
