import type { Component } from '../kubernetes/component.ts';
import type { Segment } from './tree.ts';

/** What a change can restart. `static pods`: the user's own pods. `load balancer`: the one that runs on the cluster's machines. */
export type RestartedProcess = Component | 'containerd' | 'static pods' | 'load balancer' | 'CoreDNS' | 'kube-proxy';

/** The effect of changing a field on a running cluster. */
export interface FieldChange {
  /** Restarted one node at a time; empty if nothing restarts, or if every change is rejected. */
  readonly restarts: readonly RestartedProcess[];
  /** When or where they restart, if not always. Printed after `only`, so it starts with a word such as `if` or `on`. */
  readonly only?: string;
  /** Other effects, as complete sentences without the first capital letter and the last period. */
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
const KEEPS_PODS = 'pods keep running. A node that can no longer pull images or start a pod is rolled back';
const GROUP_CHANGE = {
  restarts: ['kubelet', 'containerd'],
  only: 'on the nodes of the group whose settings change',
  note: 'a removed kernel parameter or module stays in effect until the next reboot',
} as const;
const CHART_CHANGE = 'Helm upgrades the release. A release that does not become ready is rolled back';
const NEW_MACHINES = {
  restarts: [],
  note: 'the change applies only when the kubelet or containerd is first installed on a machine. For existing machines, `bootstrap preflight` shows the commands to run',
} as const;
const AT_REGISTRATION = {
  restarts: ['kubelet'],
  note: 'the change applies only to nodes that register later. For existing nodes, use `spec.nodes[].labels` and `taints`',
} as const;
const MANAGER_POLICY = {
  restarts: ['kubelet'],
  note: 'each node is drained first, and the state file of the CPU manager or memory manager is deleted. A rollback does the same',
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
  'spec.profiles': {
    restarts: [],
    note: 'the fields and templates of a profile have the same effect as if you changed them yourself',
  },
  'spec.values': {
    restarts: [...CONTROL_PLANE, 'kubelet', 'containerd', 'load balancer', 'CoreDNS', 'kube-proxy'],
    only: 'if the templates of the component use the value',
  },
  'spec.kubernetesVersion': {
    restarts: [...CONTROL_PLANE, 'kubelet', 'CoreDNS', 'kube-proxy'],
    only: 'if the image or flags of the component change',
    refused: {
      when: 'the new version skips a minor version, is an older minor version, or does not support the kubelets in the cluster',
      why: 'Kubernetes does not support such an upgrade, downgrade or version skew',
      instead: ['upgrade one minor version at a time, always to the latest patch release'],
    },
  },
  'spec.upgrade': {
    restarts: ['kube-apiserver', 'kube-controller-manager', 'kube-scheduler'],
    note: 'a finished upgrade cannot be rolled back. Finishing also upgrades etcd if the new Kubernetes version uses a newer etcd minor version',
    refused: {
      when: 'you set the field when the new minor version already runs without emulation',
      why: 'kube-apiserver may have stored data that the previous version cannot read',
      instead: ['remove `spec.upgrade`. `bootstrap upgrade --to` sets the field when needed'],
    },
  },
  'spec.bundle': { restarts: [], note: 'missing images are copied to the nodes' },
  'spec.packages': {
    restarts: ['kubelet'],
    only: 'if the kubelet version changes',
    note: 'a new containerd version restarts containerd without stopping containers',
  },
  'spec.packages.openFirewalld': {
    restarts: [],
    note: 'missing firewalld rules are added on all nodes. Rules are never removed',
  },
  'spec.packages.permissiveSelinux': NEW_MACHINES,
  'spec.controlPlaneEndpoint': {
    restarts: ['kubelet', 'kube-proxy'],
    only: 'if they connect to the endpoint',
    note: 'kube-proxy restarts on all nodes, the kubelet only on workers. The old endpoint stays in the certificates while clients use it, and `bootstrap plan` lists those clients. If kube-vip or keepalived holds the virtual IP, a new address is rejected: see `spec.loadBalancer`',
  },

  'spec.nodes[]': {
    restarts: ['load balancer'],
    only: 'if you add or remove a control-plane node, because every HAProxy lists all API servers',
    note: 'etcd members are added and removed one at a time, so etcd keeps quorum. The API server of a removed node is stopped. To clean up the machine, run `bootstrap reset`',
  },
  'spec.nodes[].name': {
    restarts: [],
    refused: {
      why: 'the Node object, certificates and pods use this name',
      instead: ['keep the node name. The host name of the machine can differ from the node name'],
    },
  },
  'spec.nodes[].hostname': {
    restarts: [],
    note: 'the host name is added to the kubelet serving certificate (`spec.kubelet.serverCertificates`)',
  },
  'spec.nodes[].role': {
    restarts: [...CONTROL_PLANE, 'kubelet'],
    only: 'on the changed node',
    refused: {
      when: 'a control-plane node becomes a worker',
      why: 'the control plane components would keep running on the node',
      instead: [
        'remove the node from the cluster file and run `bootstrap apply`',
        'run `bootstrap reset --node NAME`',
        'add the node again as a worker',
      ],
    },
  },
  'spec.nodes[].addresses': {
    restarts: [...CONTROL_PLANE, 'kubelet', 'kube-proxy'],
    only: 'on the changed node',
    note: 'the peer URL of the etcd member is updated together with the node. Without a controlPlaneEndpoint, kube-proxy restarts on all nodes',
  },
  'spec.nodes[].labels': { restarts: ['kubelet'], only: 'for labels that a kubelet may set on its own Node' },
  'spec.nodes[].taints': { restarts: [], note: 'a NoExecute taint evicts pods that have no matching toleration' },

  'spec.transport': { restarts: [] },
  'spec.ssh': {
    restarts: [],
    refused: {
      when: 'the new settings connect to the machine of another node',
      why: 'the wrong machine would get the configuration of this node',
      instead: ['correct the SSH settings so that they connect to the machine of this node'],
    },
  },
  'spec.loadBalancer.shutdownDelay': { restarts: ['kube-apiserver'] },
  'spec.loadBalancer': {
    restarts: ['kube-apiserver', 'load balancer', 'kubelet', 'kube-proxy'],
    only: 'if the change affects the component',
    note: 'a load balancer on the nodes is installed or restarted on one control-plane node at a time. The previous holder of the virtual IP must release the address. A new type restarts kube-apiserver, because the shutdown delay changes. A change to or from `local` also restarts kube-proxy and the kubelets of workers',
    refused: {
      when: 'the control-plane nodes would release the virtual IP, or HAProxy would release its port',
      why: 'clients would still connect to the old address and port',
      instead: [
        'keep the type and controlPlaneEndpoint. To move the virtual IP to another load balancer, prepare that load balancer first. Then delete kube-vip.yaml or keepalived.yaml in /etc/kubernetes/manifests on one control-plane node, and run `bootstrap apply`',
      ],
    },
  },

  'spec.networking.serviceSubnet': {
    restarts: ['kube-apiserver', 'kube-controller-manager'],
    note: 'you can add a second IP family, but existing ranges keep their size. If you enlarge a range, `plan` and `apply` warn until a ServiceCIDR object provides the larger range',
    refused: {
      when: 'the first range starts at a different address',
      why: 'Services keep their cluster IPs, and the certificates would no longer include the IP of the `kubernetes` Service',
      instead: [
        'keep the range. For more addresses, add a ServiceCIDR object: https://kubernetes.io/docs/tasks/network/extend-service-ip-ranges/',
      ],
    },
  },
  'spec.networking.podSubnet': {
    restarts: ['kube-controller-manager', 'kube-proxy'],
    note: 'the network plugin has its own setting for the pod subnet. If you add an IP family, only nodes that register later get a pod CIDR of that family',
    refused: {
      when: 'the pod CIDR of a node is outside the new subnet',
      why: 'nodes keep their pod CIDRs, and kube-controller-manager does not start with a pod CIDR outside the subnet',
      instead: [
        'use a subnet that contains the pod CIDRs of all nodes. If the network plugin allocates pod addresses itself, remove the field',
      ],
    },
  },
  'spec.networking.plugin': {
    restarts: ['kubelet'],
    note: 'the old plugin is not removed. A new plugin is rejected while the old plugin runs, because two pod networks conflict',
  },
  'spec.networking.cilium': { restarts: [], note: CHART_CHANGE },
  'spec.charts': { restarts: [], note: `${CHART_CHANGE}. A removed chart is uninstalled only with --prune` },
  'spec.cloudProvider': {
    restarts: ['kubelet'],
    note: 'the cloud controller manager initializes only nodes that register later',
  },
  'spec.nodes[].providerID': {
    restarts: ['kubelet'],
    note: 'the provider ID is set on a Node that has no ID yet. To change an existing ID, you must run `bootstrap nodes replace`',
  },
  'spec.loadBalancer.services': { restarts: ['load balancer'] },
  'spec.networking.vxlanPort': {
    restarts: [],
    note: 'flannel restarts on one node at a time. Until all nodes have the new port, pods on different nodes cannot connect to each other',
    refused: {
      when: 'you remove the field while flannel uses a port other than 8472',
      why: 'each node would keep the old port until its next reboot',
      instead: ['set the port to 8472 and run `bootstrap apply`. Then you can remove the field'],
    },
  },
  'spec.networking.dnsDomain': {
    restarts: [],
    refused: {
      why: 'running pods still look up names in the old domain, and the issuer of their service account tokens contains that domain',
      instead: [
        'make CoreDNS serve both domains: add the new domain to the `kubernetes` line in the ConfigMap kube-system/coredns. `bootstrap apply` keeps your edit',
        'set `spec.kubelet.config.clusterDomain` to the new domain and run `bootstrap apply`. New pods then search the new domain first',
      ],
    },
  },
  'spec.extraImages': { restarts: [], note: 'images that are in the bundle are copied to the nodes' },
  'spec.registryMirrors': {
    restarts: [],
    note: 'the change applies to later image pulls. If containerd ignores the mirrors, run `bootstrap preflight --fix`',
  },
  'spec.registries': { restarts: ['containerd'], note: KEEPS_PODS },
  'spec.httpProxy': { restarts: ['containerd'], note: KEEPS_PODS },
  'spec.containerd': {
    restarts: ['containerd'],
    note: KEEPS_PODS,
    refused: {
      when: 'you change `root`, `state` or the overlayfs `root_path` on a node with running pods',
      why: 'containerd would lose track of the running containers, which would keep running next to their replacements',
      instead: [
        'drain one node, and run `systemctl stop kubelet && crictl rmp --all --force` on that node',
        'apply the change only to that node (`--node NAME`), then repeat for the next node',
      ],
    },
  },
  'spec.nodeGroups': GROUP_CHANGE,
  'spec.nodes[].group': GROUP_CHANGE,
  'spec.imageRepository': {
    restarts: [...CONTROL_PLANE, 'CoreDNS', 'kube-proxy'],
    note: 'if `spec.registries` is not set, containerd keeps the old `pause` image until you run `bootstrap preflight --fix`',
  },

  'spec.apiServer': { restarts: ['kube-apiserver'] },
  'spec.apiServer.bindPort': {
    restarts: ['kube-apiserver', 'kube-controller-manager', 'kube-scheduler', 'kubelet'],
    refused: {
      when: 'the port changes on all API servers at the same time',
      why: 'the load balancer and the workers could not connect to any API server',
      instead: [
        'change the port of one control-plane node (`spec.nodes[].apiServer.bindPort`) and run `bootstrap apply`',
        'set the new port in the load balancer, then repeat for the next node',
      ],
    },
  },
  'spec.apiServer.certSANs': {
    restarts: [],
    note: 'clients that connect to a removed name fail to verify the certificate',
  },
  'spec.apiServer.extraArgs.admission-control-config-file': {
    restarts: ['kube-apiserver'],
    note: 'pods that violate new PodSecurity settings keep running, but cannot be re-created. docs/hardening.md shows how to find these pods',
  },
  'spec.apiServer.extraArgs.encryption-provider-config': {
    restarts: ['kube-apiserver'],
    refused: {
      when: 'you remove the flag',
      why: 'encrypted resources could no longer be read',
      instead: [
        'keep the flag, and make `identity: {}` the first provider in the file. New writes are then unencrypted',
      ],
    },
  },
  'spec.apiServer.extraArgs.etcd-prefix': {
    restarts: [],
    refused: { why: 'kube-apiserver would not find the stored objects', instead: ['keep the prefix'] },
  },
  'spec.apiServer.extraArgs.service-account-issuer': {
    restarts: ['kube-apiserver'],
    refused: {
      when: 'the issuer of the current service account tokens would no longer be accepted',
      why: LOSES_ACCESS,
      instead: [
        'add the new issuer after the old issuer and run `bootstrap apply`',
        'put the new issuer first and run `bootstrap apply`. New tokens then have the new issuer, and both issuers are accepted',
        'a day later, when all pods have new tokens, remove the old issuer',
      ],
    },
  },
  'spec.apiServer.extraArgs.service-account-key-file': {
    restarts: ['kube-apiserver'],
    refused: {
      when: 'the key that signed the current service account tokens would no longer be accepted',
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
      instead: [
        'keep the path. To move to a new disk, copy the data to the disk, mount the disk at the same path and run `bootstrap apply`',
      ],
    },
  },
  'spec.etcd.local.imageTag': {
    restarts: ['etcd', 'kube-apiserver'],
    refused: {
      when: 'the new tag skips a minor version, is an older minor version, or requires a newer patch release of the current minor version first',
      why: 'etcd members would not start, or would be incompatible',
      instead: [
        'upgrade all members to the latest patch release of the current minor version, then to the next minor version',
      ],
    },
  },
  'spec.etcd.local.extraArgs.quota-backend-bytes': {
    restarts: ['etcd', 'kube-apiserver'],
    note: 'you can raise the quota during a NOSPACE alarm. The alarm is then disarmed',
    refused: {
      when: 'the quota is smaller than the database',
      why: 'the cluster would accept no writes',
      instead: ['choose a larger quota, or shrink the database first with `bootstrap etcd defrag`'],
    },
  },
  'spec.etcd.local.extraArgs.wal-dir': {
    restarts: [],
    refused: {
      why: 'etcd would start without its write-ahead log',
      instead: ['keep the path. To move to a new disk, copy the log to the disk and mount the disk at the same path'],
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
    note: 'existing snapshots are kept, up to the number in `keep`. A new bucket is tested first',
  },
  'spec.etcd.external': { restarts: ['kube-apiserver'] },
  'spec.etcd.external.endpoints': {
    restarts: ['kube-apiserver'],
    refused: {
      when: 'you replace all endpoints at the same time, or switch between stacked and external etcd',
      why: 'kube-apiserver would lose its data',
      instead: [
        'keep one current endpoint until the next apply. The new endpoints must belong to the same etcd cluster: moving data is not supported yet',
      ],
    },
  },

  'spec.encryption': {
    restarts: ['kube-apiserver'],
    only: 'if encryption is turned on or off, or the socket of the KMS plugin moves',
    refused: {
      why: 'some API servers could not decrypt existing data, or data that other API servers write',
      instead: [
        'change `spec.encryption` in the cluster file, but do not run `bootstrap apply`',
        'if the socket of the KMS plugin moves, rename the plugin too',
        'run `bootstrap encryption rotate --apply`, which applies the change in phases and rewrites the stored resources',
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
      when: 'the control plane components of the node still run in the old container runtime',
      why: 'every container would run twice',
      instead: [
        'on one control-plane node, run `systemctl stop kubelet` and stop the containers of the old runtime',
        'apply the change only to that node (`--node NAME`), then repeat for the next node',
      ],
    },
  },

  'spec.kubelet.serverCertificates': {
    restarts: ['kubelet', 'kube-apiserver'],
    only: 'as the certificates are installed',
    note: 'each kubelet restarts when it gets a serving certificate. The API servers restart once all nodes have a certificate. Workers that joined with a token request their certificates from the cluster',
  },

  'spec.dns': { restarts: ['CoreDNS'] },
  'spec.dns.disabled': { restarts: [], note: 'if CoreDNS is already installed, you must delete it manually' },
  'spec.proxy.disabled': { restarts: [], note: 'if kube-proxy is already installed, you must delete it manually' },
  'spec.proxy.config': { restarts: ['kube-proxy'] },
  'spec.access.oidc': { restarts: ['kube-apiserver'], only: 'if you add the first issuer or remove the last issuer' },
  'spec.access.admins': { restarts: [] },
  'spec.monitoring': {
    restarts: ['kube-controller-manager', 'kube-scheduler'],
    only: 'if you add or remove `spec.monitoring`',
    note: 'removing the field deletes the metrics proxies, their Services and the permissions',
  },

  'spec.pki.algorithm': {
    restarts: [],
    note: 'all certificates are reissued with new keys. The CAs keep their keys until you run `bootstrap certs rotate-ca`',
  },
  'spec.pki.serviceAccountAlgorithm': {
    restarts: [],
    note: 'the change takes effect when you run `bootstrap certs rotate-sa-key`',
  },
  'spec.pki.caValidity': { restarts: [], note: 'the change takes effect when you run `bootstrap certs rotate-ca`' },
  'spec.pki.certValidity': { restarts: [], note: 'the change applies only to certificates that are issued later' },
  'spec.pki.encryption': {
    restarts: [],
    note: 'the change affects only the cluster directory. To encrypt the keys, run `bootstrap pki encrypt`',
  },
  'spec.timeouts': { restarts: CONTROL_PLANE },
  'spec.leastPrivilege': { restarts: CONTROL_PLANE },
  'spec.hostCACertDirs': { restarts: ['kube-apiserver', 'kube-controller-manager'] },

  'spec.patches': { restarts: [...CONTROL_PLANE, 'kubelet'], only: 'if the patch targets the component' },
  'spec.files': {
    restarts: [...CONTROL_PLANE, 'kubelet', 'static pods'],
    only: 'if the process reads the file at startup and does not reload it',
  },
  'spec.staticPods': {
    restarts: ['static pods', 'kubelet'],
    only: 'if the change affects them',
    note: 'a pod restarts if its manifest changes. The kubelet restarts if it starts or stops polling a server',
  },
  'spec.serve': { restarts: ['kubelet'], only: 'on nodes that get static pods by URL' },
  'spec.serve.endpoint': {
    restarts: ['kubelet', 'static pods'],
    only: 'if the kubelet gets the pods by URL',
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
