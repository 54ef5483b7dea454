import { suggest } from '../../../util/advice.ts';
import { BootstrapError, EXIT_STATUS } from '../../../util/errors.ts';
import type { Json } from '../../../util/json.ts';
import { type NodeLogs, type PodLogs, readPodLogs } from '../../../workflows/static-pods/inspect.ts';
import type { OptionsOf } from '../../command-parts.ts';
import type { PODS_LOGS_OPTIONS } from '../../definitions/pods.ts';
import { type Io, processIo } from '../../io.ts';
import { withRun } from '../../run.ts';
import { openPods } from './list.ts';

/** `pods logs`: prints the logs of a static pod from the nodes that run it. */

export type PodsLogsOptions = OptionsOf<typeof PODS_LOGS_OPTIONS>;

export async function logs(options: PodsLogsOptions, name: string): Promise<number> {
  const io = processIo(options);
  const { container, follow = false, previous = false } = options;
  if (follow && (io.isData || previous)) {
    const other = io.isData ? `-o ${options.output}` : '--previous';
    throw new BootstrapError('usage', `--follow cannot be used with ${other}`);
  }

  const lines = tailOf(options.tail);
  const context = await openPods(options);
  const isNodeChosen = Boolean(options.node?.length);

  let isFound: boolean | undefined;
  const show = (found: PodLogs) => {
    if (io.isData) io.result(logData(found), () => '');
    else print(io, found.nodes);

    // with --follow, `show` is called repeatedly; only the first call decides whether logs were found
    if (isFound !== undefined) return;
    isFound = found.nodes.some((each) => each.logs.length);
    if (!isFound) reportNoLogs(io, found, options);
  };

  const isReached = await withRun(io, { command: 'bootstrap pods logs' }, (run) =>
    readPodLogs(run, context, { name, isNodeChosen, lines, previous, container, follow, show }),
  );
  if (!isReached) return EXIT_STATUS.unreachable;
  return isFound ? 0 : EXIT_STATUS.failed;
}

function print(io: Io, found: readonly NodeLogs[]): void {
  for (const { node, logs: written } of found) {
    for (const { container, lines } of written) {
      const prefix = linePrefix(found, node, container);
      if (lines.length) io.out(lines.map(({ text }) => `${prefix}${withoutControlCodes(text)}`).join('\n'));
    }
  }
}

function reportNoLogs(io: Io, { pod, nodes }: PodLogs, { previous, container }: PodsLogsOptions): void {
  const where = nodes.length > 3 ? `${nodes.length} nodes` : nodes.map(({ node }) => node).join(', ');
  const subject = container ? `${pod}, container ${container},` : pod;
  const what = previous ? `no logs of a previous run of ${pod} on ${where}` : `no logs of ${subject} on ${where}`;
  io.err(`${what}; ${suggest('bootstrap pods list')} shows whether it is running`);
}

function tailOf(text = '20'): number {
  if (/^\d{1,7}$/.test(text)) return Number(text);
  throw new BootstrapError('usage', `--tail ${text}: must be a number of lines`);
}

/** The prefix of each line: node and container, if there are several. */
export function linePrefix(all: readonly NodeLogs[], node: string, container: string): string {
  const names: string[] = [];
  if (all.length > 1) names.push(node);
  if (all.some(({ logs }) => logs.length > 1)) names.push(container);
  return names.length ? `${names.join(' ')}: ` : '';
}

const ANSI_ESCAPE = /\x1b\[[0-9;?]*[ -/]*[@-~]/g;
const CONTROLS_EXCEPT_TAB = /[^\P{Cc}\t]+/gu;

/** Removes colours and control characters from a log line. */
export function withoutControlCodes(text: string): string {
  return text.replace(ANSI_ESCAPE, '').replace(CONTROLS_EXCEPT_TAB, ' ');
}

function logData({ pod, nodes }: PodLogs): Json {
  return {
    pod,
    logs: nodes.flatMap(({ node, logs: written }) =>
      written.map(({ container, attempt, lines }) => ({
        node,
        container,
        attempt,
        lines: lines.map(({ time, stream, text }) => ({ time, stream, text })),
      })),
    ),
  };
}
