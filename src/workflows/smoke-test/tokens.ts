/** Tests the tokens of one API server. The test pod cannot do that: its controller may use a different server, and its token is new. */

import { bodyOf, isSuccess, messageOf } from '../../clients/api-client.ts';
import { ProbeError } from '../../clients/probe-error.ts';
import { isTokenAccepted, mintToken } from '../../clients/service-account-tokens.ts';
import { TEST_POD, WRITE_SECONDS } from '../../health/checks/api-checks.ts';
import { PATHS, type Pod } from '../../kubernetes/api/objects.ts';
import { suggest } from '../../util/advice.ts';
import { BootstrapError, ignoreBootstrapError } from '../../util/errors.ts';
import { scaled } from '../../util/timeouts.ts';
import { type AdmissionInput, judgeAdmissionRejection } from './steps/admission.ts';
import { NAMESPACE } from './steps/objects.ts';
import { blockedOutcome, failedOutcome, PASSED, type TestOutcome } from './steps/steps.ts';

/** A token that was issued before the change, like those of running pods. It is kept only in memory. */
export interface ExistingToken {
  issued?: { readonly token: Awaited<ReturnType<typeof mintToken>>; readonly expiresAt: number } | undefined;
}

/** How long these checks may fail. It is short: the API server has responded, so only its caches can still be catching up. */
const ANSWER_GRACE_SECONDS = scaled(10);

/** How long a token is reused: less than the hour for which `mintToken` requests it. */
const TOKEN_USE_MS = 50 * 60_000;

/**
 * Whether the admission plugin ServiceAccount gives new pods a token.
 * @throws ProbeError
 */
export async function testTokenVolume({ api, signal }: AdmissionInput): Promise<TestOutcome> {
  const body = { ...TEST_POD, spec: { ...TEST_POD.spec, automountServiceAccountToken: true } };
  const request = { body, query: { dryRun: 'All' }, seconds: WRITE_SECONDS, signal };
  const answer = await api.request('POST', PATHS.pods.in(NAMESPACE), request);
  // other steps judge a rejection
  if (!isSuccess(answer)) return blockedOutcome(judgeAdmissionRejection(messageOf(answer)).text);

  const sources = bodyOf<Pod>(answer)?.spec?.volumes?.flatMap(({ projected }) => projected?.sources ?? []);
  if (sources?.some(({ serviceAccountToken }) => serviceAccountToken)) return PASSED;

  const text = `${api.what} admits pods without a token; check its admission plugin ServiceAccount`;
  return { ...failedOutcome(text), seconds: ANSWER_GRACE_SECONDS };
}

/**
 * Whether the API server accepts a token from before the change. The first call requests that token.
 * @throws ProbeError
 */
export async function testExistingToken(
  { api, otherApis, signal }: AdmissionInput,
  existing: ExistingToken,
): Promise<TestOutcome> {
  try {
    if (!existing.issued || existing.issued.expiresAt < Date.now()) {
      const token = await mintToken(api, { signal });
      const reviews = otherApis.map((other) => isTokenAccepted(other, token, { signal }).catch(ignoreBootstrapError));
      // If the API servers already disagree, the change may be what corrects this one, so it must not be rolled back for that.
      if ((await Promise.all(reviews)).includes(false))
        return blockedOutcome('the API servers do not accept the same tokens');
      existing.issued = { token, expiresAt: Date.now() + TOKEN_USE_MS };
    }
    if (await isTokenAccepted(api, existing.issued.token, { signal })) return PASSED;
  } catch (error) {
    if (error instanceof ProbeError || !(error instanceof BootstrapError)) throw error;
    return blockedOutcome(error.message);
  }

  const text = `${api.what} rejects them; its flags api-audiences and service-account-issuer must keep their previous values. ${suggest('bootstrap apply --retry --skip-work-checks')} accepts that pods need new tokens`;
  return { ...failedOutcome(text), seconds: ANSWER_GRACE_SECONDS };
}
