import { execFileSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import {
  copyFileSync,
  existsSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  writeFileSync,
} from 'node:fs';
import { createServer } from 'node:net';
import { tmpdir, userInfo } from 'node:os';
import { join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';

export interface SshdOptions {
  /** The directory that commands use as the root of the node (BOOTSTRAP_NODE_ROOT). Default: the real root directory. */
  readonly root?: string;
  /** Additional environment variables of every session. */
  readonly env?: Readonly<Record<string, string>>;
  /** The PATH of every session. */
  readonly path?: string;
  /** Lines at the start of sshd_config, where they take precedence. */
  readonly config?: readonly string[];
  /** Of the host's and the user's key. Default: `ed25519`. */
  readonly keyType?: 'ed25519' | 'ecdsa';
}

export interface Sshd {
  readonly host: '127.0.0.1';
  readonly port: number;
  readonly user: string;
  readonly identityFile: string;
  readonly knownHosts: string;
  /** For `ssh -F`: user, key and known hosts, so that only host and port are missing. */
  readonly configFile: string;
  /** The HOME of every session, initially empty; bash reads a .bashrc in it. */
  readonly home: string;
  /** The log of sshd so far. */
  log(): string;
  /** Terminates all connections, like a cut cable after a while; new ones are accepted. @returns the number of processes */
  cut(): number;
  /** Freezes all connections, like a cut cable at first; call `cut` or `stop` later. */
  freeze(): void;
  /** Stops it with all its child processes. */
  stop(): Promise<void>;
}

const SSHD = ['/usr/sbin/sshd', '/usr/local/sbin/sshd', '/sbin/sshd'].find(existsSync) ?? '/usr/sbin/sshd';

/** Runs sshd with the files in this directory. With -r, versions before 9.8 do not execute their program again for each connection. */
export const spawnSshd = (dir: string) =>
  spawn(SSHD, ['-r', '-D', '-f', join(dir, 'sshd_config'), '-E', join(dir, 'log')], { stdio: 'ignore' });

/** Starts a real sshd on loopback as the current user, with its own keys. Check `needTool('sshd')` first. */
export async function startSshd(options: SshdOptions = {}): Promise<Sshd> {
  const dir = mkdtempSync(join(tmpdir(), 'bootstrap-sshd-'));
  const at = (name: string) => join(dir, name);
  for (const name of ['host', 'id'])
    execFileSync('ssh-keygen', ['-q', '-t', options.keyType ?? 'ed25519', '-N', '', '-C', name, '-f', at(name)]);
  mkdirSync(at('home'));
  writeFileSync(at('authorized'), readFileSync(at('id.pub')));
  // required by sshd as root, even without privilege separation
  if (process.geteuid?.() === 0) mkdirSync('/run/sshd', { recursive: true, mode: 0o755 });
  const port = await freePort();
  const { username: user } = userInfo();
  writeFileSync(at('sshd_config'), sshdConfig(dir, port, options));
  writeFileSync(at('known_hosts'), `[127.0.0.1]:${port} ${readFileSync(at('host.pub'), 'utf8')}`);
  writeFileSync(
    at('ssh_config'),
    [
      'Host *',
      `  User ${user}`,
      `  IdentityFile ${at('id')}`,
      '  IdentitiesOnly yes',
      '  IdentityAgent none',
      `  UserKnownHostsFile ${at('known_hosts')}`,
      '  GlobalKnownHostsFile /dev/null',
      '  StrictHostKeyChecking yes',
      // keeps connections to the made-up addresses of removed nodes on this machine
      '  BindAddress 127.0.0.1',
      '',
    ].join('\n'),
  );
  const child = spawnSshd(dir);
  const exited = once(child, 'exit');
  const log = () => (existsSync(at('log')) ? readFileSync(at('log'), 'utf8') : '');
  // sshd writes this file once it listens. A connection could reach a different server that has taken the port in the meantime
  while (!existsSync(at('pid'))) {
    if (!(await Promise.race([exited, delay(10)]))) continue;
    if (!log().includes('Address already in use')) throw new Error(`sshd exited immediately: ${log()}`);
    rmSync(dir, { recursive: true, force: true });
    return startSshd(options);
  }
  const { pid = 0 } = child;
  return {
    host: '127.0.0.1',
    port,
    user,
    identityFile: at('id'),
    knownHosts: at('known_hosts'),
    configFile: at('ssh_config'),
    home: at('home'),
    log,
    cut() {
      // a node of a world restarts it
      const all = descendants(Number(readFileSync(at('pid'), 'utf8')));
      kill(all);
      return all.length;
    },
    freeze: () => kill(descendants(pid), 'SIGSTOP'),
    async stop() {
      const all = descendants(pid);
      child.kill('SIGTERM');
      await exited;
      kill(all);
      rmSync(dir, { recursive: true, force: true });
    },
  };
}

/** Copies its ssh_config next to a cluster file, where it must be. Returns the file name, which also works in a copy of `dir`. */
export function sshConfigIn(dir: string, { configFile, port }: Pick<Sshd, 'configFile' | 'port'>): string {
  const name = `ssh_config-${port}`;
  copyFileSync(configFile, join(dir, name));
  return name;
}

function sshdConfig(dir: string, port: number, { root, env = {}, path, config = [] }: SshdOptions): string {
  const variables = {
    HOME: join(dir, 'home'),
    ...(root !== undefined && { BOOTSTRAP_NODE_ROOT: root }),
    ...(path !== undefined && { PATH: path }),
    ...env,
  };
  // sshd uses only the first SetEnv line
  const words = Object.entries(variables).map(([name, value]) => `"${name}=${value}"`);
  return [
    ...config,
    `Port ${port}`,
    'ListenAddress 127.0.0.1',
    `HostKey ${join(dir, 'host')}`,
    `PidFile ${join(dir, 'pid')}`,
    `AuthorizedKeysFile ${join(dir, 'authorized')}`,
    'UsePAM no',
    'StrictModes no',
    'UseDNS no',
    'PermitRootLogin prohibit-password',
    'PasswordAuthentication no',
    'KbdInteractiveAuthentication no',
    'AllowTcpForwarding yes',
    'MaxStartups 100',
    'LogLevel VERBOSE',
    `SetEnv ${words.join(' ')}`,
    '',
  ].join('\n');
}

async function freePort(): Promise<number> {
  const server = createServer().listen(0, '127.0.0.1');
  await once(server, 'listening');
  const address = server.address();
  server.close();
  await once(server, 'close');
  return typeof address === 'object' && address ? address.port : 0;
}

/** All descendants of these processes, deepest last. */
export function descendants(...pids: readonly number[]): readonly number[] {
  const parents = new Map<number, number[]>();
  for (const name of readdirSync('/proc')) {
    if (!/^\d+$/.test(name)) continue;
    const parent = parentOf(name);
    if (parent !== undefined) parents.set(parent, [...(parents.get(parent) ?? []), Number(name)]);
  }
  const below = (of: number): number[] => (parents.get(of) ?? []).flatMap((each) => [each, ...below(each)]);
  return pids.flatMap(below);
}

function parentOf(pid: string): number | undefined {
  try {
    // the program name in parentheses can contain any character
    return Number(
      readFileSync(`/proc/${pid}/stat`, 'utf8')
        .replace(/^.*\) . /s, '')
        .split(' ')[0],
    );
  } catch {
    return undefined;
  }
}

function kill(pids: readonly number[], signal: NodeJS.Signals = 'SIGKILL'): void {
  for (const pid of pids) {
    try {
      process.kill(pid, signal);
    } catch {
      // it has already exited
    }
  }
}
