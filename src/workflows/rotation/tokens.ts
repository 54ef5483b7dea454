import { createHash, type KeyObject, sign } from 'node:crypto';
import { bodyOf, type CallOptions, isSuccess, reasonOf } from '../../clients/api-client.ts';
import type { ObjectApi } from '../../clients/api-retry.ts';
import { fullName, nameOf } from '../../kubernetes/manifest.ts';
import {
  type Secret as ApiSecret,
  decodeBase64,
  PATHS,
  type Pod,
  type ReplicaSet,
  type TokenRequest,
  type TokenReview,
} from '../../kubernetes/objects.ts';
import { publicKeys, signatureDigest } from '../../pki/keys.ts';
import { BootstrapError } from '../../util/errors.ts';
import { parseJson, textAt } from '../../util/json.ts';
import { type Pem, Secret } from '../../util/secret.ts';
import { count, isoSeconds, listed } from '../../util/text.ts';
import { type ApiReader, type RotationFinding, sortFindings } from './findings.ts';
import { byOwner, listApiClients, restartCommand } from './pod-findings.ts';

/**
 * Finds tokens of the old key that are still in use: in Secrets, and in pods that may not have received a new one yet. Tokens
 * that were created in other ways (`kubectl create token`) cannot be found.
 * @param oldKey the public part, as PEM
 * @param signingSince since when all kube-apiservers and kube-controller-manager sign with the new key, in milliseconds since 1970
 * @returns sorted findings, with only the names of Secrets
 * @throws ProbeError if the API does not return everything
 */
export async function surveyTokens(
  input: ApiReader & { readonly now: number },
  oldKey: Pem,
  signingSince: number,
): Promise<readonly RotationFinding[]> {
  const { tokenSecrets, pods, replicaSets } = await listApiClients(input);
  return sortFindings([
    ...secretTokenFindings(tokenSecrets, new Set(publicKeys(oldKey).map(keyIdOf))),
    ...podTokenFindings(pods, replicaSets, signingSince, input.now),
  ]);
}

/** @param old IDs of the old keys */
function secretTokenFindings(secrets: readonly ApiSecret[], old: ReadonlySet<string>): readonly RotationFinding[] {
  return secrets.flatMap((secret): readonly RotationFinding[] => {
    const id = signedWith(new SecretToken(decodeBase64(secret.data?.['token'])));
    if (id === undefined || !old.has(id)) return [];
    const patch = '[{"op":"remove","path":"/data/token"}]';
    const target = `${nameOf(secret)} -n ${secret.metadata?.namespace}`;
    const hint = `re-create it, then copy it to where it is used: \`kubectl patch secret ${target} --type=json -p '${patch}'\``;
    const message = 'its token was signed with the old key';
    return [{ kind: 'token-secret', object: `Secret ${fullName(secret)}`, message, hint, severity: 'error' }];
  });
}

/** The default lifetime that the kubelet requests (ServiceAccount admission, WarnOnlyBoundTokenExpirationSeconds). */
const DEFAULT_LIFETIME_SECONDS = 3607;
/** The kubelet requests a new token after a day at the latest (pkg/kubelet/token, maxTTL), with a random offset. */
const LONGEST_USE_SECONDS = 24 * 3600;
/** Additional seconds for that offset, the next sync of the pod, and until the client reads the file again. */
const MARGIN_SECONDS = 180;

/** Pods that started before the rotation and may not have received a token of the new key yet. */
function podTokenFindings(
  pods: readonly Pod[],
  replicaSets: readonly ReplicaSet[],
  signingSince: number,
  now: number,
): readonly RotationFinding[] {
  const until = (pod: Pod) => signingSince + longestUse(pod) * 1000;
  const using = pods.filter((pod) => {
    if (/^(Succeeded|Failed)$/.test(pod.status?.phase ?? '')) return false;
    // after a rolling restart, the old pods may still be terminating
    if (pod.metadata?.deletionTimestamp) return false;
    if (Date.parse(pod.metadata?.creationTimestamp ?? '') >= signingSince) return false;
    return until(pod) > Math.max(now, signingSince);
  });
  return byOwner(using, replicaSets, (owner, names, made) => ({
    message: `${count(names.length, 'pod')} (${listed(names)}) may use a token of the old key until ${isoSeconds(Math.max(...made.map(until)))}`,
    hint: `wait until then, or ${restartCommand(owner, names)}`,
  }));
}

/** Seconds for which a pod uses the same token: four fifths of its lifetime; 0 without a token. */
function longestUse({ spec }: Pod): number {
  const lives = (spec?.volumes ?? [])
    .flatMap(({ projected }) => projected?.sources ?? [])
    .flatMap(({ serviceAccountToken }) => serviceAccountToken ?? [])
    .map(({ expirationSeconds }) => expirationSeconds ?? DEFAULT_LIFETIME_SECONDS);
  return lives.length ? Math.min(LONGEST_USE_SECONDS, Math.max(...lives) * 0.8) + MARGIN_SECONDS : 0;
}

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
  const digest = signatureDigest(key) ?? 'sha256';
  // RFC 7518 section 3.1: RS256, ES256, ES384 or ES512, as in kube-apiserver (pkg/serviceaccount/jwt.go)
  const alg = `${key.asymmetricKeyType === 'rsa' ? 'RS' : 'ES'}${digest.slice('sha'.length)}`;
  const header = Buffer.from(JSON.stringify({ alg, kid: keyIdOf(publicKey) })).toString('base64url');
  const signature = sign(digest, Buffer.from(`${header}.${claims}`), { key, dsaEncoding: 'ieee-p1363' });
  return new SecretToken(`${header}.${claims}.${signature.toString('base64url')}`);
}
