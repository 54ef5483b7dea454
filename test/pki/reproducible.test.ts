import { sign, verify, X509Certificate } from 'node:crypto';
import { expect, test } from 'vitest';
import { pkiInventory } from '../../src/pki/inventory.ts';
import { readCertificate } from '../../src/pki/x509/certificate.ts';
import { generateKey, keyAlgorithm, privateKey } from '../../src/pki/x509/keys.ts';
import { issueReproducibly } from '../../src/pki/x509/reproducible.ts';
import { issueAuthority } from '../../src/pki/x509/x509.ts';
import { clusterOf, file, THREE } from '../support/spec.ts';

test.each(['ECDSA-P256', 'ECDSA-P384'] as const)(
  'a reproducible %s certificate is valid, and its key depends only on the CA and the identity',
  { timeout: 120_000 },
  async (algorithm) => {
    const { authorities, leaves } = pkiInventory(clusterOf(file(THREE)));
    const [authority] = authorities;
    const [one, other] = leaves;
    if (!authority || !one || !other) throw new Error('no certificates');
    const options = { now: new Date(), validity: 864e5, serial: Buffer.alloc(16), algorithm, key: undefined };
    const newSigner = async () => {
      const key = await generateKey(algorithm);
      return { key: privateKey(key), certificate: readCertificate(await issueAuthority(authority, key, options)) };
    };

    const signer = await newSigner();
    const { certificate, key } = await issueReproducibly(one, signer, options);
    const parsed = new X509Certificate(certificate);
    expect(parsed.verify(signer.certificate.publicKey)).toBe(true);
    expect(keyAlgorithm(parsed.publicKey)).toBe(algorithm);
    expect(verify('sha256', parsed.raw, parsed.publicKey, sign('sha256', parsed.raw, privateKey(key)))).toBe(true);

    expect((await issueReproducibly(one, signer, options)).certificate).toBe(certificate);
    expect((await issueReproducibly(other, signer, options)).key.reveal()).not.toBe(key.reveal());
    expect((await issueReproducibly(one, await newSigner(), options)).key.reveal()).not.toBe(key.reveal());
  },
);
