import { existsSync, readdirSync, readFileSync } from 'node:fs';
import { basename, dirname, join } from 'node:path';
import { runHelm } from '../clients/helm.ts';
import { type Chart, isArchive } from '../config/charts.ts';
import type { Cluster } from '../config/cluster.ts';
import { readBytes } from '../config/read-file.ts';
import { locate } from '../config/tree.ts';
import { readManifest } from '../kubernetes/manifest.ts';
import { makeRunDir, removeRunDir } from '../machines/run-program.ts';
import { MAX_ADDON_BYTES, readAddon } from '../render/cluster/addons.ts';
import { type LoadedChart, type RenderedChart, releaseName } from '../render/cluster/charts.ts';
import { makeDirectory, writeFileAtomic } from '../util/atomic-file.ts';
import { BootstrapError, placedError } from '../util/errors.ts';
import { textAt } from '../util/json.ts';
import { sha256 } from '../util/sha256.ts';

/** Next to a downloaded archive: its source, and its digest in the format of `sha256sum`. */
const digestFile = (archive: string): string => `${archive}.sha256`;

const sourceLine = ({ repository, chart }: Chart): string => `# ${[repository, chart].filter(Boolean).join(' ')}`;

/** The SHA-256 that the archive must have; '' if it was never downloaded from this source. */
export function storedDigest(chart: Chart, archive: string): string {
  if (isArchive(chart.chart)) {
    if (existsSync(archive)) return sha256(readBytes(archive, chart.chart, MAX_ADDON_BYTES));
    throw placedError(locate(chart.at, ['chart']), `file ${JSON.stringify(chart.chart)} not found`);
  }
  if (!existsSync(digestFile(archive))) return '';
  const [source, line = ''] = readFileSync(digestFile(archive), 'utf8').split(/\r?\n/);
  return source === sourceLine(chart) ? line.slice(0, 64) : '';
}

/**
 * Downloads the archives that `charts/` lacks, and verifies the others.
 * @param frozen nothing may be downloaded
 * @throws BootstrapError if a download fails, or an archive does not have its digest
 */
export async function storeCharts(charts: readonly LoadedChart[], frozen: boolean): Promise<void> {
  for (const chart of charts.filter((each) => !isArchive(each.chart))) {
    const { archive } = chart;
    const name = `charts/${basename(archive)}`;
    if (charts.some((other) => other.archive === archive && sourceLine(other) !== sourceLine(chart)))
      throw placedError(chart.at, `a chart from a different source is also stored as ${name}`);
    const expected = storedDigest(chart, archive);
    const isStored = expected !== '' && existsSync(archive);
    if (!isStored && frozen)
      throw new BootstrapError('refused', `--frozen: ${name} must be downloaded first`, {
        hint: 'run `bootstrap render`, and commit charts/',
      });
    const content = isStored ? readBytes(archive, name, MAX_ADDON_BYTES) : await download(chart);
    if (expected && sha256(content) !== expected) throw digestMismatch(name, isStored);
    if (isStored) continue;
    await makeDirectory(dirname(archive), 0o755);
    await writeFileAtomic(archive, content, 0o644);
    const digest = `${sourceLine(chart)}\n${sha256(content)}  ${basename(archive)}\n`;
    await writeFileAtomic(digestFile(archive), digest, 0o644);
  }
}

function digestMismatch(name: string, isStored: boolean): BootstrapError {
  const [what, hint] = isStored
    ? [name, 'delete the archive: it is downloaded again']
    : [`the download of ${name}`, `its publisher has changed it. If you trust the change, delete ${digestFile(name)}`];
  return new BootstrapError('refused', `${what} does not match ${digestFile(name)}`, { hint });
}

async function download({ chart, repository, version }: Chart): Promise<Buffer> {
  const dir = makeRunDir(undefined);
  try {
    const from = repository ? [`--repo=${repository}`] : [];
    const what = `cannot download the chart ${chart} ${version}`;
    await runHelm(['pull', chart, `--version=${version}`, `--destination=${dir}`, ...from], { what });
    return readFileSync(join(dir, readdirSync(dir)[0] ?? ''));
  } finally {
    removeRunDir(dir);
  }
}

/** Helm starts the output of each file with this comment. */
const SOURCE = /^(?=---\n# Source: )/m;
const FROM_CRDS = /^---\n# Source: [^/\n]+(?:\/charts\/[^/\n]+)*\/crds\//;

/** Renders a chart without a cluster. @throws BootstrapError if Helm is missing, or the archive is not this version of a chart */
export async function renderChart(chart: LoadedChart, { version }: Cluster): Promise<RenderedChart> {
  const { archive, release, namespace, values, secrets } = chart;
  const about = await runHelm(['show', 'chart', archive], { what: `${chart.at.path}: ${basename(archive)}` });
  const found = textAt(readManifest(about), 'version');
  if (found.replace(/^v/, '') !== chart.version.replace(/^v/, ''))
    throw placedError(locate(chart.at, ['version']), `${basename(archive)} contains version ${found}`);
  const options = [`--namespace=${namespace}`, `--kube-version=${version.text}`, '--include-crds', '--skip-tests'];
  const what = `${releaseName(chart)} cannot be rendered`;
  try {
    const parts = (await runHelm(['template', release, archive, ...options], { what, values, secrets })).split(SOURCE);
    const objectsOf = (some: readonly string[]) => readAddon(chart.name, what, Buffer.from(some.join(''))).objects;
    const definitions = objectsOf(parts.filter((part) => FROM_CRDS.test(part)));
    return { ...chart, definitions, objects: objectsOf(parts.filter((part) => !FROM_CRDS.test(part))) };
  } catch (failure) {
    if (!(failure instanceof BootstrapError)) throw failure;
    return { ...chart, definitions: [], objects: [], failure };
  }
}
