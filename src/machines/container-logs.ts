import type { ContainerLog, LogLine } from './agent.ts';

/** A log line in the CRI format: `2026-11-24T00:39:35.773Z stderr F text`; P: the next line continues it. */
const LINE = /^(\S+) (stdout|stderr) ([FP])(?: (.*))?$/s;

/** Parses the output of `node.sh container-logs`: for each container a tab-separated header line, followed by its log lines. */
export function parseContainerLogs(output: string): readonly ContainerLog[] {
  const logs: (Omit<ContainerLog, 'lines'> & { readonly lines: LogLine[] })[] = [];
  const partialLines = new Map<string, string>();
  for (const line of output.split('\n')) {
    const [word, container = '', uid = '', attempt, size] = line.split('\t');
    if (word === 'container' && size !== undefined) {
      logs.push({ container, uid, attempt: Number(attempt), size: Number(size), lines: [] });
      partialLines.clear();
      continue;
    }

    if (line === '') continue;
    const [, time = '', stream, kind, text = ''] = LINE.exec(line) ?? [];
    if (stream !== 'stdout' && stream !== 'stderr') {
      // not in the CRI format, passed on unchanged
      logs.at(-1)?.lines.push({ time: '', stream: 'stdout', text: line });
    } else if (kind === 'P') {
      partialLines.set(stream, `${partialLines.get(stream) ?? ''}${text}`);
    } else {
      logs.at(-1)?.lines.push({ time, stream, text: `${partialLines.get(stream) ?? ''}${text}` });
      partialLines.delete(stream);
    }
  }
  return logs;
}
