/** A value that may be unknown. Unlike `undefined`, it keeps the error that has prevented its read. */

import { BootstrapError } from './errors.ts';

/** The result of a read, or the reason why it is unknown. */
export type Fact<T> =
  { readonly isKnown: true; readonly value: T } | { readonly isKnown: false; readonly error: BootstrapError };

export const known = <T>(value: T): Fact<T> => ({ isKnown: true, value });

/** @throws only errors that are bugs */
export async function toFact<T>(read: Promise<T>): Promise<Fact<T>> {
  try {
    return known(await read);
  } catch (error) {
    if (!(error instanceof BootstrapError)) throw error;
    return { isKnown: false, error };
  }
}

/** @throws the reason, if the fact is unknown */
export function requireFact<T>(fact: Fact<T>): T {
  if (!fact.isKnown) throw fact.error;
  return fact.value;
}

/** The value, or undefined if it is unknown. This drops the reason, so use it only if another check reports the failure. */
export const valueIfKnown = <T extends object>(fact: Fact<T>): T | undefined => (fact.isKnown ? fact.value : undefined);
