import { checkServerIdentity, type TLSSocket } from 'node:tls';
import { judgeCertificate } from '../pki/checks/judge.ts';
import { lifeState } from '../pki/checks/life.ts';
import { type Certificate, certificatesIn } from '../pki/x509/certificate.ts';
import { pemOf } from '../pki/x509/pem-blocks.ts';

/**
 * Verifies the server of a connection as kubectl does. OpenSSL verifies it first, but rejects some certificates of company CAs that Go
 * accepts, such as those with anyExtendedKeyUsage, or with name constraints for subjects.
 * @returns undefined if the server is accepted; otherwise an error with the code that Node.js would report
 */
export function verifyServer(
  socket: TLSSocket,
  { ca, identity }: Readonly<Record<'ca' | 'identity', string>>,
): Error | undefined {
  const presented = socket.getPeerCertificate();
  if (socket.authorized || isAcceptedByGo(presented.raw, ca)) return checkServerIdentity(identity, presented);
  return Object.assign(new Error('the certificate is not trusted'), { code: String(socket.authorizationError) });
}

/** Whether one of the trusted CAs has directly issued this server certificate, and both are valid by the rules of Go. */
function isAcceptedByGo(der: Buffer | undefined, trustedPem: string): boolean {
  const [leaf] = der ? certificatesIn(pemOf('CERTIFICATE', der)) : [];
  if (!leaf || !isValidNow(leaf)) return false;

  const usages = ['serverAuth'] as const;
  // The CA must be allowed to issue server certificates. The names are left empty, because this check is only about the CA.
  const issues = [{ path: '', usages, dnsNames: [], addresses: [] }];
  return certificatesIn(trustedPem)
    .filter((issuer) => isValidNow(issuer) && !judgeCertificate(issuer, { issues }).length)
    .some((issuer) => !judgeCertificate(leaf, { issuer, usages }).length);
}

/** With a renewal window of 0, a certificate that expires soon is still `ok`. */
const isValidNow = (certificate: Certificate): boolean => lifeState(certificate, Date.now(), 0) === 'ok';
