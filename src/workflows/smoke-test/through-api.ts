/** The smoke test for nodes that bootstrap cannot reach over SSH, such as the workers of a pool. */

import type { ApiClient } from '../../clients/api-client.ts';
import { ProbeError } from '../../clients/probe-error.ts';
import type { Cluster } from '../../config/cluster.ts';
import { podTraffic } from '../../health/checks/network/traffic.ts';
import { readNode } from '../../health/state/node-objects.ts';
import { isFinished, isReady, PATHS, type Pod, uidOf } from '../../kubernetes/api/objects.ts';
import { dnsQuery } from '../../kubernetes/dns-message.ts';
import { ignoreBootstrapError } from '../../util/errors.ts';
import { type CheckResult, type WaitOptions, waitFor } from '../../util/wait.ts';
import { buildInstanceSelector, deleteTestObjects, NAMESPACE } from './steps/objects.ts';
import { judgeDeploymentWithoutPod, judgeScheduling, testPodStart } from './steps/pod.ts';
import { blockedOutcome, failedOutcome, PASSED, STEP_TITLES, type StepResult } from './steps/steps.ts';
import { chooseTestImage, createWorkload, generateTestName } from './steps/workload.ts';

type TestInput = Parameters<typeof createWorkload>[0];

/** `cluster DNS: its pods get no response`. */
export const describeStep = ({ step, text }: StepResult): string => `${STEP_TITLES[step]}: ${text}`;

/**
 * The smoke test for a node without SSH: a new pod must start there, and reach the Services of the API and of cluster DNS. Only the
 * probes of its kubelet show that, so neither this machine nor the API server has to reach the node.
 * @returns the first step that has not passed in time, or is blocked; undefined if all have passed
 * @throws only if interrupted
 */
export async function testNodeThroughApi(
  api: ApiClient,
  cluster: Cluster,
  node: string,
  options: WaitOptions,
): Promise<StepResult | undefined> {
  const name = generateTestName();
  const query = dnsQuery(`kubernetes.default.svc.${cluster.networking.dnsDomain}`, 4);
  let input: TestInput | undefined;
  let result: StepResult | undefined;

  const checkSteps = async (): Promise<CheckResult> => {
    const program = input?.program ?? (await chooseTestImage(api, cluster));
    // `pause` was chosen because no CoreDNS pod is ready. They may be moving after a drain, so the test waits for one
    const isDnsAwaited = program.kind === 'pause' && !cluster.dns.disabled;
    const readinessQuery = program.kind === 'coredns' ? query : undefined;
    const common = { api, otherApis: [], signal: options.signal, apiServer: undefined, onCreate: () => {} };
    if (!isDnsAwaited) input ??= { ...common, name, program, readinessQuery };

    result = input
      ? await findOpenStep(input, node).catch(asUnread)
      : { step: 'dns-service', ...failedOutcome('CoreDNS has no pod that is ready') };
    if (!result) return { kind: 'good' };
    return { kind: result.state === 'blocked' ? 'failed' : 'pending', pending: [describeStep(result)] };
  };

  try {
    await waitFor(checkSteps, options);
    return result;
  } finally {
    await deleteTestObjects(api, name).catch(ignoreBootstrapError);
  }
}

function asUnread(error: unknown): StepResult {
  if (!(error instanceof ProbeError)) throw error;
  return { step: 'endpoint', ...failedOutcome(error.message) };
}

/** Creates the workload if it does not exist, and reports how far it has come. */
async function findOpenStep(input: TestInput, nodeName: string): Promise<StepResult | undefined> {
  const { api, name, signal } = input;
  const [node, deployment, pods] = await Promise.all([
    readNode(api, nodeName, { signal }),
    api.get(PATHS.deployments.named(NAMESPACE, name), { signal }),
    api.list(PATHS.pods.in(NAMESPACE), { query: buildInstanceSelector(name), signal }),
  ]);
  if (!node) return { step: 'scheduling', ...blockedOutcome('its Node was deleted') };

  const admission = deployment ? PASSED : await createWorkload(input, node);
  if (admission.state !== 'passed') return { step: 'admission', ...admission };

  const pod = pods.find((each) => !isFinished(each)) ?? pods[0];
  if (!pod) return { step: 'creation', ...judgeDeploymentWithoutPod(deployment ?? {}) };

  const scheduling = judgeScheduling(pod, node, {});
  // a new node has no earlier state that could excuse it: if it is full or under pressure, its settings or its image may be the cause
  if (scheduling.state !== 'passed') return { step: 'scheduling', ...failedOutcome(scheduling.text) };

  if (!isReady(pod)) return findStepOfUnreadyPod(input, pod, nodeName);
  return input.readinessQuery ? undefined : { step: 'dns-service', ...blockedOutcome('no built-in CoreDNS runs') };
}

async function findStepOfUnreadyPod(input: TestInput, pod: Pod, node: string): Promise<StepResult> {
  const [container] = pod.status?.containerStatuses ?? [];
  const isProbed = input.readinessQuery && container?.state?.running;
  if (!isProbed) return { step: 'start', ...(await testPodStart(input, pod)) };

  // the startup probe passes once the pod has reached the API, and the readiness probe once DNS has responded
  const step = container.started ? 'dns-service' : 'api-service';
  const excuse = await podTraffic(input.api, input.signal).from(node, uidOf(pod));
  const explanation = excuse ? `; ${excuse.message}` : '';
  return { step, ...failedOutcome(`its pods get no response${explanation}`) };
}
