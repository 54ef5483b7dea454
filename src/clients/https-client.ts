/** The HTTP and TLS layer below the clients for the API, etcd and health endpoints. A failed request becomes a `ProbeError`. */

import { getFips } from 'node:crypto';
import { once } from 'node:events';
import { Agent, type ClientRequest, type IncomingMessage, request as requestHttp } from 'node:http';
import { connect as connectRaw, isIP, type Socket } from 'node:net';
import { connect as connectTls, createSecureContext, type SecureContext, TLSSocket } from 'node:tls';
import type { Reach } from '../machines/transport.ts';
import { type Certificate, readCertificate } from '../pki/x509/certificate.ts';
import { type CertificateFacts, factsOf } from '../pki/x509/facts.ts';
import { PemError } from '../pki/x509/pem-blocks.ts';
import { newCache } from '../util/cache.ts';
import { BootstrapError } from '../util/errors.ts';
import { logAction } from '../util/log.ts';
import type { SecretPem } from '../util/secret.ts';
import { sha256 } from '../util/sha256.ts';
import { scaled } from '../util/timeouts.ts';
import { failureOf, ProbeError } from './probe-error.ts';
import { verifyServer } from './server-certificate.ts';

interface HttpTarget {
  /** For messages: `the apiserver of cp1`. */
  readonly what: string;
  readonly reach: Reach;
  /** Undefined = plain HTTP. */
  readonly tls: ClientTls | undefined;
}

interface HttpRequest {
  readonly method: string;
  /** Including the query, such as `/readyz?verbose`. */
  readonly path: string;
  readonly headers?: Readonly<Record<string, string>>;
  readonly body?: string | undefined;
  /** Timeout for the entire request; with `take`, for each piece of the response. It is `scaled` here. */
  readonly milliseconds: number;
  readonly signal?: AbortSignal | undefined;
  /** Use a new connection, and close it afterwards. */
  readonly fresh?: boolean | undefined;
  /** Whether the request may be repeated if the server has closed an idle connection. Default: true except for POST. */
  readonly repeatable?: boolean;
  /** Processes the body of a response with status 200 as a stream of any length; `text` is '' then. */
  readonly take?: ((pieces: AsyncIterable<Buffer>) => Promise<void>) | undefined;
}

export interface HttpAnswer {
  readonly status: number;
  readonly text: string;
}

export interface HttpClient {
  readonly what: string;
  /**
   * Sends a request and returns the response, whatever its status. Redirects are not followed.
   * @throws ProbeError; the signal's reason if aborted
   */
  request(request: HttpRequest): Promise<HttpAnswer>;
  close(): void;
}

export interface Connectable {
  /** Opens a new connection, for the requests of another program. */
  readonly connect: () => Socket;
}

/** Maximum size of a response, unless it is processed as a stream. */
const MAX_BYTES = 8 << 20;

/** @throws ProbeError `tls` if the client's certificate, key or CA are invalid */
export function openHttp(target: HttpTarget): HttpClient & Connectable {
  const settings = target.tls && tlsSettings(target.what, target.tls);
  const createConnection = () => connectTo(target.reach, settings);
  const agent = Object.assign(new Agent({ keepAlive: true, maxSockets: 4 }), { createConnection });

  const attempt = async (request: HttpRequest, fresh: boolean): Promise<HttpAnswer> => {
    const { method, path } = request;
    const options = { method, path, headers: headersFor(target, request) };
    // `createConnection` sets up TLS if it is needed, so node:http also serves for HTTPS
    return exchange(target, request, requestHttp({ ...options, ...(fresh ? { createConnection } : { agent }) }));
  };

  const send = (request: HttpRequest) =>
    attempt(request, request.fresh ?? false).catch((error: unknown) => {
      const isRepeatable = request.repeatable ?? request.method !== 'POST';
      if (error instanceof StaleConnection && isRepeatable) return attempt(request, true);
      throw error;
    });

  return {
    what: target.what,
    request(request) {
      const verb = request.path.includes('watch=true') ? 'WATCH' : request.method;
      return logAction(
        `${target.what}: ${verb} ${request.path}`,
        () => send(request),
        ({ status }) => String(status),
      );
    },
    connect: createConnection,
    close: () => agent.destroy(),
  };
}

function headersFor({ tls }: HttpTarget, request: HttpRequest): Record<string, string> {
  const host = tls?.server?.identity ?? 'localhost';
  const length = request.body === undefined ? {} : { 'content-length': String(Buffer.byteLength(request.body)) };
  return { host: host.includes(':') ? `[${host}]` : host, ...length, ...request.headers };
}

/** The server has closed an idle connection before it was used again. */
class StaleConnection extends ProbeError {}

async function exchange(target: HttpTarget, request: HttpRequest, outgoing: ClientRequest): Promise<HttpAnswer> {
  const { what, reach, tls } = target;
  const { signal, take } = request;
  const milliseconds = scaled(request.milliseconds);

  // how far the request has got, which is needed to classify a failure
  let ready = false;
  let connection: Socket | undefined;
  let answered = false;
  outgoing.on('socket', (socket) => {
    connection = socket;
    // a request that waited for a free socket gets a used one, but reusedSocket is false then
    ready = outgoing.reusedSocket || establishedSockets.has(socket);
    if (ready) return;
    socket.once(tls ? 'secureConnect' : 'connect', () => {
      ready = true;
      establishedSockets.add(socket);
    });
  });
  // prevents an unhandled 'error' event; the error is thrown where the response is awaited
  outgoing.on('error', () => undefined);

  const sendAndRead = async (timer: NodeJS.Timeout): Promise<HttpAnswer> => {
    outgoing.end(request.body);
    const [response] = (await once(outgoing, 'response')) as [IncomingMessage];
    answered = true;

    const { statusCode: status = 0 } = response;
    if (!take || status !== 200) return { status, text: await readBody(what, response) };
    await take(piecesOf(response, timer));
    return { status, text: '' };
  };

  try {
    const timeoutError = () =>
      new ProbeError(what, 'timeout', `no answer within ${Math.round(milliseconds / 100) / 10} s`);
    return await withTimeout(sendAndRead, milliseconds, timeoutError, signal);
  } catch (error) {
    outgoing.destroy();
    signal?.throwIfAborted();
    // an error while processing the response is not the server's failure
    if (error instanceof BootstrapError) throw error;

    const bytesRead = connection ? rawBytes(connection) : 0;
    const { problem, seen } = failureOf(error, { reach, identity: tls?.server?.identity, ready, bytesRead });
    const isStale = outgoing.reusedSocket && problem === 'broken' && !answered;
    throw isStale ? new StaleConnection(what, problem, seen) : new ProbeError(what, problem, seen);
  }
}

/** @throws the result of `timeoutError` if it takes longer; the signal's reason if aborted */
async function withTimeout<T>(
  act: (timer: NodeJS.Timeout) => Promise<T>,
  milliseconds: number,
  timeoutError: () => ProbeError,
  signal: AbortSignal | undefined,
): Promise<T> {
  signal?.throwIfAborted();

  let stop: (reason: unknown) => void = () => undefined;
  const stopped = new Promise<never>((_, reject) => {
    stop = reject;
  });
  const onAbort = () => stop(signal?.reason);
  const timer = setTimeout(() => stop(timeoutError()), milliseconds);
  signal?.addEventListener('abort', onAbort);

  try {
    return await Promise.race([act(timer), stopped]);
  } finally {
    clearTimeout(timer);
    signal?.removeEventListener('abort', onAbort);
  }
}

/** Sockets that have finished connecting, including their TLS handshake. */
const establishedSockets = new WeakSet<Socket>();

/** The body in pieces; each one restarts the timeout. */
async function* piecesOf(answer: IncomingMessage, timer: NodeJS.Timeout): AsyncGenerator<Buffer> {
  for await (const piece of answer as AsyncIterable<Buffer>) {
    timer.refresh();
    yield piece;
  }
}

/** The lines of a response. `readline` would also split at CR and U+2028, and read on after its consumer has failed. */
export async function* linesOf(pieces: AsyncIterable<Buffer>): AsyncGenerator<string> {
  const decoder = new TextDecoder();
  // a line of an etcd snapshot is long, so its pieces are only joined once
  let partialLine: string[] = [];
  for await (const piece of pieces) {
    const [first = '', ...more] = decoder.decode(piece, { stream: true }).split('\n');
    partialLine.push(first);
    for (const next of more) {
      yield partialLine.join('');
      partialLine = [next];
    }
  }
  yield partialLine.join('');
}

/** @throws ProbeError if the body is too long */
function readBody(what: string, response: IncomingMessage): Promise<string> {
  // not `for await`, which is slow to set up, and most responses are short
  return new Promise((resolve, reject) => {
    const parts: Buffer[] = [];
    let length = 0;
    response.on('data', (part: Buffer) => {
      length += part.length;
      if (length <= MAX_BYTES) parts.push(part);
      else reject(new ProbeError(what, 'answer', `its response is longer than ${MAX_BYTES} bytes`));
    });
    response.on('end', () => resolve(Buffer.concat(parts).toString('utf8'))).on('error', reject);
  });
}

interface ClientTls {
  /**
   * The trusted PEM certificates, and the IP address or DNS name that the server's certificate must be valid for. Undefined =
   * accept any certificate: only if nothing secret is sent, and a false response does no harm.
   */
  readonly server: { readonly ca: string; readonly identity: string } | undefined;
  /** Presented if the server requests a client certificate. */
  readonly client?: { readonly certificate: string; readonly key: SecretPem };
}

/** @throws ProbeError `tls` if our certificate, key or CA are invalid */
function tlsSettings(what: string, { server, client }: ClientTls, name = server?.identity ?? '') {
  const id = sha256(JSON.stringify([server?.ca, client?.certificate, client?.key.reveal()]));
  return {
    secureContext: contexts(id, () => secureContext(what, server?.ca, client)),
    // `connectTo` verifies the server instead
    rejectUnauthorized: false,
    expected: server,
    // RFC 6066 section 3: an IP address is not a server name
    servername: isIP(name) ? '' : name,
    // the host of the connection may be the local end of a forwarded port
    checkServerIdentity: () => undefined,
  };
}

/** TLS contexts are cached, because creating one takes longer than a request. */
const contexts = newCache<SecureContext>();

/** By default Node prefers P-384, which doubles the time of each connection. FIPS does not support X25519. */
const CURVES = `${getFips() ? '' : 'X25519:'}P-256:P-384:P-521`;

function secureContext(what: string, ca: string | undefined, client: ClientTls['client']): SecureContext {
  try {
    return createSecureContext({
      minVersion: 'TLSv1.2',
      ecdhCurve: CURVES,
      ...(ca !== undefined && { ca, allowPartialTrustChain: true }),
      ...(client && { cert: client.certificate, key: client.key.reveal() }),
    });
  } catch {
    // leave out OpenSSL's error, because it may contain parts of the key
    throw new ProbeError(what, 'tls', 'our client certificate, its key or the CA are invalid');
  }
}

/** The TCP connection of each TLS connection. */
const tcpSockets = new WeakMap<Socket, Socket>();

/**
 * Connects without resuming TLS sessions, so that a restarted server has to present its certificate again.
 * @param tls undefined = no TLS
 */
function connectTo(reach: Reach, tls: ReturnType<typeof tlsSettings> | undefined): Socket {
  const socket = connectRaw({ ...reach });
  if (!tls) return socket;

  const { expected, ...options } = tls;
  const secured = connectTls({ ...options, socket });
  // this listener runs first, so the server is verified before any request is sent
  secured.once('secureConnect', () => {
    const error = expected && verifyServer(secured, expected);
    if (error) secured.destroy(error);
  });

  tcpSockets.set(secured, socket);
  socket.on('error', (error) => secured.destroy(error));
  return secured;
}

/** Bytes received over TCP; with TLS, `bytesRead` only counts the decrypted content. */
function rawBytes(socket: Socket): number {
  return (tcpSockets.get(socket) ?? socket).bytesRead;
}

export interface LeafOptions {
  readonly reach: Reach;
  /** Sent as server name if it is one, for servers with several certificates. */
  readonly name?: string;
  /** For servers that request a client certificate first. */
  readonly client?: ClientTls['client'] | undefined;
  readonly seconds?: number;
  readonly signal?: AbortSignal | undefined;
}

/** The facts of the certificate that {@link servedCertificate} returns; it is not verified. */
export async function servedLeaf(what: string, options: LeafOptions): Promise<CertificateFacts> {
  return factsOf(await servedCertificate(what, options));
}

/**
 * Performs a TLS handshake and returns the certificate that the server presents, without verifying it.
 * @param what name of the server in messages
 * @throws ProbeError; the signal's reason if aborted
 */
export async function servedCertificate(what: string, options: LeafOptions): Promise<Certificate> {
  const { reach, name = '', client, signal } = options;
  const seconds = scaled(options.seconds ?? 5);
  const timeoutError = () => new ProbeError(what, 'timeout', `no TLS handshake within ${seconds} s`);

  const socket = connectTo(reach, tlsSettings(what, { server: undefined, ...(client && { client }) }, name));
  // errors after the handshake do not matter
  socket.on('error', () => undefined);
  const failOnClose = async () => {
    await once(socket, 'close');
    throw Object.assign(new Error('closed'), { code: 'ECONNRESET' });
  };

  try {
    await withTimeout(
      () => Promise.race([once(socket, 'secureConnect'), failOnClose()]),
      seconds * 1000,
      timeoutError,
      signal,
    );
    const certificate = socket instanceof TLSSocket ? socket.getPeerX509Certificate() : undefined;
    if (!certificate) throw new ProbeError(what, 'tls', 'it presents no certificate in the TLS handshake');
    return readCertificate(certificate.toString());
  } catch (error) {
    signal?.throwIfAborted();
    if (error instanceof BootstrapError) throw error;
    if (error instanceof PemError) throw new ProbeError(what, 'tls', `its certificate ${error.message}`);

    const progress = { reach, identity: undefined, ready: false, bytesRead: rawBytes(socket) };
    const { problem, seen } = failureOf(error, progress);
    throw new ProbeError(what, problem, seen);
  } finally {
    socket.destroy();
  }
}
