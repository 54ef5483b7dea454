import { childPath, type Segment } from '../../config/tree.ts';
import { isStoredAs } from '../../kubernetes/api/as-stored.ts';
import type { ApiObject } from '../../kubernetes/api/objects.ts';
import type { ClusterObject } from '../../render/cluster/object.ts';
import { below, isList, isMap, type Json, type JsonMap, sameJson } from '../../util/json.ts';
import { isOverwritten } from './server-side-apply.ts';

/** The owners of a field and of all fields below it, from `metadata.managedFields` (kubernetes.io, "Field management"). */
interface Owners {
  /** Fields that bootstrap has applied; undefined if none. */
  readonly own: JsonMap | undefined;
  readonly others: readonly { readonly manager: string; readonly fields: JsonMap }[];
}

/** Owners of everything below a field that can only be applied as a whole, such as the rules of a Role. */
const WHOLE: Owners = { own: {}, others: [] };

/**
 * Finds the fields that a server-side apply would change, only by reading. Fields of other managers are kept. Fields that only
 * bootstrap owns and that are no longer desired are removed.
 */
export function fieldsToChange(live: ApiObject, wanted: ClusterObject): readonly string[] {
  const entries = live.metadata?.managedFields ?? [];
  const own = entries.filter(({ manager, operation }) => manager === 'bootstrap' && operation === 'Apply');
  const owners: Owners = {
    own: mapAt(own[0], 'fieldsV1'),
    others: entries
      .filter((entry) => !own.includes(entry))
      .map((entry) => ({ manager: entry.manager ?? '', fields: mapAt(entry, 'fieldsV1') ?? {} })),
  };

  const found = [...differences(live, wanted.data, owners, { object: wanted, keys: [] })];
  return found.map((keys) => keys.reduce<string>(childPath, '')).sort();
}

interface Place {
  readonly object: ClusterObject;
  readonly keys: readonly Segment[];
}

function* differences(
  live: Json | undefined,
  wanted: Json,
  owners: Owners,
  { object, keys }: Place,
): Generator<Place['keys']> {
  const path = keys.map((key) => (typeof key === 'number' ? `[${key}]` : `.${key}`)).join('');
  if (isStoredAs(live, wanted, path)) return;
  const fields = [owners.own, ...owners.others.map((each) => each.fields)].filter(isMap);
  const items = fields.flatMap((each) => Object.keys(each)).filter((key) => key.startsWith('k:'));
  const isWhole = fields.some((each) => !Object.keys(each).length) || (isList(live) && !items.length);
  const isTheirs = owners.others.some(({ manager }) => !isOverwritten(object, { field: path, manager }));
  const areMaps = isMap(live) && isMap(wanted);
  const areLists = isList(live) && isList(wanted);
  if (isTheirs && live !== undefined && (isWhole || !(areMaps || areLists))) return;
  const next = (field: string) => (isWhole ? WHOLE : ownersOf(owners, field));
  const at = (key: Segment): Place => ({ object, keys: [...keys, key] });
  if (areMaps) {
    for (const [key, value] of Object.entries(wanted)) yield* differences(live[key], value, next(`f:${key}`), at(key));
    // an empty struct consists of defaults only
    const dropped = isWhole && !Object.keys(wanted).length ? [] : Object.keys(live).filter((key) => !(key in wanted));
    for (const key of dropped) {
      const { own, others } = next(`f:${key}`);
      if (own && !others.length && !sameJson(DEFAULTS[key], live[key])) yield at(key).keys;
    }
  } else if (areLists) {
    const ids = Object.keys(JSON.parse(items[0]?.slice(2) ?? '{}') as JsonMap);
    const idOf = (item: Json) => JSON.stringify(ids.map((id) => below(item, id) ?? DEFAULTS[id] ?? null));
    const ownersOfItem = (item: Json) =>
      next(items.find((each) => idOf(JSON.parse(each.slice(2))) === idOf(item)) ?? '');
    const names = new Set(wanted.map(idOf));
    const ours = live.filter((item) => isWhole || names.has(idOf(item)) || !ownersOfItem(item).others.length);
    if (ours.length !== wanted.length) yield keys;
    else for (const [i, item] of wanted.entries()) yield* differences(ours[i], item, ownersOfItem(item), at(i));
  } else {
    yield keys;
  }
}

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
