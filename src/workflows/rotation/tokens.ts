/**
 * Finds the Secrets and pods that would lose access if `certs rotate-sa-key` stopped accepting tokens of the old key
 * now.
 */

import { keyIdOf, SecretToken, signedWith } from '../../clients/service-account-tokens.ts';
import { fullName, nameOf } from '../../kubernetes/api/manifest.ts';
import { type Secret as ApiSecret, decodeBase64, type Pod, type ReplicaSet } from '../../kubernetes/api/objects.ts';
import { publicKeys } from '../../pki/x509/keys.ts';
import type { Pem } from '../../util/secret.ts';
import { count, isoSeconds, listed } from '../../util/text.ts';
import { type ApiReader, type RotationDiagnostic, sortFindings } from './findings.ts';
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
): Promise<readonly RotationDiagnostic[]> {
  const { tokenSecrets, pods, replicaSets } = await listApiClients(input);
  return sortFindings([
    ...secretTokenFindings(tokenSecrets, new Set(publicKeys(oldKey).map(keyIdOf))),
    ...podTokenFindings(pods, replicaSets, signingSince, input.now),
  ]);
}

const JWT = /^eyJ[\w-]+\.[\w-]+\.[\w-]+$/;

/** @param old IDs of the old keys */
function secretTokenFindings(secrets: readonly ApiSecret[], old: ReadonlySet<string>): readonly RotationDiagnostic[] {
  const withOldToken = secrets.filter((secret) => {
    const token = decodeBase64(secret.data?.['token']);
    const keyId = signedWith(new SecretToken(token));
    // Kubernetes has added the ID since 1.16, so a token without one is older than the kept key
    return keyId === undefined ? JWT.test(token) : old.has(keyId);
  });

  return withOldToken.map((secret) => {
    const patch = '[{"op":"remove","path":"/data/token"}]';
    const target = `${nameOf(secret)} -n ${secret.metadata?.namespace}`;
    const hint = `re-create it, then copy it to where it is used: \`kubectl patch secret ${target} --type=json -p '${patch}'\``;
    const message = 'its token was signed with the old key';
    return { code: 'token-secret', object: `Secret ${fullName(secret)}`, message, hint, severity: 'error' };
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
): readonly RotationDiagnostic[] {
  const oldTokenUsedUntil = (pod: Pod) => signingSince + longestUse(pod) * 1000;
  const withOldToken = pods.filter((pod) => {
    if (/^(Succeeded|Failed)$/.test(pod.status?.phase ?? '')) return false;
    // after a rolling restart, the old pods may still be terminating
    if (pod.metadata?.deletionTimestamp) return false;
    if (Date.parse(pod.metadata?.creationTimestamp ?? '') >= signingSince) return false;
    return oldTokenUsedUntil(pod) > Math.max(now, signingSince);
  });

  return byOwner(withOldToken, replicaSets, (owner, names, podsOfOwner) => {
    const end = isoSeconds(Math.max(...podsOfOwner.map(oldTokenUsedUntil)));
    return {
      message: `${count(names.length, 'pod')} (${listed(names)}) may use a token of the old key until ${end}`,
      hint: `wait until then, or ${restartCommand(owner, names)}`,
    };
  });
}

/** Seconds for which a pod uses the same token: four fifths of its lifetime; 0 without a token. */
function longestUse({ spec }: Pod): number {
  const lifetimes = (spec?.volumes ?? [])
    .flatMap(({ projected }) => projected?.sources ?? [])
    .flatMap(({ serviceAccountToken }) => serviceAccountToken ?? [])
    .map(({ expirationSeconds }) => expirationSeconds ?? DEFAULT_LIFETIME_SECONDS);
  if (!lifetimes.length) return 0;

  const renewedAfter = Math.max(...lifetimes) * 0.8;
  return Math.min(LONGEST_USE_SECONDS, renewedAfter) + MARGIN_SECONDS;
}
