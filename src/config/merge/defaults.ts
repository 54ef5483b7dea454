import { familyOf, isAddress } from '../../kubernetes/values/addresses.ts';
import { etcdImageTag, minorFacts } from '../../kubernetes/versions/facts.ts';
import { DEFAULT_VERSION, parseVersion } from '../../kubernetes/versions/version.ts';
import type { Json } from '../../util/json.ts';
import { isWorker } from '../cluster.ts';
import {
  asList,
  asText,
  at,
  childPath,
  fromJson,
  type MapTree,
  mergeTrees,
  type Segment,
  setAt,
  type Tree,
} from '../tree.ts';

/** The official package repository of Kubernetes, and Docker's for distributions without a recent containerd. */
export const PUBLIC_PACKAGES = {
  repository: 'https://pkgs.k8s.io/core:/stable:',
  containerd: {
    aptRepository: 'https://download.docker.com/linux',
    dnfRepository: 'https://download.docker.com/linux/rhel/docker-ce.repo',
  },
} as const;

/** The default ranges, by IP family. */
export const SERVICE_SUBNETS = { 4: '10.96.0.0/12', 6: 'fd00:96::/112' } as const;
export const POD_SUBNETS = { 4: '10.244.0.0/16', 6: 'fd00:10:244::/56' } as const;

interface Default {
  readonly path: readonly Segment[];
  /** Undefined if the field has no default in this cluster. */
  readonly value: (spec: Tree) => Json | undefined;
  /** The reason for the value, which is recorded as its origin. */
  readonly rule: string;
}

const text = (spec: Tree | undefined, ...path: readonly Segment[]) => asText(at(spec, path));

/** @param value fixed, or depends on the rest of the spec */
function byDefault(path: string, value: Json | Default['value'], rule: string): Default {
  return { path: path.split('.'), value: typeof value === 'function' ? value : () => value, rule };
}

/** The minor of the Kubernetes version at this path; undefined if the version is missing or invalid. */
function minorAt(spec: Tree, ...path: readonly Segment[]): number | undefined {
  const version = parseVersion(text(spec, ...path) ?? '');
  return 'error' in version ? undefined : version.minor;
}

function isIpv6First(spec: Tree): boolean {
  const address = text(spec, 'nodes', 0, 'addresses', 0) ?? '';
  return isAddress(address) && familyOf(address) === 6;
}

/** Applied in order: a rule can use the results of earlier ones, and the first rule that gives a field a value wins. */
const DEFAULTS: readonly Default[] = [
  byDefault(
    'apiServer.extraArgs.authentication-config',
    (spec) => (asList(at(spec, ['access', 'oidc'])).length ? '/etc/kubernetes/policy/authentication.yaml' : undefined),
    'for spec.access.oidc',
  ),
  byDefault(
    'kubernetesVersion',
    DEFAULT_VERSION,
    'the newest patch of the most widely used minor version that this version of bootstrap supports',
  ),
  byDefault(
    'networking.serviceSubnet',
    (spec) => (isIpv6First(spec) ? SERVICE_SUBNETS[6] : undefined),
    'the first addresses of the nodes are IPv6',
  ),
  byDefault('networking.serviceSubnet', SERVICE_SUBNETS[4], "kubeadm's default"),
  byDefault(
    'networking.podSubnet',
    (spec) => {
      const plugin = text(spec, 'networking', 'plugin');
      if (plugin !== 'flannel' && plugin !== 'cilium') return undefined;

      const services = text(spec, 'networking', 'serviceSubnet')?.split(',') ?? [];
      return services.map((range) => POD_SUBNETS[familyOf(range)]).join(',');
    },
    'the usual range of flannel, for each IP family of the services; kube-controller-manager assigns each node a part of it',
  ),
  byDefault('networking.dnsDomain', 'cluster.local', "kubeadm's default"),
  byDefault('imageRepository', 'registry.k8s.io', "kubeadm's default"),
  byDefault('transport', 'ssh', 'the nodes are remote machines'),
  byDefault('apiServer.bindPort', 6443, "kubeadm's default"),
  byDefault('kubelet.criSocket', 'unix:///var/run/containerd/containerd.sock', 'the socket of containerd'),
  byDefault('dns.disabled', false, "kubeadm's default"),
  byDefault('dns.imageRepository', (spec) => text(spec, 'imageRepository'), 'spec.imageRepository'),
  byDefault(
    'dns.imageTag',
    (spec) => {
      const minor = minorAt(spec, 'kubernetesVersion');
      return minor === undefined ? undefined : minorFacts(minor).coreDnsTag;
    },
    'a patch release of the CoreDNS version that kubeadm uses for this Kubernetes minor version',
  ),
  ...['apiServer', 'controllerManager', 'scheduler'].map((component) =>
    byDefault(
      `${component}.extraArgs.emulated-version`,
      (spec) => {
        const minor = minorAt(spec, 'upgrade', 'from');
        return minor === undefined ? undefined : `1.${minor}`;
      },
      'emulates spec.upgrade.from, so that the upgrade can be undone',
    ),
  ),
  byDefault('proxy.disabled', false, "kubeadm's default"),
  byDefault('pki.algorithm', 'ECDSA-P256', 'fast to generate, and small enough for user-data'),
  byDefault('pki.serviceAccountAlgorithm', 'RSA-2048', 'some OIDC relying parties accept only RS256'),
  byDefault('pki.caValidity', '87600h', '10 years, like kubeadm'),
  byDefault('pki.certValidity', '8760h', '1 year, like kubeadm'),
  byDefault(
    'encryption.resources',
    (spec) => (at(spec, ['encryption']) ? ['secrets'] : undefined),
    'unless spec.encryption sets it',
  ),
  byDefault('timeouts.controlPlaneComponentHealthCheck', '4m', "kubeadm's default"),
  byDefault(
    'hostCACertDirs',
    ['/etc/ca-certificates', '/etc/pki/ca-trust', '/etc/pki/tls/certs'],
    'the directories of Arch Linux and the Red Hat family; Debian has all certificates in /etc/ssl/certs',
  ),
];

const LOCAL_ETCD: readonly Default[] = [
  byDefault('etcd.local.dataDir', '/var/lib/etcd', "kubeadm's default"),
  byDefault('etcd.local.imageRepository', (spec) => text(spec, 'imageRepository'), 'spec.imageRepository'),
  byDefault(
    'etcd.local.imageTag',
    (spec) => {
      // downgrading etcd by a minor version is difficult
      const minor = minorAt(spec, 'upgrade', 'from') ?? minorAt(spec, 'kubernetesVersion');
      return minor === undefined ? undefined : etcdImageTag(minor);
    },
    'the newest known patch of the etcd minor version for this Kubernetes version, or for spec.upgrade.from during an upgrade',
  ),
  ...Object.entries({ schedule: 'daily', keep: 5, directory: '/var/backups/etcd' }).map(([name, value]) =>
    byDefault(
      `etcd.backup.${name}`,
      (spec) => (at(spec, ['etcd', 'backup']) ? value : undefined),
      'unless spec.etcd.backup sets it',
    ),
  ),
];

export const CONTROL_PLANE_TAINT = [{ key: 'node-role.kubernetes.io/control-plane', effect: 'NoSchedule' as const }];

/** Fills in every default; its origin is the rule that it follows. */
export function withDefaults(spec: MapTree): MapTree {
  const external = at(spec, ['etcd', 'external']) !== undefined;
  const rules = external ? DEFAULTS : [...DEFAULTS, ...LOCAL_ETCD];

  let out: Tree = spec;
  for (const { path, value, rule } of rules) out = setDefault(out, path, value(out), rule);
  for (const [i, node] of asList(at(out, ['nodes'])).entries()) {
    if (node.kind === 'map' && !isWorker(node))
      out = setDefault(out, ['nodes', i, 'taints'], CONTROL_PLANE_TAINT, 'like kubeadm');
  }
  return out.kind === 'map' ? out : spec;
}

/** The file's `metadata`, with the default cluster name if it has none. */
export function withName(metadata: Tree | undefined): Tree {
  if (text(metadata, 'name') !== undefined) return metadata as Tree;
  const name = fromJson('kubernetes', 'metadata.name', { kind: 'default', rule: "kubeadm's default" });
  return setAt(metadata?.kind === 'map' ? metadata : undefined, ['name'], name, 'metadata');
}

function setDefault(spec: Tree, path: readonly Segment[], value: Json | undefined, rule: string): Tree {
  const own = at(spec, path);
  const appends = own?.kind === 'list' && own.form === 'append';
  if (value === undefined || (own && !appends)) return spec;

  const parent = at(spec, path.slice(0, -1));
  if (parent?.kind === 'scalar') return spec;

  const tree = fromJson(value, path.reduce(childPath, 'spec'), { kind: 'default', rule });
  return setAt(spec, path, mergeTrees(tree, own) ?? tree, 'spec');
}
