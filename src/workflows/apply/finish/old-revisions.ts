import type { ManagedNode } from '../../../health/connect/managed-node.ts';
import { revisionsWithExtension, revisionsWithRemovedTrust } from '../../../health/state/generations.ts';
import { lockNodes } from '../../../machines/node-locks.ts';
import { EXTENSION_TIMER } from '../../../render/layout.ts';
import { runOrSkip, type SkipNode } from '../../../rollout/take-steps.ts';
import { fileAt } from '../../../rules/renewal.ts';
import { MACHINES_AT_ONCE, mapConcurrent } from '../../../util/concurrency.ts';
import { count, groupByKey } from '../../../util/text.ts';
import type { TaskInput } from '../input.ts';
import type { PlannedTask, Task } from '../task.ts';

/**
 * Nodes store their earlier files as revisions, for rollbacks. This deletes the revisions that contain a CA or key that is no
 * longer trusted, or CA keys that the node should no longer have.
 */
export const deleteRevisionsWithOldKeys: Task = (input) => planRevisionDeletion(input);

/** @param skip called for each worker on which the deletion fails; without it, the task fails */
export function planRevisionDeletion(
  { config, rendered, surveyed, changing, connections }: TaskInput,
  skip?: SkipNode,
): PlannedTask | undefined {
  const updated = new Set(changing.map(({ node }) => node.name));
  // With `spec.pki.extendOnNodes`, a node has CA keys and a timer to extend its own certificates. The node's files are checked
  // too, because a CA rotation leaves that timer in place even if the setting was removed from the cluster file.
  const keepsCaKeys = (name: string) =>
    config.cluster.pki.extendOnNodes !== undefined ||
    connections.controlPlane.some((node) => node.name === name && fileAt(node.fileSet, EXTENSION_TIMER));
  const revisionsByNode = new Map<string, readonly number[]>();
  for (const [name, { facts, contents }] of surveyed) {
    // the current revision may only be deleted if this run replaces it
    const stored = facts.revisions.map(({ number }) => number);
    const deletable = updated.has(name) ? stored : stored.filter((number) => number !== facts.current);
    const withRemovedKeys = [
      ...revisionsWithRemovedTrust(contents, deletable, rendered.trust.trust),
      ...(keepsCaKeys(name) ? [] : revisionsWithExtension(contents, deletable)),
    ];
    const untrusted = deletable.filter((number) => withRemovedKeys.includes(number));
    if (untrusted.length) revisionsByNode.set(name, untrusted);
  }
  if (!revisionsByNode.size) return undefined;

  const describeRevisions = (numbers: readonly number[]) =>
    `revision${numbers.length === 1 ? '' : 's'} ${numbers.join(', ')}`;
  const nodesByRevisions = groupByKey(
    [...revisionsByNode].map(([node, numbers]) => [describeRevisions(numbers), node]),
  );
  return {
    step: 'deleting old revisions',
    part: {
      label: 'deletes',
      rows: [...nodesByRevisions].map(
        ([what, nodes]) => `${what} on ${nodes.join(', ')}: they contain a removed CA or key`,
      ),
      summary: [`old revisions deleted on ${count(revisionsByNode.size, 'node')}`],
      done: `revisions with removed CAs or keys deleted on ${[...revisionsByNode.keys()].join(', ')}`,
      data: { forgets: Object.fromEntries(revisionsByNode) },
    },
    run: async ({ run }) => {
      const remove = (nodes: readonly ManagedNode[]) =>
        Promise.all(nodes.map(({ name, agent }) => agent.forget(revisionsByNode.get(name) ?? [])));
      await remove(connections.controlPlane);

      // the control-plane nodes are locked already
      const workers = connections.workers.filter(({ name }) => revisionsByNode.has(name));
      const removeWithLock = async (node: ManagedNode) => {
        await using _locks = await lockNodes([node], run.who);
        return await remove([node]);
      };
      await mapConcurrent(workers, (node) => runOrSkip(node.name, skip, () => removeWithLock(node)), MACHINES_AT_ONCE);
    },
  };
}
