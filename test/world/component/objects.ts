import { randomUUID } from 'node:crypto';
import { parse } from 'yaml';
import { canonical, isMap, type Json, type JsonMap, mapAt, mergePatch, textAt } from '../json.ts';
import type { Entry, EtcdClient } from './etcd-client.ts';
import type { Freshness } from './registry-copy.ts';
import { keyOf, pluralOf, prefixOf, type ResourcePath } from './resource-path.ts';
import { applyTo, updated } from './server-side-apply.ts';
import { revisionOf } from './watch.ts';

export interface Asked {
  readonly method: string;
  readonly path: ResourcePath;
  readonly query: URLSearchParams;
  readonly type: string;
  readonly text: string;
  /** The field manager if the query has none: the first word of the user agent. */
  readonly agent: string;
}

export interface Answer {
  readonly status: number;
  readonly body: Json;
}

type Change = (live: JsonMap | undefined) => JsonMap | Answer;

export const failure = (code: number, reason: string, message: string, details: JsonMap = {}): Answer => ({
  status: code,
  body: { apiVersion: 'v1', kind: 'Status', status: 'Failure', code, reason, message, details },
});

/**
 * Objects of any kind in etcd: get, list, create, update, merge patch, server-side apply, delete, and `dryRun=All`. Like in the real API
 * server, a write without changes does not change the resourceVersion. Only name and kind are validated; no defaults are set.
 */
export async function answerObjects(etcd: EtcdClient, asked: Asked): Promise<Answer> {
  const { method, path, query } = asked;
  const manager = query.get('fieldManager') ?? asked.agent;
  const notFound = failure(404, 'NotFound', `${path.resource} "${path.name}" not found`);
  switch (method) {
    case 'GET': {
      if (!path.name) {
        const items = await listObjects(etcd, path, query);
        const metadata = { resourceVersion: String(Math.max(1, ...items.map(revisionOf))) };
        return { status: 200, body: { apiVersion: path.apiVersion, kind: 'List', metadata, items } };
      }
      const entry = await etcd.get(keyOf(path, path.name), freshness(query));
      return entry ? { status: 200, body: objectOf(entry) } : notFound;
    }
    case 'POST': {
      const body = parsed(asked.text);
      if (!isMap(body)) return failure(400, 'BadRequest', 'no object');
      const name = textAt(body, 'metadata', 'name');
      const wrong = mismatch(path, body, name) ?? (await noNamespace(etcd, path));
      if (wrong) return wrong;
      const exists = failure(409, 'AlreadyExists', `${path.resource} "${name}" already exists`);
      return write(etcd, asked, name, (live) => (live ? exists : updated(undefined, body, manager)));
    }
    case 'PUT': {
      const body = parsed(asked.text);
      if (!isMap(body)) return failure(400, 'BadRequest', 'no object');
      const wrong = mismatch(path, body, path.name);
      if (wrong) return wrong;
      const version = textAt(body, 'metadata', 'resourceVersion');
      return write(etcd, asked, path.name, (live) => {
        if (!live) return notFound;
        if (version && version !== textAt(live, 'metadata', 'resourceVersion')) return outdated(path);
        return updated(live, mergePatch(body, { metadata: own(live) }) as JsonMap, manager);
      });
    }
    case 'PATCH':
      return patch(etcd, asked, manager, notFound);
    case 'DELETE':
      return write(etcd, asked, path.name, (live) => (live ? { status: 200, body: live } : notFound));
    default:
      return failure(405, 'MethodNotAllowed', method);
  }
}

async function patch(etcd: EtcdClient, asked: Asked, manager: string, notFound: Answer): Promise<Answer> {
  const { path, query, type } = asked;
  const body = parsed(asked.text);
  if (!isMap(body)) return failure(400, 'BadRequest', 'no object');
  // the difference of a strategic merge patch, merging of lists, is not implemented
  if (/^application\/(strategic-)?merge-patch\+json/.test(type)) {
    const version = textAt(body, 'metadata', 'resourceVersion');
    return write(etcd, asked, path.name, (live) => {
      if (!live) return notFound;
      if (version && version !== textAt(live, 'metadata', 'resourceVersion')) return outdated(path);
      return updated(live, mergePatch(live, body) as JsonMap, manager);
    });
  }
  if (!type.startsWith('application/apply-patch+yaml')) {
    return failure(415, 'UnsupportedMediaType', `test/world: the content type "${type}" is not supported`);
  }
  if (!query.get('fieldManager')) return failure(422, 'Invalid', 'fieldManager is required for apply patch');
  const wrong = mismatch(path, body, path.name) ?? (await noNamespace(etcd, path));
  if (wrong) return wrong;
  return write(etcd, asked, path.name, (live) => {
    const applied = applyTo(live, body, manager, query.get('force') === 'true');
    if (applied.kind === 'object') return applied.object;
    const causes = applied.with.map(({ manager: other, field }) => ({
      reason: 'FieldManagerConflict',
      message: `conflict with "${other}"`,
      field,
    }));
    const conflictText = `Apply failed with ${causes.length} conflict${causes.length > 1 ? 's' : ''}: ${causes.map(({ message, field }) => `${message}: ${field}`).join(', ')}`;
    return failure(409, 'Conflict', conflictText, { causes });
  });
}

/**
 * Applies a change to the cached object. If that is out of date, or if nothing changes, reads the latest one first
 * (storage/etcd3/store.go: GuaranteedUpdate).
 */
async function write(etcd: EtcdClient, asked: Asked, name: string, change: Change): Promise<Answer> {
  const key = keyOf(asked.path, name);
  const dry = asked.query.get('dryRun') === 'All';
  for (let tries = 0; tries < 10; tries++) {
    const known = tries || dry ? undefined : etcd.known(key);
    const entry = known ?? (await etcd.get(key));
    const live = entry && objectOf(entry);
    const result = change(live);
    if (isAnswer(result)) {
      if (known) continue;
      if (asked.method !== 'DELETE' || result.status !== 200 || dry) return result;
      if (await etcd.set(key, undefined, entry?.revision ?? '0')) return result;
      continue;
    }
    const object = mergePatch(result, { metadata: own(live, asked.path, name) }) as JsonMap;
    if (live && canonical(object) === canonical(live) && (known || !etcd.isStale(entry))) {
      if (known) continue;
      return { status: 200, body: live };
    }
    if (dry) return { status: live ? 200 : 201, body: object };
    const stored = mergePatch(object, { metadata: { resourceVersion: null } });
    const revision = await etcd.set(key, JSON.stringify(stored), entry?.revision ?? '0');
    if (revision) return { status: live ? 200 : 201, body: withRevision(object, revision) };
  }
  return outdated(asked.path);
}

/** Fields that only the server sets. */
function own(live: JsonMap | undefined, path?: ResourcePath, name?: string): JsonMap {
  const before = mapAt(live, 'metadata');
  return {
    ...(path?.namespace && { namespace: path.namespace }),
    ...(name && { name }),
    uid: before['uid'] ?? randomUUID(),
    creationTimestamp: before['creationTimestamp'] ?? `${new Date().toISOString().slice(0, 19)}Z`,
    ...(before['resourceVersion'] !== undefined && { resourceVersion: before['resourceVersion'] }),
  };
}

export async function listObjects(
  etcd: EtcdClient,
  path: ResourcePath,
  query: URLSearchParams,
): Promise<readonly JsonMap[]> {
  const labels = selector(query.get('labelSelector'));
  const fields = selector(query.get('fieldSelector'));
  return (await etcd.list(prefixOf(path), freshness(query)))
    .map(objectOf)
    .filter((item) => labels.every(([key, value]) => mapAt(item, 'metadata', 'labels')[key] === value))
    .filter((item) => fields.every(([key, value]) => textAt(item, ...key.split('.')) === value));
}

/** `a=b,c=d`; other selectors are not supported. */
const selector = (text: string | null): readonly (readonly [string, string])[] =>
  (text ?? '')
    .split(',')
    .filter(Boolean)
    .map((term) => [term.split('=')[0] ?? '', term.split('=').at(-1) ?? '']);

function mismatch(path: ResourcePath, body: JsonMap, name: string): Answer | undefined {
  const kind = textAt(body, 'kind');
  if (textAt(body, 'apiVersion') !== path.apiVersion || pluralOf(kind) !== path.resource) {
    return failure(
      400,
      'BadRequest',
      `${textAt(body, 'apiVersion')} ${kind} does not belong to ${path.apiVersion} ${path.resource}`,
    );
  }
  const given = textAt(body, 'metadata', 'name');
  if (!name || given !== name)
    return failure(400, 'BadRequest', `the name of the object (${given}) is not that of the URL (${name})`);
  const namespace = textAt(body, 'metadata', 'namespace');
  if (namespace && namespace !== path.namespace) {
    return failure(
      400,
      'BadRequest',
      `the namespace of the object (${namespace}) is not that of the URL (${path.namespace})`,
    );
  }
  return undefined;
}

/** Created at startup, and cannot be deleted in a real cluster, so a write need not read them first. */
const PERMANENT_NAMESPACES = ['default', 'kube-public', 'kube-system'];

async function noNamespace(etcd: EtcdClient, { namespace }: ResourcePath): Promise<Answer | undefined> {
  if (!namespace || PERMANENT_NAMESPACES.includes(namespace)) return undefined;
  if (await etcd.get(`/registry/namespaces/-/${namespace}`)) return undefined;
  return failure(404, 'NotFound', `namespaces "${namespace}" not found`);
}

const outdated = ({ resource, name }: ResourcePath) =>
  failure(409, 'Conflict', `Operation cannot be fulfilled on ${resource} "${name}": the object has been modified`);

const isAnswer = (value: JsonMap | Answer): value is Answer => 'status' in value && typeof value['status'] === 'number';

/** Parses YAML, or JSON with a faster parser. */
function parsed(text: string): unknown {
  try {
    return JSON.parse(text);
  } catch {
    return parse(text);
  }
}

/** With resourceVersion=0 and for watches, cached data is accepted (kubernetes.io/docs/reference/using-api/api-concepts). */
const freshness = (query: URLSearchParams): Freshness =>
  query.has('watch') ? 'recent' : query.get('resourceVersion') === '0' ? 'any' : 'latest';

const objects = new WeakMap<Entry, JsonMap>();

export function objectOf(entry: Entry): JsonMap {
  const known = objects.get(entry);
  if (known) return known;
  const object = withRevision(JSON.parse(entry.value) as JsonMap, entry.revision);
  objects.set(entry, object);
  return object;
}

const withRevision = (object: JsonMap, revision: string): JsonMap =>
  mergePatch(object, { metadata: { resourceVersion: revision } }) as JsonMap;
