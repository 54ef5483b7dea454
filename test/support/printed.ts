import { plainText } from '../../src/util/advice.ts';

/** A text, or a copy of plain data, with its suggested commands as the user reads them. */
export function printed<T>(value: T): T {
  if (typeof value === 'string') return plainText(value) as T;
  if (Array.isArray(value)) return value.map(printed) as T;
  if (!value || Object.getPrototypeOf(value) !== Object.prototype) return value;
  return Object.fromEntries(Object.entries(value).map(([key, each]) => [key, printed(each)])) as T;
}
