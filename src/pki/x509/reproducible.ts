import { checkPrimeSync, createPrivateKey, hkdfSync, type JsonWebKey } from 'node:crypto';
import type { KeyAlgorithm } from '../../config/cluster.ts';
import { SecretPem } from '../../util/secret.ts';
import type { LeafEntry } from '../inventory.ts';
import type { KeyPair } from '../pki.ts';
import { ownPublicKeyInfo } from './keys.ts';
import { type Issuing, issueLeaf, type Signer } from './x509.ts';

type Library = typeof import('./curves-library.ts');

/** Secret bytes that are the same for the same label. */
type Derive = (label: string, length: number) => Buffer;

interface Reproducing extends Pick<Issuing, 'now' | 'validity'> {
  readonly algorithm: KeyAlgorithm;
  /** If undefined, a key is derived from the CA key (RFC 5869). This gives the owner of the CA key no new rights. */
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

  const key = options.key ?? derivedKey(library, algorithm, derive);
  // the end of the public key is part of the label, so that certificates for different keys get different serial numbers
  const serial = derive(`serial ${ownPublicKeyInfo(key).subarray(-64).toString('hex')}`, 16);

  // ECDSA signatures of node:crypto are random, so the library signs instead (RFC 6979). RSA keys have no curve, and their signatures are
  // always reproducible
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

function derivedKey(library: Library, algorithm: KeyAlgorithm, derive: Derive): SecretPem {
  const [kind, size = ''] = algorithm.split('-');
  const isRsa = kind === 'RSA';
  const jwk = isRsa ? rsaKey(library, Number(size), derive) : ecdsaKey(library, size.replace('P', 'P-'), derive);
  const key = createPrivateKey({ key: jwk, format: 'jwk' });
  return new SecretPem(String(key.export({ type: isRsa ? 'pkcs1' : 'sec1', format: 'pem' })));
}

const base64url = (bytes: Uint8Array): string => Buffer.from(bytes).toString('base64url');

function ecdsaKey(library: Library, crv: string, derive: Derive): JsonWebKey {
  const curve = curveOf(library, crv);
  const secret = curve.utils.randomSecretKey(derive('key', curve.lengths.seed ?? 0));

  // an uncompressed point: the byte 04, then x and y
  const point = curve.getPublicKey(secret, false).subarray(1);
  const x = base64url(point.subarray(0, secret.length));
  const y = base64url(point.subarray(secret.length));
  return { kty: 'EC', crv, d: base64url(secret), x, y };
}

/** RFC 8017 section 3.2. */
function rsaKey({ invert, bytesToNumberBE, numberToVarBytesBE }: Library, bits: number, derive: Derive): JsonWebKey {
  const e = 65_537n;
  const prime = (name: string): bigint => {
    // the lowest bit makes a candidate odd; the two highest bits give the product of two primes its full length
    const fixedBits = (3n << BigInt(bits / 2 - 2)) | 1n;
    for (let attempt = 0; ; attempt++) {
      const candidate = bytesToNumberBE(derive(`${name} ${attempt}`, bits / 16)) | fixedBits;
      if (candidate % e !== 1n && checkPrimeSync(candidate)) return candidate;
    }
  };

  const p = prime('p');
  const q = prime('q');
  const d = invert(e, (p - 1n) * (q - 1n));
  const numbers = { n: p * q, e, d, p, q, dp: d % (p - 1n), dq: d % (q - 1n), qi: invert(q, p) };
  const fields = Object.entries(numbers).map(([name, value]) => [name, base64url(numberToVarBytesBE(value))]);
  return { kty: 'RSA', ...Object.fromEntries(fields) };
}
