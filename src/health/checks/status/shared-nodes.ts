/** Detects machines that have the same host name, and so overwrite each other's Node object. */

import type { ReadingApi } from '../../../clients/api-client.ts';
import { ignoreProbeError } from '../../../clients/probe-error.ts';
import { nameOf } from '../../../kubernetes/api/manifest.ts';
import { conditionOf, type Node, nodeAddresses, uidOf } from '../../../kubernetes/api/objects.ts';
import { mapConcurrent } from '../../../util/concurrency.ts';
import { oneLine } from '../../../util/text.ts';
import { type Finding, finding } from '../../causes/table.ts';
import { readPreviousNode } from '../../state/node-objects.ts';

/**
 * Kubelets with the same host name use one Node, and each overwrites its status every ten seconds. Otherwise a kubelet writes it every five
 * minutes. So only Nodes with a recent status are examined.
 */
const RECENT_MS = 30_000;
/** How far back the earlier versions of such a Node are read. */
const HISTORY_MS = 40_000;
const MAX_VERSIONS = 20;

const reportedAt = (node: Node): number => Date.parse(conditionOf(node, 'Ready')?.lastHeartbeatTime ?? '');
const bootOf = (node: Node): string => node.status?.nodeInfo?.bootID ?? '';

/**
 * Finds the Nodes that several machines use. Never throws for a failed request.
 * @param now milliseconds since the epoch
 */
export async function findSharedNodes(
  api: Pick<ReadingApi, 'list'>,
  nodes: readonly Node[],
  now: number,
): Promise<readonly Finding[]> {
  const recent = nodes.filter((node) => now - reportedAt(node) < RECENT_MS);
  const found = await mapConcurrent(recent, async (node) => {
    const versions = await readVersions(api, node);
    if (!isShared(versions.map(bootOf))) return [];

    const addresses = new Set(versions.flatMap((each) => nodeAddresses(each, 'InternalIP').slice(0, 1)));
    const evidence = { addresses: [...addresses].map((address) => oneLine(address, 45)).sort() };
    return finding('error', 'node-shared', evidence, { node: nameOf(node) });
  });
  return found.flat();
}

/** The recent versions of a Node object, newest first. It stops as soon as they show several machines. */
async function readVersions(api: Pick<ReadingApi, 'list'>, node: Node): Promise<readonly Node[]> {
  const versions = [node];
  for (let oldest = node; versions.length < MAX_VERSIONS && !isShared(versions.map(bootOf));) {
    const previous = await readPreviousNode(api, oldest).catch(ignoreProbeError);
    if (!previous || uidOf(previous) !== uidOf(node)) break;

    versions.push(previous);
    if (!(reportedAt(node) - reportedAt(previous) < HISTORY_MS)) break;
    oldest = previous;
  }
  return versions;
}

/**
 * Whether the boot IDs in successive versions of a Node come from several machines. A reboot changes the ID too, but an old ID never
 * returns, and no machine reboots three times in a minute. Pure.
 */
export function isShared(bootIds: readonly string[]): boolean {
  const changes = bootIds.filter(Boolean).filter((id, i, all) => id !== all[i - 1]);
  return new Set(changes).size < changes.length || changes.length > 3;
}
