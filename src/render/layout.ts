import type { JsonMap } from '../util/json.ts';

/** Paths on a node. Templates contain the same paths; tests verify that they match. */
export const KUBERNETES = '/etc/kubernetes';
export const PKI = `${KUBERNETES}/pki`;
export const ETCD_PKI = `${PKI}/etcd`;
export const API_SERVER_CERTIFICATE = `${PKI}/apiserver.crt`;
/** The certificates and keys that each control-plane component needs, with spec.leastPrivilege. */
export const PKI_PARTS = `${PKI}/for`;
/** The certificates and keys of an etcd that does not run as root: files in `PKI` belong to root. */
export const ETCD_PART = `${KUBERNETES}/etcd`;
/** Declares the user of etcd, so that it has a name on the machine (sysusers.d(5)). */
export const ETCD_USER_FILE = '/etc/sysusers.d/etcd.conf';
/** Files for flags of kube-apiserver, rendered from templates/policy. */
export const POLICIES = `${KUBERNETES}/policy`;
/** Current and old API endpoints, on control-plane nodes of clusters whose endpoint has changed. */
export const ENDPOINTS_FILE = `${PKI}/endpoints.json`;
/** An EncryptionConfiguration; the API server reloads it automatically. */
export const ENCRYPTION_CONFIG = `${PKI}/encryption/config.yaml`;
/** The names of its providers, without their keys. */
export const ENCRYPTION_PROVIDERS = `${PKI}/encryption/providers`;
/** The pinned image from which restores take etcdutl, if etcd's own image has none. */
export const ETCDUTL_IMAGE_FILE = `${KUBERNETES}/etcdutl-image`;
export const MANIFESTS = `${KUBERNETES}/manifests`;
/** Manifests of stopped pods. */
export const STOPPED_PODS = `${KUBERNETES}/stopped-pods`;
/** A directory with CAs that the kubelet trusts, in addition to the machine's, if it gets pods by URL. */
export const POD_SERVER_CA = `${KUBERNETES}/static-pods-ca`;
export const POD_SERVER_BUNDLE = `${POD_SERVER_CA}/ca-bundle.crt`;
/** Configuration of HAProxy and keepalived; each can only access its own directory. */
export const HAPROXY_DIR = `${KUBERNETES}/haproxy`;
export const KEEPALIVED_DIR = `${KUBERNETES}/keepalived`;
export const HAPROXY_MANIFEST = `${MANIFESTS}/haproxy.yaml`;
export const KEEPALIVED_MANIFEST = `${MANIFESTS}/keepalived.yaml`;
export const SSL_CERTS = '/etc/ssl/certs';
export const KUBELET_CONFIG = '/var/lib/kubelet/config.yaml';
export const KUBELET_KUBECONFIG = `${KUBERNETES}/kubelet.conf`;
/** The kubelet's first client certificate; those that it requests itself are in /var/lib/kubelet/pki. */
export const KUBELET_CLIENT_CERTIFICATE = `${PKI}/kubelet/client.crt`;
export const KUBELET_CLIENT_KEY = `${PKI}/kubelet/client.key`;
export const KUBELET_UNIT = '/etc/systemd/system/kubelet.service';
export const KUBELET_DROP_IN = '/etc/systemd/system/kubelet.service.d/20-bootstrap.conf';
/** A symbolic link to the file with the name servers for pods; the kubelet's drop-in updates it at every start. */
export const RESOLV_CONF = '/run/kubelet-resolv.conf';
/** The service that takes etcd snapshots, and its timer; managed by templates/node/node.sh. */
export const BACKUP_SERVICE = '/etc/systemd/system/bootstrap-backup.service';
export const BACKUP_TIMER = '/etc/systemd/system/bootstrap-backup.timer';
/** The files of spec.pki.extendOnNodes. templates/node/parts/timers.sh starts the timer. */
export const EXTENSION_SCRIPT = `${KUBERNETES}/extend-certificates.sh`;
export const EXTENSION_SERVICE = '/etc/systemd/system/bootstrap-extend.service';
export const EXTENSION_TIMER = '/etc/systemd/system/bootstrap-extend.timer';
export const EXTENSION_START = '/etc/systemd/system/multi-user.target.d/bootstrap-extend.conf';
export const AUTHENTICATION_CONFIG = `${KUBERNETES}/policy/authentication.yaml`;
/** With spec.access.oidc: the part of that file which kube-apiserver does not reload. Only a change of this copy restarts it. */
export const AUTHENTICATION_AT_START = `${KUBERNETES}/policy/authentication-at-start.yaml`;
/** The settings of spec.etcd.backup.s3. */
export const BUCKET_DIR = '/etc/kubernetes/backup';
export const BUCKET_LOGIN_FILE = `${BUCKET_DIR}/login`;

/** The label of a Node from user-data that still lacks its timers (src/output/user-data/upkeep.ts). */
export const UPKEEP_LABEL = 'bootstrap/upkeep';

/** Revisions, locks and the state of unfinished changes, managed by node.sh. */
export const NODE_STATE = '/var/lib/bootstrap';
/** The snapshots that `apply --frozen` takes before a change, unless the cluster directory keeps them. */
export const AUTOMATIC_SNAPSHOTS = '/var/lib/bootstrap-snapshots';

/**
 * Ports that kubeadm does not change (cmd/kubeadm/app/constants), those of kube-proxy with default settings, of HAProxy on
 * loopback, and of the proxies of `spec.monitoring`.
 */
export const PORTS = {
  apiServer: 6443,
  etcdClient: 2379,
  etcdPeer: 2380,
  etcdMetrics: 2381,
  controllerManager: 10257,
  scheduler: 10259,
  kubelet: 10250,
  kubeletHealth: 10248,
  proxyMetrics: 10249,
  proxyHealth: 10256,
  ownBalancer: 7445,
  haproxyHealth: 7446,
  etcdMetricsProxy: 2382,
  nodeMetricsProxy: 10349,
  kubeRouterHealth: 20244,
  /** UDP; the default of the kernel and of flannel. */
  vxlan: 8472,
} as const;

export const POD_COMPONENTS = ['etcd', 'kube-apiserver', 'kube-controller-manager', 'kube-scheduler'] as const;

/** Components that run as static pods; the names of their pods, containers and programs are the same. */
export type PodComponent = (typeof POD_COMPONENTS)[number];

/** The paths of their manifests. */
export const COMPONENT_MANIFESTS = POD_COMPONENTS.map((component) => `${MANIFESTS}/${component}.yaml`);

/** The name of a component's section in the cluster file and in ClusterNode. */
export const BLOCK_OF = {
  etcd: 'etcd',
  'kube-apiserver': 'apiServer',
  'kube-controller-manager': 'controllerManager',
  'kube-scheduler': 'scheduler',
  kubelet: 'kubelet',
} as const;

/** The pods that a kubelet gets from its `staticPodURL`. */
export interface ServedNode {
  readonly node: string;
  /** With their digests, sorted by namespace and name. Never empty. */
  readonly pods: readonly JsonMap[];
  /** The list is stored encrypted if the keys are. */
  readonly isSecret?: true;
  /** The kubelet would reject one of the pods, and with it the entire list. Such a list must not be published. */
  readonly isInvalid?: true;
}

/** The settings that are added to containerd's own, and the script that does it. */
export const CONTAINERD_DIR = '/etc/containerd/bootstrap';
export const CONTAINERD_LOGINS = `${CONTAINERD_DIR}/20-logins.toml`;
/** It must sort after the machine's own drop-ins, which may set ExecStart too. */
export const CONTAINERD_DROP_IN = '/etc/systemd/system/containerd.service.d/zz-bootstrap.conf';
export const REGISTRY_HOSTS = '/etc/containerd/certs.d';
/** Also in templates/node/parts/runtime.sh. */
export const SYSCTLS_FILE = '/etc/sysctl.d/99-zz-bootstrap.conf';
export const MODULES_FILE = '/etc/modules-load.d/bootstrap.conf';
