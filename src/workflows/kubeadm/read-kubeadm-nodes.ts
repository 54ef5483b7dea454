import type { ClusterNode, ExtraVolume } from '../../config/cluster.ts';
import { KUBEADM_RESOLV_CONF } from '../../config/from-kubeadm/component-configs.ts';
import type { PlacedValue } from '../../config/from-kubeadm/documents.ts';
import type { NotCarried } from '../../config/from-kubeadm/sort-fields.ts';
import { readKubernetesYaml } from '../../config/read/read-yaml.ts';
import { USR_CA_CERT_DIRS } from '../../config/sections/ca-directories.ts';
import { at, childPath, fromJson, locate, type Segment, type Tree, toJson } from '../../config/tree.ts';
import { containerOf, parseManifest } from '../../kubernetes/api/manifest.ts';
import { flagsIn, valuesByName, wordsOf } from '../../kubernetes/flags/command-line.ts';
import type { NodeAgent } from '../../machines/agent.ts';
import { openAgent } from '../../machines/open-agent.ts';
import { withTransports } from '../../operation/connections.ts';
import type { CheckedCluster, Workspace } from '../../operation/load-cluster.ts';
import { readPkiOnNodes } from '../../operation/read-managed-nodes.ts';
import type { Run } from '../../operation/run.ts';
import type { PkiSource } from '../../pki/import.ts';
import { AUTHORITY_PATHS } from '../../pki/inventory.ts';
import { GENERATIONS, type Generation, generationsText } from '../../pki/records/generation.ts';
import { IDENTITY, keyNameOf, readProviders } from '../../pki/secrets/encryption.ts';
import type { PkiFile } from '../../pki/store.ts';
import { mountFor, mountsOf, onHost } from '../../render/check/mounts.ts';
import type { PlannedPod } from '../../render/context.ts';
import { draftCluster, manifestPath, type NodeDraft } from '../../render/draft-node.ts';
import { ONLY_AT_FIRST } from '../../render/etcd/initial-cluster.ts';
import { BLOCK_OF, ENCRYPTION_PROVIDERS, PKI, POD_COMPONENTS, type PodComponent } from '../../render/layout.ts';
import { BootstrapError, type Located } from '../../util/errors.ts';
import { below, isMap, type Json, type JsonMap, listAt, mapOf, sameJson, textAt } from '../../util/json.ts';
import { SecretPem } from '../../util/secret.ts';
import { kubeletDifferences, readKubelet } from './read-kubelet.ts';

interface NodeFound extends Differences {
  readonly files: ReadonlyMap<string, string>;
}

/**
 * Reads the manifests, kubelet settings, certificates and keys of the control-plane nodes over SSH without changing anything.
 * @param loaded the cluster according to its configuration in the API
 * @param kubelet the KubeletConfiguration from the API
 * @throws BootstrapError if a node is unreachable or cannot be read
 */
export function readControlPlane(
  run: Run,
  space: Workspace,
  { cluster, context }: Pick<CheckedCluster, 'cluster' | 'context'>,
  kubelet: string,
  generationsInApi: readonly Generation[],
) {
  const machines = new Set(cluster.controlPlaneNodes.map(({ name }) => name));
  return withTransports(run, { cluster, machines, needed: machines }, (transports) =>
    run.step('reading the control-plane nodes', async () => {
      const scripts = { packageDir: space.packageDir, signal: run.signal };
      const agents = new Map([...transports].map(([name, transport]) => [name, openAgent(transport, scripts)]));
      const managed = await readPkiOnNodes(cluster, [...agents.values()], generationsInApi);

      const nodes = await Promise.all(
        draftCluster(cluster, context, true).flatMap((draft) => {
          const agent = agents.get(draft.input.node.name);
          return agent ? [readNode(agent, draft, parseManifest(kubelet), managed !== undefined)] : [];
        }),
      );

      const found = new Map([...machines].map((name, i) => [name, nodes[i]?.files ?? new Map()]));
      if (!managed) rejectMixedClusters(found);
      return {
        /** Settings of the nodes that differ from the cluster's configuration. */
        running: [...versionOf(nodes, cluster.version.text), ...placeSettings(nodes.map(({ settings }) => settings))],
        notCarried: nodes.flatMap(({ left }) => left),
        pki: withGenerations(pkiOf(found), generationsInApi),
        ...managed,
      };
    }),
  );
}

const pairFiles = (path: string) => [`${path}.crt`, `${path}.key`];
const LEAF_FILES = [
  'apiserver',
  'apiserver-kubelet-client',
  'apiserver-etcd-client',
  'front-proxy-client',
  'etcd/server',
  'etcd/peer',
  'etcd/healthcheck-client',
].flatMap(pairFiles);
const SHARED_FILES = [...Object.values(AUTHORITY_PATHS).flatMap(pairFiles), 'sa.key', 'sa.pub'];

async function readNode(
  agent: NodeAgent,
  { input, pods }: NodeDraft,
  kubelet: Json,
  isManaged: boolean,
): Promise<NodeFound> {
  const { node } = input;
  const [started, contents] = await Promise.all([
    readKubelet(agent, node),
    agent.read([
      ...POD_COMPONENTS.map(manifestPath),
      ENCRYPTION_PROVIDERS,
      ...[...SHARED_FILES, ...LEAF_FILES].map((path) => `${PKI}/${path}`),
    ]),
  ]);

  const files = new Map([...contents].map(([path, content]) => [path, content.toString('utf8')]));
  const treeOf = (path: string): Tree | undefined => {
    const text = files.get(path) ?? started.files.get(path);
    return text === undefined ? undefined : readKubernetesYaml({ file: `${node.name}:${path}`, text }).documents[0];
  };

  const manifests = pods.flatMap((pod) => {
    const found = treeOf(manifestPath(pod.component));
    return found ? [manifestDifferences(pod, found, node, isManaged)] : [];
  });
  const config = treeOf(started.configFile);
  const command = kubeletDifferences(started, node, input.catalogue);
  const settings = [
    ...manifests.flatMap((each) => each.settings),
    ...(config && isMap(kubelet) ? kubeletConfigDifferences(config, kubelet) : []),
    ...command.settings,
    ...hostnameOf(node, started.hostname),
  ];

  return {
    files,
    settings: isManaged
      ? [...settings.filter(({ path }) => !SET_BY_BOOTSTRAP.test(path.join('.'))), ...encryptionOf(node, files)]
      : settings,
    // `plan` shows the others
    left: isManaged ? [] : [...manifests, command].flatMap(({ left }) => left),
  };
}

/** Settings that follow from other fields of the cluster file. */
const SET_BY_BOOTSTRAP =
  /^(?:apiServer\.extraArgs\.(?:encryption-provider-config|etcd-servers)|kubelet\.extraArgs\.node-labels|kubelet\.config\.(?:authentication\.x509|resolvConf|staticPodURL|syncFrequency))/;

/** The setting of spec.encryption, unless a KMS plugin encrypts. */
function encryptionOf({ name }: ClusterNode, files: ReadonlyMap<string, string>): readonly FoundSetting[] {
  const lists = [...readProviders(files.get(ENCRYPTION_PROVIDERS) ?? '')];
  const [kind] = lists.flatMap(([, [first = '']]) => (keyNameOf(first) === undefined ? [] : [first.split(':')[0]]));
  if (kind === undefined) return [];

  const at = atLine(`${name}:${ENCRYPTION_PROVIDERS}`, 1, 'providers');
  const resources = lists.flatMap(([resource, [first]]) => (first === IDENTITY ? [] : [resource]));
  return [
    { path: ['encryption', 'provider'], value: kind, at },
    { path: ['encryption', 'resources'], value: resources, at },
  ];
}

function atLine(file: string, line: number, path: string): Located {
  return { path, origin: { kind: 'file', place: { file, line, column: 1 } } };
}

function hostnameOf(node: ClusterNode, hostname: string): readonly FoundSetting[] {
  if (hostname.toLowerCase() === node.name) return [];
  const at: Located = { path: 'hostname', origin: { kind: 'default', rule: `the host name of ${node.name}` } };
  return [{ path: ['hostname'], value: hostname.toLowerCase(), at }];
}

/** The version that all kube-apiservers run, if it differs from the one that kubeadm recorded. */
function versionOf(nodes: readonly NodeFound[], configured: string): readonly PlacedValue[] {
  const path = manifestPath('kube-apiserver');
  const [first, ...others] = new Set(
    nodes.map(({ files }) => {
      const pod = parseManifest(files.get(path) ?? '');
      return typeof pod === 'string' ? undefined : splitImage(textAt(containerOf(pod, 'kube-apiserver'), 'image'))?.tag;
    }),
  );
  if (first === undefined || others.length || first === configured) return [];

  const origin = { kind: 'default', rule: 'what all apiservers run' } as const;
  const field = 'spec.kubernetesVersion';
  return [{ path: field, tree: { kind: 'scalar', path: field, origin, value: first, source: first } }];
}

/** @throws BootstrapError `refused` if the machines belong to different clusters */
function rejectMixedClusters(nodes: ReadonlyMap<string, ReadonlyMap<string, string>>): void {
  const [[first, files] = ['', new Map<string, string>()], ...others] = nodes;
  for (const path of ['ca.crt', 'etcd/ca.crt', 'front-proxy-ca.crt', 'sa.pub'].map((file) => `${PKI}/${file}`)) {
    const other = others.find(([, theirs]) => theirs.get(path)?.trim() !== files.get(path)?.trim());
    if (!other) continue;
    throw new BootstrapError('refused', `${first} and ${other[0]} have a different ${path}`, {
      hint: 'check that they are in the same cluster; `--set spec.nodes[0].ssh.host=…` sets the address of a machine',
    });
  }
}

function pkiOf(nodes: ReadonlyMap<string, ReadonlyMap<string, string>>): PkiSource {
  const holder = (file: string) => [...nodes].find(([, files]) => files.has(`${PKI}/${file}`));
  const [first = ''] = nodes.keys();
  return {
    name: 'the PKI of the cluster',
    shown: (file) => `${holder(file)?.[0] ?? first}:${PKI}/${file}`,
    read: (file) => holder(file)?.[1].get(`${PKI}/${file}`),
    leaves: [...nodes].flatMap(([node, files]) =>
      LEAF_FILES.flatMap((file): readonly PkiFile[] => {
        const text = files.get(`${PKI}/${file}`);
        if (text === undefined) return [];
        return [{ path: `nodes/${node}/${file}`, content: file.endsWith('.key') ? new SecretPem(text) : text }];
      }),
    ),
  };
}

/** After `export kubeadm`, the API still has the generations, and rejects a directory without them. */
function withGenerations(source: PkiSource, generations: readonly Generation[]): PkiSource {
  if (!generations.length) return source;

  const file = { path: GENERATIONS, content: generationsText(generations) };
  return { ...source, leaves: [...(source.leaves ?? []), file] };
}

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
 * Whether bootstrap intentionally uses a different value than kubeadm. With kubeadm each kube-apiserver connects only to the etcd
 * member on its own node, and stops watches without a grace period.
 */
function isKubeadmsOwn(component: PodComponent, name: string, values: readonly string[] | undefined): boolean {
  if (component === 'etcd') return ONLY_AT_FIRST.has(name);
  if (component !== 'kube-apiserver') return false;
  if (name === 'shutdown-watch-termination-grace-period') return values === undefined;
  return name === 'etcd-servers' && /^https:\/\/(127\.0\.0\.1|\[::1\]):2379$/.test(values?.join() ?? '');
}

/** Fields that are compared separately. The startup probe follows from spec.timeouts. */
const COMPARED = new Set(['command', 'args', 'env', 'image', 'name', 'resources', 'startupProbe', 'volumeMounts']);

const GRACE_PERIOD = 'terminationGracePeriodSeconds';

/**
 * Compares a manifest of kubeadm, possibly edited since, with the one that would replace it.
 * @param found the manifest with the positions of its fields
 * @param isManaged bootstrap has created the manifest
 */
export function manifestDifferences(
  { component, data }: Pick<PlannedPod, 'component' | 'data'>,
  found: Tree,
  node: ClusterNode,
  isManaged = false,
): Differences {
  const pod = toJson(found);
  if (!isMap(pod)) return { settings: [], left: [{ at: found, why: 'is not a Pod' }] };

  const container = containerOf(pod, component);
  const index = listAt(pod, 'spec', 'containers').indexOf(container ?? null);
  const here = (...rest: readonly Segment[]) => locate(found, ['spec', 'containers', index, ...rest]);
  const wanted = containerOf(data, component);
  // in the spec and in a node's entry
  const block = component === 'etcd' ? ['etcd', 'local'] : [BLOCK_OF[component]];
  const setting = (path: readonly string[], value: Json, at: Located) => ({ path: [...block, ...path], value, at });
  const { resources } = container ?? {};

  const others = [
    ...differingKeys(container, wanted, COMPARED).map((key) => here(key)),
    ...differingKeys(below(pod, 'spec'), below(data, 'spec'), new Set(['containers', 'volumes']))
      // only bootstrap's etcd manifest has it, kubeadm's does not
      .filter((key) => key !== GRACE_PERIOD || at(found, ['spec', key]) !== undefined)
      .map((key) => locate(found, ['spec', key])),
    ...listAt(pod, 'spec', 'containers').flatMap((_, i) =>
      i === index ? [] : [locate(found, ['spec', 'containers', i])],
    ),
  ];

  return {
    settings: [
      ...flagDifferences(component, container, wanted, isManaged).map(([name, value, word]) =>
        setting(['extraArgs', name], value, word < 0 ? here('command') : here('command', word)),
      ),
      ...(sameEnv(container, wanted) ? [] : [setting(['extraEnvs'], listAt(container, 'env'), here('env'))]),
      ...volumeDifferences(component, pod, data, node).map((value) =>
        setting(['extraVolumes'], value, here('volumeMounts')),
      ),
      ...(resources === undefined || sameJson(resources, wanted?.['resources'])
        ? []
        : [setting(['resources'], resources, here('resources'))]),
      ...(component === 'etcd' ? etcdImage(container, wanted, here('image')) : []),
    ],
    left: others.map((at) => ({ at, why: 'was set by hand; to keep it, add it to spec.patches' })),
  };
}

/** Name, value (null for a removed default) and index in the command; -1 if it is not there. */
function flagDifferences(
  component: PodComponent,
  found: JsonMap | undefined,
  wanted: JsonMap | undefined,
  isManaged: boolean,
) {
  const words = listAt(found, 'command');
  const now = valuesByName(flagsIn(wordsOf(found)));
  const next = valuesByName(flagsIn(wordsOf(wanted)));

  return [...new Set([...now.keys(), ...next.keys()])].flatMap((name) => {
    const is = now.get(name);
    const would = next.get(name)?.map((value) => (isManaged ? value : asKubeadm(value)));
    if (isKubeadmsOwn(component, name, is) || sameJson(is, would)) return [];
    const word = words.findIndex((each) => typeof each === 'string' && /^--?([^=]+)/.exec(each)?.[1] === name);
    const [first = null, ...more] = is ?? [];
    return [[name, more.length && is ? is : first, word] as const];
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

/** All additional volumes, if the cluster file lacks one: a list in the cluster file replaces the previous list completely. */
function volumeDifferences(component: PodComponent, found: JsonMap, data: JsonMap, node: ClusterNode) {
  const planned = mountsOf({ data, component });
  const types = new Map(
    listAt(found, 'spec', 'volumes').map((volume) => [textAt(volume, 'name'), textAt(volume, 'hostPath', 'type')]),
  );

  const more = mountsOf({ data: found, component }).filter(
    ({ mountPath, hostPath }) =>
      hostPath !== undefined &&
      // mounted automatically if the cluster file refers to a file there
      !(hostPath === mountPath && USR_CA_CERT_DIRS.includes(hostPath)) &&
      (onHost(planned, mountPath) !== hostPath || !mountFor(planned, mountPath)),
  );
  if (!more.length) return [];

  const entry = ({ name, hostPath, mountPath, readOnly, pathType }: Omit<ExtraVolume, 'at'>): Json => ({
    name,
    hostPath,
    mountPath,
    readOnly,
    ...(pathType && { pathType }),
  });
  const kept = node[BLOCK_OF[component]].extraVolumes.filter(({ name }) => !more.some((each) => each.name === name));
  const added = more.map(({ hostPath = '', ...mount }) => ({
    ...mount,
    hostPath,
    pathType: types.get(mount.name) ?? '',
  }));
  return [[...kept, ...added].map(entry)];
}

/** Keeps the etcd version: upgrading it is a separate decision. */
function etcdImage(found: JsonMap | undefined, wanted: JsonMap | undefined, at: Located): readonly FoundSetting[] {
  const [now, next] = [found, wanted].map((container) => splitImage(textAt(container, 'image')));
  if (!now || !next) return [];
  const part = (field: string, is: string, would: string): readonly FoundSetting[] =>
    is === would ? [] : [{ path: ['etcd', 'local', field], value: is, at }];
  return [...part('imageRepository', now.repository, next.repository), ...part('imageTag', now.tag, next.tag)];
}

/** `registry.k8s.io/etcd:3.6.8-0`; undefined if the image has no tag. */
function splitImage(image: string): { readonly repository: string; readonly tag: string } | undefined {
  const [, repository, tag] = /^(.+)\/[^/:@]+:([^/:@]+)$/.exec(image) ?? [];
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
  const visit = (path: readonly string[], is: Json | undefined, was: Json | undefined): readonly FoundSetting[] => {
    if (sameJson(is, was) || is === KUBEADM_RESOLV_CONF) return [];
    if (isMap(is) && (isMap(was) || was === undefined))
      return [...new Set([...Object.keys(is), ...Object.keys(was ?? {})])].flatMap((key) =>
        visit([...path, key], below(is, key), below(was, key)),
      );
    return [{ path: ['kubelet', 'config', ...path], value: is ?? null, at: locate(own, path) }];
  };
  return visit([], toJson(own), cluster).filter(({ path: [, , field = ''] }) => !SET_ON_NODE.has(field));
}

/** kubeadm writes the CRI socket into each node's configuration; the cluster file has a separate field for it. */
const SET_ON_NODE: ReadonlySet<string> = new Set(['containerRuntimeEndpoint']);

/**
 * Kubelet settings, as flags and as fields, that stay with their nodes: in `spec.kubelet`, every later worker would get them too. The
 * socket of a node overrides that of an annotation.
 */
const OF_ONE_MACHINE: ReadonlySet<string> = new Set([
  ...['criSocket', 'node-ip', 'address', 'healthz-bind-address', 'healthzBindAddress', 'pod-cidr', 'podCIDR'],
  ...['provider-id', 'providerID', 'node-labels', 'register-with-taints', 'registerWithTaints'],
  ...['tls-cert-file', 'tlsCertFile', 'tls-private-key-file', 'tlsPrivateKeyFile'],
  ...['reserved-cpus', 'reservedSystemCPUs', 'reserved-memory', 'reservedMemory'],
]);

/** Moves settings that all nodes share to the cluster's blocks. The others stay with the nodes. */
export function placeSettings(nodes: readonly (readonly FoundSetting[])[]): readonly PlacedValue[] {
  const key = ({ path }: FoundSetting) => JSON.stringify(path);
  const [first = [], ...others] = nodes;
  // a field outside the blocks, such as `hostname`, always belongs to the node
  const shared = first.filter(
    (setting) =>
      setting.path.length > 1 &&
      !(setting.path[0] === 'kubelet' && OF_ONE_MACHINE.has(setting.path.at(-1) ?? '')) &&
      others.every((other) => other.some((each) => key(each) === key(setting) && sameJson(each.value, setting.value))),
  );
  const isShared = new Set(shared.map(key));

  const placed = (prefix: string, { path, value, at }: FoundSetting): PlacedValue => ({
    path: path.reduce<string>(childPath, prefix),
    tree: fromJson(value, at.path, at.origin),
  });
  return [
    ...shared.map((setting) => placed('spec', setting)),
    ...nodes.flatMap((settings, i) =>
      settings.filter((each) => !isShared.has(key(each))).map((each) => placed(`spec.nodes[${i}]`, each)),
    ),
  ];
}
