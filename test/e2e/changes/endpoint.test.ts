import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import { bootstrap } from '../support/bootstrap.ts';
import { edit, ensureCluster, must } from '../support/cluster.ts';
import { figure } from '../support/figures.ts';
import { kubectl, kubeJson, staticPods } from '../support/kube.ts';
import { inHost } from '../support/rig.ts';
import { until } from '../support/until.ts';
import { joinWorker, newWorkerHost, removeWorker, WORKER } from '../support/worker.ts';

const SCENARIO = 'new control-plane endpoint';
const [OLD, NEW] = ['10.99.0.10:6443', 'api.rig.local:6443'];

const containers = async () => (await staticPods()).map(({ name, container }) => `${name} ${container}`);

/** Restarts the worker's kubelet, and waits until it has renewed its Lease. */
async function restartKubelet(): Promise<void> {
  const renewed = async () =>
    (await kubeJson('-n', 'kube-node-lease', 'get', 'lease', WORKER)).spec.renewTime as string;
  await inHost(WORKER, 'systemctl restart kubelet');
  // a worker that has just joined has none yet
  const before = await until('the worker has a Lease', renewed, 60);
  await until('the kubelet renews its Lease', async () => (await renewed()) !== before || undefined, 60);
}

describe('a different control-plane endpoint in a running cluster', { timeout: 20 * 60_000 }, () => {
  beforeAll(async () => {
    await ensureCluster();
    await newWorkerHost();
    expect((await joinWorker()).stdout).toContain('This node has joined the cluster');
    // the rig has no image of kube-proxy: its pods would be listed as clients of the old endpoint
    edit({ 'spec.proxy.disabled': true });
    await kubectl('-n', 'kube-system', 'delete', 'daemonset,configmap', 'kube-proxy');
  });
  afterAll(async () => {
    edit({ 'spec.controlPlaneEndpoint': OLD, 'spec.proxy.disabled': undefined });
    await removeWorker();
    must(await bootstrap('apply', '--yes'));
  });

  test('restarts no control-plane node, and a worker stays connected when its kubelet restarts', async () => {
    const before = await containers();
    edit({ 'spec.controlPlaneEndpoint': NEW });
    const ran = must(await bootstrap('apply', '--yes'));
    figure(SCENARIO, '`apply`', ran.seconds, 's');
    expect(await containers()).toEqual(before);
    await restartKubelet();
  });

  test('the clients of the old endpoint are reported, and it cannot be removed while they use it', async () => {
    const plan = await bootstrap('plan');
    expect(plan.stdout.replace(/\s+/g, ' ')).toContain(
      `${OLD} stays in the certificates (current: ${NEW}): ${WORKER} uses it`,
    );
    expect(await bootstrap('apply', '--yes', '--drop-endpoint', OLD)).toMatchObject({ status: 76 });
  });

  test('is used by the worker after the printed command; then the old name is removed from the certificates', async () => {
    await inHost(WORKER, `sed -i "s|server: .*|server: https://${NEW}|" /etc/kubernetes/kubelet.conf`);
    await restartKubelet();
    must(await bootstrap('apply', '--yes', '--drop-endpoint', OLD));
    const names = await inHost('cp1', 'openssl x509 -noout -ext subjectAltName -in /etc/kubernetes/pki/apiserver.crt');
    expect(names).toContain('api.rig.local');
    expect(names).not.toContain('10.99.0.10');
    await restartKubelet();
  });
});
