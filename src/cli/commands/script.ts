import { join, resolve } from 'node:path';
import type { Workspace } from '../../directory/workspace.ts';
import { type Decision, decide } from '../../output/script/workflow/decide.ts';
import { type DeliverySource, isComplete, sourceInMemory, sourceOnDisk } from '../../output/script/workflow/source.ts';
import { isEncrypted } from '../../pki/store.ts';
import { rolloutTimes } from '../../session/rollout-times.ts';
import { parseTime } from '../../session/time-option.ts';
import { manualPage, plainText } from '../../util/advice.ts';
import { BootstrapError } from '../../util/errors.ts';
import { scaled } from '../../util/timeouts.ts';
import { readCompleteFiles } from '../../workflows/render/complete-files.ts';
import type { OptionsOf } from '../command-parts.ts';
import type { PLAN_OPTIONS } from '../definitions/change.ts';
import { processIo, readStdin } from '../io.ts';
import { withRun } from '../run.ts';
import { printCompletely } from '../streams.ts';
import { unlock } from '../unlock.ts';
import { openForRenewal, workspaceFor } from '../workspace.ts';

/** The command through which the delivery scripts get their decisions. src/output/script/workflow/decide.ts describes the exchange. */

type CopyOptions = OptionsOf<typeof PLAN_OPTIONS>;

const MAX_REPORT_BYTES = 256 * 1024 * 1024;

/**
 * `plan --before-copy`, which the delivery scripts run before each *turn*, the update of the next nodes. It reads the nodes'
 * reports from stdin, and prints what to do next. Its output can contain keys.
 */
export async function planCopy(options: CopyOptions): Promise<number> {
  const { node: chosen = [], kubeconfig } = options;
  if (kubeconfig === undefined || !chosen.length || process.stdin.isTTY || process.stdout.isTTY)
    throw new BootstrapError('usage', '--before-copy needs --kubeconfig, --node and the reports of the nodes', {
      hint: `the scripts in ${manualPage('docs/guides/deliver-files.md')} run it for you`,
    });

  const io = processIo(options);
  const workspace = workspaceFor(options);
  const input = String(await readStdin(MAX_REPORT_BYTES));
  await unlock(io, workspace);

  const request = { workspace, source: await openSource(workspace, options), kubeconfig, chosen, input, timesFor };
  const decision = await withRun(io, { command: 'bootstrap plan' }, (run) => decide(run, request));
  await printCompletely(() =>
    io.document(Buffer.from(`${plainText(io.isData ? asJson(decision) : asLines(decision))}\n`)),
  );
  return 0;
}

/**
 * The times for a script's `--timeout`. An unconfirmed node rolls back five minutes after it, as with the defaults of `apply`.
 */
function timesFor(timeout: string | undefined) {
  const confirmTimeout = timeout && `${Math.ceil(parseTime('--timeout', timeout) / 1000) + scaled(300)}s`;
  return rolloutTimes(timeout && confirmTimeout ? { timeout, confirmTimeout } : {});
}

function asJson({ scripts, turn, ...rest }: Decision): string {
  const withContents = turn.map(({ node, summary, files }) => ({
    node,
    summary,
    files: files.map(({ path, content }) => ({ path, content: content.toString('base64') })),
  }));
  return JSON.stringify({ ...rest, scripts: Object.fromEntries(scripts), turn: withContents });
}

/** The decision for deliver.sh, which cannot parse JSON: one line for each item, beginning with its kind. */
const asLines = ({ library, scripts, turn, asked, result }: Decision): string =>
  [
    `library ${library}`,
    ...[...scripts].map(([node, script]) => `script ${node} ${script}`),
    ...turn.flatMap(({ node, summary, inbox, files }) => [
      `update ${node} ${summary}`,
      `inbox ${node} ${inbox}`,
      ...files.map(({ path }) => `file ${node} ${path}`),
    ]),
    ...asked.map((node) => `ask ${node}`),
    `done ${result}`,
  ].join('\n');

/** The files to deliver. With encrypted keys, `nodes/` lacks the secret files, so the complete set is then built in memory. */
async function openSource(workspace: Workspace, options: CopyOptions): Promise<DeliverySource> {
  const root = options.from === undefined ? join(workspace.dir, 'nodes') : resolve(options.from);
  if (isComplete(root) || !isEncrypted(join(workspace.dir, 'pki'))) return sourceOnDisk(workspace, root);

  return sourceInMemory(await readCompleteFiles(await openForRenewal(options)));
}
