import { createHash, randomBytes } from 'node:crypto';
import { existsSync, readdirSync, readFileSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import * as fc from 'fast-check';
import { describe, expect, test } from 'vitest';
import { closeAllNow } from '../../src/machines/open-transport.ts';
import { emptyDir } from '../support/cli.ts';
import { needTool } from '../support/tools.ts';
import {
  errorFrom,
  processesWith,
  programs,
  ran,
  runDirFor,
  sshdFor,
  transportTo,
  until,
} from '../support/transport-fixtures.ts';

const SYSTEM_PATH = '/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin';

describe.runIf(needTool('sshd'))('a command on a node', () => {
  test('gets its arguments unchanged', async () => {
    const transport = transportTo(await sshdFor());
    const words = [
      'a b',
      "it's",
      '"',
      '$(id)',
      '`id`',
      '$HOME',
      'x\ny\n',
      '',
      '-x',
      '--',
      '\\',
      "\\'",
      'ü\u{1f600}',
      '=ls',
      '~',
      '*',
      '!!',
      ';',
      '#',
      '\t',
    ];
    const [status, stdout] = await ran(transport, ['printf', '%s\\0', ...words]);
    expect(status).toBe(0);
    expect(stdout.split('\0').slice(0, -1)).toEqual(words);
  });

  test.each(['tcsh', 'fish'] as const)('arrives unchanged if the login shell is %s', async (shell) => {
    if (!needTool(shell)) return;
    const config = [`ForceCommand exec ${shell} -c "$SSH_ORIGINAL_COMMAND"`];
    const transport = transportTo(await sshdFor({ config }));
    const words = ['a\nb\n', '!x', "it's", '\\0041 $HOME', '%b', '*', '{a,b}', 'ü\u{1f600}', '', '~'];
    const [status, stdout, stderr] = await ran(transport, ['printf', '%s\\0', ...words]);
    expect([status, stderr]).toEqual([0, '']);
    expect(stdout.split('\0').slice(0, -1)).toEqual(words);
  });

  test('uses the configuration that was checked, even if the file has changed', async () => {
    const sshd = await sshdFor();
    const config = readFileSync(sshd.configFile, 'utf8');
    const [configFile, mark] = [join(emptyDir(), 'ssh_config'), join(emptyDir(), 'ran')];
    writeFileSync(configFile, `ProxyCommand touch ${mark}`);
    const transport = transportTo(sshd, { config, configFile });
    expect(await ran(transport, ['echo', 'on'])).toEqual([0, 'on\n', '']);
    expect(existsSync(mark)).toBe(false);
  });

  test('never accepts an unknown host key, not even through a jump host', async () => {
    const sshd = await sshdFor();
    const known = join(emptyDir(), 'authorized_keys');
    writeFileSync(known, '');
    const config = `Host hop
  HostName ${sshd.host}
  Port ${sshd.port}
  HostKeyAlias no-pty
  StrictHostKeyChecking accept-new
  UserKnownHostsFile ${known}
  ProxyJump none
Host *
  ProxyJump hop
${readFileSync(sshd.configFile, 'utf8')}`;
    const { code } = await errorFrom(ran(transportTo(sshd, { config }), ['true']));
    expect(code).toBe('unreachable');
    expect(readFileSync(known, 'utf8')).toBe('');
  });

  test('gets any argument unchanged', async () => {
    const transport = transportTo(await sshdFor());
    const word = fc.string({
      unit: fc.constantFrom("'", '"', '\\', '$', '`', ' ', '\n', '!', 'a', '-', '(', '&', '\u{e9}'),
    });
    await fc.assert(
      fc.property(fc.array(word, { minLength: 1, maxLength: 8 }), async (words) => {
        const [, stdout] = await ran(transport, ['printf', '%s\\0', ...words]);
        expect(stdout.split('\0').slice(0, -1)).toEqual(words);
      }),
      { numRuns: 25 },
    );
  });

  test('returns its exit status, even if it is the one that ssh uses for its own errors', async () => {
    const transport = transportTo(await sshdFor());
    for (const status of [0, 1, 7, 76, 255])
      expect(await ran(transport, ['sh', '-c', `echo out; echo err >&2; exit ${status}`])).toEqual([
        status,
        'out\n',
        'err',
      ]);
    expect((await ran(transport, ['no-such-program']))[0]).toBe(127);
    expect((await ran(transport, ['sh', '-c', 'kill -KILL $$']))[0]).toBe(137);
  });

  test('can read and write binary data, regardless of the output of a login shell', async () => {
    const sshd = await sshdFor();
    writeFileSync(join(sshd.home, '.bashrc'), 'printf "welcome, no newline"\necho "and a warning" >&2\n');
    const transport = transportTo(sshd);
    const input = Buffer.from(Array.from({ length: 256 }, (_, i) => i));
    const { status, stdout, stderr } = await transport.run(['cat'], { seconds: 20, input });
    expect([status, stdout.equals(input), stderr]).toEqual([0, true, '']);
  });

  test('shares one login shell with the commands after it, but not its input, output or directory', async () => {
    const sshd = await sshdFor();
    const transport = transportTo(sshd);
    const file = join(emptyDir(), 'file');
    const input = Buffer.from(`touch ${file}\n$(touch ${file})\n`.repeat(10_000));
    expect(await ran(transport, ['sh', '-c', 'cd /tmp; printf a; printf b >&2'], { input })).toEqual([0, 'a', 'b']);
    const logins = () => sshd.log().match(/Starting session/g)?.length;
    const before = logins();
    const [, directory] = await ran(transport, ['pwd']);
    expect(directory).not.toBe('/tmp\n');
    expect(await ran(transport, ['cat'])).toEqual([0, '', '']);
    expect([logins(), existsSync(file)]).toEqual([before, false]);
    expect(before).toBeGreaterThan(0);
  });

  test('never has its input run as commands, even if it cannot be passed on', async () => {
    const transport = transportTo(await sshdFor({ path: `${programs({ dd: 'exit 1' })}:${SYSTEM_PATH}` }));
    const file = join(emptyDir(), 'file');
    await ran(transport, ['true'], { input: Buffer.from(`a $(touch ${file})\n\n`) });
    expect(await ran(transport, ['echo', 'on'])).toEqual([0, 'on\n', '']);
    expect(existsSync(file)).toBe(false);
  });

  test.each([
    ['bash', 'bash --posix'],
    ['busybox', 'busybox sh'],
  ] as const)('works if sh is %s', async (tool, sh) => {
    if (tool === 'busybox' && !needTool(tool)) return;
    const transport = transportTo(await sshdFor({ path: `${programs({ sh: `exec ${sh} "$@"` })}:${SYSTEM_PATH}` }));
    const input = Buffer.alloc(200_000, 'a');
    expect(await ran(transport, ['false'], { input })).toEqual([1, '', '']);
    expect(await ran(transport, ['wc', '-c'], { input })).toEqual([0, '200000\n', '']);
    expect(await ran(transport, ['cat'])).toEqual([0, '', '']);
    expect(await ran(transport, ['printf', '%s|', 'a\nb', "it's", '\u{e9}'])).toEqual([0, "a\nb|it's|\u{e9}|", '']);
  });

  test('runs once if the shell of the previous one was killed', async () => {
    const transport = transportTo(await sshdFor());
    const [, shell] = await ran(transport, ['sh', '-c', 'cut -d " " -f 4 /proc/$PPID/stat']);
    const file = join(emptyDir(), 'file');
    process.kill(Number(shell), 'SIGKILL');
    expect(await ran(transport, ['sh', '-c', `echo ran >>${file}; cat ${file}`])).toEqual([0, 'ran\n', '']);
  });

  test('has empty input by default', async () => {
    expect(await ran(transportTo(await sshdFor()), ['cat'])).toEqual([0, '', '']);
  });

  test('can get 64 MB of input, and does not need to read it', async () => {
    const transport = transportTo(await sshdFor());
    const input = randomBytes(64 * 1024 * 1024);
    const sum = createHash('sha256').update(input).digest('hex');
    expect(await ran(transport, ['sha256sum'], { input, seconds: 60 })).toEqual([0, `${sum}  -\n`, '']);
    expect(await ran(transport, ['true'], { input, seconds: 60 })).toEqual([0, '', '']);
  });

  test.each([
    ['as sshd comes', []],
    ['where sshd allows one session', ['MaxSessions 1']],
  ])('can run twenty times in parallel, %s', async (_, config) => {
    const transport = transportTo(await sshdFor({ config }));
    const all = await Promise.all(Array.from({ length: 20 }, (_, i) => ran(transport, ['echo', String(i)])));
    expect(all).toEqual(Array.from({ length: 20 }, (_, i) => [0, `${i}\n`, '']));
  });

  test('is terminated on the node after its timeout', async () => {
    const transport = transportTo(await sshdFor());
    await ran(transport, ['true']);
    const script = 'trap "echo terminated" TERM; sleep 4711.1 & wait';
    const [status, stdout] = await ran(transport, ['sh', '-c', script], { seconds: 1 });
    expect(status).toBe(124);
    // `timeout` signals the command and then its process group, so the trap can run twice
    expect(stdout).toMatch(/^(terminated\n){1,2}$/);
    expect(processesWith('sleep 4711.1')).toEqual([]);
  });

  test('is terminated even if it ignores SIGTERM', async () => {
    const transport = transportTo(await sshdFor());
    const script = 'trap "" TERM; echo 4711.2 >/dev/null; while :; do sleep 0.1; done';
    expect((await ran(transport, ['sh', '-c', script], { seconds: 1 }))[0]).toBe(124);
    expect(processesWith('4711.2')).toEqual([]);
  });

  test.each(['', ' >&2'])('is terminated on the node if its output is too long%s', async (where) => {
    const transport = transportTo(await sshdFor());
    const endless = `while :; do head -c 100000 /dev/zero${where}; done; echo 4711.6`;
    const { code, message } = await errorFrom(ran(transport, ['sh', '-c', endless], { maxBytes: 3 << 20 }));
    expect([code, message.replace(/on \S+:/, 'on …:')]).toEqual([
      'failed',
      'cp1: terminated a command on …: its output exceeds 3 MiB',
    ]);
    await until(() => processesWith('4711.6').length === 0);
    expect(processesWith('4711.6')).toEqual([]);
    expect(await ran(transport, ['echo', 'on'])).toEqual([0, 'on\n', '']);
  });

  test('is terminated on the node if the local side is interrupted', async () => {
    const transport = transportTo(await sshdFor());
    await ran(transport, ['true']);
    const controller = new AbortController();
    const running = ran(transport, ['sh', '-c', 'sleep 4711.3; echo'], { signal: controller.signal });
    await until(() => processesWith('sleep 4711.3').length > 1);
    controller.abort(new Error('enough'));
    await expect(running).rejects.toThrow('enough');
    await until(() => processesWith('sleep 4711.3').length === 0);
    expect(processesWith('sleep 4711.3')).toEqual([]);
    expect(await ran(transport, ['echo', 'on'])).toEqual([0, 'on\n', '']);
  });

  test('is not started if the local side was interrupted before', async () => {
    const dir = emptyDir();
    const transport = transportTo(await sshdFor());
    const signal = AbortSignal.abort(new Error('enough'));
    await expect(ran(transport, ['touch', join(dir, 'x')], { signal })).rejects.toThrow('enough');
    await ran(transport, ['true']);
    await expect(ran(transport, ['touch', join(dir, 'x')], { signal })).rejects.toThrow('enough');
    expect(existsSync(join(dir, 'x'))).toBe(false);
  });

  test('runs as root through sudo for other users', async () => {
    const path = programs({ id: '[ "$*" = -u ] && echo 1000 || echo ubuntu', sudo: 'shift 2; SUDO=yes exec "$@"' });
    const sshd = await sshdFor({ path: `${path}:${SYSTEM_PATH}`, env: { BOOTSTRAP_NODE_ROOT: '' } });
    const transport = transportTo(sshd);
    expect(await ran(transport, ['sh', '-c', 'echo "$SUDO $1"', 'sh', 'a  "b"'])).toEqual([0, 'yes a  "b"\n', '']);
  });

  test('gets the prefix for the root directory, and then needs no sudo', async () => {
    const path = programs({ id: 'echo 1000', sudo: 'exit 1' });
    const root = emptyDir();
    const transport = transportTo(await sshdFor({ root, path: `${path}:${SYSTEM_PATH}` }));
    expect(await ran(transport, ['sh', '-c', 'echo "$BOOTSTRAP_NODE_ROOT"'])).toEqual([0, `${root}\n`, '']);
  });

  test('never has its input in a process list', async () => {
    const transport = transportTo(await sshdFor());
    const running = ran(transport, ['sh', '-c', 'cat; sleep 1'], { input: Buffer.from('4711.4 secret') });
    await until(() => processesWith('cat; sleep 1').length > 1);
    expect(processesWith('4711.4 secret')).toEqual([]);
    await running;
  });
});

describe.runIf(needTool('sshd'))('a closed connection', () => {
  test('leaves no process or file', async () => {
    const dir = runDirFor();
    expect(statSync(dir).mode & 0o777).toBe(0o700);
    const transport = transportTo(await sshdFor(), {}, dir);
    await ran(transport, ['true']);
    await transport.forward('127.0.0.1', 1);
    // the connection and one shell
    expect(processesWith(dir)).toHaveLength(2);
    await transport.close();
    await until(() => processesWith(dir).length === 0);
    expect(processesWith(dir)).toEqual([]);
    expect(readdirSync(dir)).toEqual([]);
  });

  test('leaves nothing if it is closed while it is being opened', async () => {
    const dir = runDirFor();
    const transport = transportTo(await sshdFor(), {}, dir);
    const running = ran(transport, ['true']);
    await until(() => processesWith(dir).length > 0);
    await transport.close();
    await expect(running).rejects.toThrow('is closed');
    await until(() => processesWith(dir).length === 0);
    expect(processesWith(dir)).toEqual([]);
  });

  test('leaves nothing if it is aborted immediately, neither here nor on the node', async () => {
    const dir = runDirFor();
    const transport = transportTo(await sshdFor(), {}, dir);
    await ran(transport, ['true']);
    const running = ran(transport, ['sleep', '4711.5']).catch((error: unknown) => error);
    await until(() => processesWith('sleep 4711.5').length > 1);
    // the process IDs arrive right after the start, and are needed to terminate the command
    await new Promise((resolve) => setTimeout(resolve, 1000));
    closeAllNow();
    expect(existsSync(dir)).toBe(false);
    await running;
    await until(() => processesWith('4711.5').length === 0 && processesWith(dir).length === 0);
    expect([...processesWith('4711.5'), ...processesWith(dir)]).toEqual([]);
  });

  test('does not use or change files of the user', async () => {
    const sshd = await sshdFor();
    const before = readFileSync(sshd.knownHosts, 'utf8');
    const transport = transportTo(sshd);
    await ran(transport, ['true']);
    expect(readFileSync(sshd.knownHosts, 'utf8')).toBe(before);
  });
});
