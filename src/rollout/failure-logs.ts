import type { ManagedNode } from '../health/connect/managed-node.ts';
import { desiredPods } from '../health/pods/desired.ts';
import { hasOwnLog } from '../health/pods/problems.ts';
import { judgePod } from '../health/pods/verdict.ts';
import { runtimeOf } from '../health/state/node-state.ts';
import { isBlamed, type Pending, pendingText } from '../util/failed-check.ts';
import { NO_START_ERRORS, readStartErrors } from './control-plane/observer.ts';

/**
 * Collects the logs and the container runtime's errors that explain why a node has not become ready, for the error
 * message.
 */

/** Maximum length of a log line in messages: etcd logs complete traces in one line. */
const MAX_LINE = 400;
const LOG_LINES = 5;

/** The last log lines of the components listed in `pending`, except for those without any logs. */
export async function lastLogLines(node: ManagedNode, pending: readonly Pending[]): Promise<string> {
  const { agent } = node;
  const pods = blamedPods(node, pending);
  const runtime = pods.length ? await runtimeOf(node) : undefined;
  const components = pods.filter((pod) => hasOwnLog(judgePod(pod, { runtime }))).map(({ component }) => component);
  if (isBlamed('kubelet', pending)) components.unshift('kubelet');

  const readLog = async (pod: string) => ({ pod, text: await agent.logs(pod, LOG_LINES).catch(() => '') });
  const logs = await Promise.all(components.map(readLog));
  return logs
    .filter(({ text }) => text)
    .flatMap(({ pod, text }) => [`last lines of ${pod}:`, ...linesOf(text)])
    .join('\n');
}

/**
 * Why the failed pods in `pending` do not run; '' if unknown. Errors such as a failed image pull or a missing directory appear in
 * no container log, and there may be no API that reports them.
 */
export async function whyNotRunning(node: ManagedNode, pending: readonly Pending[]): Promise<string> {
  const blamed = blamedPods(node, pending);
  if (!blamed.length) return '';

  const { runtime, startErrors } = await readStartErrors(node, blamed).catch(() => NO_START_ERRORS);
  const lines: string[] = [];
  if (runtime !== undefined) lines.push(`the container runtime ${pendingText(runtime)}`);
  for (const { component, name } of blamed) {
    if (startErrors.has(name)) lines.push(`${component}: ${startErrors.get(name)}`);
  }
  return lines.join('\n');
}

const blamedPods = ({ fileSet }: ManagedNode, pending: readonly Pending[]) =>
  desiredPods(fileSet).filter(({ component }) => isBlamed(component, pending));

const linesOf = (text: string) => text.split('\n').map((line) => `  ${line.slice(0, MAX_LINE)}`);
