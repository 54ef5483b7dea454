import { resolve } from 'node:path';
import { cidrsIn } from '../kubernetes/values/addresses.ts';
import type { Json } from '../util/json.ts';
import type {
  ClusterNode,
  ComponentSettings,
  ExtraArg,
  ExtraEnv,
  ExtraVolume,
  NodeSettings,
  SshSettings,
  Taint,
} from './cluster.ts';
import { groupOf } from './merge/node-groups.ts';
import { isWorker } from './node-entries.ts';
import { sysctlText } from './read/numbers.ts';
import type { ForNodes, SpecContents } from './read/spec-contents.ts';
import { parseJumpHost } from './schema/formats.ts';
import {
  asBoolean,
  asChecked,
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

/**
 * Converts an entry of `spec.nodes` to a `ClusterNode`, for `build-cluster.ts`. A "block" is the map with the settings of one component,
 * such as `spec.apiServer`, which a node can override.
 */

/** @param base the directory of the cluster file, against which relative paths are resolved */
export function buildNode(node: Tree, index: number, spec: MapTree, contents: SpecContents, base: string): ClusterNode {
  const name = asText(at(node, ['name'])) ?? '';
  const [first = '', ...others] = asStrings(at(node, ['addresses']));
  const blocks = blocksOf(spec, node);
  const group = groupOf(spec, node);
  // an entry without `nodes` applies to all nodes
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

/**
 * The group's `nodeSubnet`, with the IP family of the first service subnet first, because a Node's first address must have it.
 */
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

export function settingsOf(blocks: MapTree): NodeSettings {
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

/** A list repeats the flag. Returns null for `null` in the cluster file, which removes the default flag. */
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
export function blocksOf(spec: MapTree, node: Tree): MapTree {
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
