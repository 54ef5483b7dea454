/**
 * The checks around the phases of `certs rotate-sa-key` (see phases.ts), which replaces the key that signs
 * service-account tokens.
 */

import type { ApiClient } from '../../clients/api-client.ts';
import { isTokenAccepted, mintToken, resignToken } from '../../clients/service-account-tokens.ts';
import { inspectFiles, readPrivateKey } from '../../pki/rotation/files.ts';
import { isRollback, type Journal, placedAt, type Side, sidesOf } from '../../pki/rotation/journal.ts';
import { publicTokenKey } from '../../pki/rotation/overlay.ts';
import { privateKey, publicKeyOf } from '../../pki/x509/keys.ts';
import { BootstrapError } from '../../util/errors.ts';
import { listAt, parseJson, textAt } from '../../util/json.ts';
import type { Pem } from '../../util/secret.ts';
import { apiOf, type ContextWithApi, type PhaseContext, type RotationContext, type RotationRun } from './context.ts';
import { restartWorkloadsOrReject } from './findings.ts';
import { surveyTokens } from './tokens.ts';

const REPEAT = { hint: 'run the same command again: it repeats this check' };

/**
 * Since when the key that is being removed no longer signs tokens, in milliseconds since 1970. In a rollback that is the new key, and the
 * result is undefined if it never signed.
 */
function unusedSince(journal: Journal): number | undefined {
  if (!isRollback(journal)) return placedAt(journal, 'sign');

  const hasSigned = journal.records.some(({ phase }) => phase === 'sign');
  return hasSigned ? placedAt(journal, 'trust') : undefined;
}

/** The reason to pause until `--tokens-last` has passed: tokens of the old key may be in use in unknown places. */
export function pauseForOldTokens({ run, journal }: PhaseContext): string | undefined {
  const since = unusedSince(journal);
  if (since === undefined) return undefined;

  const end = since + run.settings.tokensLastMs;
  if (end <= Date.now()) return undefined;

  const moment = new Date(end).toISOString().slice(0, 16).replace('T', ' ');
  return `Tokens of the old key must remain valid until ${moment} UTC (--tokens-last): run the same command after that.`;
}

/** The public part of the key that a rotation removes; undefined if no file has it. */
export function removedTokenKey({ store }: RotationRun, journal: Journal): Pem | undefined {
  return publicTokenKey(inspectFiles(store, journal, 'service-account'), sidesOf(journal).removed);
}

/** @throws BootstrapError `refused` with the Secrets and pods that have tokens of the old key */
export async function checkOldTokens(context: ContextWithApi): Promise<void> {
  const { run, journal } = context;
  const since = unusedSince(journal);
  if (since === undefined) return;

  const oldKey = removedTokenKey(run, journal);
  if (!oldKey) throw new Error('a phase was rendered without one of its public keys');

  const api = await apiOf(context);
  const findOldTokens = () => surveyTokens({ api, now: Date.now(), signal: run.signal }, oldKey, since);
  await restartWorkloadsOrReject(context, findOldTokens, since);
}

/** Verifies that every kube-apiserver accepts new tokens of all others. */
export async function verifyNewTokens({ connections, run: { signal } }: RotationContext): Promise<void> {
  const rejecting: string[] = [];
  for (const [signedBy, nodeClient] of connections.nodeClients) {
    const token = await mintToken(await nodeClient.api(), { signal });
    for (const [node, other] of connections.nodeClients) {
      const isAccepted = await isTokenAccepted(await other.api(), token, { signal });
      if (!isAccepted) rejecting.push(`the apiserver of ${node} rejects a new token of the apiserver of ${signedBy}`);
    }
  }
  if (rejecting.length) throw new BootstrapError('failed', rejecting.join('\n'), REPEAT);
}

/** @throws BootstrapError `failed` with the servers that still accept tokens of the removed key */
export async function verifyOldTokensRejected({ run, journal, connections }: RotationContext): Promise<void> {
  const trusting: string[] = [];
  const unknown: string[] = [];
  for (const [node, nodeClient] of connections.nodeClients) {
    const isAccepted = await acceptsTokenKey(await nodeClient.api(), { run, journal }, sidesOf(journal).removed);
    if (isAccepted) trusting.push(node);
    if (isAccepted === undefined) unknown.push(node);
  }

  const message = `the apiserver of ${trusting.join(', ')} still accepts tokens of the old key`;
  if (trusting.length) throw new BootstrapError('failed', message, REPEAT);

  if (!unknown.length) run.note('all API servers reject tokens of the old key');
  else
    run.warn(`not verified: that the apiserver of ${unknown.join(', ')} rejects tokens of the old key, which is lost`);
}

/**
 * Whether an API server accepts tokens of the old or the new key. It is tested with a token that is signed here. Without the private
 * key, the keys that the server publishes are read instead.
 * @returns undefined if that is not possible either: only a server with an https issuer publishes its keys
 */
export async function acceptsTokenKey(
  api: ApiClient,
  { run: { store, signal }, journal }: Pick<PhaseContext, 'run' | 'journal'>,
  side: Side,
): Promise<boolean | undefined> {
  const files = inspectFiles(store, journal, 'service-account');
  const key = readPrivateKey(files, side);
  if (key) {
    const token = resignToken(await mintToken(api, { signal }), privateKey(key), publicKeyOf(key));
    return isTokenAccepted(api, token, { signal });
  }

  const { status, text } = await api.request('GET', '/openid/v1/jwks', { signal });
  const published = listAt(status === 200 ? parseJson(text) : undefined, 'keys').map((each) => textAt(each, 'kid'));
  // the ID of a key is its fingerprint in base64url
  const id = Buffer.from(files.keys[side].fingerprint, 'hex').toString('base64url');
  return id && published.length ? published.includes(id) : undefined;
}
