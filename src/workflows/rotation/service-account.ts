import { createPublicKey } from 'node:crypto';
import { isTokenAccepted, mintToken, resignToken } from '../../clients/service-account-tokens.ts';
import { isRollback, type Journal, placedAt } from '../../pki/rotation/journal.ts';
import { freshTokenKey, sidesOf } from '../../pki/rotation/overlay.ts';
import { privateKey, publicPem } from '../../pki/x509/keys.ts';
import { BootstrapError } from '../../util/errors.ts';
import { type Pem, SecretPem } from '../../util/secret.ts';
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

/** The public part of the key that a rotation replaces. */
export function signingKeyOf({ store }: RotationRun): Pem | undefined {
  const key = store.read('sa.key');
  return key && publicPem(new SecretPem(key.text));
}

/** @throws BootstrapError `refused` with the Secrets and pods that have tokens of the old key */
export async function checkOldTokens(context: ContextWithApi): Promise<void> {
  const { run, journal } = context;
  const since = unusedSince(journal);
  if (since === undefined) return;

  const oldKey = isRollback(journal) ? freshTokenKey(run.store) : signingKeyOf(run);
  if (!oldKey) return;

  const api = await apiOf(context);
  const look = () => surveyTokens({ api, now: Date.now(), signal: run.signal }, oldKey, since);
  await restartWorkloadsOrReject(context, look, since);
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
  const { signal } = run;
  const stored = run.store.read(sidesOf(journal, 'sa.key').removed);
  if (!stored) return;

  const key = privateKey(new SecretPem(stored.text));
  const trusting: string[] = [];
  for (const [node, nodeClient] of connections.nodeClients) {
    const api = await nodeClient.api();
    const old = resignToken(await mintToken(api, { signal }), key, createPublicKey(key));
    if (await isTokenAccepted(api, old, { signal })) trusting.push(node);
  }

  const message = `the apiserver of ${trusting.join(', ')} still accepts tokens of the old key`;
  if (trusting.length) throw new BootstrapError('failed', message, REPEAT);
  run.note('all API servers reject tokens of the old key');
}
