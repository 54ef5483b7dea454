import type { IncomingMessage, ServerResponse } from 'node:http';
import { onTestFinished } from 'vitest';
import { type ApiClient, openApi } from '../../src/clients/api-client.ts';
import { type Json, type JsonMap, withEntries } from '../../src/util/json.ts';
import { applyTo, keyContainers, listContainers, updated } from '../world/component/server-side-apply.ts';
import { canonical, mergePatch } from '../world/json.ts';
import { testAuthority } from './probe-pki.ts';
import { httpsServer } from './probe-servers.ts';

/** The path of a field as keys; `[name="x"]` for a container. */
type Field = readonly string[];

interface Stored {
  readonly object: JsonMap;
}

/** The behavior for one request: an HTTP status, or closing the connection. */
type Failure = number | 'cut';

/**
 * The parts of an API server that applying objects needs: server-side apply with owners of single fields, conflicts and dry runs,
 * strategic merge patches of nodes with resourceVersion, POST, GET, DELETE. The behavior is that of kube-apiserver 1.36.2.
 */
export interface ObjectsServer {
  readonly api: ApiClient;
  /** By path. */
  readonly stored: Map<string, Stored>;
  /** `PATCH /api/v1/…` of every answered request. */
  readonly requests: string[];
  /** Errors for the next requests, in order. */
  readonly failures: Failure[];
  /** Called before a PATCH is applied. */
  beforePatch: (path: string) => void;
  /** Sets a field as another manager, which then owns it. */
  edit(path: string, field: Field, value: Json, manager: string): void;
  /** Stores an object unchanged. */
  put(path: string, object: JsonMap): void;
}

export async function objectsServer(): Promise<ObjectsServer> {
  const authority = await testAuthority();
  const [leaf, client] = await Promise.all([authority.issue(), authority.issue()]);
  const stored = new Map<string, Stored>();
  const requests: string[] = [];
  const failures: Failure[] = [];
  let version = 0;
  const versioned = (object: JsonMap): JsonMap => {
    version += 1;
    return withEntries(object, {
      metadata: withEntries((object['metadata'] ?? {}) as JsonMap, { resourceVersion: String(version) }),
    });
  };
  const server: Omit<ObjectsServer, 'api'> = {
    stored,
    requests,
    failures,
    beforePatch: () => undefined,
    edit(path, field, value, manager) {
      const found = stored.get(path);
      if (!found) throw new Error(`there is no ${path}`);
      const patch = field.reduceRight<Json>((inner, key) => ({ [key]: inner }), value);
      const edited = listContainers(mergePatch(keyContainers(found.object), patch) as JsonMap);
      // a field that keeps its value changes its owner too
      const object = updated(
        listContainers(mergePatch(keyContainers(found.object), unset(field)) as JsonMap),
        edited,
        manager,
      );
      stored.set(path, { object: versioned(object) });
    },
    put: (path, object) => void stored.set(path, { object: versioned(object) }),
  };
  const answer = async (request: IncomingMessage, response: ServerResponse): Promise<void> => {
    const url = new URL(request.url ?? '/', 'https://x');
    const path = decodeURIComponent(url.pathname);
    const text = Buffer.concat(await request.toArray()).toString();
    const failure = failures.shift();
    if (failure === 'cut') return void request.socket.destroy();
    requests.push(`${request.method} ${path}${url.searchParams.get('dryRun') ? ' (dry run)' : ''}`);
    const send = (status: number, body: Json) => void response.writeHead(status).end(JSON.stringify(body));
    if (failure) return send(failure, statusOf(failure, 'Failure', 'not just now'));
    const found = stored.get(path);
    if (request.method === 'GET' && !found && path === NODES)
      return send(200, {
        items: [...stored].filter(([at]) => at.startsWith(`${NODES}/`)).map(([, { object }]) => object),
      });
    if (request.method === 'GET')
      return found ? send(200, found.object) : send(404, statusOf(404, 'NotFound', 'not found'));
    if (request.method === 'DELETE') {
      if (!found) return send(404, statusOf(404, 'NotFound', 'not found'));
      stored.delete(path);
      return send(200, { kind: 'Status', status: 'Success' });
    }
    const body = JSON.parse(text) as JsonMap;
    if (request.method === 'POST') {
      const at = `${path}/${String((body['metadata'] as JsonMap)['name'])}`;
      if (stored.has(at)) return send(409, statusOf(409, 'AlreadyExists', 'already exists'));
      server.put(at, body);
      return send(201, body);
    }
    server.beforePatch(path);
    const now = stored.get(path);
    if (request.headers['content-type'] === 'application/strategic-merge-patch+json') {
      if (!now) return send(404, statusOf(404, 'NotFound', 'not found'));
      const wanted = (body['metadata'] as JsonMap | undefined)?.['resourceVersion'];
      if (wanted !== undefined && wanted !== (now.object['metadata'] as JsonMap)['resourceVersion']) {
        return send(409, statusOf(409, 'Conflict', 'the object has been modified'));
      }
      stored.set(path, { object: versioned(mergePatch(now.object, body) as JsonMap) });
      return send(200, stored.get(path)?.object ?? null);
    }
    const isForced = url.searchParams.get('force') === 'true';
    const applied = applyTo(now?.object, body, url.searchParams.get('fieldManager') ?? '', isForced);
    if (applied.kind === 'conflict') {
      const causes = applied.with.map(({ manager, field }) => ({
        reason: 'FieldManagerConflict',
        message: `conflict with "${manager}" using v1`,
        field,
      }));
      return send(409, { ...statusOf(409, 'Conflict', 'conflicts'), details: { causes } });
    }
    const object =
      now && canonical(withoutOwners(applied.object)) === canonical(withoutOwners(now.object))
        ? applied.object
        : versioned(applied.object);
    if (!url.searchParams.get('dryRun') && canonical(object) !== canonical(now?.object ?? null))
      stored.set(path, { object });
    return send(now ? 200 : 201, object);
  };
  const reach = await httpsServer(
    { leaf, clientCa: authority.ca },
    (request, response) => void answer(request, response),
  );
  const api = openApi({ reach, identity: '10.0.0.11', ca: authority.ca, cert: client.certificate, key: client.key });
  onTestFinished(() => api.close());
  return Object.assign(server, { api });
}

function statusOf(code: number, reason: string, message: string): JsonMap {
  return { kind: 'Status', apiVersion: 'v1', status: 'Failure', message, reason, code };
}

const NODES = '/api/v1/nodes';

/** A merge patch that removes a field. */
const unset = (field: Field): Json => field.reduceRight<Json>((inner, key) => ({ [key]: inner }), null);

const withoutOwners = (object: JsonMap): Json => mergePatch(object, unset(['metadata', 'managedFields']));
