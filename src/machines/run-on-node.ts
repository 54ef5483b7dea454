/** Runs commands as root on a node, with time limits and interruption. The SSH transport and the local one share this code. */

import { onNode } from '../util/advice.ts';
import { BootstrapError } from '../util/errors.ts';
import { MEBIBYTE, PROGRAM_STATUS, spawnNow } from '../util/run-program.ts';
import { scaled } from '../util/timeouts.ts';
import { openShell, type Shell, type ShellRequest, type ShellResult, shellLine } from './shell.ts';
import type { RunOptions } from './transport.ts';

/** How to run commands on a node, and the shells that wait there for the next one. */
export interface Link {
  /** Whether all its shells are in use, so that `run` would open another one. */
  isBusy(): boolean;
  /** Waits for a short time, or until a command has finished. */
  waitForShell(): Promise<void>;
  /** @param ending aborted when the command is about to be terminated, together with its shell */
  run(request: ShellRequest, ending?: AbortSignal): Promise<ShellResult>;
  /** Runs a command synchronously, for the end of this process. */
  runNow(argv: readonly string[]): void;
  close(): void;
}

/**
 * How long a command waits for a busy shell before it opens a new one. Most commands finish sooner, and a new shell costs an ssh
 * process here, and a login shell and sudo on the node.
 */
const WAIT_FOR_SHELL_MS = 150;

/**
 * @param words the local command that runs a line in the login shell of the node
 * @param sudo whether commands need sudo to run as root
 * @param first a shell that is already open
 */
export function openLink(words: (line: string) => readonly string[], sudo: boolean, first?: Shell): Link {
  const idle = first ? [first] : [];
  /** Each function wakes a command that waits for a shell. */
  const waiting = new Set<() => void>();
  let busy = 0;
  let isClosed = false;

  return {
    isBusy: () => busy > 0 && !idle.length,

    waitForShell: () =>
      new Promise((resolve) => {
        const wake = () => {
          clearTimeout(timer);
          waiting.delete(wake);
          resolve();
        };
        const timer = setTimeout(wake, WAIT_FOR_SHELL_MS);
        waiting.add(wake);
      }),

    async run(request, ending = request.signal) {
      for (;;) {
        const idleShell = idle.pop();
        let shell: Shell;
        let result: ShellResult;
        busy++;
        try {
          shell = idleShell ?? (await openShell(words, sudo));
          result = await shell.run(request);
        } finally {
          busy--;
        }

        // statuses from 124 on include timeouts and signals; such a command may have left processes that still write to its shell
        const hasExitedNormally = result.status !== undefined && result.status < PROGRAM_STATUS.timedOut;
        if (hasExitedNormally && !isClosed && !ending.aborted) idle.push(shell);
        else shell.close();

        const [wakeNext] = waiting;
        wakeNext?.();

        // If a reused shell was already dead, the command has not begun, so it is safe to try it again with another shell.
        const hasDiedWhileIdle = idleShell !== undefined && !result.began;
        if (!hasDiedWhileIdle || ending.aborted) return result;
      }
    },

    runNow: (argv) => spawnNow(words(shellLine(argv, sudo)), 2000),
    close(): void {
      isClosed = true;
      for (const shell of idle.splice(0)) shell.close();
    },
  };
}

/** Additional time for terminating a command on the node and receiving its output. */
const GRACE_SECONDS = 10;

/** A running command that may have to be terminated, with its process IDs once they are known. */
interface Running {
  readonly link: Link;
  pids?: readonly string[];
}

const running = new Set<Running>();

/**
 * Runs a command as root. `timeout` terminates it on the node; a local timer detects a dead connection.
 * @returns undefined if nothing was received for so long that the connection must be dead
 * @throws the abort reason of `signal`, or BootstrapError `failed` if the output is too long; the command on the node is then
 * terminated if the node is reachable
 */
export async function runOn(
  machine: RemoteMachine,
  link: Link,
  argv: readonly string[],
  options: RunOptions,
): Promise<ShellResult | undefined> {
  if (link.isBusy()) await link.waitForShell();

  const { input, signal, maxBytes = MEBIBYTE } = options;
  const seconds = scaled(options.seconds);
  const connectionTimeout = AbortSignal.timeout((seconds + scaled(GRACE_SECONDS)) * 1000);
  const outputLimit = new AbortController();
  const interrupted = AbortSignal.any([connectionTimeout, outputLimit.signal, ...(signal ? [signal] : [])]);

  // on an interruption, first terminate the command on the node, unless the connection is dead, and only then stop waiting for it
  const localWait = new AbortController();
  const entry: Running = { link };
  const interrupt = () => {
    const terminated = connectionTimeout.aborted ? Promise.resolve() : terminateOnNode(entry);
    void terminated.finally(() => localWait.abort());
  };
  interrupted.addEventListener('abort', interrupt, { once: true });
  running.add(entry);

  const startedAt = performance.now();
  try {
    signal?.throwIfAborted();
    const onPids = (pids: readonly string[]) => {
      entry.pids = pids;
    };
    const onTooMuch = () => outputLimit.abort();
    const result = await link.run(
      { argv, input, seconds, signal: localWait.signal, maxBytes, onTooMuch, onPids },
      interrupted,
    );

    signal?.throwIfAborted();
    if (outputLimit.signal.aborted) throw outputTooLong(machine, maxBytes);
    if (connectionTimeout.aborted) return undefined;

    // `timeout -k` is killed together with a command that ignores SIGTERM
    const killed = result.status === PROGRAM_STATUS.killed && performance.now() - startedAt >= seconds * 1000;
    return killed ? { ...result, status: PROGRAM_STATUS.timedOut } : result;
  } finally {
    running.delete(entry);
    interrupted.removeEventListener('abort', interrupt);
  }
}

function outputTooLong({ node, target }: RemoteMachine, maxBytes: number): BootstrapError {
  const most = `${Math.round(maxBytes / MEBIBYTE)} MiB`;
  return new BootstrapError('failed', `terminated a command on ${target}: its output exceeds ${most}`, {
    node,
    hint: 'for logs, request fewer lines; otherwise check that machine: bootstrap needs no output of this size',
  });
}

/**
 * `timeout` passes the signal on to all processes of the command and kills it 5 s later. The surrounding shell is terminated too,
 * because it may be blocked: sshd stops reading its error output when the local side no longer does.
 */
const killCommand = (pids: readonly string[]): readonly string[] => ['sh', '-c', 'kill -TERM "$@"', 'sh', ...pids];

async function terminateOnNode(entry: Running): Promise<void> {
  // waits up to a second for the process IDs of a command that has just started
  for (let tries = 0; !entry.pids && tries < 20; tries++) await new Promise((done) => setTimeout(done, 50));
  if (!entry.pids || !running.has(entry)) return;

  const ignored = { maxBytes: MEBIBYTE, onTooMuch: () => {}, onPids: () => {} };
  const seconds = scaled(3);
  const signal = AbortSignal.timeout(seconds * 1000);
  await entry.link.run({ argv: killCommand(entry.pids), input: undefined, seconds, signal, ...ignored });
}

/** Synchronously terminates all commands on nodes that are reachable. */
export function terminateOnNodesNow(): void {
  for (const { link, pids } of running) if (pids) link.runNow(killCommand(pids));
  running.clear();
}

/** The `target` of a node that is the machine on which bootstrap runs. */
export const THIS_MACHINE = 'this machine';

/** The remote side in messages: node name and connection target. */
export interface RemoteMachine {
  readonly node: string;
  readonly target: string;
}

/**
 * A shell script that detects how to run commands as root. Tests set BOOTSTRAP_NODE_ROOT to a directory, and then need no root.
 * It prints four lines: the mark ($1), the method (`root`, `sudo` or `no`), the user, and the output of sudo, in English
 * (LC_ALL=C). Arguments after the mark are a command, which then runs as root.
 */
export const ROOT_CHECK = [
  'if [ "$(id -u)" = 0 ] || [ -n "${BOOTSTRAP_NODE_ROOT-}" ]; then w=root t=',
  'else t=$(LC_ALL=C sudo -n -- sh -c : 2>&1) && w=sudo || w=no; fi',
  'printf "%s\\n" "$1" "$w" "$(id -un)" "$t"',
  'shift; case $#$w in 0*) ;; *root) exec "$@" ;; *sudo) exec sudo -n -- "$@" ;; esac',
].join('; ');

/** The first command to run on a node. */
export const rootCheckCommand = (mark: string, next: readonly string[] = []): string =>
  shellLine(['sh', '-c', ROOT_CHECK, 'sh', mark, ...next], false);

/** Matches the output of `rootCheckCommand` if commands can run as root. */
export const rootCheckPassed = (mark: string): RegExp => new RegExp(`${mark}\\n(?:root|sudo)\\n`);

/**
 * Parses the output of `rootCheckCommand`: whether sudo is needed.
 * @returns undefined if the output is not from this command
 * @throws BootstrapError `unreachable` if commands cannot run as root
 */
export function parseRootCheck(
  stdout: string,
  mark: string,
  machine: RemoteMachine,
): { readonly sudo: boolean } | undefined {
  const start = stdout.indexOf(`${mark}\n`);
  if (start < 0) return undefined;

  const [method, user = '', ...sudoOutput] = stdout.slice(start + mark.length + 1).split('\n');
  if (method === 'no') throw rootUnavailable(machine, user, sudoOutput.join('\n').trim().split('\n').at(-1) ?? '');
  return { sudo: method === 'sudo' };
}

function rootUnavailable({ node, target }: RemoteMachine, user: string, sudoError: string): BootstrapError {
  const asRoot = target === THIS_MACHINE ? 'run bootstrap as root' : 'log in as root (spec.nodes[].ssh.user)';
  const rules = `'Defaults:${user} !requiretty' '${user} ALL=(root) NOPASSWD: ALL'`;
  return new BootstrapError('unreachable', `${user} at ${target} is not root, and sudo fails: ${sudoError}`, {
    node,
    hint: `${onNode(node)}, as root: printf '%s\\n' ${rules} > /etc/sudoers.d/90-bootstrap; or ${asRoot}`,
  });
}
