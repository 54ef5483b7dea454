import { plainText } from '../../util/advice.ts';
/** Drafts the cluster file of a new cluster from the options of `init`, or from the answers to its prompts. */

import { Document, isCollection, isScalar } from 'yaml';
import { API_VERSION, OLD_API_VERSION } from '../../config/api-version.ts';
import { applySet, parsePath, withSets } from '../../config/merge/set-option.ts';
import { profilesForFile } from '../../config/profiles/find.ts';
import { checkNewClusterFile } from '../../config/read/read-file.ts';
import { readYaml } from '../../config/read/read-yaml.ts';
import { FILE_HEAD } from '../../config/schema/editor-schema.ts';
import { at, isNull, type Tree } from '../../config/tree.ts';
import { load, uncheckedSpec } from '../../directory/load/load-cluster.ts';
import type { Workspace } from '../../directory/workspace.ts';
import { formatHostPort, parseEndpoint } from '../../kubernetes/values/addresses.ts';
import { DEFAULT_VERSION } from '../../kubernetes/versions/version.ts';
import { suggest } from '../../util/advice.ts';
import { BootstrapError, type Diagnostic, type Origin } from '../../util/errors.ts';
import type { Json } from '../../util/json.ts';
import type { Draft, GeneratedFile } from './draft.ts';
import { inheritedSpec, nameInFleet } from './inherited.ts';
import type { NewNode } from './new-node.ts';
import { notInProfiles, PUBLIC_REPOSITORIES } from './packages.ts';
import { chooseRanges } from './ranges.ts';
import { type Setting, setsOf, settingsOf } from './settings.ts';
import type { ClusterDescription } from './source.ts';

/**
 * Generates the cluster file of a new cluster.
 * @param runningVersion of a cluster that may already run. Such a cluster keeps the default ranges, because it cannot change them.
 * Its file gets the old `apiVersion`, which enables no protections
 * @throws BootstrapError if it would be too large
 */
export function draftFromOptions(
  workspace: Workspace,
  description: ClusterDescription,
  runningVersion?: string,
): Draft {
  const shown = workspace.show(workspace.clusterFile);
  const text = clusterFileText(workspace, description, runningVersion);
  // the size is checked first, because the next steps would take long for a text that is too large
  checkNewClusterFile(text, shown);

  const origin: Origin = { kind: 'option', text: 'bootstrap init' };
  const [tree] = readYaml({ file: shown, text, origin: () => origin }).documents;
  // the generated text is valid YAML, so only a size limit can make reading fail
  if (!tree) throw new BootstrapError('cluster-file', `${shown} would be too large`, { hint: 'list fewer workers' });

  const settings = settingsOf(description, description.machines ?? [], workspace);
  const givenSets = setsOf(settings, description);
  const spec = uncheckedSpec(workspace, givenSets.reduce(applySet, tree));
  const ranges = runningVersion ? {} : chooseRanges(spec);
  const rangeSettings = Object.entries(ranges).map(
    ([field, value]): Setting => ({ source: 'bootstrap init', path: `spec.networking.${field}`, value }),
  );

  const sets = [...givenSets, ...setsOf(rangeSettings, {})];
  const file: GeneratedFile = {
    kind: 'generated',
    text: withSets(text, sets),
    sourceName: 'the new cluster',
    tree: sets.reduce(applySet, tree),
    sourceErrors: [],
  };
  return { file, origin: { kind: 'created' }, settings: [...settings, ...rangeSettings], ranges, notes: [] };
}

/** The errors in the cluster file that this description would create. */
export function errorsInDescription(workspace: Workspace, description: ClusterDescription): readonly Diagnostic[] {
  try {
    load(workspace, {}, { text: draftFromOptions(workspace, description).file.text });
    return [];
  } catch (error) {
    if (!(error instanceof BootstrapError)) throw error;
    return error.diagnostics.filter(({ severity }) => severity === 'error');
  }
}

/** The endpoint for the cluster file. With HAProxy its default port is 8443, because the API servers on the same nodes use 6443. */
export function writtenEndpoint({ endpoint, loadBalancer }: ClusterDescription): string | undefined {
  if (endpoint === undefined || loadBalancer !== 'haproxy-keepalived') return endpoint;
  const place = parseEndpoint(endpoint, 8443);
  return 'error' in place ? endpoint : formatHostPort(place);
}

const COMMENTS = {
  apiVersion: plainText(`with the defaults that ${suggest('bootstrap profiles show protections')} prints`),
  'spec.networking.plugin': 'pod network: flannel, cilium, or none to install a different one yourself, such as Calico',
  'spec.packages.repository': 'apply installs kubelet and containerd; remove `packages` to install them yourself',
};

/** Fields that are undefined are left out. */
function clusterFileText(
  workspace: Workspace,
  description: ClusterDescription,
  runningVersion: string | undefined,
): string {
  const name = description.name ?? nameInFleet(workspace);
  const inherited = inheritedSpec(workspace, description);
  const spec = specOf(workspace, description, runningVersion, inherited);
  const document = new Document({
    apiVersion: runningVersion ? OLD_API_VERSION : API_VERSION,
    kind: 'Cluster',
    metadata: name && { name },
    spec,
  });

  const repositories = 'packages' in spec ? notInProfiles(PUBLIC_REPOSITORIES, inherited) : [];
  for (const { field, value } of repositories)
    document.setIn(parsePath(`spec.packages.${field}`), document.createNode(value));

  document.commentBefore = FILE_HEAD.map((line) => ` ${line}`).join('\n');
  const inlineLists = [['spec', 'profiles'], ...spec.nodes.map((_, i) => ['spec', 'nodes', i, 'addresses'])];
  for (const path of inlineLists) {
    const list: unknown = document.getIn(path, true);
    if (isCollection(list)) list.flow = true;
  }
  for (const [path, comment] of Object.entries(COMMENTS)) {
    const value: unknown = document.getIn(parsePath(path), true);
    if (isScalar(value)) value.comment = ` ${comment}`;
  }
  return document.toString({ lineWidth: 0, flowCollectionPadding: false });
}

/** The spec contains the profiles, and the version unless they set it, so that later runs give the same result. */
function specOf(
  workspace: Workspace,
  description: ClusterDescription,
  runningVersion: string | undefined,
  inherited: Tree | undefined,
) {
  const { profile: profileNames = [], machines = [], loadBalancer } = description;
  const inProfiles = (...path: readonly string[]) => {
    const field = at(inherited, path);
    return field !== undefined && !isNull(field);
  };
  // control-plane nodes have no role
  const hasControlPlane = machines.some(({ role }) => role === undefined);

  const spec: Record<string, Json | undefined> = {};
  if (profileNames.length) spec['profiles'] = profilesForFile(profileNames, workspace);
  if (!inProfiles('kubernetesVersion')) spec['kubernetesVersion'] = runningVersion ?? DEFAULT_VERSION;
  spec['controlPlaneEndpoint'] = writtenEndpoint(description);
  if (loadBalancer) spec['loadBalancer'] = { type: loadBalancer };
  if (hasControlPlane && !inProfiles('networking', 'plugin')) spec['networking'] = { plugin: 'flannel' };
  // a running cluster that `init` has created with the profile `hardened` encrypts its Secrets, and must keep doing so
  if (runningVersion && profileNames.includes('hardened') && !inProfiles('encryption'))
    spec['encryption'] = { provider: 'secretbox' };
  if (description.installPackages || machines.some(({ lacksKubelet }) => lacksKubelet)) spec['packages'] = {};
  return { ...spec, nodes: machines.map((machine) => nodeEntry(machine, profileNames)) };
}

function nodeEntry({ name, role, addresses, isHere }: NewNode, profiles: readonly string[]) {
  const entry: Record<string, Json | undefined> = { name, role, addresses: [...addresses] };
  if (isHere) entry['transport'] = 'local';
  // the only node of a cluster must also run ordinary pods
  if (role === undefined && profiles.includes('single')) entry['taints'] = [];
  return entry;
}
