/** Compares the API objects that the cluster file requires with those in the API, for `status`. */

import { dirname } from 'node:path/posix';
import type { ApiClient } from '../../clients/api-client.ts';
import { retryFor } from '../../clients/api-retry.ts';
import { ignoreProbeError } from '../../clients/probe-error.ts';
import type { Part } from '../../health/causes/cause.ts';
import { type Finding, finding } from '../../health/causes/table.ts';
import { type ClusterObject, objectName, objectPath } from '../../render/cluster/object.ts';
import { diffObject } from '../../rollout/objects/diff-objects.ts';
import { mapConcurrent } from '../../util/concurrency.ts';
import { ignoreBootstrapError } from '../../util/errors.ts';
import { listAt, textAt } from '../../util/json.ts';
import { groupByKey } from '../../util/text.ts';

/** The parts of the cluster that depend on an object, by a pattern for its `namespace/name`. */
const DEPENDENTS_BY_OBJECT_NAME: readonly (readonly [RegExp, readonly Part[]])[] = [
  [/coredns|kube-dns/, ['dns']],
  [/kube-proxy|node-proxier/, ['services', 'dns', 'workloads']],
  [/flannel/, ['pod-network', 'services', 'dns', 'workloads']],
  [/kube-router/, ['policies']],
  [/kube-vip/, ['kube-vip', 'endpoint']],
  [/cluster-admins/, ['admins']],
];

/** One shared array, because objects are grouped by the identity of these lists. */
const NO_DEPENDENTS: readonly Part[] = [];

const listObjectDependents = (object: ClusterObject): readonly Part[] =>
  DEPENDENTS_BY_OBJECT_NAME.find(([words]) => words.test(`${object.namespace}/${object.name}`))?.[1] ?? NO_DEPENDENTS;

function groupObjectsByDependents(objects: readonly ClusterObject[]) {
  const groups = groupByKey(objects.map((object) => [listObjectDependents(object), objectName(object)]));
  return [...groups].map(([users, names]) => ({ users, objects: names }));
}

/** Desired objects that the API does not have. That is an error if a part of the cluster needs them. */
export async function findMissingObjects(
  objects: readonly ClusterObject[],
  api: ApiClient,
  signal: AbortSignal,
): Promise<readonly Finding[]> {
  const collections = groupByKey(objects.map((object) => [dirname(objectPath(object)), object]));
  const missingIn = async ([path, all]: readonly [string, readonly ClusterObject[]]) => {
    // For more than two objects, one page from the API server's cache saves requests. Objects that it lacks are then read one by one.
    const request = { query: { resourceVersion: 0, limit: 200 }, metadataOnly: true, signal };
    const page = all.length > 2 ? listAt((await api.request('GET', path, request)).body, 'items') : [];
    const found = new Set(page.map((each) => textAt(each, 'metadata', 'name')));

    const missing = all.map(async (object) => {
      const exists = found.has(object.name) || (await api.get(objectPath(object), { signal }));
      return exists ? [] : [object];
    });
    return (await Promise.all(missing)).flat();
  };

  const missing = (await mapConcurrent([...collections], missingIn).catch(ignoreProbeError)) ?? [];
  return groupObjectsByDependents(missing.flat()).map((evidence) =>
    finding(evidence.users.length ? 'error' : 'warning', 'objects-missing', evidence),
  );
}

/** Objects that differ from the cluster file: `changed` if `apply` restores them, `edited` if it keeps another client's fields. */
export async function findDriftedObjects(
  objects: readonly ClusterObject[],
  api: ApiClient,
  signal: AbortSignal,
): Promise<readonly Finding[]> {
  const needed = objects.filter((object) => listObjectDependents(object).length);
  const diffs = await mapConcurrent(needed, async (object) => ({
    object,
    ...(await diffObject(api, object, retryFor(0, signal)).catch(ignoreBootstrapError)),
  }));

  const changed = diffs
    .filter(({ changes = [] }) => changes.some(({ kind }) => kind === 'change'))
    .map(({ object }) => object);
  // `kept` lists the fields that another client (`manager`) has set, and that `apply` leaves. kubeadm's fields in an
  // adopted cluster are not edits
  const edited = diffs
    .filter(({ kept = [] }) => kept.some(({ isProtected, manager }) => !isProtected && manager !== 'kubeadm'))
    .map(({ object }) => object);

  return [
    ...groupObjectsByDependents(changed).map((evidence) => finding('warning', 'objects-changed', evidence)),
    ...edited.map((object) => {
      const { kind, namespace, name } = object;
      return finding('warning', 'objects-edited', {
        kind,
        namespace,
        name,
        objects: [objectName(object)],
        users: listObjectDependents(object),
      });
    }),
  ];
}
