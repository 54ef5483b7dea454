import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { createServer, type IncomingMessage, request, type ServerResponse } from 'node:http';
import type { AddressInfo } from 'node:net';
import { pipeline } from 'node:stream';
import { type Json, type JsonMap, jsonText, parseJson, textAt } from '../util/json.ts';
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
}

const failure = (code: number, reason: string, message: string) =>
  ({ apiVersion: 'v1', kind: 'Status', status: 'Failure', code, reason, message }) as const;

const NOT_FOUND = failure(404, 'NotFound', 'not found');

/**
 * Lets Helm use the connection and the credentials of `api`, so that no key is written to disk. Other users of this machine do not
 * know the path of the URL, and Helm loses its access when this process is killed.
 *
 * An object that the guard keeps looks deleted to Helm, and if Helm creates it again, it gets the existing one. Unlike the annotation
 * `helm.sh/resource-policy`, this also covers hooks, uninstallations, and revisions that were stored without it.
 * @param guard without it, Helm can only read
 */
export async function startProxy(api: ApiClient, guard: HelmGuard | undefined) {
  const prefix = `/${randomBytes(24).toString('hex')}`;
  const hidden = new Set(guard?.hidden?.map(decodeURIComponent));

  /** @returns the response for Helm, if the request must not reach the API */
  async function intercept(method: string, path: string, body: Buffer): Promise<readonly [number, Json] | undefined> {
    if (method === 'GET') return hidden.has(decodeURIComponent(path)) ? [404, NOT_FOUND] : undefined;
    if (!guard) return [403, failure(403, 'Forbidden', 'nothing is changed in a dry run')];
    await guard.beforeChange();
    if (method === 'DELETE') {
      const live = await api.get(path);
      if (live && !(await guard.keeps(live))) return undefined;
      if (live) hidden.add(decodeURIComponent(path));
      return [404, NOT_FOUND];
    }
    if (method !== 'POST' || !hidden.size) return undefined;
    const name = textAt(parseJson(body.toString()), 'metadata', 'name');
    const live = hidden.delete(`${path}/${name}`) ? await api.get(`${path}/${encodeURIComponent(name)}`) : undefined;
    return live && [201, live];
  }

  async function handle(incoming: IncomingMessage, outgoing: ServerResponse): Promise<void> {
    const { url = '', method = '', headers } = incoming;
    if (!url.startsWith(`${prefix}/`)) return void outgoing.writeHead(403).end();

    const path = url.slice(prefix.length);
    const body = Buffer.concat(await incoming.toArray());
    const own = await intercept(method, path.replace(/\?.*/s, ''), body).catch(
      (error: Error) => [403, failure(403, 'Forbidden', error.message)] as const,
    );
    if (own) return void outgoing.writeHead(own[0], { 'content-type': 'application/json' }).end(jsonText(own[1]));

    const forwarded = request({ method, headers, path, createConnection: api.connect });
    forwarded.on('response', (answer) => {
      outgoing.writeHead(answer.statusCode ?? 502, answer.headers).flushHeaders();
      pipeline(answer, outgoing, () => undefined);
    });
    forwarded.on('error', () => outgoing.destroy());
    outgoing.on('close', () => forwarded.destroy());
    forwarded.end(body);
  }

  const server = createServer((incoming, outgoing) => void handle(incoming, outgoing).catch(() => outgoing.destroy()));
  await once(server.listen(0, '127.0.0.1'), 'listening');
  const { port } = server.address() as AddressInfo;
  return { url: `http://127.0.0.1:${port}${prefix}`, close: () => server.close().closeAllConnections() };
}
