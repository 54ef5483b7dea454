import { createTwoFilesPatch, FILE_HEADERS_ONLY, OMIT_HEADERS } from 'diff';
import { textsWithoutSecrets } from './hide-secrets.ts';

/** For the header of a diff: the file, and a label for each side, such as `now` and `new`. */
interface DiffNames {
  readonly path: string;
  readonly before: string;
  readonly after: string;
}

const CONTEXT_LINES = 3;
/** A comparison takes as long as the length of the texts times the number of differences. */
const MAX_LENGTH = 1 << 20;
const MAX_DIFFERENCES = 4000;

/**
 * Compares two texts: hunks with three lines of context, after `---` and `+++` lines if `names` is given. Secrets such
 * as values of environment variables are hidden. Without `names`, equal texts give ''. Returns undefined if the texts
 * are too long or too different to compare, or if one may contain secrets but cannot be parsed.
 */
export function unifiedDiff(before: string, after: string, names?: DiffNames): string | undefined {
  if (before === after && !names) return '';
  if (before.length + after.length > MAX_LENGTH) return undefined;

  const shown = textsWithoutSecrets(before, after);
  if (!shown) return undefined;
  return createTwoFilesPatch(names?.path ?? '', names?.path ?? '', ...shown, names?.before, names?.after, {
    context: CONTEXT_LINES,
    maxEditLength: MAX_DIFFERENCES,
    headerOptions: names ? FILE_HEADERS_ONLY : OMIT_HEADERS,
  });
}
