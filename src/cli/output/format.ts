import type { RuleError } from '../../rules/reject-changes.ts';
import type { Rejection } from '../../rules/rejection.ts';
import { plainText } from '../../util/advice.ts';
import { nothingChanged } from '../../util/changed.ts';
import {
  BootstrapError,
  type Diagnostic,
  describeDiagnostic,
  describeOrigin,
  type Located,
  uniqueDiagnostics,
} from '../../util/errors.ts';
import type { Json } from '../../util/json.ts';
import { withoutSecrets } from '../../util/known-secrets.ts';
import { capitalized, count } from '../../util/text.ts';
import { withSlowHint } from '../../util/timeouts.ts';
import type { Io, TextOptions } from '../io.ts';
import { isNews } from './repeats.ts';
import { withClusterFlags } from './suggestions.ts';

/** Formatting that all commands share: tables, wrapped text, diffs, warnings and errors. */

/**
 * A table with aligned columns; the last column is not padded or limited.
 * @param paint colours a cell after it was padded; row 0 is the header
 */
export function table(
  header: readonly string[],
  rows: readonly (readonly string[])[],
  paint = (cell: string, _column: number, _row: number): string => cell,
): string {
  const all = [header, ...rows];
  const widths = header.map((_, column) => Math.max(...all.map((row) => widthOf(row[column] ?? ''))));

  const lines = all.map((row, rowNumber) => {
    const cells = row.map((cell, column) => {
      const isLast = column === row.length - 1;
      return paint(isLast ? cell : cell + ' '.repeat((widths[column] ?? 0) - widthOf(cell)), column, rowNumber);
    });
    return cells.join('  ').trimEnd();
  });
  return lines.join('\n');
}

/** A table without a header. */
export function list([first = [], ...rest]: readonly (readonly string[])[]): string {
  return table(first, rest);
}

/** `3 control-plane nodes, 2 workers` */
export function machinesIn(controlPlane: number, workers: number, separator = ', '): string {
  const parts: string[] = [];
  if (controlPlane || !workers) parts.push(count(controlPlane, 'control-plane node'));
  if (workers) parts.push(count(workers, 'worker'));
  return parts.join(separator);
}

/** The number of columns that a text takes. */
const widthOf = (text: string): number => plainText(text).length;

/** A command in backticks counts as one word, so that it can be copied. */
const WORDS = /(?:`[^`]*`|[^ `]|`)+/g;

/**
 * Wraps a text at spaces. A word that is longer than a line stays whole, so that paths and URLs can be copied.
 * No-break spaces keep words together, and are printed as normal spaces.
 * @param to maximum width; or an output, to which the commands in the text are adapted ({@link withClusterFlags})
 * @param first text before the first line
 * @param indent number of spaces before all other lines
 */
export function wrap(
  text: string,
  to: number | Pick<TextOptions, 'columns' | 'clusterFlags'>,
  first = '',
  indent = first.length,
): readonly string[] {
  if (typeof to === 'object') return wrap(withClusterFlags(text, to.clusterFlags), to.columns, first, indent);

  const columns = to;
  const lines: string[] = [];
  let line = first;
  let margin = first.length;
  const hasWords = () => line.length > margin;
  const room = () => columns - widthOf(line);
  const endLine = () => {
    lines.push(line.trimEnd());
    line = ' '.repeat(indent);
    margin = indent;
  };

  // a command that is longer than a line is split too
  const words = (text.match(WORDS) ?? []).flatMap((word) =>
    widthOf(word) > columns - indent ? word.split(' ') : [word],
  );
  for (const word of words) {
    if (hasWords() && widthOf(word) + 1 > room()) endLine();
    line += hasWords() ? ` ${word}` : word;
  }

  if (hasWords() || !lines.length) endLine();
  return lines.map((each) => each.replaceAll('\u00a0', ' '));
}

/**
 * Escapes control characters in text from other sources that could move the cursor, change colours or reverse the
 * writing direction. Line breaks and tabs are kept.
 */
export function printable(text: string): string {
  return text.replace(
    /[\x00-\x08\x0b-\x1f\x7f-\x9f\u200e\u200f\u2028-\u202e\u2066-\u2069]/g,
    (char) => `\\u${char.charCodeAt(0).toString(16).padStart(4, '0')}`,
  );
}

/**
 * Escapes Markdown fences (``` and ~~~) at the start of a line. Pipelines post reviews and their errors inside a code block, and
 * a line from a user's file must not end that block.
 */
export const withoutFences = (text: string): string =>
  text.replace(/(?<=^ {0,3})([`~])(?=\1{2})/gm, (char) => `\\u00${char.charCodeAt(0).toString(16)}`);

export function paintedDiff(lines: readonly string[], color: TextOptions['color']): readonly string[] {
  return lines.map((line) => {
    if (line.startsWith('+')) return color.green(line);
    if (line.startsWith('-')) return color.red(line);
    return line.startsWith('@@') ? color.cyan(line) : line;
  });
}

/** Prints warnings and errors to stderr. A command prints each of them only once, except with `--verbose`. */
export function reportDiagnostics(diagnostics: readonly Diagnostic[], io: Io): void {
  for (const diagnostic of uniqueDiagnostics(diagnostics)) {
    const label = diagnostic.severity === 'warning' ? io.color.yellow('warning:') : io.color.red('error:');
    const text = `${label} ${describeDiagnostic(withoutSecrets(diagnostic))}`;
    if (isNews(io, text)) io.err(text);
  }
}

/** Prints an error for the user, with its places and its hint. */
export function reportError(error: BootstrapError, io: Io): void {
  // without a prefix, like compilers, so that editors can find the place
  for (const diagnostic of uniqueDiagnostics(error.diagnostics)) {
    const text = describeDiagnostic(withoutSecrets(diagnostic));
    io.err(diagnostic.severity === 'warning' ? `${text} (warning)` : text);
  }

  io.err(`${io.color.red('error:')} ${error.message}`);
  const hint = withSlowHint(error.timedOut, error.hint);
  if (hint) io.err(`  ${hint}`);
}

/** Prints the error as data for `-o json` and `-o yaml`, so that scripts always find data on stdout. */
export function reportErrorData(error: unknown, io: Io): void {
  if (io.isData) io.result({ error: errorData(error) }, () => '');
}

export function errorData(error: unknown): Json {
  const { code, message, diagnostics, ...details } =
    error instanceof BootstrapError ? error : new BootstrapError('internal', String(error));
  const hint = withSlowHint(details.timedOut, details.hint);
  return {
    code,
    message,
    ...(hint && { hint }),
    faults: uniqueDiagnostics(diagnostics).map(diagnosticData),
    ...rejectionsData(rejectionsIn(error)),
  };
}

/** The rejected changes of a `RuleError`. If its hint was replaced, the `RuleError` is the cause of the given error. */
function rejectionsIn(error: unknown): readonly Rejection[] {
  if (!(error instanceof BootstrapError)) return [];
  return 'rejections' in error ? (error as RuleError).rejections : rejectionsIn(error.cause);
}

/** The key `rejections`, if there are any. */
export function rejectionsData(found: readonly Rejection[]): { readonly [key: string]: Json } {
  if (!found.length) return {};
  return { rejections: found.map(({ code, field, message }) => ({ ...(code && { code }), field, message })) };
}

export function placeData({ path, origin }: Located): { readonly [key: string]: Json } {
  const where = 'place' in origin ? origin.place : { source: describeOrigin(origin) };
  return { ...(path && { path }), ...where };
}

export function diagnosticData(found: Diagnostic): { readonly [key: string]: Json } {
  const diagnostic = withoutSecrets(found);
  return {
    severity: diagnostic.severity,
    message: diagnostic.message,
    ...diagnostic.unsafe,
    ...(diagnostic.hint && { hint: diagnostic.hint }),
    ...(diagnostic.at && placeData(diagnostic.at)),
  };
}

/** The user pressed Ctrl-C or declined. */
export class Interrupted extends Error {
  override readonly name = 'Interrupted';
  /** The exit status that shells use for the signal. */
  readonly status: number;
  readonly hint: string | undefined;

  /** @param status default: the one for SIGINT */
  constructor(message: string, { status = 130, hint }: { readonly status?: number; readonly hint?: string } = {}) {
    super(message);
    this.status = status;
    this.hint = hint;
  }
}

/** The user has answered a prompt with no, or canceled it. */
export function declined(): Interrupted {
  return new Interrupted(`${capitalized(nothingChanged())}.`);
}

/** The sign before a file or an object in a list of changes. */
export const MARK = { create: '+', change: '~', remove: '-' } as const;
