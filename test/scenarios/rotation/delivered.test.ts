import { copyFileSync, cpSync, readFileSync, renameSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { expect, test } from 'vitest';
import { AUTHENTICATION_PATH } from '../../../src/health/certificates/held.ts';
import { bootstrap, emptyDir, filesOf } from '../../support/cli.ts';
import { done, HAS_TOOLS } from '../../support/rollout-faults.ts';
import { now, rotate } from '../../support/rotation.ts';
import { madeAuthority } from '../../workflows/rotation/authorities.ts';
import { textAt } from '../../world/json.ts';
import { eventually, startWorld, type World } from '../../world/world.ts';

// @module-tag slow: 70 s
const COMMAND = ['rotate-ca', 'etcd,front-proxy'];

/** Copies the changed files as a user's own tool would: without a revision, and without a restart of the kubelet. */
function copyFilesOfPhase(world: World): void {
  const node = world.node('cp1');
  const rendered = join(world.dir, 'nodes/cp1');
  const isManifest = (path: string) => Number(path.includes('/manifests/'));
  for (const path of filesOf(rendered).toSorted((a, b) => isManifest(a) - isManifest(b))) {
    if (node.read(path) === readFileSync(join(rendered, path), 'utf8')) continue;
    const hidden = join(node.root, dirname(path), '.new');
    copyFileSync(join(rendered, path), hidden);
    renameSync(hidden, join(node.root, path));
  }
}

test.runIf(HAS_TOOLS)('a rotation keeps the CA that a user has added to the API', { timeout: 600_000 }, async () => {
  const world = await startWorld({ nodes: 1 });
  expect(bootstrap(world.dir, 'init', '--apply', '--yes')).toMatchObject({ status: 0 });
  const field = 'requestheader-client-ca-file';
  const trusted = async () => textAt((await world.api().request(AUTHENTICATION_PATH)).body, 'data', field);
  const ofUser = (await madeAuthority('front-proxy')).certificate;
  const body = { data: { [field]: (await trusted()) + ofUser } };
  await world.api().request(AUTHENTICATION_PATH, { method: 'PATCH', type: 'application/merge-patch+json', body });

  const next = () => bootstrap(world.dir, 'certs', 'rotate-ca', 'front-proxy', '--next-phase', '--yes').status === 0;
  for (const phase of ['trust', 'issue', 'distrust']) {
    await eventually(`the phase ${phase} begins`, next);
    copyFilesOfPhase(world);
    expect(bootstrap(world.dir, 'certs', 'rotate-ca', '--status').stdout).not.toContain('delete configmap');
    await eventually('the record', () => bootstrap(world.dir, 'apply', '--objects', '--yes').status === 0);
  }
  await eventually('the end of the rotation', next);
  expect(await trusted()).toBe(ofUser + readFileSync(join(world.dir, 'pki/front-proxy-ca.crt'), 'utf8'));
});

test.runIf(HAS_TOOLS)(
  'the next phase begins only after the delivery, and --apply can roll it back',
  { timeout: 600_000 },
  async () => {
    const world = await startWorld({ nodes: 1 });
    expect(bootstrap(world.dir, 'init', '--apply', '--yes')).toMatchObject({ status: 0 });
    const node = world.node('cp1');
    const trusted = () => node.read('/etc/kubernetes/pki/etcd/ca-bundle.crt');
    const [before, outdated] = [trusted(), emptyDir()];
    for (const name of ['cluster.yaml', 'pki', 'nodes'])
      cpSync(join(world.dir, name), join(outdated, name), { recursive: true });
    const next = (dir = world.dir) =>
      bootstrap(dir, 'certs', ...COMMAND, '--next-phase', '--yes', '--trust-cluster-file');
    const deliver = () => copyFilesOfPhase(world);

    expect(next()).toMatchObject({ status: 0 });
    const json = (...args: string[]) => JSON.parse(bootstrap(world.dir, ...args, '-o', 'json').stdout);
    const reasons = json('certs', 'rotate-ca', '--status').manifests.map(({ pod, why }: never) => ({ pod, why }));
    expect(reasons).toHaveLength(2);
    for (const accessOptions of [[], ['--kubeconfig', 'admin.conf']])
      expect(json('plan', ...accessOptions).nodes[0].pods).toMatchObject(reasons);
    expect(next()).toMatchObject({
      status: 76,
      stderr: expect.stringContaining('etcd of cp1: does not trust both CAs'),
    });
    deliver();
    await eventually('only the record is missing', () =>
      /not complete:\s+the phase is not recorded in the API\s+`/.test(next().stderr),
    );
    expect(bootstrap(world.dir, 'apply', '--objects', '--yes')).toMatchObject({ status: 0 });
    await eventually('the phase issue begins', () => next().status === 0);
    expect(next()).toMatchObject({ status: 76, stderr: expect.stringContaining('etcd of cp1: its certificate') });
    expect(now(world)?.phase).toBe('issue');
    deliver();

    await done(rotate(world, [...COMMAND, '--rollback']));
    expect(trusted()).toBe(before);
    expect(bootstrap(world.dir, 'status')).toMatchObject({ status: 0 });
    expect(next(outdated)).toMatchObject({ status: 76, stderr: expect.stringContaining('out of date') });

    // the user copies the cluster CA, but leaves the restart of the kubelet to --apply
    const clusterCa = ['rotate-ca', 'kubernetes', '--pause-before', 'issue'];
    await eventually(
      'the rotation begins',
      () => bootstrap(world.dir, 'certs', ...clusterCa, '--next-phase').status === 0,
    );
    deliver();
    const restarts = () => node.systemctl().filter((call) => /restart.* kubelet/.test(call)).length;
    const earlier = restarts();
    await done(rotate(world, clusterCa));
    expect(restarts()).toBe(earlier + 1);
  },
);
