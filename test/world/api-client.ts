import { Agent, request } from 'node:https';
import { type ConnectionOptions, checkServerIdentity, connect } from 'node:tls';
import type { Json } from './json.ts';
import { clientContext } from './secure-context.ts';

export interface Identity {
  readonly ca: string | Buffer;
  readonly cert: string | Buffer;
  readonly key: string | Buffer;
}

export interface ApiAnswer {
  readonly status: number;
  readonly text: string;
  /** undefined if the response is not JSON. */
  readonly body: Json | undefined;
}

interface ApiRequest {
  /** Additional headers, such as `authorization` or `x-remote-user`. */
  readonly headers?: Readonly<Record<string, string>>;
  readonly method?: string;
  readonly body?: Json;
  readonly type?: string;
  readonly timeoutMs?: number;
}

export interface ApiClient {
  /** @throws Error if there is no response in time (default: 3 s) */
  request(path: string, options?: ApiRequest): Promise<ApiAnswer>;
  /** Closes its connections: the next request opens a new one. */
  reconnect(): void;
}

/**
 * A client of an API server on loopback.
 * @param host the name that its certificate must be valid for; all nodes of the world have the address 127.0.0.1
 * @param identity a function is called for each request; a changed identity opens new connections
 * @param connections maximum number of concurrent connections
 */
export function apiClient(
  host: string,
  port: number,
  identity: Identity | (() => Identity),
  connections = Number.POSITIVE_INFINITY,
): ApiClient {
  const newAgent = () => Object.assign(new Agent({ keepAlive: true, maxSockets: connections }), { createConnection });
  let agent = newAgent();
  return {
    reconnect() {
      agent.destroy();
      agent = newAgent();
    },
    request: (path, { method = 'GET', body, type = 'application/json', headers = {}, timeoutMs = 3000 } = {}) =>
      new Promise((resolve, reject) => {
        const sent = request(
          {
            ...(typeof identity === 'function' ? identity() : identity),
            agent,
            host: '127.0.0.1',
            port,
            path,
            method,
            headers: { ...(body !== undefined && { 'content-type': type }), ...headers },
            servername: '',
            checkServerIdentity: (_, certificate) => checkServerIdentity(host, certificate),
          },
          (answer) => {
            const chunks: Buffer[] = [];
            answer.on('data', (chunk: Buffer) => chunks.push(chunk));
            answer.on('error', reject);
            answer.on('end', () => {
              clearTimeout(timer);
              const text = Buffer.concat(chunks).toString('utf8');
              resolve({ status: answer.statusCode ?? 0, text, body: asJson(text) });
            });
          },
        );
        const timer = setTimeout(() => sent.destroy(new Error(`no answer within ${timeoutMs} ms`)), timeoutMs);
        sent.on('error', (error) => {
          clearTimeout(timer);
          reject(error);
        });
        sent.end(body === undefined ? undefined : JSON.stringify(body));
      }),
  };
}

/** Resumes no TLS session, because that would hide a changed certificate. */
const createConnection = (options: ConnectionOptions & Identity) =>
  connect({ ...options, secureContext: clientContext(options) });

function asJson(text: string): Json | undefined {
  try {
    return JSON.parse(text) as Json;
  } catch {
    return undefined;
  }
}
