import { dirname } from 'node:path/posix';
import type { Cluster, ClusterNode } from '../../config/cluster.ts';
import { makeNodeFiles, type NodeFile, type NodeFiles, nodeFilesDigest } from '../../node-files/node-files.ts';
import { CHECKSUMS_FILE, openOfflineBundle } from '../../offline/bundle.ts';
import type { Generation } from '../../pki/generation.ts';
import { BACKUP_SERVICE, BACKUP_TIMER, BUCKET_DIR } from '../../render/layout.ts';
import { prepareArguments, rejectsSwap } from '../../render/machine-options.ts';
import { BootstrapError } from '../../util/errors.ts';
import { sha256 } from '../../util/sha256.ts';
import { ADDITIONS, type Addition, additionalFiles, packageInstaller } from './additions.ts';
import { cloudConfig, cloudConfigText } from './cloud-config.ts';
import { type Compress, type Encoded, encode, type Format, fits } from './encode.ts';
import { featuresOf, firstBootFiles, type InstallScripts } from './first-boot.ts';
import { ignitionConfig } from './ignition.ts';
import { mergeOwn, type Own } from './merge.ts';
import { packPayload, tarOf } from './payload.ts';
import { PROVIDERS, type ProviderName } from './providers.ts';
import {
  type SealedPayload,
  type Secrets,
  sealedName,
  sealPayload,
  type UserDataMachine,
  urlFor,
  withoutSecretFiles,
} from './seal.ts';

export interface UserDataSettings {
  readonly format: Format;
  readonly provider: ProviderName;
  readonly compress: Compress;
  /** `url`: see `urlFor`. */
  readonly secrets: { readonly kind: 'inline' | 'none' } | { readonly kind: 'fetch'; readonly url: string };
  /** The user's own part for all machines. */
  readonly own: Own | undefined;
  /** For any number of machines, which keep their own host names. */
  readonly isGroup?: boolean;
  /** Pods on control-plane nodes can connect to the metadata service, although it returns their keys. */
  readonly allowsMetadata?: boolean | undefined;
  readonly generations?: readonly Generation[];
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
  readonly added: readonly Addition[];
}

/**
 * Generates the user-data of one node. The same input results in the same bytes.
 * @throws BootstrapError if it exceeds the provider's limit, with the most effective solution, or if the user's own part
 *   conflicts with it
 */
export async function userDataOf(
  cluster: Cluster,
  node: ClusterNode,
  whole: NodeFiles,
  settings: UserDataSettings,
  scripts: InstallScripts,
): Promise<UserData> {
  const { format, secrets, provider: name, generations = [] } = settings;
  if (cluster.bundle?.url && format !== 'cloud-config')
    throw new BootstrapError('usage', `spec.bundle.url has no effect with --format ${format}`, {
      hint: 'add the packages and images to the image of the machines, and use --set spec.bundle.url=null',
    });
  const isBackup = ({ path }: NodeFile) => path === BACKUP_SERVICE || path === BACKUP_TIMER;
  const { metadata = [] } = PROVIDERS[name];
  const packages = format === 'cloud-config' ? packageInstaller(cluster, node, scripts) : undefined;
  const isReadable = node.role === 'control-plane' && secrets.kind !== 'none' && format !== 'tar';
  const applies: Readonly<Record<Addition, boolean>> = {
    // without secrets, `apply` follows
    backup: secrets.kind !== 'none' && whole.files.some(isBackup),
    packages: packages !== undefined,
    containerd: true,
    metadata: isReadable && metadata.length > 0 && !settings.allowsMetadata,
  };
  const wanted = ADDITIONS.filter((each) => applies[each]);
  for (let dropped = 0; ; dropped++) {
    const has = (addition: Addition) => wanted.includes(addition, dropped);
    // the first `apply` tests the bucket, and uploads the keys without which a snapshot is useless
    const files = whole.files.filter((file) => (has('backup') || !isBackup(file)) && dirname(file.path) !== BUCKET_DIR);
    const additional = { backup: has('backup') ? generations : undefined, blocked: has('metadata') ? metadata : [] };
    const machine = {
      ...machineOf(cluster, node, makeNodeFiles(whole.node, whole.directories, files), settings.isGroup),
      packages: has('packages') ? packages : undefined,
      additional: additionalFiles(additional, scripts),
    };
    const made = await documentOf(
      machine,
      settings,
      scripts.only(featuresOf(machine, secrets.kind, has('containerd'))),
    );
    const about = { node: node.name, hostname: machine.hostname, added: wanted.slice(dropped) };
    if (fits(made.document, PROVIDERS[name])) return { ...about, ...made, leftOut: wanted.slice(0, dropped) };
    if (dropped === wanted.length) throw tooLarge(cluster, node.name, made.document, settings);
  }
}

async function documentOf(machine: UserDataMachine, settings: UserDataSettings, scripts: InstallScripts) {
  const { fileSet } = machine;
  const payload = packPayload(settings.secrets.kind === 'none' ? withoutSecretFiles(fileSet) : fileSet);
  const { secrets, upload } = secretsOf(settings, fileSet.node, payload.content);
  const provider = PROVIDERS[settings.provider];
  const made = (content: Buffer) => ({
    document: encode(content, provider, settings.compress, settings.format),
    upload,
  });
  switch (settings.format) {
    case 'cloud-config': {
      const ours = cloudConfig(machine.hostname, firstBootFiles(machine, secrets, payload, scripts));
      if (!settings.own) return made(Buffer.from(cloudConfigText(ours)));
      const paths = new Set(fileSet.files.map(({ path }) => path));
      return made(Buffer.from(mergeOwn(ours, settings.own, paths, settings.isGroup)));
    }
    case 'ignition': {
      const ignition = (packed: boolean) =>
        made(ignitionConfig({ machine, secrets, scripts, payload, compress: settings.compress !== 'none', packed }));
      // include the files directly, unless that is too large
      const direct = ignition(false);
      return settings.secrets.kind === 'inline' && !fits(direct.document, provider) ? ignition(true) : direct;
    }
    case 'tar':
      return made(await tarOf(machine, secrets));
  }
}

function machineOf(cluster: Cluster, node: ClusterNode, fileSet: NodeFiles, isGroup = false): UserDataMachine {
  const isTold = node.kubelet.extraArgs.some(({ name, values }) => name === 'hostname-override' && values !== null);
  return {
    fileSet,
    digest: nodeFilesDigest(fileSet),
    hostname: isTold || isGroup ? undefined : (node.hostname ?? node.name),
    etcdDataDir: node.role === 'control-plane' && cluster.etcd.kind === 'local' ? node.etcd.dataDir : undefined,
    prepare: prepareArguments(cluster, node, rejectsSwap(node)).join(' '),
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

/** The size depends on the content of the cluster file, so this is an error in it. */
function tooLarge({ pki }: Cluster, node: string, { counted }: Encoded, settings: UserDataSettings): BootstrapError {
  const { title, limit = 0, limitNote, counts, gzip } = PROVIDERS[settings.provider];
  const { own, secrets, format } = settings;
  const isOwnMost = (own?.content.length ?? 0) > limit;
  const isFetched = secrets.kind === 'fetch';
  // the most effective ones first
  const possible = [
    isOwnMost && 'a smaller --merge',
    settings.compress === 'none' && gzip !== 'no' && 'leave out --compress none',
    !isFetched && pki.algorithm.startsWith('RSA') && 'spec.pki.algorithm: ECDSA-P256',
    !isFetched && !settings.isGroup && format !== 'tar' && '--secrets fetch --url URL: the machine downloads its files',
    own !== undefined && !isOwnMost && 'a smaller --merge',
    'a provider with a higher limit',
  ].filter(Boolean);
  const size = `${counted} bytes of user-data${counts === 'base64' ? ' in base64' : ''}`;
  const most = `${limit}${limitNote ? ` (${limitNote})` : ''}`;
  const message = `${node}: ${size}, ${counted - limit} more than the limit of ${title}: ${most}`;
  return new BootstrapError('cluster-file', message, { hint: `most effective: ${possible.slice(0, 2).join(', or ')}` });
}
