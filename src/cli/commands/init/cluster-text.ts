import { existsSync, lstatSync } from 'node:fs';
import { homedir } from 'node:os';
import { basename, dirname, join, resolve } from 'node:path';
import { isDeepStrictEqual } from 'node:util';
import { Document, isCollection, type Node, parse } from 'yaml';
import { controlPlaneTrees, isWorker } from '../../../config/cluster.ts';
import { PUBLIC_PACKAGES } from '../../../config/defaults.ts';
import { FILE_HEAD } from '../../../config/editor-schema.ts';
import { FORMATS } from '../../../config/formats.ts';
import { convertKubeadm, type KubeadmConversion } from '../../../config/from-kubeadm/convert.ts';
import type { KubeadmOptions, PlacedValue } from '../../../config/from-kubeadm/documents.ts';
import type { NotCarried } from '../../../config/from-kubeadm/sort-fields.ts';
import { atSource, clusterFileError } from '../../../config/load.ts';
import { resolveProfiles } from '../../../config/profiles.ts';
import { checkNewClusterFile, readTextFile } from '../../../config/read-file.ts';
import { readYaml } from '../../../config/read-yaml.ts';
import { applySet, parsePath, withSets } from '../../../config/set-option.ts';
import { asList, asStrings, asText, at, type Tree, toJson } from '../../../config/tree.ts';
import { formatHostPort, parseEndpoint } from '../../../kubernetes/addresses.ts';
import { DEFAULT_VERSION } from '../../../kubernetes/version.ts';
import { type CheckedCluster, load, type Workspace } from '../../../operation/load-cluster.ts';
import type { Endpoints } from '../../../pki/endpoints.ts';
import type { PkiSource } from '../../../pki/import.ts';
import type { AuthorityName } from '../../../pki/pki.ts';
import {
  BootstrapError,
  type Diagnostic,
  describeOrigin,
  type Origin,
  uniqueDiagnostics,
} from '../../../util/errors.ts';
import { type Json, sameJson } from '../../../util/json.ts';
import { listed } from '../../../util/text.ts';
import { readKubeadmCluster, readManagedCluster } from '../../../workflows/kubeadm/read-kubeadm-cluster.ts';
import type { Io } from '../../io.ts';
import { withRun } from '../../run.ts';
import { describeCluster } from './describe.ts';
import type { InitOptions } from './init.ts';
import type { NewNode } from './new-node.ts';
import { asSet, diagnosticsAsWritten, type Setting, settingsOf, withDiagnosticsAsWritten } from './settings.ts';

/**
 * Returns the existing cluster file, or a new one: from a kubeadm configuration, options, questions or this machine.
 * With an existing file, options that describe a new cluster are only accepted if they match it, so that the same command
 * can be run again.
 */
export async function clusterText(space: Workspace, options: InitOptions, io: Io): Promise<ClusterText> {
  const shown = space.show(space.clusterFile);
  const exists = existsSync(space.clusterFile);
  if (!exists && lstatSync(space.clusterFile, { throwIfNoEntry: false })) {
    throw new BootstrapError('usage', `${shown} is a symbolic link to a missing file`);
  }
  const content = exists ? readTextFile(space.clusterFile, shown) : undefined;
  const converted = await fromOthers(space, options, io);
  if (content === undefined)
    return converted ?? newText(space, await describeCluster(options, io, (answers) => errorsOf(space, answers)));
  if (!converted) return existingText(space, options, content);
  const { sources, ...made } = converted;
  if (sources.diagnostics.length)
    throw clusterFileError(sources.name, diagnosticsAsWritten(sources.diagnostics, made.settings));
  if (!isDeepStrictEqual(parse(made.content), parse(content)))
    throw conflict(shown, `it differs from the result of --from-${options.fromCluster ? 'cluster' : 'kubeadm'}`);
  return { ...made, content };
}

function existingText({ clusterFile, show }: Workspace, options: InitOptions, content: string): ClusterText {
  const shown = show(clusterFile);
  const tree = readYaml({ file: shown, text: content }).documents[0];
  if (!tree) return { content, settings: [], notes: [], warnings: [] };
  const difference = describesOther(tree, options);
  if (difference) throw conflict(shown, difference);
  const given = new Map(options.machines?.map((node) => [node.name, node]));
  const nodes = asList(at(tree, ['spec', 'nodes'])).map((node): NewNode => {
    const name = asText(at(node, ['name'])) ?? '';
    return given.get(name) ?? { name, role: isWorker(node) ? 'worker' : undefined, addresses: [], source: shown };
  });
  const settings = settingsOf(options, nodes, clusterFile);
  const final = new Map(settings.map((each) => [each.path, each]));
  const differing = [...final.values()].filter(({ path, value }) => {
    const found = at(tree, parsePath(path));
    const isOverridden = options.set?.some((set) => set.startsWith(`${path}=`));
    return !isOverridden && !sameJson(found && toJson(found), value);
  });
  // inventories change, for example the public addresses of machines
  const option = differing.find(({ source }) => !source.startsWith('--nodes '));
  if (option) throw conflict(shown, `${option.source} does not match its ${option.path}`);
  const paths = listed(differing.map(({ path }) => path));
  const notes = [
    ...unnamedProfiles(tree, shown, options),
    ...(differing.length ? [`note: --nodes sets ${paths} for this run only; to keep that, edit ${shown}`] : []),
  ];
  return { content, settings, notes, warnings: [] };
}

function newText(space: Workspace, options: InitOptions): ClusterText {
  const shown = space.show(space.clusterFile);
  const { profile = [], machines = [] } = options;
  const { profiles } = resolveProfiles(
    profile.map((name) => ({ name })),
    space.profileFolders,
  );
  const inProfiles = (...path: readonly string[]) =>
    profiles.flatMap(({ spec }) => asText(at(spec, path)) ?? []).at(-1);
  // the metrics and kubeconfigs of a fleet need different names
  const own = basename(dirname(space.dir)) === 'clusters' ? basename(space.dir) : '';
  const content = newClusterText({ ...(!FORMATS['name']?.(own) && { name: own }), ...options }, inProfiles);
  // the next steps take long for a text of this size
  checkNewClusterFile(content, shown);
  const origin: Origin = { kind: 'option', text: 'bootstrap init' };
  const [tree] = readYaml({ file: shown, text: content, origin: () => origin }).documents;
  const settings = settingsOf(options, machines, space.clusterFile);
  const sets = setsOf(settings, options);
  return {
    content: withSets(content, sets),
    settings,
    notes: [],
    warnings: [],
    namesThisMachine: machines.some(({ isHere }) => isHere),
    ...(tree && { sources: { name: 'the new cluster', tree: sets.reduce(applySet, tree), diagnostics: [] } }),
  };
}

/** The errors in the cluster file that these options would create. */
function errorsOf(space: Workspace, options: InitOptions): readonly Diagnostic[] {
  try {
    load(space, {}, { text: newText(space, options).content });
    return [];
  } catch (error) {
    if (!(error instanceof BootstrapError)) throw error;
    return error.diagnostics.filter(({ severity }) => severity === 'error');
  }
}

/** `--set` takes precedence over the other options. */
export const setsOf = (settings: readonly Setting[], { set = [] }: InitOptions): readonly string[] => [
  ...settings.map(asSet),
  ...set,
];

/**
 * Validates the cluster file. For a file that is not written yet, errors refer to its source instead, and include the
 * errors in that source.
 */
export async function checkedAtSource(
  text: ClusterText,
  clusterFile: string,
  check: () => Promise<CheckedCluster>,
): Promise<CheckedCluster> {
  const { sources } = text;
  if (!sources) return check();
  const failed = (diagnostics: readonly Diagnostic[]) =>
    clusterFileError(
      sources.name,
      uniqueDiagnostics([...sources.diagnostics, ...diagnosticsAtSource(text, clusterFile, diagnostics)]),
    );
  const checked = await check().catch((error: unknown) => {
    const isPlaced = error instanceof BootstrapError && error.code === 'cluster-file' && error.diagnostics.length > 0;
    throw isPlaced ? failed(error.diagnostics) : error;
  });
  if (sources.diagnostics.length) throw failed(checked.warnings);
  return checked;
}

/** Makes errors of a generated cluster file refer to its source. */
export function diagnosticsAtSource(
  { sources }: ClusterText,
  clusterFile: string,
  diagnostics: readonly Diagnostic[],
): readonly Diagnostic[] {
  return sources ? diagnostics.map((diagnostic) => atSource(diagnostic, clusterFile, sources.tree)) : diagnostics;
}

function conflict(shown: string, difference: string): BootstrapError {
  return new BootstrapError('usage', `${shown} already exists, and ${difference}`, {
    hint: 'edit that file and run `bootstrap init` without these options, or choose a different directory with --dir',
  });
}

/** The first difference between the options and the existing file. */
function describesOther(tree: Tree, options: InitOptions): string | undefined {
  const differs = (option: string, given: string | undefined, path: readonly string[], usual?: string) => {
    const found = asText(at(tree, path)) ?? usual;
    return given !== undefined && given !== found
      ? `${option} ${given} does not match it (${found ?? 'not set'})`
      : undefined;
  };
  const described = (option: string, role: NewNode['role'], nodes: readonly Tree[]) => {
    const found = nodeList(nodes);
    const given = (options.machines ?? []).filter((node) => node.role === role);
    return given.length && found !== given.map((n) => `${n.name}=${n.addresses.join(',')}`).join(' ')
      ? `${options.nodes === undefined ? option : '--nodes'} does not match its nodes (${found || 'none'})`
      : undefined;
  };
  return (
    differs('--name', options.name, ['metadata', 'name'], 'kubernetes') ??
    differs('--endpoint', writtenEndpoint(options), ['spec', 'controlPlaneEndpoint']) ??
    differs('--load-balancer', options.loadBalancer, ['spec', 'loadBalancer', 'type'], 'external') ??
    described('--node', undefined, controlPlaneTrees(at(tree, ['spec']) ?? tree)) ??
    described(options.host ? '--host' : '--worker', 'worker', asList(at(tree, ['spec', 'nodes'])).filter(isWorker))
  );
}

function nodeList(nodes: readonly Tree[]): string {
  return nodes.map((node) => `${asText(at(node, ['name']))}=${asStrings(at(node, ['addresses'])).join(',')}`).join(' ');
}

/** `--profile` only applies to one run; without it in the file, the next run would render something else. */
function unnamedProfiles(tree: Tree, shown: string, { profile = [] }: InitOptions): readonly string[] {
  const named = asStrings(at(tree, ['spec', 'profiles']));
  if (!profile.length || profile.join() === named.join()) return [];
  return [
    `note: --profile applies to this run only; to keep it, add \`profiles: [${profile.join(', ')}]\` to spec in ${shown}`,
  ];
}

/** HAProxy cannot use the port of the API servers on the same node, which is the default port of an endpoint. */
function writtenEndpoint({ endpoint, loadBalancer }: InitOptions): string | undefined {
  if (endpoint === undefined || loadBalancer !== 'haproxy-keepalived') return endpoint;
  const place = parseEndpoint(endpoint, 8443);
  return 'error' in place ? endpoint : formatHostPort(place);
}

/**
 * The text of a new cluster file. It contains profiles and version, so that later runs give the same result.
 * @param inProfiles returns the value that the profiles set for a field
 */
function newClusterText(cluster: InitOptions, inProfiles: (...path: readonly string[]) => string | undefined): string {
  const { profile: profiles = [], machines: nodes = [] } = cluster;
  // clusters without a control plane need no pod network
  const needsNetwork = !inProfiles('networking', 'plugin') && nodes.some(({ role }) => role === undefined);
  const endpoint = writtenEndpoint(cluster);
  const installs = cluster.installPackages || nodes.some(({ lacksKubelet }) => lacksKubelet);
  const file: Json = {
    apiVersion: 'bootstrap/v1alpha1',
    kind: 'Cluster',
    ...(cluster.name !== undefined && { metadata: { name: cluster.name } }),
    spec: {
      ...(profiles.length > 0 && { profiles }),
      kubernetesVersion: inProfiles('kubernetesVersion') ?? DEFAULT_VERSION,
      ...(endpoint !== undefined && { controlPlaneEndpoint: endpoint }),
      ...(cluster.loadBalancer !== undefined && { loadBalancer: { type: cluster.loadBalancer } }),
      ...(needsNetwork && { networking: { plugin: 'flannel' } }),
      // not part of the profile: on a running cluster, `encryption rotate` must introduce it
      ...(profiles.includes('hardened') && { encryption: { provider: 'secretbox' } }),
      ...(installs && { packages: PUBLIC_PACKAGES }),
      nodes: nodes.map(({ name, role, addresses, isHere }) => ({
        name,
        ...(role && { role }),
        addresses: [...addresses],
        ...(isHere && { transport: 'local' }),
        // pods can only run on this node
        ...(role === undefined && profiles.includes('single') && { taints: [] }),
      })),
    },
  };
  const doc = new Document(file);
  doc.commentBefore = FILE_HEAD.map((line) => ` ${line}`).join('\n');
  for (const path of [['spec', 'profiles'], ...nodes.map((_, i) => ['spec', 'nodes', i, 'addresses'])]) {
    const list: unknown = doc.getIn(path, true);
    if (isCollection(list)) list.flow = true;
  }
  if (needsNetwork) {
    const plugin = doc.getIn(['spec', 'networking', 'plugin'], true) as Node;
    plugin.comment = ' pod network: flannel, cilium, or none to install a different one yourself, such as Calico';
  }
  if (installs) {
    const packages = doc.getIn(['spec', 'packages', 'repository'], true) as Node;
    packages.comment = ' apply installs kubelet and containerd; remove `packages` to install them yourself';
  }
  return doc.toString({ lineWidth: 0, flowCollectionPadding: false });
}

/** The cluster file of `init`: the existing one, or a new one. */
export interface ClusterText {
  readonly content: string;
  /** Fields that options set, other than `--set`. */
  readonly settings: readonly Setting[];
  readonly notes: readonly string[];
  readonly warnings: readonly Diagnostic[];
  /** The user asked for a cluster on this machine, so changing it needs no confirmation. */
  readonly namesThisMachine?: boolean;
  /** Settings of the kubeadm configuration that it does not contain; undefined without a kubeadm configuration. */
  readonly notCarried?: readonly NotCarried[];
  /** Settings that were found on running nodes. */
  readonly running?: readonly PlacedValue[];
  /** CAs and keys that were found with it. */
  readonly pki?: PkiSource;
  readonly endpoints?: Endpoints | undefined;
  /** The cluster directory was lost: CAs whose key is on no node. */
  readonly lostKeys?: readonly AuthorityName[];
  /** Where its values come from; undefined if the file exists already. */
  readonly sources?: Sources;
}

interface Sources {
  /** Name of the source, for messages. */
  readonly name: string;
  /** The content of the file, each value with its place in the source. */
  readonly tree: Tree;
  readonly diagnostics: readonly Diagnostic[];
}

type ConvertedText = Omit<ClusterText, 'settings'> & { readonly sources: Sources };

/** The result of `--from-kubeadm` or `--from-cluster`; undefined without these options. */
async function fromOthers(space: Workspace, given: InitOptions, io: Io) {
  const { fromKubeadm: file, fromCluster: kubeconfig, machines = [] } = given;
  if (file === undefined && kubeconfig === undefined) return undefined;
  const settings = settingsOf(given, machines, space.clusterFile);
  // the order of the nodes is not known yet
  const ofNode = settings.find(({ path }) => path.startsWith('spec.nodes['));
  if (ofNode) {
    const what = `${ofNode.source}: nodes of an existing cluster cannot have different users here`;
    throw new BootstrapError('usage', what, {
      hint: 'use --ssh-user, and --set spec.nodes[0].ssh.user=NAME for a single node',
    });
  }
  const options = { ...given, set: setsOf(settings, given) };
  const convert = async () =>
    file === undefined
      ? fromCluster(space, options, io)
      : converted(file, convertKubeadm({ ...kubeadmOptions(options), file, text: readTextFile(resolve(file), file) }));
  return { ...(await withDiagnosticsAsWritten(settings, convert)), settings };
}

const kubeadmOptions = ({ set: sets = [], machines = [], endpoint, name, profile }: InitOptions): KubeadmOptions => ({
  sets,
  extraNodes: machines.filter(({ role }) => role === undefined),
  ...(endpoint !== undefined && { endpoint }),
  ...(name !== undefined && { name }),
  ...(profile && { profiles: profile }),
});

const converted = (
  name: string,
  { text, tree, diagnostics, notCarried, warnings }: KubeadmConversion,
): ConvertedText => ({
  content: text,
  notes: notCarried.map(notCarriedText),
  warnings,
  notCarried,
  sources: { name, tree, diagnostics },
});

export const notCarriedText = ({ at: { path: field, origin }, why }: NotCarried): string =>
  `not converted: ${describeOrigin(origin)}: ${field}: ${why}`;

async function fromCluster(space: Workspace, options: InitOptions, io: Io): Promise<ConvertedText> {
  const file = kubeconfigFile(options.fromCluster);
  const { set: sets = [], dryRun = false } = options;
  const found = await withRun(
    io,
    { command: 'bootstrap init' },
    async (run) =>
      (await readManagedCluster(run, space, file, { sets, dryRun })) ??
      (await readKubeadmCluster(run, space, file, kubeadmOptions(options))),
  );
  if ('text' in found) {
    const { text, pki, endpoints, lostKeys } = found;
    const name = 'the cluster file in the API';
    const [tree] = readYaml({ file: name, text, origin: (place) => ({ kind: 'file', place }) }).documents;
    if (!tree) throw new BootstrapError('cluster-file', `${name} is empty`);
    const sources = { name, tree: sets.reduce(applySet, tree), diagnostics: [] };
    return { content: withSets(text, sets), notes: [], warnings: [], pki, endpoints, lostKeys, sources };
  }
  const { source, conversion, running, notCarried, workers, ...ofNodes } = found;
  const made = converted(source, conversion);
  const rebuilt =
    'the API does not have the cluster file, so it was made from kubeadm-config: add what `bootstrap plan` shows';
  const stay = 'existing workers are not changed, and are not in the cluster file:';
  return {
    ...made,
    notes: [
      ...('lostKeys' in ofNodes ? [rebuilt] : []),
      ...running.map(({ path, tree }) => `converted: ${describeOrigin(tree.origin)}: ${path}`),
      ...made.notes,
      ...notCarried.map(notCarriedText),
      ...(workers.length ? [`${stay} ${workers.join(', ')}`] : []),
    ],
    notCarried: [...conversion.notCarried, ...notCarried],
    running,
    ...ofNodes,
  };
}

/** Finds the kubeconfig like kubectl. */
function kubeconfigFile(given: string | true | undefined): string {
  if (typeof given === 'string') return resolve(given);
  const [named] = (process.env['KUBECONFIG'] ?? '').split(':').filter(Boolean);
  return named === undefined ? join(homedir(), '.kube/config') : resolve(named);
}
