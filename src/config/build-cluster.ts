import { resolve } from 'node:path';
import { cidrsIn, contains, parseEndpoint } from '../kubernetes/values/addresses.ts';
import { parseDuration } from '../kubernetes/values/duration.ts';
import { containerdChoices, minimumContainerd } from '../kubernetes/versions/containerd-releases.ts';
import { type KubernetesVersion, parseVersion } from '../kubernetes/versions/version.ts';
import type { Json } from '../util/json.ts';
import { HOUR_MS } from '../util/time-units.ts';
import {
  type Cluster,
  type ClusterEtcd,
  type ClusterNode,
  type ComponentSettings,
  controlPlaneTrees,
  type DnsSettings,
  type EncryptionSettings,
  type EtcdBackup,
  type ExtraArg,
  type ExtraEnv,
  type ExtraVolume,
  isWorker,
  type KeyAlgorithm,
  type LoadBalancerSettings,
  type NodeFile,
  type NodeSettings,
  type PackageOrigin,
  type PackageSettings,
  type Patch,
  type ProxySettings,
  type RuleException,
  type S3Settings,
  type ServeSettings,
  type SshSettings,
  type StaticPodSource,
  type Taint,
} from './cluster.ts';
import { groupOf } from './merge/node-groups.ts';
import { sysctlText } from './read/numbers.ts';
import { parseJumpHost } from './schema/formats.ts';
import { findSecrets, schemasOf } from './secrets.ts';
import { buildAccess } from './sections/access.ts';
import { hostCACertDirs } from './sections/ca-directories.ts';
import { buildCharts } from './sections/charts.ts';
import { buildImagePins } from './sections/images.ts';
import { buildRegistries } from './sections/registries.ts';
import { buildUserData, type MergedFile, type UploadBucket } from './sections/user-data.ts';
import {
  asBoolean,
  asList,
  asNumber,
  asObject,
  asStrings,
  asText,
  at,
  entriesOf,
  fromJson,
  type MapTree,
  mergeTrees,
  setAt,
  type Tree,
  toJson,
} from './tree.ts';

/** Default port of `bootstrap serve`. */
const SERVE_PORT = 8443;

interface ForNodes {
  /** The names of the nodes to which it applies; undefined = all. */
  readonly nodes: readonly string[] | undefined;
}

interface StaticPodEntry extends ForNodes {
  readonly source: StaticPodSource;
  /** true: stopped on all nodes; or only on the listed ones. */
  readonly stopped: boolean | readonly string[];
}

/** The contents of `patches`, `files` and `staticPods` after their sources were read. */
export interface SpecContents {
  readonly patches: readonly (Patch & ForNodes)[];
  readonly files: readonly (NodeFile & ForNodes)[];
  readonly staticPods: readonly StaticPodEntry[];
  readonly sources: Cluster['sources'];
  /** Checked contents of ssh configuration files by absolute path. ssh uses them instead of the files. */
  readonly sshConfigs: ReadonlyMap<string, string>;
  readonly packages: {
    /** The text of the repository's key; '' if none is configured. */
    readonly key: string;
    /** Absolute paths of the `source`s that are files. */
    readonly files: ReadonlyMap<string, string>;
  };
  /** The CA files and the user's settings for containerd, by their names in the cluster file. */
  readonly cas: ReadonlyMap<string, string>;
  readonly containerdConfigs: ReadonlyMap<string, string>;
  /** The files of all `userData.merge` lists. */
  readonly merged: readonly MergedFile[];
  /** Absolute path of the offline bundle. */
  readonly bundle: string | undefined;
}

/**
 * Builds the Cluster from a spec that has passed all checks and has its defaults.
 * @param base the directory of the cluster file
 */
export function buildCluster(
  {
    apiVersion,
    apiVersionAt,
    metadata,
    layers,
    addedProtections,
  }: Pick<Cluster, 'apiVersion' | 'apiVersionAt' | 'metadata' | 'layers' | 'addedProtections'>,
  spec: MapTree,
  contents: SpecContents,
  base: string,
): Cluster {
  const text = (...path: readonly string[]) => asText(at(spec, path)) ?? '';
  const duration = (...path: readonly string[]) => parseDuration(text(...path)) ?? 0;

  const version = parseVersion(text('kubernetesVersion'));
  if ('error' in version) throw new Error(`unchecked version: ${version.error}`);
  const previousVersion = parseVersion(text('upgrade', 'from'));

  // like kubeadm: if the endpoint has no port, the load balancer is assumed to listen on the port of the API servers
  const endpoint = parseEndpoint(text('controlPlaneEndpoint'), asNumber(at(spec, ['apiServer', 'bindPort'])) ?? 6443);
  const nodes = asList(at(spec, ['nodes'])).map((node, index) => buildNode(node, index, spec, contents, base));
  // the settings of a node that overrides nothing
  const common = settingsOf(blocksOf(spec, fromJson({}, 'spec', spec.origin)));
  const name = asText(at(metadata, ['name'])) ?? '';

  return {
    apiVersion,
    apiVersionAt,
    addedProtections,
    name,
    metadata,
    profiles: layers.map(({ name, file, isByPath }) => (isByPath ? file : name)),
    layers,
    version,
    upgradedFrom: 'error' in previousVersion ? undefined : previousVersion,
    upgradedAt: Date.parse(text('upgrade', 'since')) || undefined,
    upgradeSoak: duration('upgrade', 'soak'),
    isUpgradeFinished: text('upgrade', 'finished').replace(/^v/, '').startsWith(`1.${version.minor}.`),
    endpoint: 'host' in endpoint ? endpoint : undefined,
    loadBalancer: {
      type: 'external',
      shutdownDelay: shutdownDelay(spec),
      ...asChecked<Partial<LoadBalancerSettings>>(at(spec, ['loadBalancer'])),
    },
    controlPlaneNodes: nodes.filter(({ role }) => role === 'control-plane'),
    workers: nodes.filter(({ role }) => role === 'worker'),
    networking: {
      serviceSubnets: cidrsIn(text('networking', 'serviceSubnet')).map((cidr) => cidr.text),
      podSubnets: cidrsIn(text('networking', 'podSubnet')).map((cidr) => cidr.text),
      dnsDomain: text('networking', 'dnsDomain'),
      plugin: (text('networking', 'plugin') || 'none') as Cluster['networking']['plugin'],
      networkPolicy: asBoolean(at(spec, ['networking', 'networkPolicy'])),
      ...(asBoolean(at(spec, ['networking', 'blockMetadata'])) && { blockMetadata: true as const }),
      ...firewallSources(at(spec, ['networking', 'firewallSources'])),
      vxlanPort: asNumber(at(spec, ['networking', 'vxlanPort'])),
    },
    imageRepository: text('imageRepository'),
    images: buildImagePins(spec),
    mirrorsThirdPartyImages: text('imageRepository') !== 'registry.k8s.io' && text('thirdPartyImages') !== 'upstream',
    etcd: buildEtcd(at(spec, ['etcd']), name, contents),
    encryption: buildEncryption(at(spec, ['encryption'])),
    bundle: contents.bundle === undefined ? undefined : { file: contents.bundle, url: text('bundle', 'url') },
    sources: contents.sources,
    secrets: findSecrets(spec, schemasOf(layers)).values,
    sourceTemplates: sourceTemplates(contents),
    charts: buildCharts(spec),
    access: buildAccess(spec, contents.cas),
    hasCloudProvider: at(spec, ['cloudProvider']) !== undefined,
    extraImages: asStrings(at(spec, ['extraImages'])),
    registries: buildRegistries(spec, contents.cas),
    httpProxy: at(spec, ['httpProxy']) && { url: text('httpProxy', 'url'), noProxy: noProxy(spec, endpoint, nodes) },
    packages: buildPackages(at(spec, ['packages']), contents.packages, version),
    userData: buildUserData(spec, contents.merged, buildBucket(at(spec, ['userData', 's3']), name, contents.cas)),
    checksKubelets: [common, ...nodes].every(({ kubelet }) => kubelet.serverCertificates),
    common,
    dns: asChecked<DnsSettings>(at(spec, ['dns'])),
    proxy: { config: {}, ...asChecked<Pick<ProxySettings, 'disabled'>>(at(spec, ['proxy'])) },
    monitoring: at(spec, ['monitoring']) && { serviceAccounts: asStrings(at(spec, ['monitoring', 'serviceAccounts'])) },
    pki: {
      algorithm: text('pki', 'algorithm') as KeyAlgorithm,
      serviceAccountAlgorithm: text('pki', 'serviceAccountAlgorithm') as KeyAlgorithm,
      caValidityHours: duration('pki', 'caValidity') / HOUR_MS,
      certValidityHours: duration('pki', 'certValidity') / HOUR_MS,
      ...(asBoolean(at(spec, ['pki', 'extendOnNodes'])) && { extendOnNodes: true as const }),
      mustBeEncrypted: text('pki', 'encryption') === 'age',
    },
    serve: buildServe(at(spec, ['serve'])),
    healthCheckSeconds: duration('timeouts', 'controlPlaneComponentHealthCheck') / 1000,
    enforcesBaseline: text('podSecurity') === 'baseline',
    exceptions: asList(at(spec, ['exceptions'])).map((entry) => ({ ...asChecked<RuleException>(entry), at: entry })),
    leastPrivilege: asBoolean(at(spec, ['leastPrivilege'])),
    hostCACertDirs: hostCACertDirs(spec, contents),
    spec,
  };
}

/** The value of a part that the schema has checked, with the type that the schema describes. */
function asChecked<T>(tree: Tree | undefined): T {
  return asObject(tree) as T;
}

function sourceTemplates({ files, patches, staticPods }: SpecContents): Cluster['sourceTemplates'] {
  const entries = [...files, ...patches, ...staticPods.map(({ source }) => source)];
  return entries.flatMap((entry) => {
    const { template } = entry;
    if (!template) return [];
    return 'path' in entry ? { template, path: entry.path } : { template };
  });
}

/** Everything that a node connects to directly. */
function noProxy(spec: Tree, endpoint: ReturnType<typeof parseEndpoint>, nodes: readonly ClusterNode[]): string[] {
  // curl does not support `*.example.com`, only `.example.com`
  const configured = asStrings(at(spec, ['httpProxy', 'noProxy'])).map((host) => host.replace(/^\*/, ''));
  const networking = (field: string) => asText(at(spec, ['networking', field]));

  // nodes in the user's subnets are not listed, so adding such a node restarts nothing on the others
  const isCovered = (address: string) => configured.flatMap(cidrsIn).some((subnet) => contains(subnet, address));
  const uncovered = nodes.filter(({ addresses }) => !addresses.every(isCovered));

  return [
    ...['localhost', '127.0.0.1', '::1', '.svc', `.${networking('dnsDomain')}`],
    ...['serviceSubnet', 'podSubnet'].flatMap((field) => cidrsIn(networking(field) ?? '').map(({ text }) => text)),
    ...('host' in endpoint ? [endpoint.host] : []),
    ...uncovered.flatMap(({ name, addresses }) => [name, ...addresses]),
    ...configured,
  ];
}

function buildEtcd(etcd: Tree | undefined, clusterName: string, { cas }: SpecContents): ClusterEtcd {
  const external = at(etcd, ['external']);
  if (external) {
    const files = { caFile: '', certFile: '', keyFile: '' };
    return { kind: 'external', ...files, ...asChecked<{ readonly endpoints: readonly string[] }>(external) };
  }

  const backup = at(etcd, ['backup']);
  if (!backup) return { kind: 'local', backup: undefined };

  const bucket = buildBucket(at(backup, ['s3']), clusterName, cas);
  const s3 = bucket && { ...bucket, recipients: asStrings(at(backup, ['recipients'])) };
  return { kind: 'local', backup: { command: [], ...asChecked<Omit<EtcdBackup, 'command'>>(backup), s3 } };
}

function buildBucket(
  bucket: Tree | undefined,
  clusterName: string,
  cas: SpecContents['cas'],
): UploadBucket | undefined {
  if (!bucket) return undefined;

  return {
    region: 'us-east-1',
    ...asChecked<Pick<S3Settings, 'endpoint' | 'bucket'>>(bucket),
    prefix: asText(at(bucket, ['prefix']))?.replace(/^\/|\/$/g, '') ?? clusterName,
    ca: cas.get(asText(at(bucket, ['caFile'])) ?? ''),
  };
}

function buildEncryption(encryption: Tree | undefined): Cluster['encryption'] {
  if (!encryption) return [];
  const resources = [...new Set(asStrings(at(encryption, ['resources'])))].sort();
  return [{ ...asChecked<EncryptionSettings>(encryption), resources }];
}

function buildPackages(
  packages: Tree | undefined,
  { key, files }: SpecContents['packages'],
  version: KubernetesVersion,
): PackageSettings | undefined {
  if (!packages) return undefined;

  const text = (...path: readonly string[]) => asText(at(packages, path)) ?? '';
  const fallback = {
    dnf: text('containerd', 'dnfRepository'),
    apt: text('containerd', 'aptRepository').replace(/\/+$/, ''),
    minimum: minimumContainerd(version),
    choices: containerdChoices(version),
  };

  const originOf = (program: string, repository: string): PackageOrigin => {
    const source = text(program, 'source');
    const sha256 = text(program, 'sha256');
    if (source) return { kind: files.has(source) ? 'file' : 'url', place: files.get(source) ?? source, sha256 };
    return {
      kind: 'repository',
      name: text(program, 'name') || program,
      url: repository,
      key,
      ...(program === 'containerd' && { fallback }),
    };
  };

  return {
    kubelet: originOf('kubelet', text('repository').replace(/\/+$/, '')),
    containerd: originOf('containerd', ''),
    containerdVersion: text('containerd', 'version'),
    drain: !at(packages, ['drain']) || asBoolean(at(packages, ['drain'])),
    openFirewalld: asBoolean(at(packages, ['openFirewalld'])),
    permissiveSelinux: asBoolean(at(packages, ['permissiveSelinux'])),
  };
}

function buildServe(serve: Tree | undefined): ServeSettings | undefined {
  const endpoint = parseEndpoint(asText(at(serve, ['endpoint'])) ?? '', SERVE_PORT);
  if (!('host' in endpoint)) return undefined;

  const frequencyMs = parseDuration(asText(at(serve, ['httpCheckFrequency'])) ?? '') ?? 20_000;
  return { endpoint, pollSeconds: frequencyMs / 1000 };
}

function buildNode(node: Tree, index: number, spec: MapTree, contents: SpecContents, base: string): ClusterNode {
  const name = asText(at(node, ['name'])) ?? '';
  const [first = '', ...others] = asStrings(at(node, ['addresses']));
  const blocks = blocksOf(spec, node);
  const group = groupOf(spec, node);
  const appliesToNode = ({ nodes }: ForNodes) => nodes?.includes(name) ?? true;

  return {
    name,
    role: isWorker(node) ? 'worker' : 'control-plane',
    group: asText(at(node, ['group'])),
    index,
    hostname: asText(at(node, ['hostname'])),
    providerID: asText(at(node, ['providerID'])),
    addresses: [first, ...others],
    transport: asText(at(node, ['transport']) ?? at(spec, ['transport'])) === 'local' ? 'local' : 'ssh',
    ssh: sshSettings(mergeTrees(at(spec, ['ssh']), at(node, ['ssh'])), first, base, contents.sshConfigs),
    labels: asChecked<Record<string, string>>(at(node, ['labels'])),
    taints: asList(at(node, ['taints'])).map(asChecked<Taint>),
    ...settingsOf(blocks),
    nodeSubnets: nodeSubnetsOf(spec, group),
    sysctls: Object.fromEntries(entriesOf(at(group, ['sysctls'])).map(([key, value]) => [key, sysctlText(value)])),
    kernelModules: asStrings(at(group, ['kernelModules'])),
    containerdConfigs: [spec, group].flatMap(
      (owner) => contents.containerdConfigs.get(asText(at(owner, ['containerd', 'config'])) ?? '') ?? [],
    ),
    values: [group, node].flatMap((owner) => at(owner, ['values']) ?? []),
    patches: contents.patches.filter(appliesToNode),
    files: contents.files.filter(appliesToNode),
    staticPods: contents.staticPods.filter(appliesToNode).map(({ source, stopped }) => ({
      source,
      isStopped: typeof stopped === 'boolean' ? stopped : stopped.includes(name),
    })),
    blocks,
  };
}

function firewallSources(tree: Tree | undefined): Pick<Cluster['networking'], 'firewallSources'> {
  if (!tree) return {};
  return { firewallSources: tree.kind === 'list' ? asStrings(tree) : 'interface' };
}

/** A Node's first address must be of the family of the first service subnet. */
function nodeSubnetsOf(spec: MapTree, group: Tree | undefined): readonly string[] {
  const [services] = cidrsIn(asText(at(spec, ['networking', 'serviceSubnet'])) ?? '');
  const subnets = cidrsIn(asText(at(group, ['nodeSubnet'])) ?? '');
  const ordered = subnets[0]?.family === services?.family ? subnets : subnets.toReversed();
  return ordered.map(({ text }) => text);
}

function sshSettings(
  ssh: Tree | undefined,
  address: string,
  base: string,
  configs: SpecContents['sshConfigs'],
): SshSettings {
  const file = (key: string) => {
    const path = asText(at(ssh, [key]));
    // only the transport expands `~`: the home directory may belong to a different user
    return path === undefined || path.startsWith('~/') ? path : resolve(base, path);
  };

  const configFile = file('configFile');
  const config = configs.get(configFile ?? '');
  const jumpHost = parseJumpHost(asText(at(ssh, ['jumpHost'])) ?? '');

  return {
    host: (asText(at(ssh, ['host'])) ?? address).replace(/^\[(.*)\]$/, '$1'),
    port: asNumber(at(ssh, ['port'])),
    user: asText(at(ssh, ['user'])),
    identityFile: file('identityFile'),
    ...(jumpHost && { jumpHost }),
    configFile,
    ...(config !== undefined && { config }),
  };
}

/** How long this type of load balancer can still send connections to an API server whose /readyz fails. */
function shutdownDelay(spec: MapTree): string {
  if (controlPlaneTrees(spec).length < 2) return '0s';

  const type = asText(at(spec, ['loadBalancer', 'type'])) ?? 'external';
  // enough for a cloud load balancer that checks every 10 s and needs two failures
  if (type === 'external') return '30s';
  // kube-vip withdraws the route after two failures, 5 s apart; after that, the routers need time to converge
  if (at(spec, ['loadBalancer', 'bgp'])) return '15s';
  // HAProxy checks every second. kube-proxy takes as long to remove the endpoint from the Service `kubernetes`.
  return '3s';
}

function settingsOf(blocks: MapTree): NodeSettings {
  const [apiServer, etcd, kubelet] = ['apiServer', 'etcd', 'kubelet'].map((key) => at(blocks, [key]));
  const etcdText = (key: string) => asText(at(etcd, [key])) ?? '';

  return {
    apiServer: {
      ...component(apiServer),
      bindPort: asNumber(at(apiServer, ['bindPort'])) ?? 6443,
      certSANs: sans(at(apiServer, ['certSANs'])),
    },
    controllerManager: component(at(blocks, ['controllerManager'])),
    scheduler: component(at(blocks, ['scheduler'])),
    etcd: {
      ...component(etcd),
      dataDir: etcdText('dataDir'),
      imageRepository: etcdText('imageRepository'),
      imageTag: etcdText('imageTag'),
      serverCertSANs: sans(at(etcd, ['serverCertSANs'])),
      peerCertSANs: sans(at(etcd, ['peerCertSANs'])),
    },
    kubelet: {
      config: asObject(at(kubelet, ['config'])),
      extraArgs: extraArgs(at(kubelet, ['extraArgs'])),
      criSocket: (asText(at(kubelet, ['criSocket'])) ?? '').replace(/^\//, 'unix:///'),
      installUnit: asBoolean(at(kubelet, ['installUnit'])),
      serverCertificates: asBoolean(at(kubelet, ['serverCertificates'])),
    },
  };
}

function component(block: Tree | undefined): ComponentSettings {
  const resources = at(block, ['resources']);
  return {
    extraArgs: extraArgs(at(block, ['extraArgs'])),
    extraEnvs: asList(at(block, ['extraEnvs'])).map(asChecked<ExtraEnv>),
    extraVolumes: asList(at(block, ['extraVolumes'])).map(extraVolume),
    resources: resources && quantities(resources),
  };
}

/** Lower-case, like kubeadm's certificates: DNS names are case-insensitive. */
function sans(tree: Tree | undefined): readonly string[] {
  return asStrings(tree).map((name) => name.toLowerCase());
}

/** Converts quantities written as numbers (`cpu: 1`) to the strings that Kubernetes stores. */
function quantities(tree: Tree): Json {
  if (tree.kind === 'map') return Object.fromEntries([...tree.entries].map(([key, value]) => [key, quantities(value)]));
  return tree.kind === 'scalar' && typeof tree.value === 'number' ? tree.source : toJson(tree);
}

/** Numbers and booleans keep their spelling: `1.10` stays `1.10`. */
function extraArgs(tree: Tree | undefined): readonly ExtraArg[] {
  if (tree?.kind !== 'map') return [];
  return [...tree.entries].map(([name, value]) => ({
    name,
    values: argValues(value),
    ...(value.kind === 'list' && value.form === 'replace' && { isComplete: true }),
    at: { path: value.path, origin: value.origin },
  }));
}

function argValues(value: Tree): readonly string[] | null {
  if (value.kind === 'list') return value.items.map((item) => (item.kind === 'scalar' ? item.source : ''));
  return value.kind === 'scalar' && value.value !== null ? [value.source] : null;
}

function extraVolume(tree: Tree): ExtraVolume {
  const volume = asChecked<Pick<ExtraVolume, 'name' | 'hostPath' | 'mountPath'>>(tree);
  return { readOnly: false, pathType: '', ...volume, at: { path: tree.path, origin: tree.origin } };
}

/** The component blocks that a node can override: their paths in the spec and in the node's entry. */
const BLOCKS = [
  ['apiServer', ['apiServer']],
  ['controllerManager', ['controllerManager']],
  ['scheduler', ['scheduler']],
  ['etcd', ['etcd', 'local']],
  ['kubelet', ['kubelet']],
] as const;

/** The component blocks of one node: the cluster-wide ones, overridden by the node's own, and by the settings for a cloud. */
function blocksOf(spec: MapTree, node: Tree): MapTree {
  const entries = new Map<string, Tree>();
  for (const [name, path] of BLOCKS) {
    const empty = fromJson({}, ['spec', ...path].join('.'), spec.origin);
    entries.set(name, mergeTrees(at(spec, path), at(node, path)) ?? empty);
  }

  let blocks: Tree = { kind: 'map', path: node.path, origin: node.origin, entries };
  const provider = at(spec, ['cloudProvider']);
  const id = at(node, ['providerID']);
  if (provider) blocks = setAt(blocks, ['kubelet', 'extraArgs', 'cloud-provider'], provider);
  if (id) blocks = setAt(blocks, ['kubelet', 'config', 'providerID'], id);
  return blocks as MapTree;
}
