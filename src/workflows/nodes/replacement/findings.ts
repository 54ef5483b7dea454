/**
 * A check of `nodes replace`. Some settings cannot work, and are rejected unless `spec.exceptions` accepts them (an
 * "exception"). During a replacement they are only warnings, so that a lost machine can still be replaced.
 */

import { clusterFileError } from '../../../config/load.ts';
import type { ClusterDirectory } from '../../../directory/cluster-directory.ts';
import type { Plan } from '../../../rollout/plan/types.ts';
import { asErrors } from '../../../rules/unsafe-settings.ts';

/**
 * A replacement also installs the pending edits of the cluster file on the other nodes. This keeps such a setting from
 * reaching them in that way.
 * @throws BootstrapError `cluster-file` if the plan adds a flag that needs an exception to another node
 */
export function rejectInstalledFindings({ workspace, config }: ClusterDirectory, plan: Plan, replaced: string): void {
  const changes = plan.nodes.filter(({ node }) => node !== replaced).flatMap(({ changes }) => changes);
  const lines = changes.flatMap(({ kind, diff = '' }) => (kind === 'change' ? diff.split('\n') : []));
  const added = lines.filter((line) => line.startsWith('+'));

  // `unsafe` marks the warnings about settings that need an exception
  const installed = config.warnings.filter(({ unsafe }) => {
    // for a flag, `setting` ends with a space and `--flag…`
    const flag = unsafe?.setting.match(/ (--.*)/)?.[1];
    return flag !== undefined && added.some((line) => line.includes(flag));
  });
  if (installed.length) throw clusterFileError(workspace.show(workspace.clusterFile), asErrors(installed));
}
