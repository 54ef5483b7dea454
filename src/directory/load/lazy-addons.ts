import type { Cluster } from '../../config/cluster.ts';
import type { Addon } from '../../render/cluster/addons.ts';
import type { OwnAddons, RenderedChart } from '../../render/cluster/charts.ts';
import { BootstrapError } from '../../util/errors.ts';
import { HelmMissing, hasHelm } from '../../util/run-helm.ts';
import type { Workspace } from '../workspace.ts';
import { loadAddons, loadCharts } from './addons.ts';
import { storeCharts } from './chart-archives.ts';
import type { ClusterOptions } from './load-cluster.ts';
import { renderCharts } from './render-charts.ts';

/**
 * Functions that read `addons/` and the charts on first use, because most commands need neither.
 * @param missing one error for each addon that this clone lacks, because git ignores it
 */
export function lazyAddons(
  workspace: Workspace,
  cluster: Cluster,
  options: ClusterOptions,
  missing: readonly BootstrapError[],
): OwnAddons {
  let cache: { readonly found: readonly Addon[] | undefined } | undefined;
  const addons = () => {
    // encrypted files may have been decrypted in the meantime
    if (!cache || cache.found?.some(({ locked }) => locked)) cache = { found: loadAddons(workspace, cluster) };
    return cache.found;
  };

  const charts = () => loadCharts(workspace, cluster, options.retry);
  const render = async (): Promise<readonly RenderedChart[]> => {
    if (!cluster.charts.length) return [];
    if (!(await hasHelm()))
      return charts().map((each) => ({
        ...each,
        objects: [],
        definitions: [],
        failure: new HelmMissing(),
        lacksHelm: true,
      }));

    await storeCharts(charts(), cluster, options.frozen === true);
    return renderCharts(charts(), addons() ?? [], cluster);
  };

  let rendered: Promise<readonly RenderedChart[]> | undefined;
  const renderOnce = () => {
    rendered ??= render();
    return rendered;
  };

  // whether an object that is in no file may be deleted; if a file is missing from this clone, the object may still be in it
  const prunes = (object: string) => {
    const [first] = missing;
    if (!options.prune || !first) return options.prune === true;
    throw new BootstrapError('refused', `--prune would delete ${object}, but ${first.message}`, {
      hint: first.hint ?? '',
    });
  };

  return { addons, charts, renderCharts: renderOnce, prunes };
}
