import type { Run } from '../../session/run.ts';
import { placedMessage } from '../../util/errors.ts';
import { pendingText, startsWithSentence } from '../../util/failed-check.ts';
import { log } from '../../util/log.ts';
import type { Problem } from '../../util/problem.ts';
import { count, secondsText } from '../../util/text.ts';
import { atMostEvery, type Io } from '../io.ts';
import { reportDiagnostics } from './format.ts';
import { isNews } from './repeats.ts';

/** Shows the progress of a running workflow. */

type RunEvent = Parameters<Run['onEvent']>[0];
type NodeEvent = Extract<RunEvent, { node: string }>;
type EventOf<Kind> = Extract<RunEvent, { kind: Kind }>;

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
    // there is only one kind of message, so its key is empty
    if (!io.interactive && isDue('')) waits.print(text);
    io.progress(cutLine(io, text));
  };
}

/**
 * Prints the events of a workflow, each line beginning with its node. What the command is waiting for is shown in one line
 * that is overwritten.
 */
export function showProgress(io: Io): Run['onEvent'] {
  const printer = linePrinter(io);
  let phase = '';

  return (event) => {
    switch (event.kind) {
      case 'waiting':
        return io.progress(cutLine(io, event.text));
      case 'note':
        // the key includes the phase, because a later phase of a rotation may repeat a note, such as a restart of the same pods
        if (isNews(io, [phase, event.about, event.text].join())) printer.say(event.text, event.about);
        return;
      case 'progress':
        return printer.sayBriefly(event.text);
      case 'warning':
        return showWarning(event, io);
      case 'diagnostics':
        io.progress('');
        return reportDiagnostics(event.diagnostics, io);
      case 'phase':
        phase = event.phase;
        return printer.say(phaseText(event, io));
      case 'object':
        return showObject(event, printer, io);
      case 'order':
      case 'worker-order':
        if (event.nodes.length > 1) printer.sayOnce(orderText(event));
        return;
      default:
        return showNodeEvent(event, printer, io);
    }
  };
}

type LinePrinter = ReturnType<typeof linePrinter>;

/** Prints lines above the progress line, which shows what each node is waiting for. */
function linePrinter(io: Io) {
  const waits = waitPrinter(io);
  const isDue = atMostEvery(PROGRESS_INTERVAL_MS);
  const waiting = new Map<string, string>();
  let nodeWidth = 0;

  function withNode(node: string, text: string): string {
    nodeWidth = Math.max(nodeWidth, node.length);
    return `${io.color.bold(node.padEnd(nodeWidth))}  ${text}`;
  }

  function showWaiting(): void {
    const parts = [...waiting].map(([node, text]) => `${node}: ${text}`);
    io.progress(cutLine(io, parts.join('   ')));
  }

  /** A line about a node also ends its wait. */
  function say(text: string, node?: string): void {
    io.progress('');
    io.note(node === undefined ? text : withNode(node, text));
    waits.postponeReminder();
    if (node === undefined) return;

    waiting.delete(node);
    showWaiting();
  }

  function sayOnce(text: string, node?: string): void {
    const key = node === undefined ? text : `${node},${text}`;
    if (isNews(io, key)) say(text, node);
  }

  /** On a terminal, the text is shown only until the next progress line replaces it. */
  function sayBriefly(text: string): void {
    if (io.interactive) io.progress(cutLine(io, text));
    else waits.print(text);
  }

  function wait(node: string, why: string, [first = '', ...more]: readonly string[]): void {
    const text = more.length ? `${why} ${first} (+${more.length})` : `${why} ${first}`;
    if (!io.interactive && isDue(node)) waits.print(withNode(node, text));
    waiting.set(node, text);
    showWaiting();
  }

  return { say, sayOnce, sayBriefly, wait };
}

function showWarning(warning: Problem, io: Io): void {
  const text = placedMessage(warning);
  if (!isNews(io, text)) return;

  io.progress('');
  io.warn(text);
  if (warning.hint) io.err(`  ${warning.hint}`);
}

function showObject({ object, what, isDetail }: EventOf<'object'>, { sayOnce }: LinePrinter, io: Io): void {
  const text = `${object} ${what}`;
  log('info', text);
  if (isDetail && !io.verbose) io.progress(cutLine(io, text));
  else sayOnce(text);
}

function phaseText({ phase, text, isVerified }: EventOf<'phase'>, { color }: Io): string {
  const label = isVerified ? `${color.green('✓')} ${phase}` : color.bold(phase);
  return `${label}: ${text}`;
}

function orderText(event: EventOf<'order' | 'worker-order'>): string {
  if (event.kind === 'order') return `${event.allAtOnce ? 'In parallel' : 'One at a time'}: ${event.nodes.join(', ')}`;

  const [first, ...others] = event.nodes;
  const pace = event.atOnce > 1 ? `up to ${event.atOnce}` : 'one';
  return `${first} first, then ${others.join(', ')}, ${pace} at a time`;
}

function showNodeEvent(event: NodeEvent, { say, sayOnce, wait }: LinePrinter, io: Io) {
  const { green, red, yellow } = io.color;
  const { node } = event;

  switch (event.kind) {
    case 'staged':
      return say(`revision ${event.revision} copied to the node`, node);
    case 'gate':
      return wait(node, 'not safe to change yet:', event.pending);
    case 'leader-moved':
      return say(`etcd leadership transferred to ${event.to}`, node);
    case 'member':
      return say(MEMBER_TEXTS[event.state], node);
    case 'runtime':
      return say('containerd runs with its new settings', node);
    case 'activated':
      return sayOnce(`${count(event.files, 'file')} installed${KUBELET_SUFFIXES[event.kubelet] ?? ''}`, node);
    case 'readiness': {
      const introduction = startsWithSentence(event.pending) ? 'waiting:' : 'waiting for';
      return wait(node, introduction, event.pending.map(pendingText));
    }
    case 'unchecked':
      for (const what of event.what) sayOnce(`${yellow('not checked:')} ${what}`, node);
      return;
    case 'committed':
      return say(`${green('✓')} revision ${event.revision} is healthy (${event.seconds.toFixed(1)} s)`, node);
    case 'rolling-back':
      return say(`${red('✗')} ${event.why.join('; ')}: rolling back`, node);
    case 'kept': {
      const why = 'not rolled back, because the previous revision would not work either';
      return say(`${red('✗')} ${event.why.join('; ')}: ${why}`, node);
    }
    case 'rolled-back':
      return say(event.healthy ? 'rolled back, and healthy' : 'rolled back, but not healthy yet', node);
  }
}

const MEMBER_TEXTS = {
  learner: 'added to etcd as a learner; becomes a voting member when it has caught up',
  voter: 'is a voting etcd member now',
  removed: 'removed from etcd',
} as const;

const KUBELET_SUFFIXES: Readonly<Record<string, string>> = {
  restart: ', kubelet restarted',
  reload: ', kubelet restarted with its new unit',
  start: ', kubelet started',
};
