import { basename } from 'node:path';
import { isDnsLabel } from '../../kubernetes/values/names.ts';
import { VERSIONS } from '../../kubernetes/versions/default-versions.ts';
import { suggest } from '../../util/advice.ts';
import { type Diagnostic, errorAt, warningAt } from '../../util/errors.ts';
import type { JsonMap } from '../../util/json.ts';
import { isRounded } from '../read/numbers.ts';
import {
  asBoolean,
  asList,
  asObject,
  asText,
  at,
  fromJson,
  itemsOf,
  locate,
  type MapTree,
  mapValues,
  mergeTrees,
  type ScalarTree,
  setAt,
  type Tree,
} from '../tree.ts';

/** Checks and builds `spec.charts`, the Helm charts that `apply` installs. */

/** An entry of `spec.charts`, or Cilium as the network plugin. */
export interface Chart {
  /** Decides the order: charts and the files in `addons/` are sorted together by name. */
  readonly name: string;
  readonly release: string;
  readonly namespace: string;
  /** A name in `repository`, an `oci://` URL, or the path of an archive. */
  readonly chart: string;
  /** The URL of the Helm repository; '' for an archive or an `oci://` URL. */
  readonly repository: string;
  /** '' if it is left to a local archive. */
  readonly version: string;
  readonly values: JsonMap;
  readonly valuesFiles: readonly Tree[];
  /** `updates: never`: `apply` installs the chart, but does not update it later. */
  readonly isInstalledOnce: boolean;
  /** Its `crds/` is not applied. */
  readonly skipsDefinitions: boolean;
  /** Cilium is installed before the workers are updated, with values from the cluster file. */
  readonly isCilium: boolean;
  readonly at: Tree;
}

export const isArchive = (chart: string): boolean => chart.endsWith('.tgz') && !chart.includes('://');

/** `cilium` for `oci://quay.io/cilium/charts/cilium` and for `charts/cilium-1.19.5.tgz`. */
export const chartName = ({ chart }: Pick<Chart, 'chart'>): string =>
  basename(chart).replace(/(?:-v?\d+\.\d+\.\d+.*)?\.tgz$/, '');

/** Cilium first, if it is the network plugin. */
export function buildCharts(spec: Tree): readonly Chart[] {
  const plugin = ciliumEntry(spec);

  return [...(plugin ? [plugin] : []), ...asList(at(spec, ['charts']))].map((entry) => {
    const text = (field: string) => asText(at(entry, [field])) ?? '';
    return {
      name: text('name'),
      release: text('name').replace(/^\d+-/, ''),
      namespace: text('namespace'),
      chart: text('chart'),
      repository: text('repository'),
      version: text('version'),
      values: asObject(at(entry, ['values'])),
      valuesFiles: asList(at(entry, ['valuesFiles'])),
      isInstalledOnce: text('updates') === 'never',
      skipsDefinitions: asBoolean(at(entry, ['skipCRDs'])) === true,
      isCilium: entry === plugin,
      at: entry,
    };
  });
}

/** `spec.networking.cilium` in the form of an entry of `spec.charts`. */
function ciliumEntry(spec: Tree): Tree | undefined {
  const cilium = at(spec, ['networking', 'cilium']);
  if (!cilium || asText(at(spec, ['networking', 'plugin'])) !== 'cilium') return undefined;

  const source = at(cilium, ['chart']) ? {} : { chart: 'oci://quay.io/cilium/charts/cilium' };
  const defaults = fromJson({ name: 'cilium', namespace: 'kube-system', ...source }, cilium.path, cilium.origin);
  return mergeTrees(defaults, cilium);
}

/** Reads the `values` of charts as YAML 1.1, like Helm: without quotes, `yes` is true, and `0750` is octal. */
export function withHelmValues(spec: MapTree): MapTree {
  const converted = (tree: Tree): Tree =>
    tree.kind === 'scalar' ? { ...tree, value: helmValue(tree) } : mapValues(tree, converted);

  const chartPaths = [['networking', 'cilium'], ...asList(at(spec, ['charts'])).map((_, i) => ['charts', i])];
  return chartPaths.reduce((tree, chartPath) => {
    const values = at(tree, [...chartPath, 'values']);
    return values ? (setAt(tree, [...chartPath, 'values'], converted(values)) as MapTree) : tree;
  }, spec);
}

/** The value in YAML 1.1. `.inf` and `.nan` stay texts, because JSON has no such numbers. */
const helmValue = ({ value, inYaml11 = value, source }: ScalarTree) =>
  typeof inYaml11 === 'number' && !Number.isFinite(inYaml11) ? source : inYaml11;

/** Warns about scalars that Helm reads differently than they look. The messages do not quote numbers, which may be passwords. */
function* checkValues(tree: Tree): Generator<Diagnostic> {
  for (const item of itemsOf(tree)) yield* checkValues(item);
  if (tree.kind !== 'scalar') return;

  if (isRounded(tree)) yield warningAt(tree, 'Helm rounds a number of this size', 'put it in quotes');
  if (tree.inYaml11 === undefined) return;

  const { source, inYaml11: value } = tree;
  const number = /^[-+]?0\d/.test(source) ? 'an octal number' : 'a number';
  yield typeof value === 'boolean'
    ? warningAt(tree, `Helm reads ${source} as ${value}`, `write ${value}, or "${source}" for the text`)
    : warningAt(tree, `Helm reads this as ${number}`, 'write a decimal number, or put a text in quotes');
}

/** The longest name of a Helm release. */
const MAX_RELEASE_LENGTH = 53;

export function* checkCharts(spec: Tree): Generator<Diagnostic> {
  const [plugin, cilium] = ['plugin', 'cilium'].map((field) => at(spec, ['networking', field]));
  if (asText(plugin) === 'cilium' && !cilium)
    yield errorAt(
      plugin,
      "needs the version of Cilium's chart",
      `add \`cilium: {version: ${VERSIONS.cilium}}\` to spec.networking`,
    );
  if (cilium && asText(plugin) !== 'cilium') yield errorAt(cilium, 'has no effect', 'set `plugin: cilium`');

  const charts = buildCharts(spec);
  for (const chart of charts) {
    yield* checkSource(chart);
    yield* checkRelease(chart, charts);
    yield* checkChartValues(chart);
  }
}

function* checkSource({ chart, repository, at: entry }: Chart): Generator<Diagnostic> {
  const field = (name: string) => locate(entry, [name]);
  const isName = chart !== '' && !isArchive(chart) && !chart.startsWith('oci://');
  if (!at(entry, ['version']) && !isArchive(chart))
    yield errorAt(entry, 'needs "version", the exact version of the chart');
  if (isName && !repository) yield errorAt(field('chart'), 'needs "repository", the URL of its Helm repository');
  if (repository && !isName) yield errorAt(field('repository'), 'has no effect with an archive or an oci:// URL');
}

function* checkRelease(chart: Chart, charts: readonly Chart[]): Generator<Diagnostic> {
  const { release, namespace } = chart;
  const place = locate(chart.at, ['name']);
  // the schema has already reported a name that is not a DNS label
  if (release.length > MAX_RELEASE_LENGTH && isDnsLabel(release))
    yield errorAt(place, `is longer than the ${MAX_RELEASE_LENGTH} characters that Helm allows`);

  const first = charts.find((other) => other.release === release && other.namespace === namespace);
  if (first !== chart) yield errorAt(place, `${first?.at.path} is also the release ${namespace}/${release}`);
}

function* checkChartValues(chart: Chart): Generator<Diagnostic> {
  const values = at(chart.at, ['values']);
  if (values) yield* checkValues(values);

  for (const file of chart.valuesFiles) {
    const isEncryptedOutsideCharts = /^(?!charts\/).*\.age$/.test(asText(file) ?? '');
    if (isEncryptedOutsideCharts)
      yield errorAt(file, `an encrypted file must be in charts/, where ${suggest('bootstrap pki rekey')} finds it`);
  }
}
