import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { beforeAll, describe, expect, test } from 'vitest';
import { parse } from 'yaml';
import { bootstrap } from '../support/bootstrap.ts';
import { addCertificateUsers, expectCertificateUsersWork } from '../support/certificate-users.ts';
import { edit, must, NAMES, NO_SHUTDOWN_DELAY, newHosts, waitUntilHealthy } from '../support/cluster.ts';
import { CLUSTER } from '../support/places.ts';
import { newHost } from '../support/worker.ts';

const rotate = (...options: readonly string[]) =>
  bootstrap('certs', 'rotate-ca', 'all', '--apply', '--yes', '--settle', '15s', ...options);

describe('a cluster with serverTLSBootstrap and a second scheduler', { timeout: 40 * 60_000 }, () => {
  beforeAll(async () => {
    await newHosts();
    await newHost('w1');
    const { nodes } = parse(readFileSync(join(CLUSTER, 'cluster.yaml'), 'utf8')).spec;
    edit({
      ...NO_SHUTDOWN_DELAY,
      'spec.nodes': [...nodes, { name: 'w1', role: 'worker', addresses: ['10.99.0.101'] }],
    });
    addCertificateUsers();
    must(await bootstrap('apply', '--yes'));
    // approves the requests that the kubelets have sent in the meantime
    must(await bootstrap('apply', '--yes'));
  }, 20 * 60_000);

  test('has verified kubelet logs and a working scheduler after the rotation', async () => {
    expect(must(await rotate('--restart-workloads')).stderr).toContain(
      'restarting the static pod second-scheduler on cp3',
    );
    await expectCertificateUsersWork([...NAMES, 'w1']);
    await waitUntilHealthy();
  });
});
