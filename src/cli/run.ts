import { setMaxListeners } from 'node:events';
import { join } from 'node:path';
import type { Workspace } from '../operation/load-cluster.ts';
import { VERSION_FILE } from '../operation/own-files.ts';
import { type Run, startRun } from '../operation/run.ts';
import { writeFileAtomic } from '../util/atomic-file.ts';
import { BootstrapError } from '../util/errors.ts';
import { acquireLock } from '../util/lock.ts';
import { checkTimeoutFactor } from '../util/timeouts.ts';
import { type Io, onSignal } from './io.ts';
import { Interrupted } from './output/format.ts';
import { showProgress } from './output/progress.ts';
import { outlivingStreams } from './streams.ts';
import { packageVersion } from './workspace.ts';

interface RunOptions {
  /** Shown to others while it holds the locks, such as `bootstrap apply`. */
  readonly command: string;
  /** The cluster directory to lock, if the command changes it or the machines. */
  readonly locked?: Pick<Workspace, 'dir'> | undefined;
  /** The message at the first signal. */
  readonly saying?: string;
}

/**
 * Runs a workflow that uses the network, and stops it gracefully. The first signal aborts it, so that it can release its
 * locks; the second one exits immediately. A closed stdout or stderr does not stop it.
 * @throws Interrupted after a signal, with the message of the workflow; otherwise the errors of the workflow
 */
export async function withRun<T>(
  io: Io,
  options: RunOptions,
  work: (run: Run, followsKilledRun: boolean) => Promise<T>,
): Promise<T> {
  const { command, locked, saying = 'stopping' } = options;
  checkTimeoutFactor();
  // imported here, because commands that only generate files must not load src/machines
  const { closeAllNow } = await import('../machines/open-transport.ts');
  const lock = locked && acquireLock(locked.dir, command, new Date());

  const controller = new AbortController();
  // 0 removes the limit, because every pending request to a node adds a listener
  setMaxListeners(0, controller.signal);
  let signalStatus = 0;
  const removeSignalHandlers = onSignal((received) => {
    if (controller.signal.aborted) {
      closeAllNow();
      process.exit(received);
    }
    signalStatus = received;
    io.progress('');
    io.err(saying);
    controller.abort();
  });

  try {
    const run = startRun(command, { signal: controller.signal, onEvent: showProgress(io) });
    const result = await outlivingStreams(() => work(run, lock?.wasAbandoned === true));
    // records which version has changed the cluster. Only `bootstrap version` reads it, so a failure is ignored
    if (locked) await writeFileAtomic(join(locked.dir, VERSION_FILE), `${packageVersion()}\n`, 0o644).catch(() => {});
    return result;
  } catch (error) {
    if (!controller.signal.aborted) throw error;

    const { message, hint } = error instanceof BootstrapError ? error : new BootstrapError('failed', 'interrupted');
    throw new Interrupted(message, { status: signalStatus, ...(hint !== undefined && { hint }) });
  } finally {
    removeSignalHandlers();
    lock?.release();
  }
}
