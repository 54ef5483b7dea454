import type { Component } from '../kubernetes/component.ts';
import type { HostPort } from '../kubernetes/values/addresses.ts';
import type { KubernetesVersion } from '../kubernetes/versions/version.ts';
import type { Located, Origin, Place } from '../util/errors.ts';
import type { Json } from '../util/json.ts';
import type { ApiVersion } from './api-version.ts';
import type { ProfileFile, ProfileRequest, ProfileText } from './profiles/find.ts';
import type { ValuesSchema } from './profiles/values-schema.ts';
import type { CopyState } from './read/decrypted-copy.ts';
import type { Access } from './sections/access.ts';
import type { Chart } from './sections/charts.ts';
import type { ImagePins } from './sections/images.ts';
import type { Registries } from './sections/registries.ts';
import type { ClusterUserData } from './sections/user-data.ts';
import type { MapTree, ScalarTree, Segment, Tree } from './tree.ts';

/**
 * The typed model of a cluster file, which all other folders work with, and simple queries on it. `load.ts` builds it. "The user's" pods
 * and files are those that the cluster file adds to the ones that bootstrap generates.
 */

/** A profile as a part of a cluster. */
interface ProfileLayer extends ProfileFile {
  readonly extends: readonly ProfileRequest[];
  readonly schema: ValuesSchema | undefined;
  readonly template: ProfileText | undefined;
  /** The profile's settings, including those that its `template` generates. */
  readonly spec: Tree;
}

/** A protection, or safe default, that a cluster has only because its apiVersion is `bootstrap/v1beta1`. */
export interface AddedProtection {
  /** Below `spec`. */
  readonly path: readonly Segment[];
  readonly value: Json;
  /** The value to write in the cluster file to keep the behaviour of `bootstrap/v1alpha1`. */
  readonly keep: Json;
}

/** An entry of `spec.exceptions`: the user accepts a `setting` that the rule with this `code` would reject. */
export interface RuleException {
  readonly code: string;
  readonly setting: string;
  readonly at: Located;
}

/** The cluster file after profiles, defaults and validation. Immutable; every leaf can be located. */
export interface Cluster {
  readonly apiVersion: ApiVersion;
  readonly apiVersionAt: Located;
  /** The settings that would be different with `bootstrap/v1alpha1`. */
  readonly addedProtections: () => readonly AddedProtection[];
  /** Whether namespaces without a label get the PodSecurity level `baseline`. */
  readonly enforcesBaseline: boolean;
  readonly exceptions: readonly RuleException[];
  /** In a review, the secret for each placeholder in `values`. Templates compare with it, but never insert it. */
  readonly originalValues?: ReadonlyMap<string, string> | undefined;
  readonly name: string;
  /** The profiles under the cluster file, in merge order, as `--profile` takes them: names or paths. */
  readonly profiles: readonly string[];
  /** The same profiles before they were merged. */
  readonly layers: readonly ProfileLayer[];
  readonly version: KubernetesVersion;
  /** The version before an unfinished upgrade, to which the cluster can still be downgraded. */
  readonly upgradedFrom: KubernetesVersion | undefined;
  /** When that upgrade started, in milliseconds since the epoch; undefined if the cluster file does not record it. */
  readonly upgradedAt: number | undefined;
  /** How long a downgrade must stay possible, in milliseconds; 0 if not configured. */
  readonly upgradeSoak: number;
  /** The user has finished the upgrade to this minor version, so `apply` ends the emulation of the previous one. */
  readonly isUpgradeFinished: boolean;
  /** Where clients connect to the API: the load balancer, or undefined for the address of the only node. */
  readonly endpoint: HostPort | undefined;
  readonly loadBalancer: LoadBalancerSettings;
  /** The control-plane nodes. */
  readonly controlPlaneNodes: readonly ClusterNode[];
  /** Hosts with a kubelet but no control plane components (`role: worker`). */
  readonly workers: readonly ClusterNode[];
  readonly networking: {
    readonly serviceSubnets: readonly string[];
    /** Empty if bootstrap does not assign pod addresses. */
    readonly podSubnets: readonly string[];
    readonly dnsDomain: string;
    /** The pod network that `apply` installs. */
    readonly plugin: 'flannel' | 'cilium' | 'none';
    /** Whether the user-data of workers keeps their pods from the metadata service. */
    readonly blockMetadata?: true;
    /** What firewalls admit to the ports of the cluster. `interface`: each node's own network. Undefined: all sources. */
    readonly firewallSources?: 'interface' | readonly string[];
    /** Whether kube-router enforces NetworkPolicies next to flannel. */
    readonly networkPolicy: boolean;
    /** Undefined = flannel's default, 8472. */
    readonly vxlanPort: number | undefined;
  };
  readonly imageRepository: string;
  readonly images: ImagePins;
  /** Whether `imageRepository` also provides the images that registry.k8s.io lacks, such as flannel. */
  readonly mirrorsThirdPartyImages: boolean;
  readonly etcd: ClusterEtcd;
  /** How the API server encrypts stored resources; empty if it does not. Two entries exist only during a key rotation. */
  readonly encryption: readonly EncryptionSettings[];
  readonly userData: ClusterUserData;
  /** How kubelet and containerd are installed; undefined if bootstrap does not install them. */
  readonly packages: PackageSettings | undefined;
  readonly access: Access;
  /** The files that `files`, `staticPods`, `patches` and `containerd` name, also those that no node gets. */
  readonly sources: readonly SourceFile[];
  /** The secret texts and numbers in `values` and in encrypted patches. */
  readonly secrets: readonly ScalarTree[];
  /** The templates of all files, static pods and patches, also of those that no node gets. */
  readonly sourceTemplates: readonly { readonly template: SourceTemplate; readonly path?: string }[];
  readonly charts: readonly Chart[];
  /** `cloudProvider: external` */
  readonly hasCloudProvider: boolean;
  /** Additional images that the cluster needs, but that are not listed in any manifest. */
  readonly extraImages: readonly string[];
  readonly registries: Registries;
  /** `noProxy` includes the cluster's own names and addresses. */
  readonly httpProxy: { readonly url: string; readonly noProxy: readonly string[] } | undefined;
  /** Images and packages for machines without internet access; a file from `bundle create`. */
  readonly bundle: BundleSettings | undefined;
  /** Whether API servers accept only kubelet serving certificates of the cluster CA. */
  readonly checksKubelets: boolean;
  /** The cluster-wide component blocks, without overrides of nodes. */
  readonly common: NodeSettings;
  readonly dns: DnsSettings;
  readonly proxy: ProxySettings;
  /** The ServiceAccounts that may read metrics, as `namespace/name`; undefined = no monitoring. */
  readonly monitoring: { readonly serviceAccounts: readonly string[] } | undefined;
  readonly pki: PkiSettings;
  /** Where kubelets download static pods by URL; undefined if none does. */
  readonly serve: ServeSettings | undefined;
  /** Seconds a component may take to become healthy (startup probe). */
  readonly healthCheckSeconds: number;
  /** Whether control plane containers get only the rights and keys that they use. */
  readonly leastPrivilege: boolean;
  /** Extra host directories with CA certificates that kube-apiserver and kube-controller-manager mount. */
  readonly hostCACertDirs: readonly string[];
  /** The `metadata` map with its defaults, for `explain`. */
  readonly metadata: Tree;
  /** The `spec` map after merging, for `locate`, `explain` and `config show`. */
  readonly spec: MapTree;
}

/**
 * What forwards clients to the API servers. `external`: the user's load balancer. `kube-vip`, `haproxy-keepalived`:
 * the control-plane node that currently holds the address, directly or through HAProxy. `local`: an HAProxy on each machine.
 */
export interface LoadBalancerSettings {
  readonly type: 'external' | 'kube-vip' | 'haproxy-keepalived' | 'local';
  readonly interface?: string | undefined;
  readonly keepalivedImage?: string | undefined;
  /** kube-vip also holds the addresses of Services of type LoadBalancer. */
  readonly services?: boolean | undefined;
  /** How long a terminating API server still serves requests while /readyz already fails; `0s` = not at all. */
  readonly shutdownDelay: string;
  /** The BGP routers to which every control-plane node announces the address; undefined if one node holds it. */
  readonly bgp?: { readonly as: number; readonly peers: readonly BgpPeer[] } | undefined;
}

interface BgpPeer {
  readonly address: string;
  readonly as: number;
}

export type ClusterEtcd =
  | { readonly kind: 'local'; readonly backup?: EtcdBackup | undefined }
  | {
      readonly kind: 'external';
      readonly endpoints: readonly string[];
      /** Paths on the node; '' = not configured (http, or no client certificate), no flag is rendered. */
      readonly caFile: string;
      readonly certFile: string;
      readonly keyFile: string;
    };

/** The etcd snapshots that each control-plane node takes automatically. */
export interface EtcdBackup {
  /** A calendar event of systemd.time(7). */
  readonly schedule: string;
  /** How many snapshots are kept. */
  readonly keep: number;
  readonly directory: string;
  /** A program and its arguments, run with the path of each new snapshot as the last argument; empty if not configured. */
  readonly command: readonly string[];
  readonly s3: S3Settings | undefined;
}

/** The bucket to which snapshots and the cluster directory are uploaded. */
export interface S3Settings {
  readonly endpoint: string;
  readonly region: string;
  readonly bucket: string;
  readonly prefix: string;
  /** PEM. */
  readonly ca: string | undefined;
  /** Age recipients in addition to those of `pki/`. */
  readonly recipients: readonly string[];
}

export const s3Of = ({ etcd }: Pick<Cluster, 'etcd'>): S3Settings | undefined =>
  etcd.kind === 'local' ? etcd.backup?.s3 : undefined;

/** The URL of a bucket. Its name replaces `{bucket}` in the endpoint, or else becomes the first part of the path. */
export function bucketUrl({ endpoint, bucket }: Pick<S3Settings, 'endpoint' | 'bucket'>): string {
  const base = endpoint.replace(/\/$/, '');
  return base.includes('{bucket}') ? base.replace('{bucket}', bucket) : `${base}/${bucket}`;
}

export interface EncryptionSettings {
  readonly provider: 'secretbox' | 'aescbc' | 'kms';
  /** For example `secrets` or `ingresses.networking.k8s.io`. */
  readonly resources: readonly string[];
  /** The KMS plugin, such as `unix:///run/kms/vault.sock`, if the provider is `kms`. */
  readonly kms?: { readonly name: string; readonly endpoint: string } | undefined;
}

interface BundleSettings {
  /** Absolute path on this machine. */
  readonly file: string;
  /** Where machines get the same file at their first boot: a URL, or a path on them; '' if they do not. */
  readonly url: string;
}

export interface PackageSettings {
  readonly kubelet: PackageOrigin;
  readonly containerd: PackageOrigin;
  /** A version prefix; '' = any. */
  readonly containerdVersion: string;
  /** `spec.packages.drain`; true unless it is turned off. */
  readonly drain: boolean;
  /** Whether preparing a machine opens the cluster's ports in firewalld. */
  readonly openFirewalld: boolean;
  /** Whether preparing a machine switches SELinux to permissive mode. */
  readonly permissiveSelinux: boolean;
}

/** Where a program is installed from. */
export type PackageOrigin =
  | {
      readonly kind: 'repository';
      /** The package name. */
      readonly name: string;
      /** The repository for all minor versions; '' = the package sources of the machine. */
      readonly url: string;
      /** '' = the key that the repository itself publishes. */
      readonly key: string;
      /** Only for containerd. */
      readonly fallback?: FallbackRepositories;
    }
  /** The offline bundle, whose packages were copied to the machine before. */
  | { readonly kind: 'bundle'; readonly name: string }
  /** `file`: on this machine. */
  | { readonly kind: 'url' | 'file'; readonly place: string; readonly sha256: string };

/** One of these repositories is added if the package sources of a machine have no suitable containerd. '' = none. */
export interface FallbackRepositories {
  /** URL of a .repo file. */
  readonly dnf: string;
  /** URL without the distribution. */
  readonly apt: string;
  /** The oldest suitable version, unless the cluster file sets one. */
  readonly minimum: string;
  /** Minor versions in the order of preference, unless the cluster file sets a version. */
  readonly choices: readonly string[];
}

export type KeyAlgorithm = 'RSA-2048' | 'RSA-3072' | 'RSA-4096' | 'ECDSA-P256' | 'ECDSA-P384';

interface PkiSettings {
  readonly algorithm: KeyAlgorithm;
  readonly serviceAccountAlgorithm: KeyAlgorithm;
  readonly caValidityHours: number;
  readonly certValidityHours: number;
  /** Control-plane nodes extend their own certificates before they expire. Left out if it is off. */
  readonly extendOnNodes?: true;
  /** Whether unencrypted keys in the cluster directory are rejected. */
  readonly mustBeEncrypted: boolean;
}

export interface DnsSettings {
  readonly disabled: boolean;
  readonly imageRepository: string;
  readonly imageTag: string;
}

export interface ProxySettings {
  readonly disabled: boolean;
  /** Merged into the rendered KubeProxyConfiguration. */
  readonly config: Json;
}

/** The address of `bootstrap serve` for the nodes. */
export interface ServeSettings {
  readonly endpoint: HostPort;
  /** Polling interval of the kubelets. */
  readonly pollSeconds: number;
}

/** The settings of every component, cluster-wide or for one node. */
export interface NodeSettings {
  readonly apiServer: ApiServerSettings;
  readonly controllerManager: ComponentSettings;
  readonly scheduler: ComponentSettings;
  readonly etcd: EtcdSettings;
  readonly kubelet: KubeletSettings;
}

/** One machine, with the cluster-wide component blocks and its own overrides already merged. */
export interface ClusterNode extends NodeSettings {
  readonly name: string;
  readonly role: 'control-plane' | 'worker';
  /** Its entry in `spec.nodeGroups`. */
  readonly group?: string | undefined;
  /** Index in `spec.nodes`. */
  readonly index: number;
  /** The machine's own host name, if it differs from the node name. */
  readonly hostname: string | undefined;
  /** The ID of the machine in its cloud; undefined if the cloud controller finds it, or there is none. */
  readonly providerID: string | undefined;
  /** The first is the advertise address; its family selects the loopback address. */
  readonly addresses: readonly [string, ...string[]];
  readonly transport: 'ssh' | 'local';
  readonly ssh: SshSettings;
  readonly labels: Readonly<Record<string, string>>;
  readonly taints: readonly Taint[];
  /** The ranges in which the workers of its group's pool find their addresses, the cluster's first IP family first. */
  readonly nodeSubnets: readonly string[];
  /** The kernel parameters and modules of the node's group. */
  readonly sysctls: Readonly<Record<string, string>>;
  readonly kernelModules: readonly string[];
  /** The user's settings for containerd, as TOML: those for all nodes, then those of its group. */
  readonly containerdConfigs: readonly string[];
  /** What overrides `spec.values`: the values of the node's group, then its own. */
  readonly values: readonly Tree[];
  readonly patches: readonly Patch[];
  readonly files: readonly NodeFile[];
  readonly staticPods: readonly NodeStaticPods[];
  /**
   * This node's merged blocks (`apiServer`, `controllerManager`, `scheduler`, `etcd`, `kubelet`) for `locate`:
   * `locate(node.blocks, ['apiServer', 'extraArgs', 'v'])`.
   */
  readonly blocks: MapTree;
}

/** Options passed to ssh; everything else comes from ssh_config. */
export interface SshSettings {
  /** A name, an address (IPv6 without brackets) or a `Host` of ssh_config. Default: the first address. */
  readonly host: string;
  readonly port: number | undefined;
  readonly user: string | undefined;
  /** An absolute path, or one that starts with `~/`. */
  readonly identityFile: string | undefined;
  readonly jumpHost?: Pick<SshSettings, 'host' | 'port' | 'user'>;
  /** An absolute path, or one that starts with `~/`; replaces the user's ssh_config. */
  readonly configFile: string | undefined;
  /** The content of the file that was checked; ssh uses it instead of the file. Undefined if the file itself is trusted. */
  readonly config?: string | undefined;
}

export interface Taint {
  readonly key: string;
  readonly value?: string;
  readonly effect: 'NoSchedule' | 'PreferNoSchedule' | 'NoExecute';
}

/** A flag from the cluster file. If `values` is null, the default flag is removed. Several values repeat the flag. */
export interface ExtraArg {
  readonly name: string;
  readonly values: readonly string[] | null;
  /** Written as `{replace: […]}`: these are all values, and the protections add none. */
  readonly isComplete?: true;
  readonly at: Located;
}

export interface ExtraEnv {
  readonly name: string;
  readonly value?: string;
  /** Only `fieldRef` and `resourceFieldRef` work in static pods. */
  readonly valueFrom?: Json;
}

export interface ExtraVolume {
  readonly name: string;
  readonly hostPath: string;
  readonly mountPath: string;
  readonly readOnly: boolean;
  /** HostPathType; '' = no check. */
  readonly pathType: string;
  readonly at: Located;
}

export interface ComponentSettings {
  readonly extraArgs: readonly ExtraArg[];
  readonly extraEnvs: readonly ExtraEnv[];
  readonly extraVolumes: readonly ExtraVolume[];
  /** Kubernetes ResourceRequirements, merged into the default requests. */
  readonly resources: Json | undefined;
}

interface ApiServerSettings extends ComponentSettings {
  readonly bindPort: number;
  /** Additional DNS names and IP addresses for the serving certificate of this node. */
  readonly certSANs: readonly string[];
}

interface EtcdSettings extends ComponentSettings {
  readonly dataDir: string;
  readonly imageRepository: string;
  readonly imageTag: string;
  readonly serverCertSANs: readonly string[];
  readonly peerCertSANs: readonly string[];
}

interface KubeletSettings {
  /** Merged into the rendered KubeletConfiguration. */
  readonly config: Json;
  readonly extraArgs: readonly ExtraArg[];
  readonly criSocket: string;
  /** Render `kubelet.service` in addition to the drop-in. */
  readonly installUnit: boolean;
  /** The kubelet serves with a certificate of the cluster CA. Workers that joined with a token request it from the cluster. */
  readonly serverCertificates: boolean;
}

export type PatchTarget = Exclude<Component, 'kubelet'> | 'kubeletconfiguration';

/** A `source` that ends in `.hbs`. `fillSources` replaces the content of its entry for each node. */
export interface SourceTemplate {
  /** Set if it was found in a template folder. */
  readonly path?: string;
  /** For messages. */
  readonly file: string;
  readonly text: string;
  /** Whether bootstrap fills in the template. False if it may be meant for another program. */
  readonly isFilled: boolean;
}

export interface SourceFile {
  /** Absolute, without `.age`. */
  readonly path: string;
  /** `locked`: it is encrypted, and was not decrypted. `copy`: the user has decrypted it to edit it, and that copy is used. */
  readonly state: 'plain' | 'decrypted' | 'locked' | 'copy';
  /** Set if a decrypted copy exists. */
  readonly copy?: CopyState | undefined;
  readonly isSecret: boolean;
  /** Its entry has `sensitive: false`. */
  readonly isStatedPublic?: boolean;
  /** If it is locked, the ciphertext. */
  readonly content: Buffer;
  readonly at: Tree;
}

/** A patch for this node: a JSON merge patch (RFC 7386) or a JSON patch (RFC 6902). */
export interface Patch {
  readonly target: PatchTarget;
  readonly type: 'merge' | 'json';
  readonly patch: Json;
  /** For a filled template: the place in the template that a part of the patch comes from. */
  readonly placeOf?: (path: readonly Segment[]) => Located;
  readonly template?: SourceTemplate | undefined;
  readonly at: Located;
}

/** An entry of `spec.staticPods` on one of its nodes. */
interface NodeStaticPods {
  /** The same object on all nodes, unless it comes from a template. */
  readonly source: StaticPodSource;
  /** The manifest is stored on the node, but not run. */
  readonly isStopped: boolean;
}

/** The source of the user's static pods; src/render/static-pods turns it into pods. */
export interface StaticPodSource {
  readonly from:
    | {
        readonly kind: 'file';
        /** File name for messages. */
        readonly file: string;
        readonly text: string;
        /** For a filled template: converts a place in the text to that in the template. */
        readonly origin?: (place: Place) => Origin;
      }
    /** Written in the cluster file itself. */
    | { readonly kind: 'manifest'; readonly tree: Tree };
  readonly template?: SourceTemplate | undefined;
  /** Set if its file is encrypted. A locked one has no pods. */
  readonly encrypted?: SourceFile | undefined;
  /** Overrides the pod name. */
  readonly name: Tree | undefined;
  /** How the kubelet gets them: from its manifests directory, or from the URL that it polls. */
  readonly via: 'file' | 'http';
  readonly at: Located;
}

/** A file from the cluster file for this node. */
export interface NodeFile {
  readonly path: string;
  readonly content: Buffer;
  readonly mode: number;
  readonly owner: string;
  /** The user has not set `mode`. */
  readonly hasDefaultMode?: boolean;
  /** It is marked so, encrypted, or has a private key. */
  readonly sensitive: boolean;
  /** Whether it is secret for any reason. Undefined if only its filled template can show that. */
  readonly looksSecret?: boolean;
  /** Its source is encrypted, and `content` is the ciphertext. */
  readonly isLocked?: boolean;
  readonly template?: SourceTemplate | undefined;
  /** For a filled template: the place in the template that a field of the content comes from. */
  readonly placeOf?: (path: readonly Segment[]) => Located;
  readonly at: Located;
}

/** All nodes: control-plane nodes first, each role in the order of the cluster file. */
export function allNodes({
  controlPlaneNodes: nodes,
  workers,
}: Pick<Cluster, 'controlPlaneNodes' | 'workers'>): readonly ClusterNode[] {
  return [...nodes, ...workers];
}

/** The names of `allNodes`. Messages list nodes in this order. */
export const nodeNames = (cluster: Pick<Cluster, 'controlPlaneNodes' | 'workers'>): readonly string[] =>
  allNodes(cluster).map(({ name }) => name);

export function hasKubeVip({ loadBalancer }: Pick<Cluster, 'loadBalancer'>): boolean {
  return loadBalancer.type === 'kube-vip';
}

/** Whether a control-plane node holds the address of the API. */
export function holdsAddress({ loadBalancer }: Pick<Cluster, 'loadBalancer'>): boolean {
  return loadBalancer.type === 'kube-vip' || loadBalancer.type === 'haproxy-keepalived';
}

/** Whether an HAProxy for all API servers runs on this machine. */
export function runsHaproxy(
  { loadBalancer, controlPlaneNodes: nodes }: Pick<Cluster, 'loadBalancer' | 'controlPlaneNodes'>,
  { role }: Pick<ClusterNode, 'role'>,
): boolean {
  if (loadBalancer.type === 'haproxy-keepalived') return role === 'control-plane';
  return loadBalancer.type === 'local' && nodes.length > 0;
}

/**
 * Whether this is the made-up worker for which the user-data of a pool is rendered. It is recognized by its address, which is
 * reserved for documentation (src/output/user-data/worker-group.ts).
 */
export const isPoolPlaceholder = ({
  role,
  addresses,
}: {
  role: string | undefined;
  addresses: readonly string[];
}): boolean => role === 'worker' && ['192.0.2.1', '2001:db8::1'].includes(addresses[0] ?? '');
