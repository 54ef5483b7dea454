import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterEach, describe, expect, test, vi } from 'vitest';
import { endOfLife } from '../../src/kubernetes/versions/end-of-life.ts';
import { KNOWN_MINORS, newestVersion } from '../../src/kubernetes/versions/version.ts';
import { bootstrap, bootstrapHere, clusterDir, snapshot } from '../support/cli.ts';
import { newFile } from '../support/spec.ts';

const clusterOf = (version: string, more = '') =>
  clusterDir(
    newFile(`profiles: [single]\nkubernetesVersion: ${version}\nnodes: [{name: cp1, addresses: [10.0.0.11]}]\n${more}`),
  );

describe('upgrade --to', () => {
  const upgrade = (from: string, to: string) => {
    const dir = clusterOf(from);
    const ran = bootstrap(dir, 'upgrade', '--to', to, '--no-apply');
    const [, version] = /kubernetesVersion: (\S+)/.exec(readFileSync(join(dir, 'cluster.yaml'), 'utf8')) ?? [];
    return { ...ran, version };
  };

  test.each(['1.36', 'v1.36'])('%s keeps a patch that is newer than the known ones', (to) => {
    const stderr = expect.stringContaining('keeping v1.36.99');
    expect(upgrade('v1.36.99', to)).toMatchObject({ status: 0, version: 'v1.36.99', stderr });
  });

  test('raises an older patch, and lowers one only for a full version', () => {
    expect(upgrade('v1.36.0', '1.36').version).toBe(newestVersion(36));
    expect(upgrade('v1.36.99', '1.37').version).toBe(newestVersion(37));
    expect(upgrade('v1.36.99', 'v1.36.98').version).toBe('v1.36.98');
  });

  test('advises updating bootstrap for an unknown newer minor version', () => {
    const stderr = expect.stringContaining('update bootstrap');
    expect(upgrade('v1.36.2', '1.99')).toMatchObject({ status: 64, version: 'v1.36.2', stderr });
  });
});

describe('the end of life', () => {
  afterEach(() => void vi.useRealTimers());
  const END = endOfLife('v1.35.0') ?? '';
  /** Runs a command at noon, some days after the last day of 1.35. */
  const onDay = (days: number, dir: string, ...args: readonly string[]) => {
    vi.useFakeTimers({ toFake: ['Date'], now: Date.parse(END) + (days + 0.5) * 86_400_000 });
    return bootstrapHere(dir, ...args);
  };

  test.each([
    [-91, ''],
    [
      -90,
      `Kubernetes 1.35 reaches its end of life on ${END}, and then gets no more security fixes; use 1.36 or later\n`,
    ],
    [0, expect.stringContaining('reaches its end of life')],
    [1, `Kubernetes 1.35 reached its end of life on ${END}, and gets no more security fixes; use 1.36 or later\n`],
    [KNOWN_MINORS.length * 150, expect.stringMatching(/fixes; update bootstrap to get a newer version\n$/)],
  ])('is noted by upgrade, %i days after it', async (days, stderr) => {
    const ran = await onDay(days, clusterOf('v1.35.3'), 'upgrade', '-o', 'json');
    expect(ran).toMatchObject({ status: 0, stderr });
    expect(JSON.parse(ran.stdout)).toMatchObject({ endOfLife: END });
  });

  test('is noted for the version that an upgrade leads to', async () => {
    const dir = clusterOf('v1.35.3');
    const stderrOf = async (...args: readonly string[]) =>
      (await onDay(1, dir, 'upgrade', '--no-apply', ...args)).stderr;
    expect(await stderrOf('--to', '1.35')).toContain('1.35 reached its end of life');
    expect(await stderrOf('--to', '1.36')).not.toContain('end of life');
    expect(await stderrOf('--undo')).toContain('1.35 reached its end of life');
  });

  test('is noted by init unless it is quiet, and changes no file', async () => {
    const dir = clusterOf('v1.35.3');
    expect(await onDay(-91, dir, 'init')).toMatchObject({ status: 0, stderr: '' });
    const before = snapshot(dir);
    const stderr = expect.stringContaining('1.35 reached its end of life');
    expect(await onDay(1, dir, 'init')).toMatchObject({ status: 0, stderr });
    for (const args of [['init', '--quiet'], ['render']])
      expect(await onDay(1, dir, ...args)).toMatchObject({ status: 0, stderr: '' });
    expect(snapshot(dir)).toEqual(before);
  });
});

test.each([
  ['v1.34.3', ''],
  ['v1.35.0', expect.stringMatching(/^warning: .*"ipvs" is deprecated since Kubernetes 1.35; use nftables\n$/)],
])('the mode ipvs is valid with %s, and gets a warning once it is deprecated', (version, stderr) => {
  const dir = clusterOf(version, 'proxy: {config: {mode: ipvs}}');
  expect(bootstrap(dir, 'config', 'validate')).toMatchObject({ status: 0, stderr });
});
