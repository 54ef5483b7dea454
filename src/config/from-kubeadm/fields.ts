import { suggest } from '../../util/advice.ts';

/**
 * For each field of a kubeadm configuration: where it goes in the cluster file, or the reason why it is not carried over.
 * `sort-fields.ts` applies this table. A field is "carried over" if the new cluster file gets its value.
 */

interface CarriedField {
  /** The path in the cluster file. `spec.nodes[]` is the entry of the node that the document describes. */
  readonly to: string;
  /** How the value is converted. `args`: to a map of flags. `lowercase`: to lower case, as kubeadm does (GetHostname, LowercaseSANs). `tag`: without a digest. */
  readonly as?: 'args' | 'lowercase' | 'tag';
  /** The values that mean the same as bootstrap's own behavior. A field with such a value is skipped without a report. */
  readonly same?: string | number | boolean | readonly string[];
}

/** A field is either carried over to a place in the cluster file, or has a reason why not. */
export type Field = CarriedField | (Pick<CarriedField, 'same'> & { readonly message: string });

/** The fields of a kubeadm document, by their paths. One table serves all API versions, and lists the fields of all of them. */
type Fields = Readonly<Record<string, Field>>;

/** Table entries for fields that have the same path in the cluster file, below `spec`. White space separates the `paths`. */
function atSamePath(paths: string, details: Omit<CarriedField, 'to'> = {}): Fields {
  return Object.fromEntries(paths.split(/\s+/).map((path) => [path, { to: `spec.${path}`, ...details }]));
}

const NO_PULL = 'the kubelet pulls the images, with the pull policy of the pods (IfNotPresent)';
const NO_WAIT = 'only kubeadm commands use this timeout';
const NO_UPLOAD = 'bootstrap does not upload certificates to the cluster: it installs them on each node';

const CLUSTER: Fields = {
  clusterName: { to: 'metadata.name' },
  ...atSamePath('kubernetesVersion controlPlaneEndpoint imageRepository'),
  ...atSamePath('networking.serviceSubnet networking.podSubnet networking.dnsDomain'),
  ...atSamePath('apiServer.extraArgs controllerManager.extraArgs scheduler.extraArgs etcd.local.extraArgs', {
    as: 'args',
  }),
  ...atSamePath('apiServer.extraEnvs controllerManager.extraEnvs scheduler.extraEnvs etcd.local.extraEnvs'),
  ...atSamePath('apiServer.extraVolumes controllerManager.extraVolumes scheduler.extraVolumes'),
  ...atSamePath('apiServer.certSANs etcd.local.serverCertSANs etcd.local.peerCertSANs', { as: 'lowercase' }),
  // v1beta4 renamed it to timeouts.controlPlaneComponentHealthCheck; 0 means unset (conversion.go of v1beta3)
  'apiServer.timeoutForControlPlane': { to: 'spec.timeouts.controlPlaneComponentHealthCheck', same: '0s' },
  ...atSamePath('etcd.local.dataDir etcd.local.imageRepository'),
  ...atSamePath('etcd.local.imageTag', { as: 'tag' }),
  ...atSamePath('etcd.external.endpoints etcd.external.caFile etcd.external.certFile etcd.external.keyFile'),
  'etcd.external.httpEndpoints': { message: 'only the etcd health checks of kubeadm use them' },
  encryptionAlgorithm: { to: 'spec.pki.algorithm' },
  certificateValidityPeriod: { to: 'spec.pki.certValidity' },
  caCertificateValidityPeriod: { to: 'spec.pki.caValidity' },
  'featureGates.PublicKeysECDSA': { to: 'spec.pki.algorithm' },
  'featureGates.RootlessControlPlane': {
    message: 'the control plane runs as root; use spec.patches to change this',
    same: false,
  },
  'featureGates.NodeLocalCRISocket': {
    message: 'the kubelet configuration on the node always contains the socket of the container runtime',
    same: true,
  },
  certificatesDir: {
    message: 'on the nodes, certificates are always under /etc/kubernetes/pki',
    same: '/etc/kubernetes/pki',
  },
  'dns.type': { message: 'only CoreDNS is supported', same: 'CoreDNS' },
  ...atSamePath('dns.imageRepository'),
  ...atSamePath('dns.imageTag', { as: 'tag' }),
  ...atSamePath('dns.disabled proxy.disabled', { same: false }),
  useHyperKubeImage: { message: 'this image no longer exists; each component has its own', same: false },
};

/** Fields that InitConfiguration and JoinConfiguration share. */
const NODE: Fields = {
  'nodeRegistration.name': { to: 'spec.nodes[].name', as: 'lowercase' },
  'nodeRegistration.criSocket': {
    to: 'spec.nodes[].kubelet.criSocket',
    // dockershim was the default before Kubernetes 1.24, which removed it
    same: ['unix:///var/run/containerd/containerd.sock', 'unix:///var/run/dockershim.sock', '/var/run/dockershim.sock'],
  },
  'nodeRegistration.taints': { to: 'spec.nodes[].taints' },
  'nodeRegistration.kubeletExtraArgs': { to: 'spec.nodes[].kubelet.extraArgs', as: 'args' },
  'nodeRegistration.ignorePreflightErrors': {
    message: `bootstrap has its own preflight checks, which ${suggest('bootstrap apply --force')} ignores`,
  },
  'nodeRegistration.imagePullPolicy': { message: NO_PULL, same: 'IfNotPresent' },
  'nodeRegistration.imagePullSerial': { message: NO_PULL, same: true },
  'timeouts.kubeletHealthCheck': { message: NO_WAIT, same: '4m' },
  'timeouts.kubernetesAPICall': { message: NO_WAIT, same: '1m' },
  'timeouts.etcdAPICall': { message: NO_WAIT, same: '2m' },
  'timeouts.tlsBootstrap': { message: NO_WAIT, same: '5m' },
  'timeouts.discovery': { message: NO_WAIT, same: '5m' },
  'timeouts.upgradeManifests': { message: NO_WAIT, same: '5m' },
  dryRun: { message: `use ${suggest('bootstrap apply --dry-run')}`, same: false },
  // has no single target: PHASES in nodes.ts maps each phase to fields
  skipPhases: { to: '' },
  'patches.directory': {
    message:
      'copy the patches into spec.patches (write a strategic merge patch that changes a list, such as containers, as a JSON patch with `type: json`)',
  },
};

const INIT: Fields = {
  ...NODE,
  'timeouts.controlPlaneComponentHealthCheck': { to: 'spec.timeouts.controlPlaneComponentHealthCheck' },
  'localAPIEndpoint.advertiseAddress': { to: 'spec.nodes[].addresses' },
  'localAPIEndpoint.bindPort': { to: 'spec.nodes[].apiServer.bindPort', same: 6443 },
  bootstrapTokens: { message: `create tokens on the running cluster with ${suggest('bootstrap token create')}` },
  certificateKey: { message: NO_UPLOAD },
};

const JOIN: Fields = {
  ...NODE,
  'timeouts.controlPlaneComponentHealthCheck': {
    message: 'it applies to the whole cluster; the value in the InitConfiguration is used',
    same: '4m',
  },
  'controlPlane.localAPIEndpoint.advertiseAddress': { to: 'spec.nodes[].addresses' },
  'controlPlane.localAPIEndpoint.bindPort': { to: 'spec.nodes[].apiServer.bindPort', same: 6443 },
  'controlPlane.certificateKey': { message: NO_UPLOAD },
  caCertPath: {
    message: 'the cluster CA is always in /etc/kubernetes/pki/ca.crt',
    same: '/etc/kubernetes/pki/ca.crt',
  },
  discovery: { message: 'bootstrap installs all files that kubeadm would download from a running control-plane node' },
};

/** The kinds with fields that are carried over. Source: types.go of kubeadm v1beta2 (1.26), v1beta3 and v1beta4 (1.36). */
export const KUBEADM_FIELDS = {
  ClusterConfiguration: new Map(Object.entries(CLUSTER)),
  InitConfiguration: new Map(Object.entries(INIT)),
  JoinConfiguration: new Map(Object.entries(JOIN)),
} as const;

export type Kind = keyof typeof KUBEADM_FIELDS;

/** Kinds that are not carried over, with the reason. */
export const UNSUPPORTED_KINDS: ReadonlyMap<string, string> = new Map([
  ['ClusterStatus', 'only kubeadm 1.21 and older use it'],
  ['ResetConfiguration', 'only `kubeadm reset` uses it'],
  ['UpgradeConfiguration', 'only `kubeadm upgrade` uses it'],
]);
