import type { HistoryEntry } from '../../session/history.ts';
import { count, listed } from '../../util/text.ts';
import { readHistory, readHistoryThroughApi } from '../../workflows/read-history.ts';
import type { ReaderOptions } from '../command-parts.ts';
import { pick } from '../io.ts';
import { revisionsText } from '../output/apply-text.ts';
import { table } from '../output/format.ts';
import { withRun } from '../run.ts';
import { openCluster } from '../workspace.ts';

/** `history`: shows who has changed the cluster, when, from which git commit, and with which result. */
export async function history(options: ReaderOptions): Promise<number> {
  const { kubeconfig } = options;
  const opened = await openCluster(options, 'keep');
  const { io, cluster } = opened;
  const {
    entries,
    silent: apiError,
    unreachable,
  } = await withRun(io, { command: 'bootstrap history' }, async (run) =>
    kubeconfig === undefined
      ? readHistory(run, { ...opened, fallsBackToApi: true })
      : { entries: await readHistoryThroughApi(run, { ...opened, kubeconfig }), silent: undefined, unreachable: [] },
  );

  io.progress('');
  if (apiError !== undefined)
    io.warn(`cannot connect to the API, so only the revisions on the nodes are shown: ${apiError}`);
  if (unreachable.length) io.warn(`unreachable over SSH, so their revisions are not shown: ${listed(unreachable, 9)}`);

  io.result({ cluster: cluster.name, changes: entries.map(entryData) }, () => {
    if (entries.length) return historyText(entries);
    return apiError === undefined ? 'no changes are recorded' : 'no revisions were found on the nodes';
  });
  return 0;
}

const entryData = (entry: HistoryEntry) =>
  pick(entry, 'begun', 'ended', 'by', 'command', 'commit', 'modified', 'revisions', 'restarted', 'objects', 'error');

export function historyText(entries: readonly HistoryEntry[]): string {
  const rows = entries.map((entry) => {
    const { begun, by, command = '-', commit, modified } = entry;
    const minute = begun.slice(0, 16).replace('T', ' ');
    const mark = modified ? '+' : '';
    const from = commit === undefined ? '-' : `${commit.slice(0, 12)}${mark}`;
    return [minute, by, command, from, resultText(entry)];
  });

  const text = table(['TIME (UTC)', 'BY', 'COMMAND', 'COMMIT', 'RESULT'], rows);
  return entries.some(({ modified }) => modified) ? `${text}\n\n+ with uncommitted changes` : text;
}

function resultText({ ended, revisions = {}, restarted = [], objects = 0, error }: HistoryEntry): string {
  if (ended === undefined) return 'not finished: the command was killed, or is still running';

  const nodes = Object.entries(revisions);
  const parts: string[] = [];
  if (nodes.length) parts.push(revisionsText(nodes));
  if (restarted.length && error === undefined) parts.push(`restarted ${listed(restarted, 9)}`);
  if (objects) parts.push(count(objects, 'API object'));

  const done = parts.join('; ');
  if (error === undefined) return done || 'done';
  return done ? `failed: ${error} (${done})` : `failed: ${error}`;
}
