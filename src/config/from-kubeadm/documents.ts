import { formatHostPort, parseEndpoint, sameAddress } from '../../kubernetes/values/addresses.ts';
import { DEFAULT_VERSION, newestPatch, parseVersion } from '../../kubernetes/versions/version.ts';
import { errorAt, type Located } from '../../util/errors.ts';
import { asNumber, asText, at, fromJson, isNull, type Tree, toJson } from '../tree.ts';
import { kubeletConfig, proxyConfig } from './component-configs.ts';
import { type ExtraNode, placeNodes, readNode } from './nodes.ts';
import type { KubeadmDocument, KubeadmDocuments } from './read-documents.ts';
import { type Conversion, type FieldValues, sortFields, textTree, withoutValue } from './sort-fields.ts';

/**
 * Combines the documents of a kubeadm configuration and the command-line options into the values of a cluster file. Used by
 * `convert.ts`. Each `settle…` function decides on values that cannot simply be copied from one field.
 */

/** Command-line options that complete or override a kubeadm configuration. */
export interface KubeadmOptions {
  /** `--node`: completes nodes of the configuration (matched by name, address or order) or adds new ones. */
  readonly extraNodes?: readonly ExtraNode[];
  /** `--endpoint`: overrides controlPlaneEndpoint. */
  readonly endpoint?: string | undefined;
  /** `--name`: overrides clusterName. */
  readonly name?: string | undefined;
  /** `--profile`. Default: the profile that matches the number of nodes and their etcd. */
  readonly profiles?: readonly string[] | undefined;
  /** `--set`, applied to the cluster file. */
  readonly sets?: readonly string[];
  /** The version if the configuration has none, or an alias without a minor version. Default: that of new clusters. */
  readonly defaultVersion?: string | undefined;
}

/** A value for the cluster file, its path, and an optional comment. */
export interface PlacedValue {
  readonly path: string;
  readonly tree: Tree;
  readonly comment?: string;
}

/** Finds the place of every value in the cluster file. Values that are invalid or missing are recorded in `outcome`. */
export function resolveDocuments(
  documents: KubeadmDocuments,
  options: KubeadmOptions,
  start: Located,
  outcome: Conversion,
): readonly PlacedValue[] {
  const { cluster, init } = documents;
  const place = cluster?.at ?? start;
  const values: FieldValues = cluster ? sortFields(cluster, outcome) : new Map();

  const nodeDocuments = controlPlaneDocuments(documents, outcome).map((document) => readNode(document, outcome));
  const nodes = placeNodes(nodeDocuments, options.extraNodes ?? [], place, outcome);
  const external = at(cluster?.tree, ['etcd', 'external']);
  const bindPort = init && nodeDocuments[0]?.values.get('localAPIEndpoint.bindPort')?.tree;

  override(values, 'clusterName', 'metadata.name', '--name', options.name, outcome);
  override(values, 'controlPlaneEndpoint', ENDPOINT, '--endpoint', options.endpoint, outcome);

  const endpoint = values.get('controlPlaneEndpoint');
  if (endpoint) values.set('controlPlaneEndpoint', { ...endpoint, tree: withPort(endpoint.tree, bindPort) });
  else if (nodes.count > 1 && outcome.setBy(ENDPOINT) === undefined) {
    const message = `controlPlaneEndpoint is missing: ${nodes.count} nodes need one shared address`;
    outcome.diagnostics.push(errorAt(place, message, 'pass --endpoint HOST:PORT, the address of your load balancer'));
    // a placeholder, so that the other fields can still be checked
    values.set('controlPlaneEndpoint', { tree: textTree(place, 'endpoint.invalid'), at: place, to: ENDPOINT });
  }

  return [
    // if `--set` replaces the nodes, their number is unknown here; 0 selects no profile
    ...settleProfiles(options.profiles, outcome.setBy('spec.nodes') ? 0 : nodes.count, external !== undefined),
    settleVersion(values, options.defaultVersion ?? DEFAULT_VERSION, outcome),
    ...settleAlgorithm(values, outcome),
    ...nodes.placed,
    // an empty block also means external etcd
    ...(external?.kind === 'map' ? [{ path: 'spec.etcd.external', tree: { ...external, entries: new Map() } }] : []),
    ...settleComponentConfigs(documents, values, outcome),
    ...[values, ...nodeDocuments.map((node) => node.values)]
      .flatMap((fields) => [...fields.values()])
      // all remaining fields are copied, except those of single nodes, which are already in `nodes.placed`
      .filter(({ to }) => !to.startsWith('spec.nodes[]'))
      .map(({ to, tree }) => ({ path: to, tree })),
  ];
}

const ENDPOINT = 'spec.controlPlaneEndpoint';

/** The documents that describe control-plane nodes, one for each node; all others are reported as not carried over. */
function controlPlaneDocuments({ init, joins }: KubeadmDocuments, outcome: Conversion): readonly KubeadmDocument[] {
  const found = init ? [init] : [];
  for (const join of joins) {
    const controlPlane = at(join.tree, ['controlPlane']);
    // some users keep the `init` and `join` configuration of a machine in one file
    const earlier = found.find((other) => isSameNode(join, other));
    if (!controlPlane || isNull(controlPlane)) {
      const message = 'describes a worker (it has no controlPlane); only control-plane nodes are carried over';
      outcome.notCarried.push({ at: join.at, message });
    } else if (earlier) {
      const message = `describes the same node as the ${earlier.kind} above, which is used`;
      outcome.notCarried.push({ at: join.at, message });
    } else found.push(join);
  }
  return found;
}

function isSameNode(a: KubeadmDocument, b: KubeadmDocument): boolean {
  const [name, otherName] = [a, b].map(({ tree }) => asText(at(tree, ['nodeRegistration', 'name']))?.toLowerCase());
  if (name && otherName) return name === otherName;

  const [address, otherAddress] = [a, b].map(({ tree }) => {
    const endpoint = at(tree, ['localAPIEndpoint']) ?? at(tree, ['controlPlane', 'localAPIEndpoint']);
    return asText(at(endpoint, ['advertiseAddress']));
  });
  return sameAddress(address, otherAddress);
}

function settleComponentConfigs(
  { cluster, init, joins, kubelet, proxy }: KubeadmDocuments,
  values: FieldValues,
  outcome: Conversion,
): readonly PlacedValue[] {
  const text = (field: string) => asText(values.get(`networking.${field}`)?.tree);
  const context = {
    serviceSubnet: text('serviceSubnet') ?? '10.96.0.0/12',
    podSubnet: text('podSubnet') ?? '',
    dnsDomain: text('dnsDomain') ?? 'cluster.local',
    certificatesDir: asText(at(cluster?.tree, ['certificatesDir'])) || '/etc/kubernetes/pki',
  };

  const config = new Map(kubelet && kubeletConfig(kubelet, context, outcome).entries);
  const socket = config.get('containerRuntimeEndpoint');
  config.delete('containerRuntimeEndpoint');
  // kubeadm overwrites the kubelet's `containerRuntimeEndpoint` with the `criSocket` of the node, if that is set
  const nodeSockets = [init, ...joins].flatMap(
    (node) => asText(at(node?.tree, ['nodeRegistration', 'criSocket'])) || [],
  );
  if (socket && nodeSockets.some((each) => each !== asText(socket)))
    outcome.notCarried.push({ at: withoutValue(socket), message: 'nodeRegistration.criSocket overrides it' });

  const proxyFields = proxy && proxyConfig(proxy, context, outcome);
  const placed: PlacedValue[] = [];
  if (kubelet && config.size) placed.push({ path: 'spec.kubelet.config', tree: { ...kubelet, entries: config } });
  if (socket && !nodeSockets.length) placed.push({ path: 'spec.kubelet.criSocket', tree: socket });
  if (proxyFields?.entries.size) placed.push({ path: 'spec.proxy.config', tree: proxyFields });
  return placed;
}

/** Without `--profile`, selects the built-in profile that matches the nodes, so that later runs check its requirements. */
function settleProfiles(given: readonly string[] | undefined, count: number, external: boolean) {
  const names = given?.length ? given : matchingProfiles(count, external);
  const rule = 'the profile that matches the nodes';
  const tree = fromJson(names, 'spec.profiles', { kind: 'default', rule });
  return names.length ? [{ path: 'spec.profiles', tree }] : [];
}

function matchingProfiles(nodeCount: number, hasExternalEtcd: boolean): readonly string[] {
  if (nodeCount === 0) return [];
  if (nodeCount === 1) return ['single'];
  if (hasExternalEtcd) return ['ha-external-etcd'];

  const isAllowedByHa = nodeCount % 2 === 1 && nodeCount <= 7;
  return isAllowedByHa ? ['ha'] : [];
}

/** Removes a field that needs special handling from the fields to copy. */
function take(values: FieldValues, path: string) {
  const value = values.get(path);
  values.delete(path);
  return value;
}

/**
 * An exact version is kept. Aliases that kubeadm looks up on the internet (stable-1, latest-1.35, ci/…) are replaced by the newest
 * known patch of their minor version, or by the default version.
 */
function settleVersion(values: FieldValues, defaultVersion: string, outcome: Conversion): PlacedValue {
  const path = 'spec.kubernetesVersion';
  const field = take(values, 'kubernetesVersion');
  const origin = { kind: 'default', rule: "bootstrap's default" } as const;
  if (!field) {
    const comment = "the configuration has no version; this is bootstrap's default";
    return { path, tree: fromJson(defaultVersion, path, origin), comment };
  }

  const text = field.tree.kind === 'scalar' ? field.tree.source : '';
  const [alias] = /^(?:(?:release|ci)\/.*|(?:latest|stable)(?:-1(?:\.\d{1,3})?)?)$/.exec(text) ?? [];
  const version = parseVersion(alias === undefined ? text : versionOfAlias(alias, defaultVersion));

  if ('error' in version) {
    // continue with the default version, so that the other fields can still be checked
    const advice = `for a new cluster pass --set ${path}=${DEFAULT_VERSION}; upgrade a running one first`;
    const hint = version.isTooNew ? version.hint : `${version.hint}; ${advice}`;
    outcome.diagnostics.push(errorAt(withoutValue(field.tree), version.error, hint));
    return { path, tree: textTree(field.tree, DEFAULT_VERSION) };
  }

  if (alias === undefined) return { path, tree: textTree(field.tree, version.text) };
  const message = `"${alias}" is an alias that kubeadm looks up on the internet; ${version.text} is used instead`;
  outcome.notCarried.push({ at: field.at, message });
  return { path, tree: textTree(field.tree, version.text) };
}

function versionOfAlias(alias: string, defaultVersion: string): string {
  const [, minor] = /(?:latest|stable)-1\.(\d{1,3})$/.exec(alias) ?? [];
  if (minor === undefined) return defaultVersion;

  const patch = newestPatch(Number(minor));
  return patch === undefined ? `v1.${minor}` : `v1.${minor}.${patch}`;
}

/** Replaces a value of the configuration by that of a command-line option. */
function override(
  values: FieldValues,
  field: string,
  to: string,
  option: string,
  given: string | undefined,
  outcome: Conversion,
): void {
  if (given === undefined) return;

  const place: Located = { path: '', origin: { kind: 'option', text: `${option} ${given}` } };
  const configured = values.get(field);
  if (configured && asText(configured.tree) !== given)
    outcome.notCarried.push({ at: configured.at, message: `${option} ${given} is used instead` });
  values.set(field, { tree: textTree(place, given), at: place, to });
}

/**
 * If the endpoint has no port, kubeadm adds the bindPort of the first node (GetControlPlaneEndpoint,
 * cmd/kubeadm/app/util/endpoint.go), but bootstrap would add 6443.
 */
function withPort(endpoint: Tree, bindPort: Tree | undefined): Tree {
  const port = asNumber(bindPort);
  // the default port 0 reveals that the endpoint has none
  const parsed = parseEndpoint(asText(endpoint) ?? '', 0);
  if (port === undefined || 'error' in parsed || parsed.port !== 0) return endpoint;
  return textTree(endpoint, formatHostPort({ host: parsed.host, port }));
}

/**
 * The algorithm of all keys. If the feature gate PublicKeysECDSA is set, it overrides encryptionAlgorithm
 * (EncryptionAlgorithmType, cmd/kubeadm/app/apis/kubeadm/types.go); kubeadm's default is RSA-2048.
 */
function settleAlgorithm(values: FieldValues, outcome: Conversion): readonly PlacedValue[] {
  const configured = take(values, 'encryptionAlgorithm');
  const gate = take(values, 'featureGates.PublicKeysECDSA');
  if (configured && gate)
    outcome.notCarried.push({ at: configured.at, message: 'the feature gate PublicKeysECDSA overrides it' });

  const path = 'spec.pki.algorithm';
  const kubeadmDefault = fromJson('RSA-2048', path, { kind: 'default', rule: "kubeadm's default" });
  const tree = gate ? algorithmOfGate(gate.tree, gate.at) : (configured?.tree ?? kubeadmDefault);

  const message = "kubeadm's default; the default of bootstrap is ECDSA-P256, which is faster";
  return [
    { path, tree, ...(tree === kubeadmDefault && { comment: message }) },
    {
      path: 'spec.pki.serviceAccountAlgorithm',
      tree,
      comment: 'kubeadm signs service account tokens with the same type of key',
    },
  ];
}

/** An invalid value is kept, so that the checks of the cluster file report it. */
function algorithmOfGate(gate: Tree, place: Located): Tree {
  const isOn = toJson(gate);
  if (typeof isOn !== 'boolean') return gate;
  return textTree(place, isOn ? 'ECDSA-P256' : 'RSA-2048');
}
