import { homedir } from 'node:os';
import { join } from 'node:path';
import type { SshSettings } from '../config/cluster.ts';
import { shellQuoted } from '../util/posix-quote.ts';
import { scaled } from '../util/timeouts.ts';

export interface SshPaths {
  /** The control socket, which further ssh processes use. */
  readonly control: string;
  /** The log of the ssh process in the background. */
  readonly log: string;
  /** For `ssh -F`; undefined for the user's own configuration. */
  readonly config: string | undefined;
}

/** Printed instead of opening a new connection if the shared one no longer exists. */
export const NO_CONNECTION = 'bootstrap-no-connection';

/** ssh closes a connection on which it has received nothing for this long. */
export const KEEPALIVE_SECONDS = 16;

/** Options of every new connection. */
const commonOptions = () => [
  'BatchMode=yes',
  `ConnectTimeout=${scaled(10)}`,
  'ServerAliveInterval=1',
  `ServerAliveCountMax=${scaled(KEEPALIVE_SECONDS) - 1}`,
  'StrictHostKeyChecking=yes',
  // overrides options for interactive sessions in the user's ssh_config
  'RemoteCommand=none',
  'ClearAllForwardings=yes',
  'ForwardAgent=no',
  'ForwardX11=no',
];

/** A connection that is not shared. */
export const directSsh = (ssh: SshSettings, { config }: Pick<SshPaths, 'config'>, line: string): readonly string[] =>
  connecting({ ...ssh, configFile: config }, ['LogLevel=ERROR', 'ControlPath=none'], line);

/** A connection that other commands can share until a minute after its last use. */
export function sharingSsh(ssh: SshSettings, { control, log, config }: SshPaths, line: string): readonly string[] {
  const share = ['ControlMaster=auto', `ControlPath=${control}`, 'ControlPersist=60', 'LogLevel=INFO'];
  const [program = '', ...words] = connecting({ ...ssh, configFile: config }, share, line);
  return [program, '-E', log, ...words];
}

const connecting = (ssh: SshSettings, options: readonly string[], line: string): readonly string[] => [
  'ssh',
  ...settings(ssh, absolute),
  '-T',
  ...[...commonOptions(), ...options].flatMap(option),
  '--',
  ssh.host,
  line,
];

/** Uses an existing connection, or fails. Options in the user's ssh_config have no effect. */
function muxed(paths: SshPaths, ...words: readonly string[]): readonly string[] {
  const options = ['LogLevel=ERROR', 'BatchMode=yes', `ProxyCommand=sh -c 'echo ${NO_CONNECTION} >&2'`];
  return ['ssh', '-F', '/dev/null', '-T', '-S', paths.control, ...options.flatMap(option), ...words];
}

export const muxedSsh = (paths: SshPaths, { host }: SshSettings, line: string): readonly string[] =>
  muxed(paths, '--', host, line);

export const exitingSsh = (paths: SshPaths, { host }: SshSettings): readonly string[] =>
  muxed(paths, '-O', 'exit', '--', host);

/** A command for the user to connect to the same host with the same options. */
export function sshForPeople(ssh: SshSettings, ...options: readonly string[]): string {
  const words = ['ssh', ...options.flatMap(option), ...settings(ssh, (path) => path), ssh.host, 'true'];
  return words.map(shellQuoted).join(' ');
}

/** `ubuntu@203.0.113.5:2222` */
export function targetOf({ user, host, port }: SshSettings): string {
  const at = port !== undefined && host.includes(':') ? `[${host}]` : host;
  return `${user === undefined ? '' : `${user}@`}${at}${port === undefined ? '' : `:${port}`}`;
}

function settings({ configFile, port, user, identityFile }: SshSettings, path: (path: string) => string) {
  return [
    ...(configFile === undefined ? [] : ['-F', path(configFile)]),
    ...(port === undefined ? [] : ['-p', String(port)]),
    ...(user === undefined ? [] : ['-l', user]),
    // an agent with many keys would exceed the number of attempts that sshd allows
    ...(identityFile === undefined ? [] : ['-i', path(identityFile), ...option('IdentitiesOnly=yes')]),
  ];
}

/** Expands a path for `ssh -F`. For -i, ssh does this itself. */
export const absolute = (path: string): string => (path.startsWith('~/') ? join(homedir(), path.slice(2)) : path);

const option = (text: string): readonly string[] => ['-o', text];
