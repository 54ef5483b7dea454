import { storeCharts } from '../../operation/chart-archives.ts';
import { renderClusterDirectory } from '../../operation/cluster-directory.ts';
import { chosenNodes } from '../../operation/nodes.ts';
import {
  describePodChanges,
  planServeFolder,
  type ServePlan,
  servedData,
  serveFolder,
  warnIfUnpublished,
} from '../../operation/served-pods.ts';
import { BootstrapError, warning } from '../../util/errors.ts';
import { judgeErrors } from '../../workflows/rendered-errors.ts';
import type { OptionsOf } from '../command-parts.ts';
import type { RENDER_OPTIONS } from '../definitions/change.ts';
import { parseTime, reportDiagnostics } from '../output/format.ts';
import { noteRendered, renderedData, renderedDiff, renderedLines } from '../output/render-text.ts';
import { keyProgress, openForRenewal, withLock } from '../workspace.ts';

/** `render`: regenerates all files that depend on cluster.yaml and pki/, and certificates that no longer match them. */
export async function render(options: OptionsOf<typeof RENDER_OPTIONS>): Promise<number> {
  const { io, space, loaded, cluster } = await openForRenewal(options);
  const { quiet } = io;
  const { dryRun = false } = options;
  const { onlyCertificates } = loaded.context;
  if (options.publish && onlyCertificates) {
    const hint = 'fix the errors that `bootstrap config validate` lists';
    throw new BootstrapError('cluster-file', '--publish: the cluster has errors, so its pods cannot be rendered', {
      hint,
    });
  }
  const settings = {
    renewBefore: options.renewBefore === undefined ? undefined : parseTime('--renew-before', options.renewBefore),
    dryRun,
    comparesObjects: true,
    nodes: chosenNodes(cluster, options.node),
    onKey: keyProgress(io),
  };
  const { rejection, isRenewalDue } = await judgeErrors(space, options, loaded, settings.renewBefore);
  if (rejection && !isRenewalDue) throw rejection;
  const work = async () => {
    const rendered = await renderClusterDirectory(space, loaded, settings);
    const served =
      options.publish && !rejection ? planServeFolder({ space, loaded, rendered }, settings.nodes) : undefined;
    if (!dryRun) await served?.publish(settings.nodes);
    return { rendered, served };
  };
  const { rendered, served } = await (dryRun ? work() : withLock(space.dir, 'bootstrap render', io, work));
  io.progress('');
  if (rejection) {
    if (!dryRun) noteRendered(io, rendered);
    throw rejection;
  }
  if (!dryRun) await storeCharts(loaded.charts(), cluster, false);
  reportDiagnostics([...loaded.warnings, ...rendered.warnings], io);
  if (served)
    reportDiagnostics(
      served.warnings.map((text) => warning(text)),
      io,
    );
  else if (!onlyCertificates) reportDiagnostics(warnIfUnpublished({ space, loaded, rendered }, settings.nodes), io);
  const diff = dryRun && !quiet && !io.isData ? await renderedDiff(rendered, io.color) : '';
  if (dryRun && !rendered.objects && rendered.nodes.unchanged)
    io.note(`API objects were not compared; \`bootstrap plan${io.clusterFlags}\` shows their changes`);
  const objects = (rendered.objects ?? []).map(({ kind, name }) => ({ kind, name }));
  io.result({ ...renderedData(rendered), objects, ...(served && { served: servedData(served.changes) }) }, () => {
    const lines = renderedLines(rendered, { dryRun, summary: false });
    const next =
      dryRun || quiet || served || !(rendered.nodes.changes.length || objects.length)
        ? []
        : [`next: \`bootstrap plan${io.clusterFlags}\` shows the effect on the nodes`];
    const published = served ? describePublished(space.show(serveFolder({ space })), served, { dryRun }) : [];
    return [
      ...(diff ? [diff] : []),
      ...lines.slice(quiet ? -1 : 0),
      ...(quiet ? published.slice(0, 1) : published),
      ...next,
    ];
  });
  return 0;
}

/** A kubelet has the URL in its configuration only while it has pods by URL. */
const WHEN = {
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
    ...changes.map((change) => `  ${change.node}: ${describePodChanges(change)}, ${WHEN[change.kind]}`),
  ];
}
