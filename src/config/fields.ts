import type { Component } from '../kubernetes/component.ts';
import { UNSTATED_VERSION } from '../kubernetes/versions/version.ts';
import { manualPage, suggest } from '../util/advice.ts';
import type { Json } from '../util/json.ts';
import {
  type DefaultRule,
  defaultCoreDnsTag,
  defaultEtcdTag,
  defaultPodSubnet,
  defaultServiceSubnet,
  emulatedVersion,
  fieldText,
  ifSet,
} from './merge/default-values.ts';

/**
 * One table with what the schema does not describe about each field of the cluster file: its default, and the effect of changing it on a
 * running cluster. The defaults, `bootstrap explain` and docs/reference/fields.md all come from it.
 */

/** What a change can restart. `static pods` are the user's own; the `load balancer` runs on the cluster's machines. */
export type RestartedProcess = Component | 'containerd' | 'static pods' | 'load balancer' | 'CoreDNS' | 'kube-proxy';

/** The effect of changing a field on a running cluster. */
export interface FieldChange {
  /** Restarted one node at a time; empty if nothing restarts, or if every change is rejected. */
  readonly restarts: readonly RestartedProcess[];
  /**
   * Limits `restarts`, if not all of them always restart. Printed after the word `only`, so it starts with `if`, `on`
   * or `the components`.
   */
  readonly only?: string;
  /** Other effects, as complete sentences without the first capital letter and the last period. */
  readonly note?: string;
  /** Changes that are rejected (exit status 76); src/rollout/evidence contains the rules that detect them. */
  readonly refused?: {
    /** Condition; undefined = every change is rejected. */
    readonly when?: string;
    /** What would happen if the change were applied. */
    readonly message: string;
    /** What to do instead: one action, or several steps in order. */
    readonly instead: readonly [string, ...string[]];
  };
}

/**
 * What the schema does not say about a field. Except for `default` and `sample`, it also applies to the fields nested in that
 * one.
 */
export interface Field extends Partial<FieldChange> {
  /** The value, and the reason that `explain` shows. A function sees the defaults of earlier fields. */
  readonly default?: readonly [value: Json | DefaultRule, reason: string];
  /**
   * What an error in this field means for a renewal. `none`: certificates do not depend on it. `keys`: it could change
   * the keys, or run programs on this machine. Otherwise, certificates may depend on it.
   */
  readonly certificates?: 'none' | 'keys';
  /** Another valid value, with which the tests check the effect of a change. */
  readonly sample?: Json;
}

const KUBEADM = "kubeadm's default";
const SAME_REPOSITORY = { default: [fieldText('imageRepository'), 'spec.imageRepository'] } as const;
const EMULATION = {
  default: [emulatedVersion, 'emulates spec.upgrade.from, so that the upgrade can be undone'],
} as const;
const CONTROL_PLANE = ['etcd', 'kube-apiserver', 'kube-controller-manager', 'kube-scheduler'] as const;
const KEEPS_PODS =
  'pods keep running. If a node can no longer pull images or start a pod after the change, bootstrap rolls that node back';
const GROUP_CHANGE = {
  restarts: ['kubelet', 'containerd'],
  only: 'on the nodes that get different settings from their group',
  note: 'if you remove a kernel parameter or a kernel module, it stays in effect until the node reboots',
} as const;
const CHART_CHANGE =
  'Helm upgrades the release. If the upgraded release does not become ready, the upgrade is rolled back';
const NEW_MACHINES = {
  restarts: [],
  note: `the setting affects only new machines, when bootstrap first installs the kubelet or containerd. For existing machines, ${suggest('bootstrap preflight')} prints the commands that you must run`,
} as const;
const NEW_USER_DATA = {
  restarts: [],
  note: 'the setting affects only machines that boot from user-data that you generate afterwards',
  certificates: 'none',
} as const;
const AT_REGISTRATION = {
  restarts: ['kubelet'],
  note: 'the new value applies only to nodes that register after the change. For existing nodes, use `spec.nodes[].labels` and `spec.nodes[].taints`',
} as const;
const MANAGER_POLICY = {
  restarts: ['kubelet'],
  note: 'before the restart, bootstrap drains the node and deletes the state file of the CPU or memory manager. bootstrap repeats both steps if it rolls the change back',
} as const;
const NEEDS_EMPTY_NODE = {
  restarts: ['kubelet'],
  note: 'before the restart, bootstrap drains the node, because the state of running pods depends on this setting',
} as const;
const LOSES_ACCESS = 'all pods would lose access to the API';

/**
 * The fields of the cluster file. A field of a node uses the entry for the same field of the spec.
 * `spec.nodes[]` is about adding and removing nodes.
 */
export const FIELDS = {
  apiVersion: {
    restarts: [],
    note: `however, bootstrap/v1beta1 turns on the protections that the file does not mention. ${suggest('bootstrap config migrate')} changes the version, and keeps the cluster as it is`,
  },
  kind: { restarts: [] },
  'metadata.name': { restarts: ['kube-controller-manager', 'kube-scheduler', 'kubelet'] },
  'spec.profiles': {
    restarts: [],
    note: 'however, a profile can change other fields or templates. Those changes have the same effect as if you made them yourself',
  },
  'spec.values': {
    restarts: [...CONTROL_PLANE, 'kubelet', 'containerd', 'load balancer', 'CoreDNS', 'kube-proxy', 'static pods'],
    only: 'the components whose templates use the changed value',
    certificates: 'none',
  },
  'spec.kubernetesVersion': {
    restarts: [...CONTROL_PLANE, 'kubelet', 'CoreDNS', 'kube-proxy'],
    only: 'the components whose image or flags change',
    refused: {
      when: 'you skip a minor version or return to an older one. The change is also rejected if the new version does not support the running kubelets',
      message: 'Kubernetes does not support such an upgrade, downgrade or version skew',
      instead: ['upgrade one minor version at a time, always to the latest patch release'],
    },
    default: [
      UNSTATED_VERSION,
      'the newest known patch of 1.36, so that a file of bootstrap/v1alpha1 without this field keeps its minor version',
    ],
  },
  'spec.upgrade': {
    restarts: ['kube-apiserver', 'kube-controller-manager', 'kube-scheduler'],
    note: 'a finished upgrade cannot be rolled back. If the new Kubernetes version uses a newer etcd minor version, finishing the upgrade also upgrades etcd',
    refused: {
      when: 'you add `spec.upgrade` when the API servers already run the new minor version and do not emulate the old one',
      message: 'kube-apiserver may have stored data that the previous version cannot read',
      instead: [`remove \`spec.upgrade\`. ${suggest('bootstrap upgrade --to')} sets the field when needed`],
    },
  },
  'spec.bundle': {
    restarts: [],
    note: 'bootstrap copies missing images from the bundle to the nodes',
    certificates: 'none',
  },
  'spec.userData': NEW_USER_DATA,
  'spec.packages': {
    restarts: ['kubelet'],
    only: 'if the kubelet version changes',
    note: 'if the containerd version changes, containerd restarts and the containers keep running',
    certificates: 'none',
  },
  'spec.packages.openFirewalld': {
    restarts: [],
    note: 'bootstrap adds missing firewalld rules on all nodes. It removes only those of `spec.networking.firewallSources`',
  },
  'spec.packages.permissiveSelinux': NEW_MACHINES,
  'spec.controlPlaneEndpoint': {
    restarts: ['kubelet', 'kube-proxy'],
    only: 'if they connect to the API through this endpoint',
    note: `on workers, the kubelet uses the endpoint. On all nodes, kube-proxy uses it. The old endpoint stays in the API server certificates while clients still use it. ${suggest('bootstrap plan')} lists those clients. If kube-vip or keepalived holds the virtual IP, a new address is rejected: see \`spec.loadBalancer\``,
  },

  'spec.nodes[]': {
    restarts: ['load balancer'],
    only: 'if you add or remove a control-plane node',
    note: `that restart is needed because every HAProxy lists all API servers. bootstrap adds and removes etcd members one at a time, so etcd keeps quorum. If you remove a control-plane node, bootstrap stops the API server on that node. To clean up the machine of a removed node, run ${suggest('bootstrap reset')}`,
  },
  'spec.nodes[].name': {
    restarts: [],
    refused: {
      message: 'the Node object, certificates and pods use this name',
      instead: ['keep the node name. The host name of the machine can differ from the node name'],
    },
  },
  'spec.nodes[].hostname': {
    restarts: [],
    note: 'if `spec.kubelet.serverCertificates` is true, bootstrap adds the host name to the serving certificate of the kubelet',
  },
  'spec.nodes[].role': {
    restarts: [...CONTROL_PLANE, 'kubelet'],
    only: 'on the node that you change',
    refused: {
      when: 'a control-plane node becomes a worker',
      message: 'the control plane components would keep running on the node',
      instead: [
        `remove the node from the cluster file and run ${suggest('bootstrap apply')}`,
        `run ${suggest('bootstrap reset --node NAME')}`,
        'add the node again as a worker',
      ],
    },
  },
  'spec.nodes[].addresses': {
    restarts: [...CONTROL_PLANE, 'kubelet', 'kube-proxy'],
    only: 'on the node that you change',
    note: 'bootstrap also updates the peer URL of the etcd member on that node. Exception: if the cluster has no `controlPlaneEndpoint`, kube-proxy restarts on all nodes',
  },
  'spec.nodes[].labels': {
    restarts: ['kubelet'],
    only: 'if you change a label that a kubelet is allowed to set on its own Node',
    certificates: 'none',
  },
  'spec.nodes[].taints': {
    restarts: [],
    note: 'a NoExecute taint evicts pods that have no matching toleration',
    certificates: 'none',
  },

  'spec.transport': { restarts: [], default: ['ssh', 'the nodes are remote machines'], certificates: 'keys' },
  'spec.ssh': {
    restarts: [],
    refused: {
      when: 'the new SSH settings of a node point to the machine of a different node',
      message: 'bootstrap would install the configuration of a node on the wrong machine',
      instead: ['correct the SSH settings so that each node points to its own machine'],
    },
    certificates: 'keys',
  },
  'spec.loadBalancer.shutdownDelay': { restarts: ['kube-apiserver'] },
  'spec.loadBalancer': {
    restarts: ['kube-apiserver', 'load balancer', 'kubelet', 'kube-proxy'],
    only: 'in the following cases',
    note: 'the load balancer restarts if its configuration changes. Changing `type` restarts kube-apiserver, because the default `shutdownDelay` depends on the type. Changing `type` to or from `local` also restarts kube-proxy on all nodes and the kubelet on workers. Before a new load balancer can take over the virtual IP, the old one must release that address',
    refused: {
      when: 'the control-plane nodes would stop serving the API at the current virtual IP and port',
      message: 'clients would keep using the old address and port, and would lose access to the API',
      instead: [
        `keep the current \`loadBalancer.type\` and \`controlPlaneEndpoint\`. To move the virtual IP to a different load balancer, prepare that load balancer first. Then delete kube-vip.yaml (for kube-vip) or keepalived.yaml (for keepalived) from /etc/kubernetes/manifests on one control-plane node. The missing file tells bootstrap that the new load balancer is ready. Finally, run ${suggest('bootstrap apply')}`,
      ],
    },
  },

  'spec.networking.serviceSubnet': {
    restarts: ['kube-apiserver', 'kube-controller-manager'],
    note: `you can add a range for a second IP family. If you resize an existing range, Services still get their addresses from the original range. If you enlarge a range, ${suggest('bootstrap plan')} and ${suggest('bootstrap apply')} print a warning until you add a ServiceCIDR object with the larger range`,
    refused: {
      when: 'you change the start address of the first CIDR in this field',
      message:
        'the `kubernetes` Service would keep its cluster IP, but the API server certificates would no longer include that IP',
      instead: [
        'keep the current range. If you need more Service IPs, add a ServiceCIDR object: https://kubernetes.io/docs/tasks/network/extend-service-ip-ranges/',
      ],
    },
    default: [defaultServiceSubnet, "kubeadm's default, or an IPv6 range if the first addresses of the nodes are IPv6"],
  },
  'spec.networking.podSubnet': {
    restarts: ['kube-controller-manager', 'kube-proxy'],
    note: 'if you installed the network plugin yourself, also update its own pod subnet setting. If you add an IP family, only nodes that register after the change get a pod CIDR of that family',
    refused: {
      when: 'the pod CIDR of a node is outside the new subnet',
      message: 'the node would keep its pod CIDR, and kube-controller-manager would fail to start',
      instead: [
        'use a subnet that contains the pod CIDRs of all nodes. If the network plugin allocates pod addresses itself, remove the field',
      ],
    },
    default: [
      defaultPodSubnet,
      'the usual range of flannel, for each IP family of the services; kube-controller-manager assigns each node a part of it',
    ],
  },
  'spec.networking.plugin': {
    restarts: ['kubelet'],
    note: 'bootstrap rejects the new network plugin until you remove the old one, because the two pod networks would conflict',
  },
  'spec.networking.cilium': {
    restarts: [],
    note: `${CHART_CHANGE}. If Cilium's configuration or version changes, its agents restart, first on one node of each kind`,
    certificates: 'none',
  },
  'spec.charts': {
    restarts: [],
    note: `${CHART_CHANGE}. If you remove a chart from the list, its release is uninstalled only when you run ${suggest('bootstrap apply --prune')}`,
    certificates: 'none',
  },
  'spec.cloudProvider': {
    restarts: ['kubelet'],
    note: 'the cloud controller manager initializes only the nodes that register after the change',
    sample: 'external',
  },
  'spec.nodes[].providerID': {
    restarts: ['kubelet'],
    note: `a Node that already has a provider ID keeps it. To change that ID, run ${suggest('bootstrap nodes replace')}`,
  },
  'spec.loadBalancer.services': { restarts: ['load balancer'], sample: true },
  'spec.networking.blockMetadata': {
    restarts: [],
    note: 'only machines that boot from new user-data get the change',
    sample: true,
  },
  'spec.networking.firewallSources': {
    restarts: [],
    note: `${suggest('bootstrap apply')} updates firewalld, and the rules that bootstrap has added to ufw: it first admits new sources, and closes the ports to all others at the end. That needs SSH. The workers of pools become outdated. A new node is rejected while a running firewall blocks it, and so is a list that lacks the address of a ready Node`,
    certificates: 'none',
    sample: ['10.0.0.0/8'],
  },
  'spec.networking.networkPolicy': {
    restarts: [],
    note: 'the existing NetworkPolicies begin or cease to apply, and the plan lists them. Turning it off removes the rules of kube-router from the nodes',
  },
  'spec.networking.vxlanPort': {
    restarts: [],
    note: 'a change restarts flannel on one node at a time. Until all nodes use the new port, pods on different nodes cannot connect to each other',
    refused: {
      when: 'you remove the field while flannel uses a port other than 8472',
      message: 'each node would keep the old port until its next reboot, and only then switch to port 8472',
      instead: [`set the port to 8472 and run ${suggest('bootstrap apply')}. Then you can remove the field`],
    },
  },
  'spec.networking.dnsDomain': {
    restarts: [],
    refused: {
      message:
        'running pods would still look up names in the old domain. The old domain is also part of the issuer URL in existing service account tokens',
      instead: [
        `make CoreDNS serve both the old and the new domain. To do so, add the new domain to the \`kubernetes\` line in the ConfigMap kube-system/coredns. ${suggest('bootstrap apply')} does not overwrite your edit`,
        `set \`spec.kubelet.config.clusterDomain\` to the new domain and run ${suggest('bootstrap apply')}. New pods then search the new domain first`,
      ],
    },
    default: ['cluster.local', KUBEADM],
  },
  'spec.extraImages': {
    restarts: [],
    note: 'if the bundle (`spec.bundle`) contains the listed images, bootstrap copies the images to the nodes',
    certificates: 'none',
    sample: ['quay.io/calico/node:v3.30.0'],
  },
  'spec.registryMirrors': {
    restarts: [],
    note: `containerd uses the new mirrors for future image pulls. If containerd ignores the mirrors, run ${suggest('bootstrap preflight --fix')} to correct its configuration`,
    certificates: 'none',
  },
  'spec.registries': { restarts: ['containerd'], note: KEEPS_PODS, certificates: 'none' },
  'spec.httpProxy': { restarts: ['containerd'], note: KEEPS_PODS, certificates: 'none' },
  'spec.containerd': {
    restarts: ['containerd'],
    note: KEEPS_PODS,
    refused: {
      when: 'you change one of these directory settings on a node that runs pods: `root`, `state`, or the `root_path` of the overlayfs snapshotter',
      message:
        'containerd would lose track of the running containers. The old containers would keep running while the kubelet starts new copies',
      instead: [
        'drain one node, and run `systemctl stop kubelet && crictl rmp --all --force` on that node',
        `apply the change only to that node, with ${suggest('bootstrap apply --node NAME')}. Then repeat both steps for each remaining node`,
      ],
    },
    certificates: 'none',
  },
  'spec.nodeGroups': { ...GROUP_CHANGE, certificates: 'none' },
  'spec.nodes[].group': GROUP_CHANGE,
  'spec.imageRepository': {
    restarts: [...CONTROL_PLANE, 'CoreDNS', 'kube-proxy'],
    note: `if \`spec.registries\` is not set, containerd still uses the old \`pause\` image. To switch to the new image, run ${suggest('bootstrap preflight --fix')}`,
    default: ['registry.k8s.io', KUBEADM],
    certificates: 'none',
    sample: 'mirror.example.com',
  },
  'spec.images': {
    restarts: [...CONTROL_PLANE, 'containerd', 'load balancer', 'CoreDNS', 'kube-proxy'],
    only: 'the components whose image reference changes, and containerd for `pause`',
    note: 'the pods of flannel, kube-router and kube-rbac-proxy are replaced if their references change',
    refused: {
      when: 'the tag of an image other than `pause` changes to another version, but its digest stays the same',
      message: 'the digest selects the image, so the current version would keep running',
      instead: [`run ${suggest('bootstrap images pin')} instead of editing a tag`],
    },
    certificates: 'none',
  },
  'spec.thirdPartyImages': {
    restarts: ['load balancer'],
    only: 'if its image changes',
    note: 'the pods of flannel, kube-router and kube-rbac-proxy are replaced if their images change',
    certificates: 'none',
    sample: 'upstream',
  },

  'spec.apiServer': { restarts: ['kube-apiserver'] },
  'spec.apiServer.bindPort': {
    restarts: ['kube-apiserver', 'kube-controller-manager', 'kube-scheduler', 'kubelet'],
    refused: {
      when: 'the port changes on all API servers at the same time',
      message: 'the load balancer and the workers would be unable to connect to any API server',
      instead: [
        `change the port of one control-plane node (\`spec.nodes[].apiServer.bindPort\`) and run ${suggest('bootstrap apply')}`,
        'configure the load balancer with the new port of that node. Then repeat both steps for each remaining control-plane node',
      ],
    },
    default: [6443, KUBEADM],
  },
  'spec.apiServer.certSANs': {
    restarts: [],
    note: 'if you remove a name, clients that connect with that name can no longer verify the API server certificate',
    sample: ['127.0.0.1', 'a.example.com'],
  },
  'spec.apiServer.extraArgs.emulated-version': EMULATION,
  'spec.apiServer.extraArgs.authentication-config': {
    default: [ifSet('access.oidc.0', '/etc/kubernetes/policy/authentication.yaml'), 'for spec.access.oidc'],
  },
  'spec.apiServer.extraArgs.admission-control-config-file': {
    restarts: ['kube-apiserver'],
    note: `pods that violate new PodSecurity settings keep running, but cannot be re-created. ${manualPage('docs/guides/hardening.md')} shows how to find these pods`,
  },
  'spec.apiServer.extraArgs.encryption-provider-config': {
    restarts: ['kube-apiserver'],
    refused: {
      when: 'you remove the flag',
      message: 'kube-apiserver would be unable to read the encrypted resources in etcd',
      instead: [
        'keep the flag. To stop encrypting new data, make `identity: {}` the first provider in the EncryptionConfiguration file',
      ],
    },
  },
  'spec.apiServer.extraArgs.etcd-prefix': {
    restarts: [],
    refused: { message: 'kube-apiserver would not find the stored objects', instead: ['keep the current prefix'] },
  },
  'spec.apiServer.extraArgs.service-account-issuer': {
    restarts: ['kube-apiserver'],
    refused: {
      when: 'kube-apiserver would no longer accept the issuer of the existing service account tokens',
      message: LOSES_ACCESS,
      instead: [
        `set the flag to a list: first the old issuer, then the new issuer. Then run ${suggest('bootstrap apply')}`,
        `move the new issuer to the start of the list and run ${suggest('bootstrap apply')}. New tokens then use the new issuer. kube-apiserver still accepts tokens from both issuers`,
        'wait one day, so that all pods have new tokens. Then remove the old issuer from the list',
      ],
    },
  },
  'spec.apiServer.extraArgs.api-audiences': {
    restarts: ['kube-apiserver'],
    refused: {
      when: 'kube-apiserver would no longer accept any audience of the existing service account tokens',
      message: LOSES_ACCESS,
      instead: [
        'list a current audience too. Without the flag, that is the value of service-account-issuer: by default, https://kubernetes.default.svc.cluster.local',
        `wait one day, so that all pods have new tokens. Then you can remove the old audience. To skip these steps and restart all pods yourself, run ${suggest('bootstrap apply --skip-work-checks')}`,
      ],
    },
  },
  'spec.apiServer.extraArgs.tls-sni-cert-key': {
    restarts: ['kube-apiserver'],
    note: 'rejected if kube-apiserver would serve a certificate of an untrusted CA for the API endpoint, its address or the Service `kubernetes`',
  },
  'spec.apiServer.extraArgs.service-account-key-file': {
    restarts: ['kube-apiserver'],
    refused: {
      when: 'kube-apiserver would no longer accept the key that signed the existing service account tokens',
      message: LOSES_ACCESS,
      instead: [`run ${suggest('bootstrap certs rotate-sa-key')} to replace the key`],
    },
  },
  'spec.controllerManager': { restarts: ['kube-controller-manager'], certificates: 'none' },
  'spec.controllerManager.extraArgs.emulated-version': EMULATION,
  'spec.scheduler': { restarts: ['kube-scheduler'], certificates: 'none' },
  'spec.scheduler.extraArgs.emulated-version': EMULATION,

  'spec.etcd.local': { restarts: ['etcd', 'kube-apiserver'] },
  'spec.etcd.local.dataDir': {
    restarts: [],
    refused: {
      message: 'etcd would start without its data',
      instead: [
        `keep the path. To move to a new disk, copy the data to the disk, mount the disk at the same path and run ${suggest('bootstrap apply')}`,
      ],
    },
    default: ['/var/lib/etcd', KUBEADM],
  },
  'spec.etcd.local.imageRepository': SAME_REPOSITORY,
  'spec.etcd.local.imageTag': {
    restarts: ['etcd', 'kube-apiserver'],
    refused: {
      when: 'you skip a minor version or return to an older one. Even an upgrade to the next minor version is rejected if etcd runs a patch release that is too old',
      message: 'the etcd members would fail to start, or would be incompatible with each other',
      instead: [
        'first upgrade all etcd members to the latest patch release of their current minor version. Then upgrade to the next minor version',
      ],
    },
    default: [
      defaultEtcdTag,
      'the newest known patch of the etcd minor version for this Kubernetes version, or for spec.upgrade.from during an upgrade',
    ],
  },
  'spec.etcd.local.extraArgs.quota-backend-bytes': {
    restarts: ['etcd', 'kube-apiserver'],
    note: 'you can raise the quota while etcd has a NOSPACE alarm. bootstrap then clears the alarm',
    refused: {
      when: 'the new quota is smaller than the etcd database',
      message: 'the cluster would accept no writes',
      instead: [`choose a larger quota, or shrink the database first with ${suggest('bootstrap etcd defrag')}`],
    },
  },
  'spec.etcd.local.extraArgs.wal-dir': {
    restarts: [],
    refused: {
      message: 'etcd would start without its write-ahead log',
      instead: [
        'keep the path. To move the write-ahead log to a new disk, copy the log to that disk. Then mount the disk at the same path',
      ],
    },
  },
  'spec.etcd.local.extraArgs.initial-advertise-peer-urls': {
    restarts: ['etcd', 'kube-apiserver'],
    note: 'before the restart, bootstrap updates the peer URL in the member list of etcd',
  },
  'spec.etcd.local.serverCertSANs': { restarts: [], sample: ['etcd.example.com'] },
  'spec.etcd.local.peerCertSANs': { restarts: [], sample: ['peer.example.com'] },
  'spec.etcd.backup': {
    restarts: [],
    note: 'a node deletes existing snapshots only if it has more than `keep` allows. Before bootstrap applies new bucket settings, each node uploads a test file to the bucket',
    certificates: 'none',
  },
  'spec.etcd.backup.schedule': { default: [ifSet('etcd.backup', 'daily'), 'unless spec.etcd.backup sets it'] },
  'spec.etcd.backup.keep': { default: [ifSet('etcd.backup', 5), 'unless spec.etcd.backup sets it'] },
  'spec.etcd.backup.directory': {
    default: [ifSet('etcd.backup', '/var/backups/etcd'), 'unless spec.etcd.backup sets it'],
  },
  'spec.etcd.external': { restarts: ['kube-apiserver'] },
  'spec.etcd.external.endpoints': {
    restarts: ['kube-apiserver'],
    refused: {
      when: 'you replace all endpoints at the same time. A switch between external etcd and etcd on the control-plane nodes is also rejected',
      message:
        'kube-apiserver might connect to an etcd cluster that does not contain the data of this Kubernetes cluster',
      instead: [
        `keep at least one of the current endpoints in the list, and run ${suggest('bootstrap apply')}. You can replace that endpoint afterwards. The new endpoints must belong to the same etcd cluster, because bootstrap cannot move data between etcd clusters`,
      ],
    },
  },

  'spec.encryption': {
    restarts: ['kube-apiserver'],
    only: 'if encryption is turned on or off, or the socket of the KMS plugin moves',
    refused: {
      message:
        'some API servers would be unable to decrypt existing data, or to decrypt data written by other API servers during the change',
      instead: [
        `change \`spec.encryption\` in the cluster file, but do not run ${suggest('bootstrap apply')}`,
        'if you change `encryption.kms.endpoint`, also change `encryption.kms.name`',
        `run ${suggest('bootstrap encryption rotate --apply')}, which applies the change in phases and rewrites the stored resources. Without SSH, run ${suggest('bootstrap encryption rotate --next-phase')}`,
      ],
    },
    certificates: 'keys',
  },
  'spec.encryption.resources': { default: [ifSet('encryption', ['secrets']), 'unless spec.encryption sets it'] },

  'spec.kubelet': {
    restarts: ['kubelet'],
    note: 'the change does not affect workers that joined with a bootstrap token (`kubeadm join`)',
  },
  'spec.kubelet.extraArgs.node-labels': AT_REGISTRATION,
  'spec.kubelet.config.registerWithTaints': AT_REGISTRATION,
  'spec.kubelet.config.cpuManagerPolicy': MANAGER_POLICY,
  'spec.kubelet.config.memoryManagerPolicy': MANAGER_POLICY,
  'spec.kubelet.extraArgs.root-dir': {
    restarts: ['kubelet'],
    note: 'before the restart, bootstrap drains the node. The remaining pods with volumes, such as those of DaemonSets, restart with new volumes. The old directory is not deleted',
  },
  'spec.kubelet.config.cgroupRoot': NEEDS_EMPTY_NODE,
  'spec.kubelet.config.cgroupDriver': NEEDS_EMPTY_NODE,
  'spec.kubelet.config.cgroupsPerQOS': NEEDS_EMPTY_NODE,
  'spec.kubelet.config.podLogsDir': NEEDS_EMPTY_NODE,
  'spec.kubelet.config.userNamespaces': NEEDS_EMPTY_NODE,
  'spec.kubelet.config.enableControllerAttachDetach': NEEDS_EMPTY_NODE,
  'spec.kubelet.criSocket': {
    restarts: ['kubelet'],
    refused: {
      when: 'the control plane components of the node still run in the old container runtime',
      message: 'every container would run in both the old and the new runtime',
      instead: [
        'on one control-plane node, run `systemctl stop kubelet` and stop the containers of the old runtime',
        `apply the change only to that node, with ${suggest('bootstrap apply --node NAME')}. Then repeat both steps for each remaining node`,
      ],
    },
    default: ['unix:///var/run/containerd/containerd.sock', 'the socket of containerd'],
  },

  'spec.kubelet.serverCertificates': {
    restarts: ['kubelet', 'kube-apiserver'],
    only: 'in the following cases',
    note: 'each kubelet restarts when it gets a serving certificate. The API servers restart once all nodes have a serving certificate. Workers that joined with a bootstrap token (`kubeadm join`) request their serving certificates through the Kubernetes API',
    sample: true,
  },

  'spec.dns': { restarts: ['CoreDNS'], certificates: 'none' },
  'spec.dns.imageRepository': SAME_REPOSITORY,
  'spec.dns.imageTag': {
    default: [
      defaultCoreDnsTag,
      'a patch release of the CoreDNS version that kubeadm uses for this Kubernetes minor version',
    ],
  },
  'spec.dns.disabled': {
    restarts: [],
    note: 'disabling CoreDNS does not uninstall it, so you must delete it manually',
    default: [false, KUBEADM],
    sample: true,
  },
  'spec.proxy': { certificates: 'none' },
  'spec.proxy.disabled': {
    restarts: [],
    note: 'disabling kube-proxy does not uninstall it, so you must delete it manually',
    default: [false, KUBEADM],
    sample: true,
  },
  'spec.proxy.config': { restarts: ['kube-proxy'] },
  'spec.access.oidc': { restarts: ['kube-apiserver'], only: 'if you add the first issuer or remove the last issuer' },
  'spec.access.admins': { restarts: [], certificates: 'none' },
  'spec.monitoring': {
    restarts: ['kube-controller-manager', 'kube-scheduler'],
    only: 'if you add or remove `spec.monitoring` itself',
    note: 'if you remove the field, bootstrap deletes the kube-rbac-proxy pods and the Services that expose the metrics. It also revokes the permission to read the metrics',
    certificates: 'none',
  },

  'spec.pki': { certificates: 'keys' },
  'spec.pki.algorithm': {
    restarts: [],
    note: `all certificates except the CA certificates are reissued with new keys. The CAs keep their keys until you run ${suggest('bootstrap certs rotate-ca')}`,
    default: ['ECDSA-P256', 'fast to generate, and small enough for user-data'],
    sample: 'ECDSA-P384',
  },
  'spec.pki.serviceAccountAlgorithm': {
    restarts: [],
    note: `the change takes effect when you run ${suggest('bootstrap certs rotate-sa-key')}`,
    default: ['RSA-2048', 'some OIDC relying parties accept only RS256'],
    sample: 'ECDSA-P256',
  },
  'spec.pki.caValidity': {
    restarts: [],
    note: `the change takes effect when you run ${suggest('bootstrap certs rotate-ca')}`,
    default: ['87600h', '10 years, like kubeadm'],
    sample: '80000h',
  },
  'spec.pki.certValidity': {
    restarts: [],
    note: 'the new lifetime applies only to certificates that are issued after the change',
    default: ['8760h', '1 year, like kubeadm'],
    sample: '8000h',
  },
  'spec.pki.extendOnNodes': {
    restarts: [],
    note: 'the certificates of the control-plane nodes are reissued. If you turn it on, these nodes get the keys of the etcd CA and the front-proxy CA. If you turn it off, these keys are deleted there, with the revisions that contain them',
    sample: true,
  },
  'spec.pki.encryption': {
    restarts: [],
    note: `to encrypt the keys in the cluster directory, run ${suggest('bootstrap pki encrypt')}`,
  },
  'spec.timeouts': { restarts: CONTROL_PLANE, certificates: 'none' },
  'spec.timeouts.controlPlaneComponentHealthCheck': { default: ['4m', KUBEADM] },
  'spec.podSecurity': {
    restarts: ['kube-apiserver'],
    note: `pods that violate \`baseline\` keep running, but cannot be re-created. ${manualPage('docs/guides/protections.md')} shows how to find these pods`,
    certificates: 'none',
    sample: 'baseline',
  },
  'spec.exceptions': {
    restarts: [],
    certificates: 'none',
    sample: [{ code: 'read-only-usr', setting: 'kube-controller-manager' }],
  },
  'spec.leastPrivilege': { restarts: CONTROL_PLANE, sample: true },
  'spec.hostCACertDirs': {
    restarts: ['kube-apiserver', 'kube-controller-manager'],
    default: [
      ['/etc/ca-certificates', '/etc/pki/ca-trust', '/etc/pki/tls/certs'],
      'the directories of Arch Linux and the Red Hat family; Debian has all certificates in /etc/ssl/certs',
    ],
    certificates: 'none',
    sample: ['/etc/company-cas'],
  },

  'spec.patches': {
    restarts: [...CONTROL_PLANE, 'kubelet'],
    only: 'the components whose patches change',
    certificates: 'none',
  },
  'spec.files': {
    restarts: [...CONTROL_PLANE, 'kubelet', 'static pods'],
    only: 'the components that read the changed file just once, at startup',
    certificates: 'none',
  },
  'spec.staticPods': {
    restarts: ['static pods', 'kubelet'],
    only: 'in the following cases',
    note: 'a static pod restarts if its manifest changes. A kubelet restarts when its node gets its first pod with `via: http`, or loses its last such pod',
    certificates: 'none',
  },
  'spec.serve': { restarts: ['kubelet'], only: 'on nodes that have static pods with `via: http`' },
  'spec.serve.endpoint': {
    restarts: ['kubelet', 'static pods'],
    only: 'on nodes that have static pods with `via: http`',
    note: `if the port changes, restart ${suggest('bootstrap serve')}`,
  },
} satisfies Readonly<Record<string, Field>>;
export const FIELD_ENTRIES = Object.entries<Field>(FIELDS);
