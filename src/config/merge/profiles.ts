import { isEmbedded, readAsset } from '../../util/assets.ts';
import { BootstrapError, type Diagnostic, diagnosticsOf, errorAt, placedError } from '../../util/errors.ts';
import { count } from '../../util/text.ts';
import { API_VERSION } from '../api-version.ts';
import { controlPlaneTrees } from '../node-entries.ts';
import {
  findProfile,
  type ProfileFile,
  type ProfileFolder,
  type ProfileRequest,
  type ProfileSearch,
  type ProfileText,
  readInHome,
} from '../profiles/find.ts';
import { readValuesSchema, type ValuesSchema } from '../profiles/values-schema.ts';
import { readTextFile } from '../read/read-file.ts';
import { readYaml } from '../read/read-yaml.ts';
import { validateDocument } from '../schema/validate-document.ts';
import { asList, asText, at, fromJson, locate, type MapTree, type Tree, toJson } from '../tree.ts';
import { withListForms } from './layers.ts';
import { PROTECTIONS_PROFILE } from './protections.ts';

/**
 * A profile is a reusable part of a cluster file, which can extend other profiles. This file reads the profiles of a cluster, and orders
 * them for merging.
 */

interface ProfileRequires {
  readonly nodes?: { readonly min?: number; readonly max?: number; readonly odd?: boolean };
  readonly endpoint?: boolean;
  readonly etcd?: 'local' | 'external';
}

export interface Profile extends ProfileFile {
  readonly description: string;
  readonly extends: readonly ProfileRequest[];
  readonly requires: ProfileRequires;
  readonly spec: Tree;
  /** Like `spec`, but `{append: […]}` and `{replace: […]}` are not converted to lists. */
  readonly writtenSpec: Tree;
  readonly text: string;
  /** `values.schema.json` in its folder. */
  readonly schema: ValuesSchema | undefined;
  /** `cluster.yaml.hbs` in its folder. */
  readonly template: ProfileText | undefined;
}

/** The profiles in a list of a file. */
export function requestsIn(list: Tree | undefined, from: string): readonly ProfileRequest[] {
  return asList(list).flatMap((tree) => {
    const name = asText(tree);
    return name === undefined ? [] : [{ name, at: tree, from }];
  });
}

/**
 * The two lines that every profile has. They are searched in the text, so that a profile with a syntax error is recognized too.
 */
const HEAD = [/\bapiVersion["']?\s*:\s*["']?bootstrap\//, /\bkind["']?\s*:\s*["']?Profile\b/];

/**
 * Reads one profile.
 * @throws BootstrapError `cluster-file` with all its problems
 */
export function readProfile(found: ProfileFile, search: ProfileSearch, requestedAt?: Tree): Profile {
  const { name, path, file } = found;
  const text = isEmbedded(path) ? String(readAsset(path)) : readTextFile(path, file);
  const read = readYaml({ file, text, origin: (place) => ({ kind: 'profile', profile: name, place }) });
  const [written] = read.documents;

  // a path can lead to any YAML file of the work tree, and the errors below would quote it
  const isProfile = HEAD.every((line) => line.test(text)) && (!written || asText(at(written, ['kind'])) === 'Profile');
  if (found.isByPath && !isProfile) {
    const hint = `a profile starts with the lines \`apiVersion: ${API_VERSION}\` and \`kind: Profile\``;
    throw placedError(requestedAt, `${file} is not a profile`, hint);
  }

  const tree = written && withListForms(written);
  const diagnostics = tree ? validateDocument(tree, 'Profile') : read.diagnostics;
  if (diagnostics.length) throw new BootstrapError('cluster-file', `profile "${name}" is invalid`, { diagnostics });
  if (!tree) throw placedError(undefined, `${file}: is empty`);

  const json = toJson(tree) as { description?: string; requires?: ProfileRequires };
  const specOf = (document: Tree | undefined) => {
    const spec = at(document, ['spec']);
    return spec?.kind === 'map' ? spec : fromJson({}, 'spec', tree.origin);
  };
  const schema = readInHome(found, 'values.schema.json', search);
  return {
    ...found,
    schema: schema && readValuesSchema(name, schema),
    template: readInHome(found, 'cluster.yaml.hbs', search),
    text,
    description: json.description ?? '',
    extends: requestsIn(at(tree, ['extends']), path),
    requires: json.requires ?? {},
    spec: specOf(tree),
    writtenSpec: specOf(written),
  };
}

/** The built-in profile with the protections. A file of the user with this name is an ordinary profile, and does not replace it. */
export const readProtections = (search: ProfileSearch): Profile =>
  readProfile(findProfile({ name: PROTECTIONS_PROFILE }, search, search.profileFolders.slice(-1)), search);

const MAX_PROFILES = 100;

/**
 * Resolves a list of profiles to the profiles in merge order: a profile comes after the ones that it extends, and each one is
 * listed once. Invalid profiles are left out, and so are the built-in protections, about which `apiVersion` decides. Protections
 * are the secure defaults that `protections.ts` adds separately.
 */
export function resolveProfiles(
  requests: readonly ProfileRequest[],
  search: ProfileSearch,
): { readonly profiles: readonly Profile[]; readonly diagnostics: readonly Diagnostic[] } {
  const { profileFolders } = search;
  const done = new Map<string, Profile>();
  const visit = (request: ProfileRequest, chain: readonly Profile[], folders = profileFolders): void => {
    const found = findProfile(request, search, folders);
    if (done.has(found.path) || isProtections(found, search)) return;

    const repeated = chain.findIndex(({ path }) => path === found.path);
    if (repeated >= 0) {
      const cycle = [...chain.slice(repeated), found].map(({ name }) => name).join(' → ');
      throw placedError(request.at, `profiles extend each other in a cycle: ${cycle}`);
    }
    if (chain.length + done.size >= MAX_PROFILES)
      throw placedError(request.at, `the cluster has more than ${MAX_PROFILES} profiles`, 'merge some of them');

    const profile = readProfile(found, search, request.at);
    for (const base of profile.extends) visit(base, [...chain, profile], foldersFor(base, profile, search));
    done.set(profile.path, profile);
  };

  const diagnostics: Diagnostic[] = [];
  for (const request of requests) {
    try {
      visit(request, []);
    } catch (error) {
      if (!(error instanceof BootstrapError)) throw error;
      diagnostics.push(...diagnosticsOf(error));
    }
  }
  return { profiles: [...done.values()], diagnostics };
}

const isBuiltin = ({ folder }: ProfileFile, search: ProfileSearch) => folder === search.profileFolders.at(-1);

const isProtections = (found: ProfileFile, search: ProfileSearch) =>
  found.name === PROTECTIONS_PROFILE && isBuiltin(found, search);

/** Where an entry of `extends` is searched. */
function foldersFor(base: ProfileRequest, profile: Profile, search: ProfileSearch): readonly ProfileFolder[] {
  const { profileFolders } = search;
  if (isBuiltin(profile, search)) return [profile.folder];
  // a profile that extends its own name extends the one that it hides
  return base.name === profile.name ? profileFolders.slice(profileFolders.indexOf(profile.folder) + 1) : profileFolders;
}

const GROWTH_HINT =
  'for several control-plane nodes, replace "single" with "ha" in spec.profiles, and set spec.controlPlaneEndpoint';

/** Checks the cluster against the requirements of its profiles. */
export function* checkRequires(spec: MapTree, profiles: readonly Profile[]): Generator<Diagnostic> {
  for (const profile of profiles) {
    yield* checkNodeCount(spec, profile);
    yield* checkRequiredFields(spec, profile);
  }
}

/** Whether a profile requires more control-plane nodes than the cluster has. */
export const hasTooFewNodes = (spec: MapTree, profiles: readonly Profile[]): boolean =>
  profiles.some(({ requires }) => controlPlaneTrees(spec).length < (requires.nodes?.min ?? 0));

const hasExternalEtcd = (spec: MapTree): boolean => at(spec, ['etcd', 'external']) !== undefined;

function* checkNodeCount(spec: MapTree, { name, requires }: Profile): Generator<Diagnostic> {
  const nodes = controlPlaneTrees(spec).length;
  if (nodes === 0) return;

  const wrongCount = (required: string) => {
    const message = `has ${count(nodes, 'node')}, not ${required}, as profile "${name}" requires`;
    const hint = name === 'single' ? GROWTH_HINT : 'change the number of control-plane nodes, or use another profile';
    return errorAt(locate(spec, ['nodes']), message, hint);
  };

  const { min = 1, max = Number.POSITIVE_INFINITY, odd = false } = requires.nodes ?? {};
  // an even number with local etcd is already reported by another check
  const mustBeOdd = odd && hasExternalEtcd(spec);
  if (nodes < min) yield wrongCount(`at least ${min}`);
  else if (nodes > max) yield wrongCount(`at most ${max}`);
  else if (mustBeOdd && nodes % 2 === 0) yield wrongCount('an odd number');
}

function* checkRequiredFields(spec: MapTree, { name, requires }: Profile): Generator<Diagnostic> {
  const missing = `is missing; profile "${name}" requires it`;
  // with several control-plane nodes, `checkSettings` decides whether the endpoint is needed
  if (requires.endpoint && controlPlaneTrees(spec).length === 1 && !at(spec, ['controlPlaneEndpoint']))
    yield errorAt(locate(spec, ['controlPlaneEndpoint']), missing);

  const external = hasExternalEtcd(spec);
  const place = locate(spec, ['etcd', 'external']);
  const hint = 'add `etcd: {external: {endpoints: [https://…:2379], caFile: …, certFile: …, keyFile: …}}`';
  if (requires.etcd === 'external' && !external) yield errorAt(place, missing, hint);
  if (requires.etcd === 'local' && external)
    yield errorAt(place, `cannot be used with profile "${name}"`, 'use profile "ha-external-etcd"');
}
