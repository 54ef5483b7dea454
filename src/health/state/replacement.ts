/** Tracks whether the replacement of a control-plane machine is still in progress, in the cluster directory and in the API. */

import type { ObjectApi, RetryOptions } from '../../clients/api-retry.ts';
import { GENERATIONS, readGenerations } from '../../pki/records/generation.ts';
import { lastReplacementId, REPLACEMENT, type Replacement, readReplacement } from '../../pki/records/replacement.ts';
import type { PkiStore } from '../../pki/store.ts';
import { annotateRecord, recordAnnotation } from './bootstrap-config-map.ts';

type Store = Pick<PkiStore, 'read' | 'shown'>;

const replacementIdIn = (store: Store) => lastReplacementId(readGenerations(store.read(GENERATIONS)?.text ?? ''));

/**
 * The node replacement in progress according to this cluster directory; undefined if there is none, or another copy has finished it.
 * @throws ProbeError if the API does not respond
 */
export async function readOpenReplacement(api: ObjectApi, store: Store): Promise<Replacement | undefined> {
  const recorded = readReplacement(store);
  if (!recorded) return undefined;

  const finished = await recordAnnotation(api, 'finished-replacement');
  return finished === replacementIdIn(store) ? undefined : recorded;
}

/**
 * Marks the replacement as finished: first in the cluster, then in this directory. This adds no generation: if a pipeline then
 * discarded its copy of the cluster directory, all remaining copies would be out of date.
 * @throws ProbeError if the API does not accept it
 */
export async function endReplacement(api: ObjectApi, store: PkiStore, retry: RetryOptions): Promise<void> {
  await annotateRecord(api, 'finished-replacement', replacementIdIn(store), retry);
  if (store.read(REPLACEMENT)) await store.remove([REPLACEMENT]);
}
