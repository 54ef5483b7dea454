import { existsSync } from 'node:fs';
import { join } from 'node:path';
import type { Workspace } from '../directory/workspace.ts';
import { describeOutdatedUserData } from '../output/user-data/workflow/outdated-warning.ts';
import { readReplaced, undeliveredByNode } from '../pki/records/undelivered.ts';
import { openPlainStore } from '../pki/store.ts';
import type { CommonOptions } from './command-parts.ts';
import { processIo } from './io.ts';
import { reportRenewal, warnOfUndelivered } from './output/undelivered-text.ts';

type WatchOptions = CommonOptions & { readonly apply?: boolean; readonly renewBefore?: string };

/**
 * Tracks what a command writes to `nodes/`, and reports the consequences once, at its end. Until then, the command may write the
 * files several times, undo that, or fail halfway. There are three reports: user-data that is now outdated, renewed certificates
 * that the nodes do not have yet ("undelivered"), and values of `--set` and `--profile` that the cluster file does not keep.
 * @param command the last word of its name, such as `renew` for `certs renew`
 */
export function watchNodes(command: string, options: WatchOptions) {
  // set once the command has rendered nodes/, even without changes
  let renderedWorkspace: Workspace | undefined;
  // set if the user-data must be checked at the end
  let workspaceToCheck: Workspace | undefined;
  const changedPaths = new Set<string>();
  // if `init` creates the cluster file, it writes --set and --profile to it, so they need no note
  const hadClusterFile = existsSync(options.file ?? join(options.dir ?? '.', 'cluster.yaml'));

  return {
    onNodesWritten(workspace: Workspace, paths: readonly string[]): void {
      renderedWorkspace = workspace;
      // without changes, only `render` checks the user-data: other commands run from timers, which must then stay silent
      if (paths.length || command === 'render') workspaceToCheck = workspace;
      for (const path of paths) changedPaths.add(path);
    },

    reportUndelivered(): void {
      // `user-data` reports undelivered certificates itself, because it may render only in memory
      if (!renderedWorkspace || command === 'user-data') return;

      const undelivered = undeliveredByNode(readReplaced(openPlainStore(renderedWorkspace.dir)), new Date());
      const installs = command === 'apply' || options.apply;
      const hasRenewed = changedPaths.size > 0 && (command === 'renew' || options.renewBefore !== undefined);
      if (hasRenewed && !installs) reportRenewal(processIo(options), undelivered);
      else warnOfUndelivered(processIo(options), undelivered);
    },

    async warnOfOutdatedUserData(): Promise<void> {
      const text = workspaceToCheck && (await describeOutdatedUserData(workspaceToCheck, options, [...changedPaths]));
      if (text) processIo(options).warn(text);
    },

    async noteOverrides(): Promise<void> {
      // `user-data` does not save the effects of these options
      if (!renderedWorkspace || !changedPaths.size || !hadClusterFile || command === 'user-data') return;

      const io = processIo(options);
      const file = renderedWorkspace.show(renderedWorkspace.clusterFile);
      if (options.set) io.note(`note: --set applies to this run only; to keep its settings, add them to ${file}`);
      if (!options.profile) return;

      const { unsavedProfiles } = await import('../directory/load/unsaved-profiles.ts');
      const line = unsavedProfiles(renderedWorkspace, options.profile)?.join(', ');
      if (line)
        io.note(`note: --profile applies to this run only; to keep it, add \`profiles: [${line}]\` to spec in ${file}`);
    },
  };
}
