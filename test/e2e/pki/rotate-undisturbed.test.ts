import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import { bootstrap } from '../support/bootstrap.ts';
import { ensureClusterWith, must, NAMES, NO_SHUTDOWN_DELAY } from '../support/cluster.ts';
import { figure } from '../support/figures.ts';
import { filesOn } from '../support/kube.ts';
import { rig } from '../support/rig.ts';
import { expectNoClientErrors } from '../support/rotation.ts';
import { withTestClients } from '../support/test-clients.ts';
import { addWorker, newHost } from '../support/worker.ts';

const SCENARIO = 'rotate-ca, undisturbed';

describe('all CAs are rotated with one command', { timeout: 60 * 60_000 }, () => {
  beforeAll(async () => {
    await ensureClusterWith(NO_SHUTDOWN_DELAY);
    await newHost('w2');
    await addWorker();
  });
  afterAll(async () => {
    must(await bootstrap('nodes', 'remove', 'w2', '--yes'));
    await rig('kill', 'w2');
  });

  test('without --restart-workloads, it stops before it changes a node', async () => {
    const before = await Promise.all(NAMES.map(filesOn));
    const ran = await bootstrap('certs', 'rotate-ca', 'all', '--apply', '--yes');
    figure(SCENARIO, 'stops for the workloads after', ran.seconds, 's');
    expect(ran).toMatchObject({ status: 76, stderr: expect.stringContaining('Deployment kube-system/coredns') });
    expect(await Promise.all(NAMES.map(filesOn))).toEqual(before);
  });

  test('the rotation completes in a cluster with a worker while a client writes', async () => {
    const seen = await withTestClients(async () => {
      const ran = must(await bootstrap('certs', 'rotate-ca', 'all', '--apply', '--yes', '--restart-workloads'));
      figure(SCENARIO, '`rotate-ca all` with a worker', ran.seconds, 's');
    });
    expectNoClientErrors(SCENARIO, seen);
    expect((await bootstrap('status')).stdout).toContain('No problems found');
  });
});
