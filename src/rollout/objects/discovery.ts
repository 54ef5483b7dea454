import { isSuccess } from '../../clients/api-client.ts';
import { type ObjectApi, rejection, requestWithRetry, retryFor } from '../../clients/api-retry.ts';
import type { AddonObject } from '../../render/cluster/addons.ts';
import type { ApiResource, ClusterObject } from '../../render/cluster/object.ts';
import { pause } from '../../util/concurrency.ts';
import { below, type Json, listAt, textAt } from '../../util/json.ts';

type Find = (of: Pick<AddonObject, 'apiVersion' | 'kind'>) => Promise<ApiResource | undefined>;

/** Reads a discovery document; undefined if it does not exist. */
async function thereIs(api: ObjectApi, path: string): Promise<Json | undefined> {
  const answer = await requestWithRetry(api, 'GET', path, {}, retryFor(10));
  // a plain-text response for an unknown group or version
  if (answer.status === 404) return undefined;
  if (isSuccess(answer)) return answer.body;
  throw rejection(answer, `return ${path}`);
}

/**
 * The API path of a resource with the given name from `kubectl api-resources`: `/apis/networking.k8s.io/v1/ingresses`.
 * @returns undefined if the API has no such resource
 */
export async function collectionOf(api: ObjectApi, resource: string): Promise<string | undefined> {
  const [name = '', ...rest] = resource.split('.');
  const group = rest.join('.');
  const versions = group ? listAt(await thereIs(api, `/apis/${group}`), 'versions') : [];
  // a version of a group may lack some of its resources
  for (const path of group ? versions.map((each) => `/apis/${textAt(each, 'groupVersion')}`) : ['/api/v1']) {
    const resources = listAt(await thereIs(api, path), 'resources');
    if (resources.some((each) => textAt(each, 'name') === name)) return `${path}/${name}`;
  }
  return undefined;
}

/** Looks up the API resource of a kind. Each group version is requested once. */
export function discovery(api: ObjectApi): Find {
  const versions = new Map<string, Promise<readonly Json[]>>();
  const ask = async (path: string) => listAt(await thereIs(api, path), 'resources');
  return async ({ apiVersion, kind }) => {
    const path = apiVersion.includes('/') ? `/apis/${apiVersion}` : `/api/${apiVersion}`;
    const list = versions.get(path) ?? ask(path);
    versions.set(path, list);
    const found = (await list).find((each) => textAt(each, 'kind') === kind && !textAt(each, 'name').includes('/'));
    return found === undefined
      ? undefined
      : { plural: textAt(found, 'name'), namespaced: below(found, 'namespaced') === true };
  };
}

/** Resolves an object whose CustomResourceDefinition was just created: its kind appears in the API after a moment. */
export async function placedSoon(
  api: ObjectApi,
  object: AddonObject,
  find: Find,
  signal: AbortSignal,
): Promise<ClusterObject | undefined> {
  for (let i = 0, asked = find; ; i += 1, asked = discovery(api)) {
    const found = await placed(object, asked);
    if (found || i === 10) return found;
    await pause(500, signal);
  }
}

export async function placed(object: AddonObject, find: Find): Promise<ClusterObject | undefined> {
  const resource = await find(object);
  if (!resource) return undefined;
  return { ...object, namespace: resource.namespaced ? (object.namespace ?? 'default') : undefined, resource };
}
