/** Requests and tests service-account tokens, to find out which keys an API server signs with and accepts. */

import { createHash, type KeyObject, sign } from 'node:crypto';
import { PATHS, type TokenRequest, type TokenReview } from '../kubernetes/api/objects.ts';
import { signatureDigest } from '../pki/x509/keys.ts';
import { BootstrapError } from '../util/errors.ts';
import { parseJson, textAt } from '../util/json.ts';
import { Secret } from '../util/secret.ts';
import { bodyOf, type CallOptions, isSuccess, reasonOf } from './api-client.ts';
import type { ObjectApi } from './api-retry.ts';

/** A service-account token. It is only ever sent to a kube-apiserver. */
export class SecretToken extends Secret {
  declare readonly kind: 'token';
}

/** The ID with which a token refers to its signing key: base64url of the SHA-256 of its DER (pkg/serviceaccount/jwt.go). */
export function keyIdOf(key: KeyObject): string {
  return createHash('sha256')
    .update(key.export({ type: 'spki', format: 'der' }))
    .digest('base64url');
}

/** The ID of the key that signed a token; undefined if the token has none. */
export function signedWith(token: SecretToken): string | undefined {
  const [header = ''] = token.reveal().split('.');
  return textAt(parseJson(Buffer.from(header, 'base64url').toString('utf8')), 'kid') || undefined;
}

/** Seconds; the minimum is 600. */
const TOKEN_SECONDS = 3600;

/**
 * Requests a new token for the service account `kube-system/default` from a kube-apiserver.
 * @throws ProbeError if it does not respond; BootstrapError `failed` if it rejects the request, without its message
 */
export async function mintToken(api: ObjectApi, options: CallOptions = {}): Promise<SecretToken> {
  const path = `/api/v1/namespaces/kube-system/serviceaccounts/default/token`;
  const spec = { expirationSeconds: TOKEN_SECONDS };
  const body = { apiVersion: 'authentication.k8s.io/v1', kind: 'TokenRequest', spec };
  const answer = await api.request('POST', path, { ...options, body, fresh: true });

  const token = bodyOf<TokenRequest>(answer)?.status?.token;
  if (isSuccess(answer) && token) return new SecretToken(token);
  const message = `${api.what} does not issue a token for kube-system/default (${reasonOf(answer)})`;
  throw new BootstrapError('failed', message);
}

/**
 * Whether a kube-apiserver accepts a token.
 * @throws ProbeError if it does not respond; BootstrapError `failed` if the review fails, without its message
 */
export async function isTokenAccepted(api: ObjectApi, token: SecretToken, options: CallOptions = {}): Promise<boolean> {
  const body = { apiVersion: 'authentication.k8s.io/v1', kind: 'TokenReview', spec: { token: token.reveal() } };
  const answer = await api.request('POST', PATHS.tokenReviews.all, { ...options, body, fresh: true });
  // its message may quote the token
  if (!isSuccess(answer))
    throw new BootstrapError('failed', `${api.what} does not review a token (${reasonOf(answer)})`);
  return bodyOf<TokenReview>(answer)?.status?.authenticated === true;
}

/** A copy of a valid token, signed with another key. If a server rejects it, it rejects the key, because nothing else differs. */
export function resignToken(token: SecretToken, key: KeyObject, publicKey: KeyObject): SecretToken {
  const [, claims = ''] = token.reveal().split('.');
  const hashName = signatureDigest(key) ?? 'sha256';
  // RFC 7518 section 3.1: RS256, ES256, ES384 or ES512, as in kube-apiserver (pkg/serviceaccount/jwt.go)
  const alg = `${key.asymmetricKeyType === 'rsa' ? 'RS' : 'ES'}${hashName.slice('sha'.length)}`;
  const header = Buffer.from(JSON.stringify({ alg, kid: keyIdOf(publicKey) })).toString('base64url');

  const signature = sign(hashName, Buffer.from(`${header}.${claims}`), { key, dsaEncoding: 'ieee-p1363' });
  return new SecretToken(`${header}.${claims}.${signature.toString('base64url')}`);
}
