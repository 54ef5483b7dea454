import { join, resolve } from 'node:path';
import type { Workspace } from '../../operation/load-cluster.ts';
import { isEncrypted } from '../../pki/store.ts';
import { BootstrapError } from '../../util/errors.ts';
import { checkCopy } from '../../workflows/delivery/check-copy.ts';
import { readCompleteFiles } from '../../workflows/delivery/complete-files.ts';
import { recordCopy } from '../../workflows/delivery/record-copy.ts';
import { type DeliverySource, isComplete, sourceInMemory, sourceOnDisk } from '../../workflows/delivery/source.ts';
import type { OptionsOf } from '../command-parts.ts';
import type { PLAN_OPTIONS } from '../definitions/change.ts';
import { processIo, readStdin } from '../io.ts';
import { withRun } from '../run.ts';
import { unlock } from '../unlock.ts';
import { openForRenewal, workspace } from '../workspace.ts';

type CopyOptions = OptionsOf<typeof PLAN_OPTIONS>;

const MAX_REPORT_BYTES = 256 * 1024 * 1024;

/** `plan --before-copy` and `--after-copy`, which the recipes run: prints the pods that they must wait for. */
export async function planCopy(options: CopyOptions): Promise<number> {
  const { node: chosen = [], kubeconfig, afterCopy } = options;
  if (kubeconfig === undefined || !chosen.length || process.stdin.isTTY) {
    const message = `--${afterCopy ? 'after' : 'before'}-copy needs --kubeconfig, --node and the reports of the nodes`;
    throw new BootstrapError('usage', message, { hint: 'the scripts in docs/guides/deliver-files.md run it for you' });
  }

  const io = processIo(options);
  const space = workspace(options);
  const reports = String(await readStdin(MAX_REPORT_BYTES));
  await unlock(io, space);

  const request = { space, source: await openSource(space, options), kubeconfig, chosen, reports };
  const workflow = afterCopy ? recordCopy : checkCopy;
  const pods = await withRun(io, { command: 'bootstrap plan' }, (run) => workflow(run, request));
  const lines = pods.map(({ node, digest, name = '' }) => `${node} ${digest} ${name}`.trimEnd());
  io.result({ pods: pods.map((pod) => ({ ...pod })) }, () => lines);
  return 0;
}

async function openSource(space: Workspace, options: CopyOptions): Promise<DeliverySource> {
  const root = options.from === undefined ? join(space.dir, 'nodes') : resolve(options.from);
  if (isComplete(root) || !isEncrypted(join(space.dir, 'pki'))) return sourceOnDisk(space, root);

  // the recipe has got the same files from `render --out -`
  return sourceInMemory(await readCompleteFiles(await openForRenewal(options)));
}
