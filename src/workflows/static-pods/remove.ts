/**
 * The edits of the cluster file that remove, stop or start one of the user's static pods. ../change-cluster-file.ts
 * applies them.
 */

import { join } from 'node:path';
import { type EntryFields, withFields, withoutEntry } from '../../config/edit/edit-lists.ts';
import { nodeOptions } from '../../directory/select-nodes.ts';
import type { Workspace } from '../../directory/workspace.ts';
import { parsePodName } from '../../render/static-pods/static-pod.ts';
import { shellQuoted } from '../../util/posix-quote.ts';
import type { Change, ChangeInput } from '../change-cluster-file.ts';
import { COPIES } from '../change-cluster-file.ts';
import { affectedNodes, type Entry, type FoundEntry, findEntries, podEntriesOf } from './entries.ts';

/** Removes a pod's entries, or only these nodes from them. */
export function removePod(
  { workspace, cluster, current }: ChangeInput,
  name: string,
  nodes: readonly string[] = [],
): Change {
  const all = podEntriesOf(workspace, cluster);
  const { podName, entries, pods } = findEntries({ cluster, entries: all }, name, 'remove', nodes);
  const remainingNodes = (entry: FoundEntry) => entry.nodes.filter((node) => !entry.selected.includes(node));
  const deleted = entries.filter((entry) => !remainingNodes(entry).length);

  // in descending order, so that the other indexes stay valid
  const descending = entries.toSorted((a, b) => b.index - a.index);
  let { text } = current;
  for (const entry of descending) {
    const file = { ...current, text };
    const rest = remainingNodes(entry);
    text = rest.length
      ? withFields('staticPods', file, entry.index, narrowEntry(entry, rest))
      : withoutEntry('staticPods', file, entry.index);
  }

  const paths = deleted.flatMap((entry) => copyOf(workspace, entry) ?? []);
  return {
    text,
    summary: `${podName} is removed${nodes.length ? ` from ${nodes.join(', ')}` : ''}`,
    data: { pods, nodes: nodes.length ? nodes : null },
    nodes: affectedNodes(cluster, nodes.length ? nodes : entries.flatMap((entry) => entry.selected)),
    ...(paths.length && {
      copies: {
        paths,
        leftBehind: `${paths.map(workspace.show).join(', ')} is kept, though nothing refers to it any more`,
      },
    }),
  };
}

/** The fields of an entry for the remaining nodes. */
function narrowEntry({ written, writtenStopped }: Entry, rest: readonly string[]): EntryFields {
  const nodes = written?.filter((node) => rest.includes(node)) ?? rest;
  if (typeof writtenStopped !== 'object') return { nodes };
  const stopped = writtenStopped.filter((node) => rest.includes(node));
  return { nodes, stopped: stoppedField(stopped, nodes) };
}

/** The value of `stopped` in an entry for these nodes. */
function stoppedField(stopped: readonly string[], nodes: readonly string[]) {
  if (stopped.length === nodes.length) return true;
  return stopped.length ? stopped : undefined;
}

/** The copy that `pods add` has created for an entry. The user's own files have other names. */
function copyOf({ dir }: Workspace, { file, pods }: Entry): string | undefined {
  const [first] = pods;
  if (file === undefined || first === undefined) return undefined;
  const { namespace, name } = parsePodName(first);
  return file === join(dir, COPIES, `${namespace}_${name}.yaml`) ? file : undefined;
}

const VERBS = {
  stop: { done: 'is stopped', again: 'is stopped already', opposite: 'start' },
  start: { done: 'is started', again: 'is not stopped', opposite: 'stop' },
};

/**
 * Records in the cluster file where a pod is stopped. Its manifest is then moved out of the manifests directory, but kept on the
 * node; `bootstrap serve` no longer publishes it.
 * @param nodes only on these, if there are any
 */
export function setStopped(
  { workspace, cluster, current }: ChangeInput,
  verb: 'stop' | 'start',
  name: string,
  nodes: readonly string[] = [],
): Change {
  const all = podEntriesOf(workspace, cluster);
  const { podName, entries, pods } = findEntries({ cluster, entries: all }, name, verb, nodes);

  let { text } = current;
  for (const entry of entries) {
    const stopped = stoppedAfter(entry, verb, entry.selected);
    if (stopped.length === entry.stopped.length) continue;

    const value = stoppedField(stopped, entry.nodes);
    text = withFields('staticPods', { ...current, text }, entry.index, { stopped: value });
  }

  const where = nodes.length ? ` on ${nodes.join(', ')}` : '';
  const { done, again, opposite } = VERBS[verb];
  return {
    text,
    summary: `${podName} ${text === current.text ? again : done}${where}`,
    data: { pods, stopped: verb === 'stop', nodes: nodes.length ? nodes : null },
    nodes: affectedNodes(cluster, nodes.length ? nodes : entries.flatMap((entry) => entry.selected)),
    undo: `bootstrap pods ${opposite} ${shellQuoted(podName)}${nodeOptions(nodes)}`,
  };
}

/** Nodes on which an entry is stopped after the change. Existing ones keep their order. */
function stoppedAfter({ nodes, stopped, writtenStopped }: Entry, verb: 'stop' | 'start', meant: readonly string[]) {
  const before = typeof writtenStopped === 'object' ? writtenStopped.filter((node) => nodes.includes(node)) : stopped;
  if (verb === 'start') return before.filter((node) => !meant.includes(node));
  return [...before, ...meant.filter((node) => !before.includes(node))];
}
