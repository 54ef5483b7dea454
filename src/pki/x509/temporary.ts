import { randomBytes } from 'node:crypto';
import type { DistinguishedName } from '../inventory.ts';
import type { Authority, KeyPair } from '../pki.ts';
import { readCertificate } from './certificate.ts';
import { generateKey, privateKey } from './keys.ts';
import { issueAuthority, issueClient, issueLeaf } from './x509.ts';

const VALIDITY_MS = 30 * 24 * 3_600_000;

/** A new CA with a certificate for 127.0.0.1 and one for a client. The cluster does not trust them. */
export async function issueTemporary(
  user: DistinguishedName,
): Promise<{ authority: Authority; server: KeyPair; client: KeyPair }> {
  const issuing = () => ({ now: new Date(), validity: VALIDITY_MS, serial: randomBytes(16) });
  const key = await generateKey('ECDSA-P256');
  const serverKey = await generateKey('ECDSA-P256');

  const certificate = await issueAuthority(
    { name: 'kubernetes', path: '', subject: { commonName: 'temporary-ca' } },
    key,
    issuing(),
  );

  const signer = { certificate: readCertificate(certificate), key: privateKey(key) };
  const entry = {
    subject: { commonName: 'localhost' },
    usages: ['serverAuth'],
    dnsNames: [],
    addresses: ['127.0.0.1'],
  } as const;

  return {
    authority: { certificate, bundle: certificate, key: undefined },
    server: { key: serverKey, certificate: await issueLeaf(entry, serverKey, signer, issuing()) },
    client: await issueClient({ certificate, key }, user, issuing()),
  };
}
