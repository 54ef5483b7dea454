import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, test } from 'vitest';
import { whyNeeded } from '../../../src/workflows/nodes/reset.ts';
import { bootstrapHere, emptyDir } from '../../support/cli.ts';
import { needTool } from '../../support/tools.ts';

// @module-tag slow: 5 s

const FILE = `# ours
apiVersion: bootstrap/v1alpha1
kind: Cluster
spec:
  profiles: [ha]   # three of them
  controlPlaneEndpoint: api.example.com:6443
  nodes:
    # the first rack
    - {name: cp1, addresses: [10.0.0.11]}
    - {name: cp2, addresses: [10.0.0.12]}
    - name: cp3
      addresses: [10.0.0.13]   # in the cellar
    - name: w1
      role: worker
      addresses: [10.0.0.21]
      ssh: {host: w1.example.com}
  networking: {podSubnet: 10.244.0.0/16}
`;

test('nodes are added, moved and removed in the cluster file, and nothing else in it changes', async () => {
  const dir = emptyDir();
  const file = join(dir, 'cluster.yaml');
  const text = () => readFileSync(file, 'utf8');
  writeFileSync(file, FILE);
  const nodes = (...args: readonly string[]) => bootstrapHere(dir, 'nodes', ...args, '--no-apply');

  const added = await nodes('add', 'w2=10.0.0.22', 'w3=10.0.0.23,fd00::23', '--role', 'worker');
  expect([added.status, added.stdout]).toEqual([
    0,
    'cluster.yaml: w2, w3 are added\nnext: bootstrap apply --node w2 --node w3\n',
  ]);
  const entry = (name: string, addresses: string) =>
    `    - name: ${name}\n      role: worker\n      addresses: [${addresses}]\n`;
  const end = '  networking:';
  expect(text()).toBe(FILE.replace(end, `${entry('w2', '10.0.0.22')}${entry('w3', '10.0.0.23, fd00::23')}${end}`));
  expect((await nodes('add', 'w2=10.0.0.22', '--role', 'worker')).stdout).toMatch(/w2 is there already/);

  expect((await nodes('replace', 'w1', '--address', '10.0.0.31')).stdout).toContain(
    'w1 is at 10.0.0.31; ssh still connects to w1.example.com',
  );
  expect(text()).toContain('addresses: [10.0.0.31]\n      ssh: {host: w1.example.com}');
  expect((await nodes('replace', 'cp2')).stdout).toContain('cp2 is unchanged');

  expect((await nodes('remove', 'w1')).stdout).toBe(
    'cluster.yaml: w1 is removed\nnext: bootstrap nodes remove w1 --address 10.0.0.31\n',
  );
  expect((await nodes('remove', 'w3', 'w2')).stdout).toBe('cluster.yaml: w3, w2 are removed\nnext: bootstrap apply\n');
  expect(text()).toBe(FILE.replace(/ {4}- name: w1\n(?: {6}.*\n)+/, ''));
});

test('an invalid cluster file is not written', async () => {
  const dir = emptyDir();
  const file = join(dir, 'cluster.yaml');
  writeFileSync(file, FILE);
  for (const [args, status, expectedText] of [
    [['remove', 'cp3'], 65, 'nodes'],
    [['remove', 'cp9'], 64, 'node "cp9" does not exist\n  did you mean "cp1"?'],
    [['add', 'cp3=10.0.0.14'], 64, 'cp3 is already in cluster.yaml: a control-plane node at 10.0.0.13'],
    [['add', 'cp4=10.0.0.13', '--role', 'worker'], 65, '10.0.0.13'],
    [['add', 'cp4'], 64, 'cp4: must have the form name=address'],
    [['replace', 'cp2', '--address', '10.0.0.999'], 65, '"10.0.0.999" is not an IP address'],
  ] as const) {
    const ran = await bootstrapHere(dir, 'nodes', ...args, '--no-apply');
    expect([args, ran.status, ran.stderr]).toEqual([args, status, expect.stringContaining(expectedText)]);
  }
  expect(readFileSync(file, 'utf8')).toBe(FILE);
});

test.runIf(needTool('sshd'))(
  'if a machine is unreachable, the cluster file keeps the change, and the output shows how to continue',
  async () => {
    const dir = emptyDir();
    const file = join(dir, 'cluster.yaml');
    writeFileSync(file, FILE.replace('host: w1.example.com', 'host: 127.0.0.1, port: 1'));
    expect((await bootstrapHere(dir, 'config', 'migrate')).status).toBe(0);
    expect((await bootstrapHere(dir, 'init')).status).toBe(0);
    const { status, stderr } = await bootstrapHere(dir, 'nodes', 'replace', 'w1', '--address', '10.0.0.31', '--yes');
    expect([status, stderr]).toEqual([69, expect.stringContaining('\n+      addresses: [10.0.0.31]\n')]);
    expect(stderr).toContain('cluster.yaml was changed: `bootstrap apply` resumes');
    expect(stderr).toContain('`bootstrap nodes replace w1 --address 10.0.0.21` reverts the change');
    expect(readFileSync(file, 'utf8')).toContain('10.0.0.31');
  },
);

test('a reset requires --force only if the cluster needs the machine, or if it has data of an unreachable etcd', () => {
  const member = (name: string) => ({ name, id: name, peerUrls: [`https://${name.replace('cp', '10.0.0.1')}:2380`] });
  const asked = (names: readonly string[], leader: string | undefined, ready: readonly string[], hasData = false) => {
    const name = 'cp2';
    const members = names.map(member) as unknown as Parameters<typeof whyNeeded>[0]['etcd']['members'];
    const addresses = [name.replace('cp', '10.0.0.1')] as const;
    return whyNeeded(
      { etcd: { members, leader }, readyApis: new Set(ready) },
      { name, addresses: [...addresses] },
      hasData,
    );
  };
  expect(asked(['cp1', 'cp2', 'cp3'], 'cp1', ['cp1'])).toEqual([
    'cp2 is an etcd member (cp1, cp2, cp3): it would count as failed',
  ]);
  expect(asked(['cp1', 'cp2'], undefined, [])).toEqual([expect.stringContaining('etcd has no quorum')]);
  expect(asked(['cp2'], 'cp2', ['cp2'])).toEqual([expect.stringContaining('the only etcd member')]);
  // with an external etcd
  expect(asked([], undefined, ['cp2'])).toEqual(['cp2 has the only apiserver that is ready']);
  expect([asked(['cp1', 'cp3'], 'cp1', ['cp1', 'cp2'], true), asked([], undefined, [])]).toEqual([[], []]);
  expect(asked([], undefined, [], true)).toEqual([expect.stringContaining('may be needed for the recovery')]);
});

test('`nodes add` says that new nodes join the control plane, and can put them in a group', async () => {
  const dir = emptyDir();
  writeFileSync(join(dir, 'cluster.yaml'), `${FILE}  nodeGroups: {gpu: {labels: {gpu: 'true'}}}\n`);
  const add = (...args: readonly string[]) => bootstrapHere(dir, 'nodes', 'add', ...args, '--no-apply');
  expect((await add('w2=10.0.0.22', 'w3=10.0.0.23', '--dry-run')).stderr).toContain(
    'w2 and w3 will be control-plane nodes; for workers, use `bootstrap nodes add NAME=ADDRESS --role worker`',
  );
  expect((await add('w2=10.0.0.22', 'w3=10.0.0.23', '--group', 'gpu')).stderr).toContain('need an explicit role');
  expect(await add('w2=10.0.0.22', '--role', 'worker', '--group', 'gpu')).toMatchObject({ status: 0, stderr: '' });
  expect(readFileSync(join(dir, 'cluster.yaml'), 'utf8')).toContain('role: worker\n      group: gpu\n');
  expect((await add('w1=10.0.0.21', '--role', 'worker', '--group', 'gpu')).stderr).toContain('not in the group gpu');
});

test.each([
  ['a profile that needs three nodes', 'profiles: [ha]', 1, 'add cp2=10.0.0.12 cp3=10.0.0.13', 0, 'are added'],
  ['an even number of members', 'profiles: []', 2, 'add cp3=10.0.0.13', 0, 'is added'],
  ['a profile that allows one node', 'profiles: [single]', 3, 'remove cp2 cp3', 0, 'are removed'],
  ['still too few nodes', 'profiles: [ha]', 1, 'add cp2=10.0.0.12', 65, 'has 2 nodes, not at least 3'],
  ['too many nodes', 'profiles: [single]', 1, 'add cp2=10.0.0.12 cp3=10.0.0.13', 65, 'replace "single" with "ha"'],
  ['an unrelated error', 'networking: {vxlanPort: 8473}', 1, 'add w1=10.0.0.21 --role worker', 65, 'cluster.yaml:7:'],
  ['a repeated address', '  - {name: w1, role: worker, addresses: [10.0.0.11]}', 1, 'remove w1', 65, 'is already the'],
])('the file is validated as it will be: %s', async (_, lastLine, size, command, status, output) => {
  const dir = emptyDir();
  const file = join(dir, 'cluster.yaml');
  const nodes = [1, 2, 3].slice(0, size).map((n) => `    - {name: cp${n}, addresses: [10.0.0.1${n}]}\n`);
  const head = 'apiVersion: bootstrap/v1alpha1\nkind: Cluster\nspec:\n  controlPlaneEndpoint: api.example.com\n';
  const before = `${head}  nodes:\n${nodes.join('')}  ${lastLine}\n`;
  writeFileSync(file, before);

  const ran = await bootstrapHere(dir, 'nodes', ...command.split(' '), '--no-apply');

  expect(ran.stdout + ran.stderr).toContain(output);
  expect(ran.status).toBe(status);
  expect(readFileSync(file, 'utf8') !== before).toBe(status === 0);
});
