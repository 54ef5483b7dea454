/** Creates the test workload on a node, and checks each step from its admission to a running pod. */

import { randomBytes } from 'node:crypto';
import { type ApiClient, isSuccess, messageOf } from '../../../clients/api-client.ts';
import { ignoreProbeError } from '../../../clients/probe-error.ts';
import type { Cluster } from '../../../config/cluster.ts';
import { DNS_PODS } from '../../../health/checks/network/pods.ts';
import { podTraffic } from '../../../health/checks/network/traffic.ts';
import { lastMessage } from '../../../health/pods/problems.ts';
import { readNode } from '../../../health/state/node-objects.ts';
import { nameOf } from '../../../kubernetes/api/manifest.ts';
import {
  conditionOf,
  isFinished,
  isReady,
  isServing,
  type Node,
  PATHS,
  type Pod,
  uidOf,
} from '../../../kubernetes/api/objects.ts';
import type { HostPort } from '../../../kubernetes/values/addresses.ts';
import { imageOf } from '../../../render/own-images.ts';
import { oneLine } from '../../../util/text.ts';
import { type AdmissionInput, testPodAdmission, tryCreateObject } from './admission.ts';
import { type NetworkTestInput, POD_NETWORK_STEPS, testPodNetwork } from './network.ts';
import {
  buildInstanceSelector,
  buildPodTemplate,
  buildSmokeTestObjects,
  NAMESPACE,
  TEST_APP_NAME,
  type TestPodImage,
  type TestWorkload,
} from './objects.ts';
import { judgeDeploymentWithoutPod, judgeScheduling, testPodStart } from './pod.ts';
import {
  blockedOutcome,
  buildResultsStuckAtStep,
  delayedOutcome,
  failedOutcome,
  PASSED,
  type Step,
  type StepResult,
  type TestOutcome,
} from './steps.ts';

const POD_START_STEPS = ['admission', 'creation', 'scheduling', 'start'] as const;
export const WORKLOAD_STEPS: readonly Step[] = [...POD_START_STEPS, 'log', ...POD_NETWORK_STEPS];

/** Takes the image of a working CoreDNS pod, because the desired image may be broken. Without such a pod, `pause` is used. */
export async function chooseTestImage(api: ApiClient, cluster: Cluster): Promise<TestPodImage> {
  const pause = { kind: 'pause', image: imageOf(cluster, 'pause') } as const;
  if (cluster.dns.disabled) return pause;

  const pods = await api
    .list(DNS_PODS.path, { query: { labelSelector: DNS_PODS.labelSelector } })
    .catch(ignoreProbeError);
  const { containers, serviceAccountName = 'default', imagePullSecrets = [] } = pods?.find(isServing)?.spec ?? {};
  const image = containers?.find(({ name }) => name === 'coredns')?.image;
  return image ? { kind: 'coredns', image, serviceAccountName, imagePullSecrets } : pause;
}

export interface WorkloadTestInput extends AdmissionInput, NetworkTestInput {
  /** The name of all objects of this test. */
  readonly name: string;
  readonly program: TestPodImage;
  readonly apiServer: HostPort | undefined;
  /** Called before the objects are created. */
  readonly onCreate: () => void;
}

export const generateTestName = (): string => `${TEST_APP_NAME}-${randomBytes(4).toString('hex')}`;

type CreationInput = AdmissionInput & Omit<TestWorkload, 'node'> & Pick<WorkloadTestInput, 'onCreate'>;

/** @throws ProbeError */
export async function createWorkload(input: CreationInput, node: Node): Promise<TestOutcome> {
  // A dry run tests this node's API server: the controller that creates the real pod may use a different one.
  const admission = await testPodAdmission(input, NAMESPACE, buildPodTemplate({ ...input, node }));
  if (admission.state !== 'passed') return admission;

  input.onCreate();
  for (const [path, object] of buildSmokeTestObjects({ ...input, node })) {
    const outcome = await tryCreateObject(input, path, object);
    if (outcome.state !== 'passed') return outcome;
  }
  return PASSED;
}

/**
 * Creates the workload if it does not exist, and reports how far it has come. It does not wait.
 * @throws BootstrapError if the node or the API does not respond
 */
export async function testWorkload(input: WorkloadTestInput): Promise<readonly StepResult[]> {
  const { api, name, machine, first: baseline, signal } = input;
  const stop = (step: Step, outcome: TestOutcome) => buildResultsStuckAtStep(WORKLOAD_STEPS, step, outcome);

  const [node, deployment, pods] = await Promise.all([
    readNode(api, machine.nodeName, { signal }),
    api.get(PATHS.deployments.named(NAMESPACE, name), { signal }),
    api.list(PATHS.pods.in(NAMESPACE), { query: buildInstanceSelector(name), signal }),
  ]);
  if (!node) return stop('admission', blockedOutcome('the node has not registered'));
  baseline.isReady ??= isReady(node);
  baseline.allocatable ??= node.status?.allocatable ?? {};

  const admission = deployment ? PASSED : await createWorkload(input, node);
  if (admission.state !== 'passed') return stop('admission', { ...admission, component: 'kube-apiserver' });

  const pod = pods.find((each) => !isFinished(each)) ?? pods[0];
  if (!pod) return stop('creation', judgeDeploymentWithoutPod(deployment ?? {}));
  input.testPods.add(uidOf(pod));

  if (!baseline.isReady && !isReady(node)) {
    const why = oneLine(conditionOf(node, 'Ready')?.message ?? '');
    return stop('scheduling', blockedOutcome(`the node is not ready: ${why}`));
  }
  const scheduling = judgeScheduling(pod, node, baseline);
  if (scheduling.state !== 'passed') return stop('scheduling', scheduling);

  const start = await testPodStart(input, pod);
  if (start.state !== 'passed') return stop('start', start);
  return [...POD_START_STEPS.map((step) => ({ step, ...PASSED })), ...(await testRunningPod(input, pod))];
}

async function testRunningPod(input: WorkloadTestInput, pod: Pod): Promise<readonly StepResult[]> {
  const [{ outcome, text }, network] = await Promise.all([readLog(input, pod), testPodConnections(input, pod)]);
  const addLog = (result: StepResult) =>
    result.step === 'token' && result.state === 'failed' && text
      ? { ...result, text: `${result.text}: "${lastMessage(text)}"` }
      : result;
  return [{ step: 'log', ...outcome }, ...network.map(addLog)];
}

async function readLog({ api, signal }: WorkloadTestInput, pod: Pod) {
  const path = `${PATHS.pods.named(NAMESPACE, nameOf(pod))}/log`;
  const request = { query: { container: 'test', tailLines: 20 }, seconds: 10, signal };
  const answer = await api.request('GET', path, request).catch(ignoreProbeError);
  if (answer && isSuccess(answer)) return { outcome: PASSED, text: answer.text };
  return { outcome: failedOutcome(answer ? oneLine(messageOf(answer), 400) : 'no response'), text: '' };
}

async function testPodConnections(input: WorkloadTestInput, pod: Pod): Promise<readonly StepResult[]> {
  const { api, name, machine, program: testImage, first: baseline, signal } = input;
  const blocked = (why: string) => buildResultsStuckAtStep(POD_NETWORK_STEPS, 'token', blockedOutcome(why));
  if (testImage.kind === 'pause') return blocked('no built-in CoreDNS runs');

  const service = await api.get(PATHS.services.named(NAMESPACE, name), { signal });
  if (!service) return blocked('another client has deleted the Service');

  const results = await testPodNetwork(input, pod, service);
  // Policies are only read in the first test, to record whether one exists, and after a failure.
  if (baseline.hasNetworkPolicy !== undefined && results.every(({ state }) => state !== 'failed')) return results;

  const traffic = podTraffic(api, signal);
  // a NetworkPolicy that may block these connections
  const excuse = (await traffic.to([pod])) ?? (await traffic.from(machine.name, uidOf(pod)));
  baseline.hasNetworkPolicy ??= excuse !== undefined;
  if (!excuse) return results;

  return results.map((each) => {
    if (each.state !== 'failed') return each;
    // if bootstrap enforces policies (with kube-router), an earlier success proves nothing: a new pod is isolated only
    // after a moment, and this run may have installed kube-router
    if (input.cluster.networking.networkPolicy) return { ...each, ...blockedOutcome(excuse.message) };
    // only a NetworkPolicy that was added after the first test can explain a new failure
    if (!baseline.hasNetworkPolicy) return { ...each, ...delayedOutcome(excuse.message) };
    return { ...each, text: `${each.text}; ${excuse.message}`, hasOldPolicy: true };
  });
}
