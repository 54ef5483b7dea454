import type { ReadingApi } from '../../clients/api-client.ts';
import { readObject, retryFor } from '../../clients/api-retry.ts';
import type { ObjectRef } from '../../health/checks/addons.ts';
import { type ApiObject, isTerminating } from '../../kubernetes/api/objects.ts';
import { deleteCommand, isProtectedKind, PROTECTED_KINDS } from '../../kubernetes/api/protected-kinds.ts';
import type { AddonObject } from '../../render/cluster/addons.ts';
import { objectName, objectPath } from '../../render/cluster/object.ts';
import { mapConcurrent } from '../../util/concurrency.ts';
import { ignoreBootstrapError } from '../../util/errors.ts';
import { openDiscovery, resolveObject } from '../objects/discovery.ts';
import { keyOf } from './addon-run.ts';

/**
 * Objects that contain data, such as volume claims, are "protected": they are kept when their addon no longer contains
 * them.
 */

/** @returns the name of the object if it is protected, or of a protected object that it owns; undefined if it may be deleted */
export type Protection = (object: ObjectRef) => Promise<string | undefined>;

/**
 * Decides what `apply` never deletes, for files and for charts: objects of the protected kinds, and their owners, because the garbage
 * collector would delete them too. A StatefulSet or the resource of a database operator can own volume claims.
 * @param isReader a read-only user cannot list the protected objects to find their owners, so only the kind decides
 */
export function openProtection(api: ReadingApi, isReader = false): Protection {
  const byNamespace = new Map<string | undefined, Promise<ReadonlyMap<string, string>>>();
  return async (object) => {
    if (isProtectedKind(object)) return objectName(object);
    if (isReader) return undefined;

    const { namespace } = object;
    const owners = await byNamespace.getOrInsertComputed(namespace, () => ownersIn(api, namespace));
    return owners.get(keyOf(object));
  };
}

/**
 * Maps the key of each direct or indirect owner of a protected object to the name of one such object.
 * @param namespace where to search; undefined for the entire cluster
 */
async function ownersIn(api: ReadingApi, namespace: string | undefined): Promise<ReadonlyMap<string, string>> {
  const find = openDiscovery(api);
  const owners = new Map<string, string>();

  const read = async (object: AddonObject) => {
    const found = await resolveObject(object, find);
    return found && readObject<ApiObject>(api, objectPath(found), objectName(found), retryFor(2));
  };

  const addOwners = async ({ metadata }: ApiObject, dependent: string): Promise<void> => {
    for (const { apiVersion = '', kind = '', name = '' } of metadata?.ownerReferences ?? []) {
      // a claim that a pod owns is an ephemeral volume, which is meant to be deleted with the pod
      if (kind === 'Pod') continue;
      const owner = { apiVersion, kind, name, namespace: metadata?.namespace, data: {} };
      if (owners.has(keyOf(owner))) continue;

      // a reference does not say whether the owner is in a namespace
      for (const each of [owner, { ...owner, namespace: undefined }]) owners.set(keyOf(each), dependent);
      const live = await read(owner).catch(ignoreBootstrapError);
      if (live) await addOwners(live, dependent);
    }
  };

  // an object in a namespace can only own objects in the same one
  for (const { apiVersion, kind, plural, namespaced } of PROTECTED_KINDS) {
    if (namespace !== undefined && !namespaced) continue;

    // without a name and the last slash, this is the path of the collection
    const path = objectPath({ apiVersion, kind, namespace, name: '', resource: { plural, namespaced } }).slice(0, -1);
    const objects = await api.list<ApiObject>(path, { metadataOnly: true });
    await mapConcurrent(objects, async (each) => {
      const { namespace, name = '' } = each.metadata ?? {};
      if (!isTerminating(each)) await addOwners(each, objectName({ kind, namespace, name }));
    });
  }

  return owners;
}

/**
 * The warning for an object that is kept.
 * @param protectedObject the result of `Protection`
 * @param why it would otherwise be deleted: `no file in addons/ contains it`
 */
export function keptObjectWarning(
  object: ObjectRef,
  protectedObject: string,
  why: string,
): [what: string, hint: string] {
  const name = objectName(object);
  const what = name === protectedObject ? 'it and its data' : `it, ${protectedObject} and its data`;
  return [`${name} is kept, although ${why}`, `to delete ${what}, run \`${deleteCommand(object)}\``];
}
