import { createSecureContext, type SecureContext } from 'node:tls';

type Pem = string | Buffer | undefined;

/** For a side of a connection that verifies no certificate. Without it, Node parses all public CAs in each process. */
export const NO_AUTHORITIES: { readonly ca: string[] } = { ca: [] };

const contexts = new Map<string, SecureContext>();

/**
 * The TLS context of a client. It is cached, because clients retry many times while a server is down, and OpenSSL parses keys slowly.
 * @throws Error if the certificate or the key is invalid
 */
export function clientContext({ ca, cert, key }: { readonly ca?: Pem; readonly cert?: Pem; readonly key?: Pem } = {}) {
  const id = [ca, cert, key].join('\0');
  const context = contexts.get(id) ?? createSecureContext({ ca: ca ?? NO_AUTHORITIES.ca, cert, key });
  contexts.set(id, context);
  return context;
}
