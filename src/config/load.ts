import { dirname } from 'node:path';
import { suggest } from '../util/advice.ts';
import { once } from '../util/cache.ts';
import { BootstrapError, type Diagnostic, errorAt, type Origin, uniqueDiagnostics } from '../util/errors.ts';
import { noteSecrets } from '../util/known-secrets.ts';
import { count, listed } from '../util/text.ts';
import { API_VERSION, apiVersionOf, OLD_API_VERSION } from './api-version.ts';
import { buildCluster } from './build-cluster.ts';
import { checkApiVersion } from './checks/api-version.ts';
import { checkNetworking } from './checks/networking.ts';
import { checkNodes } from './checks/nodes.ts';
import { checkSettings } from './checks/settings.ts';
import type { Cluster } from './cluster.ts';
import { withDefaults, withName } from './merge/defaults.ts';
import { checkLayers, withListForms } from './merge/layers.ts';
import { checkGroups, withGroups } from './merge/node-groups.ts';
import {
  checkRequires,
  hasTooFewNodes,
  type Profile,
  readProtections,
  requestsIn,
  resolveProfiles,
} from './merge/profiles.ts';
import {
  findAddedProtections,
  withAppendedResources,
  withProtections,
  withUniqueResources,
} from './merge/protections.ts';
import { applySet, parsePath } from './merge/set-option.ts';
import type { ProfileFolder, ProfileRequest, ProfileSearch } from './profiles/find.ts';
import { withValueDefaults } from './profiles/values-schema.ts';
import { checkDeclaredValues, type FilledProfiles, type FillProfile, fillProfiles } from './profiles/with-values.ts';
import { readContents } from './read/contents.ts';
import { checkNumbers, withFileModes } from './read/numbers.ts';
import { checkNewClusterFile, readTextFile } from './read/read-file.ts';
import { readYaml } from './read/read-yaml.ts';
import type { GivenSources, SourceFinder } from './read/sources.ts';
import type { SpecContents } from './read/spec-contents.ts';
import { checkTags } from './read/template-tags.ts';
import { validateDocument, withoutInvalid } from './schema/validate-document.ts';
import { secretsInText } from './secrecy/secrecy.ts';
import { findSecrets, schemasOf, secretsInFile, secretsInPatch, textsOf } from './secrets.ts';
import { checkCertificateLinks } from './sections/ca-directories.ts';
import { checkCharts, withHelmValues } from './sections/charts.ts';
import { checkRegistries } from './sections/registries.ts';
import {
  asList,
  asText,
  at,
  fromJson,
  locate,
  type MapTree,
  mergeTrees,
  pruneNulls,
  setAt,
  type Tree,
  toJson,
} from './tree.ts';

/**
 * The entry point of this folder: reads the cluster file, merges it with its profiles and defaults, checks it, and builds the
 * `Cluster`. A "layer" is the `spec` of one profile or of the cluster file; later layers override earlier ones. To "fill" a
 * profile is to run its template `cluster.yaml.hbs` with `spec.values`. "Protections" are the secure defaults in
 * `profiles/protections.yaml`.
 */

export interface LoadOptions {
  /** The cluster file, and its name in messages. */
  readonly file: string;
  readonly shown: string;
  /** The text, if it is not read from `file` (a cluster file that is not written yet). */
  readonly text?: string;
  /** Contents of other files that are not written yet. */
  readonly sources?: GivenSources;
  /** The cluster directory, if it is not the directory of the file. */
  readonly dir?: string;
  /** `--trust-cluster-file`: allow files outside of the cluster directory, and any ssh_config. */
  readonly trusted?: boolean;
  readonly profileFolders: readonly ProfileFolder[];
  /** Formats the path of a profile for messages. */
  readonly show?: (path: string) => string;
  /** Looks up sources in the template folders of these profiles and of the cluster. */
  readonly findTemplates?: (profiles: readonly Profile[]) => SourceFinder;
  /** Fills `cluster.yaml.hbs` of a profile. */
  readonly fillProfile?: FillProfile;
  /** `--profile`: replaces the list in the file. */
  readonly profiles?: readonly string[];
  /** `--set` options, in order. */
  readonly sets?: readonly string[];
}

export interface LoadedCluster {
  readonly cluster: Cluster;
  readonly warnings: readonly Diagnostic[];
}

/** The problems of a cluster file, and the cluster built from its valid parts. */
export interface InspectedCluster {
  /** Undefined if no node is valid. If there are errors, use it only for further checks. */
  readonly cluster: Cluster | undefined;
  readonly diagnostics: readonly Diagnostic[];
  /** The cluster file with the `--set` options, without profiles and defaults. */
  readonly document: Tree;
  /** Paths of the values that the cluster lacks, because they do not match the schema. */
  readonly omitted: readonly string[];
  /** The variables that the templates of the cluster file use. */
  readonly templateNames: readonly string[];
  /** The values do not match the schema of a profile. */
  readonly hasInvalidValues: boolean;
}

/**
 * Reads the cluster file, merges it with its profiles and defaults and checks everything.
 * @throws BootstrapError `cluster-file` with all problems; `usage` for invalid options or a missing file
 */
export function loadCluster(options: LoadOptions): LoadedCluster {
  const { cluster, diagnostics } = inspectCluster(options);
  if (!cluster || diagnostics.some((diagnostic) => diagnostic.severity === 'error'))
    throw clusterFileError(options.shown, diagnostics);
  return { cluster, warnings: diagnostics };
}

/**
 * Like `loadCluster`, but returns the problems, so that the caller can check the valid parts further.
 * @throws BootstrapError `cluster-file` if the file is not a YAML map; `usage` for invalid options or a missing file
 */
export function inspectCluster(options: LoadOptions): InspectedCluster {
  const document = readClusterFile(options);
  const schemaProblems = validateDocument(document, 'Cluster');

  const { file: clusterFile, dir = dirname(clusterFile), trusted = false, show = String, profileFolders } = options;
  const search = { profileFolders, dir, clusterFile, trusted, show };
  const requests = chosenProfiles(document, clusterFile, options.profiles);
  const { profiles: unfilled, diagnostics: profileProblems } = resolveProfiles(requests, search);
  const filled = fillProfiles(document, unfilled, options.fillProfile);
  const { profiles } = filled;
  const spec = effectiveSpec(document, filled, search);
  // `spec` may contain values that violate the schema; `validSpec` leaves them out, for code that relies on the types
  const validSpec = schemaProblems.length
    ? effectiveSpec(withoutInvalid(document, schemaProblems), filled, search)
    : spec;

  // register the secrets early, so that messages hide them
  const { values, others } = findSecrets(spec, schemasOf(profiles));
  noteSecrets(values.flatMap(textsOf), others);

  const valueProblems = checkDeclaredValues(document, spec, profiles);
  const hasInvalidValues = valueProblems.some(({ severity }) => severity === 'error');

  const contents = readContents(validSpec, {
    base: dirname(options.file),
    dir,
    trusted,
    given: options.sources,
    finder: options.findTemplates?.(profiles),
  });

  const secretsOfPatches = encryptedPatches(contents).flatMap(({ patch }) => secretsInPatch(patch));
  noteSecrets(secretsOfPatches.flatMap(textsOf), secretsInContents(contents));

  // the schema reports values of the wrong type; the other checks ignore them
  const diagnostics = [
    ...schemaProblems,
    ...checkApiVersion(document, spec, requests, profiles),
    ...profileProblems,
    ...valueProblems,
    // the errors of templates would only repeat those of the values
    ...(hasInvalidValues ? [] : filled.diagnostics),
    ...checkLayers([...defaultsOfSchemas(filled), ...layersOf(document, filled)]),
    ...checkNodes(spec, hasTooFewNodes(spec, profiles)),
    ...checkNetworking(spec),
    ...checkSettings(spec),
    ...checkRegistries(validSpec),
    ...checkGroups(spec),
    ...checkCharts(spec),
    ...checkNumbers(spec),
    ...checkTags(spec),
    ...checkRequires(spec, profiles),
    ...checkCertificateLinks(validSpec, contents),
    ...contents.diagnostics,
  ];

  const omitted = schemaProblems.map((diagnostic) => diagnostic.at?.path ?? '');
  // if a profile is invalid, or its template failed or got invalid values, the cluster may lack settings of that profile
  const isWronglyFilled = hasInvalidValues && profiles.some(({ template }) => template);
  if (profileProblems.length || filled.hasFailed || isWronglyFilled) omitted.push('spec.profiles');

  const hasValidNode = asList(at(validSpec, ['nodes'])).length > 0;
  const apiVersion = apiVersionOf(document);
  const head = {
    apiVersion,
    apiVersionAt: locate(document, ['apiVersion']),
    metadata: withName(at(document, ['metadata'])),
    layers: profiles,
    // the protections that the file gets only through its apiVersion: compare with the same file under the old apiVersion
    addedProtections: once(() =>
      apiVersion === API_VERSION
        ? findAddedProtections(withDefaults(mergedSpec(filled, asOldVersion(document))), spec)
        : [],
    ),
  };
  const cluster = hasValidNode ? buildCluster(head, validSpec, contents, dirname(options.file)) : undefined;
  return {
    cluster: cluster && { ...cluster, secrets: [...cluster.secrets, ...secretsOfPatches] },
    diagnostics: uniqueDiagnostics(diagnostics.map((diagnostic) => withPlaceInFile(diagnostic, spec))),
    document,
    omitted,
    templateNames: filled.names,
    hasInvalidValues,
  };
}

const encryptedPatches = ({ patches, sources }: SpecContents) =>
  patches.filter((patch) => sources.some((source) => source.at === patch.at && source.state !== 'plain'));

/**
 * The secrets in the files that the cluster file refers to. In a file that is secret as a whole, every random-looking word is a
 * secret. Other sources, such as pods and patches, also contain harmless random words (image digests), so they are searched more
 * narrowly.
 */
function secretsInContents({ files, sources }: SpecContents): readonly string[] {
  const secretFiles = [
    ...files.filter(({ looksSecret, isLocked, template }) => looksSecret && !isLocked && !template),
    ...sources.filter(({ state }) => state === 'decrypted' || state === 'copy'),
  ];
  const contents = new Set(secretFiles.map(({ content }) => content));
  const others = sources.filter(
    ({ state, isSecret, content }) => state === 'plain' && isSecret && !contents.has(content),
  );
  return [
    ...[...contents].flatMap(secretsInFile),
    ...others.flatMap(({ content }) => secretsInText(content.toString(), true)),
  ];
}

/** The profiles of a cluster file. Nothing is validated. */
export function profilesOf(document: Tree, search: ProfileSearch, fill: FillProfile): FilledProfiles {
  const { profiles } = resolveProfiles(chosenProfiles(document, search.clusterFile), search);
  return fillProfiles(document, profiles, fill);
}

/** The `spec` of a cluster file with its profiles and the defaults. */
export function effectiveSpec(document: Tree, profiles: FilledProfiles, search: ProfileSearch): MapTree {
  const protections = apiVersionOf(document) === API_VERSION ? readProtections(search).spec : undefined;
  const spec = withDefaults(mergedSpec(profiles, document, protections));
  return protections ? withUniqueResources(spec) : spec;
}

const asOldVersion = (document: Tree): Tree =>
  setAt(document, ['apiVersion'], fromJson(OLD_API_VERSION, 'apiVersion', document.origin));

/** The specs of the profiles and of the cluster file, in merge order. */
function layersOf(document: Tree, { specs }: FilledProfiles): readonly Tree[] {
  const layers = [...specs, at(document, ['spec']) ?? fromJson({}, 'spec', document.origin)];
  return apiVersionOf(document) === API_VERSION ? layers.map(withAppendedResources) : layers;
}

/** A layer with the defaults of the schemas, to which other layers can append. */
function defaultsOfSchemas({ schemas }: FilledProfiles): readonly Tree[] {
  if (!schemas.length) return [];

  const origin: Origin = { kind: 'default', rule: 'values.schema.json' };
  const defaults = schemas.reduceRight(withValueDefaults, fromJson({}, 'spec.values', origin));
  return [fromJson({ values: toJson(defaults) }, 'spec', origin)];
}

/** The error for a cluster file with these problems, including warnings. */
export function clusterFileError(shown: string, diagnostics: readonly Diagnostic[]): BootstrapError {
  const errors = diagnostics.filter((diagnostic) => diagnostic.severity === 'error');
  const places = errors.map(({ at }) => (at && 'place' in at.origin ? at.origin.place.file : ''));
  // the summary names templates; errors in all other places count as those of the cluster file
  const files = [...new Set(places.map((file) => (/\.hbs$|values\.schema\.json$/.test(file) ? file : shown)))];
  const message = `${listed(files) || shown} ${files.length > 1 ? 'have' : 'has'} ${count(errors.length, 'error')}`;
  return new BootstrapError('cluster-file', message, { diagnostics });
}

/** A problem in a default value has no place in the file, so it is reported at "spec". */
function withPlaceInFile(diagnostic: Diagnostic, spec: MapTree): Diagnostic {
  return diagnostic.at?.origin.kind === 'default'
    ? { ...diagnostic, at: { path: diagnostic.at.path, origin: spec.origin } }
    : diagnostic;
}

/**
 * Changes the place of a problem from a cluster file that is not written yet to the source of the value.
 * @param tree the content of the new cluster file
 */
export function atSource(diagnostic: Diagnostic, clusterFile: string, tree: Tree): Diagnostic {
  const { at: place } = diagnostic;
  const isInNewFile = place?.origin.kind === 'file' && place.origin.place.file === clusterFile;
  return isInNewFile ? { ...diagnostic, at: locate(tree, parsePath(place.path)) } : diagnostic;
}

function readClusterFile({ file, shown, text, sets = [] }: LoadOptions): Tree {
  if (text !== undefined) checkNewClusterFile(text, shown);
  const { documents, diagnostics } = readYaml({ file: shown, text: text ?? readTextFile(file, shown) });
  if (diagnostics.length) throw clusterFileError(shown, diagnostics);

  const start: Origin = { kind: 'file', place: { file: shown, line: 1, column: 1 } };
  const [document = fromJson(null, '', start), second] = documents;
  const wrongKind = wrongFileKind(documents);
  if (wrongKind) throw clusterFileError(shown, [wrongKind]);
  if (second)
    throw clusterFileError(shown, [errorAt(second, 'a second document starts here; a cluster file contains only one')]);

  return sets.reduce(applySet, withListForms(document));
}

function chosenProfiles(document: Tree, file: string, options: readonly string[] = []): readonly ProfileRequest[] {
  if (!options.length) return requestsIn(at(document, ['spec', 'profiles']), file);
  return options.map((name) => ({ name, at: fromJson(name, '', { kind: 'option', text: `--profile ${name}` }) }));
}

/** Merges the layers, without the defaults. A `null` in a layer removes the value of earlier layers. */
function mergedSpec(profiles: FilledProfiles, document: Tree, protections?: Tree): MapTree {
  const empty = fromJson({}, 'spec', document.origin);
  const withNulls = layersOf(document, profiles).reduce<Tree>((base, over) => mergeTrees(base, over) ?? base, empty);
  const stated = pruneNulls(withNulls);
  if (stated.kind !== 'map') return empty as MapTree;

  const merged = protections ? withProtections(stated, withNulls, protections) : stated;
  const complete = profiles.schemas.length ? setAt(merged, ['values'], profiles.values) : merged;
  return withGroups(withHelmValues(withFileModes(complete) as MapTree));
}

/** Reports a document of another program in place of a cluster file. */
function wrongFileKind(documents: readonly Tree[]): Diagnostic | undefined {
  const document = documents.find((each) => at(each, ['kind']));
  const [apiVersion, kind] = ['apiVersion', 'kind'].map((field) => asText(at(document, [field])));
  if (!apiVersion || !kind || apiVersion.startsWith('bootstrap/')) return undefined;

  const hint = apiVersion.startsWith('kubeadm.')
    ? `${suggest('bootstrap init --from-kubeadm FILE')} converts it`
    : undefined;
  return errorAt(
    document,
    `is ${/^[AEIO]/.test(kind) ? 'an' : 'a'} ${kind} of ${apiVersion}, not a cluster file`,
    hint,
  );
}
