/**
 * Reads the history of a cluster's changes. The API stores an entry for each command, and each node stores its
 * revisions: the sets of files that were installed on it.
 */

import { factsRequest, readReachable } from '../health/connect/managed-node.ts';
import { firstAnswer } from '../health/connect/node-client.ts';
import { CONFIG_MAP_PATH } from '../health/state/bootstrap-config-map.ts';
import { apisOf, refreshAll, rejectUnreachable } from '../session/connections.ts';
import type { HistoryEntry } from '../session/history.ts';
import { historyIn } from '../session/history.ts';
import { openReader, type ReaderInput } from '../session/reader.ts';
import type { Run } from '../session/run.ts';
import { type OpenRequest, openSession } from '../session/session.ts';
import { groupByKey } from '../util/text.ts';

/** A revision on a node. */
interface NodeRevision {
  readonly node: string;
  readonly number: number;
  readonly at: string;
  readonly by: string;
}

/** Adds the revisions that are in no recorded change, because the API did not respond, or an earlier version applied them. */
export function withRevisions(
  entries: readonly HistoryEntry[],
  revisions: readonly NodeRevision[],
): readonly HistoryEntry[] {
  const isKnown = ({ node, number }: NodeRevision) => entries.some((entry) => entry.revisions?.[node] === number);
  const unrecorded = revisions.filter((each) => !isKnown(each));

  // revisions with the same number and author within the same hour count as one change, which updated one node after the other
  const hourOf = ({ at }: NodeRevision) => at.slice(0, 'YYYY-MM-DDThh'.length);
  const changes = groupByKey(unrecorded.map((each) => [`${each.number} ${each.by} ${hourOf(each)}`, each]));
  const others = [...changes.values()].map(asOneChange);
  return [...entries, ...others].sort((a, b) => Date.parse(a.begun) - Date.parse(b.begun));
}

function asOneChange(revisions: readonly NodeRevision[]): HistoryEntry {
  const times = revisions.map(({ at }) => at).sort();
  return {
    begun: times[0] ?? '',
    ended: times.at(-1) ?? '',
    by: revisions[0]?.by ?? '',
    revisions: Object.fromEntries(revisions.map(({ node, number }) => [node, number])),
  };
}

/** The changes of a cluster in the API, for read-only access. */
export async function readHistoryThroughApi(run: Run, input: ReaderInput): Promise<readonly HistoryEntry[]> {
  await using reader = await openReader(run, input);
  return await reader.api.get(CONFIG_MAP_PATH).then(historyIn);
}

/**
 * The changes of a cluster, oldest first, from the API and from the revisions on its control-plane nodes.
 * @returns also why the API is unavailable, and which nodes are unreachable
 * @throws BootstrapError `unreachable` if neither the API nor a node can be read
 */
export async function readHistory(run: Run, request: OpenRequest) {
  await using session = await openSession(run, request);
  const { connections } = session;
  await refreshAll(connections);
  const inApi = firstAnswer(apisOf(connections), (api) => api.get(CONFIG_MAP_PATH, { seconds: 5 }));
  const [recordOrError, { found, unreachable }] = await Promise.all([
    inApi.catch((error: unknown) => (error instanceof Error ? error : new Error(String(error)))),
    readReachable(connections.controlPlane, async (node) => {
      const { revisions } = await node.agent.facts(factsRequest(node));
      return revisions.map(({ number, at, by }) => ({ node: node.name, number, at, by }));
    }),
  ]);

  const isApiDown = recordOrError instanceof Error;
  if (isApiDown && !found.length)
    rejectUnreachable([...connections.unreachable.values(), ...unreachable.values()], 'control-plane nodes');
  return {
    entries: withRevisions(isApiDown ? [] : historyIn(recordOrError), found.flat()),
    silent: isApiDown ? recordOrError.message : undefined,
    unreachable: [...connections.unreachable.keys(), ...unreachable.keys()],
  };
}
