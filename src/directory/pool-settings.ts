import { join } from 'node:path';
import { type Cluster, type ClusterNode, runsHaproxy, type StaticPodSource } from '../config/cluster.ts';
import { maskedJson } from '../config/edit/masked.ts';
import { readYaml } from '../config/read/read-yaml.ts';
import { asText, at, entriesOf, itemsOf, type Tree, toJson } from '../config/tree.ts';
import { mayKubeletSetLabel } from '../kubernetes/kubelet/node-labels.ts';
import { formatHostPort } from '../kubernetes/values/addresses.ts';
import type { RenderContext } from '../render/context.ts';
import { managesContainerd, needsBridgeFilter } from '../render/machine/machine-options.ts';
import { imageOf, workerImages } from '../render/own-images.ts';
import { readName } from '../render/template/names.ts';
import { sharedNames, valuesOf } from '../render/template/scope.ts';
import type { TemplateName } from '../render/template/template.ts';
import { localEndpoint, machinesPlace } from '../render/view/common.ts';
import { clusterDNS, podUrl } from '../render/view/kubelet.ts';
import { jsonText, sameJson } from '../util/json.ts';
import type { Workspace } from './workspace.ts';

/**
 * A pool is a node group whose workers boot from the same user-data. Their labels have digests of their settings, which show
 * whether a worker is outdated (`pools.ts`). This is the data for those digests: what the user has set. It contains no built-in
 * template, default or value of a built-in profile, because a new release of `bootstrap` must not outdate any worker.
 * Running workers have these digests, so the shape of the data must not change. Empty values are not digested, so a new setting
 * can be added if it is empty unless the user sets it.
 */
export interface PoolSettings {
  readonly kubelet: object;
  readonly machine: object;
  readonly endpoint: object;
}

/**
 * Marks a secret value. It is left out of the plain digests, against which anyone could test guesses, and goes into an HMAC
 * instead.
 */
export class Confidential {
  readonly value: unknown;

  constructor(value: unknown) {
    this.value = value;
  }
}

/** Names and lines that may have a password, although the user has not marked them as sensitive. */
export const LOOKS_SECRET =
  /passw|secret|token|credential|authorization|\bauth\b|(?:api|access|private).?key|:\/\/[^\s/@]+@/i;

interface PoolInput {
  readonly workspace: Workspace;
  readonly cluster: Cluster;
  readonly context: RenderContext;
  /** Stands for all workers of the pool. Its templates are filled. */
  readonly node: ClusterNode;
}

export function poolSettings(input: PoolInput): PoolSettings {
  return { kubelet: kubeletSettings(input), machine: machineSettings(input), endpoint: endpointSettings(input) };
}

/**
 * The fields of a group that the functions here read from `node`, which has inherited them. All other fields of the group count
 * as kubelet settings, such as the range from which a worker takes its address.
 */
const NODE_FIELDS = ['labels', 'taints', 'kubelet', 'values', 'sysctls', 'kernelModules', 'files', 'containerd'];

function kubeletSettings(input: PoolInput): object {
  const { cluster, node } = input;
  const { criSocket, installUnit, extraArgs } = node.kubelet;
  const block = at(node.blocks, ['kubelet']);
  const patches = node.patches.filter(({ target }) => target === 'kubeletconfiguration');
  const unit: readonly TemplateName[] = installUnit ? ['kubelet/kubelet.service'] : [];

  return {
    ...setByUser(input, block, ['criSocket', 'installUnit', 'extraArgs']),
    criSocket,
    installUnit,
    flags: Object.fromEntries(
      extraArgs.map(({ name, values, at: place }) => [name, builtinSource(input, place) ?? values ?? 'removed']),
    ),
    group: setByUser(input, at(cluster.spec, ['nodeGroups', node.name]), NODE_FIELDS),
    labels: Object.entries(node.labels)
      .filter(([key]) => mayKubeletSetLabel(key))
      .map((label) => label.join('='))
      .sort(),
    taints: node.taints.map(({ key, value = '', effect }) => `${key}=${value}:${effect}`).sort(),
    patches: patches
      .map(({ patch }) => jsonText(patch))
      .map((text) => (text.includes(HEADER) ? new Confidential(text) : text)),
    dns: [clusterDNS(cluster), cluster.networking.dnsDomain],
    podUrl: podUrl(cluster, node) && cluster.serve,
    templates: ownTemplates(input, ['kubelet/config.yaml', 'kubelet/20-bootstrap.conf', ...unit]),
  };
}

/** This field of the kubelet's configuration contains credentials. */
const HEADER = 'staticPodURLHeader';

function machineSettings(input: PoolInput): object {
  const { cluster, node } = input;
  const { networking, registries, packages } = cluster;
  const files = node.files.map(({ path, content, mode, owner, sensitive }) => {
    const isPrivate = sensitive || (mode & 0o004) === 0;
    // latin1 keeps every byte
    const text = content.toString('latin1');
    return [path, { mode, owner, content: isPrivate ? new Confidential(text) : text }];
  });
  const hosts = [...registries.hosts].map(([host, { ca, credentials, isPlain }]) => [
    host,
    { host, ca, isPlain, hasLogin: asText(credentials) !== undefined },
  ]);
  const pods = node.staticPods.filter(({ source }) => source.via === 'file');

  return {
    files: Object.fromEntries(files),
    pods: pods.map(({ source, isStopped }) => ({ name: asText(source.name), isStopped, ...podData(source) })),
    sysctls: Object.entries(node.sysctls)
      .map((entry) => entry.join('='))
      .sort(),
    kernelModules: [...node.kernelModules].sort(),
    containerd: node.containerdConfigs.map((text) => (LOOKS_SECRET.test(text) ? new Confidential(text) : text)),
    mirrors: Object.fromEntries(registries.mirrors),
    registries: Object.fromEntries(hosts),
    httpProxy: setByUser(input, at(cluster.spec, ['httpProxy'])),
    imageRepository: cluster.imageRepository,
    pins: workerPins(cluster),
    // of the third-party images, only that of the local load balancer is in the files of a worker
    ...(cluster.loadBalancer.type === 'local' &&
      cluster.imageRepository !== 'registry.k8s.io' &&
      !cluster.mirrorsThirdPartyImages && { hasUpstreamBalancer: true }),
    packages: setByUser(input, at(cluster.spec, ['packages']), ['drain']),
    hasPrivateUnits: cluster.leastPrivilege,
    forwards: [networking.plugin === 'flannel', networking.podSubnets.some((subnet) => subnet.includes(':'))],
    filtersBridges: needsBridgeFilter(cluster),
    firewall: packages?.openFirewalld ? [networking.plugin, networking.podSubnets, networking.vxlanPort] : undefined,
    // also without openFirewalld, because a merged file can set up ufw
    firewallSources: networking.firewallSources,
    templates: ownTemplates(input, managesContainerd(cluster, node) ? ['containerd/start.sh'] : []),
  };
}

/** The pinned images in the files of a worker. */
function workerPins(cluster: Cluster): readonly string[] {
  return workerImages(cluster).flatMap(({ name }) => (cluster.images.has(name) ? imageOf(cluster, name) : []));
}

/** A manifest as data, so that its comments do not count. Its environment variables can be passwords. */
function podData({ from, encrypted }: StaticPodSource): object {
  const documents = from.kind === 'manifest' ? [from.tree] : readYaml({ file: from.file, text: from.text }).documents;
  const complete = documents.map(toJson);
  const masked = encrypted ? [] : complete.map(maskedJson);
  // both keys are part of the digest, so they must keep their names
  return { masked, whole: sameJson(masked, complete) ? undefined : new Confidential(complete) };
}

function endpointSettings(input: PoolInput): object {
  const { cluster, node } = input;
  const isLocal = runsHaproxy(cluster, node);
  const haproxy: readonly TemplateName[] = isLocal ? ['manifests/haproxy.yaml', 'load-balancer/haproxy.cfg'] : [];
  return {
    servers: isLocal ? cluster.controlPlaneNodes.map(localEndpoint).sort() : formatHostPort(machinesPlace(cluster)),
    templates: ownTemplates(input, ['kubeconfig.yaml', ...haproxy]),
  };
}

/** The user's templates among these, with their partials and the values that they use. */
function ownTemplates({ cluster, context, node }: PoolInput, names: readonly TemplateName[]): object {
  const scope = { cluster, node };
  const templates = names.flatMap((name) => {
    const { sources, names: used = [], builtin = true } = context.templates.get(name) ?? {};
    if (builtin) return [];

    const variables = { ...sharedNames(scope), ...valuesOf(scope, ['values']) };
    // only the used fields of a list count, because a new release may add others
    const leaves = used.filter((each) => !used.some((other) => other.startsWith(`${each}[]`)));
    const values = leaves.map((each) => [each, each === 'this' ? variables : valueAt(variables, readName(each).keys)]);
    return [[name, { texts: sources?.map(({ text }) => text), values: Object.fromEntries(values) }]];
  });
  return Object.fromEntries(templates);
}

/** @param keys '' stands for all items */
function valueAt(data: unknown, [key, ...rest]: readonly string[]): unknown {
  if (key === undefined) return data;
  if (typeof data !== 'object' || data === null) return undefined;
  if (key === '') return Object.entries(data).map(([index, item]) => [index, valueAt(item, rest)]);
  return Object.hasOwn(data, key) ? valueAt(Reflect.get(data, key), rest) : undefined;
}

/** The fields of a map without defaults. Those of built-in profiles are replaced by the names of these profiles. */
function setByUser(input: PoolInput, map: Tree | undefined, ignored: readonly string[] = []): object {
  const profiles = new Set<string>();
  const leafOf = (tree: Tree): unknown => {
    const profile = builtinSource(input, tree);
    if (profile) profiles.add(profile);
    if (profile || tree.origin.kind === 'default') return undefined;
    // an empty list or map overrides a default of the kubelet
    return tree.kind !== 'scalar' && tree.path.includes('.config.') ? 'empty' : toJson(tree);
  };
  const dataOf = (tree: Tree, key: string): unknown => {
    if (key === HEADER) return new Confidential(toJson(tree));
    if (!itemsOf(tree).length) return leafOf(tree);
    return tree.kind === 'map' ? fieldsOf(entriesOf(tree)) : itemsOf(tree).flatMap((item) => dataOf(item, '') ?? []);
  };
  const fieldsOf = (entries: ReturnType<typeof entriesOf>) =>
    Object.fromEntries(entries.map(([key, value]) => [key, dataOf(value, key)]));

  const fields = fieldsOf(entriesOf(map).filter(([key]) => !ignored.includes(key)));
  return { fields, profiles: [...profiles].sort() };
}

/** The name of the built-in profile that a value comes from. */
function builtinSource({ workspace, cluster }: PoolInput, { origin }: Pick<Tree, 'origin'>): string | undefined {
  if (origin.kind !== 'profile') return undefined;

  // a profile of the user can extend the built-in one of the same name
  const named = cluster.layers.filter(({ name }) => name === origin.profile);
  const isBuiltin =
    named.length > 0 && named.every(({ folder }) => folder.path === join(workspace.packageDir, 'profiles'));
  return isBuiltin ? origin.profile : undefined;
}
