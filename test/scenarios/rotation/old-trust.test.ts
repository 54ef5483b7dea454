import { execFileSync } from 'node:child_process';
import { mkdtempSync, readdirSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, describe, expect, test } from 'vitest';
import { apply, done, HAS_TOOLS } from '../../support/rollout-faults.ts';
import { rotate } from '../../support/rotation.ts';
import { running } from '../../support/running.ts';
import { madeAuthority } from '../../workflows/rotation/authorities.ts';
import { run, sharedWorld } from '../../world/commands.ts';
import { textAt } from '../../world/json.ts';
import { eventually, type World } from '../../world/world.ts';

// @module-tag slow: 240 s
const TIMEOUT_MS = 900_000;
const AUTHENTICATION = '/api/v1/namespaces/kube-system/configmaps/extension-apiserver-authentication';
const FIELDS = ['client-ca-file', 'requestheader-client-ca-file'];

const disks = mkdtempSync(join(tmpdir(), 'bootstrap-disks-'));
afterAll(() => rmSync(disks, { recursive: true }));

/** Takes a snapshot of running machines. @returns a function that reverts some of them to it */
function snapshotDisks(world: World, names: readonly string[]) {
  const folder = mkdtempSync(join(disks, 'snapshot-'));
  const whileOff = async (some: readonly string[], change: (root: string, copy: string) => void) => {
    for (const name of some) await world.node(name).kill();
    for (const name of some) change(world.node(name).root, join(folder, name));
    for (const name of some) await world.node(name).start();
  };
  const revert = (...some: readonly string[]) =>
    whileOff(some, (root, copy) => {
      for (const entry of readdirSync(root)) rmSync(join(root, entry), { recursive: true });
      execFileSync('cp', ['-a', `${copy}/.`, root]);
    });
  return whileOff(names, (root, copy) => execFileSync('cp', ['-a', root, copy])).then(() => revert);
}

const command = (world: World, line: string) => done(running(world.dir, ...line.split(' ')));
const healthy = (world: World) => eventually('no problems', () => run(world.dir, ['status']).status === 0, 180);
const trusted = async (world: World) => {
  const { body } = await world.api().request(AUTHENTICATION);
  return FIELDS.map((field) => textAt(body, 'data', field));
};
const inPki = (world: World) =>
  ['ca.crt', 'front-proxy-ca.crt'].map((file) => readFileSync(join(world.dir, 'pki', file), 'utf8'));

function hintsFor(world: World, code: string): readonly string[] {
  const { problems } = JSON.parse(run(world.dir, ['status', '-o', 'json'], { status: 2 }).stdout);
  return problems.flatMap((each: Record<string, string>) =>
    each['code'] === code
      ? `${each['node']}: ${/`.*?(apply|nodes replace)(.*?)`/
          .exec(each['hint'] ?? '')
          ?.slice(1)
          .join('')}`
      : [],
  );
}

describe.runIf(HAS_TOOLS)('one control-plane node and a worker after a rotation', { timeout: TIMEOUT_MS }, () => {
  const shared = sharedWorld(1);
  let revert: Awaited<ReturnType<typeof snapshotDisks>>;
  let oldCas: readonly string[] = [];
  let ofUser = '';

  const trust = (world: World, cas: string) =>
    world.api().request(AUTHENTICATION, {
      method: 'PATCH',
      type: 'application/merge-patch+json',
      body: { data: { 'requestheader-client-ca-file': cas } },
    });
  const expectOnlyCurrentCas = async (world: World) => {
    const [cluster, frontProxy] = inPki(world);
    const [clients, proxies = ''] = await trusted(world);
    expect(clients).toBe(cluster);
    expect(proxies.split(/(?<=END CERTIFICATE-----\n)/).sort()).toEqual([frontProxy, ofUser].sort());
  };

  test('the rotation and the restore of an older snapshot remove the old CAs from the API, and keep that of the user', async () => {
    const world = shared();
    await world.host('w1');
    world.clusterFile();
    await done(apply(world));
    oldCas = inPki(world);
    ofUser = (await madeAuthority('front-proxy')).certificate;
    await trust(world, oldCas[1] + ofUser);
    await command(world, 'etcd snapshot --out snapshots/old.db');
    revert = await snapshotDisks(world, ['cp1', 'w1']);
    await healthy(world);

    await done(rotate(world, ['rotate-ca', 'all']));
    await expectOnlyCurrentCas(world);
    await command(world, 'etcd restore snapshots/old.db --yes');
    await expectOnlyCurrentCas(world);
    await command(world, 'certs check --live');
  });

  test('`status` and `certs check --live` report an old CA in the API, and `apply --objects` removes it', async () => {
    const world = shared();
    await trust(world, (await trusted(world))[1] + (oldCas[1] ?? ''));
    expect(hintsFor(world, 'untrusted-ca')).toEqual(['null: apply']);
    expect(run(world.dir, ['certs', 'check', '--live'], { status: 2 }).stdout).toContain('extension-apiserver');

    await command(world, 'apply --objects --yes');
    await expectOnlyCurrentCas(world);
  });

  test('a reverted worker works again with the advice of `status`', async () => {
    const world = shared();
    await revert('w1');
    expect(hintsFor(world, 'untrusted-ca')).toEqual(['w1: apply --node w1']);
    await command(world, 'apply --node w1 --yes');
    await healthy(world);
  });

  test('the reverted control-plane node works again with the advice of `status`', async () => {
    const world = shared();
    await revert('cp1');
    expect(hintsFor(world, 'untrusted-ca')).toEqual(['cp1: apply']);
    expect(run(world.dir, ['certs', 'check', '--live'], { status: 2 }).stdout).toMatch(/cp1 etcd CA .*rotation/s);
    expect(run(world.dir, ['etcd', 'restore', 'snapshots/old.db', '--yes'], { status: 76 }).stderr).toContain('apply`');

    expect(await done(apply(world))).toContain('running pods may still trust only that CA');
    await expectOnlyCurrentCas(world);
    await healthy(world);
  });
});

describe.runIf(HAS_TOOLS)('three control-plane nodes after a rotation of the etcd CA', { timeout: TIMEOUT_MS }, () => {
  const shared = sharedWorld(3);
  let revert: Awaited<ReturnType<typeof snapshotDisks>>;
  const LATER = '/api/v1/namespaces/later';

  test('one reverted machine works again with the advice of `status`', async () => {
    const world = shared();
    world.clusterFile({ loadBalancer: { shutdownDelay: '0s' } });
    await done(apply(world));
    revert = await snapshotDisks(world, world.names);
    await healthy(world);
    await done(rotate(world, ['rotate-ca', 'etcd']));
    const body = { apiVersion: 'v1', kind: 'Namespace', metadata: { name: 'later' } };
    await world.api().request('/api/v1/namespaces', { method: 'POST', body });

    await revert('cp2');
    await eventually('the advice', () => `${hintsFor(world, 'untrusted-ca')}` === 'cp2: nodes replace cp2', 120);
    await command(world, 'nodes replace cp2 --yes');
    await healthy(world);
  });

  test('two reverted machines do not meet the third, and the advice keeps its data', async () => {
    const world = shared();
    await revert('cp1', 'cp2');
    const { stderr } = run(world.dir, ['apply', '--yes'], { status: 76 });
    await command(world, `${/ (reset .*?)`/.exec(stderr)?.[1]} --yes`);
    await command(world, 'recover --yes');
    await healthy(world);
    expect(await world.api().request(LATER)).toMatchObject({ status: 200 });
  });

  test('`apply` updates all reverted machines together', async () => {
    const world = shared();
    await revert(...world.names);
    expect(await done(apply(world))).toMatch(/order +in parallel: cp1, cp2, cp3.*before a rotation/s);
    await healthy(world);
    expect(await world.api().request(LATER)).toMatchObject({ status: 404 });
  });
});
