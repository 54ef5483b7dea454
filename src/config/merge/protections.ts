import { isMap, type Json, sameJson } from '../../util/json.ts';
import { API_VERSION } from '../api-version.ts';
import type { AddedProtection, Cluster } from '../cluster.ts';
import { controlPlaneTrees, isWorker } from '../node-entries.ts';
import {
  asList,
  asStrings,
  asText,
  at,
  childPath,
  fromJson,
  isNull,
  type MapTree,
  mergeTrees,
  type Segment,
  setAt,
  type Tree,
  toJson,
} from '../tree.ts';

/**
 * Protections are secure defaults, such as encrypted Secrets, that a cluster file gets with `apiVersion: bootstrap/v1beta1`. This
 * file adds them to the merged layers (the profiles and the cluster file), and computes the settings that turn them off again.
 */

/** The name of the built-in profile that contains the values of the protections. */
export const PROTECTIONS_PROFILE = 'protections';

interface Protection {
  readonly path: readonly string[];
  /** The value that turns it off. */
  readonly off: Json;
  /** Whether this cluster gets the protection. Default: every cluster with a control plane does. */
  readonly applies?: (spec: Tree) => boolean;
}

const hasApiServerFlag = (owner: Tree, flag: string) => at(owner, ['apiServer', 'extraArgs', flag]) !== undefined;

const PROTECTIONS: readonly Protection[] = [
  {
    path: ['podSecurity'],
    off: 'privileged',
    applies: (spec) => !hasApiServerFlag(spec, 'admission-control-config-file'),
  },
  {
    path: ['encryption'],
    off: null,
    applies: (spec) =>
      ![spec, ...controlPlaneTrees(spec)].some((owner) => hasApiServerFlag(owner, 'encryption-provider-config')),
  },
  { path: ['etcd', 'backup'], off: null, applies: (spec) => !at(spec, ['etcd', 'external']) },
  {
    path: ['networking', 'networkPolicy'],
    off: false,
    applies: (spec) => asText(at(spec, ['networking', 'plugin'])) === 'flannel',
  },
  { path: ['networking', 'blockMetadata'], off: false },
  { path: ['networking', 'firewallSources'], off: null },
  { path: ['pki', 'extendOnNodes'], off: false },
];

/** Flags whose built-in entries are kept, unless the user's value mentions them by one of their names. */
const ADDITIVE_FLAGS = [
  {
    path: ['controllerManager', 'extraArgs', 'controllers'],
    entries: [
      ['bootstrapsigner', 'bootstrap-signer-controller'],
      ['tokencleaner', 'token-cleaner-controller'],
    ],
  },
  { path: ['apiServer', 'extraArgs', 'requestheader-allowed-names'], entries: [['front-proxy-client']] },
] as const;

const RESOURCES = ['encryption', 'resources'];

/** Makes a layer's encrypted resources add to those of the earlier layers, and to Secrets. */
export function withAppendedResources(layer: Tree): Tree {
  const list = at(layer, RESOURCES);
  return list?.kind === 'list' && !list.form ? setAt(layer, RESOURCES, { ...list, form: 'append' }) : layer;
}

/** A layer may repeat a resource that it adds to, as the output of `config show` does. */
export function withUniqueResources(spec: MapTree): MapTree {
  const list = at(spec, RESOURCES);
  if (list?.kind !== 'list') return spec;

  const names = list.items.map((item) => asText(item));
  const items = list.items.filter((_, i) => names.indexOf(names[i]) === i);
  return setAt(spec, RESOURCES, { ...list, items }) as MapTree;
}

/**
 * Adds the protections that no layer has set or turned off.
 * @param spec the merged layers
 * @param withNulls the same, before the keys without a value were removed
 * @param profile the spec of the built-in profile
 */
export function withProtections(spec: MapTree, withNulls: Tree, profile: Tree): MapTree {
  if (!controlPlaneTrees(spec).length) return spec;

  let result: Tree = spec;
  for (const { path, applies = () => true } of PROTECTIONS) {
    const value = mergeTrees(at(profile, path), at(spec, path));
    if (!value || !applies(spec) || isWrittenNull(at(withNulls, path))) continue;

    // errors about other fields of a new block belong to the cluster file, not to the profile
    const parent = path.slice(0, -1);
    const block = at(result, parent) ?? fromJson({}, parent.reduce(childPath, 'spec'), spec.origin);
    result = setAt(setAt(result, parent, block), path, value);
  }

  for (const { path, entries } of additiveFlagsIn(spec)) {
    const flag = at(spec, path);
    if (flag) result = setAt(result, path, withEntriesAdded(flag, entries));
  }
  return result as MapTree;
}

/**
 * Whether the user has spelled out `null`, which turns a protection off. YAML also reads a key without a value as null, such as a
 * block whose lines are commented out, but that turns nothing off.
 */
function isWrittenNull(tree: Tree | undefined): boolean {
  if (tree?.kind !== 'scalar' || !isNull(tree)) return false;
  const [start = 0, end = tree.source.length] = tree.range ?? [];
  return end > start;
}

/** The paths of `ADDITIVE_FLAGS`, in the spec and in each control-plane node. */
function additiveFlagsIn(spec: Tree) {
  const nodes = asList(at(spec, ['nodes'])).flatMap((node, i) => (isWorker(node) ? [] : [['nodes', i]]));
  return [[], ...nodes].flatMap((owner) =>
    ADDITIVE_FLAGS.map(({ path, entries }) => ({ path: [...owner, ...path], entries })),
  );
}

const valuesOf = (tree: Tree | undefined): readonly string[] =>
  tree?.kind === 'list' ? asStrings(tree) : [asText(tree) ?? ''];

function withEntriesAdded(flag: Tree, entries: readonly (readonly string[])[]): Tree {
  // with `append` or `replace`, the user has already decided about the built-in entries
  if (flag.kind === 'list' && flag.form) return flag;

  const given = valuesOf(flag).flatMap((value) => value.split(',').map((item) => item.trim().replace(/^-/, '')));
  const missing = entries.filter((names) => !names.some((name) => given.includes(name))).map(([name]) => name);
  // an empty value or null removes them on purpose
  if (!missing.length || !given.some(Boolean)) return flag;

  return fromJson([...valuesOf(flag), ...missing].join(), flag.path, flag.origin);
}

/**
 * The merged spec, with explicit settings for the protections that are off. Merging removes `null` and `replace`, so a cluster
 * file that was copied from the merged spec would otherwise get these protections again.
 */
export function withProtectionsOff({ apiVersion, spec }: Pick<Cluster, 'apiVersion' | 'spec'>): Tree {
  if (apiVersion !== API_VERSION || !controlPlaneTrees(spec).length) return spec;

  const off = PROTECTIONS.filter(({ path, applies = () => true }) => applies(spec) && !at(spec, path));
  const lists = [RESOURCES, ...additiveFlagsIn(spec).map(({ path }) => path)].flatMap((path) => {
    const list = at(spec, path);
    return list?.kind === 'list' && list.form === 'replace' ? { path, off: asReplacement(toJson(list)) } : [];
  });
  return [...off, ...lists].reduce<Tree>(
    (all, { path, off }) => setAt(all, path, fromJson(off, '', spec.origin)),
    spec,
  );
}

/**
 * The protections that `after` has and `before` lacks. `keep` is the setting that preserves the old behavior. Both specs are
 * merged with their profiles and the defaults.
 */
export function findAddedProtections(before: Tree, after: Tree): readonly AddedProtection[] {
  const jsonAt = (spec: Tree, path: readonly Segment[]) => {
    const tree = at(spec, path);
    return tree && toJson(tree);
  };

  const ofFields = PROTECTIONS.flatMap(({ path, off }): readonly AddedProtection[] => {
    const [old = off, value = off] = [jsonAt(before, path), jsonAt(after, path)];
    if (!isMap(old) || !isMap(value)) return sameJson(old, value) ? [] : [{ path, value, keep: old }];

    const changed = Object.keys(old).filter((key) => !hasSameItems(old[key], value[key]));
    return changed.map((key) => ({
      path: [...path, key],
      value: value[key] ?? null,
      keep: asReplacement(old[key] ?? null),
    }));
  });

  const ofFlags = additiveFlagsIn(before).flatMap(({ path }) => {
    const [old, value] = [valuesOf(at(before, path)), valuesOf(at(after, path))];
    return old.join() === value.join() ? [] : { path, value: value.join(), keep: asReplacement(old) };
  });
  return [...ofFields, ...ofFlags];
}

const asReplacement = (value: Json): Json => (Array.isArray(value) ? { replace: value } : value);

function hasSameItems(one: Json | undefined, other: Json | undefined): boolean {
  const asSet = (value: Json | undefined) => (Array.isArray(value) ? [...new Set(value)].sort() : value);
  return sameJson(asSet(one), asSet(other));
}
