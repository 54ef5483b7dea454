import { spawnSync } from 'node:child_process';
import { cpSync, readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import { describe, expect, test } from 'vitest';
import { emptyDir } from '../../support/cli.ts';
import { seededRandom } from '../../support/random.ts';
import { HAS_TOOLS, starts, startsSince } from '../../support/rollout-faults.ts';
import { now } from '../../support/rotation.ts';
import { running } from '../../support/running.ts';
import { parsed, run, sharedWorld } from '../../world/commands.ts';
import { listAt, textAt } from '../../world/json.ts';
import { eventually, type World } from '../../world/world.ts';

const random = seededRandom();

// @module-tag slow: 385 s
const TIMEOUT_MS = 600_000;
/** Includes ConfigMaps, because `world.writer()` writes one. */
const RESOURCES = ['secrets', 'configmaps'];
const ROTATE = ['encryption', 'rotate', '--apply', '--yes'];
const APPLY = ['apply', '--yes'];
const encryption = { provider: 'secretbox', resources: RESOURCES };
const SECRETS = '/api/v1/namespaces/default/secrets';

/** Runs a command that must succeed, and returns all its output. */
function succeed({ dir }: World, ...args: readonly string[]): string {
  const { stdout, stderr } = run(dir, args, { status: 0 });
  return `${stdout}${stderr}`;
}

function etcdctl(world: World, ...args: readonly string[]): string {
  const pki = join(world.dir, 'pki');
  const client = join(pki, 'nodes/cp1/etcd/healthcheck-client');
  const result = spawnSync(
    'etcdctl',
    [
      ...args,
      ...['--endpoints', `https://127.0.0.1:${world.ports('cp1').etcdClient}`],
      ...['--cacert', join(pki, 'etcd/ca.crt'), '--cert', `${client}.crt`, '--key', `${client}.key`],
    ],
    { encoding: 'utf8', env: { ...process.env, ETCDCTL_API: '3' } },
  );
  expect(result.status, result.stderr).toBe(0);
  return result.stdout;
}

/** The raw values in etcd of all keys with this prefix. */
const inEtcd = (world: World, prefix: string): readonly string[] =>
  etcdctl(world, 'get', '--prefix', prefix, '--print-value-only').split('\n').filter(Boolean);

async function addSecret(world: World, name: string, password: string, node?: string): Promise<void> {
  const data = { password: Buffer.from(password).toString('base64') };
  const body = { apiVersion: 'v1', kind: 'Secret', metadata: { name, namespace: 'default' }, data };
  await world.api(node).request(SECRETS, { method: 'POST', body });
}

const SCHEDULER = 'etc/kubernetes/manifests/kube-scheduler.yaml';

const keyIn = (world: World) => readFileSync(join(world.dir, 'pki/encryption/current'), 'utf8').trim();
const isReadable = async (world: World) => {
  const secrets = await Promise.all(world.names.map((name) => world.api(name).request(`${SECRETS}/s7`)));
  return secrets.every(({ body }) => textAt(body, 'data', 'password') === 'aHVudGVyNw==');
};

describe.runIf(HAS_TOOLS)('stored objects of a running cluster', { timeout: TIMEOUT_MS }, () => {
  const shared = sharedWorld(3);

  test('are not encrypted by `apply`, because some API servers would not have the key', async () => {
    const world = shared();
    succeed(world, ...APPLY);
    for (let i = 0; i < 30; i++) await addSecret(world, `s${i}`, `hunter${i}`);
    world.clusterFile({ encryption });
    for (const command of [['plan'], ['apply', '--yes'], ['apply', '--yes', '--node', 'cp2']]) {
      const { stderr } = run(world.dir, command, { status: 76 });
      expect(stderr).toMatch(
        /spec\.encryption: cp\d could not read secrets that cp\d writes \(secretbox:[0-9a-f]{8}\)/,
      );
      expect(stderr).toContain('`bootstrap encryption rotate --apply`, which applies the change in phases');
    }
    const { stdout } = run(world.dir, ['encryption', 'status'], { status: 2 });
    expect(stdout).toMatch(/secrets +31 +not encrypted +does not match the cluster file/);
  });

  test('are encrypted in phases under load, although the command is killed: no write fails', async () => {
    const world = shared();
    const before = starts(world);
    const writer = world.writer();
    await eventually('the writer has started', () => writer.read().done > 5);
    const killed = running(world.dir, ...ROTATE);
    const phase = ['trust', 'encrypt'][Math.floor(random() * 2)] ?? '';
    await killed.says(new RegExp(`^${phase}: `, 'm'));
    await delay(random() * 3000);
    await killed.kill();
    expect(now(world)?.phase, killed.said()).toBe(phase);
    // other commands also follow the current phase
    expect(succeed(world, ...APPLY)).toBeTruthy();
    const output = succeed(world, ...ROTATE);
    expect(output).toContain('no object uses the old encryption any more');
    expect(output).toContain(`are stored with secretbox:${keyIn(world)}`);
    expect(now(world)).toBeUndefined();
    const { done: written, failed, lost, errors } = writer.stop();
    expect({ failed, lost }, errors.join('\n')).toEqual({ failed: 0, lost: 0 });
    expect(written).toBeGreaterThan(25);
    for (const name of world.names) {
      expect(startsSince(world, before)[`${name} kube-apiserver`]).toBe(1);
      expect(startsSince(world, before)[`${name} etcd`]).toBeUndefined();
    }

    const stored = inEtcd(world, '/registry/secrets/');
    expect(stored).toHaveLength(31);
    expect(stored.every((value) => value.startsWith(`k8s:enc:secretbox:v1:${keyIn(world)}:`))).toBe(true);
    expect(await isReadable(world)).toBe(true);
    expect(run(world.dir, ['plan'], { status: 0 }).stdout).toContain('nothing to do');
    // in the previous revision, the API server can read with the key, but does not write with it
    expect(run(world.dir, ['rollback', '--yes', '--node', 'cp1'], { status: 76 }).stderr).toMatch(
      /cp1 cannot be rolled back to revision \d+: its API server would store configmaps and secrets unencrypted/,
    );
    expect(run(world.dir, ['encryption', 'status'], { status: 0 }).stdout).toMatch(/secrets +31 +secretbox, key /);
  });

  test('get a new key without restarts; the old one is removed from all nodes, but kept for old snapshots', async () => {
    const world = shared();
    const old = keyIn(world);
    const outdated = emptyDir();
    cpSync(world.dir, outdated, { recursive: true });
    const before = starts(world);
    const writer = world.writer();
    const paused = succeed(world, ...ROTATE, '--pause-before', 'encrypt');
    expect(paused).toContain('paused before encrypt');
    // a colleague's change that was not part of the confirmed plan
    world.clusterFile({ encryption, scheduler: { extraArgs: { v: 4 } } });
    expect(run(world.dir, ROTATE, { status: 76 }).stderr).toContain(
      'differs from the cluster file, and a rotation does not apply other changes',
    );
    world.clusterFile({ encryption });
    const halfway = parsed(run(world.dir, ['encryption', 'status', '-o', 'json'], { status: 2 }));
    expect(halfway).toMatchObject({ rotation: 'trust' });
    succeed(world, ...ROTATE, '--pause-before', 'distrust');
    // the rollback undoes a phase that was already verified
    run(world.dir, ['rollback', '--yes', '--node', 'cp2'], { status: 0 });
    let late = 0;
    await eventually('cp2 writes with the old key again', async () => {
      await addSecret(world, `late${late++}`, 'hunter', 'cp2');
      return inEtcd(world, '/registry/secrets/default/late').some((value) => value.includes(old));
    });
    expect(run(world.dir, ROTATE, { status: 76 }).stderr).toContain('cp2: differs from the cluster file');
    succeed(world, ...APPLY);
    succeed(world, ...ROTATE);
    const { failed, lost, errors } = writer.stop();
    expect({ failed, lost }, errors.join('\n')).toEqual({ failed: 0, lost: 0 });
    expect(startsSince(world, before)).toEqual({});
    expect(keyIn(world)).not.toBe(old);
    expect(inEtcd(world, '/registry/secrets/').filter((value) => value.includes(old))).toEqual([]);
    const secret = readFileSync(join(world.dir, `pki/encryption/${old}.key`), 'utf8').trim();
    for (const name of world.names) {
      const { root } = world.node(name);
      const files = ['etc/kubernetes', 'var/lib/bootstrap/revisions'].flatMap((folder) =>
        readdirSync(join(root, folder), { recursive: true, withFileTypes: true })
          .filter((entry) => entry.isFile())
          .map((entry) => join(entry.parentPath, entry.name)),
      );
      expect(files.filter((file) => readFileSync(file, 'utf8').includes(secret))).toEqual([]);
    }
    // a copy of the directory without the new key can no longer change the cluster
    for (const command of [['apply', '--yes'], ROTATE])
      expect(run(outdated, command, { status: 76 }).stderr).toMatch(/this cluster directory is out of date/);
  });

  test('are decrypted before the key is removed with spec.encryption', async () => {
    const world = shared();
    world.clusterFile();
    expect(run(world.dir, ['apply', '--yes'], { status: 76 }).stderr).toMatch(
      /cp1 could not read secrets that are stored already \(secretbox:/,
    );
    const output = succeed(world, ...ROTATE);
    expect(output).toContain('Nothing is encrypted any longer.');
    expect(inEtcd(world, '/registry/').filter((value) => value.startsWith('k8s:enc:'))).toEqual([]);
    expect(await isReadable(world)).toBe(true);
    expect(succeed(world, ...APPLY)).toContain('nothing to do');
    expect(run(world.dir, ROTATE, { status: 64 }).stderr).toContain('set spec.encryption');
  });

  test('are restored to their previous state if a rotation is rolled back', async () => {
    const world = shared();
    world.clusterFile({ encryption: { provider: 'aescbc' } });
    succeed(world, ...ROTATE, '--pause-before', 'distrust');
    expect(inEtcd(world, '/registry/secrets/')[0]).toMatch(/^k8s:enc:aescbc:v1:/);
    const output = succeed(world, ...ROTATE, '--rollback');
    expect(output).toContain('The rotation was rolled back. Nothing is encrypted any longer.');
    expect(inEtcd(world, '/registry/').filter((value) => value.startsWith('k8s:enc:'))).toEqual([]);
    world.clusterFile();
    expect(succeed(world, ...APPLY)).toContain('nothing to do');
  });

  test('are not changed if the user configures a custom EncryptionConfiguration', async () => {
    const world = shared();
    const path = '/etc/kubernetes/pki/mine.yaml';
    const aescbc = { keys: [{ name: 'key1', secret: Buffer.alloc(32, 7).toString('base64') }] };
    const content = JSON.stringify({
      apiVersion: 'apiserver.config.k8s.io/v1',
      kind: 'EncryptionConfiguration',
      resources: [{ resources: ['secrets'], providers: [{ aescbc }, { identity: {} }] }],
    });
    world.clusterFile({
      files: [{ path, content, sensitive: true }],
      apiServer: { extraArgs: { 'encryption-provider-config': path } },
    });
    succeed(world, ...APPLY);
    await addSecret(world, 'own', 'hunter');
    expect(run(world.dir, ['encryption', 'rotate'], { status: 76 }).stderr).toContain(
      'the API servers use your own EncryptionConfiguration',
    );
    const { stdout, stderr } = run(world.dir, ['encryption', 'status'], { status: 0 });
    expect(stdout).toMatch(/secrets +2 +aescbc, key key1 *$/m);
    expect(stderr).not.toContain('encryption rotate');
  });
});

describe.runIf(HAS_TOOLS)('restored objects that are encrypted with an old key', { timeout: TIMEOUT_MS }, () => {
  const shared = sharedWorld(1);
  /** The passwords of all Secrets; empty if any Secret cannot be decrypted, because the list request fails. */
  const passwords = async (world: World) => {
    const { body } = await world.api().request(SECRETS);
    return listAt(body, 'items').map((secret) => textAt(secret, 'data', 'password'));
  };
  const everyKeyIn = (world: World) =>
    new Set(inEtcd(world, '/registry/secrets/').map((value) => value.split(':', 5)[4]));

  test('stay readable after a restore in the last phase of a rotation, and are written with the new key', async () => {
    const world = shared();
    world.clusterFile({ encryption: { provider: 'secretbox' } });
    succeed(world, ...APPLY);
    for (const name of ['a', 'b']) await addSecret(world, name, 'hunter');
    const old = keyIn(world);
    run(world.dir, ['etcd', 'snapshot', '--out', 'old.db'], { status: 0 });
    const killed = running(world.dir, ...ROTATE);
    await killed.says(/^distrust: /m);
    await killed.kill();
    expect(run(world.dir, ['etcd', 'restore', 'old.db', '--yes'], { status: 0 }).stderr).toContain(
      'encrypted with a key that was about to be removed, so the key is kept',
    );
    succeed(world, ...APPLY);
    expect(await passwords(world)).toEqual(['aHVudGVy', 'aHVudGVy']);
    succeed(world, ...ROTATE);
    expect(await passwords(world)).toEqual(['aHVudGVy', 'aHVudGVy']);
    expect(everyKeyIn(world)).toEqual(new Set([keyIn(world)]));
    expect(keyIn(world)).not.toBe(old);
  });

  test('prevent a rollback to files from before the restore', async () => {
    const world = shared();
    succeed(world, ...APPLY);
    run(world.dir, ['etcd', 'restore', 'old.db', '--yes'], { status: 76 });
    succeed(world, ...APPLY);
    run(world.dir, ['etcd', 'restore', 'old.db', '--yes'], { status: 0 });
    expect(run(world.dir, ['rollback', '--yes'], { status: 76 }).stderr).toMatch(
      /cp1 could not read secrets that are stored already \(secretbox:/,
    );
    expect(await passwords(world)).toEqual(['aHVudGVy', 'aHVudGVy']);
  });

  test('are reported if they were written directly to etcd and no API server can read them', async () => {
    const world = shared();
    // b is written with the current key, while a still has the old key
    await world.api().request(`${SECRETS}/b`, { method: 'DELETE' });
    await addSecret(world, 'b', 'hunter');
    const before = ['a', 'b'].map((name) => [name, inEtcd(world, `/registry/secrets/default/${name}`)[0] ?? '']);
    succeed(world, ...ROTATE);
    succeed(world, ...APPLY);
    for (const [name, value = ''] of before) etcdctl(world, 'put', `/registry/secrets/default/${name}`, value);
    expect(run(world.dir, ['encryption', 'status'], { status: 2 }).stdout).toContain('does not match the cluster file');
    world.clusterFile({ encryption: { provider: 'aescbc' } });
    const { stderr } = run(world.dir, ROTATE, { status: 76 });
    expect(stderr).toMatch(
      /etcd contains data that is encrypted with a key that not all API servers have: secrets \(secretbox:\w+\); secrets \(secretbox:/,
    );
    expect(stderr).toContain('if you have changed spec.encryption, restore its previous value before');
    world.clusterFile({ encryption: { provider: 'secretbox' } });
    succeed(world, ...APPLY);
    succeed(world, ...ROTATE);
    expect(await passwords(world)).toEqual(['aHVudGVy', 'aHVudGVy']);
    expect(everyKeyIn(world)).toEqual(new Set([keyIn(world)]));
  });

  test('stay encrypted in an apply after a restore, even if spec.encryption is missing by mistake', async () => {
    const world = shared();
    succeed(world, ...APPLY);
    run(world.dir, ['etcd', 'snapshot', '--out', 'present.db'], { status: 0 });
    world.clusterFile();
    run(world.dir, ['etcd', 'restore', 'present.db', '--yes'], { status: 0 });
    expect(run(world.dir, ['apply', '--yes'], { status: 76 }).stderr).toMatch(
      /cp1 could not read secrets that are stored already \(secretbox:/,
    );
    world.clusterFile({ encryption: { provider: 'secretbox' } });
    expect(succeed(world, ...APPLY)).toContain('nothing to change');
  });

  test('are counted if the cluster file no longer lists them', () => {
    const world = shared();
    world.clusterFile({ encryption: { provider: 'secretbox', resources: { replace: ['configmaps'] } } });
    expect(run(world.dir, ['encryption', 'status'], { status: 2 }).stdout).toMatch(
      /secrets +3 +secretbox, key \w+ +does not match the cluster file/,
    );
    world.clusterFile({ encryption: { provider: 'secretbox' } });
  });

  test('are rotated without the changes of the cluster file that were made while a phase was interrupted', async () => {
    const world = shared();
    succeed(world, ...APPLY);
    const killed = running(world.dir, ...ROTATE);
    await killed.says(/^trust: /m);
    await killed.kill();
    world.clusterFile({ encryption: { provider: 'secretbox' }, scheduler: { extraArgs: { v: 4 } } });
    expect(run(world.dir, ROTATE, { status: 76 }).stderr).toContain('a rotation does not apply other changes');
    const manifest = () => readFileSync(join(world.node('cp1').root, SCHEDULER), 'utf8');
    expect(manifest()).not.toContain('--v=4');
    succeed(world, ...APPLY);
    expect(manifest()).toContain('--v=4');
    succeed(world, ...ROTATE);
  });
});
