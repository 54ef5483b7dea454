import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, test } from 'vitest';
import { parse } from 'yaml';
import { recorded } from '../recorded/recorded.ts';
import { bootstrap, emptyDir, snapshot } from '../support/cli.ts';

/** The spec of the new cluster file. */
function specFrom(input: unknown, ...options: readonly string[]) {
  const dir = emptyDir();
  writeFileSync(join(dir, 'in'), typeof input === 'string' ? input : JSON.stringify(input));
  const ran = bootstrap(dir, 'init', '--nodes', 'in', ...options);
  expect(ran).toMatchObject({ status: 0, stderr: '' });
  const before = snapshot(dir);
  expect(bootstrap(dir, 'init', '--nodes', 'in', ...options).stdout).toContain('is complete and up to date');
  expect(snapshot(dir)).toEqual(before);
  return parse(readFileSync(join(dir, 'cluster.yaml'), 'utf8')).spec;
}

const output = (value: unknown) => ({ sensitive: false, type: 'dynamic', value });
const ENDPOINT = ['--endpoint', 'api.example.com'];

describe('init --nodes', () => {
  test('reads the outputs of Terraform', () => {
    const spec = specFrom({
      control_plane: output({ a: '10.0.0.11', b: '10.0.0.12', c: ['10.0.0.13'] }),
      workers: output(['10.0.0.21', '10.0.0.22']),
      endpoint: output('api.example.com'),
      db_password: { ...output('hush'), sensitive: true },
    });
    expect(spec).toMatchObject({ profiles: ['ha'], controlPlaneEndpoint: 'api.example.com' });
    expect(spec.nodes).toEqual([
      { name: 'a', addresses: ['10.0.0.11'] },
      { name: 'b', addresses: ['10.0.0.12'] },
      { name: 'c', addresses: ['10.0.0.13'] },
      { name: 'worker1', role: 'worker', addresses: ['10.0.0.21'] },
      { name: 'worker2', role: 'worker', addresses: ['10.0.0.22'] },
    ]);
  });

  test('reads the outputs for KubeOne', () => {
    const ssh = { ssh_user: 'ubuntu', ssh_port: '22', ssh_private_key_file: '' };
    const spec = specFrom({
      kubeone_api: output({ endpoint: 'lb.example.com' }),
      kubeone_hosts: output({
        control_plane: {
          ...ssh,
          hostnames: ['one', 'two', 'three'],
          private_address: ['10.0.0.11', '10.0.0.12', '10.0.0.13'],
          public_address: ['203.0.113.1', '203.0.113.2', '203.0.113.3'],
        },
      }),
      kubeone_static_workers: output({ pool: { ...ssh, private_address: ['10.0.0.21'] } }),
    });
    expect(spec).toMatchObject({ controlPlaneEndpoint: 'lb.example.com', ssh: { user: 'ubuntu', port: 22 } });
    expect(spec.nodes[0]).toEqual({ name: 'one', addresses: ['10.0.0.11'], ssh: { host: '203.0.113.1' } });
    expect(spec.nodes[3]).toEqual({ name: 'pool-1', role: 'worker', addresses: ['10.0.0.21'] });
  });

  test("reads an Ansible inventory with Kubespray's groups", () => {
    const spec = specFrom(recorded('ansible-inventory-2.14.18', "Kubespray's groups").stdout, ...ENDPOINT);
    expect(spec.ssh).toEqual({ user: 'core' });
    expect(spec.nodes).toEqual([
      { name: 'm1', addresses: ['10.0.0.11'], ssh: { host: '203.0.113.1' } },
      { name: 'm2', addresses: ['10.0.0.12'], ssh: { port: 2222 } },
      { name: 'm3', addresses: ['10.0.0.13'], taints: [] },
      { name: 'w1', role: 'worker', addresses: ['10.0.0.21'] },
    ]);
  });

  test('reads a list, and accepts other options too', () => {
    const spec = specFrom('# ours\ncp1=10.0.0.11\n\nw1 10.0.0.21 worker # new\n', '--set', 'spec.ssh.user=ann');
    expect(spec).toMatchObject({ profiles: ['single'], ssh: { user: 'ann' } });
    expect(spec.nodes.map(({ name, role }: { name: string; role?: string }) => [name, role])).toEqual([
      ['cp1', undefined],
      ['w1', 'worker'],
    ]);
  });

  test.each([
    ['{"other": {"value": "hush"}}', '--nodes in: contains no machines'],
    ['', '--nodes in: contains no machines'],
    ['cp1 10.0.0.11 etcd\n', '"cp1 10.0.0.11 etcd" is not a machine'],
    ['{"control_plane": {"value": {"cp1": "web.example.com"}}}', '"web.example.com" is not an IP address'],
    ['{"password": "hush"', '--nodes in: is not valid JSON'],
  ])('rejects %s', (text, message) => {
    const dir = emptyDir();
    writeFileSync(join(dir, 'in'), text);
    const ran = bootstrap(dir, 'init', '--nodes', 'in');
    expect([ran.status, ran.stdout]).toEqual([64, '']);
    expect(ran.stderr).toContain(message);
    expect(ran.stderr).not.toContain('hush');
    expect(Object.keys(snapshot(dir))).toEqual(['in']);
  });
});
