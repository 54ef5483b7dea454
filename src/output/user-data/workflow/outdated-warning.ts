import { existsSync } from 'node:fs';
import { join } from 'node:path';
import type { ClusterOptions } from '../../../directory/load/load-cluster.ts';
import { USER_DATA } from '../../../directory/own-files.ts';
import type { Workspace } from '../../../directory/workspace.ts';
import { listed } from '../../../util/text.ts';

/**
 * The warning after a command has written `nodes/`; undefined if all files with user-data are up to date.
 * @param changed the paths in `nodes/` that it has changed
 */
export async function describeOutdatedUserData(
  workspace: Workspace,
  options: ClusterOptions,
  changed: readonly string[],
): Promise<string | undefined> {
  // return before the import, which most clusters do not need
  if (!existsSync(join(workspace.dir, USER_DATA))) return undefined;

  const { findOutdatedUserData } = await import('./outdated.ts');
  const files = (await findOutdatedUserData(workspace, options, changed)).map(workspace.show);
  return files.length ? `user-data is now outdated: ${listed(files, 8)}; regenerate or delete it` : undefined;
}
