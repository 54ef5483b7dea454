import { createPrivateKey, createPublicKey, generateKeyPair, type KeyObject } from 'node:crypto';
import { promisify } from 'node:util';
import type { KeyAlgorithm } from '../../config/cluster.ts';
import { type Pem, SecretPem } from '../../util/secret.ts';
import { sha256 } from '../../util/sha256.ts';
import type { Certificate } from './certificate.ts';
import { encryptedKeyError, type PemBlock, PemError, pemBlocks } from './pem-blocks.ts';

/** Generates, parses and compares private and public keys, with node:crypto. */

/** The curves that Go's TLS supports, by OpenSSL's names, with the digest for their signatures. */
const CURVES: Readonly<Record<string, { readonly name: string; readonly digest: 'sha256' | 'sha384' | 'sha512' }>> = {
  prime256v1: { name: 'ECDSA-P256', digest: 'sha256' },
  secp384r1: { name: 'ECDSA-P384', digest: 'sha384' },
  secp521r1: { name: 'ECDSA-P521', digest: 'sha512' },
};

/** PEM label → the `type` option of node:crypto. */
const ENCODINGS: Readonly<Record<string, 'pkcs1' | 'sec1' | 'pkcs8'>> = {
  'RSA PRIVATE KEY': 'pkcs1',
  'EC PRIVATE KEY': 'sec1',
  'PRIVATE KEY': 'pkcs8',
};

const generate = promisify(generateKeyPair);

/** OpenSSL needs longer to parse a key than to sign with it. An entry lives only as long as the key's own text. */
const parsedKeys = new WeakMap<SecretPem, KeyObject>();

/**
 * Generates a private key in libuv's thread pool, so that several can be generated in parallel. The PEM format is the one of kubeadm:
 * PKCS#1 for RSA, SEC1 for ECDSA.
 */
export async function generateKey(algorithm: KeyAlgorithm): Promise<SecretPem> {
  const [kind, size = ''] = algorithm.split('-');
  const isRsa = kind === 'RSA';
  const pair = await (isRsa
    ? generate('rsa', { modulusLength: Number(size) })
    : generate('ec', { namedCurve: size.replace('P', 'P-') }));
  const pem = new SecretPem(String(pair.privateKey.export({ type: isRsa ? 'pkcs1' : 'sec1', format: 'pem' })));
  parsedKeys.set(pem, pair.privateKey);
  return pem;
}

/** Returns a key that was generated in advance, as PEM; undefined if it has none of this kind. Tests pass one, because RSA keys are slow. */
export type KeyPool = (algorithm: KeyAlgorithm) => string | undefined;

export async function takeKey(pool: KeyPool | undefined, algorithm: KeyAlgorithm): Promise<SecretPem> {
  const pem = pool?.(algorithm);
  return pem === undefined ? generateKey(algorithm) : new SecretPem(pem);
}

/** The SubjectPublicKeyInfo of a public key, in DER. */
export const publicKeyInfoOf = (key: KeyObject): Buffer => key.export({ type: 'spki', format: 'der' });

/** The SHA-256 of a public key's SubjectPublicKeyInfo, in hex. A CA keeps it when its certificate is renewed. */
export const keyFingerprint = (key: KeyObject): string => sha256(publicKeyInfoOf(key));

/**
 * The public key of a private one.
 * @throws PemError if the key is invalid
 */
export const publicKeyOf = (key: SecretPem): KeyObject => createPublicKey(privateKey(key));

/**
 * The SubjectPublicKeyInfo of a private key.
 * @throws PemError if the key is invalid
 */
export const ownPublicKeyInfo = (key: SecretPem): Buffer => publicKeyInfoOf(publicKeyOf(key));

/**
 * Parses a private key for node:crypto.
 * @throws PemError with a message that continues a file name and contains nothing of the key
 */
export const privateKey = (pem: SecretPem): KeyObject => parsedKeys.getOrInsertComputed(pem, parsePrivateKey);

function parsePrivateKey(pem: SecretPem): KeyObject {
  const block = privateBlock(pem);
  const type = ENCODINGS[block.label];
  if (!type) throw new PemError(`contains a block "${block.label}" instead of a private key`);

  try {
    // four times as fast as passing the PEM, because OpenSSL does not need to try all decoders
    return createPrivateKey({ key: block.der, format: 'der', type });
  } catch {
    throw new PemError('contains an invalid private key');
  }
}

/** The public key as SPKI PEM (`PUBLIC KEY`), as in sa.pub. */
export function publicPem(key: SecretPem): Pem {
  return publicKeyOf(key).export({ type: 'spki', format: 'pem' }).toString() as Pem;
}

/**
 * Parses all public keys of a PEM text.
 * @throws PemError if a block is invalid or not a public key
 */
export function publicKeys(text: string): readonly KeyObject[] {
  return pemBlocks(text).map(({ label, der }) => {
    if (label !== 'PUBLIC KEY' && label !== 'RSA PUBLIC KEY')
      throw new PemError(`has a block "${label.includes('PRIVATE') ? 'PRIVATE KEY' : label}" instead of public keys`);

    const type = label === 'PUBLIC KEY' ? 'spki' : 'pkcs1';
    try {
      return createPublicKey({ key: der, format: 'der', type });
    } catch {
      throw new PemError('contains an invalid public key');
    }
  });
}

/** The algorithm of a key, with the names of the cluster file if it has one: `RSA-2048`, `ECDSA-P256`, `Ed25519`. */
export function keyAlgorithm(key: KeyObject): string {
  const { asymmetricKeyType: type, asymmetricKeyDetails: details } = key;
  if (type === 'rsa') return `RSA-${details?.modulusLength}`;
  if (type === 'ec') return CURVES[details?.namedCurve ?? '']?.name ?? `ECDSA on ${details?.namedCurve}`;
  return type ?? 'unknown';
}

/**
 * The digest for signatures with this key. Undefined if Go or OpenSSL would not accept them: RSA below 2048 bits, curves that Go does
 * not support, and Ed25519, which kubeadm and service account tokens do not support.
 */
export function signatureDigest(key: KeyObject): 'sha256' | 'sha384' | 'sha512' | undefined {
  const { asymmetricKeyType: type, asymmetricKeyDetails: details } = key;
  if (type === 'rsa') return (details?.modulusLength ?? 0) >= 2048 ? 'sha256' : undefined;
  return CURVES[details?.namedCurve ?? '']?.digest;
}

/**
 * Whether a certificate and a key belong together.
 * @throws PemError if the key is invalid
 */
export function matchesCertificate(certificate: Certificate, key: SecretPem): boolean {
  const digest = sha256(key.reveal());
  if (matchingKeys.get(certificate) === digest) return true;

  const matches = samePublicKey(certificate.publicKey, publicKeyOf(key));
  if (matches) matchingKeys.set(certificate, digest);
  return matches;
}

/** The digest of the key file that matched. Several steps of a command read and check all files of `pki/`. */
const matchingKeys = new WeakMap<Certificate, string>();

/**
 * Whether two public keys are equal. Their types are compared first: when comparing different types, node leaves an entry in
 * OpenSSL's error queue, which breaks parsing of the next valid key (as in nodejs/node#45485).
 */
export function samePublicKey(a: KeyObject, b: KeyObject): boolean {
  return keyAlgorithm(a) === keyAlgorithm(b) && a.equals(b);
}

function privateBlock(pem: SecretPem): PemBlock {
  const blocks = pemBlocks(pem.reveal()).filter(({ label }) => label !== 'EC PARAMETERS');
  const [block] = blocks;
  if (!block) throw new PemError('contains no PEM private key');
  if (blocks.length > 1) throw new PemError(`contains ${blocks.length} PEM blocks instead of one private key`);
  if (block.label === 'ENCRYPTED PRIVATE KEY') throw encryptedKeyError();
  return block;
}
