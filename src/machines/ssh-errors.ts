/** Turns the error output of `ssh` into errors with a hint for the user. */

import { existsSync } from 'node:fs';
import type { SshSettings } from '../config/cluster.ts';
import { expandHome } from '../config/read/read-file.ts';
import { suggest } from '../util/advice.ts';
import { BootstrapError } from '../util/errors.ts';
import { shellQuoted } from '../util/posix-quote.ts';
import type { Problem } from '../util/problem.ts';
import type { RemoteMachine } from './run-on-node.ts';
import { sshForPeople, targetOf } from './ssh-command.ts';

/** A known error message of ssh, its meaning and a solution. */
interface KnownError {
  readonly pattern: RegExp;
  readonly means: (found: RegExpExecArray, ssh: SshSettings, text: string) => Problem;
}

export const ALLOW_FORWARDING =
  'set AllowTcpForwarding local in sshd_config, remove DisableForwarding, then run systemctl reload ssh (or sshd); PermitOpen, and restrict or no-port-forwarding in authorized_keys, also prevent it';

/** Errors that need an explanation. The first match is used. The texts are those of OpenSSH 7.6 to 10. */
const KNOWN: readonly KnownError[] = [
  {
    pattern: /Host key for (\S+) has changed and you have requested strict checking/,
    means: ([, name = ''], _, text) => {
      const file = /Offending .*? key in (.+):\d+/.exec(text)?.[1] ?? '~/.ssh/known_hosts';
      const fingerprint = /SHA256:[\w+/=]+/.exec(text)?.[0];
      return {
        message: `its host key has CHANGED${fingerprint ? ` (to ${fingerprint})` : ''}: the machine was reinstalled, or an attacker is intercepting the connection`,
        hint: `only if you know the reason: ssh-keygen -R ${shellQuoted(name)} -f ${shellQuoted(file)}`,
      };
    },
  },
  {
    pattern: /No (\S+) host key is known for (\S+) and you have requested strict checking/,
    means: ([, kind = '', name = ''], ssh) => ({
      message: `its host key (${kind}) is not in known_hosts yet, as ${name}`,
      hint: `${sshForPeople(ssh, 'StrictHostKeyChecking=ask')} shows its fingerprint and accepts it if you answer yes; to compare it, run on the machine: ssh-keygen -lf /etc/ssh/ssh_host_${kind.toLowerCase()}_key.pub. For machines that you have just created: --accept-new-host-keys with a command that changes nodes, such as ${suggest('bootstrap apply')}`,
    }),
  },
  {
    pattern: /Host key verification failed|REVOKED HOST KEY/i,
    means: (_, ssh) => ({ message: 'its host key is not accepted', hint: `for details, run: ${sshForPeople(ssh)}` }),
  },
  {
    pattern: /UNPROTECTED PRIVATE KEY FILE[\s\S]*?Permissions (\d+) for '(.*)' are too open/,
    means: ([, mode = '', file = '']) => ({
      message: `ssh rejects the key ${file}, because other users can read it (${mode})`,
      hint: `chmod 600 ${shellQuoted(file)}`,
    }),
  },
  {
    pattern: /open failed: administratively prohibited/,
    means: (_, { jumpHost }) => ({
      message: `the jump host${jumpHost ? ` ${jumpHost.host}` : ''} does not allow TCP forwarding`,
      hint: `on the jump host: ${ALLOW_FORWARDING}`,
    }),
  },
  {
    pattern: /Permission denied \(([^)]*)\)/,
    means: ([, methods = ''], ssh) => {
      const file = ssh.identityFile;
      if (file !== undefined && !existsSync(expandHome(file)))
        return { message: `the key file ${file} does not exist`, hint: 'check spec.ssh.identityFile' };
      return {
        message: `it rejects ${ssh.user ?? 'this user'} with ${file ?? 'all available keys'} (it accepts: ${methods})`,
        hint: `add a key with a passphrase to the agent (ssh-add); set user and key with spec.ssh.user and .identityFile; try: ${sshForPeople(ssh)}`,
      };
    },
  },
];

/** For errors whose own text is clear: what to check. */
const HINTS: readonly (readonly [pattern: RegExp, hint: string])[] = [
  [/Too many authentication failures/, 'set the right key with spec.ssh.identityFile'],
  [/Could not resolve hostname/, 'check spec.nodes[].ssh.host, and Host in ssh_config'],
  [
    /Connection refused/,
    `check that sshd is running; set a different port with spec.ssh.port; for machines that are still starting: --wait-for-ssh 5m with a command that changes nodes, such as ${suggest('bootstrap apply')}`,
  ],
  [
    /timed out|No route to host|Network is unreachable|Host is down/,
    'check that the machine is running, its address in spec.nodes[].addresses[0] or spec.nodes[].ssh.host, and firewalls',
  ],
  [
    /kex_exchange_identification|Connection (?:closed|reset) by|banner exchange/,
    'possible causes: a different program on that port, a firewall, or too many connections (MaxStartups of sshd)',
  ],
  [/Can't open user config file| line \d+: |Bad owner or permissions on/, 'check spec.ssh.configFile'],
  [/ssh: (?:command )?not found/, 'install the OpenSSH client on this machine'],
];

export function connectError(machine: RemoteMachine, ssh: SshSettings, output: string): BootstrapError {
  const text = output.replaceAll('\r', '').trim();
  const target = ssh.jumpHost ? `${machine.target} through ${targetOf(ssh.jumpHost)}` : machine.target;

  for (const { pattern, means } of KNOWN) {
    const found = pattern.exec(text);
    if (!found) continue;
    const { message, hint } = means(found, ssh, text);
    return unreachable(machine, `cannot connect to ${target}: ${message}`, hint);
  }

  for (const [pattern, hint] of HINTS) {
    const line = text.split('\n').find((each) => pattern.test(each));
    if (!line) continue;
    // a timeout in the banner exchange means a slow machine, since it has accepted the connection; otherwise it is probably down
    const timedOut = line.includes('banner exchange');
    return unreachable(machine, `cannot connect to ${target}: ${line.trim().replace(/^ssh: /, '')}`, hint, timedOut);
  }

  const why = lastLine(text) || 'ssh printed no reason';
  return unreachable(machine, `cannot connect to ${target}: ${why}`, `try: ${sshForPeople(ssh)}`);
}

const PERMANENT_ERRORS =
  /Host key verification failed|UNPROTECTED PRIVATE KEY FILE|not accessible|administratively prohibited| line \d+: |user config file/;

/** Whether a machine that is starting can cause this error. cloud-init creates the user and its keys while sshd may already run. */
export const mayBeStarting = (output: string): boolean => !PERMANENT_ERRORS.test(output);

export const unreachable = (
  { node }: RemoteMachine,
  message: string,
  hint?: string,
  timedOut = false,
): BootstrapError =>
  new BootstrapError('unreachable', message, { node, timedOut, ...(hint !== undefined && { hint }) });

export const lastLine = (text: string): string => text.trim().split('\n').at(-1)?.trim() ?? '';
