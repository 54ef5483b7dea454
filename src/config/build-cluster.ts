import { cidrsIn, contains, parseEndpoint } from '../kubernetes/values/addresses.ts';
import { parseDuration } from '../kubernetes/values/duration.ts';
import { containerdChoices, minimumContainerd } from '../kubernetes/versions/containerd-releases.ts';
import { type KubernetesVersion, parseVersion } from '../kubernetes/versions/version.ts';
import { HOUR_MS } from '../util/time-units.ts';
import { blocksOf, buildNode, settingsOf } from './build-node.ts';
import type {
  Cluster,
  ClusterEtcd,
  ClusterNode,
  DnsSettings,
  EncryptionSettings,
  EtcdBackup,
  KeyAlgorithm,
  LoadBalancerSettings,
  PackageOrigin,
  PackageSettings,
  ProxySettings,
  RuleException,
  S3Settings,
  ServeSettings,
} from './cluster.ts';
import { controlPlaneTrees } from './node-entries.ts';
import type { SpecContents } from './read/spec-contents.ts';
import { findSecrets, schemasOf } from './secrets.ts';
import { buildAccess } from './sections/access.ts';
import { hostCACertDirs } from './sections/ca-directories.ts';
import { buildCharts } from './sections/charts.ts';
import { buildImagePins } from './sections/images.ts';
import { buildRegistries } from './sections/registries.ts';
import { buildUserData, type UploadBucket } from './sections/user-data.ts';
import {
  asBoolean,
  asChecked,
  asList,
  asNumber,
  asStrings,
  asText,
  at,
  fromJson,
  type MapTree,
  type Tree,
} from './tree.ts';

/** The last step of `load.ts`: converts the checked `spec` tree to the typed `Cluster`. `build-node.ts` does the same for each node. */

/** Default port of `bootstrap serve`. */
const SERVE_PORT = 8443;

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
    // a field that is not set is read as '', which does not parse; that gives undefined here, and for `endpoint`
    upgradedFrom: 'error' in previousVersion ? undefined : previousVersion,
    upgradedAt: Date.parse(text('upgrade', 'since')) || undefined,
    upgradeSoak: duration('upgrade', 'soak'),
    // `spec.upgrade.finished` counts only if it names the current minor version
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

/** The `.hbs` sources of files, patches and static pods. Only a file has a `path`, its place on the node. */
function sourceTemplates({ files, patches, staticPods }: SpecContents): Cluster['sourceTemplates'] {
  const entries = [...files, ...patches, ...staticPods.map(({ source }) => source)];
  return entries.flatMap((entry) => {
    const { template } = entry;
    if (!template) return [];
    return 'path' in entry ? { template, path: entry.path } : { template };
  });
}

/** The entries of NO_PROXY: everything that a node connects to directly, without the HTTP proxy. */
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
  // repositories for machines whose own package sources have no suitable containerd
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

function firewallSources(tree: Tree | undefined): Pick<Cluster['networking'], 'firewallSources'> {
  if (!tree) return {};
  return { firewallSources: tree.kind === 'list' ? asStrings(tree) : 'interface' };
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
