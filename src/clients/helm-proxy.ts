/** A local HTTP proxy between Helm and the Kubernetes API. It adds our credentials, and lets a guard decide on Helm's changes. */

import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { createServer, type IncomingMessage, request, type ServerResponse } from 'node:http';
import type { AddressInfo } from 'node:net';
import { pipeline } from 'node:stream';
import { below, isMap, type Json, type JsonMap, jsonText, parseJson, textAt, withEntries } from '../util/json.ts';
import type { ApiClient } from './api-client.ts';

/** Decides on the requests with which Helm changes a cluster. */
export interface HelmGuard {
  /**
   * Called before each change.
   * @throws to reject it
   */
  readonly beforeChange: () => Promise<void>;
  /** Whether an object that Helm wants to delete is kept. */
  readonly keeps: (live: JsonMap) => Promise<boolean>;
  /** API paths of objects that Helm must regard as deleted from the start. */
  readonly hidden?: readonly string[];
  /** The API path of a DaemonSet that gets the update strategy `OnDelete` with Helm's patch, so that it keeps its pods. */
  readonly paused?: string | undefined;
}

/** A response of the proxy itself, to a request that must not reach the API. */
interface OwnResponse {
  readonly status: number;
  readonly body: Json;
}

const failure = (code: number, reason: string, message: string): OwnResponse => ({
  status: code,
  body: { apiVersion: 'v1', kind: 'Status', status: 'Failure', code, reason, message },
});

const NOT_FOUND = failure(404, 'NotFound', 'not found');

/** Adds the update strategy `OnDelete` to Helm's patch of a DaemonSet (see `HelmGuard.paused`). */
function withOnDeleteStrategy(body: Buffer): Buffer {
  const patch = parseJson(body.toString());
  if (!isMap(patch)) return body;

  const spec = below(patch, 'spec');
  const strategy = below(spec, 'updateStrategy');
  const updateStrategy = withEntries(isMap(strategy) ? strategy : {}, { type: 'OnDelete' });
  return Buffer.from(jsonText(withEntries(patch, { spec: withEntries(isMap(spec) ? spec : {}, { updateStrategy }) })));
}

/**
 * Starts a proxy on loopback through which Helm uses the connection and the credentials of `api`, so that no key is written to disk.
 * Its URL has a random path, which keeps other users of this machine out. Helm loses its access when this process is killed.
 *
 * An object that the guard keeps looks deleted to Helm, and if Helm creates it again, it gets the existing one. Unlike the annotation
 * `helm.sh/resource-policy`, this also covers hooks, uninstallations, and revisions that were stored without it.
 * @param guard without it, Helm can only read
 */
export async function startProxy(api: ApiClient, guard: HelmGuard | undefined) {
  const secretPrefix = `/${randomBytes(24).toString('hex')}`;
  // the paths of objects that exist, but that Helm must regard as deleted
  const hidden = new Set(guard?.hidden?.map(decodeURIComponent));

  /** @returns undefined if the request may be forwarded */
  async function intercept(method: string, path: string, body: Buffer): Promise<OwnResponse | undefined> {
    if (method === 'GET') return hidden.has(decodeURIComponent(path)) ? NOT_FOUND : undefined;
    if (!guard) return failure(403, 'Forbidden', 'nothing is changed in a dry run');

    await guard.beforeChange();
    if (method === 'DELETE') return interceptDelete(path, guard);
    if (method === 'POST' && hidden.size) return interceptCreate(path, body);
    return undefined;
  }

  async function interceptDelete(path: string, guard: HelmGuard): Promise<OwnResponse | undefined> {
    const live = await api.get(path);
    if (!live) return NOT_FOUND;
    if (!(await guard.keeps(live))) return undefined;

    hidden.add(decodeURIComponent(path));
    return NOT_FOUND;
  }

  /** If Helm creates a hidden object, it gets the existing one, which is no longer hidden afterwards. */
  async function interceptCreate(path: string, body: Buffer): Promise<OwnResponse | undefined> {
    const name = textAt(parseJson(body.toString()), 'metadata', 'name');
    const wasHidden = hidden.delete(`${path}/${name}`);
    if (!wasHidden) return undefined;

    const live = await api.get(`${path}/${encodeURIComponent(name)}`);
    return live && { status: 201, body: live };
  }

  async function handle(incoming: IncomingMessage, outgoing: ServerResponse): Promise<void> {
    const { url = '', method = '', headers } = incoming;
    if (!url.startsWith(`${secretPrefix}/`)) {
      outgoing.writeHead(403).end();
      return;
    }

    const path = url.slice(secretPrefix.length);
    const body = Buffer.concat(await incoming.toArray());
    const pathWithoutQuery = path.replace(/\?.*/s, '');
    const own = await intercept(method, pathWithoutQuery, body).catch((error: Error) =>
      failure(403, 'Forbidden', error.message),
    );
    if (own) {
      outgoing.writeHead(own.status, { 'content-type': 'application/json' }).end(jsonText(own.body));
      return;
    }

    const isPaused = method === 'PATCH' && pathWithoutQuery === guard?.paused;
    const sent = isPaused ? withOnDeleteStrategy(body) : body;
    if (isPaused) headers['content-length'] = String(sent.length);

    const forwarded = request({ method, headers, path, createConnection: api.connect });
    forwarded.on('response', (answer) => {
      outgoing.writeHead(answer.statusCode ?? 502, answer.headers).flushHeaders();
      pipeline(answer, outgoing, () => undefined);
    });
    forwarded.on('error', () => outgoing.destroy());
    outgoing.on('close', () => forwarded.destroy());
    forwarded.end(sent);
  }

  const server = createServer((incoming, outgoing) => void handle(incoming, outgoing).catch(() => outgoing.destroy()));
  await once(server.listen(0, '127.0.0.1'), 'listening');
  const { port } = server.address() as AddressInfo;
  return { url: `http://127.0.0.1:${port}${secretPrefix}`, close: () => server.close().closeAllConnections() };
}
