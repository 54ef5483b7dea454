/** `ProbeError` is the error of a failed request to a server of the cluster. This file classifies socket, TLS and HTTP errors for it. */

import type { Reach } from '../machines/transport.ts';
import { BootstrapError } from '../util/errors.ts';

/**
 * Why a request failed.
 * - `refused`: no process listens on the port.
 * - `hung-up`: closed before the first byte. Through a port that ssh forwards, this means that no process listens at the other
 *   end, or that sshd does not allow forwarding.
 * - `unreachable`: no route, or the forwarded port no longer exists.
 * - `timeout`: no response in time.
 * - `tls`: one side rejects the other's certificate, or the server does not support TLS.
 * - `wrong-name`: the server's certificate is for other names.
 * - `expired`: the certificate has expired; it may also have other errors, which OpenSSL does not report then.
 * - `broken`: the connection was interrupted.
 * - `answer`: an invalid response: too long, not HTTP, or not JSON.
 * - `http`: a status of 400 or more.
 */
export type ProbeErrorCode =
  'refused' | 'hung-up' | 'unreachable' | 'timeout' | 'tls' | 'wrong-name' | 'expired' | 'broken' | 'answer' | 'http';

/** The problems that prove that a server has responded. */
const RESPONDED: ReadonlySet<ProbeErrorCode> = new Set(['tls', 'wrong-name', 'expired', 'answer', 'http']);

export class ProbeError extends BootstrapError {
  readonly problem: ProbeErrorCode;
  /** The problem without the server's name: `connection refused`. */
  readonly seen: string;

  constructor(who: string, problem: ProbeErrorCode, seen: string) {
    super(RESPONDED.has(problem) ? 'failed' : 'unreachable', `${who}: ${seen}`, { timedOut: problem === 'timeout' });
    this.problem = problem;
    this.seen = seen;
  }
}

/**
 * The message of a ProbeError, for checks that report errors as text.
 * @throws all other errors: interruptions and bugs
 */
export function seenIn(error: unknown): string {
  return failureIn(error).seen;
}

/** Like {@link seenIn}, but also returns the kind of the problem. */
export function failureIn(error: unknown): Failure {
  if (error instanceof ProbeError) return error;
  throw error;
}

/**
 * For `catch`: no result instead of a ProbeError.
 * @throws all other errors
 */
export function ignoreProbeError(error: unknown): undefined {
  if (!(error instanceof ProbeError)) throw error;
}

/** How far a connection had got when it failed. */
interface Progress {
  readonly reach: Reach;
  /** The name or address that the server's certificate must be valid for. */
  readonly identity: string | undefined;
  /** Whether the TLS handshake was complete; with plain HTTP, whether the connection was established. */
  readonly ready: boolean;
  readonly bytesRead: number;
}

/** Why a probe failed: a kind to decide by, and text for people. */
interface Failure {
  readonly problem: ProbeErrorCode;
  readonly seen: string;
}

const EXPIRED = 'CERT_HAS_EXPIRED';

/** OpenSSL's X509_V_ERR_… as named by Node. The code is part of the message, so that users can look it up. */
const CERTIFICATE_ERRORS: Readonly<Record<string, string>> = {
  CERT_HAS_EXPIRED: 'its certificate has expired',
  CERT_NOT_YET_VALID: 'its certificate is not valid yet; check the clock of this machine',
  UNABLE_TO_VERIFY_LEAF_SIGNATURE: 'its certificate was issued by an unknown CA',
  UNABLE_TO_GET_ISSUER_CERT: 'its certificate was issued by an unknown CA',
  UNABLE_TO_GET_ISSUER_CERT_LOCALLY: 'its certificate was issued by an unknown CA',
  SELF_SIGNED_CERT_IN_CHAIN: 'its certificate was issued by an unknown CA',
  DEPTH_ZERO_SELF_SIGNED_CERT: 'its certificate is self-signed, not issued by the cluster CA',
  CERT_SIGNATURE_FAILURE: 'its certificate was issued by a different CA with the same name',
  INVALID_CA: 'its certificate was issued by a certificate that is not a CA',
  INVALID_PURPOSE: 'its certificate is not valid for servers',
  UNSPECIFIED: 'its certificate cannot be verified',
  CERT_REVOKED: 'its certificate is revoked',
};

/** TLS alerts about our certificate, RFC 8446 section 6. */
const ALERTS: readonly (readonly [pattern: RegExp, seen: string, problem?: ProbeErrorCode])[] = [
  [/ALERT_UNKNOWN_CA|unknown ca/i, 'it does not trust the CA of our client certificate'],
  [/ALERT_(BAD_CERTIFICATE|UNSUPPORTED_CERTIFICATE)|bad certificate/i, 'it rejects our client certificate'],
  [/ALERT_CERTIFICATE_EXPIRED|certificate expired/i, 'it rejects our client certificate as expired', 'expired'],
  [/ALERT_(CERTIFICATE_UNKNOWN|ACCESS_DENIED)|certificate unknown/i, 'it rejects our client certificate'],
  [/CERTIFICATE_REQUIRED|certificate required/i, 'it requires a client certificate'],
  [/WRONG_VERSION_NUMBER|wrong version number|PACKET_LENGTH_TOO_LONG|HTTP_REQUEST/i, 'it does not support TLS'],
  [/PROTOCOL_VERSION|UNSUPPORTED_PROTOCOL/i, 'it only supports insecure TLS versions'],
  [/HANDSHAKE_FAILURE|handshake failure/i, 'no TLS settings in common'],
];

const UNREACHABLE_CODES = new Set([
  'EHOSTUNREACH',
  'ENETUNREACH',
  'EHOSTDOWN',
  'ENOTFOUND',
  'EAI_AGAIN',
  'EADDRNOTAVAIL',
]);

/** Classifies an error of a socket, of TLS or of the HTTP parser. */
export function failureOf(error: unknown, progress: Progress): Failure {
  const code = error instanceof Error && 'code' in error && typeof error.code === 'string' ? error.code : '';
  const message = error instanceof Error ? error.message : '';

  if (code === 'ERR_TLS_CERT_ALTNAME_INVALID') return { problem: 'wrong-name', seen: wrongName(error, progress) };
  if (code.startsWith('HPE_')) return { problem: 'answer', seen: `its response is not HTTP (${code})` };
  return (
    connectFailure(code, progress) ?? tlsFailure(code, message) ?? closedConnectionFailure(code, message, progress)
  );
}

function connectFailure(code: string, progress: Progress): Failure | undefined {
  const isForwarded = 'path' in progress.reach;
  if (code === 'ECONNREFUSED' && !isForwarded) return { problem: 'refused', seen: 'connection refused' };
  if (isForwarded && (code === 'ECONNREFUSED' || code === 'ENOENT')) {
    return { problem: 'unreachable', seen: 'the connection to the node was lost' };
  }
  if (code === 'ETIMEDOUT') return { problem: 'timeout', seen: 'no response to the connection attempt' };
  if (UNREACHABLE_CODES.has(code)) return { problem: 'unreachable', seen: `cannot connect (${code})` };
  return undefined;
}

function tlsFailure(code: string, message: string): Failure | undefined {
  const certificate = CERTIFICATE_ERRORS[code];
  if (certificate) return { problem: code === EXPIRED ? 'expired' : 'tls', seen: `${certificate} (${code})` };

  const isHandshakeError = code.startsWith('ERR_SSL_') || code === 'EPROTO' || code.startsWith('ERR_TLS_');
  if (!isHandshakeError) return undefined;

  const alert = ALERTS.find(([pattern]) => pattern.test(code) || pattern.test(message));
  const [, text = 'the TLS handshake failed', problem = 'tls'] = alert ?? [];
  const reason = code === 'EPROTO' ? reasonOf(message) : code;
  return { problem, seen: `${text} (${reason})` };
}

function closedConnectionFailure(code: string, message: string, { ready, bytesRead }: Progress): Failure {
  const isReset =
    code === 'ECONNRESET' || code === 'EPIPE' || code === 'ECONNABORTED' || /socket hang up/.test(message);
  if (!isReset) return { problem: 'broken', seen: `the connection failed (${code || 'no reason given'})` };
  if (!ready && !bytesRead) return { problem: 'hung-up', seen: 'connection refused (closed immediately)' };
  return { problem: 'broken', seen: 'the connection was interrupted' };
}

function wrongName(error: unknown, { identity }: Progress): string {
  const { cert } = error as { readonly cert?: { readonly subjectaltname?: string } };
  const names = cert?.subjectaltname?.replace(/(DNS|IP Address):/g, '');
  return `its certificate is not for ${identity ?? 'that name'}${names ? ` but for ${names}` : ''}`;
}

/** Extracts OpenSSL's reason from `error:0A00010B:SSL routines:ssl3_get_record:wrong version number:…/ssl3_record.c:355:`. */
function reasonOf(message: string): string {
  return /:SSL routines:[^:]*:([^:]+):/.exec(message)?.[1] ?? 'EPROTO';
}
