import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { bootstrap } from './bootstrap.ts';
import { must } from './cluster.ts';
import { kubectl, kubeJson } from './kube.ts';
import { HOME, KUBE_BIN } from './places.ts';
import { inHost, type Ran, rig, tryRig } from './rig.ts';
import { until } from './until.ts';

export const WORKER = 'w1';

/** The drop-in of the kubeadm package (kubernetes/release, cmd/krel/templates/latest/kubeadm/10-kubeadm.conf). */
const KUBEADM_CONF = `[Service]
Environment="KUBELET_KUBECONFIG_ARGS=--bootstrap-kubeconfig=/etc/kubernetes/bootstrap-kubelet.conf --kubeconfig=/etc/kubernetes/kubelet.conf"
Environment="KUBELET_CONFIG_ARGS=--config=/var/lib/kubelet/config.yaml"
EnvironmentFile=-/var/lib/kubelet/kubeadm-flags.env
EnvironmentFile=-/etc/sysconfig/kubelet
ExecStart=
ExecStart=/usr/bin/kubelet $KUBELET_KUBECONFIG_ARGS $KUBELET_CONFIG_ARGS $KUBELET_KUBEADM_ARGS $KUBELET_EXTRA_ARGS
`;

/** Starts a new host with a kubelet that belongs to no cluster. */
export async function newHost(name: string): Promise<void> {
  await rig('fresh', name);
  await rig('start', name);
  await inHost(name, 'sysctl -qw net.ipv4.ip_forward=1');
}

/** Adds `w2` to the cluster with `nodes add`, and waits until it is Ready. */
export async function addWorker(): Promise<Awaited<ReturnType<typeof bootstrap>>> {
  const added = must(await bootstrap('nodes', 'add', 'w2=10.99.0.102', '--role', 'worker', '--yes'));
  await until('w2 is Ready', async () =>
    /^w2 .* Ready$/m.test((await bootstrap('nodes', 'list')).stdout) ? true : undefined,
  );
  return added;
}

/** Starts a new host with the packages of Kubernetes installed, but not configured. */
export async function newWorkerHost(): Promise<void> {
  await newHost(WORKER);
  await rig('push', WORKER, join(KUBE_BIN, 'kubeadm'), '/usr/bin/kubeadm');
  const conf = join(HOME, '10-kubeadm.conf');
  writeFileSync(conf, KUBEADM_CONF);
  await rig('push', WORKER, conf, '/usr/lib/systemd/system/kubelet.service.d/10-kubeadm.conf');
  await inHost(WORKER, 'systemctl daemon-reload');
}

/** Removes the worker from the cluster and turns its host off. */
export async function removeWorker(): Promise<void> {
  await kubectl('delete', 'node', WORKER, '--ignore-not-found').catch(() => undefined);
  await rig('kill', WORKER);
}

/** Runs the command from `token create` on the worker. */
export async function joinWorker(): Promise<Ran & { readonly command: string }> {
  const { stdout } = must(await bootstrap('token', 'create'));
  const command = stdout.trim();
  const checks = '--ignore-preflight-errors=SystemVerification,ImagePull';
  return { command, ...(await tryRig('exec', WORKER, ...command.split(' '), checks)) };
}

export async function waitForWorker(): Promise<void> {
  await until(`${WORKER} is Ready`, async () => {
    const { status } = await kubeJson('get', 'node', WORKER);
    const isReady = (it: { type: string; status: string }) => it.type === 'Ready' && it.status === 'True';
    return status.conditions.some(isReady) || undefined;
  });
}
