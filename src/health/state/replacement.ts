import type { ObjectApi, RetryOptions } from '../../clients/api-retry.ts';
import { GENERATIONS, readGenerations } from '../../pki/records/generation.ts';
import { lastReplacementId, REPLACEMENT, type Replacement, readReplacement } from '../../pki/records/replacement.ts';
import type { PkiStore } from '../../pki/store.ts';
import { annotateRecord, recordAnnotation } from './generations.ts';

/**
 * This annotation of the ConfigMap `kube-system/bootstrap` has the ID of the last finished replacement. The end is not a generation: a
 * pipeline that discards its copy of the directory would leave only outdated ones.
 */
export const FINISHED_ANNOTATION = 'finished-replacement';

type Store = Pick<PkiStore, 'read' | 'shown'>;

const replacementIdIn = (store: Store) => lastReplacementId(readGenerations(store.read(GENERATIONS)?.text ?? ''));

/**
 * The replacement in this cluster directory, unless another copy has finished it.
 * @throws ProbeError if the API does not respond
 */
export async function readOpenReplacement(api: ObjectApi, store: Store): Promise<Replacement | undefined> {
  const recorded = readReplacement(store);
  if (!recorded) return undefined;

  const finished = await recordAnnotation(api, FINISHED_ANNOTATION);
  return finished === replacementIdIn(store) ? undefined : recorded;
}

/**
 * Records the end in the cluster, and then in this directory.
 * @throws ProbeError if the API does not accept it
 */
export async function endReplacement(api: ObjectApi, store: PkiStore, retry: RetryOptions): Promise<void> {
  await annotateRecord(api, FINISHED_ANNOTATION, replacementIdIn(store), retry);
  if (store.read(REPLACEMENT)) await store.remove([REPLACEMENT]);
}
