import { randomBytes } from 'node:crypto';
import type { WantedServed } from '../../src/output/serve/published.ts';
import type { KeyPair } from '../../src/pki/pki.ts';
import { readCertificate } from '../../src/pki/x509/certificate.ts';
import { privateKey } from '../../src/pki/x509/keys.ts';
import { issueAuthority, issueLeaf } from '../../src/pki/x509/x509.ts';
import { SecretText } from '../../src/util/secret.ts';
import { generateKey } from './keys.ts';

/** A self-signed certificate for loopback addresses, which is also its own CA. */
export async function loopbackPair(days = 1, dnsNames: readonly string[] = []): Promise<KeyPair> {
  const key = await generateKey('ECDSA-P256');
  // clients that trust two certificates with the same name would always use the first one as the issuer
  const subject = { commonName: `serve-${randomBytes(4).toString('hex')}` };
  const issuing = { now: new Date(), serial: randomBytes(16), validity: days * 86_400_000 };
  const itself = await issueAuthority({ name: 'kubernetes', path: 'ca', subject }, key, issuing);
  const certificate = await issueLeaf(
    {
      subject,
      usages: ['serverAuth'],
      dnsNames,
      addresses: ['127.0.0.1'],
    },
    key,
    { certificate: readCertificate(itself), key: privateKey(key) },
    issuing,
  );
  return { certificate, key };
}

export const podsPath = (node: string) => `/v1/nodes/${node}/pods`;

export const tokenOf = (node: string) => `token-of-${node}-0123456789`;

export function podOf(name: string, generation: number) {
  return {
    apiVersion: 'v1',
    kind: 'Pod',
    metadata: { name, namespace: 'default', annotations: { generation: String(generation) } },
    spec: { containers: [{ name: 'web', image: 'nginx:1.29' }] },
  };
}

/** The given number of pods for each of these nodes, all of the same generation. */
export function wantedFor(
  nodes: readonly string[],
  tls: KeyPair,
  { generation = 1, pods = 2, others = [] as readonly string[] } = {},
): WantedServed {
  return {
    cluster: 'test',
    endpoint: '127.0.0.1:8443',
    pollSeconds: 20,
    tls,
    tokens: new Map([...nodes, ...others].map((node) => [node, new SecretText(tokenOf(node))])),
    served: nodes.map((node) => ({
      node,
      pods: Array.from({ length: pods }, (_, i) => podOf(`${node}-${i}`, generation)),
    })),
  };
}
