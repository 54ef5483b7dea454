import { existsSync, readFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import type { Cluster } from '../../config/cluster.ts';
import { commonDir, pathBelow } from '../../config/read/allowed-paths.ts';
import { copyError, copyWarnings, stateOfCopy } from '../../config/read/decrypted-copy.ts';
import { decodeText, readBytes } from '../../config/read/read-file.ts';
import { referencedPath } from '../../config/read/sources.ts';
import { isSecret, secretsInText } from '../../config/secrecy/secrecy.ts';
import { chartName, isArchive } from '../../config/sections/charts.ts';
import { asText, at, type Tree } from '../../config/tree.ts';
import { openedUserFile } from '../../pki/age/user-files.ts';
import { AGE_SUFFIX, isEncrypted } from '../../pki/store.ts';
import { type Addon, isDefinition, MAX_ADDON_BYTES, readAddon, readValues } from '../../render/cluster/addons.ts';
import {
  ciliumValues,
  type LoadedChart,
  lockedFiles,
  mergeValues,
  type OwnAddons,
} from '../../render/cluster/charts.ts';
import { checkNetworkAddons } from '../../render/cluster/network-addons.ts';
import { objectName } from '../../render/cluster/object.ts';
import { suggest } from '../../util/advice.ts';
import {
  BootstrapError,
  type Diagnostic,
  diagnosticsOf,
  ignoreBootstrapError,
  placedError,
  unlessInvalid,
  warning,
} from '../../util/errors.ts';
import { isList, isMap, type Json, type JsonMap, jsonText } from '../../util/json.ts';
import { sha256 } from '../../util/sha256.ts';
import { listed } from '../../util/text.ts';
import { emitYaml } from '../../util/yaml-emit.ts';
import { filesIn, rejectOutsidePaths } from '../own-files.ts';
import type { Workspace } from '../workspace.ts';
import { readChartVersion, storedDigest } from './chart-archives.ts';
import type { CheckedCluster } from './load-cluster.ts';

/**
 * Reads the user's addons (files with API objects) and the values of Helm charts. src/rollout/addons applies them. An encrypted
 * file that could not be decrypted is "locked".
 */

/**
 * Reads `addons/` and `common/addons/`, and checks them together with the charts.
 * @returns undefined if there is no file
 * @throws BootstrapError `cluster-file` with the errors in all files
 */
export function loadAddons(workspace: Workspace, cluster: Cluster): readonly Addon[] | undefined {
  const diagnostics: Diagnostic[] = [];
  const addons: Addon[] = [];
  for (const [name, { path, file }] of listAddonFiles(workspace)) {
    try {
      addons.push(readFile(workspace, name, path, file));
    } catch (error) {
      if (!(error instanceof BootstrapError)) throw error;
      diagnostics.push(...diagnosticsOf(error));
    }
  }
  if (diagnostics.length)
    throw new BootstrapError(
      'cluster-file',
      `${workspace.show(join(workspace.dir, 'addons'))}: some files cannot be applied`,
      {
        diagnostics,
      },
    );

  const conflicts = [...checkNetworkAddons(cluster, addons, loadCharts(workspace, cluster))];
  if (conflicts.length)
    throw new BootstrapError('cluster-file', 'the pod network would not work', { diagnostics: conflicts });

  // an empty directory may still be waiting for git or a decryption tool: do not delete objects because of it
  return addons.length ? addons : undefined;
}

/** Sorted by name. A file of the cluster replaces one with the same name in `common/`. */
export function listAddonFiles(workspace: Workspace) {
  const common = commonDir(workspace.dir);
  const dirs = common === undefined ? [workspace.dir] : [common, workspace.dir];

  const byName = new Map<string, ReturnType<typeof filesIn>[number]>();
  for (const dir of dirs) {
    const files = filesIn({ ...workspace, dir }, 'addons', /\.(?:ya?ml|json)(?:\.age)?$/);
    // `x.yaml.age` sorts after its decrypted copy `x.yaml`, and so replaces it
    for (const file of files) {
      rejectOutsidePaths({ ...workspace, dir }, file.path, 'cluster-file');
      byName.set(file.name.replace(/\.age$/, ''), file);
    }
  }
  return [...byName].sort(([a], [b]) => (a < b ? -1 : 1));
}

/** An addon that is not encrypted. */
export const ADDON_NAME = /\.(?:ya?ml|json)$/;

/**
 * Reads an encrypted file, or the copy that the user edits.
 * @returns no content if it was not decrypted
 * @throws BootstrapError `refused` if both have changed
 */
function readEncrypted({ show }: Workspace, encrypted: string) {
  const path = encrypted.slice(0, -AGE_SUFFIX.length);
  const decrypted = openedUserFile(encrypted);
  const copy = stateOfCopy(path, decrypted);
  const error = copyError(path, copy, show);
  if (error) throw error;

  const isCopy = copy === 'current';
  const content = isCopy ? readBytes(path, show(path), MAX_ADDON_BYTES) : decrypted;
  return { content, file: show(isCopy ? path : encrypted), warnings: copyWarnings(path, copy, show) };
}

function readFile(workspace: Workspace, name: string, path: string, file: string): Addon {
  const { dir } = workspace;
  if (path.endsWith(AGE_SUFFIX)) {
    const misplaced = `${file}: an encrypted file must be in addons/ of the cluster directory`;
    if (!path.startsWith(join(dir, 'addons'))) throw new BootstrapError('cluster-file', misplaced);

    const { content, file: read, warnings } = readEncrypted(workspace, path);
    if (!content) return { name, objects: [], warnings: [], locked: file };
    const addon = readAddon(name, read, content);
    return { ...addon, warnings: [...addon.warnings, ...warnings] };
  }

  const content = readBytes(path, file, MAX_ADDON_BYTES);
  const addon = readAddon(name, file, content);
  const secrets = isEncrypted(join(dir, 'pki')) && mayHaveSecrets(content) ? secretsIn(addon) : [];
  if (!secrets.length) return addon;

  const message = `${file} is not encrypted, although the keys are, and contains Secrets: ${listed(secrets.map((each) => each.name))}`;
  const unencrypted = warning(message, `run ${suggest(`bootstrap pki encrypt ${file}`)}`);
  return { ...addon, warnings: [...addon.warnings, unencrypted] };
}

/** The objects with secrets. CustomResourceDefinitions are skipped: their schemas mention passwords, but contain none. */
const secretsIn = ({ objects }: Addon) =>
  objects.filter((object) => !isDefinition(object) && isSecret({ kind: 'object', data: object.data }));

/** A quick test on the text, so that most files need not be parsed and searched object by object. */
function mayHaveSecrets(content: Buffer): boolean {
  const documents = decodeText(content).split(/^---/m);
  const text = documents.filter((each) => !/^kind: *["']?CustomResourceDefinition/m.test(each)).join('---');
  return /kind["']?: *["']?Secret\b/.test(text) || isSecret({ kind: 'file', path: '', content: text, isForApi: true });
}

/** The namespaces and names of the objects with secrets in an unencrypted addon; none if it is invalid. */
export function secretsInAddon(content: Buffer | undefined): readonly string[] {
  if (!content || !mayHaveSecrets(content)) return [];
  try {
    return secretsIn(readAddon('', '', content)).map(objectName);
  } catch (error) {
    return ignoreBootstrapError(error) ?? [];
  }
}

const pathOfFile = (workspace: Workspace, name: Tree): string =>
  referencedPath(name, { base: dirname(workspace.clusterFile), dir: workspace.dir, trusted: workspace.trusted });

/** The values files of all charts that may be read, without `.age`. */
export function valuesPaths(workspace: Workspace, { charts }: Cluster): readonly string[] {
  const names = charts.flatMap(({ valuesFiles }) => valuesFiles);
  return names.flatMap((name) => unlessInvalid(() => pathOfFile(workspace, name).replace(/\.age$/, '')) ?? []);
}

/**
 * Reads the values of all charts.
 * @throws BootstrapError `cluster-file` for the first file that cannot be used
 */
export function loadCharts(workspace: Workspace, cluster: Cluster, isRetried = false): readonly LoadedChart[] {
  const pathOf = (name: Tree) => pathOfFile(workspace, name);
  return cluster.charts.map((chart) => {
    const files = chart.valuesFiles.map((name) => readValuesFile(workspace, name));
    const valuesWith = (valuesFiles: readonly ValuesFile[]) => {
      const defaults = chart.isCilium ? ciliumValues(cluster) : {};
      const ofFiles = valuesFiles.map(({ values = {} }) => values);
      return [...ofFiles, chart.values].reduce(mergeValues, defaults);
    };

    const archive = isArchive(chart.chart)
      ? pathOf(at(chart.at, ['chart']) ?? chart.at)
      : join(workspace.dir, 'charts', `${chartName(chart)}-${chart.version}.tgz`);

    const archiveDigest = storedDigest(chart, archive);
    // Three digests: `digest` covers all values, and `publicDigest` only the unencrypted ones. `sourceDigest` adds the encrypted
    // files to the latter, so it shows a change of them without decrypting.
    const digestOf = (values: JsonMap) =>
      sha256(`${archiveDigest}${jsonText(values)}${chart.skipsDefinitions ? 'skipCRDs' : ''}`);
    const publicDigest = digestOf(valuesWith(files.filter(({ encrypted }) => !encrypted)));
    const encryptedPaths = files.flatMap(({ encrypted }) => encrypted ?? []).filter((path) => existsSync(path));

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
      warnings: files.flatMap(({ warnings }) => warnings),
      secrets: [
        ...files.filter(({ encrypted }) => encrypted).flatMap(({ values = {} }) => textsIn(values)),
        ...secretsInText(emitYaml(valuesWith(files)), true),
      ],
      locked: files.filter(({ values }) => !values).map(({ name }) => name),
    };
  });
}

interface ValuesFile {
  readonly name: string;
  /** The path of its encrypted form, if it has one or the cluster file names one. */
  readonly encrypted: string | undefined;
  /** Undefined if the file was not decrypted. */
  readonly values: JsonMap | undefined;
  readonly warnings: readonly Diagnostic[];
}

/** Reads an entry of `valuesFiles`. The cluster file may name an encrypted file with or without `.age`. */
function readValuesFile(workspace: Workspace, place: Tree): ValuesFile {
  const name = asText(place) ?? '';
  const named = pathOfFile(workspace, place);
  const plain = named.replace(/\.age$/, '');
  const encrypted = plain + AGE_SUFFIX;
  const valuesIn = (content: Buffer | undefined) => content && readValues(name, content).reduce(mergeValues, {});

  if (existsSync(encrypted) && pathBelow(join(workspace.dir, 'charts'), encrypted) !== undefined) {
    const { content, warnings } = readEncrypted(workspace, encrypted);
    return { name, encrypted, values: valuesIn(content), warnings };
  }

  if (!existsSync(plain)) {
    const hint = existsSync(encrypted) ? 'it is encrypted: move it to charts/' : undefined;
    throw placedError(place, `file ${JSON.stringify(name)} not found`, hint);
  }
  const values = valuesIn(readBytes(plain, name, MAX_ADDON_BYTES));
  return { name, encrypted: named === encrypted ? encrypted : undefined, values, warnings: [] };
}

function textsIn(value: Json): readonly string[] {
  if (isMap(value) || isList(value)) return Object.values(value).flatMap(textsIn);
  return value === null || typeof value === 'boolean' ? [] : [String(value)];
}

/** @throws BootstrapError if an encrypted file was not decrypted */
export function rejectLocked(config: OwnAddons): void {
  const locked = lockedFiles(config);
  if (!locked.length) return;
  throw new BootstrapError('failed', `cannot decrypt ${listed(locked)}: not encrypted for your identity, or damaged`, {
    hint: `set BOOTSTRAP_AGE_IDENTITY, or let another recipient add you with ${suggest('bootstrap pki rekey --recipient')}`,
  });
}

/**
 * All addon files and rendered charts, for callers that need the images in them.
 * @throws BootstrapError if one cannot be read
 */
export async function allAddons(config: OwnAddons) {
  rejectLocked(config);
  const charts = await config.renderCharts();

  for (const { failure, needsCluster } of charts) {
    if (!failure) continue;
    if (!needsCluster) throw failure;

    const hint =
      'its images are found without a cluster. If it checks for a kind, add the CustomResourceDefinition to addons/';
    throw new BootstrapError(failure.code, failure.message, { hint, cause: failure });
  }

  return [...(config.addons() ?? []), ...charts];
}

/** The addons whose images are checked on the nodes. Charts are included only with an offline bundle; their plan reports their errors. */
export async function addonsOnNodes({ cluster, addons, renderCharts }: CheckedCluster) {
  return [...(addons() ?? []), ...(cluster.bundle ? await renderCharts() : [])];
}
