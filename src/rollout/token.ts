import { createHash } from 'node:crypto';
import { bodyOf, isMissing, isSuccess, reasonOf } from '../clients/api-client.ts';
import { type ObjectApi, patchObject, readObject, requestWithRetry, retryFor } from '../clients/api-retry.ts';
import type { Cluster } from '../config/cluster.ts';
import type { List, Secret } from '../kubernetes/api/objects.ts';
import { decodeBase64, PATHS } from '../kubernetes/api/objects.ts';
import { readCertificates } from '../pki/x509/certificate.ts';
import { apiEndpoint } from '../render/view/common.ts';
import { suggest } from '../util/advice.ts';
import { BootstrapError } from '../util/errors.ts';
import { sameJson } from '../util/json.ts';
import type { Pem } from '../util/secret.ts';
import { sha256 } from '../util/sha256.ts';
import { isoSeconds } from '../util/text.ts';

/**
 * Creates, extends, lists and deletes bootstrap tokens: the Secrets in `kube-system` with which new workers join the
 * cluster.
 */

/** Usages of a bootstrap token; kubeadm sets both. */
const TOKEN_USAGES = ['signing', 'authentication'] as const;

/** The group that gets its permissions in templates/cluster/bootstrap-tokens.yaml.hbs. */
export const TOKEN_GROUP = 'system:bootstrappers:kubeadm:default-node-token';

export interface TokenOptions {
  /** Validity in seconds; 0 = forever. */
  readonly ttl: number;
  readonly description?: string;
  /** Default: a random one. */
  readonly id?: string;
  readonly now: Date;
  /** Returns the given number of random bytes. */
  readonly random: (size: number) => Buffer;
}

export interface CreatedToken {
  readonly id: string;
  /** `abcdef.0123456789abcdef`: only for stdout, never for logs or errors. */
  readonly token: string;
  /** ISO 8601; undefined = never. */
  readonly expires: string | undefined;
  /** False if an existing token was extended. */
  readonly isNew: boolean;
}

/** A token in a list, without its secret. */
export interface ListedToken {
  readonly id: string;
  readonly expires: string | undefined;
  readonly usages: readonly string[];
  readonly groups: readonly string[];
  readonly description: string;
}

const RETRY = retryFor(30);
const SECRETS = PATHS.secrets.in('kube-system');
const tokenPath = (id: string) => PATHS.secrets.named('kube-system', `bootstrap-token-${id}`);
const TYPE = 'bootstrap.kubernetes.io/token';
const ID_OR_TOKEN = /^([a-z0-9]{6})(?:\.[a-z0-9]{16})?$/;
const ID_LENGTH = 6;
const SECRET_LENGTH = 16;
const MAX_ATTEMPTS = 3;

/**
 * Creates a bootstrap token, like `kubeadm token create`.
 * @throws BootstrapError `failed` if the kube-apiserver rejects it
 */
export async function createToken(api: ObjectApi, options: TokenOptions): Promise<CreatedToken> {
  const { description = '', random } = options;
  const expires = expiryOf(options);

  for (let attempt = 1; ; attempt++) {
    const id = options.id ?? randomWord(ID_LENGTH, random);
    const secret = randomWord(SECRET_LENGTH, random);
    const body = secretOf(id, {
      'auth-extra-groups': TOKEN_GROUP,
      ...(description && { description }),
      ...(expires && { expiration: expires }),
      'token-id': id,
      'token-secret': secret,
      ...Object.fromEntries(TOKEN_USAGES.map((usage) => [`usage-bootstrap-${usage}`, 'true'])),
    });

    const response = await requestWithRetry(
      api,
      'POST',
      SECRETS,
      { body, query: { fieldManager: 'bootstrap' } },
      RETRY,
    );
    const created = { id, token: `${id}.${secret}`, expires, isNew: true };
    if (isSuccess(response)) return created;

    const isIdTaken = response.status === 409;
    if (isIdTaken && (await isAlreadyStored(api, id, body))) return created;
    if (isIdTaken && attempt < MAX_ATTEMPTS) continue;
    // without the kube-apiserver's message, which may quote the secret
    throw new BootstrapError('failed', `the apiserver does not accept a bootstrap token (${reasonOf(response)})`);
  }
}

const expiryOf = ({ ttl, now }: TokenOptions) => (ttl > 0 ? isoSeconds(now.getTime() + ttl * 1000) : undefined);

/** The hash replaces the random bytes, so that the same purpose always gets the same ID. */
const idFor = (purpose: string): string => randomWord(ID_LENGTH, () => createHash('sha256').update(purpose).digest());

async function findToken(api: ObjectApi, id: string): Promise<CreatedToken | undefined> {
  const found = await readObject(api, tokenPath(id), `the bootstrap token ${id}`, RETRY);
  if (!found) return undefined;
  const value = (key: string) => decodeBase64(found.data?.[key]);
  return { id, token: `${id}.${value('token-secret')}`, expires: value('expiration') || undefined, isNew: false };
}

/** Whether the token stays valid for at least `ttl` seconds from now; a `ttl` of 0 means forever. */
const lasts = ({ expires }: CreatedToken, { ttl, now }: Pick<TokenOptions, 'ttl' | 'now'>): boolean =>
  expires === undefined || (ttl > 0 && Date.parse(expires) >= now.getTime() + ttl * 1000);

/**
 * The token for a purpose. While it exists, each call returns the same one, and extends its lifetime to `ttl`. Only `mayShorten`
 * shortens it, because earlier user-data relies on it.
 * @throws BootstrapError `failed` if the kube-apiserver rejects it
 */
export async function extendToken(
  api: ObjectApi,
  purpose: string,
  options: TokenOptions & { readonly mayShorten?: boolean },
): Promise<CreatedToken> {
  const id = idFor(purpose);
  const found = await findToken(api, id);
  if (!found) return createToken(api, { ...options, id, description: purpose });
  if (!options.mayShorten && lasts(found, options)) return found;

  const expires = expiryOf(options);
  const data = { expiration: expires === undefined ? null : base64(expires) };
  const response = await patchObject(api, tokenPath(id), { data }, RETRY);
  if (!isSuccess(response))
    throw new BootstrapError(
      'failed',
      `the apiserver does not extend the bootstrap token ${id} (${reasonOf(response)})`,
    );
  return { ...found, expires };
}

/**
 * Like {@link extendToken}, but changes nothing. A missing token gets a placeholder as its secret.
 * @returns `isDue`: it is missing, or has less than half of `ttl` left
 */
export async function previewToken(api: ObjectApi, purpose: string, options: TokenOptions) {
  const id = idFor(purpose);
  const found = await findToken(api, id);
  if (found) return { token: found, isDue: !lasts(found, { ...options, ttl: options.ttl / 2 }) };

  const token = { id, token: `${id}.${'0'.repeat(SECRET_LENGTH)}`, expires: expiryOf(options), isNew: true };
  return { token, isDue: true };
}

/** The group of workers whose user-data contains this token; undefined for other tokens. */
export const workerGroupOf = ({ description }: ListedToken): string | undefined =>
  /^workers (\S+)$/.exec(description)?.[1];

/** @param now milliseconds since the epoch */
export function poolsWithValidToken(tokens: readonly ListedToken[], now: number): ReadonlySet<string> {
  const valid = tokens.filter(({ expires }) => expires === undefined || Date.parse(expires) > now);
  return new Set(valid.flatMap((token) => workerGroupOf(token) ?? []));
}

export async function listTokens(api: ObjectApi): Promise<readonly ListedToken[]> {
  const query = { fieldSelector: `type=${TYPE}` };
  const response = await requestWithRetry(api, 'GET', SECRETS, { query }, RETRY);
  const items = bodyOf<List<Secret>>(response)?.items;
  if (!isSuccess(response) || !items)
    throw new BootstrapError('failed', `the apiserver does not list the bootstrap tokens (${reasonOf(response)})`);

  const tokens = items.map((item): ListedToken => {
    const value = (key: string) => decodeBase64(item.data?.[key]);
    return {
      id: value('token-id'),
      expires: value('expiration') || undefined,
      usages: TOKEN_USAGES.filter((usage) => value(`usage-bootstrap-${usage}`) === 'true'),
      groups: value('auth-extra-groups').split(',').filter(Boolean),
      description: value('description'),
    };
  });
  return tokens.sort((a, b) => (a.id < b.id ? -1 : 1));
}

/**
 * Deletes a token.
 * @param text its ID or the complete token
 * @throws BootstrapError `usage` if it is neither; `failed` if the token does not exist
 */
export async function deleteToken(api: ObjectApi, text: string): Promise<string> {
  const id = ID_OR_TOKEN.exec(text)?.[1];
  if (id === undefined) {
    const hint = `an ID has six letters or digits; ${suggest('bootstrap token list')} shows them`;
    throw new BootstrapError('usage', 'this is neither a bootstrap token nor the ID of one', { hint });
  }

  const response = await requestWithRetry(api, 'DELETE', tokenPath(id), {}, RETRY);
  if (isMissing(response)) throw new BootstrapError('failed', `bootstrap token ${id} does not exist`);
  if (!isSuccess(response))
    throw new BootstrapError(
      'failed',
      `the apiserver does not delete the bootstrap token ${id} (${reasonOf(response)})`,
    );
  return id;
}

/**
 * The hashes with which joining machines verify the cluster CA: `sha256:` and the SHA-256 of the public key of each trusted CA
 * certificate (RFC 7469, like kubeadm's pubkeypin). During a rotation there are several; one must match.
 */
export const caHashes = (bundle: Pem): readonly string[] =>
  readCertificates(bundle).map(({ publicKeyInfo }) => `sha256:${sha256(publicKeyInfo)}`);

/** The `kubeadm join` command for a new worker. It contains the token. */
export function joinCommand(cluster: Cluster, token: string, hashes: readonly string[]): string {
  const pins = hashes.map((hash) => `--discovery-token-ca-cert-hash ${hash}`);
  return ['kubeadm join', apiEndpoint(cluster), '--token', token, ...pins].join(' ');
}

/** Whether this token already exists: an earlier request may have succeeded although its response was lost. */
async function isAlreadyStored(api: ObjectApi, id: string, secret: Secret): Promise<boolean> {
  const response = await requestWithRetry(api, 'GET', tokenPath(id), {}, RETRY);
  return isSuccess(response) && sameJson(bodyOf<Secret>(response)?.data, secret.data);
}

function secretOf(id: string, data: Readonly<Record<string, string>>): Secret {
  return {
    apiVersion: 'v1',
    kind: 'Secret',
    metadata: { name: `bootstrap-token-${id}`, namespace: 'kube-system' },
    type: TYPE,
    data: Object.fromEntries(Object.entries(data).map(([key, value]) => [key, base64(value)])),
  };
}

const base64 = (text: string): string => Buffer.from(text).toString('base64');

const LETTERS = 'abcdefghijklmnopqrstuvwxyz0123456789';

/** Random lower-case letters and digits. The highest byte values are discarded, so that all characters are equally likely. */
function randomWord(length: number, random: (size: number) => Buffer): string {
  const limit = 256 - (256 % LETTERS.length);
  let text = '';
  while (text.length < length) {
    for (const byte of random(length * 2))
      if (byte < limit && text.length < length) text += LETTERS[byte % LETTERS.length];
  }
  return text;
}
