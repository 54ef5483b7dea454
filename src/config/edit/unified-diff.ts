import { textsWithoutSecrets } from './hide-secrets.ts';

/**
 * Compares two texts: hunks with three lines of context, after `---` and `+++` lines if `names` is given. Secrets such as values of
 * environment variables are hidden. Returns '' for equal texts, and undefined if they are too long or too different to compare.
 */
export type UnifiedDiff = (before: string, after: string, names?: DiffNames) => string | undefined;

interface DiffNames {
  readonly path: string;
  readonly before: string;
  readonly after: string;
}

const CONTEXT_LINES = 3;
/** Limits for a comparison, whose run time is proportional to the length of the texts times the number of differences. */
const MAX_LENGTH = 1 << 20;
const MAX_DIFFERENCES = 4000;

/** Loads the library on first use: most commands do not compare texts. */
export async function loadUnifiedDiff(): Promise<UnifiedDiff> {
  const { createTwoFilesPatch, FILE_HEADERS_ONLY, OMIT_HEADERS } = await import('diff');

  return (before, after, names) => {
    if (before === after && !names) return '';
    if (before.length + after.length > MAX_LENGTH) return undefined;

    const shown = textsWithoutSecrets(before, after);
    if (!shown) return undefined;
    return createTwoFilesPatch(names?.path ?? '', names?.path ?? '', ...shown, names?.before, names?.after, {
      context: CONTEXT_LINES,
      maxEditLength: MAX_DIFFERENCES,
      headerOptions: names ? FILE_HEADERS_ONLY : OMIT_HEADERS,
    });
  };
}
