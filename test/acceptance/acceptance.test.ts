import { execFileSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, test, vi } from 'vitest';
import { parse } from 'yaml';
import { DEFAULT_VERSION, KNOWN_MINORS, releaseOf } from '../../src/kubernetes/versions/version.ts';
import { emptyDir } from '../support/cli.ts';
import { ROOT } from '../support/manual.ts';
import { needTool } from '../support/tools.ts';
import { parseOptions } from './options.ts';
import { quickStart } from './readme.ts';

// @module-tag slow: 5 s

// test/e2e/boot/acceptance.test.ts runs it on hosts
const LOGINS = ['ubuntu@192.0.2.1', 'root@two.example.com', 'ubuntu@192.0.2.3'];
const optionsOf = (...args: readonly string[]) => parseOptions([...LOGINS, ...args], ROOT);

describe('options', () => {
  test('the default is an upgrade to the default version from the minor version before', () => {
    const { from, to } = optionsOf();
    expect([to, releaseOf(from)?.minor]).toEqual([DEFAULT_VERSION, (releaseOf(to)?.minor ?? 0) - 1]);
  });

  test('the oldest minor version has no upgrade, unless it starts from an earlier patch', () => {
    const [first, second] = [`v1.${KNOWN_MINORS[0]}.1`, `v1.${KNOWN_MINORS[0]}.2`];
    expect(optionsOf('--to', second).from).toBe(second);
    expect(optionsOf('--from', first, '--to', second)).toMatchObject({ from: first, isMinorUpgrade: false });
  });

  test.each([
    [['root@192.0.2.4'], 'three different machines'],
    [['192.0.2.4'], '"192.0.2.4" is not USER@HOST'],
    [['--endpoint', 'a b'], 'is not an IP address'],
    [['--to', 'newest'], '--to: "newest" is not a version'],
    [['--from', `v1.${KNOWN_MINORS[0]}.1`, '--to', `v1.${KNOWN_MINORS[2]}.1`], 'at most one minor version older'],
    [['--ssh-config', 'missing'], 'missing not found'],
    [['--dir', 'docs'], 'docs is not an empty directory'],
  ])('%j is rejected', (args, message) => {
    expect(() => optionsOf(...args)).toThrow(message);
  });
});

test.each([
  ['kube-vip', ['--endpoint', '192.0.2.10']],
  ['local', []],
])("the README's commands are adapted to the machines, with the load balancer %s", (type, args) => {
  const dir = emptyDir();
  const options = optionsOf(...args, '--', '--set', 'spec.apiServer.extraArgs={v: 3}');
  const { init, deploy } = quickStart(options, ['192.0.2.1', '192.0.2.2', '192.0.2.3']);
  execFileSync('sh', ['-c', init], { cwd: dir, stdio: 'pipe' });
  expect(parse(readFileSync(join(dir, 'prod/cluster.yaml'), 'utf8')).spec).toMatchObject({
    kubernetesVersion: options.from,
    loadBalancer: { type },
    networking: { plugin: 'flannel', networkPolicy: true },
    apiServer: { extraArgs: { v: 3 } },
    nodes: [{ ssh: { user: 'ubuntu' } }, { ssh: { user: 'root', host: 'two.example.com' } }, { name: 'cp3' }],
  });
  // the checks call this Service
  expect(deploy).toMatch(/--image nginx .*expose deployment web/);
});

describe('a run', () => {
  const COMMAND = [process.execPath, 'test/acceptance/run.ts', ...LOGINS];

  /** @param ssh the shell script that stands in for it */
  function start(ssh: string, [program = '', ...args]: readonly string[]) {
    const dir = emptyDir();
    writeFileSync(join(dir, 'ssh'), `#!/bin/sh\ntouch ${dir}/connected\n${ssh}\n`, { mode: 0o755 });
    writeFileSync(join(dir, 'kubectl'), '#!/bin/sh\n', { mode: 0o755 });
    const child = spawn(program, args, { cwd: ROOT, env: { ...process.env, PATH: `${dir}:${process.env['PATH']}` } });
    let output = '';
    for (const stream of [child.stdout, child.stderr]) stream.on('data', (text) => (output += text));
    const ended = once(child, 'close').then(([status]) => ({ status, output }));
    return { child, ended, output: () => output, hasConnected: () => existsSync(join(dir, 'connected')) };
  }

  test('connects to no machine without a terminal or --yes', async () => {
    const { ended, hasConnected } = start('', COMMAND);
    expect(await ended).toEqual({ status: 64, output: expect.stringContaining('add --yes') });
    expect(hasConnected()).toBe(false);
  });

  test.runIf(needTool('script'))('connects to no machine if the answer is no', async () => {
    const { child, ended, output, hasConnected } = start('', ['script', '-qec', COMMAND.join(' '), '/dev/null']);
    await vi.waitFor(() => expect(output()).toContain('Continue?'), 50_000);
    child.stdin.write('\r');
    expect(await ended).toEqual({ status: 1, output: expect.stringContaining(LOGINS.join(', ')) });
    expect(hasConnected()).toBe(false);
  });

  test('fails with the reason of ssh', async () => {
    const { status, output } = await start('echo Permission denied >&2; exit 255', [...COMMAND, '--yes']).ended;
    expect(output).toMatch(/^quick start +not run$/m);
    expect(output).toContain('\nFAILED: machines: cp1 (192.0.2.1): `ssh` exited with 255: Permission denied\n');
    expect(status).toBe(1);
  });

  test('ends its command after Ctrl-C, prints the table and keeps the log', async () => {
    const dir = emptyDir();
    const ssh = `exec ${process.execPath} -e 'console.error("waiting" + 1); setTimeout(() => {}, 100000)'`;
    const { child, ended } = start(ssh, [...COMMAND, '--yes', '--dir', dir]);
    await vi.waitFor(() => expect(readFileSync(join(dir, 'acceptance.log'), 'utf8')).toContain('waiting1'), 50_000);
    child.kill('SIGINT');
    expect(await ended).toEqual({ status: 130, output: expect.stringMatching(/^machines +interrupted/m) });
    expect(existsSync(join(dir, 'acceptance.log'))).toBe(true);
  });
});
