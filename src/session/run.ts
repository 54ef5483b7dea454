/** `Run` is what every workflow that uses the network gets: progress, warnings and interruption. This file starts one. */

import { setMaxListeners } from 'node:events';
import { join } from 'node:path';
import { VERSION_FILE } from '../directory/own-files.ts';
import type { Workspace } from '../directory/workspace.ts';
import { packageVersion } from '../directory/workspace.ts';
import type { ApplyEvent } from '../rollout/events.ts';
import type { WorkerContext } from '../rollout/workers/roll-out.ts';
import { writeFileAtomic } from '../util/atomic-file.ts';
import { BootstrapError, type Diagnostic, errorText } from '../util/errors.ts';
import { acquireLock, thisUser } from '../util/lock.ts';
import { log, recordSpan } from '../util/log.ts';
import type { Problem } from '../util/problem.ts';
import { checkTimeoutFactor } from '../util/timeouts.ts';

/** Progress events of a workflow. `src/cli` prints them. */
type RunEvent =
  | ApplyEvent
  /** Something was done. `about`: the node or phase at the start of the line. */
  | { readonly kind: 'note'; readonly text: string; readonly about?: string }
  /** A note that later ones supersede: a terminal shows only the latest. */
  | { readonly kind: 'progress'; readonly text: string }
  | ({ readonly kind: 'warning' } & Problem)
  | { readonly kind: 'diagnostics'; readonly diagnostics: readonly Diagnostic[] }
  /** A phase of a rotation has started, or was finished and verified. */
  | { readonly kind: 'phase'; readonly phase: string; readonly text: string; readonly isVerified: boolean }
  /** What the workflow is waiting for; '' if nothing. */
  | { readonly kind: 'waiting'; readonly text: string };

/** One run of a workflow. Each step is reported and logged with its duration, unless the user has interrupted the run before. */
export interface Run {
  /** The holder that is recorded in locks: `bootstrap apply by ann@desk (process 4711)`. */
  readonly who: string;
  readonly signal: AbortSignal;
  readonly onEvent: (event: RunEvent) => void;
  /** @param name shown to the user while the step runs */
  step<T>(name: string, work: () => Promise<T>): Promise<T>;
  /**
   * Something was done.
   * @param about the node at the start of the line
   */
  note(text: string, about?: string): void;
  warn(message: string, hint?: string): void;
  /** Replaces the text that shows what the run is waiting for; '' if nothing. */
  waiting(text: string): void;
}

export type RolloutTimes = Pick<
  WorkerContext,
  'readySeconds' | 'bootSeconds' | 'confirmSeconds' | 'gate' | 'maxUnavailable'
>;

/** @param command e.g. `bootstrap apply` */
export function startRun(command: string, { signal, onEvent }: Pick<Run, 'signal' | 'onEvent'>): Run {
  const waiting = (text: string) => onEvent({ kind: 'waiting', text });

  return {
    who: `${command} by ${thisUser()} (process ${process.pid})`,
    signal,
    onEvent,
    waiting,

    note: (text, about) => {
      log('info', about === undefined ? text : `${about}: ${text}`);
      onEvent({ kind: 'note', text, ...(about !== undefined && { about }) });
    },

    warn: (message, hint) => {
      log('info', `warning: ${message}`);
      onEvent({ kind: 'warning', message, hint });
    },

    step: async (name, work) => {
      if (signal.aborted) throw new BootstrapError('failed', 'interrupted');

      const began = performance.now();
      const ended = (how: string) =>
        log('info', `${name}: ${how} after ${((performance.now() - began) / 1000).toFixed(1)} s`);
      log('info', name);
      waiting(name);

      try {
        const result = await work();
        ended('done');
        return result;
      } catch (error) {
        ended(`failed (${errorText(error)})`);
        throw error;
      } finally {
        waiting('');
        recordSpan(name, began);
      }
    },
  };
}

export interface RunOptions {
  /** Shown to others while it holds the locks, such as `bootstrap apply`. */
  readonly command: string;
  /** The cluster directory to lock, if the command changes it or the machines. */
  readonly locked?: Pick<Workspace, 'dir'> | undefined;
  /** The message at the first signal. */
  readonly saying?: string | undefined;
}

/**
 * Runs a workflow that uses the network, with the lock of the directory if it changes something.
 * @param work its `followsKilledRun` is true if the previous command was killed, and left its lock behind
 */
export async function runWorkflow<T>(
  { command, locked }: RunOptions,
  control: Pick<Run, 'signal' | 'onEvent'>,
  work: (run: Run, followsKilledRun: boolean) => Promise<T>,
): Promise<T> {
  checkTimeoutFactor();
  // 0 removes the limit, because every pending request to a node adds a listener
  setMaxListeners(0, control.signal);

  using resources = new DisposableStack();
  const lock = locked && resources.adopt(acquireLock(locked.dir, command, new Date()), (held) => held.release());

  const result = await work(startRun(command, control), lock?.wasAbandoned === true);
  // records which version has changed the cluster. Only `bootstrap version` reads it, so a failure is ignored
  if (locked) await writeFileAtomic(join(locked.dir, VERSION_FILE), `${packageVersion()}\n`, 0o644).catch(() => {});
  return result;
}
