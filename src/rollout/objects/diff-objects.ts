import { isMissing, isSuccess } from '../../clients/api-client.ts';
import {
  type ObjectApi,
  type RetryOptions,
  readObject,
  rejection,
  requestWithRetry,
  retryFor,
  retryingApi,
} from '../../clients/api-retry.ts';
import { childPath } from '../../config/tree.ts';
import { listNodes } from '../../health/state/node-objects.ts';
import { nameOf } from '../../kubernetes/api/manifest.ts';
import { type ClusterObject, type ClusterObjects, objectName, objectPath } from '../../render/cluster/object.ts';
import { mapConcurrent } from '../../util/concurrency.ts';
import { isList, isMap, type Json, type JsonMap, sameJson, withEntries } from '../../util/json.ts';
import type { ChangedObject, ObjectChange } from '../plan/types.ts';
import { fieldsToChange } from './fields-to-change.ts';
import { compareMarks } from './mark-nodes.ts';
import { applyOne, type KeptField } from './server-side-apply.ts';
import { subjectChanges } from './subjects.ts';

/** Compares desired API objects with the live ones, and describes the differences as the rows of a plan. */

/**
 * Called with every object that the user has no permission to read. Passing it selects read-only mode: only GET requests are
 * sent, and the result of the apply is calculated locally.
 */
export type OnHidden = (object: string) => void;

/** An API object, or the name of something else that a plan lists. */
type Target = ChangedObject | string;

function rowOf(target: Target): Pick<ObjectChange, 'object' | 'ref'> {
  if (typeof target === 'string') return { object: target };
  // not the object itself: its data may be secret
  const { apiVersion, kind, namespace, name } = target;
  const ref = { ...(apiVersion && { apiVersion }), kind, ...(namespace !== undefined && { namespace }), name };
  return { object: objectName({ kind, namespace, name }), ref };
}

export const creationOf = (target: Target): ObjectChange => ({ kind: 'create', ...rowOf(target), fields: [] });
export const deletionOf = (target: Target): ObjectChange => ({ kind: 'delete', ...rowOf(target), fields: [] });

/** Empty if no field changes. */
export const changeOf = (target: Target, fields: readonly string[]): readonly ObjectChange[] =>
  fields.length ? [{ kind: 'change', ...rowOf(target), fields }] : [];

/**
 * Finds out what `applyObjects` would do: compares the result of a server-side dry run with the live objects. Nodes that have not
 * registered are left out.
 * @returns also fields that are not changed because another manager owns them, and control-plane nodes that have not registered
 * @throws BootstrapError if the kube-apiserver does not respond or rejects an object
 */
export async function diffObjects(
  api: ObjectApi,
  desired: ClusterObjects,
  { retry = retryFor(10), onHidden }: { readonly retry?: RetryOptions; readonly onHidden?: OnHidden } = {},
) {
  const objects = await mapConcurrent(desired.objects, (object) => diffObject(api, object, retry, onHidden));
  const deletions = await mapConcurrent(desired.unused ?? [], async (object): Promise<readonly ObjectChange[]> => {
    const live = await readLive(api, object, retry, onHidden);
    if (!live || live === 'hidden') return [];
    return [{ ...deletionOf(object), ...subjectChanges(object, live, undefined) }];
  });

  const registered = desired.nodes.length ? await listNodes(retryingApi(api, retry)) : [];
  const unregistered: string[] = [];
  const nodeChanges: ObjectChange[] = [];
  for (const marks of desired.nodes) {
    const node = registered.find((each) => nameOf(each) === marks.node);
    if (!node) {
      unregistered.push(marks.node);
      continue;
    }
    const { change } = compareMarks(node, marks);
    if (change) nodeChanges.push(change);
  }

  return {
    changes: [...objects.flatMap(({ changes }) => changes), ...deletions.flat(), ...nodeChanges],
    kept: objects.flatMap(({ kept }) => kept),
    unregistered,
  };
}

/**
 * Like `diffObjects`, for one object.
 * @param overridesHelm whether Helm's fields would be overwritten
 */
export async function diffObject(
  api: ObjectApi,
  object: ClusterObject,
  retry: RetryOptions,
  onHidden?: OnHidden,
  overridesHelm?: (live: JsonMap) => boolean,
): Promise<{ readonly changes: readonly ObjectChange[]; readonly kept: readonly KeptField[] }> {
  const live = await readLive(api, object, retry, onHidden);
  if (live === 'hidden') {
    onHidden?.(objectName(object));
    return { changes: [], kept: [] };
  }
  if (!live) {
    const subjects = object.hasExactSubjects && subjectChanges(object, undefined, object.data);
    return { changes: [{ ...creationOf(object), ...subjects }], kept: [] };
  }

  const changeTo = (after: JsonMap, fields: readonly string[]) =>
    changeOf(object, fields).map((change) => ({ ...change, ...subjectChanges(object, live, after) }));
  // read-only mode has no server-side dry run
  if (onHidden) {
    const fields = fieldsToChange(live, object);
    // the subjects of a binding may differ and still be kept, because another manager owns them
    const changesSubjects = fields.some((field) => field.startsWith('subjects'));
    return { changes: changeTo(changesSubjects ? object.data : live, fields), kept: [] };
  }

  const overrides = overridesHelm?.(live) ? 'helm' : undefined;
  const { object: after, kept } = await applyOne(api, object, retry, { dryRun: true, overrides });
  return { changes: changeTo(after, differingFields(live, after)), kept };
}

/** Reads the live object. With read-only access (`onHidden`), Secrets are not requested and forbidden objects are `hidden`. */
export async function readLive(
  api: ObjectApi,
  object: ClusterObject,
  retry: RetryOptions,
  onHidden: OnHidden | undefined,
): Promise<JsonMap | 'hidden' | undefined> {
  if (!onHidden) return readObject(api, objectPath(object), objectName(object), retry);
  if (object.kind === 'Secret') return 'hidden';

  const response = await requestWithRetry(api, 'GET', objectPath(object), {}, retry);
  if (response.status === 403) return 'hidden';
  if (isMissing(response)) return undefined;
  if (isSuccess(response) && isMap(response.body)) return response.body;
  throw rejection(response, `return ${objectName(object)}`);
}

/** Fields that the kube-apiserver sets. */
const SERVER_FIELDS = ['managedFields', 'resourceVersion', 'generation', 'uid', 'creationTimestamp', 'selfLink'];

/** Counters in annotations: the kube-apiserver sets the first on DaemonSets, and the controller manager the second on Deployments. */
const COUNTER_PATHS = ['deprecated.daemonset.template.generation', 'deployment.kubernetes.io/revision'].map((name) =>
  childPath('metadata.annotations', name),
);

/** Sorted paths of all fields that differ between two versions of an object, without the fields that the kube-apiserver sets. */
export const differingFields = (before: JsonMap, after: JsonMap): readonly string[] =>
  [...differingPaths(withoutServerFields(before), withoutServerFields(after), '')]
    .filter((path) => !COUNTER_PATHS.includes(path))
    .sort();

function withoutServerFields(object: JsonMap): JsonMap {
  const metadata = object['metadata'];
  const removals = Object.fromEntries(SERVER_FIELDS.map((name) => [name, undefined]));
  return withEntries(object, {
    status: undefined,
    ...(isMap(metadata) && { metadata: withEntries(metadata, removals) }),
  });
}

function* differingPaths(a: Json | undefined, b: Json | undefined, path: string): Generator<string> {
  if (sameJson(a, b)) return;
  if (isMap(a) && isMap(b)) {
    for (const key of new Set([...Object.keys(a), ...Object.keys(b)]))
      yield* differingPaths(a[key], b[key], childPath(path, key));
  } else if (isList(a) && isList(b) && a.length === b.length) {
    for (const [i, item] of a.entries()) yield* differingPaths(item, b[i], childPath(path, i));
  } else {
    yield path;
  }
}
