import { existsSync, readdirSync, readFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { newCache } from '../../util/cache.ts';
import { SecretPem } from '../../util/secret.ts';
import { hasConflictMarkers } from '../../util/text.ts';
import type { PkiStore } from '../store.ts';
import { readCertificate, readCertificates } from '../x509/certificate.ts';
import { keyFingerprint, publicKeyOf, publicKeys } from '../x509/keys.ts';
import { MERGE_CONFLICT, type PemBlock, PemError, pemBlocks, unlessDamaged } from '../x509/pem-blocks.ts';

/** Identifies the keys in a file of `pki/` by their fingerprints, and finds the file's rendered copy in `nodes/`. */

/** Which keys a file contains. */
export interface Probe {
  /** `locked`: it is encrypted, and was not decrypted. */
  readonly state: 'intact' | 'missing' | 'damaged' | 'locked';
  /** Of its public keys, in their order; empty unless it is intact. */
  readonly fingerprints: readonly string[];
  /** A phrase that follows the name of a damaged file. */
  readonly damage?: string;
}

/** Each read of a rotated file compares all of them with the journal, and OpenSSL is slow to decode and export keys. */
const cached = newCache<readonly string[]>();

const AGE_FILE = /^-----BEGIN AGE ENCRYPTED FILE-----\s.+-----END AGE ENCRYPTED FILE-----\s*$/s;

/** @param path of a private key, a certificate, a bundle, a chain or public keys, relative to `pki/` */
export function probeFile(store: PkiStore, path: string): Probe {
  const file = store.read(path);
  if (!file) return { state: 'missing', fingerprints: [] };

  if (file.isLocked) {
    const encrypted = store.read(`${path}.age`)?.text;
    if (encrypted === undefined || AGE_FILE.test(encrypted)) return { state: 'locked', fingerprints: [] };
    const damage = hasConflictMarkers(encrypted) ? MERGE_CONFLICT : 'is not a complete age file';
    return { state: 'damaged', fingerprints: [], damage };
  }

  try {
    return {
      state: 'intact',
      fingerprints: cached(`${path} ${file.text}`, () => parseKeys(path, file.text).map(keyFingerprint)),
    };
  } catch (error) {
    if (!(error instanceof PemError)) throw error;
    return { state: 'damaged', fingerprints: [], damage: error.message };
  }
}

/** @throws PemError if the text is not what the name of the file says */
function parseKeys(path: string, text: string) {
  if (path.endsWith('.key')) return [publicKeyOf(new SecretPem(text))];
  if (/-(bundle|chain)\.crt$/.test(path)) return readCertificates(text).map(({ publicKey }) => publicKey);
  if (path.endsWith('.crt')) return [readCertificate(text).publicKey];

  const keys = publicKeys(text);
  if (!keys.length) throw new PemError('contains no PEM public key');
  return keys;
}

/** The name of a file for messages, with `.age` if it is encrypted, or would be. */
export function shownOnDisk(store: PkiStore, path: string): string {
  const isEncrypted = path.endsWith('.key') && store.read('recipients.txt') && !existsSync(store.shown(path));
  return store.shown(isEncrypted ? `${path}.age` : path);
}

/** The fingerprint of each PEM block of a text; '' for a block that is not a certificate or a key. */
export function fingerprintsIn(text: string): readonly string[] {
  const blocks = unlessDamaged(() => pemBlocks(text)) ?? [];
  return blocks.map((block) => unlessDamaged(() => fingerprintOf(block)) ?? '');
}

function fingerprintOf({ label, pem }: PemBlock): string | undefined {
  if (label === 'CERTIFICATE') return keyFingerprint(readCertificate(pem).publicKey);
  if (label.endsWith('PRIVATE KEY')) return keyFingerprint(publicKeyOf(new SecretPem(pem)));
  return publicKeys(pem).map(keyFingerprint)[0];
}

/** Where control-plane nodes have the files of `pki/`, with the same names. */
export const PKI_ON_NODES = '/etc/kubernetes/pki';

/**
 * The copy of a file of `pki/` that was last rendered for a control-plane node.
 * @returns `file`: its name for messages
 */
export function readRendered(
  store: PkiStore,
  path: string,
): { readonly file: string; readonly text: string } | undefined {
  const root = join(dirname(store.directory), 'nodes');
  try {
    const copies = readdirSync(root).map((node) => join(root, node, PKI_ON_NODES, path));
    const file = copies.find((each) => existsSync(each));
    return file === undefined ? undefined : { file, text: readFileSync(file, 'utf8') };
  } catch {
    // nodes/ is only a source of hints
    return undefined;
  }
}
