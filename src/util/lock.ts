/**
 * The lock of a directory, which keeps two commands from changing it at the same time.
 *
 * The lock is a file that names its holder. If the holder's process is visible from here, the lock is valid while that process
 * runs. Otherwise it is valid for `LEASE_MS` after its last change, so each holder renews its file regularly.
 */

import {
  closeSync,
  linkSync,
  lstatSync,
  openSync,
  readFileSync,
  readlinkSync,
  renameSync,
  rmSync,
  statSync,
  writeFileSync,
  writeSync,
} from 'node:fs';
import { hostname, userInfo } from 'node:os';
import { basename, join } from 'node:path';
import { isDeepStrictEqual } from 'node:util';
import { Worker } from 'node:worker_threads';
import { removeStaleTemps, temporaryPath } from './atomic-file.ts';
import { pause } from './concurrency.ts';
import { BootstrapError, systemErrorCode } from './errors.ts';
import { fileError } from './file-error.ts';

const LOCK = '.bootstrap.lock';

/** How long a lock stays valid after its last renewal, if its holder is in another container or on another machine. */
const LEASE_MS = 180_000;
const RENEWAL_MS = 15_000;
/** Temporary files that are older belong to killed commands. */
const STALE_TEMP_SECONDS = 60;

/** Identifies a process. */
export interface ProcessId extends Partial<Pick<ReturnType<typeof thisMachine>, 'boot' | 'namespace'>> {
  readonly pid: number;
  /** Start time of the process in clock ticks (field 22 of /proc/PID/stat), to detect a reused PID. */
  readonly started: string;
  readonly host: string;
}

interface Holder extends ProcessId {
  readonly command: string;
  readonly since: string;
}

/** Processes with the same values can see each other. Boot ID and PID namespace are '' without /proc. */
export function thisMachine() {
  const read = (what: () => string): string => {
    try {
      return what().trim();
    } catch {
      return '';
    }
  };
  return {
    host: hostname(),
    boot: read(() => readFileSync('/proc/sys/kernel/random/boot_id', 'latin1')),
    namespace: read(() => readlinkSync('/proc/self/ns/pid')),
  };
}

export const thisProcess = (): ProcessId => ({ ...thisMachine(), pid: process.pid, started: startTime(process.pid) });

/** `unknown` for a process on another machine or in another container. */
export function processState({ pid, started, host, boot, namespace }: ProcessId): 'running' | 'exited' | 'unknown' {
  const here = thisMachine();
  const isVisible = boot ? boot === here.boot && namespace === here.namespace : host === here.host;
  if (!isVisible) return 'unknown';
  return isRunning(pid, started) ? 'running' : 'exited';
}

/** @returns how long a lock remains valid if its holder does not renew it, in milliseconds; 0 if it has expired */
function remainingMs(holder: Holder, age: number): number {
  const state = processState(holder);
  if (state === 'exited') return 0;
  if (state === 'running') return Number.POSITIVE_INFINITY;
  return Math.max(0, LEASE_MS - age);
}

/** Undefined if the lock does not exist or has invalid content. */
function readHolder(path: string): Holder | undefined {
  let text: string;
  try {
    text = readFileSync(path, 'utf8');
  } catch (error) {
    if (systemErrorCode(error) === 'ENOENT') return undefined;
    // an unreadable lock of a different user, or a directory, must not be treated as an abandoned lock
    throw fileError(path, 'read', error);
  }

  try {
    const holder: unknown = JSON.parse(text);
    return holder !== null && typeof holder === 'object' && 'pid' in holder ? (holder as Holder) : undefined;
  } catch {
    return undefined;
  }
}

interface Lock {
  release(): void;
  /** The previous holder did not release it: it was killed. */
  readonly wasAbandoned: boolean;
}

/**
 * Acquires the lock of a directory. Takes over a lock whose process has exited.
 * @param command description of the holder, for the error message of other commands
 * @throws BootstrapError `locked` with the holder, its host and start time; `failed` if the directory is not writable
 */
export function acquireLock(dir: string, command: string, now: Date): Lock {
  const path = join(dir, LOCK);
  const candidate = temporaryPath(path);
  const holder: Holder = {
    ...thisProcess(),
    command,
    since: now.toISOString(),
  };

  try {
    writeFileSync(candidate, `${JSON.stringify(holder)}\n`, { mode: 0o600 });
    for (let attempt = 0; attempt < 3; attempt++) {
      if (tryLink(candidate, path)) return { ...holdLock(dir, candidate), wasAbandoned: attempt > 0 };
      removeAbandonedLock(path, candidate);
    }
    throw new BootstrapError('locked', `${path}: other commands keep acquiring the lock`);
  } catch (error) {
    throw systemErrorCode(error) === undefined ? error : fileError(path, 'written', error);
  } finally {
    discard(candidate);
  }
}

/** Takes the lock by hard-linking a complete file to its path, so that the lock never exists without content. False if the lock exists. */
function tryLink(candidate: string, path: string): boolean {
  try {
    linkSync(candidate, path);
    return true;
  } catch (error) {
    if (systemErrorCode(error) !== 'EEXIST') throw error;
    return false;
  }
}

/** Renews the lock until it is released. */
function holdLock(dir: string, candidate: string): { release(): void } {
  const renew = usesRenewalThread ? renewByThread : renewByTimer;
  let stop: (() => void) | undefined = renew(openSync(candidate, 'a'));
  removeStaleTemps(dir, STALE_TEMP_SECONDS);

  return {
    release: () => {
      stop?.();
      stop = undefined;
      discard(join(dir, LOCK));
    },
  };
}

/**
 * @param candidate a file that was just written, for the current time
 * @throws BootstrapError `locked` if the lock is still valid
 */
function removeAbandonedLock(path: string, candidate: string): void {
  const other = readHolder(path);
  // both times are from the clock of the file system
  const validForMs = other ? remainingMs(other, modifiedMs(candidate) - modifiedMs(path)) : 0;
  if (other && validForMs) throw lockedError(path, other, validForMs);

  // read the lock again: its holder may have just released it, and the lock of the next holder must not be removed
  const isAbandoned = lstatSync(path, { throwIfNoEntry: false }) && isDeepStrictEqual(readHolder(path), other);
  if (isAbandoned) moveAway(path, other);
}

/** How long one run may keep the others waiting. The lock of a killed run expires earlier. */
const TURN_MS = LEASE_MS + 60_000;
const POLLING_MS = 100;

/**
 * Like `acquireLock`, but waits while other runs of the same command have the lock.
 * @throws BootstrapError `locked` if a different command has it, or one run does not finish
 */
export async function acquireLockInTurn(dir: string, command: string): Promise<{ release(): void }> {
  let awaited: Holder | undefined;
  let since = performance.now();
  for (;;) {
    try {
      return acquireLock(dir, command, new Date());
    } catch (error) {
      const holder = holderToWaitFor(dir, command, error);

      if (!isDeepStrictEqual(holder, awaited)) since = performance.now();
      if (performance.now() - since > TURN_MS) throw error;
      awaited = holder;
    }

    await pause(POLLING_MS, undefined);
  }
}

/** @throws the error, unless it means that another run of this command has the lock, or has just had it */
function holderToWaitFor(dir: string, command: string, error: unknown): Holder | undefined {
  if (!(error instanceof BootstrapError) || error.code !== 'locked') throw error;

  const holder = readHolder(join(dir, LOCK));
  if (holder && holder.command !== command) throw error;
  return holder;
}

/** Milliseconds; 0 if the file does not exist. */
const modifiedMs = (path: string): number => statSync(path, { throwIfNoEntry: false })?.mtimeMs ?? 0;

let usesRenewalThread = false;

/**
 * Whether a separate thread renews the locks that are acquired from now on. It is needed for work that can block this thread for minutes,
 * but starting it takes 30 ms of CPU time.
 */
export function renewLocksInThread(isNeeded: boolean): void {
  usesRenewalThread = isNeeded;
}

/**
 * Renews the lock by appending a line break, which updates its modification time but not its JSON value. `renewByThread` does the same.
 * @returns a function that stops it
 */
function renewByTimer(fd: number): () => void {
  const timer = setInterval(() => {
    try {
      writeSync(fd, '\n');
    } catch {
      // the next renewal may succeed
    }
  }, RENEWAL_MS).unref();

  return () => {
    clearInterval(timer);
    closeSync(fd);
  };
}

const RENEWAL_SCRIPT = `const { workerData: { fd, every } } = require('node:worker_threads');
setInterval(() => require('node:fs').write(fd, '\\n', () => {}), every);`;

function renewByThread(fd: number): () => void {
  const worker = new Worker(RENEWAL_SCRIPT, {
    eval: true,
    workerData: { fd, every: RENEWAL_MS },
    stdout: true,
    stderr: true,
  });
  worker.on('error', () => undefined).unref();
  return () => void worker.terminate().then(() => closeSync(fd));
}

/** Removes a file, and ignores errors. */
function discard(path: string): void {
  try {
    rmSync(path, { force: true });
  } catch {
    // the next command takes over a lock whose process has exited, and removes stale temporary files
  }
}

/** Moves the lock of an exited process away; restores it if another command has replaced it in the meantime. */
function moveAway(path: string, dead: Holder | undefined): void {
  const aside = temporaryPath(path);
  try {
    renameSync(path, aside);
  } catch (error) {
    if (systemErrorCode(error) === 'ENOENT') return;
    throw error;
  }

  const found = readHolder(aside);
  if (found && (found.pid !== dead?.pid || found.since !== dead.since)) {
    try {
      linkSync(aside, path);
    } catch {
      // a third command has acquired the lock in the meantime
    }
  }
  discard(aside);
}

function lockedError(path: string, { pid, host, command, since }: Holder, validForMs: number): BootstrapError {
  const message = `another command is using this directory: \`${command}\` (process ${pid} on ${host}, since ${since})`;
  return new BootstrapError('locked', message, { hint: lockedHint(path, host, validForMs) });
}

function lockedHint(path: string, host: string, validForMs: number): string {
  if (Number.isFinite(validForMs))
    return `wait for it to finish; if it was killed, its lock expires in ${Math.ceil(validForMs / 1000)} s`;
  if (host === hostname()) return 'wait for it to finish';
  return `wait for it to finish; if that machine no longer exists, remove ${basename(path)}`;
}

/** The index of the start time in the result of `readStat`. */
const START_TIME = 19;

/**
 * The start time of a local process in clock ticks since boot (field 22 of /proc/PID/stat), to detect a reused PID; '' if the process
 * has exited or is not visible.
 */
export function startTime(pid: number): string {
  const stat = readStat(pid);
  return stat && !hasEnded(stat) ? (stat[START_TIME] ?? '') : '';
}

/**
 * Whether a local process is running. A process that cannot be inspected counts as running: /proc may be mounted with `hidepid`, which
 * hides processes of other users.
 * @param started its `startTime`; '' if unknown
 */
export function isRunning(pid: number, started = ''): boolean {
  try {
    process.kill(pid, 0);
  } catch (error) {
    // EPERM: it exists and belongs to a different user
    if (systemErrorCode(error) === 'ESRCH') return false;
  }

  const stat = readStat(pid);
  if (!stat) return true;
  return !hasEnded(stat) && (started === '' || started === stat[START_TIME]);
}

/** The fields of /proc/PID/stat from the third one on; undefined if the process cannot be inspected. */
function readStat(pid: number): readonly string[] | undefined {
  try {
    // the program name in parentheses can contain any character
    const stat = readFileSync(`/proc/${pid}/stat`, 'latin1');
    return stat
      .replace(/^.*\) /s, '')
      .trim()
      .split(' ');
  } catch {
    return undefined;
  }
}

/** Zombie processes are still listed. */
const hasEnded = ([state]: readonly string[]): boolean => state === 'Z' || state === 'X';

/** `ann@desk`. */
export function thisUser(): string {
  return `${userName()}@${hostname()}`;
}

/** In a container, the user ID may have no name. */
function userName(): string {
  try {
    return userInfo().username;
  } catch {
    return String(process.getuid?.() ?? 'unknown');
  }
}
