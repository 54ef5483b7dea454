/**
 * The step of `nodes replace --user-data` (see prepare.ts) that lets later commands know of the unfinished replacement.
 */

import { isDeepStrictEqual } from 'node:util';
import { retryFor } from '../../../clients/api-retry.ts';
import { type RenderedCluster, renderClusterDirectory } from '../../../directory/cluster-directory.ts';
import { rosterOf } from '../../../directory/write/certificates.ts';
import { generationsObject } from '../../../health/state/generations.ts';
import { addGeneration } from '../../../pki/records/generation.ts';
import { REPLACEMENT, REPLACEMENT_OF, type Replacement, writeReplacement } from '../../../pki/records/replacement.ts';
import { applyObjects } from '../../../rollout/objects/apply-objects.ts';
import type { Run } from '../../../session/run.ts';
import { thisUser } from '../../../util/lock.ts';
import { scaled } from '../../../util/timeouts.ts';
import type { LockedAccess, PlanWithChange } from './plan.ts';

/**
 * Records the replacement in the cluster directory and the API, and renders the files of the new machine.
 *
 * It also adds a "generation": an entry in the history of the cluster's CAs and nodes, which both the directory and the
 * cluster store. Other copies of the directory lack that entry, and are thus rejected as outdated: they would render the
 * old files.
 */
export async function recordReplacement(
  run: Run,
  { store, node, api, signal }: LockedAccess,
  { workspace, config, rendered }: RenderedCluster,
  { step, observed, change }: PlanWithChange,
): Promise<void> {
  const { own, others, recorded } = observed;
  // the ID of the voting member that is removed: from this run, or from the record of an earlier one; empty if unknown
  let oldMemberId = recorded?.node === node ? recorded.oldMemberId : '';
  if (step.kind === 'remove' && step.member.voter) oldMemberId = step.member.id;
  const replacement: Replacement = {
    node,
    oldMemberId,
    initialCluster: [...others, own].flatMap(({ entries }) => entries),
  };

  await api.holdLock();
  await change.write();
  if (change.isEdit) run.note(`${change.current.shown}: ${change.summary}`);

  if (!isDeepStrictEqual(replacement, recorded)) {
    // first delete the record of a replacement that another copy of the directory has finished: the new generation would reopen it
    if (!recorded && store.read(REPLACEMENT)) await store.remove([REPLACEMENT]);
    const state = new Set([...rendered.trust.trust, ...rosterOf(config.cluster)]);
    await addGeneration(store, state, {
      since: new Date().toISOString(),
      by: thisUser(),
      what: REPLACEMENT_OF + node,
    });
    await writeReplacement(store, replacement);
  }

  const { trust } = await renderClusterDirectory(workspace, config, {});
  await applyObjects(
    api,
    { objects: [generationsObject(trust, config.cluster)], nodes: [] },
    { signal, retry: retryFor(scaled(60), signal) },
  );
}
