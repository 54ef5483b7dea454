/** The simulated Kubernetes API. Part of the model test: see README.md. */

import type { HttpAnswer } from '../../src/clients/https-client.ts';
import { type Cluster, PKI } from './machines.ts';

// The objects of the simulated API.

export const AUTHENTICATION = 'extension-apiserver-authentication';

/** The fields of that ConfigMap, with the file from which API servers fill them. */
const BUNDLES = {
  'client-ca-file': `${PKI}/ca-bundle.crt`,
  'requestheader-client-ca-file': `${PKI}/front-proxy-ca-bundle.crt`,
};

export const blocksIn = (text = ''): readonly string[] =>
  text.match(/-----BEGIN[^-]+-----[^-]+-----END[^-]+-----\n?/g) ?? [];

/** API servers add their CAs to the ConfigMap for aggregated API servers, and never remove one. */
export function publishCas({ machines, api }: Cluster): void {
  if (!api) return;
  const servers = [...machines.values()].filter((machine) => machine.has(`${PKI}/apiserver.crt`));
  const merged = Object.entries(BUNDLES).map(([field, path]) => {
    const all = [api.authentication[field], ...servers.map((machine) => machine.get(path))].flatMap(blocksIn);
    return [field, [...new Set(all)].join('')];
  });
  api.authentication = Object.fromEntries(merged);
}

export interface Request {
  readonly method?: string;
  readonly path: string;
  readonly body?: unknown;
}

export const json = (status: number, body: object): HttpAnswer => ({ status, text: JSON.stringify(body) });

/** What one command has written, by path. Only the generations and the CAs outlast it. */
export type Scratch = Map<string, object>;

/** Accepts each write as it is. Nodes exist only for a command that has written something. */
export function serveObject(
  { machines, api }: Cluster & { readonly api: object },
  scratch: Scratch,
  { method = 'GET', path: url, body }: Request,
): HttpAnswer {
  const [path = '', query = ''] = url.split('?');
  const isAuthentication = path.endsWith(`/configmaps/${AUTHENTICATION}`);
  const isRecord = path.endsWith('/configmaps/bootstrap');

  if (method === 'DELETE') scratch.delete(path);
  else if (method !== 'GET') {
    const object = JSON.parse(String(body));
    if (query.includes('dryRun')) return json(200, object);

    if (isAuthentication) api.authentication = { ...api.authentication, ...object.data };
    if (isRecord) api.generations = object.data?.generations ?? api.generations;
    scratch.set(method === 'POST' ? `${path}/${object.metadata?.name}` : path, object);
    return json(200, object);
  }

  const [, node = ''] = /\/nodes\/(\w+)$/.exec(path) ?? [];
  if (isAuthentication) return json(200, { data: api.authentication });
  if (isRecord && api.generations) return json(200, { data: { generations: api.generations } });
  if (scratch.has(path)) return json(200, scratch.get(path) ?? {});
  if (scratch.size && machines.has(node)) return json(200, { metadata: { name: node } });
  if (/\/v1\w*(\/namespaces\/[\w-]+)?\/[a-z]+s$/.test(path)) return json(200, { items: [] });
  return json(404, { kind: 'Status', reason: 'NotFound', code: 404 });
}
