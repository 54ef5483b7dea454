/**
 * Starts local programs such as `ssh` and `helm`, and keeps track of them and their temporary directories, so that an exit can remove
 * both.
 */

import { type ChildProcess, type ChildProcessWithoutNullStreams, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { chmodSync, mkdtempSync, rmSync } from 'node:fs';
import type { Socket } from 'node:net';
import { join } from 'node:path';
import type { Readable } from 'node:stream';
import { pause } from './concurrency.ts';
import { posixQuoted } from './posix-quote.ts';

interface ProgramOptions {
  readonly input?: Buffer;
  /** Changes of the environment; undefined removes a variable. */
  readonly env?: NodeJS.ProcessEnv;
  /**
   * Passes on BOOTSTRAP_AGE_IDENTITY, which decrypts the keys of the cluster directory. It is for the user's own programs, which
   * may need it to run kubectl.
   */
  readonly opensKeys?: boolean;
  /** Terminates the program, and kills it if that does not help; its output so far is returned. */
  readonly signal?: AbortSignal;
  /** The program is terminated if stdout or stderr is longer. Default: 1 MiB. */
  readonly maxBytes?: number;
}

interface ProgramResult {
  /** Null if a signal has terminated it. */
  readonly status: number | null;
  readonly stdout: Buffer;
  readonly stderr: Buffer;
}

export const MEBIBYTE = 1024 * 1024;

/** Exit statuses with a fixed meaning: of `timeout`, of a shell, and of ssh. */
export const PROGRAM_STATUS = { timedOut: 124, notFound: 127, killed: 137, sshFailed: 255 } as const;

/** Any POSIX shell works; ssh also uses it to run a ProxyCommand. */
const SHELL = '/bin/sh';

/** Removes the age identity of the cluster keys, which ssh would pass on to all programs that it starts. */
function environment(): NodeJS.ProcessEnv {
  const { BOOTSTRAP_AGE_IDENTITY: _, ...others } = process.env;
  return others;
}

/** Process groups of running programs. */
const groups = new Set<number>();

/** A local program that runs, with pipes for its input and output. */
export type Program = ChildProcessWithoutNullStreams;

/**
 * Starts a local program with zx. Only the caller reads its output and writes its input.
 * @returns `ended` never rejects; a missing program exits with 127
 * @throws Error if it could not be started
 */
async function start(words: readonly string[], { env, opensKeys, signal }: ProgramOptions, stdin: 'pipe' | 'ignore') {
  const { $ } = await import('zx/core');
  // All options are set, so that ZX_… variables of the user have no effect. They are set globally, because `$({…})` uses
  // AsyncLocalStorage, which would make all later promises of this process slower.
  Object.assign($, {
    signal,
    stdio: [stdin, 'pipe', 'pipe'],
    env: { ...(opensKeys ? process.env : environment()), ...env, SHELL },
    shell: SHELL,
    quote: posixQuoted,
    // so that signals reach the program instead of its shell
    prefix: 'exec ',
    postfix: '',
    cwd: process.cwd(),
    preferLocal: false,
    timeout: 0,
    nothrow: true,
    quiet: true,
    verbose: false,
    log: () => {},
    // Ctrl-C on a terminal must not reach the program: the caller terminates it gracefully
    detached: true,
  });

  // zx formats a stack trace for each program, which takes milliseconds in the bundle
  const { stackTraceLimit } = Error;
  Error.stackTraceLimit = 0;
  const ended = $`${words}`;
  Error.stackTraceLimit = stackTraceLimit;
  // otherwise zx's global options would keep the secrets in this environment until the next program starts
  Object.assign($, { env: {}, signal: undefined });

  const { child, pid } = ended;
  if (!child || pid === undefined) {
    const { cause, message } = await ended;
    throw cause ?? new Error(message);
  }

  groups.add(pid);
  child.once('close', () => groups.delete(pid));
  // zx would keep all output until the program exits: snapshots, and the keys that a shell reads from a node
  for (const stream of [child.stdout, child.stderr]) stream?.unpipe().removeAllListeners('data').resume();
  // a program that exits before it has read its input reports this by its status
  child.stdin?.on('error', () => {});
  return { child, ended };
}

/**
 * Runs a local program until it exits.
 * @throws Error if it could not be started
 */
export async function runProgram(words: readonly string[], options: ProgramOptions = {}): Promise<ProgramResult> {
  const { input, maxBytes = MEBIBYTE } = options;
  const outputLimit = new AbortController();
  const signal = AbortSignal.any([outputLimit.signal, ...(options.signal ? [options.signal] : [])]);
  const { child, ended } = await start(words, { ...options, signal }, input ? 'pipe' : 'ignore');
  const output = collectOutput(child, maxBytes, () => outputLimit.abort());
  child.stdin?.end(input);

  const kill = () => killLater(child);
  if (signal.aborted) kill();
  signal.addEventListener('abort', kill);

  const { exitCode } = await ended;
  signal.removeEventListener('abort', kill);
  return { status: exitCode, ...output() };
}

/** How much of its output `runUntilExit` keeps. */
const TAIL_CHARACTERS = 16_384;
/** Milliseconds for which output may still arrive after a program has exited. */
const LAST_OUTPUT_MS = 200;

/**
 * Runs a program of the user, which may print any amount, and may leave processes in the background that keep its pipes open.
 * @returns the end of stdout and stderr together
 * @throws Error if it could not be started
 */
export async function runUntilExit(
  words: readonly string[],
  { signal, ...options }: Pick<ProgramOptions, 'env' | 'opensKeys'> & { readonly signal: AbortSignal },
): Promise<{ readonly status: number | null; readonly output: string }> {
  const { child } = await start(words, options, 'ignore');
  const pipes = [child.stdout, child.stderr] as Socket[];
  let output = '';
  for (const pipe of pipes)
    pipe.setEncoding('utf8').on('data', (text: string) => {
      output = (output + text).slice(-TAIL_CHARACTERS);
    });

  const terminate = () => {
    signalGroup(child.pid, 'SIGTERM');
    killLater(child);
  };
  if (signal.aborted) terminate();
  signal.addEventListener('abort', terminate);

  const closed = new AbortController();
  child.once('close', () => closed.abort());
  if (child.exitCode === null && child.signalCode === null) await once(child, 'exit');
  signal.removeEventListener('abort', terminate);
  // the processes of a terminated program get the same time to stop as the program itself
  await pause(signal.aborted ? GRACE_MS + LAST_OUTPUT_MS : LAST_OUTPUT_MS, closed.signal);

  groups.delete(child.pid ?? 0);
  for (const pipe of pipes) if (!pipe.destroyed) pipe.unref();
  return { status: child.exitCode, output };
}

/** Milliseconds between SIGTERM and SIGKILL. Helm needs some of them to record its release as failed. */
const GRACE_MS = 10_000;

/** zx sends only SIGTERM, which a program can ignore. */
function killLater(child: ChildProcess): void {
  const timer = setTimeout(() => signalGroup(child.pid, 'SIGKILL'), GRACE_MS).unref();
  child.once('close', () => clearTimeout(timer));
}

/**
 * Starts a local program that keeps running.
 * @throws Error if it could not be started
 */
export async function startProgram(words: readonly string[]): Promise<Program> {
  const child = (await start(words, {}, 'pipe')).child as Program;
  // 'close' may come much later than 'exit', because the ssh process in the background inherits the pipes
  return child.once('exit', () => groups.delete(child.pid ?? 0));
}

/** If the login takes longer, the input of ssh is closed: a forced command (sshd_config) may be waiting for the end of its input. */
const OPEN_INPUT_MS = 3000;

/**
 * Runs ssh until it exits, or until its output matches `loggedIn`. In that case, the process is returned as `running`.
 * @param signal terminates ssh, but only until it has logged in
 */
export async function runLogin(words: readonly string[], loggedIn: RegExp, signal: AbortSignal) {
  const child = await startProgram(words);
  const terminate = () => {
    signalGroup(child.pid, 'SIGTERM');
    killLater(child);
  };

  const output = collectOutput(child, MEBIBYTE, terminate);
  const timer = setTimeout(() => child.stdin.end(), OPEN_INPUT_MS);
  if (signal.aborted) terminate();
  signal.addEventListener('abort', terminate);

  try {
    const isRunning = await new Promise<boolean>((resolve, reject) => {
      child.stdout.on('data', () => {
        if (loggedIn.test(String(output().stdout))) resolve(true);
      });
      child.once('close', () => resolve(false)).once('error', reject);
    });
    return { status: child.exitCode, ...output(), running: isRunning ? child : undefined };
  } finally {
    clearTimeout(timer);
    signal.removeEventListener('abort', terminate);
    for (const stream of [child.stdout, child.stderr]) stream.removeAllListeners('data');
  }
}

/** @returns a function that returns the output so far */
function collectOutput(child: Record<'stdout' | 'stderr', Readable | null>, maxBytes: number, onTooMuch: () => void) {
  const collect = (stream: Readable | null) => {
    const chunks: Buffer[] = [];
    let bytes = 0;
    stream?.on('data', (chunk: Buffer) => {
      chunks.push(chunk);
      bytes += chunk.length;
      if (bytes <= maxBytes || stream.destroyed) return;
      stream.destroy();
      onTooMuch();
    });
    return chunks;
  };

  const stdout = collect(child.stdout);
  const stderr = collect(child.stderr);
  return () => ({ stdout: Buffer.concat(stdout), stderr: Buffer.concat(stderr) });
}

export function terminateProgramsNow(): void {
  for (const pid of groups) signalGroup(pid, 'SIGTERM');
}

function signalGroup(pid: number | undefined, signal: NodeJS.Signals): void {
  try {
    if (pid !== undefined) process.kill(-pid, signal);
  } catch {
    // it has already exited
  }
}

/** Runs a program synchronously, for the end of this process. zx cannot limit the time of a synchronous program. */
export function spawnNow([program = '', ...words]: readonly string[], milliseconds: number): void {
  const options = { env: environment(), stdio: 'ignore', timeout: milliseconds, killSignal: 'SIGKILL' } as const;
  spawnSync(program, words, options);
}

/**
 * A socket path can have 107 bytes (unix(7); macOS: 103), and ssh appends 17 characters while creating it. This is the remaining length
 * for the directory, whose file names have at most ten characters.
 */
const MAX_DIR_BYTES = 70;
/** What `mkdtemp` appends. */
const RANDOM_SUFFIX_BYTES = 6;

/** Directories created by this process and not removed yet. */
const runDirs = new Set<string>();

/**
 * Creates a private directory with a short path for the connections of this run; remove it with `removeRunDir`.
 * @param runtimeDir XDG_RUNTIME_DIR
 */
export function makeRunDir(runtimeDir: string | undefined): string {
  const parents = runtimeDir?.startsWith('/') ? [runtimeDir, '/tmp'] : ['/tmp'];
  let failure: unknown;
  for (const parent of parents) {
    const prefix = join(parent, `bootstrap-${process.pid}-`);
    if (Buffer.byteLength(prefix) + RANDOM_SUFFIX_BYTES > MAX_DIR_BYTES) continue;
    try {
      const dir = mkdtempSync(prefix);
      chmodSync(dir, 0o700);
      runDirs.add(dir);
      return dir;
    } catch (error) {
      failure = error;
    }
  }
  throw failure;
}

/** Like `makeRunDir`, for `using`. */
export function disposableRunDir(runtimeDir: string | undefined): Disposable & { readonly path: string } {
  const path = makeRunDir(runtimeDir);
  return { path, [Symbol.dispose]: () => removeRunDir(path) };
}

/** Removes the directory and its content, if it exists. */
export function removeRunDir(dir: string): void {
  runDirs.delete(dir);
  rmSync(dir, { recursive: true, force: true });
}

export function removeRunDirsNow(): void {
  for (const dir of runDirs) removeRunDir(dir);
}
