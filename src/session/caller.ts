/** The interface through which a workflow reaches its caller, which is the command line or the library. */

import type { DirectoryAccess } from '../directory/cluster-directory.ts';
import { type KeyReader, unlockCopiesFor, unlockFor } from '../directory/keys/unlock.ts';
import type { Workspace } from '../directory/workspace.ts';
import { acquireLock } from '../util/lock.ts';
import type { Run, RunOptions } from './run.ts';

/** What differs between the command line and the library: prompts, output and signals. */
export interface Caller extends KeyReader {
  /** Runs `work`, and releases the lock afterwards. */
  holding<T>(lock: { release(): void }, command: string, work: () => Promise<T>): Promise<T>;
  /** Calls `runWorkflow` in run.ts. */
  withRun<T>(options: RunOptions, work: (run: Run, followsKilledRun: boolean) => Promise<T>): Promise<T>;
}

/**
 * Runs `work` with the lock on the directory.
 * @throws BootstrapError `locked` if another command holds the lock, and the errors of `work`
 */
export async function withLockFor<T>(caller: Caller, dir: string, command: string, work: () => Promise<T>): Promise<T> {
  return caller.holding(acquireLock(dir, command, new Date()), command, work);
}

/**
 * For workflows that only change the cluster directory.
 * @param pki a directory with more keys to decrypt
 */
export function directoryAccess(
  caller: Caller,
  workspace: Workspace,
  command: string,
  { dryRun, pki }: { readonly dryRun?: boolean | undefined; readonly pki?: string | undefined },
): DirectoryAccess {
  return {
    async decryptKeys(cluster) {
      await unlockFor(caller, workspace, cluster);
      if (pki !== undefined) await unlockCopiesFor(caller, workspace, [pki]);
    },
    withLock: (work) => (dryRun ? work() : withLockFor(caller, workspace.dir, command, work)),
  };
}
