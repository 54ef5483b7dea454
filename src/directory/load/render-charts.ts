import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { gzipSync } from 'node:zlib';
import type { Cluster } from '../../config/cluster.ts';
import { type Addon, type AddonObject, isDefinition, readAddon } from '../../render/cluster/addons.ts';
import { type LoadedChart, type RenderedChart, releaseName, valuesForHelm } from '../../render/cluster/charts.ts';
import { mapConcurrent } from '../../util/concurrency.ts';
import { BootstrapError } from '../../util/errors.ts';
import { below, listAt, textAt } from '../../util/json.ts';
import { runHelm } from '../../util/run-helm.ts';
import { disposableRunDir } from '../../util/run-program.ts';
import { packFiles } from '../../util/tar.ts';
import { openChart } from './chart-archives.ts';

/**
 * Renders charts without a cluster. In `.Capabilities`, they see the kinds that files and charts define, as they will in the cluster.
 * @throws BootstrapError if an archive is not this version of a chart
 */
export async function renderCharts(
  charts: readonly LoadedChart[],
  addons: readonly Addon[],
  cluster: Cluster,
): Promise<readonly RenderedChart[]> {
  const fileApis = apisOf(addons.flatMap(({ objects }) => objects));

  // first, with only the kinds that files define
  const firstPass = await mapConcurrent(charts, async (chart) => {
    const { files } = await openChart(chart);
    const rendered = await helmTemplate(chart, cluster, fileApis, !chart.skipsDefinitions);
    // a failed rendering returns no CustomResourceDefinitions, but other charts may need them
    const lacksDefinitions = rendered.failure && !chart.skipsDefinitions;
    const definitions = lacksDefinitions ? await definitionsIn(files, chart, cluster) : rendered.definitions;

    const texts = [...files].filter(([path]) => !path.includes('crds/')).map(([, content]) => content);
    const mentions = (word: string) => texts.some((text) => text.includes(word));
    const hasPackedSubchart = files.keys().some((path) => path.endsWith('.tgz'));
    // templates query the cluster with `.Capabilities.APIVersions` or `lookup`; packed subcharts are not searched, so they might too
    const needsCluster = hasPackedSubchart || ['APIVersions', 'lookup'].some(mentions);
    return { mentions, chart: { ...chart, ...rendered, definitions, needsCluster } };
  });

  const chartApis = apisOf(firstPass.flatMap(({ chart }) => [...chart.definitions, ...chart.objects]));
  const added = chartApis.filter((api) => !fileApis.includes(api));
  const groups = [...new Set(added.map((api) => api.replace(/\/.*/, '')))];

  // then again, if a chart may depend on the kinds that charts define
  return mapConcurrent(firstPass, async ({ mentions, chart }) => {
    const mayUseAdded = chart.needsCluster && groups.some((group) => chart.failure || mentions(group));
    if (!mayUseAdded) return chart;

    const { failure: _, ...rest } = chart;
    return {
      ...rest,
      ...(await helmTemplate(chart, cluster, [...fileApis, ...added], false)),
      definitions: chart.definitions,
    };
  });
}

/** `example.com/v1` and `example.com/v1/Route` for each served version of a CustomResourceDefinition. */
function apisOf(objects: readonly AddonObject[]): readonly string[] {
  const apis = objects.filter(isDefinition).flatMap(({ data }) =>
    listAt(data, 'spec', 'versions').flatMap((version) => {
      const api = `${textAt(data, 'spec', 'group')}/${textAt(version, 'name')}`;
      return below(version, 'served') === false ? [] : [api, `${api}/${textAt(data, 'spec', 'names', 'kind')}`];
    }),
  );
  return [...new Set(apis)].filter((api) => /^[\w./-]+$/.test(api));
}

/** Helm starts the output of each file with this comment. */
const SOURCE = /^(?=---\n# Source: )/m;
const FROM_CRDS = /^---\n# Source: [^/\n]+(?:\/charts\/[^/\n]+)*\/crds\//;

async function helmTemplate(
  chart: LoadedChart,
  { version }: Cluster,
  apis: readonly string[],
  includesDefinitions: boolean,
): Promise<Pick<RenderedChart, 'definitions' | 'objects' | 'failure'>> {
  const { archive, release, namespace, secrets } = chart;
  const options = [`--namespace=${namespace}`, `--kube-version=${version.text}`, '--skip-tests'];
  for (const api of apis) options.push(`--api-versions=${api}`);
  if (includesDefinitions) options.push('--include-crds');
  const what = `${releaseName(chart)} cannot be rendered`;
  const values = valuesForHelm(chart);

  try {
    const output = await runHelm(['template', release, archive, ...options], { what, values, secrets });
    const parts = output.split(SOURCE);
    const objectsOf = (some: readonly string[]) => readAddon(chart.name, what, Buffer.from(some.join(''))).objects;
    const definitions = objectsOf(parts.filter((part) => FROM_CRDS.test(part)));
    return { definitions, objects: objectsOf(parts.filter((part) => !FROM_CRDS.test(part))) };
  } catch (failure) {
    if (!(failure instanceof BootstrapError)) throw failure;
    return { definitions: [], objects: [], failure };
  }
}

/**
 * The objects in `crds/` of a chart that fails to render, found by rendering a copy without templates. `helm show crds` would also
 * include those of disabled subcharts.
 */
async function definitionsIn(files: ReadonlyMap<string, Buffer>, chart: LoadedChart, cluster: Cluster) {
  const kept = [...files].filter(([path]) => !/^(?:charts\/[^/]+\/)*templates\//.test(path));
  using dir = disposableRunDir(undefined);
  const archive = join(dir.path, 'chart.tgz');
  const entries = kept.map(([path, content]) => ({ path: `chart/${path}`, content }));
  writeFileSync(archive, gzipSync(await packFiles(entries)));
  return (await helmTemplate({ ...chart, archive }, cluster, [], true)).definitions;
}
