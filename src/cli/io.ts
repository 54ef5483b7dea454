import { randomBytes } from 'node:crypto';
import { createReadStream, readFileSync } from 'node:fs';
import { constants } from 'node:os';
import { pipeline } from 'node:stream/promises';
import { styleText } from 'node:util';
import { plainText } from '../util/advice.ts';
import type { Json } from '../util/json.ts';
import { hideSecrets } from '../util/known-secrets.ts';
import { clusterFlagsOf } from '../util/shown-path.ts';
import { emitYaml } from '../util/yaml-emit.ts';
import type { CommonOptions } from './command-parts.ts';
import { printable, withoutFences } from './output/format.ts';
import { completeAdvice } from './output/suggestions.ts';
import { requireCompleteOutput } from './streams.ts';

/** The input and output of a command. Commands print through an `Io`, which applies the options for format, colour and verbosity. */

const COLORS = ['bold', 'dim', 'red', 'green', 'yellow', 'cyan'] as const;

export interface TextOptions {
  readonly columns: number;
  readonly color: Readonly<Record<(typeof COLORS)[number], (text: string) => string>>;
  /** Only the most important line. */
  readonly quiet?: boolean;
  /** All details. */
  readonly verbose?: boolean;
  /** The options that select the cluster, for commands in the text: ` --dir prod`, or nothing. */
  readonly clusterFlags?: string;
}

/** Data for `-o json` and `-o yaml`; undefined is printed as null. */
export type Data = Json | undefined | readonly Data[] | { readonly [key: string]: Data };

/** Output of a command: results on stdout, everything else on stderr. Control characters are escaped, and secrets hidden. */
export interface Io extends Required<TextOptions> {
  /** Prints the result: the data with `-o json` and `-o yaml`, otherwise the text or its lines, unless it is empty. */
  result(data: Data, text: () => string | readonly string[]): void;
  /** Like `result`, for output that delivers a secret or that a program runs: nothing in it is hidden. */
  exactResult(data: Data, text: () => string | readonly string[]): void;
  /** Whether the result is printed as data, with `-o json` or `-o yaml`. */
  readonly isData: boolean;
  /** Prints lines of the result in text format. */
  out(text: string): void;
  /** Prints a file as the result, unchanged unless stdout is a terminal. */
  document(content: Buffer): void;
  /** Copies a local file to stdout; for large files. */
  copy(file: string): Promise<void>;
  err(text: string): void;
  warn(text: string): void;
  /** Prints progress and advice, unless --quiet is set. */
  note(text: string): void;
  /** Replaces the progress line, on a terminal only; '' clears it. */
  progress(text: string): void;
  /** Whether the user can be prompted. */
  readonly interactive: boolean;
}

type IoOptions = Pick<CommonOptions, 'quiet' | 'verbose' | 'color' | 'output' | 'dir' | 'file' | 'profile'>;

/** The parts of `process` that the output depends on. */
type ProcessLike = Pick<NodeJS.Process, 'stdin' | 'stdout' | 'stderr' | 'env' | 'argv'>;

/**
 * Control characters are escaped in all output. To survive that, our own colour codes contain this placeholder instead of ESC
 * until they are printed. It is random, so that text from other sources cannot contain it.
 */
const ESC_PLACEHOLDER = `<${randomBytes(12).toString('hex')}>`;

const CLEAR_LINE = '\r\x1b[K';

/** Escapes control characters in texts from nodes, files and servers, for everything that is printed. */
const escapeOutput = (text: string): string => printable(plainText(text)).replaceAll(ESC_PLACEHOLDER, '\x1b');

/** Selects keys of an object for `-o json` and `-o yaml`. Unlike a spread, it keeps fields that are added later out of the output. */
export const pick = <T extends object, K extends keyof T & string>(from: T, ...keys: readonly K[]) =>
  Object.fromEntries(keys.map((key) => [key, from[key]])) as { readonly [key in K]: T[K] };

const jsonText = (data: Data): string => JSON.stringify(data, (_, value) => value ?? null, 2);

export const yamlText = (data: Data): string => emitYaml(JSON.parse(jsonText(data))).trimEnd();

/** Uses the streams of the process. Colours only on a terminal, and not with NO_COLOR or --no-color. */
export function processIo(options: IoOptions, proc: ProcessLike = process): Io {
  const { output, quiet = false, verbose = false } = options;
  const { stdout, stderr } = proc;

  const adaptSuggestions = (text: string) => completeAdvice(text, options, proc);

  const colors = createColors(options.color !== false && showsColors(proc));
  const painter = (name: (typeof COLORS)[number]) => (text: string) =>
    colors[name](printable(text)).replaceAll('\x1b', ESC_PLACEHOLDER);

  const print = (text: string) => void stdout.write(`${escapeOutput(text)}\n`);
  const out = (text: string) => print(hideSecrets(text));
  const err = (text: string) =>
    void stderr.write(`${escapeOutput(withoutFences(hideSecrets(adaptSuggestions(text))))}\n`);
  const printResult = (data: Data, text: () => string | readonly string[], hide: (text: string) => string) => {
    const shown = () =>
      JSON.parse(jsonText(data), (_, value) => (typeof value === 'string' ? hide(plainText(value)) : value));
    if (output === 'json') print(jsonText(shown()));
    else if (output === 'yaml') print(yamlText(shown()));
    else {
      const lines = adaptSuggestions([text()].flat().join('\n'));
      if (lines) print(hide(lines));
    }
  };

  return {
    result: (data, text) => printResult(data, text, hideSecrets),
    exactResult: (data, text) => printResult(data, text, String),
    isData: output === 'json' || output === 'yaml',
    out,
    document: (content) => {
      requireCompleteOutput();
      stdout.write(stdout.isTTY ? escapeOutput(content.toString()) : content);
    },
    copy: (file) => {
      requireCompleteOutput();
      return pipeline(createReadStream(file), stdout, { end: false });
    },
    err,
    warn: (text) => err(`${painter('yellow')('warning:')} ${text}`),
    note: (text) => {
      if (!quiet) err(text);
    },
    progress: (text) => {
      if (stderr.isTTY && !quiet) stderr.write(`${CLEAR_LINE}${escapeOutput(hideSecrets(text))}`);
    },
    color: Object.fromEntries(COLORS.map((name) => [name, painter(name)])) as TextOptions['color'],
    // a getter, because accessing process.stdin takes 3 ms
    get interactive() {
      return Boolean(proc.stdin.isTTY) && Boolean(stderr.isTTY);
    },
    columns: stdout.columns ?? 80,
    quiet,
    verbose,
    get clusterFlags() {
      return clusterFlagsOf(options);
    },
  };
}

/** Functions that add the ANSI codes of each colour, or that leave the text unchanged. */
export function createColors(isEnabled: boolean): TextOptions['color'] {
  // `styleText` need not check the stream: `showsColors` has checked both stdout and stderr
  const painter = (name: (typeof COLORS)[number]) => (text: string) =>
    isEnabled ? styleText(name, text, { validateStream: false }) : text;
  return Object.fromEntries(COLORS.map((name) => [name, painter(name)])) as TextOptions['color'];
}

function showsColors({ env, stdout, stderr }: ProcessLike): boolean {
  if (env['NO_COLOR'] || env['TERM'] === 'dumb') return false;
  return Boolean(stdout.isTTY && stderr.isTTY);
}

/** Maximum size of an input file in bytes. */
export const MAX_INPUT_BYTES = 1024 * 1024;

/** Reads stdin, and stops once it has more than `limit` bytes. The caller must reject a result that is too long. */
export async function readStdin(limit = MAX_INPUT_BYTES): Promise<Buffer> {
  // if a terminal were read as a stream, later prompts would not work
  if (process.stdin.isTTY) return readFileSync(0);

  const chunks: Buffer[] = [];
  let length = 0;
  for await (const chunk of process.stdin as AsyncIterable<Buffer>) {
    chunks.push(chunk);
    length += chunk.length;
    // the input is already too long, so the rest is not needed
    if (length > limit) break;
  }
  return Buffer.concat(chunks);
}

/**
 * Handles SIGINT, SIGTERM and SIGHUP.
 * @param end called with the exit status that shells use for the signal.
 * @returns removes the handlers when it is disposed
 */
export function onSignal(end: (status: number) => void): Disposable {
  const handlers = new DisposableStack();
  for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP'] as const) {
    const handler = () => end(128 + constants.signals[signal]);
    process.on(signal, handler);
    handlers.defer(() => process.removeListener(signal, handler));
  }
  return handlers;
}

/**
 * Limits repeated messages.
 * @returns a function that returns whether the next message with this key is due
 */
export function atMostEvery(milliseconds: number): (key: string) => boolean {
  const lastShownAt = new Map<string, number>();
  return (key) => {
    const now = performance.now();
    if (now - (lastShownAt.get(key) ?? -Infinity) < milliseconds) return false;
    lastShownAt.set(key, now);
    return true;
  };
}
