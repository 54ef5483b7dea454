import { createCipheriv, hkdfSync, pbkdf2Sync } from 'node:crypto';
import { makeNodeFiles, type NodeFiles } from '../../node-files/node-files.ts';
import { isOmitted } from '../../node-files/secret-files.ts';
import { BootstrapError, type Diagnostic } from '../../util/errors.ts';
import { Secret } from '../../util/secret.ts';
import { sha256 } from '../../util/sha256.ts';
import type { PackageInstaller } from './additions.ts';
import type { RecordFile } from './formats/payload.ts';

/**
 * With `--secrets fetch`, user-data does not contain a node's keys. They are in an encrypted ("sealed") file, which the machine downloads
 * and decrypts with a key from its user-data.
 */

/** The defaults of `openssl enc -pbkdf2` (OpenSSL apps/enc.c): iterations, and bytes of salt, key and IV. */
const ROUNDS = 10_000;
const SALT_BYTES = 8;
const KEY_BYTES = 32;
const IV_BYTES = 16;

/** The key of an encrypted payload: one line of base64url, 256 bits. */
class SealKey extends Secret {
  declare readonly kind: 'seal';
}

/**
 * Encrypts a payload that a machine will download, so that `openssl enc -d -aes-256-cbc -pbkdf2 -md sha256 -pass file:KEY` can
 * decrypt it (1.1.1 and later). openssl has no authenticated mode, so the machine verifies the SHA-256 before it decrypts.
 * The same payload results in the same bytes: otherwise Terraform would replace the machine because its user-data changed. So key
 * and salt are derived from the payload (RFC 5869). Such convergent encryption is weak if the payload can be guessed, because a
 * guess can be verified. Here that is impossible: the payload contains private keys of at least 128 bits each. It does not hide
 * the length of a payload, or that two are equal. A client that once had the key can decrypt the file until the payload changes.
 */
export function sealPayload(payload: Buffer): SealedPayload {
  const derived = (label: string, length: number): Buffer =>
    Buffer.from(hkdfSync('sha256', payload, '', `bootstrap user-data ${label}`, length));
  const key = derived('key', KEY_BYTES).toString('base64url');
  const content = encryptForOpenssl(payload, key, derived('salt', SALT_BYTES));
  return { content, sha256: sha256(content), key: new SealKey(key) };
}

/** The input of `openssl enc -d -aes-256-cbc -pbkdf2 -md sha256`. It is not authenticated. */
export function encryptForOpenssl(plain: Buffer, password: string, salt: Buffer): Buffer {
  const stretched = pbkdf2Sync(password, salt, ROUNDS, KEY_BYTES + IV_BYTES, 'sha256');
  const cipher = createCipheriv('aes-256-cbc', stretched.subarray(0, KEY_BYTES), stretched.subarray(KEY_BYTES));
  return Buffer.concat([Buffer.from('Salted__'), salt, cipher.update(plain), cipher.final()]);
}

/** The name of the file to upload. It depends on the content, so an old file is never confused with it and may be kept. */
export function sealedName(node: string, sealed: SealedPayload): string {
  return `${node}-${sealed.sha256.slice(0, 16)}.bundle`;
}

/** The reverse of `sealedName`; undefined for any other name. */
export const nodeOfSealed = (name: string): string | undefined => /^([^/]+)-[0-9a-f]{16}\.bundle$/.exec(name)?.[1];

const NODE = '{node}';
const FILE = '{file}';

/**
 * Checks the value of `--url` before it is used.
 * @param nodes that get user-data
 * @throws BootstrapError `usage` if it is not a valid URL, or the same one for several nodes
 */
export function checkUrl(template: string, nodes: readonly string[]): void {
  for (const node of nodes) urlFor(template, node, 'name'); // throws if it is invalid

  const differsByNode = template.endsWith('/') || template.includes(NODE) || template.includes(FILE);
  if (nodes.length < 2 || differsByNode) return;

  throw new BootstrapError('usage', `--url: ${nodes.join(', ')} need different URLs`, {
    hint: `end it with /, to which the file name is added; or use ${NODE} or ${FILE} in it; or select one node with --node`,
  });
}

/**
 * The URL from which a machine downloads its file. `{node}` and `{file}` are replaced, and the file name is appended to a final
 * `/`. Everything else is kept, because the signature of a presigned URL covers it.
 * `http` is as secure as `https` here: the file is encrypted, and the user-data contains its SHA-256. An attacker can only
 * observe which machine downloads when, or delay it.
 * @throws BootstrapError `usage`; the message contains no part of the query, which may be a signature
 */
export function urlFor(template: string, node: string, name: string): string {
  const filled = template.replaceAll(NODE, node).replaceAll(FILE, name);
  const url = template.endsWith('/') && !template.includes(FILE) ? filled + name : filled;

  const diagnostic = urlProblem(url);
  if (diagnostic)
    throw new BootstrapError('usage', `--url: ${diagnostic.message}`, diagnostic.hint ? { hint: diagnostic.hint } : {});
  return url;
}

/** Allows only characters that RFC 3986 allows in a URL, so that neither curl nor its configuration file can misinterpret it. */
function urlProblem(url: string): Pick<Diagnostic, 'message' | 'hint'> | undefined {
  const [invalidCharacter] = /[^\w\-.~:/?[\]@!$&'()*+,;=%]/u.exec(url) ?? [];
  if (invalidCharacter) {
    const hint = `write it as ${encodeURIComponent(invalidCharacter)}; placeholders are ${NODE} and ${FILE}`;
    return { message: `must not contain ${JSON.stringify(invalidCharacter)}`, hint };
  }

  if (!/^https?:\/\/[^/?]/i.test(url) || !URL.canParse(url)) {
    const hint = 'a bucket has such a URL for public objects (the file is encrypted), or a presigned one';
    return { message: 'must be a valid URL that begins with https:// or http://', hint };
  }

  const hasLogin = /^[^/]*\/\/[^/?]*@/.test(url);
  if (!hasLogin) return undefined;
  return {
    message: 'must not contain a user name or password',
    hint: 'anyone who can read the user-data could use it too. The file is encrypted and can be public, or use a presigned URL',
  };
}

/** Everything that the formats need to know about one machine. */
export interface UserDataMachine {
  readonly fileSet: NodeFiles;
  /** Identifies `fileSet`. It is recorded in the first revision on the machine. */
  readonly digest: string;
  /** When the first of its certificates expires, in seconds since 1970; undefined if it has none. */
  readonly expires?: number | undefined;
  /** The desired host name; undefined: the one that the cloud sets. */
  readonly hostname: string | undefined;
  /** The etcd data directory; undefined if etcd does not run on this machine. */
  readonly etcdDataDir: string | undefined;
  /** Arguments of `prepare_machine` (templates/node/machine.sh). */
  readonly prepare: string;
  /** The offline bundle that is installed first: its location, and the SHA-256 of its SHA256SUMS. */
  readonly offline: { readonly bundle: string; readonly sums: string } | undefined;
  readonly packages?: PackageInstaller | undefined;
  /** A script that opens ufw for the cluster. */
  readonly ufw?: string | undefined;
  /** The result of `admissionValues`. */
  readonly admission?: string | undefined;
  /** Files that are not part of the revision. */
  readonly additional?: readonly RecordFile[];
}

/** How the machine gets its secrets. */
export type Secrets =
  /** In the user-data. */
  | { readonly kind: 'inline' }
  /** Later, from `apply`. The kubelet does not start before that. */
  | { readonly kind: 'none' }
  /** The machine downloads all files encrypted. Its user-data contains the URL, the hash and the key. */
  | { readonly kind: 'fetch'; readonly url: string; readonly ca?: string | undefined; readonly sealed: SealedPayload };

/** An encrypted file that can be stored anywhere. */
export interface SealedPayload {
  readonly content: Buffer;
  readonly sha256: string;
  readonly key: Secret;
}

/** Recorded as the creator of a revision from user-data. It is constant, so that the same input results in the same bytes. */
export const BY = 'user-data';

/**
 * The files that may be installed before the secrets: public ones that do not start anything. Manifests are left out, because a
 * kubelet would run them without their keys.
 */
export function withoutSecretFiles({ node, directories, files }: NodeFiles): NodeFiles {
  const publicFiles = files.filter((file) => !isOmitted(file) && !file.secrets && file.effect.kind !== 'manifest');
  return makeNodeFiles(node, directories, publicFiles);
}
