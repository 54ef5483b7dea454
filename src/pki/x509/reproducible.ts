import { createPrivateKey, hkdfSync } from 'node:crypto';
import type { KeyAlgorithm } from '../../config/cluster.ts';
import { SecretPem } from '../../util/secret.ts';
import type { LeafEntry } from '../inventory.ts';
import type { KeyPair } from '../pki.ts';
import { ownPublicKeyInfo } from './keys.ts';
import { type Issuing, issueLeaf, type Signer } from './x509.ts';

/**
 * `user-data --set` needs certificates that are not saved in `pki/`. The same command must still give the same user-data, so
 * these certificates are issued without randomness: their keys and serial numbers are derived from the key of the CA.
 */

type Library = typeof import('./curves-library.ts');

/** Secret bytes that are the same for the same label. */
type Derive = (label: string, length: number) => Buffer;

interface Reproducing extends Pick<Issuing, 'now' | 'validity'> {
  readonly algorithm: KeyAlgorithm;
  /**
   * If undefined, an ECDSA key is derived from the CA key (RFC 5869). That is safe: with the CA key, one can issue any
   * certificate.
   */
  readonly key: SecretPem | undefined;
}

/** Issues a certificate that is not stored, and must still be the same in each run. */
export async function issueReproducibly(entry: LeafEntry, signer: Signer, options: Reproducing): Promise<KeyPair> {
  const library = await import('./curves-library.ts');
  const { now, validity, algorithm } = options;

  const { d: encodedSecret = '', crv: curveName } = signer.key.export({ format: 'jwk' });
  const caSecret = Buffer.from(encodedSecret, 'base64url');
  const salt = JSON.stringify([entry, algorithm, now, validity]);
  const derive: Derive = (label, length) =>
    Buffer.from(hkdfSync('sha256', caSecret, salt, `bootstrap ${label}`, length));

  const key = options.key ?? derivedKey(library, algorithm.replace('ECDSA-P', 'P-'), derive);
  // the end of the public key is part of the label, so that certificates for different keys get different serial
  // numbers
  const serial = derive(`serial ${ownPublicKeyInfo(key).subarray(-64).toString('hex')}`, 16);

  // ECDSA signatures of node:crypto are random, so the library signs instead (RFC 6979). RSA keys have no curve, and
  // their signatures are always reproducible
  const sign = curveName
    ? (content: Buffer) => Buffer.from(curveOf(library, curveName).sign(content, caSecret, { format: 'der' }))
    : undefined;
  return { key, certificate: await issueLeaf(entry, key, signer, { now, validity, serial, sign }) };
}

/** @param name as in a JSON Web Key */
function curveOf({ p256, p384, p521 }: Library, name: string) {
  if (name === 'P-256') return p256;
  return name === 'P-384' ? p384 : p521;
}

const base64url = (bytes: Uint8Array): string => Buffer.from(bytes).toString('base64url');

function derivedKey(library: Library, crv: string, derive: Derive): SecretPem {
  const curve = curveOf(library, crv);
  const secret = curve.utils.randomSecretKey(derive('key', curve.lengths.seed ?? 0));

  // an uncompressed point: the byte 04, then x and y
  const point = curve.getPublicKey(secret, false).subarray(1);
  const x = base64url(point.subarray(0, secret.length));
  const y = base64url(point.subarray(secret.length));
  const key = createPrivateKey({ key: { kty: 'EC', crv, d: base64url(secret), x, y }, format: 'jwk' });
  return new SecretPem(String(key.export({ type: 'sec1', format: 'pem' })));
}
