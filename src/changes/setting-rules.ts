import type { UnsafeCode } from '../util/unsafe-setting.ts';

export interface SettingRule {
  readonly prevents: string;
  /** The only command that has the evidence. Default: the cluster file is enough, so all commands decide. */
  readonly decidedBy?: 'user-data' | 'init';
}

/** The rules against settings that cannot work. The checks of rendering report their findings with `asUnsafe`. */
export const SETTING_RULES = {
  'workload-controllers': { prevents: '`--controllers` turns off controllers that create pods or endpoints' },
  'privileged-pods': { prevents: '`--allow-privileged=false` rejects the pods of kube-proxy, kube-router or Cilium' },
  'node-authorizer': { prevents: 'Without the authorizer Node, kubelets cannot register' },
  'rbac-authorizer': { prevents: 'Without the authorizer RBAC, the control plane has no permissions' },
  'secrets-in-audit-log': { prevents: 'The audit policy logs the content of Secrets, although it does not name them' },
  'lost-writes': { prevents: 'A component writes data that must be kept to a path without a volume' },
  'etcd-peer-names': { prevents: '`--peer-cert-allowed-cn` rejects the other etcd members' },
  'etcd-data-volume': { prevents: "etcd's data volume is not `spec.etcd.local.dataDir`" },
  'etcd-client-certificate': { prevents: 'The certificate for an external etcd is not valid for clients' },
  'backup-schedule': { prevents: 'systemd rejects the snapshot schedule' },
  'older-image': { prevents: 'A patch keeps a component on an older release than `spec.kubernetesVersion`' },
  'pod-ranges': { prevents: 'Some nodes get no range of pod addresses, which flannel needs' },
  'node-in-service-subnet': { prevents: 'A Service can get the address of a node' },
  'kubelet-drop-in': { prevents: 'The kubelet skips or rejects a file in its `--config-dir`' },
  'host-users': { prevents: 'The kubelet rejects a static pod with `hostUsers: false` and `hostNetwork`' },
  'template-result': { prevents: 'A template joins lines, or puts a port after an IPv6 address without brackets' },
  'ignored-yaml': { prevents: 'The kubelet ignores the end of a manifest or patch' },
  'shared-etcd-ca': {
    prevents: 'The etcd of a new cluster trusts the cluster CA, so each kubelet can read all data',
    decidedBy: 'init',
  },
  'untrusted-certificate': {
    prevents: "The cluster's own clients reject a certificate of `--tls-sni-cert-key`",
    decidedBy: 'user-data',
  },
  'read-only-usr': {
    prevents: 'With Ignition, kube-controller-manager needs a writable `/usr`',
    decidedBy: 'user-data',
  },
  'ignition-path': { prevents: 'Ignition cannot write a file, or loses it', decidedBy: 'user-data' },
  'virtual-address-in-cloud': {
    prevents: "The provider's network cannot move an address between nodes",
    decidedBy: 'user-data',
  },
  'lost-hosts-file': { prevents: 'cloud-init rewrites `/etc/hosts`, and loses your entries', decidedBy: 'user-data' },
  'containerd-mirrors': {
    prevents: 'A merged file sets mirrors that conflict with `spec.registries`',
    decidedBy: 'user-data',
  },
  'cloud-init-modules': { prevents: 'A merged file turns off modules that install the node', decidedBy: 'user-data' },
  'script-line-ends': { prevents: 'A script in a merged file has Windows line endings', decidedBy: 'user-data' },
  'blocked-by-firewalld': {
    prevents: "A merged file starts firewalld without the cluster's ports",
    decidedBy: 'user-data',
  },
} satisfies Record<UnsafeCode, SettingRule>;
