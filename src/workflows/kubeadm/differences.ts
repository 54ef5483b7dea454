/**
 * For the import of a kubeadm cluster: compares the manifests and kubelet configuration on a node with those that
 * bootstrap would render, and turns each difference into a setting of the cluster file, so that manual edits are not
 * lost.
 */

import type { ClusterNode, ExtraVolume } from '../../config/cluster.ts';
import { KUBEADM_RESOLV_CONF } from '../../config/from-kubeadm/component-configs.ts';
import type { PlacedValue } from '../../config/from-kubeadm/documents.ts';
import type { NotCarried } from '../../config/from-kubeadm/sort-fields.ts';
import { USR_CA_CERT_DIRS } from '../../config/sections/ca-directories.ts';
import { at, childPath, fromJson, locate, type Segment, type Tree, toJson } from '../../config/tree.ts';
import { containerOf } from '../../kubernetes/api/manifest.ts';
import { flagsIn, valuesByName, wordsOf } from '../../kubernetes/flags/command-line.ts';
import { mountFor, mountsOf, onHost } from '../../render/check/mounts.ts';
import type { DraftPod } from '../../render/context.ts';
import { ONLY_AT_FIRST } from '../../render/etcd/initial-cluster.ts';
import { BLOCK_OF, type PodComponent } from '../../render/layout.ts';
import type { Located } from '../../util/errors.ts';
import { below, isMap, type Json, type JsonMap, listAt, mapOf, sameJson, textAt } from '../../util/json.ts';

/** A cluster file setting that reproduces what a node runs. */
export interface FoundSetting {
  /** Within the spec, or within the node's entry in it. */
  readonly path: readonly string[];
  readonly value: Json;
  /** Where it was found on the node. */
  readonly at: Located;
}

/** Differences between what a node runs and what the cluster file would configure. */
export interface Differences {
  readonly settings: readonly FoundSetting[];
  /** Settings that the cluster file has no field for. */
  readonly left: readonly NotCarried[];
}

/**
 * Whether a difference in this flag is expected, and must not become a setting: the flags for etcd's first start, kubeadm's default
 * for --etcd-servers, and the grace period for watches, which kubeadm does not set.
 */
function isExpectedDifference(component: PodComponent, name: string, values: readonly string[] | undefined): boolean {
  if (component === 'etcd') return ONLY_AT_FIRST.has(name);
  if (component !== 'kube-apiserver') return false;
  if (name === 'shutdown-watch-termination-grace-period') return values === undefined;
  return name === 'etcd-servers' && /^https:\/\/(127\.0\.0\.1|\[::1\]):2379$/.test(values?.join() ?? '');
}

/** Fields that are compared separately. The startup probe follows from spec.timeouts. */
const COMPARED_SEPARATELY = new Set([
  'command',
  'args',
  'env',
  'image',
  'name',
  'resources',
  'startupProbe',
  'volumeMounts',
]);

const GRACE_PERIOD = 'terminationGracePeriodSeconds';

/**
 * Compares a manifest of kubeadm, possibly edited since, with the one that would replace it.
 * @param found the manifest with the positions of its fields
 * @param isManaged bootstrap has created the manifest
 */
export function manifestDifferences(
  { component, data }: Pick<DraftPod, 'component' | 'data'>,
  found: Tree,
  node: ClusterNode,
  isManaged = false,
): Differences {
  const pod = toJson(found);
  if (!isMap(pod)) return { settings: [], left: [{ at: found, message: 'is not a Pod' }] };

  const container = containerOf(pod, component);
  const index = listAt(pod, 'spec', 'containers').indexOf(container ?? null);
  const placeInContainer = (...rest: readonly Segment[]) => locate(found, ['spec', 'containers', index, ...rest]);
  const wanted = containerOf(data, component);

  // the path of the component's settings, both in the spec and in a node's entry
  const block = component === 'etcd' ? ['etcd', 'local'] : [BLOCK_OF[component]];
  const settings: FoundSetting[] = [];
  const add = (path: readonly string[], value: Json, at: Located) =>
    settings.push({ path: [...block, ...path], value, at });

  for (const { name, value, position } of flagDifferences(component, container, wanted, isManaged))
    add(['extraArgs', name], value, position < 0 ? placeInContainer('command') : placeInContainer('command', position));
  if (!sameEnv(container, wanted)) add(['extraEnvs'], listAt(container, 'env'), placeInContainer('env'));

  const volumes = volumeDifferences(component, pod, data, node);
  if (volumes) add(['extraVolumes'], volumes, placeInContainer('volumeMounts'));

  const { resources } = container ?? {};
  if (resources !== undefined && !sameJson(resources, wanted?.['resources']))
    add(['resources'], resources, placeInContainer('resources'));
  if (component === 'etcd') settings.push(...etcdImage(container, wanted, placeInContainer('image')));

  const sidecars = [...listAt(pod, 'spec', 'containers').keys()].filter((i) => i !== index);
  const others = [
    ...differingKeys(container, wanted, COMPARED_SEPARATELY).map((key) => placeInContainer(key)),
    ...differingKeys(below(pod, 'spec'), below(data, 'spec'), new Set(['containers', 'volumes']))
      // a grace period that only bootstrap's manifest has is not a manual change
      .filter((key) => key !== GRACE_PERIOD || at(found, ['spec', key]) !== undefined)
      .map((key) => locate(found, ['spec', key])),
    ...sidecars.map((i) => locate(found, ['spec', 'containers', i])),
  ];
  return {
    settings,
    left: others.map((at) => ({ at, message: 'was set by hand; to keep it, add it to spec.patches' })),
  };
}

/** @returns `value`: null for a removed default; `position`: the index in the command, or -1 if the flag is not there */
function flagDifferences(
  component: PodComponent,
  found: JsonMap | undefined,
  wanted: JsonMap | undefined,
  isManaged: boolean,
) {
  const words = listAt(found, 'command');
  const foundFlags = valuesByName(flagsIn(wordsOf(found)));
  const plannedFlags = valuesByName(flagsIn(wordsOf(wanted)));

  return [...new Set([...foundFlags.keys(), ...plannedFlags.keys()])].flatMap((name) => {
    const actual = foundFlags.get(name);
    const planned = plannedFlags.get(name)?.map((value) => (isManaged ? value : asKubeadm(value)));
    if (isExpectedDifference(component, name, actual) || sameJson(actual, planned)) return [];

    const position = words.findIndex((each) => typeof each === 'string' && /^--?([^=]+)/.exec(each)?.[1] === name);
    const values = actual ?? [];
    const value = values.length > 1 ? values : (values[0] ?? null);
    return { name, value, position };
  });
}

/** bootstrap has separate CA bundle files; kubeadm uses the CA certificate. */
const asKubeadm = (value: string): string => value.replace(/-bundle\.crt$/, '.crt');

function sameEnv(found: JsonMap | undefined, wanted: JsonMap | undefined): boolean {
  const byName = (container: JsonMap | undefined): JsonMap =>
    mapOf(
      listAt(container, 'env').map((entry) => {
        const field = textAt(entry, 'valueFrom', 'fieldRef', 'fieldPath');
        return [textAt(entry, 'name'), field ? { field } : entry] as const;
      }),
    );
  return sameJson(byName(found), byName(wanted));
}

/** If the node has a volume that the cluster file lacks: the complete new `extraVolumes`, because lists are replaced, not merged. */
function volumeDifferences(component: PodComponent, found: JsonMap, data: JsonMap, node: ClusterNode) {
  const planned = mountsOf({ data, component });
  const types = new Map(
    listAt(found, 'spec', 'volumes').map((volume) => [textAt(volume, 'name'), textAt(volume, 'hostPath', 'type')]),
  );

  const missingMounts = mountsOf({ data: found, component }).filter(({ mountPath, hostPath }) => {
    if (hostPath === undefined) return false;
    // mounted automatically if the cluster file refers to a file there
    if (hostPath === mountPath && USR_CA_CERT_DIRS.includes(hostPath)) return false;
    return onHost(planned, mountPath) !== hostPath || !mountFor(planned, mountPath);
  });
  if (!missingMounts.length) return undefined;

  const entry = ({ name, hostPath, mountPath, readOnly, pathType }: Omit<ExtraVolume, 'at'>): Json => ({
    name,
    hostPath,
    mountPath,
    readOnly,
    ...(pathType && { pathType }),
  });
  const kept = node[BLOCK_OF[component]].extraVolumes.filter(
    ({ name }) => !missingMounts.some((each) => each.name === name),
  );
  const added = missingMounts.map(({ hostPath = '', ...mount }) => ({
    ...mount,
    hostPath,
    pathType: types.get(mount.name) ?? '',
  }));
  return [...kept, ...added].map(entry);
}

/** Keeps the etcd version: upgrading it is a separate decision. */
function etcdImage(found: JsonMap | undefined, wanted: JsonMap | undefined, at: Located): readonly FoundSetting[] {
  const actual = splitImage(textAt(found, 'image'));
  const planned = splitImage(textAt(wanted, 'image'));
  if (!actual || !planned) return [];

  const settings: FoundSetting[] = [];
  if (actual.repository !== planned.repository)
    settings.push({ path: ['etcd', 'local', 'imageRepository'], value: actual.repository, at });
  if (actual.tag !== planned.tag) settings.push({ path: ['etcd', 'local', 'imageTag'], value: actual.tag, at });
  return settings;
}

/** `registry.k8s.io/etcd:3.6.8-0`, with or without a digest; undefined if the image has no tag. */
export function splitImage(image: string): { readonly repository: string; readonly tag: string } | undefined {
  const [, repository, tag] = /^(.+)\/[^/:@]+:([^/:@]+)(?:@\w+:\w+)?$/.exec(image) ?? [];
  return repository === undefined || tag === undefined ? undefined : { repository, tag };
}

function differingKeys(a: Json | undefined, b: Json | undefined, without: ReadonlySet<string>): readonly string[] {
  const keys = new Set([a, b].flatMap((each) => (isMap(each) ? Object.keys(each) : [])));
  return [...keys].filter((key) => !without.has(key) && !sameJson(below(a, key), below(b, key)));
}

/**
 * Differences between a kubelet's configuration file and the cluster-wide one from which kubeadm generated it.
 * @param own the node's file with the positions of its fields
 */
export function kubeletConfigDifferences(own: Tree, cluster: Json): readonly FoundSetting[] {
  const visit = (
    path: readonly string[],
    onNode: Json | undefined,
    shared: Json | undefined,
  ): readonly FoundSetting[] => {
    // kubeadm's choice of resolv.conf is not carried over, because bootstrap detects the file on each node
    if (sameJson(onNode, shared) || onNode === KUBEADM_RESOLV_CONF) return [];
    if (isMap(onNode) && (isMap(shared) || shared === undefined)) {
      const keys = new Set([...Object.keys(onNode), ...Object.keys(shared ?? {})]);
      return [...keys].flatMap((key) => visit([...path, key], below(onNode, key), below(shared, key)));
    }
    return [{ path: ['kubelet', 'config', ...path], value: onNode ?? null, at: locate(own, path) }];
  };

  return visit([], toJson(own), cluster).filter(({ path: [, , field = ''] }) => !SET_ON_NODE.has(field));
}

/** kubeadm writes the CRI socket into each node's configuration; the cluster file has a separate field for it. */
const SET_ON_NODE: ReadonlySet<string> = new Set(['containerRuntimeEndpoint']);

/**
 * Kubelet flags and fields that are written into each node's entry, even if all nodes have the same value. In `spec.kubelet`,
 * every later worker would get them too. `criSocket` must be there to override the value from the Node's annotation.
 */
const OF_ONE_MACHINE: ReadonlySet<string> = new Set([
  ...['criSocket', 'node-ip', 'address', 'healthz-bind-address', 'healthzBindAddress', 'pod-cidr', 'podCIDR'],
  ...['provider-id', 'providerID', 'node-labels', 'register-with-taints', 'registerWithTaints'],
  ...['tls-cert-file', 'tlsCertFile', 'tls-private-key-file', 'tlsPrivateKeyFile'],
  ...['reserved-cpus', 'reservedSystemCPUs', 'reserved-memory', 'reservedMemory'],
]);

function belongsToNode({ path }: FoundSetting): boolean {
  // a field outside the blocks, such as `hostname`
  if (path.length <= 1) return true;
  return path[0] === 'kubelet' && OF_ONE_MACHINE.has(path.at(-1) ?? '');
}

/** Moves settings that all nodes share to the cluster's blocks. The others stay with the nodes. */
export function placeSettings(nodes: readonly (readonly FoundSetting[])[]): readonly PlacedValue[] {
  const key = ({ path }: FoundSetting) => JSON.stringify(path);
  const [first = [], ...others] = nodes;
  const isOnAllNodes = (setting: FoundSetting) =>
    others.every((other) => other.some((each) => key(each) === key(setting) && sameJson(each.value, setting.value)));
  const shared = first.filter((setting) => !belongsToNode(setting) && isOnAllNodes(setting));
  const sharedKeys = new Set(shared.map(key));

  const placed = (prefix: string, { path, value, at }: FoundSetting): PlacedValue => ({
    path: path.reduce<string>(childPath, prefix),
    tree: fromJson(value, at.path, at.origin),
  });
  return [
    ...shared.map((setting) => placed('spec', setting)),
    ...nodes.flatMap((settings, i) =>
      settings.filter((each) => !sharedKeys.has(key(each))).map((each) => placed(`spec.nodes[${i}]`, each)),
    ),
  ];
}
