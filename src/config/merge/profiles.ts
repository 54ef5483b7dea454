import { join } from 'node:path';
import { hasAsset, isEmbedded, listAssets, readAsset } from '../../util/assets.ts';
import { BootstrapError, type Diagnostic, errorAt, type Located, placedError } from '../../util/errors.ts';
import { count, didYouMean } from '../../util/text.ts';
import { controlPlaneTrees } from '../cluster.ts';
import { OUTSIDE, pathBelow, TRUST_HINT } from '../read/allowed-paths.ts';
import { readTextFile } from '../read/read-file.ts';
import { readYaml } from '../read/read-yaml.ts';
import { validateDocument } from '../schema/validate-document.ts';
import { at, locate, type MapTree, type Tree, toJson } from '../tree.ts';
import { withListForms } from './layers.ts';

/** Folders with profiles, in search order. `shown` is the name of the folder in messages. */
export interface ProfileFolder {
  readonly path: string;
  readonly shown: string;
  /** Links in the folder must not lead out of this directory; undefined = no restriction. */
  readonly within?: string;
}

interface ProfileRequires {
  readonly nodes?: { readonly min?: number; readonly max?: number; readonly odd?: boolean };
  readonly endpoint?: boolean;
  readonly etcd?: 'local' | 'external';
}

export interface Profile {
  readonly name: string;
  readonly file: string;
  readonly folder: ProfileFolder;
  readonly description: string;
  readonly extends: readonly string[];
  readonly requires: ProfileRequires;
  readonly spec: Tree;
  /** Like `spec`, but `{append: […]}` and `{replace: […]}` are not converted to lists. */
  readonly writtenSpec: Tree;
  readonly text: string;
}

/** The name of a profile. It cannot be a path, and is safe in a completion script. */
const NAME = /^[A-Za-z0-9][A-Za-z0-9._-]*$/;

/** Names of all available profiles, sorted. */
export function profileNames(folders: readonly ProfileFolder[]): readonly string[] {
  const names = folders.flatMap(({ path }) => listAssets(path));
  const profiles = names.filter((name) => name.endsWith('.yaml')).map((name) => name.slice(0, -'.yaml'.length));
  return [...new Set(profiles.filter((name) => NAME.test(name)))].sort();
}

/**
 * Reads one profile.
 * @throws BootstrapError `cluster-file` with all its problems; for an unknown name, with the most similar one
 */
export function readProfile(name: string, folders: readonly ProfileFolder[], requestedAt?: Located): Profile {
  const folder = NAME.test(name) ? folders.find(({ path }) => hasAsset(join(path, `${name}.yaml`))) : undefined;
  if (!folder) {
    const names = profileNames(folders);
    const message = `profile ${JSON.stringify(name.slice(0, 80))} does not exist`;
    const available = `available: ${names.join(', ')}; your own belong in profiles/ of the cluster directory`;
    throw placedError(requestedAt, message, didYouMean(name, names) ?? available);
  }

  const file = `${folder.shown}/${name}.yaml`;
  const path = join(folder.path, `${name}.yaml`);
  if (folder.within !== undefined && pathBelow(folder.within, path) === undefined)
    throw placedError(requestedAt, `${file} ${OUTSIDE}`, TRUST_HINT);

  const text = isEmbedded(path) ? String(readAsset(path)) : readTextFile(path, file);
  const read = readYaml({ file, text, origin: (place) => ({ kind: 'profile', profile: name, place }) });
  const [written] = read.documents;
  const tree = written && withListForms(written);
  const diagnostics = tree ? validateDocument(tree, 'Profile') : read.diagnostics;
  if (diagnostics.length) throw new BootstrapError('cluster-file', `profile "${name}" is invalid`, { diagnostics });
  if (!tree) throw placedError(undefined, `${file}: is empty`);

  const json = toJson(tree) as { description?: string; extends?: string[]; requires?: ProfileRequires };
  return {
    name,
    file,
    folder,
    text,
    description: json.description ?? '',
    extends: json.extends ?? [],
    requires: json.requires ?? {},
    spec: at(tree, ['spec']) ?? tree,
    writtenSpec: at(written, ['spec']) ?? tree,
  };
}

/**
 * Resolves a list of profile names to the profiles in merge order: a profile comes after the ones that it extends, and each one is
 * listed once. Invalid profiles are left out.
 */
export function resolveProfiles(
  names: readonly { readonly name: string; readonly at?: Located }[],
  folders: readonly ProfileFolder[],
): { readonly profiles: readonly Profile[]; readonly diagnostics: readonly Diagnostic[] } {
  const done = new Map<string, Profile>();
  const visit = (name: string, chain: readonly string[], requestedAt?: Located, searchedFolders = folders): void => {
    // a repeated name is no cycle if fewer folders are searched: then a profile extends the hidden profile with the same name
    if (chain.includes(name) && searchedFolders === folders) {
      const cycle = [...chain.slice(chain.indexOf(name)), name].join(' → ');
      throw placedError(requestedAt, `profiles extend each other in a cycle: ${cycle}`);
    }

    const profile = readProfile(name, searchedFolders, requestedAt);
    const key = `${profile.folder.path}/${name}`;
    if (done.has(key)) return;

    for (const base of profile.extends) {
      // a profile that extends its own name extends the built-in one that it hides
      const baseFolders = base === name ? searchedFolders.slice(searchedFolders.indexOf(profile.folder) + 1) : folders;
      visit(base, [...chain, name], requestedAt, baseFolders);
    }
    done.set(key, profile);
  };

  const diagnostics: Diagnostic[] = [];
  for (const { name, at: requestedAt } of names) {
    try {
      visit(name, [], requestedAt);
    } catch (error) {
      if (!(error instanceof BootstrapError) || !error.diagnostics.length) throw error;
      diagnostics.push(...error.diagnostics);
    }
  }
  return { profiles: [...done.values()], diagnostics };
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

const hasExternalEtcd = (spec: MapTree): boolean => at(spec, ['etcd', 'external']) !== undefined;

function* checkNodeCount(spec: MapTree, { name, requires }: Profile): Generator<Diagnostic> {
  const nodes = controlPlaneTrees(spec).length;
  if (nodes === 0) return;

  const wrongCount = (wanted: string) => {
    const message = `has ${count(nodes, 'node')}, not ${wanted}, as profile "${name}" requires`;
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
