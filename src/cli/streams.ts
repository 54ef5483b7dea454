import { fstatSync, writeFileSync, writeSync } from 'node:fs';
import { BootstrapError, EXIT_STATUS } from '../util/errors.ts';

/** Decides what happens if stdout or stderr cannot be written, for example because a pipe was closed. */

type StreamName = 'stdout' | 'stderr';

/** Number of running operations that must be completed even if their output cannot be written. */
let uninterruptibleOperations = 0;
/** Set if partial output on stdout would be useless. A closed pipe is then an error too. */
let mustBeComplete = false;
let isOutputLost = false;

/** Whether this command has failed to write some of its output. */
export const hasLostOutput = (): boolean => isOutputLost;

/** Call this before printing keys, user-data or steps. Unlike a listing, they must reach their reader completely. */
export function requireCompleteOutput(): void {
  mustBeComplete = true;
}

/**
 * Exits if the output cannot be written. A closed pipe, as in `bootstrap config schema | head -1`, is not an error; a full
 * disk is, and is reported on stderr.
 * @param status the exit status of the command; 0 while it is running
 */
export function endOnClosedStreams(status: () => number = () => 0): void {
  mustBeComplete = false;
  isOutputLost = false;
  for (const name of ['stdout', 'stderr'] as const) {
    detectShortWrites(process[name]);
    process[name].on('error', (error: NodeJS.ErrnoException) => onWriteError(name, error, status));
  }
}

function onWriteError(name: StreamName, error: NodeJS.ErrnoException, status: () => number): void {
  const isLoss = !isClosedPipe(error) || (name === 'stdout' && mustBeComplete);
  // a closed stderr does not end the command, because stdout may still have a reader
  if (!isLoss && name === 'stderr') return;

  if (isLoss) reportLoss(name, error);
  if (!uninterruptibleOperations) process.exit(isOutputLost ? EXIT_STATUS.failed : status());
}

/** The code is ECONNRESET if the stream is a socket, as in child processes of Node.js. */
const isClosedPipe = ({ code }: NodeJS.ErrnoException): boolean => code === 'EPIPE' || code === 'ECONNRESET';

function lossText(name: StreamName, error: Error): string {
  const reason = isClosedPipe(error) ? 'the pipe was closed' : error.message.replace(/^[A-Z]+: |, write$/g, '');
  return `cannot write to ${name}: ${reason}`;
}

function reportLoss(name: StreamName, error: Error): void {
  if (isOutputLost) return;
  isOutputLost = true;
  try {
    writeSync(2, `error: ${lossText(name, error)}\n`);
  } catch {
    // stderr is the stream that failed
  }
}

/**
 * Makes a stream that is redirected to a file report a full disk. If only part of a chunk fits, Node.js would drop the rest
 * without an error (lib/internal/fs/sync_write_stream.js); `writeFileSync` throws instead.
 */
function detectShortWrites(stream: NodeJS.WriteStream & { readonly fd?: number }): void {
  const { fd } = stream;
  if (fd === undefined || !fstatSync(fd).isFile()) return;
  stream._write = (chunk: Buffer, _encoding, done) => {
    try {
      writeFileSync(fd, chunk);
    } catch (error) {
      return done(error as Error);
    }
    done();
  };
}

/**
 * Prints a result, and waits until it has left this process. Only then may a command record that the user has it.
 * @throws BootstrapError `failed` if it cannot be written completely
 */
export async function printCompletely(print: () => void): Promise<void> {
  const { stdout } = process;
  requireCompleteOutput();
  print();

  let error: Error | null | undefined = stdout.errored;
  // the callback of an empty write runs when all earlier writes have finished
  if (!error && stdout.writableLength) error = await new Promise((resolve) => stdout.write('', resolve));
  if (!error) return;
  isOutputLost = true;
  throw new BootstrapError('failed', lossText('stdout', error), { hint: 'run the same command again' });
}

/**
 * Completes an operation even if its output cannot be written: closing a pager or a terminal must not interrupt a change
 * of control-plane nodes. (Closing a terminal also sends SIGHUP, which is handled.)
 */
export async function outlivingStreams<T>(work: () => Promise<T>): Promise<T> {
  uninterruptibleOperations += 1;
  try {
    return await work();
  } finally {
    uninterruptibleOperations -= 1;
  }
}
