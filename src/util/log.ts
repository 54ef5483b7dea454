/** The log file of a command, and the timeline of its actions. */

import { appendFileSync, closeSync, existsSync, mkdirSync, openSync, readdirSync, rmSync, writeSync } from 'node:fs';
import { join } from 'node:path';
import { plainText } from './advice.ts';
import { errorText } from './errors.ts';
import { hideSecrets } from './known-secrets.ts';
import { oneLine } from './text.ts';

/** `info`: the steps of a command. `debug`: also each remote command, API call and wait. */
export const LOG_LEVELS = ['off', 'info', 'debug'] as const;
export type LogLevel = (typeof LOG_LEVELS)[number];

interface LogSettings {
  /** The directory of log files; created with the first line. Undefined: no log file. */
  readonly dir: string | undefined;
  /** The command, used in the file name: `apply`, `certs rotate-ca`. */
  readonly command: string;
  /** Its arguments, without options, which can contain secrets. */
  readonly args?: readonly string[];
  readonly level: LogLevel;
  /** Receives every line too. */
  readonly live?: ((line: string) => void) | undefined;
}

/** Log files kept for each command, so that a frequent `status` does not delete the logs of `apply`. */
const KEPT_FILES = 20;

/** Maximum length of a line: errors of many nodes are long. */
const MAX_LINE_LENGTH = 4000;

interface LogFile {
  readonly path: string;
  readonly descriptor: number;
}

let settings: LogSettings | undefined;
let file: LogFile | undefined;
let began = 0;

/** Enables logging. The file is created with the first line, so a command without any has none. */
export function startLog(wanted: LogSettings): void {
  if (file) closeSync(file.descriptor);
  settings = wanted;
  file = undefined;
  began = performance.now();
  spans.length = 0;
}

/** The current command with its arguments: `nodes remove w1`. */
export function loggedCommand(): string {
  if (!settings) return '';
  return [settings.command, ...(settings.args ?? [])].join(' ');
}

/** The current log file, to be mentioned in error messages. */
export function logFile(): string | undefined {
  return file?.path;
}

/**
 * Writes a line. The text must not contain secrets such as file contents, keys, tokens or passwords.
 * @param text the action, its target and the result
 */
export function log(level: Exclude<LogLevel, 'off'>, text: string): void {
  if (!settings || LOG_LEVELS.indexOf(level) > LOG_LEVELS.indexOf(settings.level)) return;

  const elapsed = `+${((performance.now() - began) / 1000).toFixed(3)}`;
  const line = `${elapsed.padStart(9)}  ${oneLine(hideSecrets(plainText(text)), MAX_LINE_LENGTH)}`;
  settings.live?.(line);

  try {
    if (!file && settings.dir) file = createFile(settings.dir, settings.command);
    if (file) writeSync(file.descriptor, `${line}\n`);
  } catch {
    // users who may only read the cluster directory get no log file
  }
}

/** What took how long, in milliseconds since the start of this process. */
const spans: { readonly what: string; readonly from: number; readonly to: number }[] = [];

/**
 * Adds an action or a wait to the timeline.
 * @param from `performance.now()` at its start
 */
export function recordSpan(what: string, from: number): void {
  spans.push({ what: oneLine(what, 90), from, to: performance.now() });
}

/** Columns of the bars in the timeline. */
const BAR_COLUMNS = 30;

/** All actions and waits that took at least 50 ms and a hundredth of the time, with bars that show what ran at the same time. */
export function timeline(): string {
  const total = performance.now() - began;
  const column = (time: number) => Math.round(((time - began) / total) * BAR_COLUMNS);
  const shown = spans.filter(({ from, to }) => to - from >= Math.max(50, total / 100)).sort((a, b) => a.from - b.from);
  const seconds = (time: number) => (time / 1000).toFixed(1).padStart(6);

  const lines = shown.map(({ what, from, to }) => {
    const bar = ' '.repeat(column(from)) + '━'.repeat(Math.max(1, column(to) - column(from)));
    return `${seconds(from - began)} ${seconds(to - from)}  ${bar.padEnd(BAR_COLUMNS + 1)}  ${what}`;
  });
  return [' START   TOOK', ...lines].join('\n');
}

/** Logs the result and duration of an action on another machine. */
export async function logAction<T>(
  what: string,
  act: () => Promise<T>,
  describeResult: (result: T) => string,
): Promise<T> {
  const actionStart = performance.now();
  const write = (how: string) => {
    recordSpan(what, actionStart);
    log('debug', `${what}: ${how} (${Math.round(performance.now() - actionStart)} ms)`);
  };

  try {
    const result = await act();
    write(describeResult(result));
    return result;
  } catch (error) {
    write(errorText(error));
    throw error;
  }
}

function createFile(dir: string, command: string): LogFile {
  // not `recursive`: below /proc, Node would loop forever
  if (!existsSync(dir)) {
    mkdirSync(dir, { mode: 0o700 });
    // log files should not be committed if the cluster directory is in git
    appendFileSync(join(dir, '.gitignore'), '*\n');
  }

  const name = command.replaceAll(' ', '-');
  const ofThisCommand = new RegExp(`^\\d{8}T\\d{6}Z-\\d+-${name}\\.log$`);
  const old = readdirSync(dir)
    .filter((each) => ofThisCommand.test(each))
    .sort();
  for (const each of old.slice(0, Math.max(0, old.length - KEPT_FILES + 1))) rmSync(join(dir, each), { force: true });

  const now = new Date().toISOString();
  const path = join(dir, `${now.replaceAll(/[-:]|\.\d+/g, '')}-${process.pid}-${name}.log`);
  appendFileSync(path, `${now}  bootstrap ${command}\n`, { mode: 0o600 });
  return { path, descriptor: openSync(path, 'a') };
}
