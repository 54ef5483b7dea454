/**
 * The edits of the cluster file for `nodes add`, `nodes remove`, `nodes replace` and moves to new addresses. They
 * change no machine: ../change-cluster-file.ts checks and applies the `Change` that they return.
 */

import { allNodes, type ClusterNode } from '../../config/cluster.ts';
import { itemsInFile, type NewEntry, withEntry, withFields, withoutEntry } from '../../config/edit/edit-lists.ts';
import { asText, at } from '../../config/tree.ts';
import { nodeNamed } from '../../directory/select-nodes.ts';
import { suggest } from '../../util/advice.ts';
import { BootstrapError } from '../../util/errors.ts';
import { shellQuoted } from '../../util/posix-quote.ts';
import type { Change, ChangeInput } from '../change-cluster-file.ts';

type NewNode = NewEntry<'nodes'>;

/**
 * Adds entries for new nodes; identical ones are skipped.
 * @throws BootstrapError `usage` if a node exists with other settings
 */
export function addNodes(input: ChangeInput, nodes: readonly NewNode[]): Change {
  const { cluster, current } = input;
  // throws if the list of nodes cannot be edited
  itemsInFile('nodes', cluster.spec, current.shown);

  const existing = new Map(allNodes(cluster).map((node) => [node.name, node]));
  for (const node of nodes) {
    const known = existing.get(node.name);
    if (known) rejectOtherSettings(input, known, node);
  }

  const added = nodes.filter(({ name }) => !existing.has(name));
  let { text } = current;
  for (const node of added) text = withEntry('nodes', { ...current, text }, node);

  const names = nodes.map(({ name }) => name);
  const [first, second] = names;
  return {
    text,
    summary: `${names.join(', ')} ${second ? 'are' : 'is'} ${added.length ? 'added' : 'there already'}`,
    data: { nodes: names },
    // undefined means all nodes: a new control-plane node affects the others too
    nodes: nodes.every(({ role }) => role === 'worker') ? names : undefined,
    staysWanted: true,
    ...(first !== undefined && !second && { undo: `bootstrap nodes remove ${shellQuoted(first)}` }),
  };
}

function rejectOtherSettings(input: ChangeInput, known: ClusterNode, { name, role, group, addresses }: NewNode): void {
  const { workspace, cluster, current } = input;
  if (group !== undefined) {
    const knownGroup = asText(at(cluster.spec, ['nodes', indexOf(input, name), 'group']));
    if (knownGroup !== group)
      throw new BootstrapError('usage', `${name} is already in ${current.shown}, but not in the group ${group}`, {
        hint: `set \`group: ${group}\` in its entry, and run ${suggest('bootstrap apply')}`,
      });
  }

  const hasSameRole = known.role === (role ?? 'control-plane');
  if (hasSameRole && known.addresses.join() === addresses.join()) return;
  const message = `${name} is already in ${workspace.show(workspace.clusterFile)}: a ${known.role} node at ${known.addresses.join(', ')}`;
  const hint = `${suggest(`bootstrap nodes replace ${name} --address …`)} changes its address`;
  throw new BootstrapError('usage', message, { hint });
}

/**
 * Removes nodes from the cluster file.
 * @param willReset their machines will also be reset
 * @throws BootstrapError `usage` for an unknown name
 */
export function removeNodes(
  { cluster, current }: ChangeInput,
  names: readonly string[],
  willReset: boolean,
): Change & { readonly removed: readonly ClusterNode[] } {
  const removed = [...new Set(names)].map((name) => nodeNamed(cluster, name));
  if (removed.length === allNodes(cluster).length)
    throw new BootstrapError('usage', 'the cluster file would contain no nodes', {
      hint: `${suggest('bootstrap reset --node NAME')} removes everything that was installed on a machine`,
    });

  // in descending order, so that the other indexes stay valid
  const indexes = removed.map(({ name }) => indexOf({ cluster, current }, name)).toSorted((a, b) => b - a);
  let { text } = current;
  for (const index of indexes) text = withoutEntry('nodes', { ...current, text }, index);

  const [first, second] = removed;
  return {
    text,
    summary: `${removed.map(({ name }) => name).join(', ')} ${second ? 'are' : 'is'} removed`,
    data: { nodes: removed.map(({ name }) => name) },
    nodes: undefined,
    staysWanted: true,
    ...(first && !second && { next: restOfRemoval(first, willReset) }),
    removed,
  };
}

/** The command that removes a node from the cluster after it was removed from the cluster file. */
export const restOfRemoval = ({ name, addresses }: ClusterNode, willReset: boolean): string =>
  `bootstrap nodes remove ${shellQuoted(name)} --address ${addresses[0]}${willReset ? ' --reset' : ''}`;

/**
 * Moves a node to another machine, or to the same one after it was reinstalled.
 * @param providerID '' removes it
 */
export function replaceNode(
  { cluster, current }: Pick<ChangeInput, 'cluster' | 'current'>,
  name: string,
  addresses: readonly string[] | undefined,
  providerID?: string,
): Change {
  const node = nodeNamed(cluster, name);
  if (node.providerID && providerID === undefined)
    throw new BootstrapError('usage', `${name} has the provider ID ${node.providerID}, which belongs to one machine`, {
      hint: 'add --provider-id with the ID of the new machine, or with this one if it is the same machine',
    });

  const isMoved = addresses !== undefined && addresses.join() !== node.addresses.join();
  const hasNewId = providerID !== undefined && providerID !== (node.providerID ?? '');
  const fields = { ...(isMoved && { addresses }), ...(hasNewId && { providerID: providerID || undefined }) };
  let { text } = current;
  if (isMoved || hasNewId) text = withFields('nodes', current, indexOf({ cluster, current }, name), fields);

  const change: Change = {
    text,
    summary: `${name} is unchanged`,
    data: { nodes: [name] },
    nodes: node.role === 'worker' ? [name] : undefined,
    staysWanted: true,
  };
  if (isMoved) return { ...change, ...describeMove(name, node, addresses) };
  if (hasNewId) return { ...change, summary: `${name} is ${providerID || 'now without a provider ID'}` };
  return change;
}

function describeMove(name: string, node: ClusterNode, addresses: readonly string[]) {
  const sshNote = node.ssh.host === node.addresses[0] ? '' : `; ssh still connects to ${node.ssh.host}`;
  const oldId = node.providerID ? ` --provider-id ${shellQuoted(node.providerID)}` : '';
  return {
    summary: `${name} is at ${addresses.join(', ')}${sshNote}`,
    undo: `bootstrap nodes replace ${shellQuoted(name)} --address ${node.addresses.join(',')}${oldId}`,
  };
}

/**
 * Gives several nodes the addresses of new machines.
 * @param moves `NAME=ADDRESS`
 */
export function moveNodes({ cluster, current }: ChangeInput, moves: readonly string[]): Change {
  let { text } = current;
  const summaries: string[] = [];
  for (const move of moves) {
    const [, name, addresses = ''] = /^([^=]+)=(.+)$/.exec(move) ?? [];
    if (name === undefined) throw new BootstrapError('usage', `--address ${move}: write it like cp1=10.0.0.21`);
    if (nodeNamed(cluster, name).providerID)
      throw new BootstrapError('usage', `${name} has a provider ID, which belongs to its old machine`, {
        hint: `change its addresses and providerID in ${current.shown}, and leave --address out`,
      });

    const change = replaceNode({ cluster, current: { ...current, text } }, name, addresses.split(','));
    text = change.text;
    summaries.push(change.summary);
  }
  return { text, summary: summaries.join('; '), data: {}, nodes: undefined };
}

/** The index of a node in the cluster file. */
function indexOf({ cluster, current }: Pick<ChangeInput, 'cluster' | 'current'>, name: string): number {
  return itemsInFile('nodes', cluster.spec, current.shown).findIndex((item) => asText(at(item, ['name'])) === name);
}
