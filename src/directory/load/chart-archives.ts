import { existsSync, mkdirSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { basename, dirname, join } from 'node:path';
import { rootCertificates } from 'node:tls';
import { gunzipSync } from 'node:zlib';
import satisfies from 'semver/functions/satisfies.js';
import validRange from 'semver/ranges/valid.js';
import type { Cluster } from '../../config/cluster.ts';
import { readBytes } from '../../config/read/read-file.ts';
import { type Chart, isArchive } from '../../config/sections/charts.ts';
import type { Registries } from '../../config/sections/registries.ts';
import { locate } from '../../config/tree.ts';
import { readManifest } from '../../kubernetes/api/manifest.ts';
import { MAX_ADDON_BYTES } from '../../render/cluster/addons.ts';
import type { LoadedChart } from '../../render/cluster/charts.ts';
import { suggest } from '../../util/advice.ts';
import { makeDirectory, writeFileAtomic } from '../../util/atomic-file.ts';
import { mapConcurrent } from '../../util/concurrency.ts';
import { BootstrapError, type Diagnostic, errorAt, placedError, warningAt } from '../../util/errors.ts';
import { textAt } from '../../util/json.ts';
import { shellQuoted } from '../../util/posix-quote.ts';
import { runHelm } from '../../util/run-helm.ts';
import { disposableRunDir } from '../../util/run-program.ts';
import { sha256 } from '../../util/sha256.ts';
import { findFile, unpackFiles } from '../../util/tar.ts';

/** Manages the archives of Helm charts in `charts/` of the cluster directory: downloads them, verifies their digests, and opens them. */

/** The file next to a downloaded archive. Its first line is the `sourceLine`, its second the digest in the format of `sha256sum`. */
const digestFile = (archive: string): string => `${archive}.sha256`;

const sourceLine = ({ repository, chart }: Chart): string => `# ${[repository, chart].filter(Boolean).join(' ')}`;

/** The SHA-256 that the archive must have; '' if it was never downloaded from this source. */
export function storedDigest(chart: Chart, archive: string): string {
  // the cluster file refers to a local archive, which has no digest file
  if (isArchive(chart.chart)) {
    if (existsSync(archive)) return sha256(readBytes(archive, chart.chart, MAX_ADDON_BYTES));
    throw placedError(locate(chart.at, ['chart']), `file ${JSON.stringify(chart.chart)} not found`);
  }

  if (!existsSync(digestFile(archive))) return '';
  const [source, line = ''] = readFileSync(digestFile(archive), 'utf8').split(/\r?\n/);
  return source === sourceLine(chart) ? line.slice(0, 64) : '';
}

/** Whether `charts/` lacks the archive of a chart from a repository or registry. */
export const needsDownload = (chart: LoadedChart): boolean =>
  !isArchive(chart.chart) && (storedDigest(chart, chart.archive) === '' || !existsSync(chart.archive));

/**
 * Downloads the archives that `charts/` lacks, and verifies the others.
 * @param frozen nothing may be downloaded
 * @throws BootstrapError if a download fails, or an archive does not have its digest
 */
export async function storeCharts(
  charts: readonly LoadedChart[],
  { registries }: Cluster,
  frozen: boolean,
): Promise<void> {
  for (const chart of charts.filter((each) => !isArchive(each.chart))) {
    const { archive } = chart;
    const name = `charts/${basename(archive)}`;
    if (charts.some((other) => other.archive === archive && sourceLine(other) !== sourceLine(chart)))
      throw placedError(chart.at, `a chart from a different source is also stored as ${name}`);

    const expected = storedDigest(chart, archive);
    const isStored = !needsDownload(chart);
    if (!isStored && frozen)
      throw new BootstrapError('refused', `--frozen: ${name} must be downloaded first`, {
        hint: `run ${suggest('bootstrap render')}, and commit charts/`,
      });

    const content = isStored ? readBytes(archive, name, MAX_ADDON_BYTES) : await download(chart, registries);
    if (expected && sha256(content) !== expected) throw digestMismatch(name, isStored);
    if (isStored) continue;

    await makeDirectory(dirname(archive), 0o755);
    await writeFileAtomic(archive, content, 0o644);
    const digest = `${sourceLine(chart)}\n${sha256(content)}  ${basename(archive)}\n`;
    await writeFileAtomic(digestFile(archive), digest, 0o644);
  }
}

function digestMismatch(name: string, isStored: boolean): BootstrapError {
  const what = isStored ? name : `the download of ${name}`;
  const hint = isStored
    ? 'delete the archive: it is downloaded again'
    : `its publisher has changed it. If you trust the change, delete ${digestFile(name)}`;
  return new BootstrapError('refused', `${what} does not match ${digestFile(name)}`, { hint });
}

/** The host in `https://host/…` or `oci://host/…`. */
const hostOf = ({ chart, repository }: Chart): string => (repository || chart).split('/')[2] ?? '';

async function download(source: Chart, registries: Registries): Promise<Buffer> {
  const { chart, repository, version } = source;
  const { ca, isPlain } = registries.hosts.get(hostOf(source)) ?? {};
  using dir = disposableRunDir(undefined);
  const caFile = join(dir.path, 'ca.crt');
  const destination = join(dir.path, 'chart');

  try {
    mkdirSync(destination);
    const args = ['pull', chart, `--version=${version}`, `--destination=${destination}`];
    if (repository) args.push(`--repo=${repository}`);
    else if (isPlain) args.push('--plain-http');
    if (ca) {
      // --ca-file replaces the CAs of the machine, and a registry may redirect to a public server
      writeFileSync(caFile, [ca, ...rootCertificates].join('\n'));
      args.push(`--ca-file=${caFile}`);
    }

    const what = `cannot download the chart ${chart} ${version}`;
    await runHelm(args, { what });
    // the archive is the only file that `helm pull` writes
    const archive = readFileSync(join(destination, readdirSync(destination)[0] ?? ''));
    return archive;
  } catch (error) {
    if (!(error instanceof BootstrapError) || !NEEDS_LOGIN.test(error.message)) throw error;
    throw new BootstrapError('failed', error.message, { hint: loginHint(source, registries) });
  }
}

function loginHint(source: Chart, { hosts }: Registries): string {
  const { chart, repository, version } = source;
  const host = hostOf(source);
  const { ca, caName = '', isPlain } = hosts.get(host) ?? {};
  const trust = ca ? ` --ca-file ${shellQuoted(caName)}` : '';
  if (!repository)
    return `if it needs a password, run \`helm registry login ${host}${isPlain ? ' --plain-http' : trust}\``;

  const pull = `mkdir -p charts && helm repo add private ${shellQuoted(repository)}${trust} --username USER && helm pull private/${chart} --version ${version} --destination charts`;
  return `if it needs a password, run \`${pull}\` in the cluster directory. Then remove "repository", and set \`chart: charts/${chart}-${version}.tgz\``;
}

/** Matches Helm's errors about authentication: HTTP status 401 or 403, but not these digits in a version such as 401.2. */
const NEEDS_LOGIN = /\b40[13]\b(?![.\d])|unauthorized|credential/i;

/**
 * The files of an archive, by their paths in the chart.
 * @throws BootstrapError `cluster-file` if it is not this version of a chart
 */
export async function openChart(chart: LoadedChart) {
  const name = basename(chart.archive);
  const content = readBytes(chart.archive, name, MAX_ADDON_BYTES);
  const unpack = async () => unpackFiles(gunzipSync(content, { maxOutputLength: MAX_UNPACKED_BYTES }));
  // an archive that cannot be unpacked has no Chart.yaml, and is reported below as "not a chart"
  const entries = await unpack().catch(() => new Map<string, Buffer>());
  // all paths in the archive start with a folder named after the chart
  const files = new Map([...entries].map(([path, file]) => [path.replace(/^[^/]*\//, ''), file]));

  const metadata = readManifest(files.get('Chart.yaml') ?? '');
  const archiveVersion = textAt(metadata, 'version');
  if (!metadata)
    throw placedError(locate(chart.at, ['chart']), `${name} is not a chart`, 'create it with `helm package`');
  if (archiveVersion.replace(/^v/, '') !== chart.version.replace(/^v/, ''))
    throw placedError(locate(chart.at, ['version']), `${name} contains version ${archiveVersion}`);

  return { files, kubeVersion: textAt(metadata, 'kubeVersion') };
}

/** The version of a local archive; '' if it is not a chart, which `openChart` reports. */
export function readChartVersion({ chart }: Chart, archive: string): string {
  const content = readBytes(archive, chart, MAX_ADDON_BYTES);
  try {
    const tar = gunzipSync(content, { maxOutputLength: MAX_UNPACKED_BYTES });
    return textAt(readManifest(findFile(tar, /^[^/]+\/Chart\.yaml$/) ?? ''), 'version');
  } catch {
    return '';
  }
}

/** Helm's own limit. */
const MAX_UNPACKED_BYTES = 100 * 1024 * 1024;

/**
 * Checks that the archives in the cluster directory support the cluster's Kubernetes version. It does not need Helm.
 * @throws as `openChart`
 */
export async function checkArchives(charts: readonly LoadedChart[], { version }: Cluster) {
  const stored = charts.filter(({ archive }) => existsSync(archive));
  const diagnostics = await mapConcurrent(stored, async (chart): Promise<readonly Diagnostic[]> => {
    const { kubeVersion } = await openChart(chart);
    // Helm also separates conditions by commas. Those that only Helm understands, such as !=, are left to it
    const range = validRange(kubeVersion.replaceAll(',', ' ').replace(/\s+/g, ' '));
    if (!range || satisfies(version.text, range, { includePrerelease: true })) return [];

    const message = `${basename(chart.archive)} requires Kubernetes ${kubeVersion}, but the cluster has ${version.text}`;
    const report = chart.isInstalledOnce ? warningAt : errorAt;
    return [report(locate(chart.at, ['version']), message, 'choose another version of the chart')];
  });
  return diagnostics.flat();
}
