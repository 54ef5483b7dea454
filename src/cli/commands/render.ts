import { storeCharts } from '../../operation/chart-archives.ts';
import { renderClusterDirectory } from '../../operation/cluster-directory.ts';
import { chosenNodes } from '../../operation/nodes.ts';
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
  const settings = {
    renewBefore: options.renewBefore === undefined ? undefined : parseTime('--renew-before', options.renewBefore),
    dryRun,
    comparesObjects: true,
    nodes: chosenNodes(cluster, options.node),
    onKey: keyProgress(io),
  };
  const { rejection, isRenewalDue } = await judgeErrors(space, options, loaded, settings.renewBefore);
  if (rejection && !isRenewalDue) throw rejection;
  const work = () => renderClusterDirectory(space, loaded, settings);
  const rendered = await (dryRun ? work() : withLock(space.dir, 'bootstrap render', io, work));
  io.progress('');
  if (rejection) {
    if (!dryRun) noteRendered(io, rendered);
    throw rejection;
  }
  if (!dryRun) await storeCharts(loaded.charts(), cluster, false);
  reportDiagnostics([...loaded.warnings, ...rendered.warnings], io);
  const diff = dryRun && !quiet && !io.isData ? await renderedDiff(rendered, io.color) : '';
  if (dryRun && !rendered.objects && rendered.nodes.unchanged)
    io.note(`API objects were not compared; \`bootstrap plan${io.clusterFlags}\` shows their changes`);
  const objects = (rendered.objects ?? []).map(({ kind, name }) => ({ kind, name }));
  io.result({ ...renderedData(rendered), objects }, () => {
    const lines = renderedLines(rendered, { dryRun, summary: false });
    const next =
      dryRun || quiet || !(rendered.nodes.changes.length || objects.length)
        ? []
        : [`next: \`bootstrap plan${io.clusterFlags}\` shows the effect on the nodes`];
    return [...(diff ? [diff] : []), ...lines.slice(quiet ? -1 : 0), ...next];
  });
  return 0;
}
