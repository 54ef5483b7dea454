/**
 * Keeps a rotation from installing unrelated changes: selects the files that a phase changes, and detects edits of the
 * cluster file since its start.
 */

import type { Cluster } from '../../config/cluster.ts';
import { mapValues, type Tree, toJson } from '../../config/tree.ts';
import { type ManagedNode, readReachable } from '../../health/connect/managed-node.ts';
import type { NodeFiles } from '../../node-files/node-files.ts';
import { pkiInventory } from '../../pki/inventory.ts';
import { currentRecord, isManual, type Journal } from '../../pki/rotation/journal.ts';
import type { Subject } from '../../pki/rotation/phases.ts';
import { currentFiles, deliveredFiles, userPaths } from '../../rollout/renewed-files.ts';
import { differingTrust, rotatedFiles } from '../../rollout/rotated-files.ts';
import { type Connections, rejectUnreachable, withDesiredFiles } from '../../session/connections.ts';
import { suggest } from '../../util/advice.ts';
import { BootstrapError } from '../../util/errors.ts';
import { jsonText } from '../../util/json.ts';
import { mapInOrderOf } from '../../util/order.ts';
import { sha256 } from '../../util/sha256.ts';

/** Marks digests of the settings. Earlier versions recorded a digest of the rendered files, without a prefix, which cannot be compared. */
const PREFIX = 'cluster-file:';

/**
 * A digest of what must not change during a rotation without an `apply`: the content of the certificates, because each phase installs
 * them. A rotation of the encryption also changes the manifests of the API servers, so all other settings count too.
 */
export function settingsDigest(cluster: Cluster, subjects: readonly Subject[]): string {
  const settings = subjects.includes('encryption') ? toJson(otherSettings(cluster.spec)) : pkiInventory(cluster).leaves;
  return PREFIX + sha256(jsonText(settings));
}

/** Without defaults and `spec.encryption`. */
function otherSettings(tree: Tree): Tree {
  return mapValues(tree, (value) => {
    const isIgnored = value.origin.kind === 'default' || value.path === 'spec.encryption';
    return isIgnored ? undefined : otherSettings(value);
  });
}

/** Whether the journal has a digest that can be compared with `settingsDigest`. */
export const hasSettingsDigest = ({ settings = '' }: Journal): boolean => settings.startsWith(PREFIX);

/** The error for nodes that need an `apply` before the rotation can continue. */
export function otherChanges(nodes: readonly string[]): BootstrapError {
  const message = `${nodes.join(', ')}: differs from the cluster file, and a rotation does not apply other changes`;
  return new BootstrapError('refused', message, {
    hint: `run ${suggest('bootstrap apply')}, then the same command again`,
  });
}

/**
 * The files that a node has `now`, and those that it has after the current phase (`next`).
 * @throws BootstrapError `refused` if nothing was ever applied or delivered to the node
 */
async function filesOf(node: ManagedNode, journal: Journal): Promise<Record<'now' | 'next', NodeFiles>> {
  let now = await currentFiles(node);
  if (!now && isManual(journal)) now = await deliveredFiles(node);
  if (!now) throw otherChanges([node.name]);
  return { now, next: rotatedFiles(now, node.fileSet, journal.subjects, userPaths(node)) };
}

/**
 * The same connections, in which the desired files of the chosen nodes differ from their current ones only by the phase. Workers that
 * cannot be read count as unreachable.
 * @throws BootstrapError `unreachable` if a control-plane node cannot be read
 */
export async function withPhaseFiles(
  connections: Connections,
  chosen: ReadonlySet<string>,
  journal: Journal,
): Promise<Connections> {
  const { controlPlane, workers } = connections;
  const nodes = [...controlPlane, ...workers].filter(({ name }) => chosen.has(name));
  const { found, unreachable } = await readReachable(nodes, async (node) => (await filesOf(node, journal)).next);
  rejectUnreachable(controlPlane.flatMap(({ name }) => unreachable.get(name) ?? []));

  // a user who began this phase manually may have copied files without restarting the kubelet
  const mayHaveUnreadFiles = currentRecord(journal).printed !== undefined && journal.subjects.includes('kubernetes');
  const marked = <Node extends ManagedNode>(node: Node): Node => ({ ...node, mayHaveUnreadFiles });
  const reachable = {
    ...connections,
    controlPlane: controlPlane.map(marked),
    workers: workers.filter(({ name }) => !unreachable.has(name)).map(marked),
    unreachable: mapInOrderOf(connections.names, [...connections.unreachable, ...unreachable]),
  };
  return withDesiredFiles(reachable, found);
}

/** @throws BootstrapError `refused` if control-plane nodes no longer have the CAs and keys of the current phase, for example after a rollback */
export async function rejectOtherPhase({ controlPlane }: Connections, journal: Journal): Promise<void> {
  const differing = await Promise.all(
    controlPlane.map(async (node) => {
      const { now, next } = await filesOf(node, journal);
      return differingTrust(now, next).length ? [node.name] : [];
    }),
  );
  if (differing.flat().length) throw otherChanges(differing.flat());
}
