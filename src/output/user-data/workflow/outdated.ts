import { existsSync, readdirSync, readFileSync } from 'node:fs';
import { join, relative, resolve } from 'node:path';
import { allNodes, type Cluster, type ClusterNode } from '../../../config/cluster.ts';
import { readBytes } from '../../../config/read/read-file.ts';
import type { StatedUserData } from '../../../config/sections/user-data.ts';
import { at } from '../../../config/tree.ts';
import { type RenderedCluster, renderClusterDirectory } from '../../../directory/cluster-directory.ts';
import { ignoreWholeFolder } from '../../../directory/git/gitignore.ts';
import { loadChecked } from '../../../directory/load/check-cluster.ts';
import type { ClusterOptions } from '../../../directory/load/load-cluster.ts';
import { USER_DATA } from '../../../directory/own-files.ts';
import { desiredPools } from '../../../directory/pools.ts';
import type { Workspace } from '../../../directory/workspace.ts';
import { nodeFilesDigest } from '../../../node-files/node-files.ts';
import { CHECKSUMS_FILE, openOfflineBundle } from '../../../offline/bundle.ts';
import { joining } from '../../../render/etcd/initial-cluster.ts';
import { prepareArguments, rejectsSwap } from '../../../render/machine/machine-options.ts';
import { desiredMembers } from '../../../rules/desired-members.ts';
import { poolLabels } from '../../../rules/pools.ts';
import { makeDirectory, writeFileAtomic } from '../../../util/atomic-file.ts';
import { ignoreBootstrapError } from '../../../util/errors.ts';
import { isMap, parseJson } from '../../../util/json.ts';
import { sha256 } from '../../../util/sha256.ts';
import { isForBucket } from '../upkeep.ts';
import { servesClusterKeys, type UserDataSettings } from '../user-data.ts';
import { groupEntry, withToken } from '../worker-group.ts';
import { previewOverridden } from './render.ts';

/** Records what each user-data file was generated from, so that later commands can report the files that no longer match the cluster. */

/**
 * Records a {@link Source} for each generated file, by its path relative to the cluster directory, including files written with `--out`.
 */
const RECORD = join(USER_DATA, '.sources.json');

/** What a file of user-data was generated from. */
interface Source {
  /** The name of a node, or of a group of workers. */
  readonly name: string;
  readonly isGroup: boolean;
  readonly canInstallPackages: boolean;
  /**
   * Whether spec.networking.blockMetadata decides if the metadata service is blocked. False if it is always blocked, because it
   * serves the keys of the cluster. If the record lacks this field, it is true for workers only.
   */
  readonly followsBlockMetadata?: boolean;
  /** Earlier versions did not record it. */
  readonly provider?: string;
  /** See {@link lastingOptions}. Earlier versions did not record them. */
  readonly options?: readonly string[];
  /** The result of `sourceDigest` when the file was generated. */
  readonly digest: string | undefined;
  /** The labels with which the workers of a group register. Earlier versions set none. */
  readonly labels?: string | undefined;
  /** The hash of the file. If it differs, something else has written the file since. */
  readonly sha256: string;
}

/** The options that are easily forgotten in a later run, although the machines depend on them. */
export function lastingOptions({ secrets, distribution, allowsMetadata }: UserDataSettings): readonly string[] {
  const options: string[] = [];
  if (secrets.kind !== 'inline') options.push(`--secrets ${secrets.kind}`);
  if (distribution) options.push(`--distribution ${distribution}`);
  if (allowsMetadata) options.push('--allow-metadata');
  return options;
}

/**
 * Records the sources of files that were just written.
 * @param files the name of the node or group for each absolute path
 */
export async function recordUserData(
  cluster: RenderedCluster,
  files: ReadonlyMap<string, string>,
  settings: UserDataSettings,
): Promise<void> {
  const { isGroup = false, format, provider } = settings;
  const options = lastingOptions(settings);
  const { dir } = cluster.workspace;
  const sources = readSources(dir);
  for (const [path, name] of files) {
    const labels = isGroup ? await labelsText(cluster, name) : undefined;
    const node = cluster.config.cluster.controlPlaneNodes.find((each) => each.name === name);
    const followsBlockMetadata = !node || !servesClusterKeys(settings, node);
    const canInstallPackages = format === 'cloud-config';
    const machine = { name, isGroup, provider, options, labels, canInstallPackages, followsBlockMetadata };
    sources.set(path, { ...machine, digest: sourceDigest(cluster, machine), sha256: sha256(readFileSync(path)) });
  }

  if (!existsSync(join(dir, USER_DATA))) {
    await makeDirectory(join(dir, USER_DATA), 0o700);
    await ignoreWholeFolder(join(dir, USER_DATA));
  }
  const record = Object.fromEntries([...sources].map(([path, source]) => [relative(dir, path), source]));
  await writeFileAtomic(join(dir, RECORD), `${JSON.stringify(record, undefined, 1)}\n`, 0o600);
}

/**
 * The files of user-data that differ from what the cluster file and `pki/` give now, as sorted absolute paths.
 * @param changed the paths in `nodes/` that this command has changed. They are the fallback if digests cannot be compared: for files
 * without a record, and if the cluster cannot be rendered
 */
export async function findOutdatedUserData(
  workspace: Workspace,
  options: ClusterOptions,
  changed: readonly string[],
): Promise<readonly string[]> {
  const sources = readSources(workspace.dir);
  const outdated: string[] = [];
  for (const [path, name] of filesByName(join(workspace.dir, USER_DATA)))
    if (!sources.has(path) && isAffected(workspace, name, changed)) outdated.push(path);

  const { profile, set = [] } = options;
  const cluster = sources.size ? await tryRendering(workspace, () => ({ profile, set })) : undefined;
  for (const [path, source] of sources) {
    const isOutdated = cluster
      ? source.digest !== (await currentDigest(cluster, source, options))
      : isAffected(workspace, source.name, changed);
    if (isOutdated) outdated.push(path);
  }
  return outdated.sort();
}

/** The node of a group is not in the cluster file, so it is rendered separately. */
async function currentDigest(
  cluster: RenderedCluster,
  source: Source,
  { profile, set = [] }: ClusterOptions,
): Promise<string | undefined> {
  if (!source.isGroup) return sourceDigest(cluster, source);
  // some changes affect the labels of a pool, but not its files: a new version without spec.packages, or another signing CA
  if (source.labels !== undefined && source.labels !== (await labelsText(cluster, source.name))) return undefined;

  const withGroup = await tryRendering(cluster.workspace, () => ({
    profile,
    set: [groupEntry(cluster.config.cluster, source.name), ...set],
    onlyWorkers: [source.name],
  }));
  return withGroup && sourceDigest(withGroup, source);
}

async function labelsText(cluster: RenderedCluster, group: string): Promise<string | undefined> {
  const pool = (await desiredPools(cluster, cluster.rendered.identities, [group])).get(group);
  return pool && JSON.stringify(poolLabels(pool));
}

/** A digest of the files of the machine and the settings for its first boot. Undefined if the cluster has no such machine. */
function sourceDigest(
  { config: { cluster }, rendered }: RenderedCluster,
  { name, isGroup, canInstallPackages, followsBlockMetadata }: Omit<Source, 'digest' | 'sha256'>,
): string | undefined {
  const node = allNodes(cluster).find((each) => each.name === name);
  let fileSet = rendered.fileSets.find((each) => each.node === name);
  if (!node || !fileSet) return undefined;

  // the value of the token is left out of the digest
  if (isGroup) fileSet = withToken(fileSet, '');
  // The user-data of a replacement machine has etcd's flags for joining, which are no longer rendered once it has joined. They are always
  // added here, so that this does not change the digest.
  const members = rendered.fileSets
    .slice(0, cluster.controlPlaneNodes.length)
    .flatMap((each) => desiredMembers({ name: each.node, fileSet: each }));
  const initialCluster = members.flatMap(({ entries }) => entries);
  fileSet = joining(fileSet, initialCluster);

  // the files for uploading snapshots are never in user-data (upkeep.ts), so a change of them does not make it outdated
  const files = fileSet.files.filter((file) => !isForBucket(file));
  const parts: unknown[] = [
    nodeFilesDigest({ ...fileSet, files }),
    node.hostname,
    prepareArguments(cluster, node, rejectsSwap(node)),
  ];
  if (isGroup) parts.push(...node.nodeSubnets);
  if (cluster.networking.blockMetadata && (followsBlockMetadata ?? node.role !== 'control-plane'))
    parts.push('blockMetadata');
  // the rules for the ufw of a merged file depend on it
  if (cluster.networking.firewallSources) parts.push(cluster.networking.firewallSources);
  parts.push(...statedUserData(cluster, node));
  const { bundle } = cluster;
  if (bundle?.url && existsSync(bundle.file))
    parts.push(bundle.url, sha256(openOfflineBundle(bundle.file).read(CHECKSUMS_FILE)));
  if (canInstallPackages && cluster.packages) {
    const { drain: _, ...installed } = cluster.packages;
    parts.push(installed, cluster.version.text);
  }
  return sha256(JSON.stringify(parts));
}

/** Empty if the cluster file has no settings for the node's user-data. */
function statedUserData({ spec, userData }: Cluster, { group = '' }: ClusterNode): readonly StatedUserData[] {
  const stated = userData.groups.get(group) ?? (at(spec, ['userData']) && userData.common);
  return stated ? [stated] : [];
}

/** Undefined if the cluster has errors, or if `options` throws a BootstrapError. */
async function tryRendering(workspace: Workspace, options: () => ClusterOptions): Promise<RenderedCluster | undefined> {
  try {
    const given = options();
    const config = await loadChecked(workspace, { ...given, allowsUnsafeSettings: true, reusesDrafts: true });
    // a group is also added with `set`, but needs no reproducible certificates, because its user-data contains none
    const hasOverrides = !given.onlyWorkers && (given.set?.length || given.profile?.length);
    if (hasOverrides) return { workspace, config, rendered: await previewOverridden({ workspace, config }) };
    return {
      workspace,
      config,
      rendered: await renderClusterDirectory(workspace, config, { dryRun: true, renewBefore: 0 }),
    };
  } catch (error) {
    return ignoreBootstrapError(error);
  }
}

/** The recorded files that still exist unchanged, by their absolute paths. */
export function readSources(dir: string): Map<string, Source> {
  const record = parseJson(contentOf(join(dir, RECORD))?.toString() ?? '');
  const sources = new Map<string, Source>();
  for (const [path, source] of Object.entries(isMap(record) ? record : {})) {
    const content = contentOf(resolve(dir, path));
    if (content && isMap(source) && source['sha256'] === sha256(content))
      sources.set(resolve(dir, path), source as unknown as Source);
  }
  return sources;
}

function contentOf(path: string): Buffer | undefined {
  try {
    return readBytes(path, path, 256 * 1024 * 1024);
  } catch {
    return undefined;
  }
}

/** What follows the name of a node or group in the names of its files. A NoCloud folder has only the name. */
const SUFFIX = /(?:\.(?:yaml|mime|ign|tar|iso)(?:\.gz(?:\.b64)?)?|-[0-9a-f]{16}\.bundle)$/;

/** The user-data in a folder, each file with the name of its node or group. */
function* filesByName(folder: string): Generator<readonly [path: string, name: string]> {
  let entries: readonly string[];
  try {
    entries = readdirSync(folder);
  } catch {
    // a warning must not change the result of the command
    return;
  }

  for (const entry of entries) {
    const seed = join(folder, entry, 'user-data');
    if (existsSync(seed)) yield [seed, entry];
    else if (SUFFIX.test(entry)) yield [join(folder, entry), entry.replace(SUFFIX, '')];
  }
}

/** Files that groups of workers have too. */
const OF_ALL_KUBELETS = /\/(?:pki\/ca-bundle\.crt|kubelet\.conf|kubelet\/config\.yaml)$/;

/** Estimates from the changed paths in `nodes/` whether the user-data of this node or group is outdated. */
function isAffected({ dir }: Workspace, name: string, changed: readonly string[]): boolean {
  if (changed.some((path) => path.startsWith(`${name}/`))) return true;

  const mayBeGroup = !existsSync(join(dir, 'nodes', name));
  return mayBeGroup && changed.some((path) => OF_ALL_KUBELETS.test(path));
}
