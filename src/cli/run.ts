import { setMaxListeners } from 'node:events';
import { join } from 'node:path';
import { closeAllNow } from '../machines/open-transport.ts';
import type { Workspace } from '../operation/load-cluster.ts';
import { type Run, startRun } from '../operation/run.ts';
import { writeFileAtomic } from '../util/atomic-file.ts';
import { BootstrapError } from '../util/errors.ts';
import { acquireLock } from '../util/lock.ts';
import { log } from '../util/log.ts';
import { count, secondsText } from '../util/text.ts';
import { checkTimeoutFactor } from '../util/timeouts.ts';
import { atMostEvery, type Io, onSignal } from './io.ts';
import { Interrupted, reportDiagnostics } from './output/format.ts';
import { isNews } from './output/repeats.ts';
import { outlivingStreams } from './streams.ts';
import { packageVersion, VERSION_FILE } from './workspace.ts';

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
export async function withRun<T>(io: Io, options: RunOptions, work: (run: Run) => Promise<T>): Promise<T> {
  const { command, locked, saying = 'stopping' } = options;
  checkTimeoutFactor();
  const lock = locked && acquireLock(locked.dir, command, new Date());

  const controller = new AbortController();
  // every pending request to a node adds a listener
  setMaxListeners(0, controller.signal);
  let status = 0;
  const ignoreSignals = onSignal((received) => {
    if (controller.signal.aborted) {
      closeAllNow();
      process.exit(received);
    }
    status = received;
    io.progress('');
    io.err(saying);
    controller.abort();
  });

  try {
    const run = startRun(command, { signal: controller.signal, onEvent: showProgress(io) });
    const result = await outlivingStreams(() => work(run));
    // only for `bootstrap version`: the command has succeeded even if this fails
    if (locked) await writeFileAtomic(join(locked.dir, VERSION_FILE), `${packageVersion()}\n`, 0o644).catch(() => {});
    return result;
  } catch (error) {
    if (!controller.signal.aborted) throw error;
    const said = error instanceof BootstrapError ? error : new BootstrapError('failed', 'interrupted');
    throw new Interrupted(said.message, { status, ...(said.hint !== undefined && { hint: said.hint }) });
  } finally {
    ignoreSignals();
    lock?.release();
  }
}

/** Milliseconds between two progress lines without a terminal. */
const PROGRESS_INTERVAL_MS = 15_000;

/** Milliseconds after which a wait that has not changed is printed again: CI systems end jobs that print nothing. */
const REMINDER_INTERVAL_MS = 60_000;

/** Without a terminal, a wait is printed when it is new, and as a reminder if it lasts. */
function waitPrinter(io: Io) {
  const began = performance.now();
  let printedAt = began;
  return {
    /** The command has printed something else. */
    postponeReminder: () => {
      printedAt = performance.now();
    },
    print: (text: string) => {
      const now = performance.now();
      const isNew = isNews(io, text);
      if (!isNew && now - printedAt < REMINDER_INTERVAL_MS) return;

      printedAt = now;
      io.progress('');
      io.note(isNew ? text : `${text} (${secondsText((now - began) / 1000)} since the start)`);
    },
  };
}

/** Shortens a text to one line of the terminal. */
function cutLine({ columns }: Pick<Io, 'columns'>, text: string): string {
  return text.length > columns - 1 ? `${text.slice(0, columns - 2)}…` : text;
}

/** Shows what the command is waiting for: in one line that is overwritten, or at intervals without a terminal. */
export function waitingLine(io: Io): (text: string) => void {
  const isDue = atMostEvery(PROGRESS_INTERVAL_MS);
  const waits = waitPrinter(io);
  return (text) => {
    if (!io.interactive && isDue('')) waits.print(text);
    io.progress(cutLine(io, text));
  };
}

/**
 * Prints the events of a workflow, each line beginning with its node. What the command is waiting for is shown in one line
 * that is overwritten.
 */
function showProgress(io: Io): Run['onEvent'] {
  const { bold, green, red, yellow } = io.color;
  let width = 0;
  let phase = '';
  const waits = waitPrinter(io);
  const waiting = new Map<string, string>();
  const show = () => io.progress(cutLine(io, [...waiting].map(([node, text]) => `${node}: ${text}`).join('   ')));
  const say = (text: string) => {
    io.progress('');
    io.note(text);
    waits.postponeReminder();
  };
  const sayOnce = (text: string) => {
    if (isNews(io, text)) say(text);
  };
  const withNode = (node: string, text: string) => {
    width = Math.max(width, node.length);
    return `${bold(node.padEnd(width))}  ${text}`;
  };
  const line = (node: string, text: string) => {
    say(withNode(node, text));
    waiting.delete(node);
    show();
  };
  const lineOnce = (node: string, text: string) => {
    if (isNews(io, [node, text].join())) line(node, text);
  };
  const briefly = (text: string) => (io.interactive ? io.progress(cutLine(io, text)) : waits.print(text));
  const isDue = atMostEvery(PROGRESS_INTERVAL_MS);
  const wait = (node: string, why: string, pending: readonly string[]) => {
    const text = `${why} ${pending[0] ?? ''}${pending.length > 1 ? ` (+${pending.length - 1})` : ''}`;
    if (!io.interactive && isDue(node)) waits.print(withNode(node, text));
    waiting.set(node, text);
    show();
  };
  return (event) => {
    switch (event.kind) {
      case 'waiting':
        return io.progress(cutLine(io, event.text));
      case 'note':
        // a later phase of a rotation may restart the same pods again
        if (!isNews(io, [phase, event.about, event.text].join())) return;
        return event.about === undefined ? say(event.text) : line(event.about, event.text);
      case 'progress':
        return briefly(event.text);
      case 'warning': {
        if (!isNews(io, event.text)) return;
        io.progress('');
        io.warn(event.text);
        if (event.hint) io.err(`  ${event.hint}`);
        return;
      }
      case 'diagnostics':
        io.progress('');
        return reportDiagnostics(event.diagnostics, io);
      case 'phase':
        phase = event.phase;
        return say(`${event.isVerified ? `${green('✓')} ${event.phase}` : bold(event.phase)}: ${event.text}`);
      case 'object': {
        const text = `${event.object} ${event.what}`;
        log('info', text);
        return event.isDetail && !io.verbose ? io.progress(cutLine(io, text)) : sayOnce(text);
      }
      case 'order':
        if (event.nodes.length < 2) return;
        return sayOnce(`${event.allAtOnce ? 'In parallel' : 'One at a time'}: ${event.nodes.join(', ')}`);
      case 'worker-order': {
        const [first, ...others] = event.nodes;
        const pace = event.atOnce > 1 ? `up to ${event.atOnce}` : 'one';
        if (others.length) sayOnce(`${first} first, then ${others.join(', ')}, ${pace} at a time`);
        return;
      }
      case 'staged':
        return line(event.node, `revision ${event.revision} copied to the node`);
      case 'gate':
        return wait(event.node, 'not safe to change yet:', event.pending);
      case 'leader-moved':
        return line(event.node, `etcd leadership transferred to ${event.to}`);
      case 'member':
        return line(event.node, MEMBER[event.state]);
      case 'runtime':
        return line(event.node, 'containerd runs with its new settings');
      case 'activated':
        return lineOnce(event.node, `${count(event.files, 'file')} installed${KUBELET[event.kubelet] ?? ''}`);
      case 'readiness':
        return wait(event.node, 'waiting for', event.pending);
      case 'unchecked':
        for (const what of event.what) lineOnce(event.node, `${yellow('not checked:')} ${what}`);
        return;
      case 'committed':
        return line(event.node, `${green('✓')} revision ${event.revision} is healthy (${event.seconds.toFixed(1)} s)`);
      case 'rolling-back':
        return line(event.node, `${red('✗')} ${event.why.join('; ')}: rolling back`);
      case 'kept': {
        const why = 'not rolled back, because the previous revision would not work either';
        return line(event.node, `${red('✗')} ${event.why.join('; ')}: ${why}`);
      }
      case 'rolled-back':
        return line(event.node, event.healthy ? 'rolled back, and healthy' : 'rolled back, but not healthy yet');
    }
  };
}

const MEMBER = {
  learner: 'added to etcd as a learner; becomes a voting member when it has caught up',
  voter: 'is a voting etcd member now',
  removed: 'removed from etcd',
} as const;

const KUBELET: Readonly<Record<string, string>> = {
  restart: ', kubelet restarted',
  reload: ', kubelet restarted with its new unit',
  start: ', kubelet started',
};
