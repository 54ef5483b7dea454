import { BootstrapError } from './errors.ts';

/** The result of a read, or the reason why it is unknown. */
export type Fact<T> =
  | { readonly isKnown: true; readonly value: T }
  | { readonly isKnown: false; readonly error: BootstrapError };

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

/** For a value that is never undefined itself, and whose absence other checks report. */
export const valueIfKnown = <T extends object>(fact: Fact<T>): T | undefined => (fact.isKnown ? fact.value : undefined);
