import { type ClientHttp2Session, connect, type IncomingHttpHeaders } from 'node:http2';
import type { SecureContext } from 'node:tls';

/** Before each message: one byte for the compression, and four for the length. */
const PREFIX_BYTES = 5;

/** A protobuf message, from field numbers and their values. A buffer can be a nested message. */
export function message(fields: Readonly<Record<number, number | string | Buffer>>): Buffer {
  const parts: Buffer[] = [];
  for (const [field, value] of Object.entries(fields)) {
    const tag = Number(field) << 3;
    if (typeof value === 'number') parts.push(varint(tag), varint(value));
    else parts.push(varint(tag | 2), varint(Buffer.byteLength(value)), Buffer.from(value));
  }
  return Buffer.concat(parts);
}

function varint(value: number): Buffer {
  const bytes: number[] = [];
  let rest = value;
  for (; rest >= 128; rest = Math.floor(rest / 128)) bytes.push(128 + (rest % 128));
  return Buffer.from([...bytes, rest]);
}

/**
 * Makes unary calls over one connection (grpc: doc/PROTOCOL-HTTP2.md), which is replaced when the server closes it.
 * @param secureContext called for each new connection
 */
export function grpcClient(url: string, secureContext: () => SecureContext, timeoutMs: number) {
  let current: ClientHttp2Session | undefined;

  function connection(): ClientHttp2Session {
    if (current && !current.closed && !current.destroyed) return current;

    current = connect(url, { secureContext: secureContext() });
    // its calls get the error too
    return current.on('error', () => undefined);
  }

  return (method: string, request: Buffer): Promise<Buffer> =>
    new Promise((resolve, reject) => {
      const stream = connection().request({
        ':method': 'POST',
        ':path': method,
        'content-type': 'application/grpc',
        te: 'trailers',
      });
      const timer = setTimeout(() => stream.destroy(new Error('etcdserver: request timed out')), timeoutMs);

      const chunks: Buffer[] = [];
      const headers: IncomingHttpHeaders = {};
      stream.on('response', (received) => Object.assign(headers, received));
      stream.on('trailers', (received) => Object.assign(headers, received));
      stream.on('data', (chunk: Buffer) => chunks.push(chunk));
      stream.on('error', (error: Error) => reject(error.cause ?? error));
      stream.on('close', () => {
        clearTimeout(timer);
        if (headers['grpc-status'] === '0') resolve(Buffer.concat(chunks).subarray(PREFIX_BYTES));
        else reject(new Error(String(headers['grpc-message'] ?? 'socket hang up')));
      });

      const prefix = Buffer.alloc(PREFIX_BYTES);
      prefix.writeUInt32BE(request.length, 1);
      stream.end(Buffer.concat([prefix, request]));
    });
}
