import type { Cluster } from '../config/cluster.ts';
import type { ClusterDirectory } from '../directory/cluster-directory.ts';
import { needsKeys } from '../directory/keys/unlock.ts';
import { loadChecked } from '../directory/load/check-cluster.ts';
import type { ClusterOptions } from '../directory/load/load-cluster.ts';
import { openWorkspace, type Workspace, type WorkspaceOptions } from '../directory/workspace.ts';
import { type Caller, withLockFor } from '../session/caller.ts';
import { suggest } from '../util/advice.ts';
import { loadForRenewal } from '../workflows/certs/load.ts';
import type { CommonOptions, ReaderOptions } from './command-parts.ts';
import { type Io, onSignal, processIo } from './io.ts';
import { withRun } from './run.ts';
import { keyReaderOf, unlock } from './unlock.ts';

/** The first steps of most commands: find the cluster directory, load the cluster, and lock the directory. */

/** @throws BootstrapError `usage` if `--dir` is not a directory, or a profile does not exist */
export function workspaceFor(options: WorkspaceOptions): Workspace {
  // no option affects the prompt for a passphrase
  return openWorkspace(keyReaderOf(processIo({})), options);
}

/** What nearly every command needs: output, paths, and a validated cluster. */
export interface OpenedCluster extends ClusterDirectory {
  readonly io: Io;
  readonly cluster: Cluster;
}

/**
 * Loads and checks the cluster file, and decrypts the keys if the command needs them.
 * @param use how strict the checks are. `install`: for commands that install the settings. `keep`: for commands that install
 * none, so errors in the settings are only warnings. `keep-pods`: only invalid static pods of the user, and settings that need an
 * entry in `spec.exceptions`, are warnings.
 * @throws BootstrapError with all errors in the cluster file, or if encrypted keys cannot be decrypted
 */
export async function openCluster(
  options: ReaderOptions & ClusterOptions,
  use: 'install' | 'keep' | 'keep-pods' = 'install',
): Promise<OpenedCluster> {
  const io = processIo(options);
  const workspace = workspaceFor(options);
  const config = await loadChecked(workspace, options, undefined, use);
  if (needsKeys(workspace, options.kubeconfig)) await unlock(io, workspace, config.cluster);
  return { io, workspace, config, cluster: config.cluster };
}

/**
 * Like `openCluster`, for commands that renew certificates: errors that do not affect certificates are warnings.
 * @throws BootstrapError with errors in the identities of the nodes, or if encrypted keys cannot be decrypted
 */
export async function openForRenewal(options: CommonOptions) {
  const io = processIo(options);
  const workspace = workspaceFor(options);
  const config = await loadForRenewal(callerOf(io), workspace, options);
  return { io, workspace, config, cluster: config.cluster };
}

/**
 * Runs `work` with the lock on the directory, and releases it at once if the user interrupts. Files written until then are
 * complete, and the same command resumes.
 * @throws BootstrapError `locked` if another command holds the lock, and the errors of `work`
 */
export async function withLock<T>(dir: string, command: string, io: Io, work: () => Promise<T>): Promise<T> {
  return withLockFor(callerOf(io), dir, command, work);
}

/** What workflows need from their caller, for this terminal: prompts, warnings, and the handling of Ctrl-C. */
export const callerOf = (io: Io): Caller => ({
  ...keyReaderOf(io),
  holding: (lock, command, work) => runAndRelease(lock, command, io, work),
  withRun: (options, work) => withRun(io, options, work),
});

async function runAndRelease<T>(
  lock: { release(): void },
  command: string,
  io: Io,
  work: () => Promise<T>,
): Promise<T> {
  using _lock = { [Symbol.dispose]: () => lock.release() };
  using _signalHandlers = onSignal((status) => {
    lock.release();
    io.progress('');
    io.err(`interrupted; run ${suggest(command)} again to resume`);
    process.exit(status);
  });

  return await work();
}

/** Shows the number of generated keys; RSA keys take a second or two each. */
export function keyProgress(io: Io): (made: number) => void {
  return (made) => io.progress(`${made} keys generated`);
}
