/**
 * A marker file in the cluster directory, which tells a repeated `recover --from` that its snapshot is already
 * restored.
 */

import { readFileSync, statSync } from 'node:fs';
import { join } from 'node:path';
import { SNAPSHOT_FOLDERS } from '../../directory/snapshot-files.ts';
import type { Workspace } from '../../directory/workspace.ts';
import { removeFiles, writeFileAtomic } from '../../util/atomic-file.ts';
import { makeFolderOf } from '../backup/snapshot.ts';

/**
 * This file exists between the restore and the end of `recover --from`, so that the same command resumes after an interruption instead
 * of failing. Its first line is the snapshot. Its second line, which earlier releases did not write, is the ID of the restored etcd
 * cluster; another restore changes that ID.
 */
const markPath = ({ dir }: Workspace): string => join(dir, SNAPSHOT_FOLDERS[0], '.restored');

/** Milliseconds after which the same command is a new request. */
const RESUMED_MS = 24 * 3600_000;

export async function markRestored(workspace: Workspace, from: string, clusterId: string): Promise<void> {
  await makeFolderOf(markPath(workspace), workspace.dir);
  await writeFileAtomic(markPath(workspace), `${from}\n${clusterId}`, 0o600);
}

export const unmarkRestored = (workspace: Workspace): Promise<void> => removeFiles([markPath(workspace)]);

/**
 * Whether an interrupted run has restored this snapshot.
 * @param clusterIds of the members that respond
 */
export function isMarkedRestored(workspace: Workspace, from: string, clusterIds: readonly string[]): boolean {
  const since = statSync(markPath(workspace), { throwIfNoEntry: false })?.mtimeMs ?? 0;
  if (Date.now() - since >= RESUMED_MS) return false;

  const [source, id] = readFileSync(markPath(workspace), 'utf8').split('\n');
  return source === from && (id === undefined || clusterIds.includes(id));
}
