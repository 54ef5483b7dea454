/** Waits until new machines accept SSH logins, and records their host keys if the user has allowed that. */

import { join } from 'node:path';
import type { ClusterNode } from '../config/cluster.ts';
import { TRUST_HINT } from '../config/read/allowed-paths.ts';
import { MACHINES_AT_ONCE, mapConcurrent, pause } from '../util/concurrency.ts';
import { BootstrapError } from '../util/errors.ts';
import { disposableRunDir, PROGRAM_STATUS, runProgram } from '../util/run-program.ts';
import { scaled } from '../util/timeouts.ts';
import { configFor, LOGIN_SECONDS } from './ssh.ts';
import { loginSshCommand } from './ssh-command.ts';
import { lastLine, mayBeStarting } from './ssh-errors.ts';

type Machine = Pick<ClusterNode, 'name' | 'ssh'>;

interface LoginOptions {
  readonly seconds: number;
  /** Record host keys that are not known yet. A changed key is never accepted. */
  readonly acceptsNew: boolean;
  readonly signal: AbortSignal;
  /** @param key host and key type, as ssh reports them */
  readonly onRecorded: (node: string, key: string) => void;
  readonly onPending: (pending: readonly string[]) => void;
}

/** Between two attempts: sshd blocks addresses with many failed logins (PerSourcePenalties). */
const PAUSE_MS = 5000;

/**
 * Logs in to each machine until that succeeds, fails permanently or the time is over. Later connections report the errors.
 * @throws BootstrapError if host keys cannot or must not be recorded; `failed` if it was interrupted
 */
export async function awaitLogins(nodes: readonly Machine[], options: LoginOptions): Promise<void> {
  const { seconds, acceptsNew, signal, onPending } = options;
  if (acceptsNew) nodes.forEach(rejectKnownHostsOverrides);

  const end = performance.now() + seconds * 1000;
  using runDir = disposableRunDir(process.env['XDG_RUNTIME_DIR']);
  let remaining = nodes;
  for (;;) {
    if (signal.aborted) throw new BootstrapError('failed', 'interrupted');

    const attempts = await mapConcurrent(
      remaining,
      async (node) => ({ node, reason: await tryLogin(node, runDir.path, options) }),
      MACHINES_AT_ONCE,
    );
    const failed = attempts.filter(({ reason }) => reason !== undefined);
    const isOver = !failed.length || performance.now() >= end;
    // After an interruption, the loop continues, so that its next round throws.
    if (isOver && !signal.aborted) return;

    remaining = failed.map(({ node }) => node);
    onPending(failed.map(({ node, reason }) => `${node.name}: ${reason}`));
    await pause(Math.min(PAUSE_MS, end - performance.now()), signal);
  }
}

/**
 * Rejects settings that decide where, or under which name, ssh records a host key. With them, an ssh_config from a pull request could
 * add a key for any host name, or a line to any file, such as authorized_keys.
 */
function rejectKnownHostsOverrides({ ssh: { config = '', configFile } }: Machine): void {
  const [, keyword] = /^[ \t]*(UserKnownHostsFile|HostKeyAlias)\b/im.exec(config) ?? [];
  if (keyword === undefined) return;
  const message = `--accept-new-host-keys: ${keyword} in ${configFile} would decide what ssh writes on this machine`;
  throw new BootstrapError('usage', message, { hint: `remove it, or ${TRUST_HINT}` });
}

/** @returns why the login has failed, if it is worth another attempt; undefined after a success or a permanent failure */
async function tryLogin({ name, ssh }: Machine, dir: string, options: LoginOptions): Promise<string | undefined> {
  const { acceptsNew, onRecorded } = options;
  const words = loginSshCommand(ssh, configFor(ssh, join(dir, `${name}.conf`), acceptsNew), acceptsNew);
  const signal = AbortSignal.any([options.signal, AbortSignal.timeout(scaled(LOGIN_SECONDS) * 1000)]);
  const { status, stderr: printed } = await runProgram(words, { signal });
  const stderr = printed.toString('utf8');

  const [, file] = /Failed to add the host to the list of known hosts \((.*)\)/.exec(stderr) ?? [];
  if (file !== undefined)
    throw new BootstrapError('failed', `ssh cannot write its host key to ${file}`, {
      node: name,
      hint: 'create the directory of this file, or correct its permissions',
    });

  for (const [, host, type] of stderr.matchAll(/^Warning: Permanently added '(.+)' \((\w+)\)/gm))
    onRecorded(name, `${host} (${type})`);

  if (signal.aborted) return 'no login yet';
  if (status !== PROGRAM_STATUS.sshFailed || !mayBeStarting(stderr)) return undefined;
  return lastLine(stderr).replace(/^ssh: /, '');
}
