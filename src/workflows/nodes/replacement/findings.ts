/**
 * A check of `nodes replace`. An "exception" is an entry of `spec.exceptions` that accepts a setting which would
 * otherwise be rejected.
 */

import { clusterFileError } from '../../../config/load.ts';
import type { ClusterDirectory } from '../../../directory/cluster-directory.ts';
import type { Plan } from '../../../rollout/plan/types.ts';
import { asErrors } from '../../../rules/unsafe-settings.ts';

/**
 * A replacement needs no exceptions, but it also installs the pending edits on the other nodes.
 * @throws BootstrapError `cluster-file` if it would give them a flag that needs an exception
 */
export function rejectInstalledFindings({ workspace, config }: ClusterDirectory, plan: Plan, replaced: string): void {
  const changes = plan.nodes.filter(({ node }) => node !== replaced).flatMap(({ changes }) => changes);
  const lines = changes.flatMap(({ kind, diff = '' }) => (kind === 'change' ? diff.split('\n') : []));
  const added = lines.filter((line) => line.startsWith('+'));

  // `unsafe` marks the warnings about settings that need an exception
  const installed = config.warnings.filter(({ unsafe }) => {
    const flag = unsafe?.setting.match(/ (--.*)/)?.[1];
    return flag !== undefined && added.some((line) => line.includes(flag));
  });
  if (installed.length) throw clusterFileError(workspace.show(workspace.clusterFile), asErrors(installed));
}
