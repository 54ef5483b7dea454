import { spawnSync } from 'node:child_process';
import { existsSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { describe, expect, onTestFinished, test } from 'vitest';
import { parse } from 'yaml';
import { environmentFilesOf, kubeletFlagsOf, unitCommand } from '../../../src/kubernetes/kubelet/kubelet-unit.ts';
import { render, specOf } from '../../support/render-fixtures.ts';
import { diagnosticsOf, file } from '../../support/spec.ts';
import { needTool, withSbin } from '../../support/tools.ts';
import { SCRIPTS, treeOf } from '../../support/user-data-machine.ts';
import { bootIgnition } from './ignition-machine.ts';
import { poolUserData } from './pool.ts';

function scratch(): string {
  const dir = mkdtempSync(join(tmpdir(), 'bootstrap-node-ip-'));
  onTestFinished(() => rmSync(dir, { recursive: true }));
  return dir;
}

/** Runs the script in a new network namespace with a public interface, a private one, and these commands of `ip`. */
function choose(ranges: string, commands: readonly string[], { previous = '', whileWaiting = '' } = {}) {
  const dir = scratch();
  const result = join(dir, 'node-ip.env');
  if (previous) writeFileSync(result, `NODE_IP=${previous}\n`);
  writeFileSync(join(dir, 'node-ip.sh'), SCRIPTS.nodeIp);
  writeFileSync(join(dir, 'sleep'), `#!/bin/sh\n${whileWaiting}\n`, { mode: 0o755 });

  const setup = [
    'link add public type veth peer name private',
    'link set public up',
    'link set private up',
    'addr add 203.0.113.5/24 dev public',
    ...commands,
  ];
  const script = `set -e; ${setup.map((each) => `ip ${each}`).join('; ')}; PATH=${dir}:$PATH sh node-ip.sh ${result} ${ranges}`;
  const env = { ...withSbin(), BOOTSTRAP_NODE_ROOT: dir, BOOTSTRAP_ADDRESS_SECONDS: '2' };
  const { status, stderr } = spawnSync('unshare', ['-rn', 'sh', '-c', script], { cwd: dir, env, encoding: 'utf8' });
  return { status, stderr, chosen: existsSync(result) ? readFileSync(result, 'utf8').trim() : undefined };
}

describe.runIf(needTool('unshare') && needTool('ip'))('a worker with nodeSubnet', () => {
  const add = (address: string, device = 'private') => `addr add ${address} dev ${device}`;
  const bridge = (name: string) => [`link add ${name} type bridge`, `link set ${name} up`];
  const LEASE = 'valid_lft 900 preferred_lft 900';
  const V4 = '10.0.0.0/16';
  const V6 = 'fd00::/48';

  test.each([
    ['the address in the range', V4, [add('10.0.0.7/24')], '10.0.0.7'],
    ['an address without a network', V4, [add('10.0.0.7/32')], '10.0.0.7'],
    ['no virtual IP', V4, [add('10.0.0.100/32', 'public'), add('10.0.0.7/24'), add('10.0.0.3/24')], '10.0.0.7'],
    ['a leased address before a virtual IP', V4, [add('10.0.0.100/32'), add(`10.0.0.7/32 ${LEASE}`)], '10.0.0.7'],
    ['the address of its own bridge', V4, [...bridge('br0'), add('10.0.0.7/24', 'br0')], '10.0.0.7'],
    ['no address of pods', V4, [...bridge('cni0'), add('10.0.9.1/24', 'cni0'), add('10.0.0.7/32')], '10.0.0.7'],
    ['no deprecated address', V6, [add('fd00::7/64 nodad'), add('fd00::8/64 nodad preferred_lft 0')], 'fd00::7'],
    ['both families, in order', `${V6} ${V4}`, [add('10.0.0.7/24'), add('fd00::7/64 nodad')], 'fd00::7,10.0.0.7'],
  ])('takes %s', (_, ranges, commands, address) => {
    expect(choose(ranges, commands)).toEqual({ status: 0, stderr: '', chosen: `NODE_IP=${address}` });
  });

  test('waits for an interface that gets its address late', () => {
    expect(choose(V4, [], { whileWaiting: `ip ${add('10.0.0.7/32')}` }).chosen).toBe('NODE_IP=10.0.0.7');
  });

  test.each(['fd00::7', 'fd00::8'])('keeps %s after a reboot, unless the machine has lost it', (previous) => {
    const both = [add('fd00::7/64 nodad'), add('fd00::8/64 nodad')];
    expect(choose(V6, both, { previous }).chosen).toBe(`NODE_IP=${previous}`);
    expect(choose(V6, [add('fd00::9/64 nodad')], { previous }).chosen).toBe('NODE_IP=fd00::9');
  });

  test.each([
    ['only a public address', V4, []],
    ['only one family', `${V4} ${V6}`, [add('10.0.0.7/24')]],
    ['an interface that is down', V4, [add('10.0.0.7/24'), 'link set private down']],
    ['a tentative address', V6, ['link set public down', add('fd00::7/64')]],
  ])('does not start its kubelet with %s', (_, ranges, commands) => {
    const { status, stderr, chosen } = choose(ranges, commands);
    expect(stderr).toContain(`the kubelet waits for an address in ${ranges.split(' ').at(-1)}`);
    expect([status, chosen]).toEqual([1, undefined]);
  });
});

const NODES = [{ name: 'cp1', addresses: ['10.0.0.11', 'fd00::11'] }];
const DUAL_STACK = { plugin: 'flannel', serviceSubnet: '10.96.0.0/16,fd00:96::/112', networkPolicy: true };
const specWith = (pool: object, networking = {}) => ({
  ...specOf(1, { networking, nodeGroups: { pool } }),
  nodes: NODES,
});

/** The files that a worker has after its first boot, by path. */
async function filesAfterBoot(spec: ReturnType<typeof specWith>, format: 'cloud-config' | 'ignition') {
  if (format === 'ignition') {
    const root = scratch();
    bootIgnition(await poolUserData(spec, { format }), root);
    return new Map(Object.entries(treeOf(root)).map(([path, text]) => [path, text.replace(/^file \d+ /, '')]));
  }

  const files: { path: string; content: string }[] = parse(
    String(await poolUserData(spec, { layout: 'readable' })),
  ).write_files;
  return new Map(files.map(({ path, content }) => [path.replace(/^\/etc\/bootstrap\/(files|root)/, ''), content]));
}

test.each(['cloud-config', 'ignition'] as const)(
  'with %s, the kubelet of a dual-stack pool with NetworkPolicies gets the chosen addresses',
  async (format) => {
    const files = await filesAfterBoot(specWith({ nodeSubnet: 'fd00::/64, 10.0.0.0/24' }, DUAL_STACK), format);
    const [, script = '', result = '', ranges] =
      /^ExecStartPre=\/bin\/sh (\/\S+) (\S+) (.*)/m.exec([...files.values()].join('\n')) ?? [];
    expect(files.get(script)).toContain('NODE_IP=');
    expect(ranges).toBe('10.0.0.0/24 fd00::/64');
    expect(environmentFilesOf(files)).toContain(result);

    files.set(result, 'NODE_IP=10.0.0.7,fd00::7\n');
    expect(kubeletFlagsOf(unitCommand(files))?.get('node-ip')).toEqual(['10.0.0.7,fd00::7']);
  },
);

test('without nodeSubnet, the kubelet of a pool chooses its address', async () => {
  expect(String(await poolUserData(specWith({}), { layout: 'readable' }))).not.toMatch(/node.ip/i);
});

test('nodeSubnet does not change the files of a listed node', async () => {
  const nodes = [...NODES, { name: 'w1', role: 'worker', group: 'pool', addresses: ['10.0.0.21'] }];
  const filesWith = async (pool: object) => (await render({ ...specWith(pool), nodes })).fileSets;
  expect(await filesWith({ nodeSubnet: '10.0.0.0/24' })).toEqual(await filesWith({}));
});

test.each([
  ['nodeSubnet: 10.0.0.5', '', 'is not an IP network'],
  ['nodeSubnet: 10.0.0.0/8', '', 'overlaps the service subnet'],
  ['nodeSubnet: 10.244.8.0/24', 'podSubnet: 10.244.0.0/16', 'overlaps the pod subnet 10.244.0.0/16'],
  ['nodeSubnet: 169.254.0.0/16', '', 'starts with a link-local address'],
  ['nodeSubnet: "fd00::/64"', '', 'has no IPv4 range, which the first service subnet needs'],
  [
    'nodeSubnet: 10.0.0.0/24',
    JSON.stringify(DUAL_STACK).slice(1, -1),
    'no IPv6 range, which spec.networking.networkPolicy',
  ],
  ['nodeSubnet: 10.0.0.0/24, kubelet: {extraArgs: {node-ip: 0.0.0.0}}', '', "conflicts with the group's nodeSubnet"],
  ['nodeSubnet: 10.0.1.0/24', '', '"10.0.0.11" is outside 10.0.1.0/24'],
])('a group with %s is reported', (group, networking, message) => {
  const spec = `nodes: [{name: cp1, group: pool, addresses: [10.0.0.11, "fd00::11"]}]
networking: {${networking}}
nodeGroups: {pool: {${group}}}`;
  expect(diagnosticsOf(file(spec))).toContainEqual(expect.stringContaining(message));
});
