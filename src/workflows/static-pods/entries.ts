/**
 * For the `pods` commands: resolves the name that the user has typed to a static pod, and to its entries in
 * `spec.staticPods`.
 */

import { dirname, resolve } from 'node:path';
import { allNodes, type Cluster, type StaticPodSource } from '../../config/cluster.ts';
import { itemsInFile } from '../../config/edit/edit-lists.ts';
import { asBoolean, asStrings, asText, at } from '../../config/tree.ts';
import type { Workspace } from '../../directory/workspace.ts';
import { withoutNodeSuffix } from '../../health/pods/manifest.ts';
import { COMPONENTS } from '../../kubernetes/component.ts';
import { podsOfSource } from '../../render/static-pods/draft-static-pods.ts';
import { podNameOf } from '../../render/static-pods/static-pod.ts';
import { suggest } from '../../util/advice.ts';
import { BootstrapError, describeOrigin, type Located } from '../../util/errors.ts';
import { groupByKey, listed, nearest } from '../../util/text.ts';

/** An entry of `spec.staticPods` in the cluster file. */
export interface Entry {
  readonly index: number;
  readonly at: Located;
  /** As written in the cluster file; undefined for an inline manifest. */
  readonly source: string | undefined;
  /** `source` as an absolute path. */
  readonly file: string | undefined;
  /** The new name for its pod. */
  readonly rename: string | undefined;
  readonly via: 'file' | 'http';
  /** Nodes that the entry applies to, in the order of the cluster file. */
  readonly nodes: readonly string[];
  /** The field `nodes` as it is written; undefined if it is not set, which means all nodes. */
  readonly written: readonly string[] | undefined;
  /** Nodes on which the pod is stopped. */
  readonly stopped: readonly string[];
  /** The field `stopped` as it is written: a list of nodes, or a boolean for all of them. */
  readonly writtenStopped: boolean | readonly string[] | undefined;
  readonly pods: readonly string[];
  /** A template can have different pods on each node. Nodes without any are left out. */
  readonly podsByNode: ReadonlyMap<string, readonly string[]>;
}

export interface FoundEntry extends Entry {
  /** The nodes to change. If these are all nodes that get a pod from the entry, its nodes without a pod are included too. */
  readonly selected: readonly string[];
}

const podNamesOf = (source: StaticPodSource) =>
  podsOfSource(source).map(({ namespace, name }) => podNameOf(namespace, name));

/**
 * The entries of a valid cluster file.
 * @throws BootstrapError if they are not defined in the cluster file itself
 */
export function podEntriesOf({ clusterFile, show }: Workspace, cluster: Cluster): readonly Entry[] {
  const items = itemsInFile('staticPods', cluster.spec, show(clusterFile));
  const names = allNodes(cluster).map(({ name }) => name);
  const sources = groupByKey(
    allNodes(cluster).flatMap(({ name, staticPods }) =>
      staticPods.map(({ source }) => [source.at, { name, source }] as const),
    ),
  );

  return items.map((tree, index) => {
    const nodes = at(tree, ['nodes']);
    const stopped = at(tree, ['stopped']);
    const written = nodes && asStrings(nodes);
    const writtenStopped = stopped?.kind === 'list' ? asStrings(stopped) : stopped && asBoolean(stopped);
    const assigned = names.filter((name) => !written || written.includes(name));
    const source = asText(at(tree, ['source']));
    const podsByNode = new Map(sources.get(tree)?.map((each) => [each.name, podNamesOf(each.source)]));

    return {
      index,
      at: tree,
      source,
      file: source === undefined ? undefined : resolve(dirname(clusterFile), source),
      rename: asText(at(tree, ['name'])),
      via: asText(at(tree, ['via'])) === 'http' ? 'http' : 'file',
      nodes: assigned,
      written,
      stopped: assigned.filter((name) =>
        typeof writtenStopped === 'object' ? writtenStopped.includes(name) : writtenStopped === true,
      ),
      writtenStopped,
      pods: [...new Set([...podsByNode.values()].flat())],
      podsByNode,
    };
  });
}

/** The position of an entry for messages: `cluster.yaml:12:7`. */
export const placeOf = ({ at: { origin } }: Entry): string => describeOrigin(origin);

/**
 * Finds the entries for NAME: a pod, or the source of several pods. A single pod of a shared source cannot be selected, because
 * an entry applies to all of them.
 * @returns the entries, their pods, and as `podName` the name for messages: `default/static-web`, or the source of several pods
 * @throws BootstrapError `usage` with what to do
 */
export function findEntries(
  { cluster, entries }: { readonly cluster: Cluster; readonly entries: readonly Entry[] },
  name: string,
  verb: 'remove' | 'stop' | 'start',
  nodes: readonly string[],
): { readonly podName: string; readonly entries: readonly FoundEntry[]; readonly pods: readonly string[] } {
  const bySource = entries.filter(({ source }) => source === name);
  const isSource = bySource.length > 0;
  const podName = isSource ? name : resolveUserPod(cluster, entries, name);
  const matchingEntries = isSource ? bySource : entries.filter(({ pods }) => pods.includes(podName));
  const nodesWithPod = ({ podsByNode }: Entry) =>
    [...podsByNode].filter(([, pods]) => isSource || pods.includes(podName)).map(([node]) => node);

  const runsOn = [...new Set(matchingEntries.flatMap(nodesWithPod))];
  const missing = nodes.filter((node) => !runsOn.includes(node));
  if (missing.length) {
    const hint = `according to the cluster file, it runs on ${runsOn.join(', ') || 'no node'}`;
    throw new BootstrapError('usage', `${podName} does not run on ${missing.join(', ')}`, { hint });
  }

  const found = matchingEntries.flatMap((entry) => {
    const targetNodes = nodesWithPod(entry).filter((node) => !nodes.length || nodes.includes(node));
    if (nodes.length && !targetNodes.length) return [];
    const pods = [...new Set(targetNodes.flatMap((node) => entry.podsByNode.get(node) ?? []))];
    return { ...entry, pods, selected: targetNodes.length === entry.podsByNode.size ? entry.nodes : targetNodes };
  });

  const shared = isSource ? undefined : found.find(({ pods }) => pods.length > 1);
  if (shared) throw sharedEntryError(shared, podName, verb);
  return { podName, entries: found, pods: [...new Set(found.flatMap(({ pods }) => pods))] };
}

function rejectPodOfProfile(cluster: Cluster, name: string): void {
  for (const source of new Set(allNodes(cluster).flatMap(({ staticPods }) => staticPods.map((pod) => pod.source)))) {
    const { origin } = source.at;
    if (origin.kind !== 'profile' || !findPod(name, podNamesOf(source), [])) continue;
    const message = `${name} is set in the profile ${origin.profile} (${describeOrigin(origin)}), not in the cluster file`;
    throw new BootstrapError('cluster-file', message, {
      hint: `edit the profile, then run ${suggest('bootstrap apply')}`,
    });
  }
}

/** Resolves a name to a pod of these entries. Pods of the control plane and of profiles are rejected. */
function resolveUserPod(cluster: Cluster, entries: readonly Entry[], name: string): string {
  const pods = entries.flatMap((entry) => entry.pods);
  const podName = name.replace(/^kube-system\//, '');
  if (!pods.includes(podName) && COMPONENTS.some((component) => component === podName))
    throw new BootstrapError('usage', `${podName} is part of the control plane, not a static pod of yours`, {
      hint: `${suggest('bootstrap pods list')} shows your own`,
    });

  if (!findPod(name, pods, [])) rejectPodOfProfile(cluster, name);
  // no nodes are passed, so that `web-cp1` is not taken for `web`, which would change the pod on all nodes
  return podOfName(name, pods, []);
}

function sharedEntryError(entry: Entry, podName: string, verb: string): BootstrapError {
  const others = entry.pods.filter((pod) => pod !== podName);
  const from = entry.source ?? 'its manifest';
  const message = `${podName} is defined together with ${others.join(', ')} in ${from} (${placeOf(entry)})`;
  const forAllPods =
    entry.source === undefined ? '' : `${suggest(`bootstrap pods ${verb} ${entry.source}`)} ${verb}s all of them; `;
  const hint =
    verb === 'remove'
      ? `${forAllPods}to remove only this one, delete it from ${from} and run ${suggest('bootstrap apply')}`
      : `${forAllPods}to ${verb} only this one, create a separate entry for each`;
  return new BootstrapError('usage', message, { hint });
}

/** Nodes in the order of the cluster file without duplicates; undefined if these are all nodes. */
export function affectedNodes(cluster: Cluster, nodes: readonly string[]): readonly string[] | undefined {
  const all = allNodes(cluster).map(({ name }) => name);
  return all.every((name) => nodes.includes(name)) ? undefined : all.filter((name) => nodes.includes(name));
}

/**
 * Finds the pod that the user means. A name without a namespace refers to kube-system, or to another namespace if there is no
 * such pod in kube-system. A node name suffix, as in the output of kubectl, is ignored.
 * @param pods names such as `default/static-web`, `etcd`
 * @returns undefined if no pod matches
 * @throws BootstrapError `usage` if several pods match
 */
export function findPod(name: string, pods: readonly string[], nodes: readonly string[]): string | undefined {
  const podName = name.replace(/^kube-system\//, '');
  const all = [...new Set(pods)];
  const bases = nodes.flatMap((node) => withoutNodeSuffix(podName, node) ?? []);

  for (const wanted of [podName, ...bases]) {
    if (all.includes(wanted)) return wanted;

    const found = all.filter((pod) => baseName(pod) === wanted);
    if (found.length > 1)
      throw new BootstrapError('usage', `${JSON.stringify(name)} is ambiguous: there are ${found.join(' and ')}`, {
        hint: 'specify the namespace',
      });
    if (found[0] !== undefined) return found[0];
  }
  return undefined;
}

/**
 * Like `findPod`.
 * @throws BootstrapError `usage` with the most similar name if no pod matches
 */
export function podOfName(name: string, pods: readonly string[], nodes: readonly string[]): string {
  const found = findPod(name, pods, nodes);
  if (found !== undefined) return found;

  const podName = name.replace(/^kube-system\//, '');
  const all = [...new Set(pods)];
  const near = nearest(baseName(podName), all.map(baseName));
  const meant = all.find((pod) => baseName(pod) === near);
  const known = all.length ? `there are ${listed(all, 10)}` : `${suggest('bootstrap pods add FILE')} adds one`;
  const hint = meant === undefined ? known : `did you mean "${meant}"?`;
  throw new BootstrapError('usage', `static pod ${JSON.stringify(name)} does not exist`, { hint });
}

/** Without the namespace. */
const baseName = (pod: string): string => pod.slice(pod.indexOf('/') + 1);
