import { mkdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, test } from 'vitest';
import { bootstrap, clusterDir } from '../support/cli.ts';
import { needTool } from '../support/tools.ts';
import { withoutProtections } from '../support/without-protections.ts';
import { run, sharedWorld, TIMEOUT_MS } from '../world/commands.ts';
import type { JsonMap } from '../world/json.ts';

const WARNING = 'flannel does not enforce NetworkPolicies';
const POLICY = {
  apiVersion: 'networking.k8s.io/v1',
  kind: 'NetworkPolicy',
  metadata: { name: 'deny', namespace: 'default' },
  spec: { podSelector: {} },
};
const daemonSet = (name: string, image: string) => ({
  apiVersion: 'apps/v1',
  kind: 'DaemonSet',
  metadata: { name, namespace: 'kube-system' },
  spec: { template: { spec: { containers: [{ name, image }] } } },
});

function writeAddon(dir: string, items: readonly object[]): void {
  mkdirSync(join(dir, 'addons'));
  writeFileSync(join(dir, 'addons/all.json'), JSON.stringify({ apiVersion: 'v1', kind: 'List', items }));
}

test.each([
  ['flannel', 'flannel', [POLICY], true],
  ['flannel from an addon', 'none', [POLICY, daemonSet('kube-flannel-ds', 'flannel:1')], true],
  ['flannel and an enforcer', 'flannel', [POLICY, daemonSet('filter', 'kube-network-policies:1')], false],
  ['an unknown plugin', 'none', [POLICY], false],
  ['no policy', 'flannel', [daemonSet('logs', 'logs:1')], false],
])('`config validate` warns only of policies without effect: %s', (_, plugin, objects, warns) => {
  const spec = {
    nodes: [{ name: 'cp1', addresses: ['192.0.2.11'] }],
    networking: { plugin, podSubnet: '10.244.0.0/16' },
  };
  const dir = clusterDir(JSON.stringify(withoutProtections(spec)));
  writeAddon(dir, objects);
  const { status, stderr } = bootstrap(dir, 'config', 'validate');
  expect([status, stderr.includes(WARNING)], stderr).toEqual([0, warns]);
});

test.each([
  [{ plugin: 'flannel' }, 0, ''],
  [{ plugin: 'none', networkPolicy: false }, 0, ''],
  [{ plugin: 'none' }, 65, 'has no effect without flannel'],
  [{ plugin: 'flannel', podSubnet: '10.244.0.0/16,fd00:244::/56' }, 65, 'has no IPv6 address'],
])('`config validate` checks the setting networkPolicy with %j', (settings, status, error) => {
  const spec = {
    nodes: [{ name: 'cp1', addresses: ['192.0.2.11'] }],
    networking: { networkPolicy: true, ...settings },
  };
  const dir = clusterDir(JSON.stringify(withoutProtections(spec)));
  writeAddon(dir, [POLICY]);
  const result = bootstrap(dir, 'config', 'validate');
  expect(result).toMatchObject({ status, stderr: expect.stringContaining(error) });
  expect(result.stderr).not.toContain(WARNING);
});

describe.runIf(needTool('etcd') && needTool('sshd') && needTool('openssl'))('a cluster with flannel', () => {
  const given = sharedWorld(1);

  test('gets the warning from `audit --live`, `status` and `plan`', {
    tags: ['slow'],
    timeout: TIMEOUT_MS,
  }, async () => {
    const world = given();
    run(world.dir, ['apply', '--yes'], { status: 0 });
    const create = (path: string, body: JsonMap) => world.api().request(path, { method: 'POST', body });
    await create('/apis/apps/v1/namespaces/kube-system/daemonsets', daemonSet('kube-flannel-ds', 'flannel:1'));
    const before = bootstrap(world.dir, 'audit', '--live');
    await create('/apis/networking.k8s.io/v1/namespaces/default/networkpolicies', POLICY);
    expect(before.stderr).not.toContain(WARNING);
    expect(bootstrap(world.dir, 'audit', '--live')).toMatchObject({
      status: before.status,
      stderr: expect.stringMatching(/flannel does not enforce.*default\/deny/s),
    });
    expect(run(world.dir, ['status'], { status: 0 }).stdout).toContain(WARNING);
    writeAddon(world.dir, [POLICY, daemonSet('kube-flannel-ds', 'flannel:1')]);
    expect(bootstrap(world.dir, 'plan').stderr).toContain(WARNING);
  });
});
