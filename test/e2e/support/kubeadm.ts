import { randomBytes } from 'node:crypto';
import { mkdirSync, renameSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { bootstrap } from './bootstrap.ts';
import { ENDPOINT, must, NAMES, NODE_ADDRESSES, sshToRig } from './cluster.ts';
import { CLUSTER, HOME } from './places.ts';
import { inHost, rig } from './rig.ts';

const TOKEN = 'abcdef.0123456789abcdef';

/** The drop-in of the kubeadm package. */
const DROP_IN = `[Service]
Environment="KUBELET_KUBECONFIG_ARGS=--bootstrap-kubeconfig=/etc/kubernetes/bootstrap-kubelet.conf --kubeconfig=/etc/kubernetes/kubelet.conf"
Environment="KUBELET_CONFIG_ARGS=--config=/var/lib/kubelet/config.yaml"
EnvironmentFile=-/var/lib/kubelet/kubeadm-flags.env
ExecStart=
ExecStart=/usr/bin/kubelet $KUBELET_KUBECONFIG_ARGS $KUBELET_CONFIG_ARGS $KUBELET_KUBEADM_ARGS $KUBELET_EXTRA_ARGS
`;

const configuration = (
  certificateKey: string,
  podSubnet: string,
  version: string,
): string => `apiVersion: kubeadm.k8s.io/v1beta4
kind: ClusterConfiguration
kubernetesVersion: ${version}
controlPlaneEndpoint: ${ENDPOINT}
networking: {serviceSubnet: 10.32.0.0/16, podSubnet: ${podSubnet}}
# as with kubeadm 1.34.0; this image has no etcdutl
etcd: {local: {imageTag: 3.6.4-0}}
apiServer: {extraArgs: [{name: audit-log-maxage, value: "7"}]}
---
apiVersion: kubeadm.k8s.io/v1beta4
kind: InitConfiguration
certificateKey: ${certificateKey}
bootstrapTokens: [{token: ${TOKEN}}]
localAPIEndpoint: {advertiseAddress: ${NODE_ADDRESSES.cp1}}
---
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
failCgroupV1: false
---
apiVersion: kubeproxy.config.k8s.io/v1alpha1
kind: KubeProxyConfiguration
conntrack: {maxPerCore: 0}
`;

/** Writes a file on a host. */
async function put(host: string, path: string, content: string): Promise<void> {
  const file = join(CLUSTER, 'pushed');
  writeFileSync(file, content, { mode: 0o600 });
  await rig('push', host, file, path);
  rmSync(file);
}

/** Starts three new hosts like those with the packages of kubeadm. @param kubeletFlags are set in another drop-in */
export async function newKubeadmHosts(kubeletFlags?: string): Promise<void> {
  await rig('down');
  await rig('up', '3');
  rmSync(CLUSTER, { recursive: true, force: true });
  mkdirSync(CLUSTER, { recursive: true, mode: 0o700 });
  for (const name of NAMES) {
    await put(name, '/usr/lib/systemd/system/kubelet.service.d/10-kubeadm.conf', DROP_IN);
    const extra = `[Service]\nEnvironment="KUBELET_EXTRA_ARGS=${kubeletFlags}"\n`;
    if (kubeletFlags) await put(name, '/usr/lib/systemd/system/kubelet.service.d/15-extra.conf', extra);
    await inHost(name, 'sysctl -qw net.ipv4.ip_forward=1; systemctl daemon-reload; systemctl enable -q kubelet');
  }
}

/** Runs `kubeadm init` and two `join`, and copies admin.conf to the cluster directory. @param afterInit installs a pod network */
export async function createWithKubeadm(
  podSubnet = '10.244.0.0/16',
  afterInit?: () => Promise<unknown>,
): Promise<void> {
  const key = randomBytes(32).toString('hex');
  const version = (await inHost('cp1', 'kubeadm version -o short')).trim();
  await put('cp1', '/root/kubeadm.yaml', configuration(key, podSubnet, version));
  await inHost('cp1', 'kubeadm init --config /root/kubeadm.yaml --upload-certs --ignore-preflight-errors=all 2>&1');
  await rig('pull', 'cp1', '/etc/kubernetes/admin.conf', join(CLUSTER, 'admin.conf'));
  await afterInit?.();
  for (const name of NAMES.slice(1)) {
    const options = `--discovery-token-unsafe-skip-ca-verification --control-plane --certificate-key ${key}`;
    const where = `--apiserver-advertise-address ${NODE_ADDRESSES[name]} --ignore-preflight-errors=all`;
    await inHost(name, `kubeadm join ${ENDPOINT} --token ${TOKEN} ${options} ${where} 2>&1`);
  }
}

/** Runs `init --from-cluster` with the admin.conf of kubeadm. */
export async function initFromKubeadm() {
  // `bootstrap` generates a different admin.conf in the cluster directory
  const kubeconfig = join(HOME, 'kubeadm.conf');
  renameSync(join(CLUSTER, 'admin.conf'), kubeconfig);
  return must(await bootstrap('init', '--from-cluster', kubeconfig, '--set', `spec.ssh=${JSON.stringify(sshToRig())}`));
}
