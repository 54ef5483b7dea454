/** Builds the command lines of `ssh`. `ssh.ts` runs them. */

import type { SshSettings } from '../config/cluster.ts';
import { expandHome } from '../config/read/read-file.ts';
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
  // overrides options for interactive sessions in the user's ssh_config
  'RemoteCommand=none',
  'ClearAllForwardings=yes',
  'ForwardAgent=no',
  'ForwardX11=no',
];

const KNOWN_HOSTS_ONLY = 'StrictHostKeyChecking=yes';

/** A connection that is not shared. */
export function directSshCommand(ssh: SshSettings, { config }: SshPaths, line: string): readonly string[] {
  const words = asOptions(KNOWN_HOSTS_ONLY, 'LogLevel=ERROR');
  return connectCommand({ ...ssh, configFile: config }, words, NOT_SHARED, line);
}

/**
 * A connection that only logs in.
 * @param acceptsNew ssh records host keys that it does not know yet, and reports that on stderr
 */
export function loginSshCommand(ssh: SshSettings, config: string | undefined, acceptsNew: boolean): readonly string[] {
  const hostKeys = acceptsNew ? 'StrictHostKeyChecking=accept-new' : KNOWN_HOSTS_ONLY;
  return connectCommand({ ...ssh, configFile: config }, asOptions(hostKeys, 'LogLevel=INFO'), NOT_SHARED, 'true');
}

/** A connection that other commands can share until a minute after its last use. */
export function masterSshCommand(ssh: SshSettings, paths: SshPaths, line: string): readonly string[] {
  const { control, log, config } = paths;
  const share = ['ControlMaster=auto', `ControlPath=${control}`, 'ControlPersist=60'];
  const words = ['-E', log, ...asOptions(KNOWN_HOSTS_ONLY, 'LogLevel=INFO')];
  return connectCommand({ ...ssh, configFile: config }, words, share, line);
}

const NOT_SHARED = ['ControlPath=none'];

/**
 * The command line for a new connection that runs `line` on the node.
 * @param words arguments that also apply to the jump host
 * @param sharing options for the connection to the node only
 */
function connectCommand(ssh: SshSettings, words: readonly string[], sharing: readonly string[], line: string) {
  const common = [...words, '-T', ...asOptions(...commonOptions())];
  const own = asOptions(...sharing, ...jumpOptions(ssh, common));
  return ['ssh', ...settingArguments(ssh, expandHome), ...common, ...own, '--', ssh.host, line];
}

/** Connects through the jump host with a ProxyCommand: `ssh -J` would pass on neither the key nor the `common` options. */
function jumpOptions(
  { jumpHost, configFile, identityFile }: SshSettings,
  common: readonly string[],
): readonly string[] {
  if (!jumpHost) return [];

  const words = ['ssh', ...settingArguments({ ...jumpHost, configFile, identityFile: undefined }, expandHome)];
  if (identityFile !== undefined) words.push('-i', expandHome(identityFile));
  words.push(...common, ...asOptions(...NOT_SHARED));

  // ssh expands `%` in a ProxyCommand
  const escaped = (word: string) => shellQuoted(word).replaceAll('%', '%%');
  return [`ProxyCommand=${words.map(escaped).join(' ')} -W '[%h]:%p' -- ${escaped(jumpHost.host)}`];
}

/**
 * Uses an existing connection, or fails. Without that connection, ssh would open a new one; the ProxyCommand prevents that, and
 * prints `NO_CONNECTION`. Options in the user's ssh_config have no effect.
 */
function sharedCommand(paths: SshPaths, ...words: readonly string[]): readonly string[] {
  const options = ['LogLevel=ERROR', 'BatchMode=yes', `ProxyCommand=sh -c 'echo ${NO_CONNECTION} >&2'`];
  return ['ssh', '-F', '/dev/null', '-T', '-S', paths.control, ...asOptions(...options), ...words];
}

export const sharedSshCommand = (paths: SshPaths, { host }: SshSettings, line: string): readonly string[] =>
  sharedCommand(paths, '--', host, line);

export const exitSshCommand = (paths: SshPaths, { host }: SshSettings): readonly string[] =>
  sharedCommand(paths, '-O', 'exit', '--', host);

/** A command for the user to connect to the same host with the same options. */
export function sshForPeople(ssh: SshSettings, ...options: readonly string[]): string {
  const jumping = ssh.jumpHost ? ['-J', targetOf(ssh.jumpHost)] : [];
  const words = [
    'ssh',
    ...asOptions(...options),
    ...settingArguments(ssh, (path) => path),
    ...jumping,
    ssh.host,
    'true',
  ];
  return words.map(shellQuoted).join(' ');
}

/** `ubuntu@203.0.113.5:2222` */
export function targetOf({ user, host, port }: Pick<SshSettings, 'user' | 'host' | 'port'>): string {
  const login = user === undefined ? '' : `${user}@`;
  if (port === undefined) return `${login}${host}`;

  const address = host.includes(':') ? `[${host}]` : host;
  return `${login}${address}:${port}`;
}

function settingArguments({ configFile, port, user, identityFile }: SshSettings, path: (path: string) => string) {
  const words: string[] = [];
  if (configFile !== undefined) words.push('-F', path(configFile));
  if (port !== undefined) words.push('-p', String(port));
  if (user !== undefined) words.push('-l', user);
  // an agent with many keys would exceed the number of attempts that sshd allows
  if (identityFile !== undefined) words.push('-i', path(identityFile), ...asOptions('IdentitiesOnly=yes'));
  return words;
}

const asOptions = (...texts: readonly string[]): readonly string[] => texts.flatMap((text) => ['-o', text]);
