import { SourceMap } from 'node:module';
import { fileURLToPath } from 'node:url';
import { readAsset } from '../util/assets.ts';
import { log } from '../util/log.ts';
import { redactor } from '../workflows/support.ts';

/** `at async Lge (main.cjs:65:2119)`, or `at main.cjs:65:2119`. */
const FRAME = /^\s+at (async |new )?(?:.+ \()?main\.cjs:(\d+):(\d+)\)?$/;

/**
 * The input that Node.js quotes in errors about invalid JSON or invalid arguments. It is removed, because it can be part of a
 * key.
 */
const QUOTED_INPUT = /(?<=^Unexpected token ).*(?= is not valid JSON$)|(?<=Received (?:type string \()?)['"`<].*/s;

/** Writes a bug to the log. Returns it without secrets, and with the lines of the source code in its stack trace. */
export function recordInternalError(thrown: unknown): Error {
  const { name, message, stack = '' } = thrown instanceof Error ? thrown : new Error(String(thrown));
  const safeMessage = redactor([])(message.replace(QUOTED_INPUT, '…'));

  const map = readSourceMap();
  const frames = stack
    .split('\n')
    .filter((line) => /^\s+at /.test(line))
    .map((frame) => (map ? sourceFrame(frame, map) : frame));

  for (const line of [`internal error: ${name}: ${safeMessage}`, ...frames]) log('info', line);
  return Object.assign(new Error(safeMessage), { name, stack: frames.join('\n') });
}

/** Undefined if the program runs from its sources, or was copied without the map. */
function readSourceMap(): SourceMap | undefined {
  const file = fileURLToPath(import.meta.url);
  try {
    return new SourceMap(JSON.parse(readAsset(`${file}.map`).toString()));
  } catch {
    return undefined;
  }
}

function sourceFrame(frame: string, map: SourceMap): string {
  const match = FRAME.exec(frame);
  if (!match) return frame;

  const [, keyword = '', line, column] = match;
  const entry = map.findEntry(Number(line) - 1, Number(column) - 1);
  if (!('originalSource' in entry)) return frame;

  const place = `${entry.originalSource.replace(/^\.\.\//, '')}:${entry.originalLine + 1}:${entry.originalColumn + 1}`;
  return `    at ${keyword}${place}`;
}
