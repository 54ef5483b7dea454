import { execFileSync } from 'node:child_process';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, test } from 'vitest';
import { parse } from 'yaml';
import { recorded } from '../recorded/recorded.ts';
import { bootstrap, emptyDir, snapshot } from '../support/cli.ts';
import { needTool } from '../support/tools.ts';

// @module-tag slow: 5 s

/** The spec of the new cluster file, and the lines about what it does not contain. */
function read(input: unknown, ...options: readonly string[]) {
  const dir = emptyDir();
  writeFileSync(join(dir, 'in'), typeof input === 'string' || Buffer.isBuffer(input) ? input : JSON.stringify(input));
  const ran = bootstrap(dir, 'init', '--nodes', 'in', ...options);
  expect(ran.status, ran.stderr).toBe(0);
  expect(ran.stderr).not.toContain('hush');
  const before = snapshot(dir);
  const again = bootstrap(dir, 'init', '--nodes', 'in', ...options);
  expect([again.stdout, again.stderr]).toEqual([expect.stringContaining('is complete and up to date'), ran.stderr]);
  expect(snapshot(dir)).toEqual(before);
  const left = ran.stderr.split('\n').filter(Boolean);
  const { spec } = parse(readFileSync(join(dir, 'cluster.yaml'), 'utf8'));
  return { spec, left: left.map((line) => line.replace('not converted: --nodes in: ', '')) };
}

function specFrom(input: unknown, ...options: readonly string[]) {
  const { spec, left } = read(input, ...options);
  expect(left).toEqual([]);
  return spec;
}

/** Runs a program in a directory with these files. */
function printed(files: Readonly<Record<string, string>>, command: string): string {
  const dir = emptyDir();
  for (const [name, text] of Object.entries(files)) writeFileSync(join(dir, name), text, { mode: 0o755 });
  const env = { ...process.env, LC_ALL: 'C.UTF-8', HOME: dir };
  return execFileSync('sh', ['-c', `{ ${command}; } </dev/null 2>log`], { cwd: dir, env, encoding: 'utf8' });
}

const inventory = (hostvars: Readonly<Record<string, object>>) => ({
  _meta: { hostvars },
  kube_control_plane: { hosts: Object.keys(hostvars) },
});
const output = (value: unknown) => ({ sensitive: false, type: 'dynamic', value });
const ENDPOINT = ['--endpoint', 'api.example.com'];

describe('init --nodes', () => {
  test('reads the outputs of Terraform', () => {
    const { spec, left } = read({
      control_plane: output({ a: '10.0.0.11', b: '10.0.0.12', c: ['10.0.0.13'] }),
      workers: output(['10.0.0.21', '10.0.0.22']),
      endpoint: output('api.example.com'),
      db_password: { ...output('hush'), sensitive: true },
    });
    expect(left).toEqual(['db_password: outputs other than control_plane, workers and endpoint']);
    expect(spec).toMatchObject({ profiles: ['ha'], controlPlaneEndpoint: 'api.example.com' });
    expect(spec.nodes).toEqual([
      { name: 'a', addresses: ['10.0.0.11'] },
      { name: 'b', addresses: ['10.0.0.12'] },
      { name: 'c', addresses: ['10.0.0.13'] },
      { name: 'worker1', role: 'worker', addresses: ['10.0.0.21'] },
      { name: 'worker2', role: 'worker', addresses: ['10.0.0.22'] },
    ]);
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

  test.runIf(needTool('tofu'))("reads OpenTofu's outputs master_ips and worker_ips", () => {
    const text = `output "master_ips" { value = ["10.0.0.11"] }
      output "worker_ips" { value = join(",", ["10.0.0.21", "10.0.0.22"]) }`;
    expect(specFrom(printed({ 'main.tf': text }, 'tofu apply -auto-approve >&2 && tofu output -json')).nodes).toEqual([
      { name: 'cp1', addresses: ['10.0.0.11'], taints: [] },
      { name: 'worker1', role: 'worker', addresses: ['10.0.0.21'] },
      { name: 'worker2', role: 'worker', addresses: ['10.0.0.22'] },
    ]);
  });

  test.runIf(needTool('ansible-inventory'))(
    'reads the output of ansible-inventory, and lists what it does not use',
    () => {
      const hosts = `all:
  vars:
    ansible_ssh_user: admin
    ansible_port: "2222"
    ansible_ssh_private_key_file: "{{ inventory_dir }}/id"
    ansible_ssh_common_args: -o ProxyJump=ann@203.0.113.9 -o StrictHostKeyChecking=no
    ansible_become_password: hush
  children:
    masters: {hosts: {m1: {ansible_host: !unsafe 10.0.0.11, ip: "{{ ansible_host }}", access_ip: 203.0.113.1}}}
    nodes:
      hosts:
        w1: {ansible_ssh_host: 203.0.113.2, ip: 10.0.0.21, node_labels: {gpu: true}, node_taints: ["gpu=a100:NoSchedule"]}
    databases: {hosts: {db1: }}
`;
      const { spec, left } = read(printed({ 'hosts.yaml': hosts }, 'ansible-inventory -i hosts.yaml --list'));
      expect(spec.ssh).toEqual({ user: 'admin', port: 2222, jumpHost: 'ann@203.0.113.9' });
      expect(spec.nodes).toEqual([
        { name: 'm1', addresses: ['10.0.0.11'], taints: [] },
        {
          ...{ name: 'w1', role: 'worker', addresses: ['10.0.0.21'], ssh: { host: '203.0.113.2' } },
          ...{ labels: { gpu: 'true' }, taints: [{ key: 'gpu', value: 'a100', effect: 'NoSchedule' }] },
        },
      ]);
      expect(left.map((line) => line.split(':')[0]).sort()).toEqual([
        'access_ip, ansible_become_password',
        'ansible_ssh_common_args',
        'ansible_ssh_private_key_file',
        'db1',
      ]);
    },
  );

  test.each([
    ['-J jump.example.com', 'jump.example.com'],
    [`-o ProxyCommand="ssh -W %h:%p -q ann@203.0.113.9"`, 'ann@203.0.113.9'],
    [`-o 'ProxyJump ann@[fd00::9]:2222'`, 'ann@[fd00::9]:2222'],
  ])('takes the jump host from %s', (ansible_ssh_common_args, jumpHost) => {
    expect(
      specFrom(inventory({ cp1: { ip: '10.0.0.11', ansible_host: '10.0.0.11', ansible_ssh_common_args } })).ssh,
    ).toEqual({ jumpHost });
  });

  test("connects through Kubespray's bastion", () => {
    const hostvars = {
      cp1: { ansible_host: '10.0.0.11' },
      bastion: { ansible_host: '203.0.113.9', ansible_user: 'ann' },
    };
    const spec = specFrom({ _meta: { hostvars }, masters: { hosts: ['cp1'] }, bastion: { hosts: ['bastion'] } });
    expect(spec.ssh).toEqual({ jumpHost: 'ann@203.0.113.9' });
  });

  test('reads an inventory that is larger than a cluster file can be', () => {
    const { left } = read(inventory({ cp1: { ansible_host: '10.0.0.11', facts: 'x'.repeat(2 ** 21) } }));
    expect(left).toEqual(['facts: variables without a field in the cluster file']);
  });

  test.each([
    ['commas', 'name,address,role\ncp1,10.0.0.11,control-plane\nw1,10.0.0.21,worker\n', []],
    ['the column K8s Role', 'name,ip,Type,K8s Role\ncp1,10.0.0.11,vm,master\nw1,10.0.0.21,vm,agent\n', ['Type']],
    ['no titles', 'cp1,10.0.0.11,control-plane\r\nw1,10.0.0.21,worker', []],
    [
      'a separator line',
      '\ufeffsep=;\r\nHost Name;IP Address;Role\r\ncp1;10.0.0.11;Master\r\nw1;10.0.0.21;Worker\r\n;;\r\n',
      [],
    ],
    [
      'tabs in UTF-16',
      Buffer.from('\ufeffRole\tIP\tNode\r\nmaster\t10.0.0.11\tcp1\r\nworker\t10.0.0.21\tw1\r\n', 'utf16le'),
      [],
    ],
    [
      'Windows-1252',
      Buffer.from('"Name";"IP";"Role";"Ort"\ncp1;10.0.0.11;cp;"K\xf6ln;\nhush"\nw1;10.0.0.21;worker;', 'latin1'),
      ['Ort'],
    ],
  ])('reads CSV with %s', (_, text, columns) => {
    const { spec, left } = read(text);
    expect(spec.nodes).toEqual([
      { name: 'cp1', addresses: ['10.0.0.11'], taints: [] },
      { name: 'w1', role: 'worker', addresses: ['10.0.0.21'] },
    ]);
    expect(left.map((line) => line.split(':')[0])).toEqual(columns);
  });

  test.each([
    [
      '[kube_control_plane]\ncp1 ansible_host=10.0.0.11\n',
      '`ansible-inventory -i in --list | bootstrap init --nodes -`',
    ],
    ['all:\n  hosts:\n    cp1:\n', 'is an Ansible inventory in YAML'],
    ['control_plane = [\n  "10.0.0.11",\n]\n', 'use `terraform output -json`'],
    ['PK\x03\x04', 'save it as CSV'],
    ['name,rack\ncp1,a\n', 'has no column "address"'],
    ['name,ip,role\ncp1,10.0.0.11,master\nw1,10.0.0.21,\n', 'w1: the role "" is not known'],
    ['name,ip\n"hush,10.0.0.11\n', 'is not valid CSV'],
    ['{"control_plane": {"value": [{"ip": "10.0.0.11"}]}}', 'control_plane contains other values than addresses'],
    [
      JSON.stringify(inventory({ cp1: { ansible_host: '10.0.0.11', ip: '{{ ansible_eth1.ipv4.address }}' } })),
      'cp1: only Ansible can evaluate its ip',
    ],
    [JSON.stringify(inventory({ cp1: { ansible_host: 'cp1.example.com' } })), 'set ip of this host'],
    ['{"other": {"value": "hush"}}', '--nodes in: contains no machines'],
    ['', '--nodes in: contains no machines'],
    ['cp1 10.0.0.11 etcd\n', 'line 1 is not a machine'],
    ['# mine\nPASSWORD=hush\n', 'line 2 is not a machine'],
    ['cp1 10.0.0.11\nworker-1 10.0.0.21\n', 'line 2: worker-1 looks like a worker'],
    ['a 10.0.0.11\nb 10.0.0.21 # worker\n', 'line 2: b looks like a worker'],
    ['a 10.0.0.11\n\n# Workers:\nb 10.0.0.21\n', 'line 4: b looks like a worker'],
    ['name,ip,Purpose\na,10.0.0.11,master\nb,10.0.0.21,compute\n', 'in another column (Purpose), rename it'],
    ['name,ip,role\ncp1,10.0.0.11,\nw1,10.0.0.21,\n', 'cp1: the role "" is not known'],
    ['Hostname,IP Address,Type\ncp1,10.0.0.11,master\nw1,10.0.0.21,worker\n', 'in another column (Type), rename it'],
    ['name,ip,Role,K8s Role\na,10.0.0.11,server,master\nb,10.0.0.21,server,worker\n', 'columns Role and K8s Role'],
    ['name,ip,role\na,10.0.0.11,Server\nb,10.0.0.21,Server\n', 'the role "Server" is not known'],
    [
      JSON.stringify({ server_ips: output(['10.0.0.11', '10.0.0.21']), worker_ips: output(['10.0.0.21']) }),
      'contains no control-plane nodes',
    ],
    [
      JSON.stringify({ _meta: {}, servers: { hosts: ['10.0.0.11'] }, workers: { hosts: ['10.0.0.21'] } }),
      'contains no control-plane nodes',
    ],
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

test('an empty output `workers` does not hide `worker_ips`', () => {
  const outputs = { control_plane: output(['10.0.0.11']), workers: output([]), worker_ips: output(['10.0.0.21']) };
  expect(read(outputs).spec.nodes).toContainEqual({ name: 'worker1', role: 'worker', addresses: ['10.0.0.21'] });
});

test('machines that another column calls nodes do not become the control plane', () => {
  const dir = emptyDir();
  writeFileSync(join(dir, 'in'), `name,address,Type\n${[1, 2, 3].map((i) => `m${i},10.0.0.${i},k8s-node\n`).join('')}`);
  const { status, stderr } = bootstrap(dir, 'init', '--nodes', 'in', ...ENDPOINT);
  expect({ status, stderr }).toEqual({ status: 64, stderr: expect.stringContaining('role') });
});
