import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { createServer } from 'node:https';
import { join } from 'node:path';
import patches from 'fast-json-patch';
import { isMap, type Json, type JsonMap, textAt } from '../../src/util/json.ts';
import { pluralOf, resourcePath } from '../world/component/resource-path.ts';

/** API kinds by version; * = cluster-scoped. */
const KINDS: Readonly<Record<string, readonly string[]>> = {
  v1: ['Namespace*', 'Node*', 'Pod', 'ConfigMap', 'Secret', 'Service', 'ServiceAccount'],
  'apps/v1': ['Deployment', 'DaemonSet'],
};

/** Objects by `RESOURCE/[NAMESPACE/]NAME`. */
export type Objects = Map<string, JsonMap>;

/**
 * An API server that stores objects as they were sent, without validation or defaults: enough for `apply --objects`, and for Helm with
 * charts that have no objects. Server-side apply replaces the object. All workloads are ready.
 * @param pki the directory with the certificate of a node's API server
 * @returns the function that stops it
 */
export async function startRecordingApi(pki: string, objects: Objects): Promise<() => void> {
  const [cert, key] = ['crt', 'key'].map((ending) => readFileSync(join(pki, `apiserver.${ending}`)));
  const server = createServer({ cert, key }, async (request, response) => {
    const content = Buffer.concat(await request.toArray());
    const url = new URL(request.url ?? '/', 'https://api');
    const type = request.headers['content-type'] ?? '';
    const [status, body] = respond(objects, request.method ?? '', url, type, content);
    response.writeHead(status, { 'content-type': 'application/json' });
    response.end(typeof body === 'string' ? body : JSON.stringify(body));
  });
  await once(server.listen(6443), 'listening');
  return () => server.close().closeAllConnections();
}

const failure = (code: number, reason: string) =>
  [code, { apiVersion: 'v1', kind: 'Status', status: 'Failure', code, reason, message: reason }] as const;

function respond(objects: Objects, method: string, url: URL, type: string, content: Buffer): readonly [number, Json] {
  const path = resourcePath(url.pathname);
  if (!path) return discovery(url.pathname);
  const body = type.includes('protobuf') ? secretOf(content) : JSON.parse(content.toString() || '{}');
  const name = path.name || (method === 'POST' ? textAt(body, 'metadata', 'name') : '');
  const key = [path.resource, path.namespace, name].filter(Boolean).join('/');
  if (!name) {
    const items = [...objects].filter(([each, object]) => each.startsWith(`${key}/`) && isSelected(object, url));
    const kind = `${KINDS[path.apiVersion]?.map((each) => each.replace('*', '')).find((each) => pluralOf(each) === path.resource) ?? ''}List`;
    return [200, { apiVersion: path.apiVersion, kind, metadata: {}, items: items.map(([, each]) => served(each)) }];
  }
  const found = objects.get(key);
  const store = (object: JsonMap) => {
    if (!url.searchParams.has('dryRun')) objects.set(key, object);
    return [found ? 200 : 201, served(object)] as const;
  };
  if (method === 'POST') return found ? failure(409, 'AlreadyExists') : store(body);
  if (type.includes('apply-patch') && path.resource !== 'nodes') return store(body);
  if (!found) return failure(404, 'NotFound');
  if (method === 'PUT') return store(body);
  if (type.includes('json-patch')) return store(patches.applyPatch(served(found), body, false, false).newDocument);
  if (method === 'PATCH') return store(merged(found, body));
  if (method === 'DELETE') objects.delete(key);
  return [200, served(found)];
}

function discovery(path: string): readonly [number, Json] {
  if (/^\/(?:readyz|livez|healthz)/.test(path)) return [200, 'ok'];
  // an empty document in protobuf, so that Helm validates nothing
  if (path === '/openapi/v2') return [200, ''];
  if (path === '/version') return [200, { major: '1', minor: '36', gitVersion: 'v1.36.2' }];
  if (path === '/api') return [200, { kind: 'APIVersions', versions: ['v1'] }];
  if (path === '/apis') return [200, { kind: 'APIGroupList', groups: [] }];
  const groupVersion = path.replace(/^\/apis?\//, '');
  const resources = KINDS[groupVersion]?.map((name) => {
    const kind = name.replace('*', '');
    return { name: pluralOf(kind), kind, namespaced: kind === name, verbs: ['get', 'list', 'create', 'patch'] };
  });
  return resources ? [200, { kind: 'APIResourceList', groupVersion, resources }] : failure(404, 'NotFound');
}

/** Helm sends its records in protobuf (k8s.io/api/core/v1/generated.proto). */
function secretOf(content: Buffer): JsonMap {
  const [secret] = protobufFields(content.subarray('k8s\0'.length), 2);
  const [metadata] = protobufFields(secret, 1);
  const text = (message: Buffer | undefined, number: number, encoding?: 'base64') =>
    protobufFields(message, number)[0]?.toString(encoding) ?? '';
  const map = (entries: readonly Buffer[], encoding?: 'base64') =>
    Object.fromEntries(entries.map((entry) => [text(entry, 1), text(entry, 2, encoding)]));
  return {
    ...{ apiVersion: 'v1', kind: 'Secret', type: text(secret, 3), data: map(protobufFields(secret, 2), 'base64') },
    metadata: { name: text(metadata, 1), namespace: text(metadata, 3), labels: map(protobufFields(metadata, 11)) },
  };
}

/** The texts or messages with this field number. */
function protobufFields(message: Buffer = Buffer.alloc(0), number = 0): readonly Buffer[] {
  let offset = 0;
  const varint = (): number => {
    const byte = message.readUInt8(offset++);
    return byte < 128 ? byte : byte - 128 + 128 * varint();
  };
  const found: Buffer[] = [];
  while (offset < message.length) {
    const [tag, value] = [varint(), varint()];
    const hasLength = (tag & 7) === 2;
    if (hasLength && tag >> 3 === number) found.push(message.subarray(offset, offset + value));
    if (hasLength) offset += value;
  }
  return found;
}

/** Only selectors of the form `key=value` are evaluated. */
const isSelected = (object: JsonMap, url: URL): boolean =>
  [...(url.searchParams.get('labelSelector') ?? '').matchAll(/([\w./-]+)=([\w.-]+)/g)].every(
    ([, key = '', value]) => textAt(object, 'metadata', 'labels', key) === value,
  );

const READY = {
  ...{ observedGeneration: 1, replicas: 2, updatedReplicas: 2, readyReplicas: 2, availableReplicas: 2 },
  ...{ desiredNumberScheduled: 1, updatedNumberScheduled: 1, numberAvailable: 1 },
};

/** Adds the fields that a real server and its controllers set. */
const served = (object: JsonMap): JsonMap =>
  merged(object, {
    metadata: { uid: 'recorded', resourceVersion: '1', generation: 1 },
    ...(object['apiVersion'] === 'apps/v1' && { status: READY }),
  });

/** A JSON merge patch (RFC 7386). */
function merged(target: Json | undefined, patch: JsonMap): JsonMap {
  const result = isMap(target) ? { ...target } : {};
  for (const [key, value] of Object.entries(patch)) {
    if (value === null) delete result[key];
    else result[key] = isMap(value) ? merged(result[key], value) : value;
  }
  return result;
}
