/**
 * Detects an unfinished Kubernetes upgrade from the revisions on the nodes.
 *
 * During an upgrade, the new API servers emulate the previous minor version, so that the upgrade can still be undone.
 */

import { newestVersion, releaseOf } from '../../kubernetes/versions/version.ts';
import { REVISIONS } from '../../machines/revisions.ts';
import type { NodeFiles } from '../../node-files/node-files.ts';
import { MANIFESTS } from '../../render/layout.ts';
import { API_SERVER, effectiveMinorOf, releaseIn, releaseText } from '../../rules/releases.ts';
import { runningBy, runningWith } from '../../rules/running.ts';
import { factsRequest, type ManagedNode, readReachable } from '../connect/managed-node.ts';
import type { NodeState } from './node-state.ts';

const MANIFEST = `${MANIFESTS}/${API_SERVER}.yaml`;

/** An upgrade that the nodes have started, and that can still be undone. */
export interface OpenUpgrade {
  /** The previous version. If no node has such a revision any more, the newest known patch of its minor version. */
  readonly from: string;
  /** When the last node got the new minor version, in milliseconds since the epoch. */
  readonly since: number;
}

/** The previous minor version, if the API server in these files emulates it and the desired one does not. */
function emulatedUnlikeDesired(contents: ReadonlyMap<string, Buffer>, desired: NodeFiles): number | undefined {
  const running = runningBy(contents);
  const minor = effectiveMinorOf(running);
  const isEmulating = releaseIn(running, API_SERVER)?.minor === minor + 1;
  return isEmulating && effectiveMinorOf(runningWith(desired)) === minor + 1 ? minor : undefined;
}

/**
 * Finds an upgrade that the cluster file does not record, because `apply --frozen` cannot write `spec.upgrade.from`.
 * @returns undefined unless a reachable node emulates the previous minor version, and its desired files do not
 */
export async function readOpenUpgrade(controlPlane: readonly ManagedNode[]): Promise<OpenUpgrade | undefined> {
  const { found } = await readReachable(controlPlane, readOnNode);
  const upgrades = found.flat();
  const [first] = upgrades;
  if (!first) return undefined;

  return {
    from: upgrades.find(({ from }) => from)?.from ?? newestVersion(first.minor),
    since: Math.max(...upgrades.map(({ since }) => since)),
  };
}

/**
 * `OpenUpgrade.from` for nodes that were already observed.
 * @param controlPlane without these connections, the patch release is that of a kubelet
 */
export async function findPreviousVersion(
  nodes: readonly NodeState[],
  fileSets: readonly NodeFiles[],
  controlPlane: readonly ManagedNode[] = [],
): Promise<string | undefined> {
  const [minor] = nodes.flatMap(({ node, isWorker, contents }) => {
    const desired = isWorker ? undefined : fileSets.find((each) => each.node === node);
    return (desired && emulatedUnlikeDesired(contents, desired)) ?? [];
  });
  if (minor === undefined) return undefined;

  const upgrade = await readOpenUpgrade(controlPlane).catch(() => undefined);
  const kubelet = nodes
    .map(({ kubeletVersion = '' }) => releaseOf(kubeletVersion))
    .find((each) => each?.minor === minor);
  return upgrade?.from ?? (kubelet ? `v${releaseText(kubelet)}` : newestVersion(minor));
}

/**
 * The open upgrade according to the stored revisions of one node, as a list with one entry or none. `minor` is the previous
 * minor version. `from` is undefined if no revision with that version is left.
 */
async function readOnNode(node: ManagedNode) {
  const { revisions, current = 0 } = await node.agent.facts(factsRequest(node));
  const kept = revisions.filter(({ number, takenBack }) => number === current || (number < current && !takenBack));
  const pathIn = (revision: number) => `${REVISIONS}/${revision}/files${MANIFEST}`;
  const manifests = await node.agent.read(kept.map(({ number }) => pathIn(number)));

  const history = kept.flatMap(({ number, at }) => {
    const contents = new Map([[MANIFEST, manifests.get(pathIn(number)) ?? Buffer.alloc(0)]]);
    const release = releaseIn(runningBy(contents), API_SERVER);
    return release ? [{ at, release, contents }] : [];
  });

  const latest = history.at(-1);
  const minor = latest && emulatedUnlikeDesired(latest.contents, node.fileSet);
  if (!latest || minor === undefined) return [];

  const last = history.findLastIndex(({ release }) => release.minor === minor);
  const previous = history[last];
  const from = previous && `v${releaseText(previous.release)}`;
  return [{ minor, from, since: Date.parse(history[last + 1]?.at ?? latest.at) }];
}
