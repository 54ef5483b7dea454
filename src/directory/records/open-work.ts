import { existsSync } from 'node:fs';
import { join } from 'node:path';
import { recordedInput } from '../../output/files/rendered-index.ts';
import { REPLACEMENT } from '../../pki/records/replacement.ts';
import { JOURNAL } from '../../pki/rotation/journal.ts';
import { loadUnchecked } from '../load/load-cluster.ts';
import { rejectOutsidePaths } from '../own-files.ts';
import type { Workspace } from '../workspace.ts';

/**
 * Open work is a rotation or a machine replacement that has begun, but not finished. Commands that continue it check whether the user has
 * edited the cluster since.
 */

/** Whether a rotation or the replacement of a machine has begun. */
export const hasOpenWork = ({ dir }: Workspace): boolean =>
  [JOURNAL, REPLACEMENT].some((name) => existsSync(join(dir, 'pki', name)));

/** Whether the input with this digest was edited since `nodes/` was rendered. */
export function inputState(workspace: Workspace, input: string): 'unchanged' | 'edited' | 'unknown' {
  const root = join(workspace.dir, 'nodes');
  rejectOutsidePaths(workspace, root);
  const recorded = recordedInput(root);
  if (recorded === undefined) return 'unknown';
  return recorded === input ? 'unchanged' : 'edited';
}

/** Whether a command continues a rotation or replacement with an unedited cluster file, and so needs no entry in `spec.exceptions`. */
export const continuesOpenWork = async (workspace: Workspace): Promise<boolean> =>
  hasOpenWork(workspace) && inputState(workspace, (await loadUnchecked(workspace, {})).input) !== 'edited';
