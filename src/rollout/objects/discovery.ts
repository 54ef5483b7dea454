import { bodyOf, isSuccess } from '../../clients/api-client.ts';
import { type ObjectApi, rejection, requestWithRetry, retryFor } from '../../clients/api-retry.ts';
import type { ApiGroup, ApiResourceList } from '../../kubernetes/api/objects.ts';
import type { AddonObject } from '../../render/cluster/addons.ts';
import type { ApiResource, ClusterObject } from '../../render/cluster/object.ts';
import { mapConcurrent, pause } from '../../util/concurrency.ts';
import type { JsonMap } from '../../util/json.ts';

/** Uses API discovery to find the resource and the path of any kind, including custom resources. */

type FindResource = (of: Pick<AddonObject, 'apiVersion' | 'kind'>) => Promise<ApiResource | undefined>;

/** Reads a discovery document; undefined if it does not exist. */
async function readDocument<T extends JsonMap>(api: ObjectApi, path: string): Promise<T | undefined> {
  const response = await requestWithRetry(api, 'GET', path, {}, retryFor(10));
  // a plain-text response for an unknown group or version
  if (response.status === 404) return undefined;
  if (isSuccess(response)) return bodyOf<T>(response);
  throw rejection(response, `return ${path}`);
}

const resourcesAt = async (api: ObjectApi, path: string) =>
  (await readDocument<ApiResourceList>(api, path))?.resources ?? [];

/**
 * The API path of a resource with the given name from `kubectl api-resources`: `/apis/networking.k8s.io/v1/ingresses`.
 * @returns undefined if the API has no such resource
 */
export async function collectionOf(api: ObjectApi, resource: string): Promise<string | undefined> {
  const [name = '', ...rest] = resource.split('.');

  // a version of a group may lack some of its resources
  for (const path of await versionPathsOf(api, rest.join('.'))) {
    const resources = await resourcesAt(api, path);
    if (resources.some((each) => each.name === name)) return `${path}/${name}`;
  }
  return undefined;
}

/** @param group '' for the core group */
async function versionPathsOf(api: ObjectApi, group: string): Promise<readonly string[]> {
  if (!group) return ['/api/v1'];

  const document = await readDocument<ApiGroup>(api, `/apis/${group}`);
  return (document?.versions ?? []).map((each) => `/apis/${each.groupVersion ?? ''}`);
}

/** The paths of all resources that can be listed, by their names in `kubectl api-resources`. Unavailable API groups are left out. */
export async function listableResources(api: ObjectApi): Promise<ReadonlyMap<string, string>> {
  const document = await readDocument<{ readonly groups?: readonly ApiGroup[] }>(api, '/apis');
  const groups = document?.groups ?? [];
  const versions = groups.flatMap(({ versions = [] }) => versions.map((each) => `/apis/${each.groupVersion}`));

  const found = await mapConcurrent(['/api/v1', ...versions], async (path) => {
    const group = /^\/apis\/([^/]+)/.exec(path)?.[1];
    const resources = await resourcesAt(api, path).catch(() => []);
    const listable = resources.filter(({ verbs }) => verbs?.includes('list'));
    return listable.map(({ name }) => {
      const fullName = [name, group].filter(Boolean).join('.');
      return [fullName, `${path}/${name}`] as const;
    });
  });

  // reversed, because the preferred version of a group comes first, and the last entry of a Map wins
  return new Map(found.flat().toReversed());
}

/** Looks up the API resource of a kind. Each group version is requested once. */
export function openDiscovery(api: ObjectApi): FindResource {
  const versions = new Map<string, ReturnType<typeof resourcesAt>>();
  return async ({ apiVersion, kind }) => {
    const path = apiVersion.includes('/') ? `/apis/${apiVersion}` : `/api/${apiVersion}`;
    const resources = await versions.getOrInsertComputed(path, () => resourcesAt(api, path));
    // names with a slash are subresources, such as `deployments/status`
    const found = resources.find((each) => each.kind === kind && !each.name?.includes('/'));
    return found && { plural: found.name ?? '', namespaced: found.namespaced === true };
  };
}

const MAX_RETRIES = 10;
const RETRY_PAUSE_MS = 500;

/** Resolves an object whose CustomResourceDefinition was just created: its kind appears in the API after a moment. */
export async function resolveNewObject(
  api: ObjectApi,
  object: AddonObject,
  find: FindResource,
  signal: AbortSignal,
): Promise<ClusterObject | undefined> {
  let found = await resolveObject(object, find);
  for (let retries = 0; !found && retries < MAX_RETRIES; retries++) {
    await pause(RETRY_PAUSE_MS, signal);
    // not `find`, which has cached the old response
    found = await resolveObject(object, openDiscovery(api));
  }
  return found;
}

/** Adds the API resource and the effective namespace to an object. Undefined if the API does not have its kind. */
export async function resolveObject(object: AddonObject, find: FindResource): Promise<ClusterObject | undefined> {
  const resource = await find(object);
  if (!resource) return undefined;
  return { ...object, namespace: resource.namespaced ? (object.namespace ?? 'default') : undefined, resource };
}
