import { rmSync } from 'node:fs';
import { join } from 'node:path';
import { expect, test } from 'vitest';
import { bootstrap } from '../support/bootstrap.ts';
import { edit, must, NO_SHUTDOWN_DELAY, NODE_ADDRESSES, newHosts, waitUntilHealthy } from '../support/cluster.ts';
import { filesOn, kubectl, kubeJson } from '../support/kube.ts';
import { CLUSTER } from '../support/places.ts';
import { rig } from '../support/rig.ts';
import { journal } from '../support/rotation.ts';
import { until } from '../support/until.ts';
import { newHost, WORKER, waitForWorker } from '../support/worker.ts';

const FLAG = 'spec.apiServer.extraArgs.client-ca-file';

const rotate = () =>
  bootstrap('certs', 'rotate-ca', 'kubernetes', '--apply', '--yes', '--restart-workloads', '--settle', '15s');

const renewedAt = async (): Promise<string> =>
  (await kubeJson('get', 'lease', WORKER, '-n', 'kube-node-lease')).spec.renewTime;

test('a rotation waits until client-ca-file has both CAs, and keeps the worker', { timeout: 30 * 60_000 }, async () => {
  await newHosts();
  await rig('kill', 'cp2', 'cp3');
  await newHost(WORKER);
  for (const name of ['pki', 'nodes', 'admin.conf', 'super-admin.conf', '.bootstrap-version'])
    rmSync(join(CLUSTER, name), { recursive: true });
  edit({
    ...NO_SHUTDOWN_DELAY,
    'spec.profiles': ['single'],
    'spec.nodes': [
      { name: 'cp1', addresses: [NODE_ADDRESSES.cp1] },
      { name: WORKER, role: 'worker', addresses: ['10.99.0.101'] },
    ],
    [FLAG]: '/etc/kubernetes/pki/ca.crt',
  });
  must(await bootstrap('init'));
  expect(must(await bootstrap('apply', '--yes')).stderr).toContain('--client-ca-file');
  await waitForWorker();

  const before = await filesOn('cp1');
  const rejected = await rotate();
  expect(rejected, rejected.stderr).toMatchObject({ status: 76, stderr: expect.stringContaining(FLAG) });
  expect(await filesOn('cp1')).toEqual(before);
  expect(journal()).toBeUndefined();

  edit({ [FLAG]: /write\s+(\S+)\s+instead/.exec(rejected.stderr)?.[1] });
  must(await bootstrap('apply', '--yes'));
  must(await rotate());
  expect(journal()).toBeUndefined();

  // a Node stays Ready for some time after its kubelet was locked out
  const last = await renewedAt();
  await until('the worker renews its Lease', async () => (await renewedAt()) !== last || undefined, 30);
  await kubectl('wait', 'node', WORKER, '--for=condition=Ready', '--timeout=0s');
  await waitUntilHealthy();
});
