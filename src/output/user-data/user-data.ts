import type { Cluster, ClusterNode } from '../../config/cluster.ts';
import type { UploadBucket } from '../../config/sections/user-data.ts';
import { type NodeFiles, nodeFilesDigest } from '../../node-files/node-files.ts';
import { CHECKSUMS_FILE, openOfflineBundle } from '../../offline/bundle.ts';
import { NODE_LEAVES } from '../../pki/pki.ts';
import type { Generation } from '../../pki/records/generation.ts';
import { certificatesIn } from '../../pki/x509/certificate.ts';
import { certificatePath } from '../../render/credentials/pki-files.ts';
import { BACKUP_TIMER, EXTENSION_TIMER } from '../../render/layout.ts';
import { prepareArguments, rejectsSwap } from '../../render/machine/machine-options.ts';
import { hasApi } from '../../render/view/common.ts';
import { suggest } from '../../util/advice.ts';
import { BootstrapError } from '../../util/errors.ts';
import { sha256 } from '../../util/sha256.ts';
import { additionalFiles, checkPackages, packageFeatures, packageInstaller } from './additions.ts';
import { admissionValues } from './admission.ts';
import { featuresOf, firstBootFiles } from './first-boot.ts';
import { cloudConfig, cloudConfigText } from './formats/cloud-config.ts';
import { type Compress, type Encoded, encode, type Format, fits } from './formats/encode.ts';
import { ignitionConfig } from './formats/ignition.ts';
import { packPayload, packPayloadWithPlainText, plainFiles, tarOf } from './formats/payload.ts';
import { mayReplaceContainerd } from './merge/containerd.ts';
import { ufwScript } from './merge/firewall.ts';
import { checkOwn, mergeOwn, type Own } from './merge/merge.ts';
import { withNodeIpVariable } from './node-ip.ts';
import { findsProviderId, withProviderIdVariable } from './provider-id.ts';
import { type Distribution, metadataAddresses, PACKAGE_MANAGERS, PROVIDERS, type ProviderName } from './providers.ts';
import type { InstallScripts, Layout } from './scripts.ts';
import {
  type SealedPayload,
  type Secrets,
  sealedName,
  sealPayload,
  type UserDataMachine,
  urlFor,
  withoutSecretFiles,
} from './seal.ts';
import { awaitingUpkeep, isForBucket, withoutEtcdClient, withoutUpkeep } from './upkeep.ts';

/**
 * Assembles the user-data of one node from its rendered files, the first-boot scripts and the user's merged files. `formats/` writes the
 * document, and fit.ts keeps it within the provider's limit.
 */

interface Download {
  readonly kind: 'fetch';
  /** See `urlFor`. */
  readonly url: string;
  /** Set if `bootstrap` uploads the files, and not the user. */
  readonly bucket?: UploadBucket;
  /** Adds the permission to download from the bucket. */
  readonly sign?: (url: string) => string;
}

export const bucketOf = ({ secrets }: UserDataSettings): UploadBucket | undefined =>
  secrets.kind === 'fetch' ? secrets.bucket : undefined;

export interface UserDataSettings {
  readonly format: Format;
  readonly provider: ProviderName;
  readonly compress: Compress;
  readonly secrets: { readonly kind: 'inline' | 'none' } | Download;
  /** The merged files, which are added to the user-data of all machines, in this order. */
  readonly own: readonly Own[];
  /** The same user-data is used for any number of machines, which keep their own host names. */
  readonly isGroup?: boolean;
  /** Pods can connect to the metadata service, although it returns the keys or the cloud credentials of their node. */
  readonly allowsMetadata?: boolean | undefined;
  /** The history of the cluster's keys; scheduled snapshots need its first entry for their names. */
  readonly generations?: readonly Generation[];
  /** Default: readable if that fits a named provider. */
  readonly layout?: Layout | undefined;
  /** The command with the user's options, except for those about secrets. */
  readonly command?: string | undefined;
  /** The Linux distribution of the machines. Default: any. */
  readonly distribution?: Distribution | undefined;
}

export interface UserData {
  readonly node: string;
  /** What is passed to the cloud provider. */
  readonly document: Encoded;
  /** The file to upload to the URL from which the machine downloads it. */
  readonly upload: { readonly name: string; readonly url: string; readonly sealed: SealedPayload } | undefined;
  /** See {@link UserDataMachine}. */
  readonly hostname: string | undefined;
  readonly upkeep: Upkeep;
  /** `repositories`: both programs come from there. Undefined if the machine does not install spec.packages. */
  readonly packages: 'repositories' | 'files' | undefined;
  readonly blocksMetadata: boolean;
  readonly layout: Layout;
  /** See {@link UserDataInput}. */
  readonly isSmallest: boolean;
  /**
   * It shows what would be installed, but is not meant for machines: it is too large, or contains keys that belong in the
   * bucket.
   */
  readonly isOnlyForReading?: true;
}

/** How the machine gets its timers (upkeep.ts): in its user-data, from `apply --objects`, or from `apply` with its secrets. */
type Upkeep = 'included' | 'api' | 'ssh';

/** What the user-data of all nodes is generated from. */
export interface UserDataInput {
  readonly cluster: Cluster;
  readonly settings: UserDataSettings;
  readonly scripts: InstallScripts;
  /** A last resort of fit.ts: shortens the scripts further, and leaves out more. */
  readonly isSmallest?: boolean;
  /** Also a last resort, for a packed cloud-config that contains its payload: see `packPayloadWithPlainText`. */
  readonly hasPlainText?: boolean;
  /** Only measures the user-data of later machines, which may have other addresses and certificates. */
  readonly isFuture?: boolean;
}

export interface RenderedNode {
  readonly node: ClusterNode;
  readonly fileSet: NodeFiles;
}

/** @throws BootstrapError `usage` if the format or the user's own part conflicts with the cluster */
export function checkSettings({ cluster, settings }: UserDataInput, { node, fileSet }: RenderedNode): void {
  const { own, isGroup } = settings;
  checkPackages(cluster, settings);
  for (const file of own)
    checkOwn(file, hostnameOf(node, isGroup), new Set(fileSet.files.map(({ path }) => path)), isGroup);
}

/**
 * The possible choices for delivering the upkeep files (see upkeep.ts), the better one first.
 * @throws BootstrapError `usage` if there is none
 */
export function upkeepChoices(
  { cluster, settings }: UserDataInput,
  { node, fileSet }: RenderedNode,
): readonly [Upkeep, Upkeep?] {
  if (settings.secrets.kind === 'none') return ['ssh'];

  // a node that uploads etcd snapshots to a bucket always gets its upkeep through the API. The uploads must be set up from the
  // cluster directory, with the ID of the running cluster, which is not known yet
  const hasBucket = fileSet.files.some(isForBucket);
  if (awaitingUpkeep(cluster, node, fileSet)) return hasBucket ? ['api'] : ['included', 'api'];
  if (!hasBucket) return ['included'];
  throw new BootstrapError('usage', `${node.name}: user-data cannot set up the uploads of spec.etcd.backup.s3`, {
    hint: `they need a kubelet with the generated command, its Node, and sa.key on the machine. Use --secrets none, and ${suggest('bootstrap apply')}`,
  });
}

function filesFor(upkeep: Upkeep, { cluster, isSmallest }: UserDataInput, node: ClusterNode, fileSet: NodeFiles) {
  if (upkeep === 'included') return fileSet;

  const awaiting = upkeep === 'api' && awaitingUpkeep(cluster, node, fileSet);
  if (!awaiting) return withoutUpkeep(fileSet);
  return isSmallest ? withoutEtcdClient(awaiting) : awaiting;
}

/** Whether pods could get the keys of the cluster from the metadata service. It is then blocked whatever the cluster file says. */
export function servesClusterKeys({ format, secrets, provider }: UserDataSettings, { role }: ClusterNode): boolean {
  const hasKeys = role === 'control-plane' && secrets.kind !== 'none';
  return hasKeys && format !== 'tar' && !PROVIDERS[provider].servesNoUserData;
}

function blockedAddresses({ cluster, settings }: UserDataInput, node: ClusterNode): readonly string[] {
  const isWanted = cluster.networking.blockMetadata || servesClusterKeys(settings, node);
  return isWanted && !settings.allowsMetadata ? metadataAddresses(settings.provider) : [];
}

/** Generates the user-data of one node, whatever its size. The same input results in the same bytes. */
export async function buildUserData(
  input: UserDataInput,
  { node, fileSet }: RenderedNode,
  upkeep: Upkeep,
  layout: Layout,
): Promise<UserData> {
  const { cluster, settings, isSmallest = false, hasPlainText = false } = input;
  const { format, distribution, generations = [] } = settings;

  const hasProviderId = findsProviderId(cluster, settings, knownNode(input, node));
  const installed = filesFor(upkeep, input, node, hasProviderId ? withProviderIdVariable(fileSet) : fileSet);
  const has = (wanted: string) => installed.files.some(({ path }) => path === wanted);
  const expires = settings.secrets.kind === 'none' ? undefined : firstExpiry(fileSet);
  const withoutAdditions = { ...machineOf(cluster, node, installed, settings.isGroup), expires };
  const ownLines = settings.own.flatMap(({ lines }) => lines);
  const ufw = ufwScript(cluster, node, ownLines, addressesOf(node, settings.isGroup));
  const admission = admissionValues(cluster, node);
  const replacesRuntime = mayReplaceContainerd(ownLines);

  // these select the lines of the first-boot scripts (scripts.ts)
  const features = {
    ...featuresOf(withoutAdditions, settings.secrets.kind),
    ...packageFeatures(cluster, format, distribution),
    learner: upkeep !== 'ssh' && format === 'cloud-config' && hasEtcdFlag(fileSet, '--initial-cluster-state=existing'),
    upkeep: upkeep === 'api',
    ufw: ufw !== undefined,
    admission: admission !== undefined,
    'old-runtime': replacesRuntime,
    'provider-id': hasProviderId,
    'late-network': settings.provider === 'hetzner' && format === 'cloud-config',
    smallest: isSmallest,
    'plain-text': hasPlainText,
    'dnf-modules': !isSmallest || !distribution || PACKAGE_MANAGERS[distribution] === 'dnf',
  };
  const scripts = input.scripts.only(features, layout);

  const additional = {
    backup: has(BACKUP_TIMER) ? generations : undefined,
    extendsCertificates: has(EXTENSION_TIMER),
    awaitingNode: upkeep === 'api' ? node.name.toLowerCase() : undefined,
    blocked: blockedAddresses(input, node),
    forwardsIpv6: hasApi(cluster) && cluster.networking.podSubnets.some((subnet) => subnet.includes(':')),
    etcdData: upkeep === 'included' && withoutAdditions.etcdDataDir ? etcdDataMarkerOf(withoutAdditions) : undefined,
    nodeSubnets: settings.isGroup ? node.nodeSubnets : [],
    hasProviderId,
  };
  const installer = packageInstaller(cluster, node, scripts, { distribution, replacesRuntime });
  const packages = format === 'cloud-config' ? installer : undefined;
  const machine = { ...withoutAdditions, packages, additional: additionalFiles(additional, scripts), ufw, admission };

  return {
    ...(await documentOf(machine, { ...input, scripts }, layout)),
    node: node.name,
    hostname: machine.hostname,
    upkeep,
    packages: packages && ('installer.sh' in packages.files ? 'files' : 'repositories'),
    blocksMetadata: additional.blocked.length > 0,
    layout,
    isSmallest,
  };
}

/** Undefined if the machine's address and name are not those of the node. */
const knownNode = ({ settings, isFuture }: UserDataInput, node: ClusterNode) =>
  settings.isGroup || isFuture ? undefined : node;

/** When the first of the node's certificates expires, in seconds since 1970. */
function firstExpiry({ files }: NodeFiles): number | undefined {
  const paths = NODE_LEAVES.map(certificatePath);
  const leaves = files
    .filter(({ path }) => paths.includes(path))
    .flatMap(({ content }) => certificatesIn(String(content)));
  return leaves.length ? Math.min(...leaves.map(({ notAfter }) => notAfter)) / 1000 : undefined;
}

const hasEtcdFlag = ({ files }: NodeFiles, flag: string): boolean =>
  files.some(({ path, content }) => path.endsWith('/manifests/etcd.yaml') && content.includes(flag));

/** The directory whose existence shows that the etcd member has data, as in `facts_etcd` of templates/node/parts/etcd-data.sh. */
function etcdDataMarkerOf({ fileSet, etcdDataDir }: UserDataMachine): string {
  return hasEtcdFlag(fileSet, '--wal-dir=') ? `${etcdDataDir}/member` : `${etcdDataDir}/member/wal`;
}

async function documentOf(machine: UserDataMachine, input: UserDataInput, layout: Layout) {
  const { settings, scripts, isSmallest, hasPlainText } = input;
  const fileSet = settings.secrets.kind === 'none' ? withoutSecretFiles(machine.fileSet) : machine.fileSet;
  const payload = hasPlainText ? packPayloadWithPlainText(fileSet) : packPayload(fileSet);
  const { secrets, upload } = secretsOf(settings, fileSet.node, payload.content);

  const provider = PROVIDERS[settings.provider];
  const encoded = (content: Buffer) => ({
    document: encode(content, provider, settings.compress, settings.format),
    upload,
  });

  switch (settings.format) {
    case 'cloud-config': {
      const files = layout === 'readable' && secrets.kind !== 'fetch' ? plainFiles(fileSet) : payload;
      const config = cloudConfig(machine.hostname, firstBootFiles(machine, secrets, files, scripts));
      // the empty `runcmd` only moves that key to the front: text after the base64 of the payload compresses badly (encode.ts)
      const ours = isSmallest ? { runcmd: [], ...config } : config;
      return encoded(Buffer.from(settings.own.length ? mergeOwn(ours, settings.own) : cloudConfigText(ours)));
    }
    case 'ignition': {
      const ignition = (packed: boolean) =>
        encoded(ignitionConfig({ machine, secrets, scripts, payload, compress: settings.compress !== 'none', packed }));
      // include the files directly, unless that is too large
      const direct = ignition(false);
      return settings.secrets.kind === 'inline' && !fits(direct.document, provider) ? ignition(true) : direct;
    }
    case 'tar':
      return encoded(await tarOf(machine, secrets));
  }
}

/**
 * The host name that the user-data sets. Undefined if the machine keeps the name from its cloud: it is one of a group, or the
 * user sets the kubelet's `--hostname-override`.
 */
function hostnameOf(node: ClusterNode, isGroup = false): string | undefined {
  const hasOverride = node.kubelet.extraArgs.some(
    ({ name, values }) => name === 'hostname-override' && values !== null,
  );
  return hasOverride || isGroup ? undefined : (node.hostname ?? node.name);
}

const etcdDataDirOf = (cluster: Cluster, node: ClusterNode): string | undefined =>
  node.role === 'control-plane' && cluster.etcd.kind === 'local' ? node.etcd.dataDir : undefined;

/** The addresses or ranges at which other nodes connect to the machine. */
function addressesOf({ addresses, nodeSubnets }: ClusterNode, isGroup = false): readonly string[] {
  if (!isGroup) return addresses;
  return nodeSubnets.length ? nodeSubnets : ['any'];
}

function machineOf(cluster: Cluster, node: ClusterNode, rendered: NodeFiles, isGroup = false): UserDataMachine {
  const [subnet] = isGroup ? node.nodeSubnets : [];
  const fileSet = subnet ? withNodeIpVariable(rendered) : rendered;
  // firewalld is opened in the zone of the interface that has an address in this range
  const located: ClusterNode = subnet ? { ...node, addresses: [subnet] } : node;

  return {
    fileSet,
    digest: nodeFilesDigest(fileSet),
    hostname: hostnameOf(node, isGroup),
    etcdDataDir: etcdDataDirOf(cluster, node),
    prepare: prepareArguments(cluster, located, rejectsSwap(node)).join(' '),
    offline: cluster.bundle?.url
      ? { bundle: cluster.bundle.url, sums: sha256(openOfflineBundle(cluster.bundle.file).read(CHECKSUMS_FILE)) }
      : undefined,
  };
}

function secretsOf(
  { secrets }: UserDataSettings,
  node: string,
  payload: Buffer,
): { readonly secrets: Secrets; readonly upload: UserData['upload'] } {
  if (secrets.kind !== 'fetch') return { secrets: { kind: secrets.kind }, upload: undefined };

  const sealed = sealPayload(payload);
  const name = sealedName(node, sealed);
  const url = urlFor(secrets.url, node, name);
  const download = { kind: 'fetch', url: secrets.sign?.(url) ?? url, ca: secrets.bucket?.ca, sealed } as const;
  return { secrets: download, upload: { name, url, sealed } };
}
