/** Talks to the control socket of a shared OpenSSH connection (ControlMaster), to forward ports and to close it. */

import { once } from 'node:events';
import { connect } from 'node:net';
import { scaled } from '../util/timeouts.ts';

/** Messages of a control socket (OpenSSH, PROTOCOL.mux). They are sent directly: `ssh -O` would cost `bootstrap status` 25 % more CPU. */
const MUX = { hello: 1, version: 4, terminate: 0x10000005, forward: 0x10000006, ok: 0x80000001 } as const;
const LOCAL_FORWARD = 1;
/** Instead of a port number: the address is the path of a socket. */
const SOCKET_PATH = 0xfffffffe;

const TIMEOUT_MS = 5000;

/** A response has four bytes each for its length, type, request ID and the length of the reason for a failure. */
const LENGTH_BYTES = 4;
const TYPE_OFFSET = 4;
const REASON_OFFSET = 16;

/**
 * Makes the ssh process forward a new socket to a port.
 * @throws Error with the reason
 */
export const forwardSocket = (control: string, path: string, host: string, port: number): Promise<void> =>
  request(control, MUX.forward, LOCAL_FORWARD, path, SOCKET_PATH, host, port);

/**
 * Makes the ssh process exit.
 * @throws Error if it does not respond
 */
export const stopSsh = (control: string): Promise<void> => request(control, MUX.terminate);

/**
 * Connects to a socket, and disconnects immediately.
 * @param until `close` also waits until the other side has disconnected
 * @returns whether that succeeded in time
 */
export async function tryConnect(path: string, until: 'connect' | 'close'): Promise<boolean> {
  const socket = connect(path).resume().end();
  try {
    await once(socket, until, { signal: AbortSignal.timeout(scaled(TIMEOUT_MS)) });
    return true;
  } catch {
    return false;
  } finally {
    socket.destroy();
  }
}

async function request(control: string, type: number, ...fields: readonly (number | string)[]): Promise<void> {
  const socket = connect(control).setTimeout(scaled(TIMEOUT_MS), () =>
    socket.destroy(new Error('ssh does not respond')),
  );
  // 0 is the request ID; each connection carries only one request
  socket.write(Buffer.concat([message(MUX.hello, MUX.version), message(type, 0, ...fields)]));

  let received = Buffer.alloc(0);
  for await (const chunk of socket as AsyncIterable<Buffer>) {
    received = Buffer.concat([received, chunk]);
    // ssh sends its hello message before the response
    const response = received.subarray(firstMessageBytes(received));
    if (response.length < firstMessageBytes(response)) continue;

    if (response.readUInt32BE(TYPE_OFFSET) === MUX.ok) return;
    throw new Error(String(response.subarray(REASON_OFFSET)));
  }
  throw new Error('ssh has exited');
}

/** The size of the first message with its length field; only the size of that field while the field is incomplete. */
const firstMessageBytes = (bytes: Buffer): number =>
  bytes.length < LENGTH_BYTES ? LENGTH_BYTES : LENGTH_BYTES + bytes.readUInt32BE();

function message(...fields: readonly (number | string)[]): Buffer {
  const encoded = fields.map((each) =>
    typeof each === 'number' ? uint32BigEndian(each) : prefixLength(Buffer.from(each)),
  );
  return prefixLength(Buffer.concat(encoded));
}

const prefixLength = (bytes: Buffer): Buffer => Buffer.concat([uint32BigEndian(bytes.length), bytes]);

const uint32BigEndian = (value: number): Buffer => Buffer.from(value.toString(16).padStart(8, '0'), 'hex');
