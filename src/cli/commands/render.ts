import { describePodChanges, type ServePlan, servedData, serveFolder } from '../../operation/served-pods.ts';
import { type Rendered, renderDirectory } from '../../workflows/render/render.ts';
import type { OptionsOf } from '../command-parts.ts';
import type { RENDER_OPTIONS } from '../definitions/change.ts';
import { type Data, type Io, processIo } from '../io.ts';
import { parseTime, reportDiagnostics } from '../output/format.ts';
import { deliverySteps, noteRendered, renderedData, renderedDiff, renderedLines } from '../output/render-text.ts';
import { directoryAccess, keyProgress, workspace } from '../workspace.ts';

/** `render`: reads the options, runs the workflow, and prints its result. */
export async function render(options: OptionsOf<typeof RENDER_OPTIONS>): Promise<number> {
  const io = processIo(options);
  const space = workspace(options);
  const { dryRun = false } = options;
  const renewBefore = options.renewBefore === undefined ? undefined : parseTime('--renew-before', options.renewBefore);

  const access = directoryAccess(io, space, 'bootstrap render', options);
  const result = await renderDirectory(space, { ...options, dryRun, renewBefore, onKey: keyProgress(io) }, access);

  io.progress('');
  const { rendered } = result;
  if (result.kind === 'only renewed') {
    // the cluster file has errors, so only certificates were renewed
    if (!dryRun) noteRendered(io, rendered);
    throw result.rejection;
  }
  reportDiagnostics([...result.warnings, ...result.needsApply], io);
  if (dryRun && !rendered.objects && rendered.nodes.unchanged)
    io.note(`API objects were not compared; \`bootstrap plan${io.clusterFlags}\` shows their changes`);
  const text = io.isData ? [] : await renderText(result, dryRun, io);
  io.result(renderData(result), () => text);
  return 0;
}

function renderData({ rendered, published, needsApply }: Rendered): Data {
  const objects = (rendered.objects ?? []).map(({ kind, name }) => ({ kind, name }));
  const data = { ...renderedData(rendered), objects, needsApply: needsApply.map(({ message }) => message) };
  return published ? { ...data, served: servedData(published.changes) } : data;
}

async function renderText(result: Rendered, dryRun: boolean, io: Io): Promise<readonly string[]> {
  const { space, rendered, published } = result;
  const files = renderedLines(rendered, { dryRun, summary: false });
  const pods = published ? describePublished(space.show(serveFolder({ space })), published, { dryRun }) : [];
  if (io.quiet) return [...files.slice(-1), ...pods.slice(0, 1)];

  const lines = [...files, ...pods];
  if (dryRun) {
    const diff = await renderedDiff(rendered, io.color);
    if (diff) lines.unshift(diff);
  } else if (result.needsApply.length) {
    lines.push(
      '',
      'Next, if the cluster is running, follow the warnings. They compare with the previous files in nodes/.',
    );
    lines.push(`  To compare with the cluster: bootstrap plan${io.clusterFlags}`);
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
