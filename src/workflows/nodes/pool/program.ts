/**
 * Finds and runs the user's program for `nodes replace --group`. bootstrap calls no cloud API: this program replaces
 * each machine.
 */

import { accessSync, closeSync, constants, openSync, readSync, statSync } from 'node:fs';
import { delimiter, resolve } from 'node:path';
import type { Machine } from '../../../health/state/pool-record.ts';
import { manualPage } from '../../../util/advice.ts';
import { BootstrapError, errorText } from '../../../util/errors.ts';
import type { Problem } from '../../../util/problem.ts';
import { runUntilExit } from '../../../util/run-program.ts';
import { secondsText } from '../../../util/text.ts';

/** The user's program that replaces one machine. */
export interface ReplacementProgram {
  /** As on the command line. */
  readonly shown: string;
  readonly path: string;
}

/**
 * Looks the program up like a shell does.
 * @throws BootstrapError `usage` if it cannot be started
 */
export function findProgram(shown: string): ReplacementProgram {
  const invalid = (why: string, hint: string) => new BootstrapError('usage', `--with ${shown}: ${why}`, { hint });
  const folders = shown.includes('/') ? ['.'] : (process.env['PATH'] ?? '').split(delimiter);
  const files = folders.map((folder) => resolve(folder, shown)).filter(isFile);
  const path = files.find(isExecutable);

  if (!files.length) throw invalid('program not found', hintForMissing(shown));
  if (path === undefined) throw invalid('is not executable', `run \`chmod +x ${files[0]}\``);

  const interpreter = interpreterOf(path);
  if (interpreter.includes('\r')) throw invalid('has Windows line ends', 'convert them, for example with `dos2unix`');
  const [first = '', second = ''] = interpreter.split(/\s+/);
  if (first && !isExecutable(first)) throw invalid(`its interpreter ${first} was not found`, 'correct its first line');
  if (first.endsWith('/env') && /^\w[\w.-]*$/.test(second) && !isInPath(second))
    throw invalid(`its interpreter ${second} was not found`, 'install it, or correct the first line');
  return { shown, path };
}

function hintForMissing(shown: string): string {
  if (isFile(shown)) return `for a file in this directory, use --with ./${shown}`;
  if (/\s/.test(shown)) return 'it is run without a shell; put a command with arguments into a script';
  return `give the path of a script that deletes the machine of the Node in its argument, and creates a new one; see ${manualPage('docs/guides/pools.md')}`;
}

const isInPath = (name: string): boolean =>
  (process.env['PATH'] ?? '').split(delimiter).some((folder) => isExecutable(resolve(folder, name)));

function isFile(path: string): boolean {
  try {
    return statSync(path).isFile();
  } catch {
    return false;
  }
}

function isExecutable(path: string): boolean {
  try {
    accessSync(path, constants.X_OK);
    return isFile(path);
  } catch {
    return false;
  }
}

/** The rest of the line `#!`; '' if there is none, or the file may only be executed. */
function interpreterOf(path: string): string {
  try {
    const start = Buffer.alloc(256);
    const file = openSync(path, 'r');
    const length = readSync(file, start);
    closeSync(file);
    return /^#![ \t]*([^\n]*)/.exec(start.toString('utf8', 0, length))?.[1] ?? '';
  } catch {
    return '';
  }
}

const SHOWN_LINES = 20;

/** The longest time of a timer. */
const MAX_TIMEOUT_MS = 2 ** 31 - 1;

export interface ProgramFailure extends Problem {
  /** `./replace exited with status 1`. */
  readonly message: string;
  /** The last lines of its output. They may contain secrets, so they are only shown to the user. */
  readonly lines: readonly string[];
}

/** @returns undefined if it has succeeded */
export async function runReplacementProgram(
  { shown, path }: ReplacementProgram,
  { name, address, providerID }: Machine,
  { pool, seconds, signal }: { readonly pool: string; readonly seconds: number; readonly signal: AbortSignal },
): Promise<ProgramFailure | undefined> {
  const timeout = AbortSignal.timeout(Math.min(seconds * 1000, MAX_TIMEOUT_MS));
  const env = {
    BOOTSTRAP_NODE: name,
    BOOTSTRAP_GROUP: pool,
    BOOTSTRAP_NODE_ADDRESS: address,
    BOOTSTRAP_PROVIDER_ID: providerID,
  };

  const options = { env, opensKeys: true, signal: AbortSignal.any([signal, timeout]) };
  const { status, output } = await runUntilExit([path, name], options).catch((error: unknown) => ({
    status: undefined,
    output: errorText(error),
  }));
  // a program that handles SIGTERM may exit with 0 before it has finished
  if (status === 0 && !options.signal.aborted) return undefined;

  const lines = output.split(/[\r\n]+/).filter((line) => line.trim());
  const failure = (ending: string) => ({ message: `${shown} ${ending}`, lines: lines.slice(-SHOWN_LINES) });
  if (signal.aborted) return failure('was interrupted');
  if (timeout.aborted) return failure(`did not finish within ${secondsText(seconds)} (--timeout)`);
  if (status === undefined) return failure('could not be started');
  return failure(status === null ? 'was killed' : `exited with status ${status}`);
}
