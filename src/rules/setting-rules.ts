import type { UnsafeCode } from '../util/unsafe-setting.ts';
import { ALL, type DeliveryMethod } from './delivery-methods.ts';

export interface SettingRule {
  /** For docs/reference/rules.md. */
  readonly prevents: string;
  readonly blocks: readonly DeliveryMethod[];
  readonly onlyForNewCluster?: true;
}

/**
 * The rows of `RULES` (`rules.ts`) about settings that cannot work. They have no checks here: the code that renders the files
 * finds these settings, and marks its finding with `asUnsafe` and the rule's code. Only these rules allow "exceptions": entries
 * in `spec.exceptions` with which the user accepts such a setting.
 */
export const SETTING_RULES = {
  'workload-controllers': {
    prevents: '`--controllers` turns off controllers that create pods or endpoints',
    blocks: ALL,
  },
  'privileged-pods': {
    prevents: '`--allow-privileged=false` rejects the pods of kube-proxy, kube-router or Cilium',
    blocks: ALL,
  },
  'node-authorizer': { prevents: 'Without the authorizer Node, kubelets cannot register', blocks: ALL },
  'rbac-authorizer': { prevents: 'Without the authorizer RBAC, the control plane has no permissions', blocks: ALL },
  'secrets-in-audit-log': {
    prevents: 'The audit policy logs the content of Secrets, although it does not name them',
    blocks: ALL,
  },
  'lost-writes': { prevents: 'A component writes data that must be kept to a path without a volume', blocks: ALL },
  'etcd-peer-names': { prevents: '`--peer-cert-allowed-cn` rejects the other etcd members', blocks: ALL },
  'etcd-data-volume': { prevents: "etcd's data volume is not `spec.etcd.local.dataDir`", blocks: ALL },
  'etcd-client-certificate': { prevents: 'The certificate for an external etcd is not valid for clients', blocks: ALL },
  'backup-schedule': { prevents: 'systemd rejects the snapshot schedule', blocks: ALL },
  'older-image': {
    prevents: 'A patch keeps a component on an older release than `spec.kubernetesVersion`',
    blocks: ALL,
  },
  'pod-ranges': { prevents: 'Some nodes get no range of pod addresses, which flannel needs', blocks: ALL },
  'node-in-service-subnet': { prevents: 'A Service can get the address of a node', blocks: ALL },
  'kubelet-drop-in': { prevents: 'The kubelet skips or rejects a file in its `--config-dir`', blocks: ALL },
  'host-users': { prevents: 'The kubelet rejects a static pod with `hostUsers: false` and `hostNetwork`', blocks: ALL },
  'template-result': {
    prevents: 'A template joins lines, or puts a port after an IPv6 address without brackets',
    blocks: ALL,
  },
  'ignored-yaml': { prevents: 'The kubelet ignores the end of a manifest or patch', blocks: ALL },
  'shared-etcd-ca': {
    prevents: 'The etcd of a new cluster trusts the cluster CA, so each kubelet can read all data',
    blocks: ALL,
    onlyForNewCluster: true,
  },
  'untrusted-certificate': {
    prevents: "The cluster's own clients reject a certificate of `--tls-sni-cert-key`",
    blocks: ['user-data'],
  },
  'read-only-usr': {
    prevents: 'With Ignition, kube-controller-manager needs a writable `/usr`',
    blocks: ['user-data'],
  },
  'ignition-path': { prevents: 'Ignition cannot write a file, or loses it', blocks: ['user-data'] },
  'virtual-address-in-cloud': {
    prevents: "The provider's network cannot move an address between nodes",
    blocks: ['user-data'],
  },
  'lost-hosts-file': { prevents: 'cloud-init rewrites `/etc/hosts`, and loses your entries', blocks: ['user-data'] },
  'containerd-mirrors': {
    prevents: 'A merged file sets mirrors that conflict with `spec.registries`',
    blocks: ['user-data'],
  },
  'cloud-init-modules': { prevents: 'A merged file turns off modules that install the node', blocks: ['user-data'] },
  'script-line-ends': { prevents: 'A script in a merged file has Windows line endings', blocks: ['user-data'] },
  'blocked-by-firewalld': {
    prevents: "A merged file starts firewalld without the cluster's ports",
    blocks: ['user-data'],
  },
} satisfies Record<UnsafeCode, SettingRule>;
