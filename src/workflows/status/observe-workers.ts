/** The part of `status` that reads the state of workers and their pools from the API. */

import type { ReadingApi } from '../../clients/api-client.ts';
import { type Finding, finding } from '../../health/causes/table.ts';
import { findSharedNodes } from '../../health/checks/status/shared-nodes.ts';
import type { Note } from '../../health/checks/status/status.ts';
import { describeUntestedUpdate, hasUpdateRecord } from '../../health/checks/untested-updates.ts';
import { RECORD_PREFIX, readPoolRecord } from '../../health/state/pool-record.ts';
import { nameOf } from '../../kubernetes/api/manifest.ts';
import { type Node, PATHS } from '../../kubernetes/api/objects.ts';
import { type ListedToken, poolsWithValidToken } from '../../rollout/token.ts';
import { poolOf, replacementTaint } from '../../rules/pools.ts';
import { isLockHeld, POOLS } from '../../session/object-lock.ts';
import { suggest } from '../../util/advice.ts';
import { mapConcurrent } from '../../util/concurrency.ts';
import { ignoreBootstrapError } from '../../util/errors.ts';
import { oneLine } from '../../util/text.ts';

interface WorkerAccess {
  readonly api: ReadingApi;
  /** The user has read-only access, which allows reading the Nodes, but not the tokens or the records of pools. */
  readonly isReader?: boolean;
  readonly readTokens: () => Promise<readonly ListedToken[]>;
}

export const NO_WORKERS = { findings: [], notes: [], unchecked: [] };

/**
 * Checks for Nodes that several machines share, unfinished replacements and updates, and pools without a valid token. Only
 * `status` runs these checks, so they cannot stop a change.
 */
export async function observeWorkers({ api, isReader, readTokens }: WorkerAccess, nodes: readonly Node[]) {
  const pools = [...new Set(nodes.flatMap((node) => poolOf(node) ?? []))].sort();
  const [shared, stopped, tokens] = await Promise.all([
    findSharedNodes(api, nodes, Date.now()),
    isReader ? undefined : findStoppedReplacements(api, nodes).catch(ignoreBootstrapError),
    isReader || !pools.length ? undefined : readTokens().catch(ignoreBootstrapError),
  ]);

  const valid = poolsWithValidToken(tokens ?? [], Date.now());
  const isChecked = !pools.length || (stopped && tokens);
  return {
    findings: [...shared, ...(stopped ?? [])],
    notes: [...(tokens ? pools.filter((pool) => !valid.has(pool)).map(tokenNote) : []), ...updateNotes(nodes)],
    unchecked: isChecked ? [] : ['the tokens of the pools, and whether a replacement has stopped half way'],
  };
}

/**
 * The replacements that have stopped half way. A pool may have no Node left, so the records are listed.
 * @throws BootstrapError if they cannot be read
 */
async function findStoppedReplacements(api: ReadingApi, nodes: readonly Node[]): Promise<readonly Finding[]> {
  const names = (await api.list(PATHS.configMaps.in('kube-system'), { metadataOnly: true })).map(nameOf);
  const recorded = names
    .filter((name) => name.startsWith(RECORD_PREFIX))
    .map((name) => name.slice(RECORD_PREFIX.length));

  const taintedFor = (node: Node) => node.spec?.taints?.find(({ key }) => key === replacementTaint('').key)?.value;
  const pools = new Set([...recorded, ...nodes.flatMap((node) => taintedFor(node) ?? [])]);
  // while the lock is held, the replacement is still running
  if (!pools.size || (await isLockHeld(api, POOLS))) return [];

  const found = await mapConcurrent([...pools], async (pool) => {
    const { removals } = await readPoolRecord(api, pool);
    const tainted = nodes.filter((node) => taintedFor(node) === pool);
    if (!removals.length && !tainted.length) return [];

    return finding('error', 'replacement-stopped', {
      pool: oneLine(pool, 63),
      removed: removals.map(({ name }) => oneLine(name, 253)),
      cordoned: tainted.filter(({ spec }) => spec?.unschedulable).map(nameOf),
    });
  });
  return found.flat();
}

function updateNotes(nodes: readonly Node[]): readonly Note[] {
  const untested = nodes.filter(hasUpdateRecord).map(nameOf);
  if (!untested.length) return [];

  const [what, hint] = describeUntestedUpdate(untested);
  return [{ topic: 'update', text: `${what}. If it is no longer in progress, ${hint}` }];
}

const tokenNote = (pool: string): Note => ({
  topic: 'pool',
  text: `the bootstrap token of ${pool} has expired or was deleted, so no new machine can join. Give new machines the output of ${suggest(`bootstrap user-data --workers ${pool}`)}`,
});
