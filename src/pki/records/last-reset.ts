import { isoSeconds } from '../../util/text.ts';
import type { PkiStore } from '../store.ts';

/** Relative to `pki/`. Contains the time at which the user last removed the cluster, and so gave up its data. */
const LAST_RESET = 'last-reset';

/** ISO 8601; undefined if the cluster was never removed. */
export const readLastReset = (store: PkiStore): string | undefined =>
  /^\d{4}-[\d-]{5}T[\d:]{8}Z/.exec(store.read(LAST_RESET)?.text ?? '')?.[0];

export const recordReset = (store: PkiStore, now: number): Promise<void> =>
  store.write([{ path: LAST_RESET, content: `${isoSeconds(now)}\n` }]);
