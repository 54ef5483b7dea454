import { copyFileSync, cpSync, renameSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { expect, test } from 'vitest';
import type { DeliveryStep } from '../../../src/workflows/rotation/manual/steps.ts';
import { bootstrap, emptyDir } from '../../support/cli.ts';
import { done, HAS_TOOLS } from '../../support/rollout-faults.ts';
import { now, rotate } from '../../support/rotation.ts';
import { eventually, startWorld } from '../../world/world.ts';

// @module-tag slow: 40 s
const COMMAND = ['rotate-ca', 'etcd,front-proxy'];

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
    const deliver = () => {
      const { steps } = JSON.parse(bootstrap(world.dir, 'certs', 'rotate-ca', '--status', '-o', 'json').stdout);
      for (const path of steps.flatMap(({ action, files }: DeliveryStep) => (action === 'copy' ? files : []))) {
        const hidden = join(node.root, dirname(path), '.new');
        copyFileSync(join(world.dir, 'nodes/cp1', path), hidden);
        renameSync(hidden, join(node.root, path));
      }
    };

    expect(next()).toMatchObject({ status: 0 });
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
