/**
 * `init` in a directory that already has a cluster file. The file is kept, so that `init` can be repeated. Options
 * that contradict it are rejected, except for the settings of `--nodes`, which only cause a note.
 */

import { existsSync, lstatSync } from 'node:fs';
import { isDeepStrictEqual } from 'node:util';
import { parse } from 'yaml';
import { clusterFileError } from '../../config/load.ts';
import { applySet, parsePath } from '../../config/merge/set-option.ts';
import { controlPlaneTrees, isWorker } from '../../config/node-entries.ts';
import { profilesForFile } from '../../config/profiles/find.ts';
import { readTextFile } from '../../config/read/read-file.ts';
import { readYaml } from '../../config/read/read-yaml.ts';
import { asList, asStrings, asText, at, type Tree, toJson } from '../../config/tree.ts';
import type { Workspace } from '../../directory/workspace.ts';
import { suggest } from '../../util/advice.ts';
import { BootstrapError } from '../../util/errors.ts';
import { sameJson } from '../../util/json.ts';
import { listed } from '../../util/text.ts';
import type { Draft } from './draft.ts';
import { writtenEndpoint } from './from-options.ts';
import type { NewNode } from './new-node.ts';
import { diagnosticsAsWritten, type Setting, setsOf, settingsOf } from './settings.ts';
import type { ClusterDescription, FromKubeadm, FromRunningCluster } from './source.ts';

/** @throws BootstrapError `usage` for a link to a missing file, which `init` would replace */
export function hasClusterFile({ clusterFile, show }: Workspace): boolean {
  if (existsSync(clusterFile)) return true;
  if (!lstatSync(clusterFile, { throwIfNoEntry: false })) return false;
  throw new BootstrapError('usage', `${show(clusterFile)} is a symbolic link to a missing file`);
}

/**
 * Reads the existing cluster file.
 * @throws BootstrapError `usage` if the options describe a different cluster
 */
export function draftFromFile(workspace: Workspace, description: ClusterDescription): Draft {
  const { clusterFile, show } = workspace;
  const shown = show(clusterFile);
  const text = readTextFile(clusterFile, shown);
  const origin = { kind: 'created' } as const;
  const [tree] = readYaml({ file: shown, text }).documents;
  // invalid YAML is reported later, when the draft is loaded
  if (!tree) return { file: existingFile(text, [], description), origin, settings: [], notes: [] };

  const difference = findDifference(tree, description);
  if (difference) throw conflict(shown, difference);

  const settings = settingsOf(description, nodesOf(tree, description, shown), workspace);
  const differing = differingSettings(tree, settings, description);
  // only settings from --nodes may differ, because inventories change, for example the public addresses of machines
  const conflicting = differing.find(({ source }) => !source.startsWith('--nodes '));
  if (conflicting) throw conflict(shown, `${conflicting.source} does not match its ${conflicting.path}`);

  // a --set or --profile that differs from the file is rejected, because the next command would render the file without it
  const unsaved = description.set?.find((each) => !sameJson(toJson(applySet(tree, each)), toJson(tree)));
  if (unsaved) throw conflict(shown, `--set ${unsaved.replace(/=(?![^[]*\]).*/s, '')} does not match it`);
  const profiles = asStrings(at(tree, ['spec', 'profiles']));
  if (description.profile?.length && !sameJson([...profilesForFile(description.profile, workspace)], [...profiles]))
    throw conflict(
      shown,
      `--profile ${description.profile.join()} does not match its profiles (${profiles.join() || 'none'})`,
    );

  const notes: string[] = [];
  const paths = differing.map(({ path }) => path);
  if (paths.length) notes.push(`note: --nodes sets ${listed(paths)} for this run only; to keep that, edit ${shown}`);
  return { file: existingFile(text, settings, description), origin, settings, notes };
}

/**
 * For a second run of a conversion: keeps the cluster file of the first one.
 * @param others the texts that the conversion gives in another state of the cluster, or has given in an earlier release
 * @throws BootstrapError `usage` if it is none of them
 */
export async function keepExistingFile(
  workspace: Workspace,
  draft: Draft,
  source: FromKubeadm | FromRunningCluster,
  others: AsyncIterable<string>,
): Promise<Draft> {
  const { file, settings } = draft;
  const shown = workspace.show(workspace.clusterFile);
  const text = readTextFile(workspace.clusterFile, shown);
  if (file.kind === 'generated' && file.sourceErrors.length)
    throw clusterFileError(file.sourceName, diagnosticsAsWritten(file.sourceErrors, settings));

  const kept = { ...draft, file: existingFile(text, settings, source.description) };
  const isSame = (converted: string) => isDeepStrictEqual(parse(converted), parse(text));
  if (isSame(file.text)) return kept;
  for await (const other of others) if (isSame(other)) return kept;
  throw conflict(shown, `it differs from the result of --from-${source.kind === 'kubeadm' ? 'kubeadm' : 'cluster'}`);
}

function existingFile(text: string, settings: readonly Setting[], description: ClusterDescription): Draft['file'] {
  return { kind: 'existing', text, overrides: { set: setsOf(settings, description), profile: description.profile } };
}

/** The nodes of the file in its order, with what the options say about them. */
function nodesOf(tree: Tree, { machines = [] }: ClusterDescription, shown: string): readonly NewNode[] {
  const described = new Map(machines.map((node) => [node.name, node]));
  return asList(at(tree, ['spec', 'nodes'])).map((node) => {
    const name = asText(at(node, ['name'])) ?? '';
    return described.get(name) ?? { name, role: isWorker(node) ? 'worker' : undefined, addresses: [], source: shown };
  });
}

function differingSettings(
  tree: Tree,
  settings: readonly Setting[],
  { set = [] }: ClusterDescription,
): readonly Setting[] {
  const lastByPath = new Map(settings.map((each) => [each.path, each]));
  return [...lastByPath.values()].filter(({ path, value }) => {
    if (set.some((each) => each.startsWith(`${path}=`))) return false;
    const found = at(tree, parsePath(path));
    return !sameJson(found && toJson(found), value);
  });
}

function conflict(shown: string, difference: string): BootstrapError {
  return new BootstrapError('usage', `${shown} already exists, and ${difference}`, {
    hint: `edit that file and run ${suggest('bootstrap init')} without these options, or choose a different directory with --dir`,
  });
}

/** The first difference between the options and the existing file, in the name, the endpoint, the load balancer or the nodes. */
function findDifference(tree: Tree, options: ClusterDescription): string | undefined {
  const compareValue = (option: string, given: string | undefined, path: readonly string[], byDefault?: string) => {
    const found = asText(at(tree, path)) ?? byDefault;
    if (given === undefined || given === found) return undefined;
    return `${option} ${given} does not match it (${found ?? 'not set'})`;
  };

  const compareNodes = (option: string, role: NewNode['role'], nodes: readonly Tree[]) => {
    const found = nodeList(nodes);
    const machines = (options.machines ?? []).filter((node) => node.role === role);
    const given = machines.map(({ name, addresses }) => `${name}=${addresses.join(',')}`).join(' ');
    if (!machines.length || given === found) return undefined;

    const source = options.nodes === undefined ? option : '--nodes';
    return `${source} does not match its nodes (${found || 'none'})`;
  };

  const controlPlane = controlPlaneTrees(at(tree, ['spec']) ?? tree);
  const workers = asList(at(tree, ['spec', 'nodes'])).filter(isWorker);
  return (
    compareValue('--name', options.name, ['metadata', 'name'], 'kubernetes') ??
    compareValue('--endpoint', writtenEndpoint(options), ['spec', 'controlPlaneEndpoint']) ??
    compareValue('--load-balancer', options.loadBalancer, ['spec', 'loadBalancer', 'type'], 'external') ??
    // control-plane nodes have no role
    compareNodes('--node', undefined, controlPlane) ??
    compareNodes(options.host ? '--host' : '--worker', 'worker', workers)
  );
}

function nodeList(nodes: readonly Tree[]): string {
  return nodes.map((node) => `${asText(at(node, ['name']))}=${asStrings(at(node, ['addresses'])).join(',')}`).join(' ');
}
