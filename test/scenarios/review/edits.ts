import { createHash } from 'node:crypto';
import { FIELD_CHANGES } from '../../../src/config/field-changes.ts';
import { FIELD_ENTRIES } from '../../../src/config/fields.ts';
import type { Json } from '../../world/json.ts';

/** Values by path. `cp1.…` and `w1.…` are fields of these nodes, and `w2` is the whole entry of a worker. */
export type Edit = Readonly<Record<string, Json>>;

const kubeletText = (version: string) => `#!/bin/sh\necho Kubernetes ${version}\n`;

/** Takes the kubelet from a file in the repository. */
export const kubeletPackage = (version: string): Edit => ({
  'spec.packages.kubelet': {
    source: `kubelet-${version}`,
    sha256: createHash('sha256').update(kubeletText(version)).digest('hex'),
  },
});

export const VERSION = 'v1.34.3';
export const NEXT_VERSION = 'v1.35.3';

/** The files that the edits name. */
export const FILES = {
  ...Object.fromEntries([VERSION, NEXT_VERSION].map((each) => [`kubelet-${each}`, kubeletText(each)])),
  'containerd.toml': 'oom_score = -900\n',
  'quiet.yaml': 'apiVersion: bootstrap/v1alpha1\nkind: Profile\nspec: {scheduler: {extraArgs: {v: 1}}}\n',
};

const pod = (name: string) => ({
  apiVersion: 'v1',
  kind: 'Pod',
  metadata: { name },
  spec: { containers: [{ name, image: `${name}:1` }] },
});

const ADMISSION = 'apiVersion: apiserver.config.k8s.io/v1\nkind: AdmissionConfiguration\nplugins: []\n';
const SERVE = { 'spec.serve.endpoint': 'localhost:1' };
const FLANNEL = { 'spec.networking.plugin': 'flannel', 'spec.networking.podSubnet': '10.244.0.0/16' };
const EXTERNAL = { endpoints: ['https://127.0.0.1:1'], caFile: '/etc/kubernetes/pki/ca.crt' };

/** An edit for each field without a `sample`. A value that is not a map is that of the field itself. */
const VALUES: Readonly<Record<string, Edit | string | number | boolean | readonly Json[]>> = {
  apiVersion: 'bootstrap/v2',
  kind: 'Profile',
  'metadata.name': 'other',
  'spec.profiles': ['./quiet.yaml', './team.yaml'],
  'spec.values': { 'spec.values.site': 'eu' },
  'spec.kubernetesVersion': 'v1.36.2',
  'spec.upgrade': { 'spec.upgrade.from': 'v1.33.4' },
  'spec.bundle': { 'spec.bundle.file': 'missing.tar' },
  'spec.packages': kubeletPackage(VERSION),
  'spec.userData': { 'spec.userData.distribution': 'debian' },
  'spec.packages.openFirewalld': true,
  'spec.packages.permissiveSelinux': true,
  'spec.controlPlaneEndpoint': '127.0.0.1:ENDPOINT_PORT',
  'spec.nodes[]': { w2: true },
  'spec.nodes[].name': { 'w1.name': 'other' },
  'spec.nodes[].hostname': { 'cp1.hostname': 'cp1.example.com' },
  'spec.nodes[].role': { 'cp1.role': 'worker' },
  // the simulated kubelet never updates the first address of its Node
  'spec.nodes[].addresses': { 'w1.addresses': ['10.250.0.101', 'fd00::101'] },
  'spec.nodes[].labels': { 'w1.labels': { zone: 'a' } },
  'spec.nodes[].taints': { 'w1.taints': [{ key: 'busy', effect: 'NoSchedule' }] },
  'spec.transport': 'ssh',
  'spec.ssh': { 'spec.ssh.user': 'overridden-by-each-node' },
  'spec.loadBalancer.shutdownDelay': '1s',
  'spec.loadBalancer': { 'spec.loadBalancer.type': 'external' },
  'spec.networking.serviceSubnet': '10.112.0.0/16',
  'spec.networking.podSubnet': '10.244.0.0/16',
  'spec.networking.plugin': FLANNEL,
  'spec.networking.cilium': {
    'spec.networking.plugin': 'cilium',
    'spec.networking.cilium': { chart: 'oci://127.0.0.1:1/cilium', version: '1.18.0' },
  },
  'spec.charts': [{ name: 'a', namespace: 'a', chart: 'oci://127.0.0.1:1/a', version: '1.0.0' }],
  'spec.nodes[].providerID': { 'w1.providerID': 'fake://1' },
  'spec.networking.networkPolicy': { ...FLANNEL, 'spec.networking.networkPolicy': true },
  'spec.networking.vxlanPort': { ...FLANNEL, 'spec.networking.vxlanPort': 8473 },
  'spec.networking.dnsDomain': 'other.local',
  'spec.registryMirrors': { 'spec.registryMirrors': { 'quay.io': 'mirror.example.com/quay.io' } },
  'spec.registries': { 'spec.registries': { 'docker.io': { mirrors: ['mirror.example.com'] } } },
  'spec.httpProxy': { 'spec.httpProxy.url': 'http://127.0.0.1:1' },
  'spec.containerd': { 'spec.containerd.config': 'containerd.toml' },
  'spec.nodeGroups': { 'spec.nodeGroups.pool': { labels: { pool: 'a' } } },
  'spec.nodes[].group': { 'w1.group': 'gpu', 'spec.nodeGroups.gpu': { kubelet: { config: { maxPods: 50 } } } },
  'spec.apiServer': { 'spec.apiServer.extraArgs.v': 2 },
  'spec.apiServer.bindPort': { 'cp1.apiServer.bindPort': 1 },
  'spec.apiServer.extraArgs.admission-control-config-file': {
    'spec.apiServer.extraArgs.admission-control-config-file': '/etc/kubernetes/pki/admission.yaml',
    'spec.files': [{ path: '/etc/kubernetes/pki/admission.yaml', content: ADMISSION }],
  },
  'spec.apiServer.extraArgs.encryption-provider-config': '/etc/unmounted/encryption.yaml',
  'spec.apiServer.extraArgs.etcd-prefix': '/other',
  'spec.apiServer.extraArgs.service-account-issuer': 'https://tokens.example.com',
  'spec.apiServer.extraArgs.service-account-key-file': '/etc/kubernetes/pki/apiserver.crt',
  'spec.apiServer.extraArgs.api-audiences': 'sts.example.com',
  'spec.apiServer.extraArgs.tls-sni-cert-key':
    '/etc/kubernetes/pki/apiserver.crt,/etc/kubernetes/pki/apiserver.key:public.example.com',
  'spec.controllerManager': { 'spec.controllerManager.extraArgs.v': 2 },
  'spec.scheduler': { 'spec.scheduler.extraEnvs': [{ name: 'GOGC', value: '77' }] },
  'spec.etcd.local': { 'spec.etcd.local.extraArgs.snapshot-count': 777 },
  'spec.etcd.local.dataDir': '/var/lib/etcd-new',
  'spec.etcd.local.imageTag': '3.6.16-0',
  'spec.etcd.local.extraArgs.quota-backend-bytes': 4_000_000_000,
  'spec.etcd.local.extraArgs.wal-dir': '/var/lib/etcd/wal',
  'spec.etcd.local.extraArgs.initial-advertise-peer-urls': 'https://127.0.0.1:1',
  'spec.etcd.backup': { 'spec.etcd.backup.keep': 9 },
  'spec.etcd.external': { 'spec.etcd.external': EXTERNAL },
  'spec.etcd.external.endpoints': { 'spec.apiServer.extraArgs.etcd-servers': 'https://127.0.0.1:1' },
  'spec.encryption': { 'spec.encryption.provider': 'secretbox' },
  'spec.kubelet': { 'spec.kubelet.config.maxPods': 77 },
  'spec.kubelet.extraArgs.node-labels': 'a=b',
  'spec.kubelet.config.registerWithTaints': [{ key: 'new', effect: 'PreferNoSchedule' }],
  'spec.kubelet.config.cpuManagerPolicy': {
    'spec.kubelet.config.cpuManagerPolicy': 'static',
    'spec.kubelet.config.reservedSystemCPUs': '0',
  },
  'spec.kubelet.config.memoryManagerPolicy': {
    'spec.kubelet.config.memoryManagerPolicy': 'Static',
    'spec.kubelet.config.reservedMemory': [{ numaNode: 0, limits: { memory: '100Mi' } }],
  },
  'spec.kubelet.extraArgs.root-dir': '/var/lib/kubelet-new',
  'spec.kubelet.config.cgroupRoot': '/pods',
  'spec.kubelet.config.cgroupDriver': 'cgroupfs',
  'spec.kubelet.config.cgroupsPerQOS': {
    'spec.kubelet.config.cgroupsPerQOS': false,
    'spec.kubelet.config.enforceNodeAllocatable': [],
  },
  'spec.kubelet.config.podLogsDir': '/var/log/other-pods',
  'spec.kubelet.config.userNamespaces': { 'spec.kubelet.config.userNamespaces.idsPerPod': 131_072 },
  'spec.kubelet.config.enableControllerAttachDetach': false,
  'spec.kubelet.criSocket': 'unix:///var/run/crio/crio.sock',
  'spec.dns': { 'spec.dns.imageTag': 'v1.14.3' },
  'spec.images': { 'spec.images.kube-scheduler': `registry.k8s.io/kube-scheduler:${VERSION}@sha256:${'7'.repeat(64)}` },
  'spec.proxy.config': { 'spec.proxy.config.mode': 'nftables' },
  'spec.access.oidc': [{ issuer: 'https://127.0.0.1:1', clientID: 'kubernetes' }],
  'spec.access.admins': { 'spec.access.admins.users': ['ann'] },
  'spec.monitoring': {
    'spec.monitoring.serviceAccounts': ['monitoring/prometheus'],
    // the machines do not have the addresses of their nodes
    'spec.controllerManager.extraArgs.bind-address': '127.0.0.1',
    'spec.scheduler.extraArgs.bind-address': '127.0.0.1',
  },
  'spec.pki.encryption': 'age',
  'spec.timeouts': { 'spec.timeouts.controlPlaneComponentHealthCheck': '5m' },
  'spec.patches': [{ target: 'kube-scheduler', type: 'merge', patch: { metadata: { labels: { team: 'a' } } } }],
  'spec.files': [{ path: '/etc/motd', content: 'hello' }],
  'spec.staticPods': [{ manifest: pod('web') }],
  'spec.serve': { ...SERVE, 'spec.serve.httpCheckFrequency': '30s' },
  'spec.serve.endpoint': SERVE,
};

export const EDITS: ReadonlyMap<string, Edit> = new Map(
  Object.keys(FIELD_CHANGES).map((field) => {
    const value = VALUES[field] ?? FIELD_ENTRIES.find(([name]) => name === field)?.[1].sample;
    if (value === undefined) throw new Error(`${field} needs a sample in src/config/fields.ts, or an edit here`);
    const isEdit = typeof value === 'object' && !Array.isArray(value);
    return [field, isEdit ? (value as Edit) : { [field]: value }];
  }),
);
