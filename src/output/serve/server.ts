import { createHash, timingSafeEqual } from 'node:crypto';
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import type { Server as HttpServer, IncomingMessage, ServerResponse } from 'node:http';
import { createServer, type Server } from 'node:https';
import type { Socket } from 'node:net';
import { formatHostPort, type HostPort } from '../../kubernetes/values/addresses.ts';
import { BootstrapError } from '../../util/errors.ts';
import type { Snapshot, SnapshotNode } from './snapshot.ts';
import type { ServeState } from './watch.ts';

/**
 * The HTTPS server of `bootstrap serve`. Each kubelet polls it as its `staticPodURL`, with a bearer token, and gets the pod list of its
 * node.
 */

/** A request that was answered, for logs and metrics. */
export interface Served {
  /** Milliseconds since the epoch. */
  readonly at: number;
  readonly from: string;
  readonly method: string;
  readonly url: string;
  readonly answer: Answer;
  readonly milliseconds: number;
}

export interface PodServer {
  /** The address it listens on, with the actual port if port 0 was requested. */
  readonly at: HostPort;
  /** Uses a new certificate for new connections, without closing existing ones. */
  use(tls: Snapshot['tls']): void;
  connections(): number;
  /** Stops listening, closes idle connections, and waits for unfinished responses until the timeout. */
  close(milliseconds: number): Promise<void>;
}

interface ServerOptions {
  /** '' = all addresses. */
  readonly host: string;
  readonly port: number;
  readonly state: () => ServeState;
  /** Seconds between two polls of a kubelet. Connections stay open for longer than that. */
  readonly pollSeconds: number;
  readonly onServed: (served: Served) => void;
  /** Called for a failed handshake with the client's address and the OpenSSL error. */
  readonly onRejected: (from: string, why: string) => void;
}

/** Milliseconds for a client to send its request, and the interval at which this is checked. */
const REQUEST_TIMEOUT_MS = 10_000;
const CHECK_MS = 5000;
/** Milliseconds after which a connection is closed if the client does not read its response; twice as long if it has read a part. */
const STALLED_MS = 30_000;
/** The length of the queue for new connections, as in Linux (net.core.somaxconn). */
const BACKLOG = 4096;
/** File descriptors that are reserved for reading and watching files. */
const OTHER_FILES = 64;
/** Milliseconds for new connections to send a request while the server stops. */
const LAST_REQUEST_MS = 1000;

/**
 * Starts the HTTPS server that kubelets poll. It does not request client certificates, because the kubelet has none for this
 * connection, and rejects request bodies.
 * @throws BootstrapError `failed` if it cannot listen
 */
export async function startServer(options: ServerOptions): Promise<PodServer> {
  let isClosing = false;
  let connections = 0;
  /** Connections without any request so far. */
  const silent = new Set<Socket>();

  const server = createServer(
    {
      minVersion: 'TLSv1.2',
      // three poll intervals: with Node's default of five seconds, each poll would need a new handshake
      keepAliveTimeout: Math.max(60, options.pollSeconds * 3) * 1000,
      headersTimeout: REQUEST_TIMEOUT_MS,
      requestTimeout: REQUEST_TIMEOUT_MS,
      connectionsCheckingInterval: CHECK_MS,
      handshakeTimeout: REQUEST_TIMEOUT_MS,
      maxHeaderSize: 8192,
      noDelay: true,
    },
    (request, response) => {
      silent.delete(request.socket);
      respond(options, request, response, isClosing);
    },
  );
  server.setTimeout(STALLED_MS);

  // too many connections must not use up the file descriptors that are needed to read the directory
  const maxOpenFiles = openFilesLimit();
  if (maxOpenFiles !== undefined) server.maxConnections = Math.max(1, maxOpenFiles - OTHER_FILES);

  server.on('secureConnection', (socket) => {
    connections += 1;
    silent.add(socket);
    socket.once('close', () => {
      connections -= 1;
      silent.delete(socket);
    });
  });

  // for example a client that does not trust the CA
  server.on('tlsClientError', (error: NodeJS.ErrnoException & { readonly reason?: string }, socket) => {
    options.onRejected(socket.remoteAddress ?? '-', error.reason ?? error.code ?? 'no reason given');
  });

  const at = await listen(server, options, 'choose a different address with --listen');
  return {
    at,
    use: ({ cert, key }) => server.setSecureContext({ cert, key, minVersion: 'TLSv1.2' }),
    connections: () => connections,
    close: async (milliseconds) => {
      isClosing = true;
      const closed = once(server, 'close');
      server.close();

      // connections become idle only after their last response
      const closeIdle = setInterval(() => server.closeIdleConnections(), 100);
      const closeSilent = setTimeout(() => {
        for (const socket of silent) socket.destroy();
      }, LAST_REQUEST_MS);
      const closeAll = setTimeout(() => server.closeAllConnections(), milliseconds);

      await closed;
      clearInterval(closeIdle);
      clearTimeout(closeSilent);
      clearTimeout(closeAll);
    },
  };
}

function respond(
  { state, onServed }: ServerOptions,
  request: IncomingMessage,
  response: ServerResponse,
  isClosing: boolean,
): void {
  const began = performance.now();
  const { method = '', url = '', headers } = request;
  const result = answer(state(), { method, url, authorization: headers.authorization });

  // an unread body must not be parsed as the next request
  const hasBody = headers['transfer-encoding'] !== undefined || (headers['content-length'] ?? '0') !== '0';
  // only nodes with a valid token may keep their connection open. With status 503, the token was not checked
  const isStranger = result.node === undefined && result.status !== 503;
  response.writeHead(result.status, {
    ...result.headers,
    'content-length': result.body.length,
    ...((hasBody || isClosing || isStranger) && { connection: 'close' }),
  });
  response.end(method === 'HEAD' ? undefined : result.body);

  const from = request.socket.remoteAddress ?? '';
  response.once('close', () => {
    if (!response.writableFinished) return;
    onServed({ at: Date.now(), from, method, url, answer: result, milliseconds: performance.now() - began });
  });
}

/** The maximum number of open files of this process (Node raises the soft limit to the hard limit); undefined if unknown. */
function openFilesLimit(): number | undefined {
  try {
    const limit = /^Max open files\s+(\d+)/m.exec(readFileSync('/proc/self/limits', 'utf8'))?.[1];
    return limit === undefined ? undefined : Number(limit);
  } catch {
    return undefined;
  }
}

/** @throws BootstrapError `failed` with the reason */
export async function listen(server: Server | HttpServer, { host, port }: HostPort, hint: string): Promise<HostPort> {
  try {
    server.listen({ port, backlog: BACKLOG, ...(host && { host }) });
    await once(server, 'listening');
  } catch (error) {
    const { code = '' } = error as NodeJS.ErrnoException;
    const where = formatHostPort({ host: host || '*', port });
    const why = REASONS[code] ?? code;
    throw new BootstrapError('failed', `cannot listen on ${where}: ${why}`, { hint, cause: error });
  }

  const at = server.address();
  return typeof at === 'object' && at ? { host: at.address, port: at.port } : { host, port };
}

const REASONS: Readonly<Record<string, string>> = {
  EADDRINUSE: 'the port is already in use',
  EACCES: 'ports below 1024 require root',
  EADDRNOTAVAIL: 'this machine does not have this address',
  ENOTFOUND: 'the name does not exist',
};

interface Answer {
  readonly status: number;
  readonly body: Buffer;
  readonly headers: Readonly<Record<string, string>>;
  /** The node that the token belongs to. */
  readonly node?: string;
  /** SHA-256 (hex) of the returned list. */
  readonly revision?: string;
}

const PODS = /^\/v1\/nodes\/([a-z0-9][-a-z0-9.]{0,252})\/pods$/;
const UNKNOWN_NODE: SnapshotNode = { token: Buffer.alloc(32), list: undefined };

/**
 * The response to a request, as a pure function. Status 200 is only used for complete lists with at least one pod: the kubelet
 * would stop all pods for an empty list, but keeps them for any other status (pkg/kubelet/config/http.go).
 */
export function answer(
  state: ServeState,
  { method, url, authorization }: Pick<Served, 'method' | 'url'> & { readonly authorization: string | undefined },
): Answer {
  if (url === '/healthz') return state.kind === 'consistent' ? textAnswer(200, 'ok') : textAnswer(503, state.why);

  const [, name] = PODS.exec(url) ?? [];
  if (name === undefined) return textAnswer(404, 'not found');
  if (method !== 'GET' && method !== 'HEAD')
    return { ...textAnswer(405, 'GET only'), headers: { ...PLAIN, allow: 'GET, HEAD' } };
  if (state.kind === 'inconsistent') return textAnswer(503, 'the published files are inconsistent');

  const node = state.snapshot.nodes.get(name);
  // an unknown node and a wrong token must give the same response after the same time
  const isAuthorized = isToken(authorization, node ?? UNKNOWN_NODE) && node !== undefined;
  if (!isAuthorized) return { ...textAnswer(401, 'unauthorized'), headers: { ...PLAIN, 'www-authenticate': 'Bearer' } };
  if (!node.list) return { ...textAnswer(404, 'no pods for this node'), node: name };

  const { body, sha256 } = node.list;
  return {
    status: 200,
    body,
    headers: { 'content-type': 'application/json', etag: `"${sha256}"`, 'cache-control': 'no-store' },
    node: name,
    revision: sha256,
  };
}

function isToken(authorization: string | undefined, { token }: SnapshotNode): boolean {
  const presented = /^Bearer (\S{1,512})$/.exec(authorization ?? '')?.[1] ?? '';
  return timingSafeEqual(createHash('sha256').update(presented).digest(), token);
}

const PLAIN = { 'content-type': 'text/plain; charset=utf-8', 'cache-control': 'no-store' } as const;

function textAnswer(status: number, words: string): Answer {
  return { status, body: Buffer.from(`${words}\n`), headers: PLAIN };
}
