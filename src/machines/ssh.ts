/** The `Transport` over SSH. All commands and forwarded ports of a node share one connection of the system's `ssh`. */

import { existsSync, readFileSync, unlink, writeFileSync } from 'node:fs';
import { connect, type Socket } from 'node:net';
import { join } from 'node:path';
import { setImmediate } from 'node:timers/promises';
import type { ClusterNode, SshSettings } from '../config/cluster.ts';
import { formatHostPort } from '../kubernetes/values/addresses.ts';
import { onNode } from '../util/advice.ts';
import { pause, Semaphore } from '../util/concurrency.ts';
import { BootstrapError, errorText } from '../util/errors.ts';
import { PROGRAM_STATUS, runLogin, spawnNow } from '../util/run-program.ts';
import { scaled } from '../util/timeouts.ts';
import {
  openLink,
  parseRootCheck,
  type RemoteMachine,
  rootCheckCommand,
  rootCheckPassed,
  runOn,
} from './run-on-node.ts';
import { attachShell, newMark, type Shell, type ShellResult, shellCommand } from './shell.ts';
import {
  directSshCommand,
  exitSshCommand,
  KEEPALIVE_SECONDS,
  masterSshCommand,
  NO_CONNECTION,
  type SshPaths,
  sharedSshCommand,
  targetOf,
} from './ssh-command.ts';
import { forwardSocket, stopSsh, tryConnect } from './ssh-control.ts';
import { ALLOW_FORWARDING, connectError, lastLine, unreachable } from './ssh-errors.ts';
import type { CommandResult, Reach, RunOptions, Transport } from './transport.ts';

/** sshd allows ten sessions per connection (MaxSessions); two are reserved for terminating commands. */
const MAX_SESSIONS = 8;
/** Less than the minute after which ssh closes an unused connection. */
const HEARTBEAT_MS = 20_000;

const openTransports = new Set<SshTransport>();

/** A node through the system's OpenSSH: one shared connection, opened on first use and reopened if it breaks. */
export class SshTransport implements Transport {
  readonly node: string;
  readonly target: string;
  readonly #ssh: ClusterNode['ssh'];
  readonly #dir: string;
  readonly #slots = new Semaphore(MAX_SESSIONS);
  readonly #closing = new AbortController();
  readonly #heartbeat: NodeJS.Timeout;
  #connecting: Promise<SshConnection> | undefined;
  #connection: SshConnection | undefined;
  /** Without a connection: `performance.now()` when the last one still worked. */
  #lastAliveAt = 0;

  /** @param dir private directory for sockets, with a short path (`makeRunDir`) */
  constructor({ name, ssh }: Pick<ClusterNode, 'name' | 'ssh'>, dir: string) {
    this.node = name;
    this.target = targetOf(ssh);
    this.#ssh = ssh;
    this.#dir = dir;
    this.#heartbeat = setInterval(() => void this.#forgetIfDead(), HEARTBEAT_MS).unref();
    openTransports.add(this);
  }

  async connect(signal: AbortSignal): Promise<void> {
    await this.#connected(signal);
  }

  run(argv: readonly string[], options: RunOptions): Promise<CommandResult> {
    // two tries, because the shared connection may have died while it was idle
    return this.#slots.use(() => this.#run(argv, options, 2));
  }

  async #run(argv: readonly string[], options: RunOptions, tries: number): Promise<CommandResult> {
    const connection = await this.#connected(options.signal);
    const ran = await runOn(this, connection.links.shared, argv, options);
    if (ran?.status !== undefined) return outcome(ran, ran.status);

    if (ran && wasNeverSent(ran)) {
      // if the connection is alive, it had no free session: sshd is configured with fewer than the default
      if (await connection.isAlive()) return this.#runUnshared(connection, argv, options);
      if (tries > 1) {
        this.#forget(connection);
        return this.#run(argv, options, tries - 1);
      }
    }

    this.#forget(connection);
    throw this.#noStatusError(ran, argv, options);
  }

  async #runUnshared(connection: SshConnection, argv: readonly string[], options: RunOptions): Promise<CommandResult> {
    const ran = await runOn(this, connection.links.direct, argv, options);
    if (ran?.status !== undefined) return outcome(ran, ran.status);
    if (ran?.began === false && ran.localStatus === PROGRAM_STATUS.sshFailed)
      throw connectError(this, this.#ssh, ran.stderr);
    throw this.#noStatusError(ran, argv, options);
  }

  /** @param ran undefined if nothing was received */
  #noStatusError(
    ran: ShellResult | undefined,
    [program = '']: readonly string[],
    { seconds }: RunOptions,
  ): BootstrapError {
    if (ran && !ran.began && ran.localStatus !== PROGRAM_STATUS.sshFailed) {
      const why = lastLine(ran.stderr) || `status ${ran.localStatus}`;
      return unreachable(this, `${this.target} cannot run ${program}: ${why}`);
    }

    const how = ran ? 'the connection broke' : `nothing was received for more than ${scaled(seconds)} s`;
    const uncertainty = ran?.began === false ? '' : '; it may or may not have completed';
    const message = `${how} while ${program} ran on ${this.target}${uncertainty}`;
    const timedOut = !ran;
    return unreachable(this, message, 'run the same command again', timedOut);
  }

  async forward(address: string, port: number): Promise<Reach> {
    const connection = await this.#connected();
    if (await connection.isWatchedAlive()) return { path: await connection.forward(address, port) };

    this.#forget(connection);
    const another = await this.#connected();
    return { path: await another.forward(address, port) };
  }

  async monitor(timeout: number, signal: AbortSignal): Promise<void> {
    const seconds = scaled(timeout);
    const began = performance.now();
    const remainingMs = () => Math.ceil(Math.max(began, this.#lastAliveAt) + seconds * 1000 - performance.now());
    let lastError: BootstrapError | undefined;

    for (; !signal.aborted; await pause(1000, signal)) {
      await this.#forgetIfDead();
      if (this.#connection) continue;

      await this.#connected(AbortSignal.timeout(Math.max(0, remainingMs()))).catch((error: unknown) => {
        if (error instanceof BootstrapError) lastError = error;
      });
      // The node counts as lost only if reconnecting has failed, and the time is over.
      if (this.#connection || signal.aborted || remainingMs() > 0) continue;

      const reason = lastError ? `: ${lastError.messageWithoutPlace}` : '';
      const error = unreachable(this, `no response for ${seconds} s${reason}`, undefined, lastError?.timedOut);
      this.#closing.abort(error);
      throw error;
    }
  }

  async close(): Promise<void> {
    clearInterval(this.#heartbeat);
    this.#closing.abort(unreachable(this, `the connection to ${this.target} is closed`));
    await this.#connecting?.catch(() => {});
    await this.#connection?.exit();
    this.#connection = undefined;
    openTransports.delete(this);
  }

  /** Closes synchronously, for a signal handler. */
  closeNow(): void {
    this.#connection?.exitNow();
    openTransports.delete(this);
  }

  /** Concurrent callers share one connection. */
  async #connected(signal?: AbortSignal): Promise<SshConnection> {
    signal?.throwIfAborted();
    this.#closing.signal.throwIfAborted();
    if (this.#connection) return this.#connection;

    this.#connecting ??= SshConnection.open(this, this.#ssh, this.#dir, this.#closing.signal)
      .then((connection) => {
        this.#connection = connection;
        return connection;
      })
      .finally(() => {
        this.#connecting = undefined;
      });
    return signal ? unlessAborted(this.#connecting, signal) : this.#connecting;
  }

  #forget(connection: SshConnection): void {
    if (this.#connection === connection) {
      this.#connection = undefined;
      // After a keepalive timeout, the node has already been silent for that long. `monitor` counts this time too.
      const silentMs = connection.hasTimedOut() ? scaled(KEEPALIVE_SECONDS) * 1000 : 0;
      this.#lastAliveAt = performance.now() - silentMs;
    }
    void connection.exit();
  }

  async #forgetIfDead(): Promise<void> {
    const connection = this.#connection;
    if (connection && !(await connection.isAlive())) this.#forget(connection);
  }
}

export function closeSshNow(): void {
  for (const transport of openTransports) transport.closeNow();
}

const outcome = ({ stdout, stderr }: ShellResult, status: number): CommandResult => ({ status, stdout, stderr });

/** Whether the command was never sent: there was no connection, or it had no free session. */
const wasNeverSent = ({ began, localStatus, stderr }: ShellResult): boolean =>
  !began && localStatus === PROGRAM_STATUS.sshFailed && stderr.includes(NO_CONNECTION);

function unlessAborted<T>(promise: Promise<T>, signal: AbortSignal): Promise<T> {
  return new Promise((resolve, reject) => {
    const abort = () => reject(signal.reason);
    signal.addEventListener('abort', abort, { once: true });
    promise.then(resolve, reject).finally(() => signal.removeEventListener('abort', abort));
  });
}

/** Longer than ConnectTimeout, because the user may have to touch a hardware key. */
export const LOGIN_SECONDS = 60;

/** Gives each socket of this process its own name. */
let socketCount = 0;

/** An ssh process in the background that other ssh processes share, with its forwarded ports. */
class SshConnection {
  readonly #machine: RemoteMachine;
  readonly #ssh: SshSettings;
  readonly #paths: SshPaths;
  readonly #dir: string;
  readonly #forwards = new Map<string, Promise<string>>();
  #isForwardingVerified = false;
  /** A connection to the control socket, which ends when ssh exits. */
  #watch: Socket | undefined;
  /** Run commands through this connection, or through separate ones. Replaced once the login has shown whether sudo is needed. */
  links = this.#openLinks(false);

  private constructor(machine: RemoteMachine, ssh: SshSettings, dir: string) {
    this.#machine = machine;
    this.#ssh = ssh;
    this.#dir = dir;
    const name = join(dir, String(++socketCount));
    this.#paths = { control: name, log: `${name}.log`, config: configFor(ssh, `${name}.conf`) };
  }

  /** @throws BootstrapError `unreachable` */
  static async open(
    machine: RemoteMachine,
    ssh: SshSettings,
    dir: string,
    signal: AbortSignal,
  ): Promise<SshConnection> {
    const connection = new SshConnection(machine, ssh, dir);
    try {
      await connection.#login(signal);
      return connection;
    } catch (error) {
      await connection.exit();
      throw error;
    }
  }

  async #login(closing: AbortSignal): Promise<void> {
    const machine = this.#machine;
    const ssh = this.#ssh;
    const mark = newMark();
    const key = newMark();
    const seconds = scaled(LOGIN_SECONDS);
    const timeout = AbortSignal.timeout(seconds * 1000);
    const signal = AbortSignal.any([timeout, closing]);

    // the process that logs in becomes the first shell
    const command = masterSshCommand(ssh, this.#paths, rootCheckCommand(mark, shellCommand(key)));
    const ran = await runLogin(command, rootCheckPassed(mark), signal);
    const shell = ran.running && attachShell(ran.running, key);
    if (closing.aborted) shell?.close();
    closing.throwIfAborted();

    const answer = parseRootCheck(ran.stdout.toString('utf8'), mark, machine);
    if (answer) {
      this.links = this.#openLinks(answer.sudo, shell);
      this.#watch = connect(this.#paths.control).on('error', () => {});
      this.#watch.resume().unref();
      return;
    }

    if (timeout.aborted)
      throw unreachable(machine, `cannot connect to ${machine.target}: no login within ${seconds} s`, undefined, true);
    const output = restoreConfigPlaces(`${this.#readLog()}\n${ran.stderr}`, this.#paths.config ?? '', ssh);
    if (ran.status === PROGRAM_STATUS.sshFailed || ran.status === PROGRAM_STATUS.notFound)
      throw connectError(machine, ssh, output);
    const why = lastLine(`${ran.stdout}\n${ran.stderr}`) || `status ${ran.status}`;
    throw unreachable(machine, `${machine.target} allows logging in, but not running commands: ${why}`);
  }

  #openLinks(sudo: boolean, first?: Shell) {
    return {
      shared: openLink((line) => sharedSshCommand(this.#paths, this.#ssh, line), sudo, first),
      direct: openLink((line) => directSshCommand(this.#ssh, this.#paths, line), sudo),
    };
  }

  /** Whether its process still listens. */
  isAlive(): Promise<boolean> {
    return tryConnect(this.#paths.control, 'connect');
  }

  /** A cheaper `isAlive` for each request: whether the process has kept our connection to its control socket open. */
  async isWatchedAlive(): Promise<boolean> {
    // lets the event loop notice an exit that happened while it was blocked
    await setImmediate();
    await setImmediate();
    return this.#watch?.readable === true || this.isAlive();
  }

  /** Whether it was closed because the node did not respond to keepalive messages. */
  hasTimedOut(): boolean {
    return /^Timeout, server .* not responding/m.test(this.#readLog());
  }

  /** @returns the socket that is forwarded to the port */
  forward(address: string, port: number): Promise<string> {
    const to = formatHostPort({ host: address, port });
    const known = this.#forwards.get(to);
    if (known) return known;

    const made = this.#forward(address, port, to);
    this.#forwards.set(to, made);
    made.catch(() => this.#forwards.delete(to));
    return made;
  }

  async #forward(address: string, port: number, to: string): Promise<string> {
    const path = join(this.#dir, `${++socketCount}.f`);
    await forwardSocket(this.#paths.control, path, address, port).catch((error: unknown) => {
      throw unreachable(this.#machine, `cannot connect to ${to} on ${this.#machine.target}: ${errorText(error)}`);
    });
    if (!this.#isForwardingVerified) await this.#verifyForwarding(path, to);
    return path;
  }

  /**
   * Verifies that sshd allows the forwarding: it rejects it only when a connection is opened, and the reason is only in the log of the
   * background process.
   */
  async #verifyForwarding(path: string, to: string): Promise<void> {
    const before = this.#readLog().length;
    await tryConnect(path, 'close');
    const output = this.#readLog().slice(before);
    if (/administratively prohibited/.test(output))
      throw unreachable(
        this.#machine,
        `sshd at ${this.#machine.target} does not allow port forwarding (AllowTcpForwarding, or PermitOpen without ${to})`,
        `${onNode(this.#machine.node)}: ${ALLOW_FORWARDING}`,
      );
    this.#isForwardingVerified = true;
  }

  /** Closes the connection and all forwarded ports. Never throws. */
  async exit(): Promise<void> {
    for (const link of Object.values(this.links)) link.close();
    this.#watch?.destroy();
    await stopSsh(this.#paths.control).catch(() => {});

    const sockets = await Promise.allSettled(this.#forwards.values());
    const files = sockets.filter((each) => each.status === 'fulfilled').map(({ value }) => value);
    for (const file of [this.#paths.control, this.#paths.log, ...files])
      await new Promise((removed) => unlink(file, removed));
  }

  /** Closes it synchronously; files in the directory are not removed. */
  exitNow(): void {
    spawnNow(exitSshCommand(this.#paths, this.#ssh), 2000);
  }

  #readLog(): string {
    return existsSync(this.#paths.log) ? readFileSync(this.#paths.log, 'utf8') : '';
  }
}

/**
 * Options that are written before the user's ssh configuration, so that they take precedence, also in the ssh process of a
 * ProxyJump. Unknown host keys are rejected, and ssh writes no key to a file that the configuration names as known hosts.
 */
const ENFORCED_OPTIONS = ['StrictHostKeyChecking yes', 'UpdateHostKeys no', 'CheckHostIP no'];

/**
 * Makes ssh use the configuration that was checked, even if the file has changed since.
 * @param copy path for a private copy
 * @returns the file for `ssh -F`; undefined for the user's own configuration
 */
export function configFor({ config, configFile }: SshSettings, copy: string, acceptsNew = false): string | undefined {
  if (config === undefined) return configFile;
  // ssh uses the first value of an option, so this overrides the enforced one
  const first = acceptsNew ? ['StrictHostKeyChecking accept-new'] : [];
  writeFileSync(copy, [...first, ...ENFORCED_OPTIONS, config].join('\n'), { mode: 0o600 });
  return copy;
}

/** Replaces the path and line of the copy in messages by those of the original file. */
function restoreConfigPlaces(output: string, copy: string, { config, configFile }: SshSettings): string {
  if (config === undefined || configFile === undefined) return output;
  const [before, ...parts] = output.split(copy);
  const moved = parts.map((part) =>
    part.replace(/^(:? line )(\d+)/, (_, word, n) => `${word}${n - ENFORCED_OPTIONS.length}`),
  );
  return [before, ...moved].join(configFile);
}
