import schema from '../../src/config/cluster.schema.json' with { type: 'json' };
import type { RejectedField } from '../../src/config/field-changes.ts';
import { FIELD_ENTRIES } from '../../src/config/fields.ts';
import type { Json } from '../../src/util/json.ts';

export type Block = Readonly<Record<string, Json>>;

const COMPONENT: Block = {
  extraArgs: { v: 2 },
  extraEnvs: [
    { name: 'GOGC', value: '80' },
    { name: 'NODE_IP', valueFrom: { fieldRef: { fieldPath: 'status.hostIP' } } },
  ],
  extraVolumes: [
    {
      name: 'more',
      hostPath: '/etc/more',
      mountPath: '/etc/more',
      readOnly: true,
      pathType: 'DirectoryOrCreate',
    },
  ],
  resources: { requests: { cpu: '300m' }, limits: { memory: '2Gi' } },
};

/** Settings that can be overridden for a node. */
const BLOCKS: Block = {
  transport: 'ssh',
  ssh: {
    host: 'jump.example.com',
    port: 22,
    user: 'ubuntu',
    identityFile: '~/.ssh/one',
    jumpHost: 'one.example.com',
    configFile: 'ssh-1',
  },
  apiServer: { ...COMPONENT, bindPort: 6443, certSANs: ['api.example.com'] },
  controllerManager: COMPONENT,
  scheduler: COMPONENT,
  kubelet: {
    config: { maxPods: 100 },
    extraArgs: { v: 2 },
    criSocket: 'unix:///var/run/containerd/containerd.sock',
    installUnit: false,
    serverCertificates: false,
  },
};

const ETCD: Block = {
  ...COMPONENT,
  extraArgs: { 'log-level': 'info' },
  dataDir: '/var/lib/etcd',
  imageRepository: 'registry.k8s.io',
  imageTag: '3.6.8-0',
  serverCertSANs: ['etcd.example.com'],
  peerCertSANs: ['etcd.example.com'],
};

const WEB = {
  apiVersion: 'v1',
  kind: 'Pod',
  metadata: { name: 'web' },
  spec: { containers: [{ name: 'web', image: 'web:1' }] },
};

/** A spec in which every field has a value, so that each one can be changed. */
const FULL: Block = {
  ...BLOCKS,
  profiles: [],
  kubernetesVersion: 'v1.36.2',
  controlPlaneEndpoint: 'api.example.com:6443',
  nodes: [
    {
      ...BLOCKS,
      name: 'cp1',
      hostname: 'cp1.example.com',
      addresses: ['10.0.0.11'],
      role: 'control-plane',
      labels: { zone: 'a' },
      taints: [{ key: 'example.com/busy', value: 'yes', effect: 'NoSchedule' }],
      etcd: { local: ETCD },
    },
    { name: 'cp2', addresses: ['10.0.0.12'] },
    { name: 'cp3', addresses: ['10.0.0.13'] },
    { name: 'w1', role: 'worker', addresses: ['10.0.0.21'] },
  ],
  loadBalancer: { type: 'external' },
  networking: { serviceSubnet: '10.96.0.0/16', podSubnet: '10.244.0.0/16', dnsDomain: 'cluster.local' },
  imageRepository: 'registry.k8s.io',
  etcd: { local: ETCD },
  dns: { disabled: false, imageRepository: 'registry.k8s.io', imageTag: 'v1.14.2' },
  proxy: { disabled: false, config: { mode: 'iptables' } },
  pki: {
    algorithm: 'ECDSA-P256',
    serviceAccountAlgorithm: 'ECDSA-P256',
    caValidity: '87600h',
    certValidity: '8760h',
    extendOnNodes: false,
  },
  encryption: { provider: 'secretbox', resources: ['secrets'] },
  timeouts: { controlPlaneComponentHealthCheck: '4m' },
  hostCACertDirs: ['/usr/share/ca-certificates'],
  patches: [
    { target: 'kube-scheduler', type: 'merge', patch: { metadata: { labels: { team: 'a' } } }, nodes: ['cp1'] },
    { target: 'kube-scheduler', source: 'patch-1.yaml', nodes: ['cp2'] },
  ],
  files: [
    { path: '/etc/example/a', content: 'a', mode: '0644', owner: 'root:root', sensitive: false, nodes: ['cp1'] },
    { path: '/etc/example/b', source: 'file-1', nodes: ['cp2'] },
  ],
  staticPods: [
    { name: 'web', manifest: WEB, nodes: ['cp1'], via: 'file', stopped: false },
    { source: 'pod-1.yaml', nodes: ['cp2'] },
  ],
  serve: { endpoint: 'pods.example.com:8443', httpCheckFrequency: '20s' },
};

const node = (number: number): Block => ({ name: `cp${number}`, addresses: [`10.0.0.${10 + number}`] });
const WORKER: Block = { name: 'w1', role: 'worker', addresses: ['10.0.0.21'] };

/** A minimal spec. */
const PLAIN: Block = {
  kubernetesVersion: 'v1.36.2',
  controlPlaneEndpoint: 'api.example.com:6443',
  nodes: [node(1), node(2), node(3), WORKER],
  apiServer: { extraArgs: { 'encryption-provider-config': '/etc/kubernetes/pki/encryption.yaml' } },
};

const EXTERNAL: Block = {
  kubernetesVersion: 'v1.36.2',
  controlPlaneEndpoint: 'api.example.com:6443',
  nodes: [node(1), node(2), node(3), WORKER],
  etcd: {
    external: {
      endpoints: ['https://10.0.1.1:2379', 'https://10.0.1.2:2379'],
      caFile: '/etc/kubernetes/pki/etcd/ca.crt',
      certFile: '/etc/kubernetes/pki/apiserver-etcd-client.crt',
      keyFile: '/etc/kubernetes/pki/apiserver-etcd-client.key',
    },
  },
  encryption: { provider: 'kms', kms: { name: 'vault', endpoint: 'unix:///run/kms/vault.sock' } },
};

const FLANNEL: Block = { plugin: 'flannel', podSubnet: '10.244.0.0/16' };

const SINGLE: Block = { kubernetesVersion: 'v1.36.2', nodes: [node(1)], networking: { ...FLANNEL, vxlanPort: 8473 } };

const HELD: Block = {
  ...PLAIN,
  controlPlaneEndpoint: '10.0.0.10',
  loadBalancer: { type: 'kube-vip', bgp: { as: 65000, peers: [{ address: '10.0.0.1', as: 65001 }] } },
};

const BALANCED: Block = {
  ...PLAIN,
  controlPlaneEndpoint: '10.0.0.10:8443',
  loadBalancer: { type: 'haproxy-keepalived' },
};

const COMPANY: Block = {
  ...PLAIN,
  nodes: [node(1), node(2), node(3), { ...WORKER, group: 'gpu' }],
  httpProxy: { url: 'http://proxy.example.com:3128' },
  nodeGroups: { gpu: {}, other: { kubelet: { config: { maxPods: 50 } } } },
};

/** Running clusters by their spec. */
export const SITES = {
  full: FULL,
  plain: PLAIN,
  external: EXTERNAL,
  single: SINGLE,
  held: HELD,
  balanced: BALANCED,
  company: COMPANY,
};
export type Site = keyof typeof SITES;

/** Files next to the cluster file. */
export const BESIDE: Readonly<Record<string, string>> = {
  'ssh-1': 'Host *\n  Compression yes\n',
  'ssh-2': 'Host *\n  Compression no\n',
  'patch-1.yaml': 'metadata: {labels: {team: b}}\n',
  'patch-2.yaml': 'metadata: {labels: {team: c}}\n',
  'containerd.toml': 'oom_score = -900\n',
  'file-1': 'one\n',
  'file-2': 'two\n',
  'pod-1.yaml': 'apiVersion: v1\nkind: Pod\nmetadata: {name: one}\nspec: {containers: [{name: one, image: one:1}]}\n',
  'pod-2.yaml': 'apiVersion: v1\nkind: Pod\nmetadata: {name: one}\nspec: {containers: [{name: one, image: one:2}]}\n',
};

const OF_COMPONENTS: Block = {
  extraArgs: { v: 3 },
  'extraEnvs[0].name': 'GOMAXPROCS',
  'extraEnvs[0].value': '90',
  'extraEnvs[1].valueFrom': { fieldRef: { fieldPath: 'status.podIP' } },
  'extraVolumes[0].name': 'other',
  'extraVolumes[0].hostPath': '/etc/other',
  'extraVolumes[0].mountPath': '/etc/other',
  'extraVolumes[0].readOnly': false,
  'extraVolumes[0].pathType': 'Directory',
  'resources.requests': { cpu: '400m' },
  'resources.limits': { memory: '3Gi' },
};

const below = (prefix: string, samples: Block): Block =>
  Object.fromEntries(Object.entries(samples).map(([path, value]) => [`${prefix}.${path}`, value]));

/** Fields that can be set in the spec and for a single node. */
const OF_BLOCKS: Block = {
  ...below('apiServer', { ...OF_COMPONENTS, bindPort: 7443, certSANs: ['other.example.com'] }),
  ...below('controllerManager', OF_COMPONENTS),
  ...below('scheduler', OF_COMPONENTS),
  ...below('etcd.local', {
    ...OF_COMPONENTS,
    extraArgs: { 'log-level': 'warn' },
    dataDir: '/var/lib/etcd-new',
    imageRepository: 'mirror.example.com',
    imageTag: '3.6.16-0',
    serverCertSANs: ['other.example.com'],
    peerCertSANs: ['other.example.com'],
  }),
  ...below('kubelet', {
    config: { maxPods: 90 },
    extraArgs: { v: 3 },
    criSocket: 'unix:///run/containerd/containerd.sock',
    installUnit: true,
    serverCertificates: true,
  }),
  ...below('ssh', {
    host: 'other.example.com',
    port: 2222,
    user: 'root',
    identityFile: '~/.ssh/two',
    jumpHost: 'two.example.com',
    configFile: 'ssh-2',
  }),
};

/** A different valid value for the fields whose `sample` is missing, or needs a certain cluster; for lists, for one entry. */
const OF_SITES: Readonly<Record<Site, Block>> = {
  full: {
    'metadata.name': 'other',
    ...below('spec', {
      ...OF_BLOCKS,
      ...below('etcd.backup', {
        schedule: 'weekly',
        keep: 9,
        directory: '/srv/etcd',
        command: ['/usr/local/bin/keep-etcd'],
      }),
      ...below('nodes[0]', {
        ...OF_BLOCKS,
        transport: 'local',
        hostname: 'other.example.com',
        labels: { zone: 'b' },
        'taints[0].key': 'example.com/idle',
        'taints[0].value': 'no',
        'taints[0].effect': 'PreferNoSchedule',
      }),
      profiles: ['ha'],
      controlPlaneEndpoint: 'other.example.com:6443',
      'loadBalancer.interface': 'eth1',
      'networking.plugin': 'flannel',
      'networking.serviceSubnet': '10.96.0.0/14',
      'networking.podSubnet': '10.244.0.0/15',
      'networking.dnsDomain': 'other.local',
      'dns.imageRepository': 'mirror.example.com',
      'dns.imageTag': 'v1.14.3',
      'proxy.config': { mode: 'nftables' },
      'monitoring.serviceAccounts': ['monitoring/prometheus'],
      'pki.serviceAccountAlgorithm': 'RSA-2048',
      'encryption.provider': 'aescbc',
      'encryption.resources': ['secrets', 'configmaps'],
      'timeouts.controlPlaneComponentHealthCheck': '5m',
      'patches[0].target': 'kube-controller-manager',
      'patches[0].patch': { metadata: { labels: { team: 'z' } } },
      'patches[1].source': 'patch-2.yaml',
      'patches[0].nodes': ['cp3'],
      'files[0].path': '/etc/example/c',
      'files[0].content': 'c',
      'files[1].source': 'file-2',
      'files[0].mode': '0600',
      'files[0].owner': 'root:adm',
      'files[0].sensitive': true,
      'files[0].nodes': ['cp3'],
      'staticPods[0].name': 'other',
      'staticPods[1].source': 'pod-2.yaml',
      'staticPods[0].manifest': { ...WEB, metadata: { name: 'web', labels: { a: 'b' } } },
      'staticPods[0].nodes': ['cp3'],
      'staticPods[0].via': 'http',
      'staticPods[0].stopped': true,
      'serve.endpoint': 'other.example.com:8443',
      'serve.httpCheckFrequency': '30s',
    }),
  },
  plain: {
    'spec.loadBalancer.shutdownDelay': '1m',
    'spec.nodes[0].name': 'cp9',
    'spec.kubernetesVersion': 'v1.37.4',
    'spec.imageRepository': 'mirror.example.com',
    'spec.thirdPartyImages': 'upstream',
    'spec.cloudProvider': 'external',
    'spec.nodes[0].providerID': 'hcloud://4711',
    'spec.values': { logLevel: 4 },
    'spec.nodes[0].values': { logLevel: 5 },
    'spec.extraImages': ['quay.io/calico/node:v3.30.0'],
    'spec.registryMirrors': { 'docker.io': 'mirror.example.com/docker.io' },
  },
  company: below('spec', {
    registries: { 'docker.io': { mirrors: ['mirror.example.com'] } },
    'httpProxy.url': 'http://other.example.com:3128',
    'httpProxy.noProxy': ['.example.com'],
    'containerd.config': 'containerd.toml',
    nodeGroups: { gpu: { labels: { gpu: 'yes' }, containerd: { config: 'containerd.toml' } } },
    'nodes[3].group': 'other',
  }),
  external: {
    'spec.nodes[0].role': 'node',
    'spec.etcd.external.endpoints': ['https://10.0.1.2:2379', 'https://10.0.1.3:2379'],
    'spec.etcd.external.caFile': '/etc/kubernetes/pki/other-ca.crt',
    'spec.etcd.external.certFile': '/etc/kubernetes/pki/other.crt',
    'spec.etcd.external.keyFile': '/etc/kubernetes/pki/other.key',
    'spec.encryption.kms.name': 'other',
    'spec.encryption.kms.endpoint': 'unix:///run/kms/other.sock',
  },
  single: {
    'spec.transport': 'local',
    'spec.nodes[0].addresses': ['10.0.0.19'],
    'spec.networking.vxlanPort': 8472,
    'spec.networking.blockMetadata': true,
    'spec.networking.networkPolicy': true,
  },
  held: {
    'spec.loadBalancer.interface': 'eth1',
    'spec.loadBalancer.services': true,
    'spec.loadBalancer.bgp.as': 65010,
    'spec.loadBalancer.bgp.peers[0].address': '10.0.0.2',
    'spec.loadBalancer.bgp.peers[0].as': 65011,
  },
  balanced: { 'spec.loadBalancer.keepalivedImage': 'mirror.example.com/keepalived:2' },
};

const declared = FIELD_ENTRIES.flatMap(([field, { sample }]) =>
  sample === undefined || Object.values(OF_SITES).some((samples) => field in samples) ? [] : [[field, sample]],
);
export const SAMPLES: typeof OF_SITES = { ...OF_SITES, full: { ...OF_SITES.full, ...Object.fromEntries(declared) } };

const CHART_FIELDS = ['chart', 'repository', 'version', 'values', 'valuesFiles', 'skipCRDs', 'updates'];

/** Fields with only one valid value, or whose value can only change together with another field. */
export const ALONE: readonly string[] = [
  'apiVersion',
  'kind',
  'spec.loadBalancer.type',
  'spec.patches[].type',
  // affects the cluster directory, but no nodes: test/cli/pki/encryption.test.ts
  'spec.pki.encryption',
  // test/cli/exceptions.test.ts
  ...['code', 'setting'].map((name) => `spec.exceptions[].${name}`),
  'spec.upgrade.from',
  'spec.upgrade.since',
  'spec.upgrade.soak',
  'spec.upgrade.finished',
  // test/integration/charts.test.ts
  ...['name', 'namespace', ...CHART_FIELDS].map((name) => `spec.charts[].${name}`),
  ...CHART_FIELDS.map((name) => `spec.networking.cilium.${name}`),
  // test/cli/user-data-settings.test.ts and test/integration/user-data-bucket.test.ts
  ...['provider', 'format', 'distribution', 'merge', 'secrets'].flatMap((name) => [
    `spec.userData.${name}`,
    `spec.nodeGroups.NAME.userData.${name}`,
  ]),
  'spec.userData.url',
  ...['endpoint', 'region', 'bucket', 'prefix', 'caFile'].map((name) => `spec.userData.s3.${name}`),
  // test/integration/bucket.test.ts
  ...['endpoint', 'region', 'bucket', 'prefix', 'caFile'].map((name) => `spec.etcd.backup.s3.${name}`),
  'spec.etcd.backup.recipients',
  // test/cli/access.test.ts and test/integration/access.test.ts
  ...['issuer', 'clientID', 'usernameClaim', 'groupsClaim', 'prefix', 'scopes', 'caFile'].map(
    (name) => `spec.access.oidc[].${name}`,
  ),
  ...['users', 'groups'].map((name) => `spec.access.admins.${name}`),
  // a pin must have the tag that the cluster needs: test/cli/image-pins.test.ts
  ...Object.keys(schema.$defs.spec.properties.images.properties).map((name) => `spec.images.${name}`),
  // these do not change files: test/machines and test/e2e
  'spec.bundle.file',
  'spec.bundle.url',
  ...['repository', 'key', 'kubelet.source', 'kubelet.sha256', 'drain'].map((name) => `spec.packages.${name}`),
  ...['openFirewalld', 'permissiveSelinux'].map((name) => `spec.packages.${name}`),
  ...['name', 'aptRepository', 'dnfRepository', 'version', 'source', 'sha256'].map(
    (name) => `spec.packages.containerd.${name}`,
  ),
];

/** More changes that are rejected in a running cluster, with the field that the error must name. */
export const DANGERS: readonly (readonly [site: Site, path: string, value: Json, field: RejectedField])[] = [
  [
    'plain',
    'spec.nodes',
    [node(1), { ...node(2), role: 'worker' }, { ...node(3), role: 'worker' }],
    'spec.nodes[].role',
  ],
  ['plain', 'spec.nodes', [{ ...node(1), name: 'cp2' }, { ...node(2), name: 'cp1' }, node(3), WORKER], 'spec.ssh'],
  ['held', 'spec.loadBalancer', { type: 'external' }, 'spec.loadBalancer'],
  ['held', 'spec.controlPlaneEndpoint', '10.0.0.20', 'spec.loadBalancer'],
  ['balanced', 'spec.loadBalancer', { type: 'external' }, 'spec.loadBalancer'],
  ['balanced', 'spec.controlPlaneEndpoint', '10.0.0.10:9443', 'spec.loadBalancer'],
  ['plain', 'spec.kubernetesVersion', 'v1.34.10', 'spec.kubernetesVersion'],
  ['plain', 'spec.upgrade.from', 'v1.35.10', 'spec.upgrade'],
  ['plain', 'spec.etcd.local.imageTag', '3.5.33-0', 'spec.etcd.local.imageTag'],
  ['plain', 'spec.networking.serviceSubnet', '10.112.0.0/16', 'spec.networking.serviceSubnet'],
  ['plain', 'spec.networking.podSubnet', '10.245.0.0/16', 'spec.networking.podSubnet'],
  ['single', 'spec.networking', FLANNEL, 'spec.networking.vxlanPort'],
  ['plain', 'spec.apiServer.bindPort', 7443, 'spec.apiServer.bindPort'],
  ['plain', 'spec.apiServer.extraArgs', {}, 'spec.apiServer.extraArgs.encryption-provider-config'],
  ['plain', 'spec.apiServer.extraArgs.etcd-prefix', '/other', 'spec.apiServer.extraArgs.etcd-prefix'],
  [
    'plain',
    'spec.apiServer.extraArgs.service-account-issuer',
    'https://tokens.example.com',
    'spec.apiServer.extraArgs.service-account-issuer',
  ],
  [
    'plain',
    'spec.apiServer.extraArgs.service-account-key-file',
    '/etc/kubernetes/pki/other.pub',
    'spec.apiServer.extraArgs.service-account-key-file',
  ],
  ['plain', 'spec.apiServer.extraArgs.api-audiences', 'sts.example.com', 'spec.apiServer.extraArgs.api-audiences'],
  ['plain', 'spec.etcd.local.extraArgs.wal-dir', '/var/lib/etcd/wal', 'spec.etcd.local.extraArgs.wal-dir'],
  ['plain', 'spec.etcd.local.extraArgs.data-dir', '/var/lib/etcd/other', 'spec.etcd.local.dataDir'],
  ['plain', 'spec.apiServer.extraArgs.secure-port', 7443, 'spec.apiServer.bindPort'],
  ['plain', 'spec.apiServer.extraArgs.etcd-servers', 'https://10.0.1.1:2379', 'spec.etcd.external.endpoints'],
  ['plain', 'spec.kubelet.config.containerRuntimeEndpoint', 'unix:///var/run/crio/crio.sock', 'spec.kubelet.criSocket'],
  ['plain', 'spec.kubelet.criSocket', 'unix:///var/run/crio/crio.sock', 'spec.kubelet.criSocket'],
  ['plain', 'spec.etcd', EXTERNAL['etcd'] ?? null, 'spec.etcd.external.endpoints'],
  ['external', 'spec.etcd', {}, 'spec.etcd.external.endpoints'],
  ['single', 'spec.encryption', { provider: 'secretbox' }, 'spec.encryption'],
  ['external', 'spec.etcd.external.endpoints', ['https://10.0.2.1:2379'], 'spec.etcd.external.endpoints'],
];
