/** The steps of the smoke test about admission: whether the API server accepts new pods, and can reach its webhooks. */

import { type ApiClient, isSuccess, messageOf } from '../../../clients/api-client.ts';
import { ignoreProbeError } from '../../../clients/probe-error.ts';
import type { Cluster } from '../../../config/cluster.ts';
import { findWebhooksWithoutServer, TEST_POD, WRITE_SECONDS } from '../../../health/checks/api-checks.ts';
import { type OwnWorkload, ownWorkloads } from '../../../health/checks/network/pods.ts';
import { readWorkload } from '../../../health/checks/work/workloads.ts';
import { PATHS, type Pod } from '../../../kubernetes/api/objects.ts';
import type { JsonMap } from '../../../util/json.ts';
import { oneLine } from '../../../util/text.ts';
import { TEST_APP_NAME } from './objects.ts';
import { blockedOutcome, delayedOutcome, failedOutcome, PASSED, type TestOutcome } from './steps.ts';

export interface AdmissionInput {
  readonly api: ApiClient;
  /** The other API servers. */
  readonly otherApis: readonly ApiClient[];
  readonly signal: AbortSignal;
}

/** Denials by webhooks, admission policies, ResourceQuota and LimitRanger. Only the error message shows their source. */
const POLICY_DENIAL_PATTERN =
  /webhook ".*" denied|does not support dry run|[Pp]olicy ['"].*denied request|\bquota\b|(usage|ratio) per (Container|Pod)/;

/** For about 30 s after its start, an API server has not loaded the parameters of its policies (kubespray#13139). */
const POLICY_LOADING_PATTERN = /not yet (synced|ready)|failed to (configure|find resource referenced)/;

/** Classifies a rejection: `blocked` by a user's policy or quota, `delayed` while policies load, and otherwise `failed`. Pure. */
export function judgeAdmissionRejection(message: string): TestOutcome {
  const text = oneLine(message.replace(/^(Error creating: )?\w+ "[^"]*" is forbidden: /, ''), 400);
  if (POLICY_LOADING_PATTERN.test(message)) return delayedOutcome(text);
  return POLICY_DENIAL_PATTERN.test(message) ? blockedOutcome(text) : failedOutcome(text);
}

/**
 * Creates an object, unless it exists.
 * @throws ProbeError
 */
export async function tryCreateObject(
  input: AdmissionInput,
  path: string,
  body: JsonMap,
  query = {},
): Promise<TestOutcome> {
  const { api, otherApis, signal } = input;
  const request = { body, seconds: WRITE_SECONDS, signal };
  const answer = await api.request('POST', path, { ...request, query });
  const exists = answer.status === 409;
  if (isSuccess(answer) || exists) return PASSED;

  const outcome = judgeAdmissionRejection(messageOf(answer));
  if (outcome.state !== 'failed') return outcome;

  const others = await Promise.all(
    otherApis.map((other) => other.request('POST', path, { ...request, query: DRY_RUN }).catch(ignoreProbeError)),
  );
  // API servers are changed one at a time, so a bad setting would affect only some. If all reject it, the change is not the cause.
  const responses = others.filter((other) => other !== undefined);
  const isEverywhere = responses.length > 0 && responses.every(({ status }) => status === answer.status);
  const isOverloaded = (answer.status === 429 || answer.status >= 500) && !messageOf(answer).includes('webhook');
  if (isEverywhere && isOverloaded) return { ...delayedOutcome(outcome.text), isUnread: true };
  if (isEverywhere) return blockedOutcome(outcome.text);

  const stopped = await findWebhooksWithoutServer(api, signal);
  const isFromStoppedWebhook = stopped.some((name) => messageOf(answer).includes(`webhook "${name}"`));
  return isFromStoppedWebhook ? blockedOutcome(outcome.text) : outcome;
}

const DRY_RUN = { dryRun: 'All' };

/**
 * A server-side dry run, which stores nothing.
 * @throws ProbeError
 */
export function testPodAdmission(input: AdmissionInput, namespace: string, { metadata, spec = {} }: Pod) {
  const pod = { apiVersion: 'v1', kind: 'Pod', metadata: { ...metadata, generateName: `${TEST_APP_NAME}-` }, spec };
  return tryCreateObject(input, PATHS.pods.in(namespace), pod, DRY_RUN);
}

/**
 * Whether the API server reaches its webhooks; a denial shows that too. The pod is in `default`, because most webhooks exempt kube-system.
 * @throws ProbeError
 */
export async function testWebhooks(input: AdmissionInput): Promise<TestOutcome> {
  const outcome = await testPodAdmission(input, 'default', TEST_POD);
  return outcome.text.includes('failed calling webhook') ? outcome : PASSED;
}

/**
 * Whether a new pod of this workload would be admitted.
 * @throws ProbeError
 */
export async function testWorkloadAdmission(input: AdmissionInput, own: OwnWorkload): Promise<TestOutcome> {
  const template = (await readWorkload(input, own))?.spec?.template;
  const outcome = template ? await testPodAdmission(input, own.namespace, template) : PASSED;
  if (outcome.state === 'passed') return outcome;
  return { ...outcome, text: `new pods of ${own.workload} cannot be created: ${outcome.text}` };
}

/**
 * Whether new pods of kube-proxy and flannel would be admitted. They need privileges, so the test pod does not show that.
 * @throws ProbeError
 */
export async function testDaemonSetAdmission(input: AdmissionInput, cluster: Cluster): Promise<TestOutcome> {
  const daemonSets = ownWorkloads(cluster).filter(({ kind }) => kind === 'DaemonSet');
  const outcomes = await Promise.all(daemonSets.map((own) => testWorkloadAdmission(input, own)));
  return outcomes.find(({ state }) => state !== 'passed') ?? PASSED;
}
