import { spawnSync } from 'node:child_process';
import { realpathSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, test } from 'vitest';
import { publishServed } from '../../../src/output/serve/published.ts';
import { bootstrap, emptyDir } from '../../support/cli.ts';
import { loopbackPair, wantedFor } from '../../support/serve-fixtures.ts';
import { needTool } from '../../support/tools.ts';

const tls = await loopbackPair();

/** A cluster directory that has published something for a port. */
async function clusterDirectory(name: string, port = 8443): Promise<string> {
  const dir = join(realpathSync(emptyDir()), name);
  await publishServed(join(dir, 'serve'), { ...wantedFor(['cp1'], tls), endpoint: `pods.example.com:${port}` });
  return dir;
}

/** What systemd itself has to say of it. */
function verified(unit: string): string {
  const dir = emptyDir();
  const path = join(dir, 'bootstrap-serve.service');
  writeFileSync(path, unit);
  const { stdout, stderr } = spawnSync('systemd-analyze', ['verify', '--man=no', '--recursive-errors=no', path], {
    encoding: 'utf8',
  });
  return (stdout + stderr)
    .split('\n')
    .filter((line) => line.includes('bootstrap-serve'))
    .join('\n');
}

const setting = (unit: string, name: string) =>
  [...unit.matchAll(new RegExp(`^${name}=(.*)$`, 'gm'))].map(([, value]) => value);

describe('`serve --unit`', () => {
  test('prints a service that runs as the owner of the directory, without access to the keys of the cluster', async () => {
    const dir = await clusterDirectory('prod');
    const { status, stdout, stderr } = bootstrap(dir, 'serve', '--unit', '--quiet', '--log', 'json');
    expect([status, stderr]).toEqual([0, '']);
    expect(stdout).toContain(
      `serve \\\n    --dir \\\n    ${dir} \\\n    --metrics \\\n    127.0.0.1:9446 \\\n    --log \\\n    json \\\n    --quiet\n`,
    );
    expect(setting(stdout, 'User')).toEqual([String(process.getuid?.())]);
    expect(setting(stdout, 'ReadOnlyPaths')).toEqual([`-${dir}/serve`]);
    expect(setting(stdout, 'InaccessiblePaths')).toContain(`-${dir}/pki`);
    expect(setting(stdout, 'CapabilityBoundingSet')).toEqual(['']);
    // it would not find the directory in a /tmp of its own
    expect(setting(stdout, 'PrivateTmp')).toEqual([String(!/^\/(?:var\/)?tmp\//.test(dir))]);
  });

  test('may listen on a port below 1024, without other privileges', async () => {
    const { stdout } = bootstrap(await clusterDirectory('prod', 443), 'serve', '--unit');
    for (const name of ['CapabilityBoundingSet', 'AmbientCapabilities'])
      expect(setting(stdout, name)).toEqual(['CAP_NET_BIND_SERVICE']);
  });

  test('hides no files for a copy, which has no secrets next to it', async () => {
    const dir = await clusterDirectory('prod');
    const { stdout } = bootstrap(emptyDir(), 'serve', '--from', join(dir, 'serve'), '--unit');
    expect(setting(stdout, 'InaccessiblePaths')).toEqual([]);
    expect(stdout).toContain(`--from \\\n    ${dir}/serve`);
  });

  test.runIf(needTool('systemd-analyze'))('is valid for systemd, whatever the name of the directory', async () => {
    for (const name of ['prod', 'my cluster', '50% of $HOME $$', `it's "so"`, 'back\\slash']) {
      const dir = await clusterDirectory(name);
      const { stdout } = bootstrap(dir, 'serve', '--unit');
      expect(verified(stdout), name).toBe('');
      expect(setting(stdout, 'ReadOnlyPaths').length, name).toBe(/["'\\]/.test(name) ? 0 : 1);
    }
    const wrong = bootstrap(await clusterDirectory('prod'), 'serve', '--unit').stdout.replace('Restart=', 'Restrt=');
    expect(verified(wrong)).toContain('Restrt');
  });

  test('keeps unusual paths unchanged', async () => {
    const dir = await clusterDirectory('50% $x');
    const { stdout } = bootstrap(dir, 'serve', '--unit');
    const escaped = dir.replace('%', '%%');
    expect(setting(stdout, 'ReadOnlyPaths')).toEqual([`"-${escaped}/serve"`]);
    expect(stdout).toContain(`--dir \\\n    "${escaped.replace('$', '$$$$')}" \\\n`);
  });
});

describe('`bootstrap serve`', () => {
  const refused = (...args: readonly string[]) => {
    const { status, stderr } = bootstrap(emptyDir(), 'serve', ...args);
    return `${status} ${stderr}`;
  };

  test('reports if nothing has been published yet', () => {
    expect(refused()).toMatch(/^64 error: .*\/serve: directory not found\n.*`bootstrap apply` creates it/s);
    expect(refused('--from', 'x')).toMatch(/^64 error: .*\/x: directory not found\n.*copy serve\//s);
    expect(refused('--from', '.', '--dir', '.')).toMatch(
      /^64 error: option '--from <dir>' cannot be used with option '-d, --dir <dir>'/,
    );
    expect(refused('--from', '.')).toMatch(
      /^64 error: the port is unknown.*\n {2}set it, for example with --listen 8443/,
    );
  });

  test('rejects invalid addresses', async () => {
    const dir = emptyDir();
    await publishServed(join(dir, 'serve'), wantedFor(['cp1'], tls));
    const from = ['--from', join(dir, 'serve')];
    expect(refused(...from, '--listen', 'here')).toMatch(/^64 error: --listen here: must be host:port or a port/);
    expect(refused(...from, '--listen', '99999')).toMatch(/^64 error: --listen 99999: must be host:port or a port/);
    expect(refused(...from, '--metrics', 'on')).toMatch(/^64 error: --metrics on: must be host:port or a port/);
    expect(refused(...from, '--listen', '192.0.2.1:8443', '--metrics', 'off')).toMatch(
      /^1 .*error: cannot listen on 192\.0\.2\.1:8443: this machine does not have this address/s,
    );
  });
});
