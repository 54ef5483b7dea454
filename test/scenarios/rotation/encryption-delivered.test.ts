import { spawnSync } from 'node:child_process';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, test } from 'vitest';
import { workspaceFor } from '../../../src/cli/workspace.ts';
import { renderInMemory } from '../../../src/directory/cluster-directory.ts';
import { loadChecked } from '../../../src/directory/load/check-cluster.ts';
import { beginJournal } from '../../../src/pki/rotation/journal.ts';
import { retiredIn } from '../../../src/pki/secrets/encryption.ts';
import { openPlainStore } from '../../../src/pki/store.ts';
import { startRun } from '../../../src/session/run.ts';
import { openOptionalApi } from '../../../src/session/session.ts';
import type { DirectContext } from '../../../src/workflows/rotation/context.ts';
import { checkKeys, rewriteAndRetire } from '../../../src/workflows/rotation/manual/encryption.ts';
import { HAS_TOOLS } from '../../support/rollout-faults.ts';
import { now } from '../../support/rotation.ts';
import { running } from '../../support/running.ts';
import { needTool } from '../../support/tools.ts';
import { run, sharedWorld } from '../../world/commands.ts';
import { RSYNC, runScript, ZX } from '../../world/delivery.ts';
import { textAt } from '../../world/json.ts';
import { eventually, startWorld, type World } from '../../world/world.ts';

// @module-tag slow: 330 s
const NEXT = ['encryption', 'rotate', '--next-phase', '--yes', '--force', '--settle', '0s'];
const SECRETS = '/api/v1/namespaces/default/secrets';

const read = (world: World, path: string) => readFileSync(join(world.dir, path), 'utf8');
const providersOn = (world: World, node: string) =>
  world.node(node).read('/etc/kubernetes/pki/encryption/providers')?.trim().split(' ').slice(1);

/** The providers of the Secrets in etcd. */
function storedWith(world: World): readonly string[] {
  const client = join(world.dir, 'pki/nodes/cp1/etcd/healthcheck-client');
  const { stdout } = spawnSync('etcdctl', [
    ...['get', '--prefix', '/registry/secrets/', '--print-value-only'],
    ...['--endpoints', `https://127.0.0.1:${world.ports('cp1').etcdClient}`],
    ...['--cacert', join(world.dir, 'pki/etcd/ca.crt'), '--cert', `${client}.crt`, '--key', `${client}.key`],
  ]);
  const providerOf = (value: string) => /^k8s:enc:(\w+):v1:(\w+):/.exec(value)?.slice(1).join(':') ?? 'identity';
  return [...new Set(String(stdout).split('\n').filter(Boolean).map(providerOf))];
}

async function sh(world: World, command: string): Promise<void> {
  const { status, stdout, stderr } = await runScript(world, command);
  expect(status, stdout + stderr).toBe(0);
}

const deliver = (world: World, ...nodes: readonly string[]) =>
  sh(world, `${RSYNC} ${nodes.join(' ')}; bootstrap apply --objects --yes`);

/** Repeats the command until the API servers have reloaded their keys. */
async function next(world: World, ...more: readonly string[]) {
  let ran = run(world.dir, [...NEXT, ...more, '-o', 'json']);
  for (let i = 0; i < 15 && ran.status === 76; i++) ran = run(world.dir, [...NEXT, ...more, '-o', 'json']);
  expect(ran.status, ran.stderr).toBe(0);
  return JSON.parse(ran.stdout);
}

/** Only this node is reported, once the others have reloaded their keys. */
async function expectWaitingFor(world: World, node: string, ...more: readonly string[]): Promise<void> {
  const { phase } = now(world) ?? {};
  await eventually(`only ${node} is missing`, () => {
    const { stderr } = run(world.dir, [...NEXT, ...more], { status: 76 });
    return `${stderr.match(/cp\d(?=: its API server does not use the keys)/g)}` === node;
  });
  expect(now(world)?.phase).toBe(phase);
}

async function expectReadable(world: World): Promise<void> {
  for (const name of world.names)
    expect(textAt((await world.api(name).request(`${SECRETS}/s3`)).body, 'data', 'password')).toBe(btoa('hunter3'));
}

const hasTools = HAS_TOOLS && needTool('rsync') && needTool('curl');

describe.runIf(hasTools)('the key for Secrets, without SSH,', { timeout: 600_000 }, () => {
  const shared = sharedWorld(3);

  test('encrypts only when all API servers have it', async () => {
    const world = shared();
    run(world.dir, ['apply', '--yes'], { status: 0 });
    for (let i = 0; i < 20; i++) {
      const body = { kind: 'Secret', metadata: { name: `s${i}` }, data: { password: btoa(`hunter${i}`) } };
      await world.api().request(SECRETS, { method: 'POST', body: { apiVersion: 'v1', ...body } });
    }
    world.clusterFile({ encryption: { provider: 'secretbox' } });

    const trust = await next(world);
    expect(trust.manifests.map(({ pod }: { pod: string }) => pod)).toEqual(Array(3).fill('kube-apiserver'));
    const planned = JSON.parse(run(world.dir, ['plan', '-o', 'json']).stdout);
    expect(planned.nodes[0].pods).toMatchObject([{ why: trust.manifests[0].why }]);
    await deliver(world, 'cp1', 'cp2');
    await expectWaitingFor(world, 'cp3');
    await deliver(world, 'cp3');

    for (const phase of ['encrypt', 'distrust']) {
      const entered = await next(world);
      expect(entered).toMatchObject({ rotation: { phase }, manifests: [] });
      writeFileSync(join(world.dir, 'phase.json'), JSON.stringify(entered));
      await sh(world, `${ZX} steps phase.json`);
    }
    expect((await next(world)).outcome).toBe('done');
    expect(storedWith(world)).toEqual([`secretbox:${read(world, 'pki/encryption/current').trim()}`]);
    await expectReadable(world);
  });

  test('stays until all objects are rewritten, also after an interruption and in a rollback', async () => {
    const world = shared();
    const [old] = storedWith(world);
    await next(world);
    await deliver(world, ...world.names);
    await next(world);
    await deliver(world, 'cp1', 'cp3');
    await expectWaitingFor(world, 'cp2');
    expect(storedWith(world)).toEqual([old]);
    await deliver(world, 'cp2');

    // the run is killed when it begins to rewrite the objects
    let killed = running(world.dir, ...NEXT);
    for (let i = 0; i < 15 && !(await killed.says(/all API servers use/)); i++) killed = running(world.dir, ...NEXT);
    await killed.kill();
    expect(now(world)?.phase, killed.said()).toBe('encrypt');
    expect(read(world, 'nodes/cp1/etc/kubernetes/pki/encryption/providers')).toContain(old);
    expect((await next(world)).rotation.phase).toBe('encrypt');

    await world
      .api()
      .request(SECRETS, { method: 'POST', body: { apiVersion: 'v1', kind: 'Secret', metadata: { name: 'new' } } });
    const [fresh] = providersOn(world, 'cp1') ?? [];
    expect(storedWith(world)).toContain(fresh);

    expect((await next(world, '--rollback')).rotation.phase).toBe('trust');
    await deliver(world, 'cp1', 'cp2');
    await expectWaitingFor(world, 'cp3', '--rollback');
    await deliver(world, 'cp3');
    expect((await next(world, '--rollback')).rotation.phase).toBe('prepare');
    expect(storedWith(world)).toEqual([old]);
    await deliver(world, ...world.names);
    expect((await next(world, '--rollback')).outcome).toBe('taken-back');

    expect(world.names.map((name) => providersOn(world, name))).toEqual(Array(3).fill([old, 'identity']));
    await expectReadable(world);
    run(world.dir, ['plan'], { status: 0 });
  });
});

test.runIf(HAS_TOOLS)(
  'port-forwards replace direct connections, and no key is retired without them',
  { timeout: 300_000 },
  async () => {
    const world = await startWorld({ nodes: 1 });
    world.clusterFile({ encryption: { provider: 'secretbox' } });
    run(world.dir, ['init', '--apply', '--yes'], { status: 0 });

    const options = { dir: world.dir, trustClusterFile: true };
    const workspace = workspaceFor(options);
    const opened = await renderInMemory({ workspace, config: await loadChecked(workspace, {}, undefined, 'keep') });
    const { config, rendered } = opened;
    const started = startRun('test', { signal: new AbortController().signal, onEvent() {} });
    const store = openPlainStore(world.dir);

    // no server listens at this address
    const extraArgs = [{ name: 'bind-address', values: ['127.0.0.2'] }];
    const controlPlaneNodes = config.cluster.controlPlaneNodes.map((node) => ({
      ...node,
      apiServer: { ...node.apiServer, extraArgs },
    }));
    const settings = { settleMs: 0, times: { readySeconds: 30 } };
    const rotation = {
      ...started,
      workspace,
      store,
      settings,
      config: { ...config, cluster: { ...config.cluster, controlPlaneNodes } },
    };
    const journal = beginJournal(['encryption'], new Date(), {
      from: { provider: 'secretbox:old', resources: ['secrets'] },
    });

    await using session = await openOptionalApi(started, opened);
    const { api } = session;
    const context = { run: rotation, journal, rendered, api } as unknown as DirectContext;
    expect(await checkKeys(context)).toEqual([]);

    const withoutEtcd = { ...rendered, identities: { ...rendered.identities, nodes: new Map() } };
    await expect(rewriteAndRetire({ ...context, rendered: withoutEtcd })).rejects.toThrow('the old key stays');
    expect(retiredIn(store)).toEqual([]);

    const withoutNodes = { ...rendered, fileSets: [] };
    expect(await rewriteAndRetire({ ...context, rendered: withoutNodes })).toEqual([
      'cp1: runs an API server, but is not a control-plane node of the cluster file',
    ]);
    expect(retiredIn(store)).toEqual([]);
  },
);
