import { dirname } from 'node:path/posix';
import type { Cluster, ClusterNode } from '../../config/cluster.ts';
import { makeNodeFiles, type NodeFile, type NodeFiles, nodeFilesDigest } from '../../node-files/node-files.ts';
import { CHECKSUMS_FILE, openOfflineBundle } from '../../offline/bundle.ts';
import { NODE_LEAVES } from '../../pki/pki.ts';
import type { Generation } from '../../pki/records/generation.ts';
import { certificatesIn } from '../../pki/x509/certificate.ts';
import { certificatePath } from '../../render/credentials/pki-files.ts';
import { BACKUP_SERVICE, BACKUP_TIMER, BUCKET_DIR, EXTENSION_TIMER } from '../../render/layout.ts';
import { prepareArguments, rejectsSwap } from '../../render/machine/machine-options.ts';
import { hasApi } from '../../render/view/common.ts';
import { BootstrapError } from '../../util/errors.ts';
import { sha256 } from '../../util/sha256.ts';
import { additionalFiles, packageFeatures, packageInstaller } from './additions.ts';
import { cloudConfig, cloudConfigText } from './cloud-config.ts';
import { type Compress, type Encoded, encode, type Format, fits } from './encode.ts';
import { featuresOf, firstBootFiles, withCompressedScripts } from './first-boot.ts';
import { ignitionConfig } from './ignition.ts';
import { checkOwn, mergeOwn, type Own } from './merge.ts';
import { mayReplaceContainerd } from './merge-containerd.ts';
import { ufwScript } from './merge-firewall.ts';
import { withNodeIpVariable } from './node-ip.ts';
import { ADDITIONS, type Addition } from './parts.ts';
import { packPayload, plainFiles, tarOf } from './payload.ts';
import { findsProviderId, withProviderIdVariable } from './provider-id.ts';
import { type Distribution, PROVIDERS, type ProviderName } from './providers.ts';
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
import type { Shortfalls } from './shortfall.ts';

export interface UserDataSettings {
  readonly format: Format;
  readonly provider: ProviderName;
  readonly compress: Compress;
  /** `url`: see `urlFor`. */
  readonly secrets: { readonly kind: 'inline' | 'none' } | { readonly kind: 'fetch'; readonly url: string };
  /** The files of `--merge`, which are added to the user-data of all machines, in this order. */
  readonly own: readonly Own[];
  /** The same user-data is used for any number of machines, which keep their own host names. */
  readonly isGroup?: boolean;
  /** Pods on control-plane nodes can connect to the metadata service, although it returns their keys. */
  readonly allowsMetadata?: boolean | undefined;
  /** The history of the cluster's keys; scheduled snapshots need its first entry for their names. */
  readonly generations?: readonly Generation[];
  /** Default: readable if that fits a named provider. */
  readonly layout?: Layout | undefined;
  /** The additions that must not be left out. */
  readonly required?: readonly Addition[];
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
  /** What the machine should get, but the provider has no space for. */
  readonly leftOut: readonly Addition[];
  /** For each of `leftOut`; set by `userDataOf`. */
  readonly shortfalls?: Shortfalls;
  readonly added: readonly Addition[];
  readonly layout: 'readable' | 'packed';
  /** The digest of the node's files in the user-data. */
  readonly digest: string;
}

/** What the user-data of all nodes is generated from. */
export interface UserDataInput {
  readonly cluster: Cluster;
  readonly settings: UserDataSettings;
  readonly scripts: InstallScripts;
}

export interface RenderedNode {
  readonly node: ClusterNode;
  readonly fileSet: NodeFiles;
}

/** @throws BootstrapError `usage` if the format or the user's own part conflicts with the cluster */
export function checkSettings({ cluster, settings }: UserDataInput, { node, fileSet }: RenderedNode): void {
  const { format, own, isGroup } = settings;
  if (cluster.bundle?.url && format !== 'cloud-config')
    throw new BootstrapError('usage', `spec.bundle.url has no effect with --format ${format}`, {
      hint: 'add the packages and images to the image of the machines, and use --set spec.bundle.url=null',
    });
  for (const file of own)
    checkOwn(file, hostnameOf(node, isGroup), new Set(fileSet.files.map(({ path }) => path)), isGroup);
}

const isBackup = ({ path }: NodeFile) => path === BACKUP_SERVICE || path === BACKUP_TIMER;

/** The additions that a machine gets if the provider has space for all. */
function additionsOf(
  { cluster, settings, scripts }: UserDataInput,
  { node, fileSet }: RenderedNode,
): readonly Addition[] {
  const { format, secrets, provider, allowsMetadata } = settings;
  const installer = format === 'cloud-config' ? packageInstaller(cluster, node, scripts) : undefined;
  // user-data without secrets needs fewer additions, because `apply` must complete the node anyway
  const isComplete = secrets.kind !== 'none';
  const exposesKeysInMetadata = node.role === 'control-plane' && isComplete && format !== 'tar';

  const applies: Readonly<Record<Addition, boolean>> = {
    metadata: exposesKeysInMetadata && PROVIDERS[provider].metadata !== undefined && !allowsMetadata,
    containerd: true,
    packages: installer !== undefined,
    'learner-check':
      isComplete && format === 'cloud-config' && hasEtcdFlag(fileSet, '--initial-cluster-state=existing'),
    backup: isComplete && fileSet.files.some(isBackup),
    'etcd-check': isComplete && etcdDataDirOf(cluster, node) !== undefined,
    'custom-images': installer !== undefined && !('installer.sh' in installer.files),
  };
  return ADDITIONS.filter((each) => applies[each]);
}

/**
 * Generates the user-data of one node, whatever its size. The same input results in the same bytes.
 * @param allowed the additions that it may contain
 */
export async function buildUserData(
  input: UserDataInput,
  target: RenderedNode,
  allowed: readonly Addition[],
  layout: Layout,
): Promise<UserData> {
  const { cluster, settings } = input;
  const { node, fileSet } = target;
  const { distribution, generations = [] } = settings;
  const { metadata = [] } = PROVIDERS[settings.provider];

  const wanted = additionsOf(input, target);
  const added = wanted.filter((each) => allowed.includes(each));
  const has = (addition: Addition) => added.includes(addition);

  const files = fileSet.files
    .filter((file) => has('backup') || !isBackup(file))
    // without these files, snapshots are not uploaded before the first `apply`. That tests the bucket, and uploads the keys that a restore
    // needs
    .filter((file) => dirname(file.path) !== BUCKET_DIR);
  const included = makeNodeFiles(fileSet.node, fileSet.directories, files);
  const hasProviderId = findsProviderId(cluster, settings);
  const installed = hasProviderId ? withProviderIdVariable(included) : included;
  const expires = settings.secrets.kind === 'none' ? undefined : firstExpiry(fileSet);
  const withoutAdditions = { ...machineOf(cluster, node, installed, settings.isGroup), expires };
  const ownLines = settings.own.flatMap(({ lines }) => lines);
  const ufw = ufwScript(cluster, node, ownLines, addressesOf(node, settings.isGroup));
  const replacesRuntime = mayReplaceContainerd(ownLines);

  const features = {
    ...featuresOf(withoutAdditions, settings.secrets.kind, has('containerd')),
    ...packageFeatures(cluster, added, distribution),
    learner: has('learner-check'),
    ufw: ufw !== undefined,
    'old-runtime': replacesRuntime,
    'provider-id': hasProviderId,
    'late-network': settings.provider === 'hetzner' && settings.format === 'cloud-config',
  };
  const scripts = input.scripts.only(features, layout);

  const additional = {
    backup: has('backup') ? generations : undefined,
    extendsCertificates: files.some(({ path }) => path === EXTENSION_TIMER),
    blocked: has('metadata') ? metadata : [],
    forwardsIpv6: hasApi(cluster) && cluster.networking.podSubnets.some((subnet) => subnet.includes(':')),
    etcdData: has('etcd-check') ? etcdDataMarkerOf(withoutAdditions) : undefined,
    nodeSubnets: settings.isGroup ? node.nodeSubnets : [],
    hasProviderId,
  };
  const machine = {
    ...withoutAdditions,
    packages: has('packages') ? packageInstaller(cluster, node, scripts, { distribution, replacesRuntime }) : undefined,
    additional: additionalFiles(additional, scripts),
    ufw,
  };

  const { document, upload } = await documentOf(machine, settings, scripts, layout);
  const leftOut = wanted.filter((each) => !has(each));
  return {
    node: node.name,
    document,
    upload,
    hostname: machine.hostname,
    leftOut,
    added,
    layout: layout === 'readable' ? layout : 'packed',
    digest: machine.digest,
  };
}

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

async function documentOf(
  machine: UserDataMachine,
  settings: UserDataSettings,
  scripts: InstallScripts,
  layout: Layout,
) {
  const fileSet = settings.secrets.kind === 'none' ? withoutSecretFiles(machine.fileSet) : machine.fileSet;
  const payload = packPayload(fileSet);
  const { secrets, upload } = secretsOf(settings, fileSet.node, payload.content);

  const provider = PROVIDERS[settings.provider];
  const encoded = (content: Buffer) => ({
    document: encode(content, provider, settings.compress, settings.format),
    upload,
  });

  switch (settings.format) {
    case 'cloud-config': {
      const files = layout === 'readable' && secrets.kind !== 'fetch' ? plainFiles(fileSet) : payload;
      const all = firstBootFiles(machine, secrets, files, scripts);
      const ours = cloudConfig(machine.hostname, layout === 'compressed' ? withCompressedScripts(all) : all);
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
  return { secrets: { kind: 'fetch', url, sealed }, upload: { name, url, sealed } };
}
