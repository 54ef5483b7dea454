import { childPath, type Segment } from '../../config/tree.ts';
import { isStoredAs } from '../../kubernetes/api/as-stored.ts';
import type { ApiObject } from '../../kubernetes/api/objects.ts';
import type { ClusterObject } from '../../render/cluster/object.ts';
import { below, isList, isMap, type Json, type JsonMap, sameJson } from '../../util/json.ts';
import { isOverwritten } from './server-side-apply.ts';

/**
 * Predicts the result of a server-side apply from `metadata.managedFields`, for read-only users, who may not send a dry
 * run.
 */

/** The owners of a field and of all fields below it, from `metadata.managedFields` (kubernetes.io, "Field management"). */
interface Owners {
  /** Fields that bootstrap has applied; undefined if none. */
  readonly own: JsonMap | undefined;
  readonly others: readonly { readonly manager: string; readonly fields: JsonMap }[];
}

/** An atomic field, such as the rules of a Role, is always replaced completely, so everything below it counts as bootstrap's. */
const OWNERS_IN_ATOMIC_FIELD: Owners = { own: {}, others: [] };

/**
 * Finds the fields that a server-side apply would change, only by reading. Fields of other managers are kept. Fields that only
 * bootstrap owns and that are no longer desired are removed.
 */
export function fieldsToChange(live: ApiObject, desired: ClusterObject): readonly string[] {
  const entries = live.metadata?.managedFields ?? [];
  const own = entries.filter(({ manager, operation }) => manager === 'bootstrap' && operation === 'Apply');
  const owners: Owners = {
    own: mapAt(own[0], 'fieldsV1'),
    others: entries
      .filter((entry) => !own.includes(entry))
      .map((entry) => ({ manager: entry.manager ?? '', fields: mapAt(entry, 'fieldsV1') ?? {} })),
  };

  const found = [...differences(live, desired.data, owners, { object: desired, keys: [] })];
  return found.map((keys) => keys.reduce<string>(childPath, '')).sort();
}

/** The position of a field: its object, and the keys that lead to it. */
interface Place {
  readonly object: ClusterObject;
  readonly keys: readonly Segment[];
}

/** The keys that lead to each field that would change. */
type Differences = Generator<Place['keys']>;

const placeBelow = ({ object, keys }: Place, key: Segment): Place => ({ object, keys: [...keys, key] });

function* differences(live: Json | undefined, desired: Json, owners: Owners, place: Place): Differences {
  const path = place.keys.map((key) => (typeof key === 'number' ? `[${key}]` : `.${key}`)).join('');
  if (isStoredAs(live, desired, path)) return;

  const hasOtherOwner = owners.others.some(({ manager }) => !isOverwritten(place.object, { field: path, manager }));
  const isKeptForOtherManager = hasOtherOwner && live !== undefined;
  if (isKeptForOtherManager && isAtomic(live, owners)) return;

  if (isMap(live) && isMap(desired)) yield* mapDifferences(live, desired, owners, place);
  else if (isList(live) && isList(desired)) yield* listDifferences(live, desired, owners, place);
  else if (!isKeptForOtherManager) yield place.keys;
}

function* mapDifferences(live: JsonMap, desired: JsonMap, owners: Owners, place: Place): Differences {
  const isAtomicField = isAtomic(live, owners);
  // managedFields lists the key `x` as `f:x`
  const ownersOfKey = (key: string) => (isAtomicField ? OWNERS_IN_ATOMIC_FIELD : ownersOf(owners, `f:${key}`));

  for (const [key, value] of Object.entries(desired))
    yield* differences(live[key], value, ownersOfKey(key), placeBelow(place, key));

  // if `{}` is desired, the live keys are defaults that the kube-apiserver has filled in
  if (isAtomicField && !Object.keys(desired).length) return;

  // a key that only bootstrap owns is removed. That changes nothing if it has its default value, which the API server sets again
  const dropped = Object.keys(live).filter((key) => !(key in desired));
  for (const key of dropped) {
    const { own, others } = ownersOfKey(key);
    const isOnlyOurs = own !== undefined && !others.length;
    if (isOnlyOurs && !sameJson(DEFAULTS[key], live[key])) yield [...place.keys, key];
  }
}

function* listDifferences(live: readonly Json[], desired: readonly Json[], owners: Owners, place: Place): Differences {
  const isAtomicField = isAtomic(live, owners);
  const itemKeys = itemKeysOf(owners);
  // all items of a list are identified by the same fields, such as `name`
  const idFields = itemKeys[0] ? Object.keys(parseItemKey(itemKeys[0])) : [];
  const idOf = (item: Json) => JSON.stringify(idFields.map((field) => below(item, field) ?? DEFAULTS[field] ?? null));

  const ownersOfItem = (item: Json): Owners => {
    const key = itemKeys.find((each) => idOf(parseItemKey(each)) === idOf(item));
    return isAtomicField ? OWNERS_IN_ATOMIC_FIELD : ownersOf(owners, key ?? '');
  };

  // items that only other managers have added are kept
  const wantedIds = new Set(desired.map(idOf));
  const ours = live.filter((item) => isAtomicField || wantedIds.has(idOf(item)) || !ownersOfItem(item).others.length);
  if (ours.length !== desired.length) {
    yield place.keys;
    return;
  }

  for (const [i, item] of desired.entries())
    yield* differences(ours[i], item, ownersOfItem(item), placeBelow(place, i));
}

/** Whether a field is always replaced completely: its managers list nothing below it. */
function isAtomic(live: Json, owners: Owners): boolean {
  if (fieldSetsOf(owners).some((fields) => !Object.keys(fields).length)) return true;
  return isList(live) && !itemKeysOf(owners).length;
}

const fieldSetsOf = ({ own, others }: Owners): readonly JsonMap[] =>
  [own, ...others.map(({ fields }) => fields)].filter(isMap);

/** The list items that have an owner, such as `k:{"name":"coredns"}`. */
const itemKeysOf = (owners: Owners): readonly string[] =>
  fieldSetsOf(owners)
    .flatMap((fields) => Object.keys(fields))
    .filter((key) => key.startsWith('k:'));

const parseItemKey = (key: string) => JSON.parse(key.slice('k:'.length)) as JsonMap;

function ownersOf({ own, others }: Owners, field: string): Owners {
  return {
    own: mapAt(own, field),
    others: others.flatMap(({ manager, fields }) => {
      const found = mapAt(fields, field);
      return found ? [{ manager, fields: found }] : [];
    }),
  };
}

function mapAt(value: Json | undefined, key: string): JsonMap | undefined {
  const found = below(value, key);
  return isMap(found) ? found : undefined;
}

/** Defaults that the kube-apiserver sets (pkg/apis/core/v1/defaults.go and similar files), as far as addons need them. */
const DEFAULTS: Readonly<Record<string, Json>> = {
  apiVersion: 'v1',
  defaultMode: 420,
  divisor: '0',
  dnsPolicy: 'ClusterFirst',
  expirationSeconds: 3600,
  failureThreshold: 3,
  imagePullPolicy: 'IfNotPresent',
  periodSeconds: 10,
  progressDeadlineSeconds: 600,
  protocol: 'TCP',
  replicas: 1,
  restartPolicy: 'Always',
  revisionHistoryLimit: 10,
  schedulerName: 'default-scheduler',
  scheme: 'HTTP',
  scope: '*',
  sessionAffinity: 'None',
  successThreshold: 1,
  terminationGracePeriodSeconds: 30,
  terminationMessagePath: '/dev/termination-log',
  terminationMessagePolicy: 'File',
  timeoutSeconds: 1,
  type: 'ClusterIP',
};
