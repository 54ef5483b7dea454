import { randomBytes } from 'node:crypto';
import type { DistinguishedName } from '../../../src/pki/inventory.ts';
import type { AuthorityName, KeyPair } from '../../../src/pki/pki.ts';
import { readCertificate } from '../../../src/pki/x509/certificate.ts';
import { privateKey } from '../../../src/pki/x509/keys.ts';
import { issueAuthority, issueLeaf } from '../../../src/pki/x509/x509.ts';
import type { Pem, SecretPem } from '../../../src/util/secret.ts';
import { generateKey } from '../../support/keys.ts';

const DAY = 86_400_000;
const issuing = (days: number) => ({ serial: randomBytes(16), now: new Date(), validity: days * DAY });

/** A CA of the cluster, as created by `init`. */
export interface MadeAuthority {
  readonly name: AuthorityName;
  readonly certificate: Pem;
  readonly key: SecretPem;
  issue(
    subject: DistinguishedName,
    more?: { readonly addresses?: readonly string[]; readonly days?: number },
  ): Promise<KeyPair>;
}

const NAMES = { kubernetes: 'kubernetes', etcd: 'etcd-ca', 'front-proxy': 'front-proxy-ca' } as const;

/** @param given the key of an existing CA, for which a new certificate is created */
export async function madeAuthority(name: AuthorityName = 'kubernetes', given?: SecretPem): Promise<MadeAuthority> {
  const key = given ?? (await generateKey('ECDSA-P256'));
  const entry = { name, path: 'ca', subject: { commonName: NAMES[name] } };
  const certificate = await issueAuthority(entry, key, issuing(1000));
  const signer = { certificate: readCertificate(certificate), key: privateKey(key) };
  return {
    name,
    certificate,
    key,
    issue: async (subject, { addresses = [], days = 30 } = {}) => {
      const own = await generateKey('ECDSA-P256');
      const leaf = {
        use: { kind: 'admin' },
        path: 'x',
        authority: name,
        subject,
        usages: ['serverAuth', 'clientAuth'],
        dnsNames: [],
        addresses,
      } as const;
      return { certificate: await issueLeaf(leaf, own, signer, issuing(days)), key: own };
    },
  };
}

export function base64(text: string): string {
  return Buffer.from(text).toString('base64');
}
