import { execFileSync, execSync } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, readFileSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:net';
import { join } from 'node:path';
import { describe, expect, onTestFinished, test } from 'vitest';
import { emptyDir } from '../support/cli.ts';
import { needTool } from '../support/tools.ts';
import { errorFrom, programs, ran, sshdFor, transportTo } from '../support/transport-fixtures.ts';

// @module-tag slow: 20 s

/** Runs a command on a terminal and answers yes. */
function runSayingYes(command: string): void {
  const askpass = join(programs({ yes: 'echo yes' }), 'yes');
  execSync(command, {
    env: { ...process.env, SSH_ASKPASS: askpass, SSH_ASKPASS_REQUIRE: 'force', DISPLAY: ':0' },
    stdio: 'ignore',
  });
}

describe.runIf(needTool('sshd'))('connection errors with their cause and solution', () => {
  test('an unknown host key is reported', async () => {
    const sshd = await sshdFor();
    writeFileSync(sshd.knownHosts, '');
    const transport = transportTo(sshd);
    const { code, message, hint } = await errorFrom(ran(transport, ['true']));
    expect(code).toBe('unreachable');
    expect(message).toMatch(
      /^cp1: cannot connect to 127\.0\.0\.1:\d+: its host key \(ED25519\) is not in known_hosts yet, as \[127/,
    );
    expect(hint).toContain('run on the machine: ssh-keygen -lf /etc/ssh/ssh_host_ed25519_key.pub');
    const [command = ''] = hint.split(' shows its fingerprint');
    runSayingYes(command);
    expect(await ran(transport, ['echo', 'in'])).toEqual([0, 'in\n', '']);
  });

  test('a changed host key is reported', async () => {
    const [sshd, other] = [await sshdFor(), await sshdFor()];
    const key = readFileSync(other.knownHosts, 'utf8').replace(/^\S+/, `[127.0.0.1]:${sshd.port}`);
    writeFileSync(sshd.knownHosts, key);
    const transport = transportTo(sshd);
    const { code, message, hint } = await errorFrom(ran(transport, ['true']));
    expect(code).toBe('unreachable');
    expect(message).toMatch(/its host key has CHANGED \(to SHA256:\S+\): the machine was reinstalled/);
    const [, command = ''] = /^only if you know the reason: (.*)$/.exec(hint) ?? [];
    expect(command).toBe(`ssh-keygen -R '[127.0.0.1]:${sshd.port}' -f ${sshd.knownHosts}`);
    execSync(command, { stdio: 'ignore' });
    expect((await errorFrom(ran(transport, ['true']))).message).toContain('is not in known_hosts yet');
  });

  test('a rejected or missing key is reported', async () => {
    const sshd = await sshdFor();
    const key = join(emptyDir(), 'key');
    execFileSync('ssh-keygen', ['-q', '-t', 'ed25519', '-N', '', '-f', key]);
    const configFile = join(emptyDir(), 'config');
    writeFileSync(configFile, readFileSync(sshd.configFile, 'utf8').replace(/IdentityFile.*/, ''));
    const refused = await errorFrom(
      ran(transportTo(sshd, { identityFile: key, configFile, user: sshd.user }), ['true']),
    );
    expect(refused.code).toBe('unreachable');
    expect(refused.message).toContain(`it rejects ${sshd.user} with ${key} (it accepts: publickey)`);
    expect(refused.hint).toContain('ssh-add');
    const missing = await errorFrom(ran(transportTo(sshd, { identityFile: '/no/such/key', configFile }), ['true']));
    expect(missing.message).toContain('the key file /no/such/key does not exist');
  });

  test('an error in a checked SSH configuration is reported with its line in the original file', async () => {
    const sshd = await sshdFor();
    const config = `${readFileSync(sshd.configFile, 'utf8')}Ciphers no-such-cipher\n`;
    const line = config.trimEnd().split('\n').length;
    const { message } = await errorFrom(
      ran(transportTo(sshd, { config, configFile: '/etc/prod/ssh_config' }), ['true']),
    );
    expect(message).toMatch(new RegExp(`: /etc/prod/ssh_config line ${line}: Bad SSH2 cipher spec`));
  });

  test('a closed port, an unknown host name and a missing configuration are reported', async () => {
    const sshd = await sshdFor();
    const say = async (ssh: Parameters<typeof transportTo>[1]) => errorFrom(ran(transportTo(sshd, ssh), ['true']));
    expect((await say({ port: 1 })).message).toContain('connect to host 127.0.0.1 port 1: Connection refused');
    // with an empty label, the lookup fails without a DNS query
    expect((await say({ host: 'no-such-host..invalid' })).message).toContain(
      'Could not resolve hostname no-such-host..invalid',
    );
    expect((await say({ configFile: '/no/such/config' })).message).toContain(
      "Can't open user config file /no/such/config",
    );
  });

  test('a port that does not respond or belongs to a different program is reported', async () => {
    const sshd = await sshdFor();
    const server = createServer((socket) => void socket.destroy()).listen(0, '127.0.0.1');
    const silent = createServer(() => {}).listen(0, '127.0.0.1');
    await Promise.all([once(server, 'listening'), once(silent, 'listening')]);
    onTestFinished(() => {
      server.close();
      silent.close();
    });
    const at = (each: typeof server) => ({ port: (each.address() as { readonly port: number }).port });
    const [closed, late] = await Promise.all([
      errorFrom(ran(transportTo(sshd, at(server)), ['true'])),
      errorFrom(ran(transportTo(sshd, at(silent)), ['true'])),
    ]);
    expect(closed.hint).toContain('a different program on that port');
    expect(late.message).toContain('timed out');
  });

  test('an account without a shell is reported', async () => {
    const sshd = await sshdFor({ config: ['ForceCommand echo "This account is currently not available."; exit 1'] });
    const { message } = await errorFrom(ran(transportTo(sshd), ['true']));
    expect(message).toMatch(/allows logging in, but not running commands: This account is currently not available\.$/);
  });

  test('an account with a forced command that reads its input is reported', async () => {
    const sshd = await sshdFor({ config: ['ForceCommand cat; echo "Only file transfers are allowed."; exit 1'] });
    const { message } = await errorFrom(ran(transportTo(sshd), ['true']));
    expect(message).toMatch(/allows logging in, but not running commands: Only file transfers are allowed\.$/);
  });

  test.each([
    [
      'wants a password',
      'echo "sudo: a password is required" >&2; exit 1',
      /sudo fails: sudo: a password is required$/,
    ],
    [
      'is forbidden',
      'echo "ubuntu is not in the sudoers file." >&2; exit 1',
      /sudo fails: ubuntu is not in the sudoers file\.$/,
    ],
    [
      'wants a terminal',
      'echo "sudo: sorry, you must have a tty to run sudo" >&2; exit 1',
      /you must have a tty to run sudo$/,
    ],
    [
      'is broken',
      'echo "sudo: /etc/sudoers is world writable" >&2; exit 1',
      /sudo fails: sudo: \/etc\/sudoers is world writable$/,
    ],
    ['is not there', undefined, /is not root, and sudo fails: .*not found$/],
  ])('the cause is reported if sudo %s', async (_, sudo, message) => {
    const id = '[ "$*" = -u ] && echo 1000 || echo ubuntu';
    const path = programs({ id, ...(sudo !== undefined && { sudo }) }, ['sh', 'timeout']);
    const sshd = await sshdFor({ path, env: { BOOTSTRAP_NODE_ROOT: '' } });
    const failure = await errorFrom(ran(transportTo(sshd), ['true']));
    expect(failure.code).toBe('unreachable');
    expect(failure.message).toMatch(message);
    expect(failure.message).toMatch(/^cp1: ubuntu at 127\.0\.0\.1:\d+ /);
    expect(failure.hint).toMatch(/sudoers\.d|log in as root/);
  });

  test('a host name cannot be an option of ssh', async () => {
    const mark = join(emptyDir(), 'mark');
    const sshd = await sshdFor();
    const { message } = await errorFrom(ran(transportTo(sshd, { host: `-oProxyCommand=touch ${mark}` }), ['true']));
    expect(message).toContain('cannot connect');
    expect(existsSync(mark)).toBe(false);
  });
});
