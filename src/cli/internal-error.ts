import { SourceMap, type SourceMapping } from 'node:module';
import { fileURLToPath } from 'node:url';
import { readAsset } from '../util/assets.ts';
import { log } from '../util/log.ts';
import { redactor } from '../workflows/support.ts';

/** The minified program, and the map to its sources. */
interface Bundle {
  readonly lines: readonly string[];
  readonly map: SourceMap;
}

/** `at async Lge (main.cjs:65:2119)`, or `at main.cjs:65:2119`. */
const FRAME = /^\s+at (async |new )?(?:(.+) \()?main\.cjs:(\d+):(\d+)\)?$/;

/** Node.js quotes the input in these messages, and the input can be part of a key. */
const QUOTED_INPUT = /(?<=^Unexpected token ).*(?= is not valid JSON$)|(?<=Received (?:type string \()?)['"`<].*/s;

/** Writes a bug to the log. Returns it without secrets, and with the functions and lines of the source code in its stack trace. */
export function recordInternalError(thrown: unknown): Error {
  const { name, message, stack = '' } = thrown instanceof Error ? thrown : new Error(String(thrown));
  const safeMessage = redactor([])(message.replace(QUOTED_INPUT, '…'));

  const bundle = readBundle();
  const frames = stack
    .split('\n')
    .filter((line) => /^\s+at /.test(line))
    .map((frame) => (bundle ? sourceFrame(frame, bundle) : frame));

  for (const line of [`internal error: ${name}: ${safeMessage}`, ...frames]) log('info', line);
  return Object.assign(new Error(safeMessage), { name, stack: frames.join('\n') });
}

/** Undefined if the program runs from its sources, or was copied without the map. */
function readBundle(): Bundle | undefined {
  const file = fileURLToPath(import.meta.url);
  try {
    const map = new SourceMap(JSON.parse(readAsset(`${file}.map`).toString()));
    return { lines: readAsset(file).toString().split('\n'), map };
  } catch {
    return undefined;
  }
}

function sourceFrame(frame: string, bundle: Bundle): string {
  const match = FRAME.exec(frame);
  if (!match) return frame;

  const [, keyword = '', name, line, column] = match;
  const entry = bundle.map.findEntry(Number(line) - 1, Number(column) - 1);
  if (!('originalSource' in entry)) return frame;

  const place = `${entry.originalSource.replace(/^\.\.\//, '')}:${entry.originalLine + 1}:${entry.originalColumn + 1}`;
  if (name === undefined) return `    at ${keyword}${place}`;
  return `    at ${keyword}${sourceName(name, entry, bundle)} (${place})`;
}

/**
 * The original name of a minified function. The source map has that name only at the function's definition, so this searches
 * backwards from the position of the stack frame. Names of methods are not minified.
 */
function sourceName(shown: string, place: SourceMapping, { lines, map }: Bundle): string {
  // V8 shows `name`, `Object.name` or `name [as alias]`
  const minified = /^(?:\w+\.)?([\w$]+)(?: \[as |$)/.exec(shown)?.[1]?.replaceAll('$', '\\$');
  if (!minified) return shown;
  // matches `function name(` or `name=`
  const definition = new RegExp(`(?<=function[ *])${minified}\\(|(?<![\\w$.])${minified}=(?![=>])`, 'g');

  for (let line = place.generatedLine; line >= 0; line--) {
    const end = line === place.generatedLine ? place.generatedColumn : undefined;
    const found = [...(lines[line] ?? '').slice(0, end).matchAll(definition)].at(-1);
    if (!found) continue;

    const entry: Partial<SourceMapping> & { name?: string } = map.findEntry(line, found.index);
    return entry.originalSource === place.originalSource ? (entry.name ?? shown) : shown;
  }
  return shown;
}
