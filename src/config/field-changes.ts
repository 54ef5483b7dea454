import type { Component } from '../kubernetes/component.ts';
import type { Segment } from './tree.ts';

/** What a change can restart. `static pods`: the user's own pods. `load balancer`: the one that runs on the cluster's machines. */
export type RestartedProcess = Component | 'containerd' | 'static pods' | 'load balancer' | 'CoreDNS' | 'kube-proxy';

/** The effect of changing a field on a running cluster. */
export interface FieldChange {
  /** Restarted one node at a time; empty if nothing restarts, or if every change is rejected. */
  readonly restarts: readonly RestartedProcess[];
  /** Which of them restart, or where, if not all do. Printed after `only`. */
  readonly only?: string;
  /** Other effects. */
  readonly note?: string;
  /** Changes that are rejected (exit status 76); src/rollout/changes contains the rules that detect them. */
  readonly refused?: {
    /** Condition; undefined = every change is rejected. */
    readonly when?: string;
    readonly why: string;
    /** What to do instead: one action, or several steps in order. */
    readonly instead: readonly [string, ...string[]];
  };
}

const CONTROL_PLANE = ['etcd', 'kube-apiserver', 'kube-controller-manager', 'kube-scheduler'] as const;
const KEEPS_PODS = 'pods keep running; the node is rolled back if it cannot pull images or start a pod afterwards';
const GROUP_CHANGE = {
  restarts: ['kubelet', 'containerd'],
  only: 'on the nodes of the group, if their settings change',
  note: 'a removed kernel parameter or module stays in effect until the next reboot',
} as const;
const CHART_CHANGE = 'Helm upgrades the release, and rolls it back if it does not become ready';
const NEW_MACHINES = {
  restarts: [],
  note: 'applies only to machines that get their first kubelet or containerd; for others, `bootstrap preflight` shows the commands',
} as const;
const AT_REGISTRATION = {
  restarts: ['kubelet'],
  note: 'applies only to nodes that register afterwards; for others, use `spec.nodes[].labels` and `taints`',
} as const;
const MANAGER_POLICY = {
  restarts: ['kubelet'],
  note: 'each node is drained first, and the state file of that manager is removed, also in a rollback',
} as const;
const LOSES_ACCESS = 'all pods would lose access to the API';

/**
 * By field of the cluster file. An entry also applies to all fields below it that have no entry, and an entry of the spec to the
 * same field of a node. `spec.nodes[]` is about adding and removing nodes.
 */
export const FIELD_CHANGES = {
  apiVersion: { restarts: [] },
  kind: { restarts: [] },
  'metadata.name': { restarts: ['kube-controller-manager', 'kube-scheduler', 'kubelet'] },
  'spec.profiles': { restarts: [], note: 'same effect as changing the fields and templates of the profile' },
  'spec.values': {
    restarts: [...CONTROL_PLANE, 'kubelet', 'containerd', 'load balancer', 'CoreDNS', 'kube-proxy'],
    only: 'components whose templates use the value',
  },
  'spec.kubernetesVersion': {
    restarts: [...CONTROL_PLANE, 'kubelet', 'CoreDNS', 'kube-proxy'],
    only: 'components whose image or flags differ in the new version',
    refused: {
      when: 'it skips a minor version, goes back a minor version, or does not support the kubelets in the cluster',
      why: 'Kubernetes does not support it',
      instead: ['upgrade one minor version at a time, to the newest patch of each'],
    },
  },
  'spec.upgrade': {
    restarts: ['kube-apiserver', 'kube-controller-manager', 'kube-scheduler'],
    note: 'after it is finished, the upgrade can no longer be undone; etcd is then upgraded too if the new Kubernetes version uses a newer minor version of it',
    refused: {
      when: 'the new minor version already runs without emulating the previous one',
      why: 'it may have stored data that the previous version cannot read',
      instead: ['remove it: `bootstrap upgrade --to` sets it when it is needed'],
    },
  },
  'spec.bundle': { restarts: [], note: 'missing images are copied to the nodes' },
  'spec.packages': {
    restarts: ['kubelet'],
    only: 'if its version changes; containerd too, without stopping containers',
  },
  'spec.packages.openFirewalld': {
    restarts: [],
    note: 'missing rules are added to the firewalld of all nodes; rules are never removed',
  },
  'spec.packages.permissiveSelinux': NEW_MACHINES,
  'spec.controlPlaneEndpoint': {
    restarts: ['kubelet', 'kube-proxy'],
    only: 'kubelets of workers, and every kube-proxy',
    note: 'the certificates include the old endpoint until no client uses it; `bootstrap plan` lists the clients that do. If kube-vip or keepalived holds the address, a new one is rejected like a change of `spec.loadBalancer`',
  },

  'spec.nodes[]': {
    restarts: ['load balancer'],
    only: 'if a control-plane node is added or removed: every HAProxy is configured with all API servers',
    note: 'etcd members join and leave one at a time, with a quorum at every step; the API server of a removed node is stopped, and `bootstrap reset` cleans its machine',
  },
  'spec.nodes[].name': {
    restarts: [],
    refused: {
      why: 'the Node object, certificates and pods use this name',
      instead: ['keep it: the machine can have a different host name'],
    },
  },
  'spec.nodes[].hostname': {
    restarts: [],
    note: 'it is added to the serving certificate of the kubelet (`spec.kubelet.serverCertificates`)',
  },
  'spec.nodes[].role': {
    restarts: [...CONTROL_PLANE, 'kubelet'],
    only: 'on that node',
    refused: {
      when: 'the node was a control-plane node',
      why: 'its control plane components would keep running',
      instead: [
        'remove it from the cluster file and run `bootstrap apply`',
        'run `bootstrap reset --node NAME`',
        'add it again as a worker',
      ],
    },
  },
  'spec.nodes[].addresses': {
    restarts: [...CONTROL_PLANE, 'kubelet', 'kube-proxy'],
    only: 'on that node; every kube-proxy if there is no controlPlaneEndpoint',
    note: 'the peer URL of its etcd member is changed when that node is updated',
  },
  'spec.nodes[].labels': { restarts: ['kubelet'], only: 'for labels that a kubelet may set itself' },
  'spec.nodes[].taints': { restarts: [], note: 'NoExecute evicts pods that do not tolerate it' },

  'spec.transport': { restarts: [] },
  'spec.ssh': {
    restarts: [],
    refused: {
      when: 'it connects to the machine of another node',
      why: 'that machine would be reconfigured as this node',
      instead: ['change it to connect to the machine of this node'],
    },
  },
  'spec.loadBalancer.shutdownDelay': { restarts: ['kube-apiserver'] },
  'spec.loadBalancer': {
    restarts: ['kube-apiserver', 'load balancer', 'kubelet', 'kube-proxy'],
    only: 'if the type changes, because API servers then have a different shutdown delay; the load balancer if it runs on these machines; kubelets of workers and every kube-proxy on a change to or from `local`',
    note: 'it is installed on one control-plane node at a time; a previous holder of the address must release it',
    refused: {
      when: 'the control-plane nodes would release the address that they hold, or HAProxy its port',
      why: 'clients would still connect to it',
      instead: [
        'keep the type and controlPlaneEndpoint',
        'or, once another load balancer is ready to take over the address: delete kube-vip.yaml or keepalived.yaml in /etc/kubernetes/manifests on one control-plane node, then run `bootstrap apply`',
      ],
    },
  },

  'spec.networking.serviceSubnet': {
    restarts: ['kube-apiserver', 'kube-controller-manager'],
    note: 'a second address family can be added, but existing ranges keep their size; `plan` and `apply` warn until a ServiceCIDR object provides a larger one',
    refused: {
      when: 'the first range starts at a different address',
      why: 'Services keep their addresses, and the certificates would no longer include the address of the Service `kubernetes`',
      instead: [
        'keep it; for more addresses, add a ServiceCIDR object: https://kubernetes.io/docs/tasks/network/extend-service-ip-ranges/',
      ],
    },
  },
  'spec.networking.podSubnet': {
    restarts: ['kube-controller-manager', 'kube-proxy'],
    note: 'the network plugin has its own setting for it; only nodes that register afterwards get a range of an added address family',
    refused: {
      when: 'the pod range of a node is outside of it',
      why: 'nodes keep their ranges, and kube-controller-manager does not start if one is outside',
      instead: [
        'use a range that contains the ranges of all nodes, or remove the field if the network plugin assigns them itself',
      ],
    },
  },
  'spec.networking.plugin': {
    restarts: ['kubelet'],
    note: 'the previous plugin is not removed, and a different one is rejected while it runs, because two pod networks conflict',
  },
  'spec.networking.cilium': { restarts: [], note: CHART_CHANGE },
  'spec.charts': { restarts: [], note: `${CHART_CHANGE}. A removed chart is uninstalled only with --prune` },
  'spec.cloudProvider': {
    restarts: ['kubelet'],
    note: 'the cloud controller initializes only nodes that register afterwards',
  },
  'spec.nodes[].providerID': {
    restarts: ['kubelet'],
    note: 'a Node without an ID gets it; afterwards, only `bootstrap nodes replace` can change it',
  },
  'spec.loadBalancer.services': { restarts: ['load balancer'] },
  'spec.networking.vxlanPort': {
    restarts: [],
    note: 'flannel restarts on one node at a time: until all nodes have the new port, pods on different nodes cannot connect to each other',
    refused: {
      when: 'it is removed while flannel uses a port other than 8472',
      why: 'each node would keep that port until it reboots',
      instead: ['set it to 8472 and run `bootstrap apply`; then you can remove it'],
    },
  },
  'spec.networking.dnsDomain': {
    restarts: [],
    refused: {
      why: 'running pods still look up names in the old domain, and the issuer of their tokens contains it',
      instead: [
        'make CoreDNS serve both domains: add the new one to the line `kubernetes` in the ConfigMap kube-system/coredns; `bootstrap apply` keeps this change',
        'set `spec.kubelet.config.clusterDomain` to the new domain and run `bootstrap apply`: new pods search it first',
      ],
    },
  },
  'spec.extraImages': { restarts: [], note: 'copied to the nodes if a bundle contains them' },
  'spec.registryMirrors': {
    restarts: [],
    note: 'applies to images that are pulled afterwards; if containerd ignores it, `bootstrap preflight --fix` configures containerd',
  },
  'spec.registries': { restarts: ['containerd'], note: KEEPS_PODS },
  'spec.httpProxy': { restarts: ['containerd'], note: KEEPS_PODS },
  'spec.containerd': {
    restarts: ['containerd'],
    note: KEEPS_PODS,
    refused: {
      when: 'it moves `root`, `state` or the `root_path` of overlayfs on a node with running pods',
      why: 'containerd would forget their containers, which would keep running next to new ones',
      instead: [
        'drain one node, and run `systemctl stop kubelet && crictl rmp --all --force` there',
        'apply the change only to that node (`--node NAME`), then continue with the next one',
      ],
    },
  },
  'spec.nodeGroups': GROUP_CHANGE,
  'spec.nodes[].group': GROUP_CHANGE,
  'spec.imageRepository': {
    restarts: [...CONTROL_PLANE, 'CoreDNS', 'kube-proxy'],
    note: 'without `spec.registries`, containerd keeps its image `pause` until you run `bootstrap preflight --fix`',
  },

  'spec.apiServer': { restarts: ['kube-apiserver'] },
  'spec.apiServer.bindPort': {
    restarts: ['kube-apiserver', 'kube-controller-manager', 'kube-scheduler', 'kubelet'],
    refused: {
      when: 'no API server would keep its port',
      why: 'the load balancer and the workers could not connect to any of them',
      instead: [
        'change the port of one control-plane node (`spec.nodes[].apiServer.bindPort`) and run `bootstrap apply`',
        'set the new port in the load balancer, then continue with the next node',
      ],
    },
  },
  'spec.apiServer.certSANs': {
    restarts: [],
    note: 'clients that connect by a removed name no longer trust the certificate',
  },
  'spec.apiServer.extraArgs.admission-control-config-file': {
    restarts: ['kube-apiserver'],
    note: 'pods that violate new PodSecurity settings keep running, but cannot be re-created: docs/hardening.md shows how to find them',
  },
  'spec.apiServer.extraArgs.encryption-provider-config': {
    restarts: ['kube-apiserver'],
    refused: {
      when: 'it is removed',
      why: 'encrypted resources could no longer be read',
      instead: ['keep it, and put `identity: {}` first in its file: new writes are then unencrypted'],
    },
  },
  'spec.apiServer.extraArgs.etcd-prefix': {
    restarts: [],
    refused: { why: 'kube-apiserver would not find the stored objects', instead: ['keep it'] },
  },
  'spec.apiServer.extraArgs.service-account-issuer': {
    restarts: ['kube-apiserver'],
    refused: {
      when: 'the issuer of the current tokens is no longer accepted',
      why: LOSES_ACCESS,
      instead: [
        'add the new issuer as the second one and run `bootstrap apply`',
        'put it first and run `bootstrap apply`: new tokens have the new issuer, and both are accepted',
        'a day later, when all pods have new tokens, remove the old one',
      ],
    },
  },
  'spec.apiServer.extraArgs.service-account-key-file': {
    restarts: ['kube-apiserver'],
    refused: {
      when: 'the key of the current tokens is no longer accepted',
      why: LOSES_ACCESS,
      instead: ['run `bootstrap certs rotate-sa-key` to replace the key'],
    },
  },
  'spec.controllerManager': { restarts: ['kube-controller-manager'] },
  'spec.scheduler': { restarts: ['kube-scheduler'] },

  'spec.etcd.local': { restarts: ['etcd', 'kube-apiserver'] },
  'spec.etcd.local.dataDir': {
    restarts: [],
    refused: {
      why: 'etcd would start without its data',
      instead: ['keep it; for a new disk, copy the data there, mount it at the same path and run `bootstrap apply`'],
    },
  },
  'spec.etcd.local.imageTag': {
    restarts: ['etcd', 'kube-apiserver'],
    refused: {
      when: 'it skips a minor version, goes back a minor version, or the current patch is too old for the next minor version',
      why: 'etcd members would not start, or would be incompatible',
      instead: ['first upgrade all nodes to the newest patch of the current minor version, then to the next'],
    },
  },
  'spec.etcd.local.extraArgs.quota-backend-bytes': {
    restarts: ['etcd', 'kube-apiserver'],
    note: 'it can be raised during the alarm NOSPACE, which is then cleared',
    refused: {
      when: 'it is below the size of the database',
      why: 'the cluster would accept no writes',
      instead: ['choose a larger quota, or shrink the database first with `bootstrap etcd defrag`'],
    },
  },
  'spec.etcd.local.extraArgs.wal-dir': {
    restarts: [],
    refused: {
      why: 'etcd would start without its write-ahead log',
      instead: ['keep it; for a new disk, copy the log there and mount it at the same path'],
    },
  },
  'spec.etcd.local.extraArgs.initial-advertise-peer-urls': {
    restarts: ['etcd', 'kube-apiserver'],
    note: 'the peer URL of the etcd member is changed first',
  },
  'spec.etcd.local.serverCertSANs': { restarts: [] },
  'spec.etcd.local.peerCertSANs': { restarts: [] },
  'spec.etcd.backup': {
    restarts: [],
    note: 'existing snapshots are kept, unless there are more than `keep`; a new bucket is tested first',
  },
  'spec.etcd.external': { restarts: ['kube-apiserver'] },
  'spec.etcd.external.endpoints': {
    restarts: ['kube-apiserver'],
    refused: {
      when: 'none of the current endpoints is kept, or etcd moves to or from the control-plane nodes',
      why: 'the API would lose its data',
      instead: [
        'if the new endpoints belong to the same etcd cluster, keep one of the current ones until the next apply; moving data is not supported yet',
      ],
    },
  },

  'spec.encryption': {
    restarts: ['kube-apiserver'],
    only: 'if encryption is turned on or off, or the socket of the KMS plugin moves',
    refused: {
      why: 'some API servers could not read what others write, or existing data',
      instead: [
        'change it in the cluster file, but do not apply it',
        'if the socket of the KMS plugin moves, rename the plugin too',
        'run `bootstrap encryption rotate --apply`: it applies the change in phases and rewrites the stored resources',
      ],
    },
  },

  'spec.kubelet': { restarts: ['kubelet'], note: 'workers that joined with a token keep their settings' },
  'spec.kubelet.extraArgs.node-labels': AT_REGISTRATION,
  'spec.kubelet.config.registerWithTaints': AT_REGISTRATION,
  'spec.kubelet.config.cpuManagerPolicy': MANAGER_POLICY,
  'spec.kubelet.config.memoryManagerPolicy': MANAGER_POLICY,
  'spec.kubelet.criSocket': {
    restarts: ['kubelet'],
    refused: {
      when: 'the control plane of the node still runs in the current container runtime',
      why: 'every container would run twice',
      instead: [
        'on one control-plane node, run `systemctl stop kubelet` and stop the containers of the old runtime',
        'apply the change only to that node (`--node NAME`), then continue with the next one',
      ],
    },
  },

  'spec.kubelet.serverCertificates': {
    restarts: ['kubelet', 'kube-apiserver'],
    only: 'kubelets that get a certificate, and API servers once all nodes have one',
    note: 'workers that joined with a token request theirs from the cluster',
  },

  'spec.dns': { restarts: ['CoreDNS'] },
  'spec.dns.disabled': { restarts: [], note: 'an existing CoreDNS is not removed: delete it yourself' },
  'spec.proxy.disabled': { restarts: [], note: 'an existing kube-proxy is not removed: delete it yourself' },
  'spec.proxy.config': { restarts: ['kube-proxy'] },
  'spec.access.oidc': { restarts: ['kube-apiserver'], only: 'for the first issuer, and when the last one is removed' },
  'spec.access.admins': { restarts: [] },
  'spec.monitoring': {
    restarts: ['kube-controller-manager', 'kube-scheduler'],
    only: 'if it is added or removed',
    note: 'without it, its proxies, Services and permissions are deleted',
  },

  'spec.pki.algorithm': {
    restarts: [],
    note: 'all certificates are reissued with new keys; CAs keep theirs until `bootstrap certs rotate-ca`',
  },
  'spec.pki.serviceAccountAlgorithm': {
    restarts: [],
    note: 'applies to the next key: `bootstrap certs rotate-sa-key`',
  },
  'spec.pki.caValidity': { restarts: [], note: 'applies to the next CA: `bootstrap certs rotate-ca`' },
  'spec.pki.certValidity': { restarts: [], note: 'applies to certificates issued from now on' },
  'spec.pki.encryption': { restarts: [], note: 'affects only the cluster directory: `bootstrap pki encrypt`' },
  'spec.timeouts': { restarts: CONTROL_PLANE },
  'spec.leastPrivilege': { restarts: CONTROL_PLANE },
  'spec.hostCACertDirs': { restarts: ['kube-apiserver', 'kube-controller-manager'] },

  'spec.patches': { restarts: [...CONTROL_PLANE, 'kubelet'], only: 'the patched component' },
  'spec.files': {
    restarts: [...CONTROL_PLANE, 'kubelet', 'static pods'],
    only: 'processes that read the file only at startup',
  },
  'spec.staticPods': {
    restarts: ['static pods', 'kubelet'],
    only: 'the changed pods, and the kubelet if it starts or stops polling a server',
  },
  'spec.serve': { restarts: ['kubelet'], only: 'on nodes that get static pods by URL' },
  'spec.serve.endpoint': {
    restarts: ['kubelet', 'static pods'],
    only: 'kubelets that get static pods by URL, and these pods',
    note: 'if the port changes, restart `bootstrap serve`',
  },
} satisfies Readonly<Record<string, FieldChange>>;

type Fields = typeof FIELD_CHANGES;
/** Fields with changes that are rejected. */
export type RejectedField = {
  [Field in keyof Fields]: Fields[Field] extends { refused: object } ? Field : never;
}[keyof Fields];

/** Flags and settings that have the same effect as a field of the cluster file. */
const SAME: Readonly<Record<string, keyof Fields>> = {
  'spec.apiServer.extraArgs.etcd-servers': 'spec.etcd.external.endpoints',
  'spec.apiServer.extraArgs.secure-port': 'spec.apiServer.bindPort',
  'spec.kubelet.extraArgs.register-with-taints': 'spec.kubelet.config.registerWithTaints',
  'spec.kubelet.extraArgs.cpu-manager-policy': 'spec.kubelet.config.cpuManagerPolicy',
  'spec.kubelet.extraArgs.memory-manager-policy': 'spec.kubelet.config.memoryManagerPolicy',
  'spec.etcd.local.extraArgs.data-dir': 'spec.etcd.local.dataDir',
  'spec.kubelet.config.containerRuntimeEndpoint': 'spec.kubelet.criSocket',
};

const ALL: Readonly<Record<string, FieldChange>> = FIELD_CHANGES;

/**
 * The effect of changing a field or a part of it; undefined for a group whose fields each have their own entry.
 */
export function fieldChange(
  segments: readonly Segment[],
): { readonly field: string; readonly change: FieldChange } | undefined {
  const whole = fieldOf(segments);
  const above = segments.map((_, i) => fieldOf(segments.slice(0, segments.length - i)));
  // the entry for adding and removing list items does not apply to the fields of an item
  const field = [`${whole}[]`, ...above]
    .filter((path) => !path.endsWith('[]') || path.length >= whole.length)
    .flatMap((path) => [path, path.replace(/^spec\.nodes\[\]\./, 'spec.')])
    .map((path) => SAME[path] ?? path)
    .find((path) => Object.hasOwn(ALL, path));
  const change = field === undefined ? undefined : ALL[field];
  return field !== undefined && change ? { field, change } : undefined;
}

/** Replaces list indexes: `spec.nodes[].name`. */
export function fieldOf(segments: readonly Segment[]): string {
  return segments
    .map((segment) => (typeof segment === 'number' ? '[]' : `.${segment}`))
    .join('')
    .slice(1);
}

/** `migration`: in several steps; `refused`: rejected, with an alternative. */
export type ChangeClass = 'nothing' | 'restart' | 'migration' | 'refused';

export function changeClass({ restarts, refused }: FieldChange): ChangeClass {
  if (refused && refused.when === undefined) return refused.instead.length > 1 ? 'migration' : 'refused';
  return restarts.length ? 'restart' : 'nothing';
}

/** What to do instead, one line each; several steps are numbered. */
export function insteadLines(steps: readonly string[]): readonly string[] {
  return steps.length > 1 ? steps.map((step, i) => `${i + 1}. ${step}`) : steps;
}
