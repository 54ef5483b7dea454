import { existsSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, test } from 'vitest';
import { bootstrapHere, emptyDir, HA_OPTIONS } from '../support/cli.ts';

const FIELD = 'spec.networking.firewallSources';

async function newCluster(sources?: string, ...options: readonly string[]) {
  const dir = emptyDir();
  const set = sources === undefined ? [] : ['--set', `${FIELD}=${sources}`];
  const { status, stderr } = await bootstrapHere(dir, 'init', ...HA_OPTIONS, ...set, ...options);
  expect(status, stderr).toBe(0);

  const run = async (...args: readonly string[]) => {
    const ran = await bootstrapHere(dir, ...args);
    return { ...ran, stderr: ran.stderr.replaceAll(/\s+/g, ' ') };
  };
  const merging = (own: string) => {
    writeFileSync(join(dir, 'own.yaml'), `#cloud-config\n${own}\n`);
    return run('user-data', '--node', 'cp1', '--readable', '--merge', 'own.yaml');
  };
  return { dir, run, merging, read: (path: string) => readFileSync(join(dir, path), 'utf8') };
}

test.each(['runcmd: [ufw enable]', 'packages: [firewalld]'])(
  'a new cluster is asked for its networks if a merged file has `%s`, and the suggested list works',
  async (own) => {
    const { dir, merging, read } = await newCluster(undefined, '--install-packages');
    const { status, stderr } = await merging(own);
    expect([status, existsSync(join(dir, 'user-data'))]).toEqual([65, false]);

    const [, list = ''] = /such as (\[.*?\])/.exec(stderr) ?? [];
    writeFileSync(
      join(dir, 'cluster.yaml'),
      read('cluster.yaml').replace('  networking:\n', `$&    firewallSources: ${list}\n`),
    );
    expect(await merging(own)).toMatchObject({ status: 0, stderr: expect.not.stringContaining('all sources') });
    expect(read('user-data/cp1.mime')).toMatch(/from[ =]10\.0\.0\.0\/24/);
  },
);

test.each(['runcmd: [date]', 'runcmd: [ufw allow from 10.0.0.0/16, ufw enable]'])(
  'nothing is asked for `%s`, which leaves no firewall to us',
  async (own) => {
    const { merging } = await newCluster(undefined, '--install-packages');
    expect(await merging(own)).toMatchObject({ status: 0 });
  },
);

test('ufw opens only the API to all sources, and a rule of the user that opens more is reported', async () => {
  const { merging, read } = await newCluster(
    '[10.0.0.0/24, 10.0.7.0/24]',
    '--set',
    'spec.monitoring.serviceAccounts=[monitoring/prometheus]',
  );
  const { stderr } = await merging('runcmd: [ufw allow 10257/tcp, ufw enable]');
  expect(stderr).toContain('this rule opens 10257/tcp to all sources');

  const text = read('user-data/cp1.mime');
  expect(text.match(/(?<=ufw allow to \S+ port )\d+/g)).toEqual(['6443']);
  const restricted = ['2379', '2380', '10250', '10349', '10259', '2382', '8472'];
  expect(text.match(/(?<=ufw allow from 10\.0\.7\.0\/24 to \S+ port )\d+/g)).toEqual(restricted);
});

test.each([
  [['nodes', 'add', 'w1=10.0.1.5', '--role', 'worker', '--no-apply'], '10.0.1.5 (w1)'],
  [['nodes', 'add', 'w1=10.0.0.5,fd00::5', '--role', 'worker', '--no-apply'], 'fd00::5 (w1)'],
  [['nodes', 'replace', 'cp2', '--address', '10.0.1.12', '--user-data', '--yes'], '10.0.1.12 (cp2)'],
  [['render', '--set', 'spec.nodeGroups.pool.nodeSubnet=10.0.0.0/16'], '10.0.0.0/16 (the pool pool)'],
])('%j is rejected outside the list, and changes nothing', async (args, address) => {
  const { run, read } = await newCluster('[10.0.0.0/24]');
  const before = read('cluster.yaml');
  expect(await run(...args)).toMatchObject({
    status: 65,
    stderr: expect.stringContaining(`does not contain ${address}`),
  });
  expect(read('cluster.yaml')).toBe(before);
});

test.each([
  ['10.0.0.0/24', 'a list such as'],
  ['[interface]', 'is not an IP network'],
  ['[0.0.0.0/0]', 'remove the field'],
  ['[]', 'empty'],
])('the value %s is rejected', async (value, message) => {
  const { status, stderr } = await bootstrapHere(emptyDir(), 'init', ...HA_OPTIONS, '--set', `${FIELD}=${value}`);
  expect([status, stderr.replaceAll(/\s+/g, ' ')]).toEqual([65, expect.stringContaining(message)]);
});

test("a list without a family of the pods is rejected, because it would block flannel's tunnel", async () => {
  const { run } = await newCluster('[10.0.0.0/24]');
  const subnets = ['podSubnet=10.244.0.0/16,fd10::/56', 'serviceSubnet=10.96.0.0/12,fd20::/112'];
  const ran = await run('config', 'validate', ...subnets.flatMap((each) => ['--set', `spec.networking.${each}`]));
  expect(ran).toMatchObject({ status: 65, stderr: expect.stringContaining('has no IPv6 network') });
});
