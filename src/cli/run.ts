import { type Run, type RunOptions, runWorkflow } from '../session/run.ts';
import { BootstrapError, firstError } from '../util/errors.ts';
import { type Io, onSignal } from './io.ts';
import { Interrupted } from './output/format.ts';
import { showProgress } from './output/progress.ts';
import { outlivingStreams } from './streams.ts';

/**
 * Runs a workflow that uses the network, and stops it gracefully. The first signal aborts it, so that it can release its
 * locks; the second one exits immediately. A closed stdout or stderr does not stop it.
 * @param work gets `followsKilledRun`: whether an earlier command was killed while it held the directory's lock
 * @throws Interrupted after a signal, with the message of the workflow; otherwise the errors of the workflow
 */
export async function withRun<T>(
  io: Io,
  options: RunOptions,
  work: (run: Run, followsKilledRun: boolean) => Promise<T>,
): Promise<T> {
  // the message at the first signal
  const { saying = 'stopping' } = options;
  // imported here, because commands that only generate files must not load src/machines
  const { closeAllNow } = await import('../machines/open-transport.ts');

  const controller = new AbortController();
  let signalStatus = 0;
  using _signalHandlers = onSignal((received) => {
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
    const control = { signal: controller.signal, onEvent: showProgress(io) };
    return await runWorkflow(options, control, (...started) => outlivingStreams(() => work(...started)));
  } catch (thrown) {
    const error = firstError(thrown);
    if (!controller.signal.aborted) throw error;

    const { message, hint } = error instanceof BootstrapError ? error : new BootstrapError('failed', 'interrupted');
    throw new Interrupted(message, { status: signalStatus, ...(hint !== undefined && { hint }) });
  }
}
