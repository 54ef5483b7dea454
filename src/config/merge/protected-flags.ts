import { EVICTION_DEFAULTS } from '../../kubernetes/kubelet/allocatable.ts';
import { below, isMap, type Json, type JsonMap, mapOf, withEntries } from '../../util/json.ts';
import type { Cluster, ClusterNode, ExtraArg } from '../cluster.ts';
import { asStrings, asText, at, child, fromJson, mapValues, setAt, type Tree, toJson } from '../tree.ts';

/**
 * Normally, the user's value for a flag replaces its default. For a few flags, that would silently turn off a protection, which
 * is a default entry that keeps the cluster safe: `enable-admission-plugins: X` would drop `NodeRestriction`. This file adds such
 * entries back, unless the user's settings mention them. It does the same for the kubelet's field `evictionHard`.
 */

interface ProtectedFlag {
  /** The path of the component's block in the spec. */
  readonly path: readonly string[];
  readonly flag: string;
  readonly defaults: readonly string[];
  /**
   * The protections that the user explicitly turns on or off with `arg`, a different flag of the component. They are not added.
   */
  readonly decides: (arg: ExtraArg) => readonly string[];
}

const itemsIn = (values: readonly string[] | null): readonly string[] =>
  (values ?? []).flatMap((value) => value.split(',').map((item) => item.trim())).filter(Boolean);

/** `Gate` for `Gate=true`, and `memory.available` for `memory.available<100Mi`. */
const nameIn = (item: string): string => item.replace(/\s*[=<].*/, '');

const PROTECTED_FLAGS = {
  apiServer: {
    path: ['apiServer'],
    flag: 'enable-admission-plugins',
    defaults: ['NodeRestriction'],
    decides: ({ name, values }) => (name === 'disable-admission-plugins' ? itemsIn(values) : []),
  },
  etcd: {
    path: ['etcd', 'local'],
    flag: 'feature-gates',
    defaults: ['InitialCorruptCheck=true'],
    decides: ({ name }) => (name === 'experimental-initial-corrupt-check' ? ['InitialCorruptCheck'] : []),
  },
  kubelet: {
    path: ['kubelet'],
    flag: 'eviction-hard',
    defaults: Object.entries(EVICTION_DEFAULTS).map(([signal, threshold]) => `${signal}<${threshold}`),
    decides: () => [],
  },
} satisfies Record<string, ProtectedFlag>;

const isProtected = (block: string): block is keyof typeof PROTECTED_FLAGS => block in PROTECTED_FLAGS;

/** Whether the protection with this name may be added to this flag or field. */
type Filter = (setting: string, name: string) => boolean;

/**
 * With the memory manager policy `Static`, `reservedMemory` must match the memory threshold exactly, so no threshold may be
 * added.
 */
const isThresholdFixed = (signal: string, config: Json | undefined): boolean =>
  signal === 'memory.available' && below(config, 'memoryManagerPolicy') === 'Static';

/**
 * The flags of a component. Its protected flag also gets the entries that the user's value does not mention: those of the
 * default, of the profiles, and of the cluster-wide setting.
 * @param block the component's field in the spec, such as `apiServer`
 */
export function argsWithProtections(
  cluster: Cluster,
  block: string,
  { extraArgs: args, config }: { readonly extraArgs: readonly ExtraArg[]; readonly config?: Json },
  mayAdd: Filter = () => true,
) {
  if (!isProtected(block)) return args;

  const { path, flag, defaults, decides }: ProtectedFlag = PROTECTED_FLAGS[block];
  const own = args.find(({ name }) => name === flag);
  // Nothing is added if the flag is unset or null, if an empty value turns all protections off on purpose, or if the value is
  // written as `{replace: […]}` (`isComplete`).
  if (!own?.values || !itemsIn(own.values).length || own.isComplete) return args;

  const ofProfiles = cluster.layers.flatMap(({ spec }) => valuesIn(at(spec, [...path, 'extraArgs', flag])));
  const ofCluster = cluster.common[block].extraArgs.find(({ name }) => name === flag)?.values ?? [];
  // the kubelet ignores its field `evictionHard` if it has the flag, so the flag must repeat the field's thresholds
  const ofField = Object.entries(below(config, 'evictionHard') ?? {}).map(
    ([name, value]) => `${name}<${value ?? '0%'}`,
  );
  const all = itemsIn([...defaults, ...ofField, ...ofProfiles, ...ofCluster]);
  const inherited = new Map(all.map((item) => [nameIn(item), item]));
  for (const item of [...itemsIn(own.values), ...args.flatMap(decides)]) inherited.delete(nameIn(item));

  const missing = [...inherited]
    .filter(([name]) => mayAdd(flag, name) && !isThresholdFixed(name, config))
    .map(([, item]) => item);
  if (!missing.length) return args;

  const [first, ...rest] = own.values;
  const values = [[...missing, first].filter(Boolean).join(), ...rest];
  return args.map((arg) => (arg === own ? { ...own, values } : arg));
}

const valuesIn = (flag: Tree | undefined): readonly string[] => [asText(flag) ?? '', ...asStrings(flag)];

/** The signals that a kubelet would no longer watch: it uses its default thresholds only if the configuration has none. */
function listLostSignals(config: Json | undefined): readonly string[] {
  const given = below(config, 'evictionHard');
  // an empty map turns all of them off on purpose
  if (!isMap(given) || !Object.keys(given).length || below(config, 'mergeDefaultEvictionSettings') !== undefined)
    return [];
  return Object.keys(EVICTION_DEFAULTS).filter((signal) => !(signal in given));
}

/** The kubelet's configuration with the default thresholds that the user has neither set nor removed with null. */
export function configWithProtections(
  config: JsonMap,
  own: ClusterNode['kubelet']['config'],
  mayAdd: Filter = () => true,
) {
  const given = config['evictionHard'];
  const missing = listLostSignals(config).filter(
    (signal) =>
      below(own, 'evictionHard', signal) !== null &&
      !isThresholdFixed(signal, config) &&
      mayAdd('evictionHard', signal),
  );
  if (!missing.length || !isMap(given)) return config;

  const added = mapOf(missing.map((signal) => [signal, EVICTION_DEFAULTS[signal] ?? null]));
  return withEntries(config, { evictionHard: withEntries(given, added) });
}

/**
 * For a cluster file that was converted from kubeadm's configuration: prevents the additions above, so that the cluster keeps its
 * behavior. It writes the affected flags as `{replace: […]}`, and sets `mergeDefaultEvictionSettings: false`.
 */
export function withoutNewProtections(document: Tree): Tree {
  const isMerged = at(document, ['spec', 'kubelet', 'config', 'mergeDefaultEvictionSettings']) !== undefined;
  const convert = (owner: Tree): Tree => {
    let converted = owner;
    for (const { path, flag, defaults } of Object.values(PROTECTED_FLAGS)) {
      const place = [...path, 'extraArgs', flag];
      const value = at(owner, place);
      const values = valuesIn(value).filter(Boolean);
      const names = itemsIn(values).map(nameIn);
      if (value && values.length && defaults.some((item) => !names.includes(nameIn(item))))
        converted = setAt(converted, place, fromJson({ replace: values }, value.path, value.origin));
    }

    const config = at(owner, ['kubelet', 'config']);
    if (!config || isMerged || !listLostSignals(toJson(config)).length) return converted;
    return setAt(
      converted,
      ['kubelet', 'config', 'mergeDefaultEvictionSettings'],
      fromJson(false, config.path, config.origin),
    );
  };

  const spec = child(document, 'spec');
  if (!spec) return document;
  const withNodes = mapValues(spec, (value, key) => (key === 'nodes' ? mapValues(value, convert) : value));
  return setAt(document, ['spec'], convert(withNodes));
}
