import { spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, mkdirSync, mkdtempSync, rmdirSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { leftOut, needTool } from '../../support/tools.ts';

/** The Debian whose package managers are tested. That of the rig, `$RIG/rootfs-base`, is Debian 13 with dnf. */
const ROOT = process.env['MACHINE_ROOT'] ?? '/';
const SCRIPT = fileURLToPath(new URL('machine.sh', import.meta.url));
const env = { PATH: '/usr/local/sbin:/usr/sbin:/usr/bin:/sbin:/bin', HOME: '/root' };

export type Manager = 'apt' | 'dnf';

export function canStart(manager: Manager): boolean {
  if (!(['unshare', 'ip', 'apt-get', 'gpg', 'curl'] as const).every(needTool)) return false;
  const programs = manager === 'dnf' ? ['python3', 'dnf', 'rpmbuild', 'createrepo_c'] : ['python3'];
  const probe =
    'mount -t tmpfs tmpfs /mnt && cd /mnt && mkdir u w m && mount -t overlay overlay -o "lowerdir=$0,upperdir=u,workdir=w" m';
  const can =
    programs.every((name) => existsSync(join(ROOT, 'usr/bin', name))) &&
    spawnSync('unshare', ['-mnpf', 'sh', '-c', probe, ROOT]).status === 0;
  if (!can)
    leftOut(`the installers with the real ${manager} need root, and ${programs.join(', ')} here or in MACHINE_ROOT`);
  return can;
}

/** Starts a machine of machine.sh. @param repositories becomes its /srv */
export async function startMachine(repositories: string) {
  const dir = mkdtempSync(join(tmpdir(), 'bootstrap-machine-'));
  const child = spawn('unshare', ['-mnpf', '--kill-child', 'sh', SCRIPT, ROOT, dir, repositories], {
    env,
    stdio: ['ignore', 'pipe', 'inherit'],
  });
  const closed = once(child, 'close');
  await Promise.race([once(child.stdout, 'data'), closed]);
  if (child.exitCode !== null) throw new Error('the machine has not started');
  const enter = [
    '-t',
    String(child.pid),
    '-m',
    '-n',
    `--pid=/proc/${child.pid}/ns/pid_for_children`,
    'chroot',
    join(dir, 'root'),
  ];
  const run = (argv: readonly string[], input: Buffer | string = '') => {
    const { status, stdout, stderr } = spawnSync('nsenter', [...enter, ...argv], { env, input });
    return { status: status ?? 137, stdout, stderr: String(stderr) };
  };
  return {
    run,
    /** @returns its output @throws if it fails */
    sh(script: string, ...args: readonly string[]): string {
      const { status, stdout, stderr } = run(['sh', '-ec', script, 'sh', ...args]);
      if (status !== 0) throw new Error(`${script.slice(0, 200)}: ${stdout}${stderr}`);
      return String(stdout);
    },
    write(path: string, content: Buffer): void {
      const file = join(`/proc/${child.pid}/root`, dir, 'root', path);
      mkdirSync(dirname(file), { recursive: true });
      writeFileSync(file, content);
    },
    async stop(): Promise<void> {
      child.kill('SIGKILL');
      await closed;
      rmdirSync(dir);
    },
  };
}

export type Machine = Awaited<ReturnType<typeof startMachine>>;
