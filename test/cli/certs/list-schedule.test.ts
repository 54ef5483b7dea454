import { spawnSync } from 'node:child_process';
import { mkdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, test } from 'vitest';
import { encryptIdentities, newIdentity } from '../../../src/pki/age/age.ts';
import { readSystemdWord } from '../../../src/render/machine/systemd-word.ts';
import { SecretText } from '../../../src/util/secret.ts';
import { BOOTSTRAP, bootstrap, bootstrapWith, emptyDir } from '../../support/cli.ts';
import { needTool } from '../../support/tools.ts';
import { freePorts } from '../../world/ports.ts';

// @module-tag slow: 15 s

const ODD = 'a b%c$d\'e"f\\g';

/** A cluster in a directory with everything in its name that somebody could take for something else. */
function oddDir(...more: readonly string[]): string {
  const dir = join(emptyDir(), ODD);
  mkdirSync(dir);
  const { status, stderr } = bootstrap(
    dir,
    'init',
    '--quiet',
    '--profile',
    'single',
    '--node',
    'cp1=10.0.0.11',
    ...more,
  );
  expect(status, stderr).toBe(0);
  return dir;
}

/** What was printed, by the file it belongs into. */
function unitsIn(stdout: string): ReadonlyMap<string, string> {
  const parts = stdout.split(/^# (\/etc\/systemd\/system\/\S+)\n/m).slice(1);
  return new Map(parts.flatMap((path, i) => (i % 2 ? [] : [[path.split('/').at(-1) ?? '', parts[i + 1] ?? '']])));
}

/** The words of `ExecStart=`, as systemd reads them. */
function commandIn(unit: string | undefined): readonly string[] {
  const line = /^ExecStart=(.*)$/m.exec(unit ?? '')?.[1] ?? '';
  return (line.match(/"(?:[^"\\]|\\.)*"|\S+/g) ?? []).map(readSystemdWord);
}

describe('certs schedule', () => {
  test('prints a service and a timer with absolute paths, and on stderr where to save them', () => {
    const dir = oddDir();
    const { status, stdout, stderr } = bootstrap(dir, 'certs', 'schedule');
    expect(status).toBe(0);
    const units = unitsIn(stdout);
    expect([...units.keys()]).toEqual([
      'bootstrap-certs-renew-kubernetes.service',
      'bootstrap-certs-renew-kubernetes.timer',
    ]);
    expect(commandIn(units.get('bootstrap-certs-renew-kubernetes.service'))).toEqual([
      process.execPath,
      BOOTSTRAP,
      ...['certs', 'renew', '--expires-within', '30d', '--apply', '--yes', '--dir', dir],
    ]);
    const timer = units.get('bootstrap-certs-renew-kubernetes.timer');
    expect(timer).toMatch(/^OnCalendar=daily\nRandomizedDelaySec=\S+\nPersistent=true$/m);
    expect(stderr.replace(/\s+/g, ' ')).toContain('`systemctl enable --now bootstrap-certs-renew-kubernetes.timer`');
  });

  test("also writes metrics if requested, and accepts a time in systemd's format", () => {
    const dir = oddDir();
    const { stdout } = bootstrap(
      dir,
      'certs',
      'schedule',
      '--prometheus',
      'x y%.prom',
      '--on-calendar',
      'Mon *-*-* 03:00',
    );
    const units = unitsIn(stdout);
    expect(units.get('bootstrap-certs-renew-kubernetes.timer')).toContain('OnCalendar=Mon *-*-* 03:00\n');
    expect(commandIn(units.get('bootstrap-certs-metrics-kubernetes.service'))).toEqual([
      process.execPath,
      BOOTSTRAP,
      ...['certs', 'list', '--prometheus', join(dir, 'x y%.prom'), '--dir', dir],
    ]);
  });

  test('runs more often for certificates with a short lifetime', () => {
    const dir = oddDir('--set', 'spec.pki.certValidity=24h');
    const { stdout } = bootstrap(dir, 'certs', 'schedule', '--set', 'spec.pki.certValidity=24h');
    expect(stdout).toContain('--expires-within 480m');
    expect(stdout).toContain('OnCalendar=hourly\n');
    expect(
      bootstrap(dir, 'certs', 'schedule', '--set', 'spec.pki.certValidity=24h', '--expires-within', '24h'),
    ).toMatchObject({
      status: 64,
      stderr: expect.stringContaining('must be shorter than the validity of new certificates'),
    });
  });

  test.runIf(needTool('systemd-analyze'))('prints units that systemd accepts', () => {
    const { stdout } = bootstrap(oddDir(), 'certs', 'schedule', '--prometheus', ODD);
    const out = emptyDir();
    const units = unitsIn(stdout);
    expect(units.size).toBe(4);
    for (const [name, text] of units) writeFileSync(join(out, name), text);
    const files = [...units.keys()].map((name) => join(out, name));
    const { status, stderr } = spawnSync('systemd-analyze', ['verify', '--man=no', ...files], { encoding: 'utf8' });
    expect([status, stderr.split('\n').filter((line) => line.includes('bootstrap-certs'))]).toEqual([0, []]);
  });

  test('prints a line for cron that the shell reads correctly, whether cron removes the backslashes or not', () => {
    const dir = oddDir();
    const { status, stdout, stderr } = bootstrap(dir, 'certs', 'schedule', '--cron');
    expect([status, stderr]).toEqual([0, expect.stringContaining('crontab -e')]);
    const [, command = ''] = /^\d{1,2} [1-5] \* \* \* (.*)\n$/s.exec(stdout) ?? [];
    expect(command).not.toMatch(/(?<!\\)%/);
    for (const seen of [command, command.replaceAll('\\%', '%')]) {
      const { stdout: words } = spawnSync('sh', ['-c', `printf '%s\\0' ${seen}`], { encoding: 'utf8' });
      expect(words.split('\0').slice(0, -1)).toEqual([
        process.execPath,
        BOOTSTRAP,
        ...['certs', 'renew', '--expires-within', '30d', '--apply', '--yes', '--dir', dir],
      ]);
    }
    expect(bootstrap(dir, 'certs', 'schedule', '--cron').stdout).toBe(stdout);
  });

  describe('with encrypted keys', { timeout: 120_000 }, () => {
    const VARIABLE = 'BOOTSTRAP_AGE_IDENTITY';
    /** A cluster whose node is a closed port of this machine. */
    async function encrypted() {
      const [port] = await freePorts(1);
      const dir = oddDir('--set', `spec.nodes[0].ssh={host: 127.0.0.1, port: ${port}}`);
      const identity = await newIdentity();
      writeFileSync(join(dir, '..', `${ODD}.txt`), identity.secret.reveal());
      const env = { [VARIABLE]: `../${ODD}.txt` };
      expect(bootstrapWith(env, dir, 'pki', 'encrypt').stdout).toContain('certs schedule');
      return { dir, identity, env };
    }

    test('prints jobs that decrypt them in an empty environment', async () => {
      const { dir, env } = await encrypted();
      const start = ([program = '', ...words]: readonly string[], variables = {}) =>
        spawnSync(program, words, { cwd: '/', env: { PATH: process.env['PATH'], ...variables }, encoding: 'utf8' });
      const line = bootstrapWith(env, dir, 'certs', 'schedule', '--cron').stdout.split(' ').slice(5).join(' ');
      const unit = bootstrapWith(env, dir, 'certs', 'schedule').stdout;
      const [name = '', value] = readSystemdWord(/^Environment=(.*)$/m.exec(unit)?.[1] ?? '').split('=');
      expect(start(commandIn(unit)).stderr).toContain('no identity is configured');
      const metrics = bootstrap(dir, 'certs', 'schedule', '--prometheus', 'certs.prom');
      expect([metrics.status, unitsIn(metrics.stdout).size]).toEqual([0, 2]);
      expect(metrics.stderr).toContain('no job renews certificates');
      // they have read the keys, and only lack the node
      const ended = { status: 69, stderr: expect.stringContaining('cannot connect') };
      expect(start(['sh', '-c', line])).toMatchObject(ended);
      expect(start(commandIn(unit), { [name]: value })).toMatchObject(ended);
    });

    test('prints no job that could not decrypt them, and never the identity', async () => {
      const { dir, identity } = await encrypted();
      writeFileSync(join(dir, '../other.txt'), (await newIdentity()).secret.reveal());
      writeFileSync(join(dir, '../locked.age'), await encryptIdentities([identity], new SecretText('passphrase')));
      for (const [value, why] of [
        ['', `${VARIABLE} is not set`],
        [identity.secret.reveal(), 'is not the path of a regular file'],
        ['/dev/stdin', 'is not the path of a regular file'],
        ['../locked.age', 'needs a passphrase'],
        ['../other.txt', 'not encrypted for your identity'],
      ]) {
        // in its own process: the shared thread has already decrypted the keys
        const args = [BOOTSTRAP, 'certs', 'schedule', '--cron', '--quiet'];
        const env = { ...process.env, [VARIABLE]: value };
        const { status, stdout, stderr } = spawnSync(process.execPath, args, { cwd: dir, env, encoding: 'utf8' });
        expect({ stdout, stderr }).toEqual({ stdout: '', stderr: expect.stringContaining(why ?? '') });
        expect(status).not.toBe(0);
        expect(stderr).not.toContain('AGE-SECRET-KEY-1');
      }
    });
  });

  test('rejects options that it cannot print', () => {
    const dir = oddDir();
    const refused = (...args: readonly string[]) => bootstrap(dir, 'certs', 'schedule', ...args).status;
    expect(refused('--cron', '--systemd')).toBe(64);
    expect(refused('--cron', '--on-calendar', 'daily')).toBe(64);
    expect(refused('--on-calendar', 'daily\nExecStart=/bin/false')).toBe(64);
    expect(refused('--prometheus', '-')).toBe(64);
    expect(refused('--expires-within', '3 weeks')).toBe(64);
  });
});
