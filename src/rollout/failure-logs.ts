import type { ManagedNode } from '../health/connect/managed-node.ts';
import { desiredPods } from '../health/pods/desired.ts';
import { hasOwnLog } from '../health/pods/problems.ts';
import { judgePod } from '../health/pods/verdict.ts';
import { runtimeOf } from '../health/state/node-state.ts';
import { isBlamed, type Pending } from '../util/failed-check.ts';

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

export const blamedPods = ({ fileSet }: ManagedNode, pending: readonly Pending[]) =>
  desiredPods(fileSet).filter(({ component }) => isBlamed(component, pending));

const linesOf = (text: string) => text.split('\n').map((line) => `  ${line.slice(0, MAX_LINE)}`);
