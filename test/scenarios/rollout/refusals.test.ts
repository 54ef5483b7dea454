import { spawn } from 'node:child_process';
import { once } from 'node:events';
import {
  existsSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import { BOOTSTRAP } from '../../support/cli.ts';
import { canMount, mountDisk, remount } from '../../support/small-disk.ts';
import { type Sshd, sshConfigIn, startSshd } from '../../support/sshd.ts';
import { needTool } from '../../support/tools.ts';
import { clusterFile, nodePorts, PORTS_PER_NODE } from '../../world/cluster-file.ts';
import { parsed, run, TIMEOUT_MS } from '../../world/commands.ts';
import { type Json, listAt, textAt } from '../../world/json.ts';

// @module-tag slow: 20 s
/** Gives a program a terminal (util-linux). */
const SCRIPT = '/usr/bin/script';
const NAMES = ['cp1', 'cp2', 'cp3'];

/** Bare machines on which no program is but sshd and what every machine has. */
describe.runIf(needTool('sshd'))('machines that bootstrap cannot change', { timeout: TIMEOUT_MS }, () => {
  const base = mkdtempSync(join(tmpdir(), 'bootstrap-refusals-'));
  const dir = join(base, 'cluster');
  const root = (name: string) => join(base, name);
  const sshds = new Map<string, Sshd>();
  const isMounted = canMount();
  let unmount = () => {};

  /** How a node is reached: as its own sshd wants it, but for this. */
  function sayNodes(other: Readonly<Record<string, Json>> = {}): void {
    const entries = NAMES.map((name, i) => {
      const sshd = sshds.get(name);
      if (!sshd) throw new Error(`${name} has no sshd`);
      const ports = nodePorts(Array.from({ length: PORTS_PER_NODE }, (_, j) => 20_000 + 10 * i + j));
      return { name, address: `10.250.0.${11 + i}`, ports, sshd: { ...sshd, configFile: sshConfigIn(dir, sshd) } };
    });
    const nodes = Object.fromEntries(Object.entries(other).map(([name, ssh]) => [name, { ssh }]));
    writeFileSync(join(dir, 'cluster.yaml'), clusterFile(entries, 20_100, { nodes }));
  }

  /** An ssh_config like that of a node, which begins with these lines. */
  function sshConfig(name: string, ...lines: readonly string[]): string {
    const path = join(dir, `ssh_config-of-${name}`);
    writeFileSync(path, `${lines.join('\n')}\n${readFileSync(sshds.get(name)?.configFile ?? '', 'utf8')}`);
    return path;
  }

  const left = () => NAMES.map((name) => readdirSync(root(name)));
  const untouched = [[], [], []];

  beforeAll(async () => {
    for (const path of [dir, ...NAMES.map(root)]) mkdirSync(path);
    if (isMounted) unmount = mountDisk(root('cp2'), '80m');
    // this bash redirects the connections between the nodes to loopback
    const bin = mkdtempSync(join(base, 'path-'));
    symlinkSync(join(import.meta.dirname, '../../world/bin/bash'), join(bin, 'bash'));
    const path = `${bin}:/usr/bin:/bin`;
    await Promise.all(NAMES.map(async (name) => sshds.set(name, await startSshd({ root: root(name), path }))));
    sayNodes();
    run(dir, ['init'], { status: 0 });
  }, TIMEOUT_MS);
  afterAll(async () => {
    unmount();
    for (const sshd of sshds.values()) await sshd.stop();
    rmSync(base, { recursive: true, force: true });
  }, TIMEOUT_MS);

  test('are reported with the command to accept their host key if it is unknown', () => {
    writeFileSync(join(base, 'none-known'), '');
    sayNodes({ cp2: { configFile: sshConfig('cp2', `UserKnownHostsFile ${join(base, 'none-known')}`) } });
    const { stderr } = run(dir, ['apply', '--yes'], { status: 69 });
    expect(stderr).toMatch(
      /error: cp2: cannot connect to \S+: its host key \(ED25519\) is not in known_hosts yet, as \[127/,
    );
    expect(stderr).toMatch(
      /\n {2}ssh .*-o StrictHostKeyChecking=ask .*127\.0\.0\.1.* accepts it if you answer yes; to compare it, run on the machine: ssh-keygen/,
    );
    expect(readFileSync(join(base, 'none-known'), 'utf8')).toBe('');
    const status = parsed(run(dir, ['status', '-o', 'json'], { status: 2 }));
    const problem = listAt(status, 'problems').find((each) => textAt(each, 'node') === 'cp2');
    expect(textAt(problem, 'hint')).toContain('StrictHostKeyChecking=ask');
    expect(left()).toEqual(untouched);
  });

  test('are reported with the command to remove their host key if it has changed', () => {
    const known = join(base, 'another-known');
    const other = readFileSync(sshds.get('cp1')?.knownHosts ?? '', 'utf8')
      .split(' ')
      .slice(1)
      .join(' ');
    writeFileSync(known, `[127.0.0.1]:${sshds.get('cp3')?.port} ${other}`);
    sayNodes({ cp3: { configFile: sshConfig('cp3', `UserKnownHostsFile ${known}`) } });
    const { stderr } = run(dir, ['plan'], { status: 69 });
    expect(stderr).toMatch(/error: cp3: .*its host key has CHANGED \(to SHA256:\S+\)/);
    expect(stderr).toMatch(/ssh-keygen -R .*127\.0\.0\.1.* -f \S*another-known/);
    expect(stderr.match(/error:/g)).toHaveLength(1);
    expect(left()).toEqual(untouched);
  });

  test('a machine on which sudo requires a password is reported with a sudoers rule', async () => {
    const bin = join(base, 'bin');
    mkdirSync(bin);
    for (const [name, text] of [
      ['id', '[ "$*" = -u ] && echo 1000 || echo ubuntu'],
      ['sudo', 'echo "sudo: a password is required" >&2; exit 1'],
    ] as const)
      writeFileSync(join(bin, name), `#!/bin/sh\n${text}\n`, { mode: 0o755 });
    for (const name of ['sh', 'timeout']) symlinkSync(`/bin/${name}`, join(bin, name));
    const sshd = await startSshd({ path: bin, env: { BOOTSTRAP_NODE_ROOT: '' } });
    try {
      sayNodes({ cp1: { port: sshd.port, identityFile: sshd.identityFile, configFile: sshConfigIn(dir, sshd) } });
      const { stderr } = run(dir, ['apply', '--yes'], { status: 69 });
      expect(stderr).toMatch(
        /error: cp1: ubuntu at \S+@127\.0\.0\.1:\d+ is not root, and sudo fails: sudo: a password is required\n {2}on cp1, as root: .*NOPASSWD/,
      );
      expect(left()).toEqual(untouched);
    } finally {
      await sshd.stop();
    }
  });

  test('all unreachable machines are reported, and no other machine is changed', () => {
    sayNodes({ cp2: { port: 1 }, cp3: { port: 1, identityFile: '/nowhere/id' } });
    const { stderr } = run(dir, ['apply', '--yes'], { status: 69 });
    expect(stderr).toMatch(
      /^error: 2 control-plane nodes cannot be reached\n {2}cp2: .*connect to host 127\.0\.0\.1 port 1: Connection refused\n/m,
    );
    expect(stderr).toMatch(/^ {2}cp3: .*port 1: Connection refused$/m);
    expect(run(dir, ['token', 'create'], { status: 69 }).stderr).toMatch(/error: no apiserver is ready \(cp1: /);
    expect(left()).toEqual(untouched);
  });

  test.runIf(isMounted)('a machine with a full or read-only disk is not changed', () => {
    sayNodes();
    remount(root('cp2'), 'size=1m');
    const small = run(dir, ['apply', '--yes'], { status: 76 });
    expect(small.stderr).toMatch(/cp2: only \d MiB are free in \/var\/lib: /);
    remount(root('cp2'), 'size=80m,nr_inodes=25');
    // who has no runtime either, and goes on all the same
    const full = run(dir, ['apply', '--yes', '--force'], { status: 1 });
    expect(full.stderr).toMatch(
      /\nerror: cp2: the files cannot be stored on this node: no space left on the file system of \/var\/lib\/bootstrap \(\d+ KiB and 0 inodes free\)/,
    );
    remount(root('cp2'), 'nr_inodes=1000,ro');
    const readOnly = run(dir, ['apply', '--yes', '--force']);
    expect(readOnly.status).toBe(1);
    expect(readOnly.stderr).toMatch(/error: cp2: .*Read-only file system/);
    for (const name of NAMES) {
      expect(existsSync(join(root(name), 'etc/kubernetes')), name).toBe(false);
      expect(existsSync(join(root(name), 'var/lib/bootstrap/lock')), name).toBe(false);
    }
    remount(root('cp2'), 'rw');
  });

  test.runIf(needTool('script'))(
    'the confirmation prompt is in colour unless colours are disabled, and nothing changes if the answer is No',
    async () => {
      sayNodes();
      const { NO_COLOR: _, ...env } = process.env;
      const onTerminal = async (words: string, more: Readonly<Record<string, string>> = {}) => {
        const command = `stty cols 80; ${process.execPath} ${BOOTSTRAP} ${words}`;
        const child = spawn(SCRIPT, ['-qefc', command, '/dev/null'], {
          cwd: dir,
          env: { ...env, TERM: 'xterm', ...more },
          stdio: ['pipe', 'pipe', 'ignore'],
        });
        let output = '';
        let hasAnswered = false;
        child.stdout.setEncoding('utf8').on('data', (text: string) => {
          output += text;
          if (hasAnswered || !output.includes('Continue?')) return;
          hasAnswered = true;
          child.stdin.write('n');
        });
        await once(child, 'close');
        return { output, status: child.exitCode };
      };
      const asked = await onTerminal('apply --force');
      expect(asked.output).toContain('Nothing was changed.');
      expect(asked.output).toContain('\u001b[32m+');
      expect(asked.status).toBe(130);
      const plain = await onTerminal('plan', { NO_COLOR: '1' });
      expect(plain.status).toBe(2);
      expect(plain.output).not.toMatch(/\u001b\[\d+m/);
      expect((await onTerminal('plan --no-color')).output).not.toMatch(/\u001b\[\d+m/);
      expect(existsSync(join(root('cp1'), 'etc/kubernetes'))).toBe(false);
    },
  );
});
