import { join, resolve } from 'node:path';
import { mayHaveMachines } from '../../directory/records/endpoints.ts';
import { describePodChanges, type ServePlan, servedData, serveFolder } from '../../directory/write/served-pods.ts';
import { wasRendered } from '../../output/files/nodes-directory.ts';
import { directoryAccess } from '../../session/caller.ts';
import { parseTime } from '../../session/time-option.ts';
import { manualPage, suggest, suggestLine } from '../../util/advice.ts';
import { BootstrapError } from '../../util/errors.ts';
import { shellQuoted } from '../../util/posix-quote.ts';
import { readCompleteFiles } from '../../workflows/render/complete-files.ts';
import { type Rendered, renderDirectory, renderForReview } from '../../workflows/render/render.ts';
import type { OptionsOf } from '../command-parts.ts';
import type { RENDER_OPTIONS } from '../definitions/change.ts';
import { type Data, type Io, processIo } from '../io.ts';
import { rejectionsData, reportDiagnostics } from '../output/format.ts';
import { deliverySteps, noteRendered, renderedData, renderedDiff, renderedLines } from '../output/render-text.ts';
import { printCompletely } from '../streams.ts';
import { hasNoKeys } from '../unlock.ts';
import { callerOf, keyProgress, openForRenewal, workspaceFor } from '../workspace.ts';

/** `render`: reads the options, runs the workflow, and prints its result. */
export async function render(options: OptionsOf<typeof RENDER_OPTIONS>): Promise<number> {
  if (options.out === '-') return printFiles(options);

  const io = processIo(options);
  const workspace = workspaceFor(options);
  const { dryRun = false } = options;
  const renewBefore = options.renewBefore === undefined ? undefined : parseTime('--renew-before', options.renewBefore);

  const access = directoryAccess(callerOf(io), workspace, 'bootstrap render', options);
  const out = options.out === undefined ? undefined : resolve(options.out);
  const request = { ...options, out, dryRun, renewBefore, onKey: keyProgress(io) };
  // a user without access to the keys, such as a reviewer, can still do a dry run
  const isKeyless = dryRun && hasNoKeys(io, workspace);
  const result = await (isKeyless ? renderForReview(workspace, request) : renderDirectory(workspace, request, access));

  io.progress('');
  const { rendered } = result;
  if (result.kind === 'only renewed') {
    // the cluster file has errors, so only certificates were renewed
    if (!dryRun) noteRendered(io, rendered);
    throw result.rejection;
  }
  reportDiagnostics([...result.warnings, ...result.needsApply], io);
  if (isKeyless) io.note(noteWithoutKeys(result));
  if (mayHaveMachines(workspace)) io.note(NOT_COMPARED);
  // `objects` is undefined if they were not compared; that matters only if files were rendered before
  if (dryRun && !rendered.objects && rendered.nodes.unchanged)
    io.note(`API objects were not compared; ${suggest(`bootstrap plan${io.clusterFlags}`)} shows their changes`);
  const copy = out && workspace.show(out);
  const text = io.isData ? [] : await renderText(result, { dryRun, copy }, io);
  io.result(renderData(result, copy), () => text);
  return 0;
}

/**
 * `render` compares only with `nodes/`. That says little about the machines: it may be missing, or have an edit that no node has.
 */
const NOT_COMPARED = `the nodes were not compared: ${suggest('bootstrap apply')} or the delivery script decides on changes`;

function noteWithoutKeys({ workspace }: Rendered): string {
  const text = 'no keys can be read here, so secret files are left out';
  if (wasRendered(join(workspace.dir, 'nodes'))) return text;
  return `${text}. Without nodes/, all files are new; ${suggest('bootstrap plan --base HEAD')} shows the effect of an edit`;
}

/** `render --out -`: the files of `nodes/` with their keys. */
async function printFiles(options: OptionsOf<typeof RENDER_OPTIONS>): Promise<number> {
  if (process.stdout.isTTY)
    throw new BootstrapError('usage', '--out - prints private keys, and stdout is a terminal', {
      hint: 'pipe it to the program that needs them, or name a directory: --out DIR',
    });
  if (options.publish || options.renewBefore !== undefined)
    throw new BootstrapError('usage', '--out - writes nothing, so it cannot be used with --publish or --renew-before');

  const opened = await openForRenewal(options);
  const files = [...(await readCompleteFiles(opened))].map(([path, content]) => [path, content.toString('base64')]);
  await printCompletely(() =>
    opened.io.document(Buffer.from(`${JSON.stringify({ files: Object.fromEntries(files) })}\n`)),
  );
  return 0;
}

function renderData({ rendered, published, needsApply }: Rendered, out: string | undefined): Data {
  const objects = (rendered.objects ?? []).map(({ kind, name }) => ({ kind, name }));
  const data = {
    ...renderedData(rendered),
    objects,
    needsApply: needsApply.map(({ message }) => message),
    ...rejectionsData(needsApply.map(({ rejection }) => rejection)),
    ...(out && { out }),
  };
  return published ? { ...data, served: servedData(published.changes) } : data;
}

/** @param copy the directory of `--out` */
async function renderText(
  result: Rendered,
  { dryRun, copy }: { readonly dryRun: boolean; readonly copy: string | undefined },
  io: Io,
): Promise<readonly string[]> {
  const { workspace, rendered, published } = result;
  const files = renderedLines(rendered, { dryRun, groupsNodes: dryRun });
  const pods = published ? describePublished(workspace.show(serveFolder({ workspace })), published, { dryRun }) : [];
  if (io.quiet) return [...files.slice(-1), ...pods.slice(0, 1)];

  const lines = [...files, ...pods];
  if (copy) lines.push(`${copy}/ has all files with unencrypted keys; delete it after the delivery`);
  if (dryRun) {
    const diff = await renderedDiff(rendered, io.color);
    if (diff) lines.unshift(diff);
  } else if (result.needsApply.length) {
    lines.push(
      '',
      'Next, if the cluster is running, follow the warnings. They compare with the previous files in nodes/.',
    );
    lines.push(`  To compare with the cluster: ${suggestLine(`bootstrap plan${io.clusterFlags}`)}`);
  } else if (copy) {
    lines.push(
      '',
      `Next, run a delivery script (${manualPage('docs/guides/deliver-files.md')}), such as`,
      `  sh ${shellQuoted(`${copy}/.delivery/deliver.sh`)} NODE...`,
    );
  } else if (!published && (rendered.nodes.changes.length || rendered.objects?.length)) {
    lines.push(...deliverySteps(result, io));
  }
  return lines;
}

/**
 * When a change of a node's served pod list takes effect. A kubelet's configuration contains the URL only while the node has such
 * a list, so creating or removing the list also needs new files on the node.
 */
const TAKES_EFFECT = {
  create: 'when the kubelet runs with its files from nodes/ or user-data',
  change: 'when the kubelet next loads its URL',
  remove: 'when you have copied its files from nodes/ and restarted the kubelet',
} as const;

function describePublished(
  folder: string,
  { changes, outdated }: ServePlan,
  { dryRun }: { readonly dryRun: boolean },
): readonly string[] {
  if (!outdated.length) return [`${folder}/: no changes for kubelets`];
  return [
    `${folder}/: ${dryRun ? 'would update' : 'updated'} ${outdated.join(', ')}`,
    ...changes.map((change) => `  ${change.node}: ${describePodChanges(change)}, ${TAKES_EFFECT[change.kind]}`),
  ];
}
