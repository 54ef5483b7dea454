import { existsSync, readdirSync, readFileSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, onTestFinished, test } from 'vitest';
import { hasBucketTools, sharedBucket } from '../../support/bucket.ts';
import { canMount, mountDisk } from '../../support/small-disk.ts';
import { needTool } from '../../support/tools.ts';
import { alive, run, sharedWorld, TIMEOUT_MS } from '../../world/commands.ts';
import { damage, mark, marksOn, reinstall, takeScheduledSnapshot } from '../../world/damage.ts';
import type { JsonMap } from '../../world/json.ts';
import { eventually, type World } from '../../world/world.ts';

// @module-tag slow: 150 s

const hasTools = needTool('etcd') && needTool('sshd') && needTool('openssl');
const NEXT = 'v1.37.4';
const SINGLE = { profiles: [], nodes: { cp2: null, cp3: null } };

const outputOf = (world: World, command: string, status: number, env = {}) => {
  const { stdout, stderr } = run(world.dir, command.split(' '), { status, env });
  return `${stderr}${stdout}`.replace(/\s+/g, ' ');
};

/** The cluster file, and the revisions, records, processes and etcd data of all machines. */
const stateOf = (world: World, names = world.names) => ({
  file: readFileSync(join(world.dir, 'cluster.yaml'), 'utf8'),
  nodes: names.map((name) => ({
    records: ['current', 'generations', 'instance'].map((file) => world.node(name).read(`/var/lib/bootstrap/${file}`)),
    hasData: existsSync(join(world.node(name).root, 'var/lib/etcd/member')),
    pods: alive(world, name).pods,
  })),
});

/** Runs a command that must stop before its first change. @returns its output */
function refused(world: World, command: string, names = world.names) {
  const before = stateOf(world, names);
  const output = outputOf(world, command, 76);
  expect(output).toContain('--accept-losses');
  expect(stateOf(world, names)).toEqual(before);
  return output;
}

/** Until the end of the test, no snapshot fits into the cluster directory. */
const fillDisk = ({ dir }: World) => onTestFinished(mountDisk(join(dir, 'snapshots'), '8k'));

async function addLocalVolume(world: World, node: string) {
  const matchExpressions = [{ key: 'kubernetes.io/hostname', operator: 'In', values: [node] }];
  const spec = {
    local: { path: '/mnt/ssd' },
    persistentVolumeReclaimPolicy: 'Retain',
    claimRef: { namespace: 'shop', name: `db-${node}` },
    nodeAffinity: { required: { nodeSelectorTerms: [{ matchExpressions }] } },
  };
  const body = { apiVersion: 'v1', kind: 'PersistentVolume', metadata: { name: node }, spec };
  expect((await world.api().request('/api/v1/persistentvolumes', { method: 'POST', body })).status).toBe(201);
  const label = { metadata: { labels: { 'kubernetes.io/hostname': node } } };
  await world
    .api()
    .request(`/api/v1/nodes/${node}`, { method: 'PATCH', body: label, type: 'application/merge-patch+json' });
}

const hasNode = async (world: World, name: string) =>
  (await world.api().request(`/api/v1/nodes/${name}`)).status === 200;

describe.runIf(hasTools && canMount())('a cluster of three nodes and a worker', { timeout: TIMEOUT_MS * 2 }, () => {
  const given = sharedWorld(3);
  const ALL = ['cp1', 'cp2', 'cp3', 'w1'];

  test('starts', async () => {
    const world = given();
    await world.host('w1');
    world.clusterFile();
    outputOf(world, 'apply --yes', 0);
    await mark(world, 'a');
  });

  test.for<[string, JsonMap?]>([
    [`upgrade --to ${NEXT} --yes`],
    ['apply --yes', SINGLE],
    ['nodes replace cp2 --user-data --yes'],
    ['reset --all --confirm kubernetes'],
    ['reset --node cp1,cp2,cp3 --force --yes'],
  ])('with a full disk, refuses `%s`', ([command, spec]) => {
    const world = given();
    fillDisk(world);
    world.clusterFile(spec);
    onTestFinished(() => void world.clusterFile());
    expect(refused(world, command, ALL)).toMatch(/no snapshot of the etcd data could be taken: .*no space left/i);
  });

  test('with a full disk, refuses to start a rotation, but renews the certificates', () => {
    const world = given();
    fillDisk(world);
    outputOf(world, 'apply --yes', 0);
    expect(refused(world, 'certs rotate-ca etcd --apply --yes', ALL)).toContain('no snapshot');
    outputOf(world, 'certs rotate-ca etcd --apply --rollback --yes', 0);
    outputOf(world, 'certs renew --apply --yes', 0);
  });

  test.for([
    ['nodes remove w1 --yes', 'w1'],
    ['nodes remove w1 --yes --reset --force', 'w1'],
    ['apply --yes', 'w1'],
    ['apply --yes --frozen', 'w1'],
    ['nodes replace cp2 --user-data --yes', 'cp2'],
  ])('with a local volume, refuses `%s`', async ([command = '', node = '']) => {
    const world = given();
    await addLocalVolume(world, node);
    onTestFinished(
      async () => void (await world.api().request(`/api/v1/persistentvolumes/${node}`, { method: 'DELETE' })),
    );
    const isEdited = command.startsWith('apply');
    if (isEdited) outputOf(world, 'nodes remove w1 --no-apply', 0);
    onTestFinished(() => void world.clusterFile());

    expect(refused(world, command, ALL)).toContain(`${node} has the only copy of the claim shop/db-${node}`);
    expect(await hasNode(world, node)).toBe(true);
    if (isEdited) expect(outputOf(world, 'plan', 2)).toContain('this change needs --accept-losses');
  });

  test('removes the worker with its volume once the loss is accepted', async () => {
    const world = given();
    await addLocalVolume(world, 'w1');
    outputOf(world, 'nodes remove w1 --yes --accept-losses', 0);
    expect(await hasNode(world, 'w1')).toBe(false);
  });

  test('keeps the snapshot of a pipeline on a node', async () => {
    const world = given();
    fillDisk(world);
    world.clusterFile(SINGLE);
    outputOf(world, 'nodes remove w1 --no-apply', 0);
    outputOf(world, 'render', 0);
    const output = outputOf(world, 'apply --yes --frozen', 0);
    const [source = ''] = /cp1:\/var\/lib\/bootstrap-snapshots\/\S+/.exec(output) ?? [];
    expect(outputOf(world, 'etcd snapshots', 0)).toContain(source);
    expect(world.node('cp1').read(source.slice(4))).toContain('mark-a');

    // without their entries, the old machines are looked for with the SSH settings of cp1, which must keep running
    expect(output).toContain('the old machine of cp2 was not found');
    await mark(world, 'b');

    outputOf(world, 'reset --all --confirm kubernetes --accept-losses', 0);
    expect(outputOf(world, 'etcd snapshots', 0)).toContain(source);
  });
});

describe.runIf(hasTools)('a control-plane machine that is removed', { timeout: TIMEOUT_MS * 2 }, () => {
  const given = sharedWorld(3);

  test('starts its kubelet at boot again if a recovery takes it back', async () => {
    const world = given();
    world.clusterFile({ profiles: [] });
    outputOf(world, 'apply --yes', 0);
    outputOf(world, 'nodes remove cp2 cp3 --yes', 0);
    world.clusterFile({ profiles: [] });
    outputOf(world, 'recover --yes', 0);
    for (const name of world.names)
      expect(await world.node(name).ssh('systemctl is-enabled kubelet || :')).toBe('enabled\n');
  });

  test('runs no pods and no kubelet, also after a reboot, and can be reset', async () => {
    const world = given();
    outputOf(world, 'nodes remove cp2 cp3 --yes', 0);
    const running = () => Object.values(alive(world, 'cp3').pods).filter(Boolean);
    expect(running()).toEqual([]);

    await world.node('cp3').kill();
    await world.node('cp3').start();
    expect(await world.node('cp3').ssh('systemctl is-active kubelet || :')).toContain('inactive');
    expect([running(), await hasNode(world, 'cp3')]).toEqual([[], false]);

    const { host, port, user, identityFile } = world.node('cp3').sshd;
    const ssh = Object.entries({ host, port, user, identityFile, configFile: `ssh_config-${port}` });
    const options = ssh.map(([field, value]) => `--set spec.ssh.${field}=${value}`).join(' ');
    outputOf(world, `reset --node cp3 --address 10.250.0.13 --yes ${options}`, 0);
    expect(existsSync(join(world.node('cp3').root, 'var/lib/etcd/member'))).toBe(false);
  });
});

describe.runIf(hasTools && hasBucketTools() && canMount())('a node with a bucket', { timeout: TIMEOUT_MS * 2 }, () => {
  const bucket = sharedBucket();
  const given = sharedWorld(1);
  const loseMachine = (world: World) => reinstall(world.node('cp1'), 'var/backups');
  const uploads = () => bucket.list('losses/snapshots/').length;
  let etcd: JsonMap = {};

  async function backUp(world: World, name: string) {
    const before = uploads();
    await mark(world, name);
    takeScheduledSnapshot(world.node('cp1'));
    await eventually('the snapshot is uploaded', () => uploads() > before);
  }

  test('is created by a pipeline whose key cannot read the bucket', async () => {
    const world = given();
    etcd = bucket.connect(world, 'losses', { isCreateOnly: false });
    world.clusterFile({ etcd });
    outputOf(world, 'render', 0);
    outputOf(world, 'apply --yes --frozen', 0);
    await backUp(world, 'a');
  });

  test('tells a machine from user-data under which name to upload', async () => {
    const world = given();
    const record = await world.api().request('/api/v1/namespaces/kube-system/configmaps/bootstrap');
    const annotations = { 'bootstrap/instance': world.node('cp1').read('/var/lib/bootstrap/instance')?.trim() };
    expect(record.body).toMatchObject({ metadata: { annotations } });
  });

  test('finishes an upgrade only with a snapshot', async () => {
    const world = given();
    outputOf(world, `upgrade --to ${NEXT} --yes`, 0);
    fillDisk(world);
    expect(refused(world, 'upgrade --finish --yes')).toContain('no snapshot');
    expect(outputOf(world, 'upgrade --finish --yes --accept-losses', 0)).toContain('warning: no snapshot');
  });

  test('does not restore older data because the bucket cannot be read', async () => {
    const world = given();
    await backUp(world, 'b');
    // the snapshot from before the upgrade is the only other copy
    rmSync(join(world.node('cp1').root, 'var/backups'), { recursive: true });
    await damage([world.node('cp1')]);

    const [, advice = ''] = /`bootstrap (recover --from \S+)`/.exec(outputOf(world, 'recover --yes', 76)) ?? [];
    expect(advice).toContain('snapshots/automatic/');
    outputOf(world, 'recover --yes', 0, bucket.env());
    expect(await marksOn(world)).toEqual(['a', 'b']);
  });

  test('gets no empty cluster on a new machine, whether or not the bucket can be read', async () => {
    const world = given();
    await loseMachine(world);
    rmSync(join(world.dir, 'snapshots'), { recursive: true });

    expect(outputOf(world, 'apply --yes', 76, bucket.env())).toMatch(/such as s3:.*run `bootstrap recover`/);
    for (const command of ['apply --yes', 'apply --yes --frozen'])
      expect(refused(world, command)).toMatch(/has changed an earlier one.*run `bootstrap recover`/);

    // a reset that reaches no machine gives nothing up
    await world.node('cp1').kill();
    outputOf(world, 'reset --all --skip-unreachable --confirm kubernetes', 69);
    await world.node('cp1').start();
    // a pipeline has only the mark in the bucket, and a cluster of an earlier release only this file
    rmSync(join(world.dir, '.bootstrap-version'));
    expect(refused(world, 'apply --yes')).toContain('has uploaded its backups');

    outputOf(world, 'recover --yes', 0, bucket.env());
    expect(await marksOn(world)).toEqual(['a', 'b']);
  });

  test('is created again after `reset` without a flag, but not after the next loss', async () => {
    const world = given();
    outputOf(world, 'reset --all --confirm kubernetes', 0);
    expect(readdirSync(join(world.dir, 'snapshots/automatic'))).not.toEqual([]);
    outputOf(world, 'apply --yes', 0);
    expect(await marksOn(world)).toEqual([]);

    await backUp(world, 'c');
    await loseMachine(world);
    refused(world, 'apply --yes');
    outputOf(world, 'apply --yes --accept-losses', 0);
    expect(await marksOn(world)).toEqual([]);
  });
});
