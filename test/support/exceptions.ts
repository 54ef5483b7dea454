import { parse } from 'yaml';

/** The entries for `spec.exceptions` that the errors in this output print. */
export const exceptionsIn = (output: string): readonly object[] =>
  [...output.replace(/\s+/g, ' ').matchAll(/add `- (\{.*?\})` to spec\.exceptions/g)].map(([, entry = '']) =>
    parse(entry),
  );
