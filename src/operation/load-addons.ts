import { existsSync, readFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import type { Cluster } from '../config/cluster.ts';
import { commonDir } from '../config/read/allowed-paths.ts';
import { decodeText, readBytes } from '../config/read/read-file.ts';
import { referencedPath } from '../config/read/sources.ts';
import { chartName, isArchive } from '../config/sections/charts.ts';
import { asText, at, type Tree } from '../config/tree.ts';
import { openedUserFile } from '../pki/age/user-files.ts';
import { AGE_SUFFIX, isEncrypted } from '../pki/store.ts';
import { type Addon, MAX_ADDON_BYTES, readAddon, readValues } from '../render/cluster/addons.ts';
import { ciliumValues, type LoadedChart, lockedFiles, mergeValues, type OwnAddons } from '../render/cluster/charts.ts';
import { checkNetworkAddons } from '../render/cluster/network-addons.ts';
import { objectName } from '../render/cluster/object.ts';
import {
  BootstrapError,
  type Diagnostic,
  diagnosticsOf,
  placedError,
  unlessRejected,
  warning,
} from '../util/errors.ts';
import { isList, isMap, type Json, type JsonMap, jsonText } from '../util/json.ts';
import { sha256 } from '../util/sha256.ts';
import { listed } from '../util/text.ts';
import { readChartVersion, storedDigest } from './chart-archives.ts';
import type { CheckedCluster, Workspace } from './load-cluster.ts';
import { filesIn, rejectOutsidePaths } from './own-files.ts';

/**
 * Reads `addons/` and `common/addons/`, and checks them together with the charts.
 * @returns undefined if there is no file
 * @throws BootstrapError `cluster-file` with the errors in all files
 */
export function loadAddons(space: Workspace, cluster: Cluster): readonly Addon[] | undefined {
  const diagnostics: Diagnostic[] = [];
  const addons: Addon[] = [];
  for (const [name, { path, file }] of listAddonFiles(space)) {
    try {
      addons.push(readFile(space, name, path, file));
    } catch (error) {
      if (!(error instanceof BootstrapError)) throw error;
      diagnostics.push(...diagnosticsOf(error));
    }
  }
  if (diagnostics.length)
    throw new BootstrapError('cluster-file', `${space.show(join(space.dir, 'addons'))}: some files cannot be applied`, {
      diagnostics,
    });

  const conflicts = [...checkNetworkAddons(cluster, addons, loadCharts(space, cluster))];
  if (conflicts.length)
    throw new BootstrapError('cluster-file', 'the pod network would not work', { diagnostics: conflicts });

  // an empty directory may still be waiting for git or a decryption tool: do not delete objects because of it
  return addons.length ? addons : undefined;
}

/** Sorted by name. A file of the cluster replaces one with the same name in `common/`. */
export function listAddonFiles(space: Workspace) {
  const common = commonDir(space.dir);
  const dirs = common === undefined ? [space.dir] : [common, space.dir];

  const byName = new Map<string, ReturnType<typeof filesIn>[number]>();
  for (const dir of dirs) {
    const files = filesIn({ ...space, dir }, 'addons', /\.(?:ya?ml|json)(?:\.age)?$/);
    // `x.yaml` sorts before `x.yaml.age`; in reverse order, the decrypted copy comes last and replaces the encrypted file
    for (const file of files.toReversed()) {
      rejectOutsidePaths({ ...space, dir }, file.path, 'cluster-file');
      byName.set(file.name.replace(/\.age$/, ''), file);
    }
  }
  return [...byName].sort(([a], [b]) => (a < b ? -1 : 1));
}

function readFile({ dir }: Workspace, name: string, path: string, file: string): Addon {
  if (path.endsWith(AGE_SUFFIX)) {
    const misplaced = `${file}: an encrypted file must be in addons/ of the cluster directory`;
    if (!path.startsWith(join(dir, 'addons'))) throw new BootstrapError('cluster-file', misplaced);

    const content = openedUserFile(path);
    return content ? readAddon(name, file, content) : { name, objects: [], warnings: [], locked: file };
  }

  const addon = readAddon(name, file, readBytes(path, file, MAX_ADDON_BYTES));
  const secrets = secretsIn(addon);
  if (!secrets.length || !isEncrypted(join(dir, 'pki'))) return addon;

  const message = `${file} is not encrypted, although the keys are, and contains Secrets: ${listed(secrets.map((each) => each.name))}`;
  const unencrypted = warning(message, `run \`bootstrap pki encrypt ${file}\``);
  return { ...addon, warnings: [...addon.warnings, unencrypted] };
}

const secretsIn = ({ objects }: Addon) =>
  objects.filter(({ kind, data }) => kind === 'Secret' && (data['data'] || data['stringData']));

/** The namespaces and names of the Secrets in an unencrypted addon; none if it is invalid. */
export function secretsInAddon(content: Buffer | undefined): readonly string[] {
  // most files need not be parsed
  if (!content || !/kind["']?: *["']?Secret\b/.test(decodeText(content))) return [];
  try {
    return secretsIn(readAddon('', '', content)).map(objectName);
  } catch (error) {
    return unlessRejected(error) ?? [];
  }
}

/**
 * Reads the values of all charts.
 * @throws BootstrapError `cluster-file` for the first file that cannot be used
 */
export function loadCharts(space: Workspace, cluster: Cluster, isRetried = false): readonly LoadedChart[] {
  const pathOf = (name: Tree) =>
    referencedPath(name, { base: dirname(space.clusterFile), dir: space.dir, trusted: space.trusted });
  return cluster.charts.map((chart) => {
    const files = chart.valuesFiles.map((name) => readValuesFile(name, pathOf(name)));
    const valuesWith = (valuesFiles: readonly ValuesFile[]) => {
      const defaults = chart.isCilium ? ciliumValues(cluster) : {};
      const ofFiles = valuesFiles.map(({ values = {} }) => values);
      return [...ofFiles, chart.values].reduce(mergeValues, defaults);
    };

    const archive = isArchive(chart.chart)
      ? pathOf(at(chart.at, ['chart']) ?? chart.at)
      : join(space.dir, 'charts', `${chartName(chart)}-${chart.version}.tgz`);

    const archiveDigest = storedDigest(chart, archive);
    const digestOf = (values: JsonMap) =>
      sha256(`${archiveDigest}${jsonText(values)}${chart.skipsDefinitions ? 'skipCRDs' : ''}`);
    const publicDigest = digestOf(valuesWith(files.filter((each) => !isEncryptedFile(each))));
    const encryptedPaths = chart.valuesFiles
      .map(pathOf)
      .filter((path) => path.endsWith(AGE_SUFFIX) && existsSync(path));

    return {
      ...chart,
      version: chart.version || readChartVersion(chart, archive),
      archive,
      isStored: archiveDigest !== '',
      values: valuesWith(files),
      digest: digestOf(valuesWith(files)),
      publicDigest,
      sourceDigest: sha256([publicDigest, ...encryptedPaths.map((path) => sha256(readFileSync(path)))].join()),
      isRetried,
      secrets: files.filter(isEncryptedFile).flatMap(({ values = {} }) => textsIn(values)),
      locked: files.filter(({ values }) => !values).map(({ name }) => name),
    };
  });
}

interface ValuesFile {
  readonly name: string;
  /** Undefined if the file was not decrypted. */
  readonly values: JsonMap | undefined;
}

const isEncryptedFile = ({ name }: ValuesFile): boolean => name.endsWith(AGE_SUFFIX);

function readValuesFile(place: Tree, path: string): ValuesFile {
  const name = asText(place) ?? '';
  // the decrypted copy of an encrypted file is used while the user edits it
  const found = [path.replace(/\.age$/, ''), path].find(existsSync);
  if (!found) {
    const hint = existsSync(path + AGE_SUFFIX) ? `it is encrypted: write ${name}${AGE_SUFFIX}` : undefined;
    throw placedError(place, `file ${JSON.stringify(name)} not found`, hint);
  }

  const content = found.endsWith(AGE_SUFFIX) ? openedUserFile(found) : readBytes(found, name, MAX_ADDON_BYTES);
  return { name, values: content && readValues(name, content).reduce(mergeValues, {}) };
}

function textsIn(value: Json): readonly string[] {
  if (isMap(value) || isList(value)) return Object.values(value).flatMap(textsIn);
  return value === null || typeof value === 'boolean' ? [] : [String(value)];
}

/** @throws BootstrapError if an encrypted file was not decrypted */
export function rejectLocked(loaded: OwnAddons): void {
  const locked = lockedFiles(loaded);
  if (!locked.length) return;
  throw new BootstrapError('failed', `cannot decrypt ${listed(locked)}: not encrypted for your identity, or damaged`, {
    hint: 'set BOOTSTRAP_AGE_IDENTITY, or let another recipient add you with `bootstrap pki rekey --recipient`',
  });
}

/**
 * The files and the rendered charts, for their images.
 * @throws BootstrapError if one cannot be read
 */
export async function allAddons(loaded: OwnAddons) {
  rejectLocked(loaded);
  const charts = await loaded.renderCharts();

  for (const { failure, needsCluster } of charts) {
    if (!failure) continue;
    if (!needsCluster) throw failure;

    const hint =
      'its images are found without a cluster. If it checks for a kind, add the CustomResourceDefinition to addons/';
    throw new BootstrapError(failure.code, failure.message, { hint, cause: failure });
  }

  return [...(loaded.addons() ?? []), ...charts];
}

/** The addons whose images are checked on the nodes. Charts are included only with an offline bundle; their plan reports their errors. */
export async function addonsOnNodes({ cluster, addons, renderCharts }: CheckedCluster) {
  return [...(addons() ?? []), ...(cluster.bundle ? await renderCharts() : [])];
}
