/**
 * Runs the steps of the smoke test (`steps/`) on one node or several. The same code runs before a change, for the baseline, and after it.
 */

import type { ApiClient } from '../../clients/api-client.ts';
import type { ManagedNode } from '../../health/connect/managed-node.ts';
import { firstAnswer } from '../../health/connect/node-client.ts';
import { probeEndpoint } from '../../health/endpoints/reach.ts';
import type { ClusterState } from '../../health/state/cluster-state.ts';
import { formatHostPort } from '../../kubernetes/values/addresses.ts';
import { type Connections, newClusterState, readyApi } from '../../session/connections.ts';
import { MACHINES_AT_ONCE, mapConcurrent } from '../../util/concurrency.ts';
import { BootstrapError, errorTextOn, ignoreBootstrapError } from '../../util/errors.ts';
import { requireFact } from '../../util/fact.ts';
import { scaled } from '../../util/timeouts.ts';
import { checkResult, waitFor } from '../../util/wait.ts';
import type { HealthInput } from '../status/observe-health.ts';
import { awaitVerdicts, type CheckWithVerdict, isFailure, type VerdictOptions } from './await-verdict.ts';
import { formatCheckKey } from './check-key.ts';
import type { Baseline, TestInputs, TestProgress } from './session.ts';
import { testDaemonSetAdmission, testWebhooks } from './steps/admission.ts';
import { NODE_NETWORK_STEPS, testNodeNetwork } from './steps/network.ts';
import { deleteTestObjects, type TestPodImage } from './steps/objects.ts';
import {
  blockedOutcome,
  buildResultsStuckAtStep,
  failedOutcome,
  PASSED,
  type Step,
  type StepResult,
  type TestOutcome,
} from './steps/steps.ts';
import {
  chooseTestImage,
  generateTestName,
  testWorkload,
  WORKLOAD_STEPS,
  type WorkloadTestInput,
} from './steps/workload.ts';
import { testExistingToken, testTokenVolume } from './tokens.ts';
import type { CheckOutcome } from './verdict.ts';

export type ClusterUnderTest = Pick<HealthInput, 'workspace' | 'config' | 'rendered' | 'connections'>;

/** The part of a `TestSession` that the steps use. It exists before the baseline is measured. */
export interface SmokeTestContext {
  readonly inputs: TestInputs;
  readonly baseline: Pick<Baseline, 'nodeBaselines' | 'existingToken'>;
  readonly progress: Pick<TestProgress, 'undeleted' | 'testPods' | 'requiredPeers'>;
}

export const findMachine = ({ controlPlane, workers }: Connections, node: string): ManagedNode | undefined =>
  [...controlPlane, ...workers].find(({ nodeName }) => nodeName === node.toLowerCase());

/**
 * The API server of the node, or any other for a worker.
 * @throws BootstrapError
 */
export const openNodeApiClient = (state: ClusterState, node: string): Promise<ApiClient> =>
  state.nodeClients.get(node)?.api() ?? state.readyApi(0).then(requireFact);

/** A result that names a control-plane component is blamed on that component, so its check has no `node`. */
const convertResultsToChecks = (node: string, results: readonly StepResult[]): readonly CheckOutcome[] =>
  results.map((result) => ({
    ...result,
    key: formatCheckKey({ kind: 'step', node, step: result.step }),
    node: result.component ? undefined : node,
  }));

async function buildWorkloadTestInput(
  tester: SmokeTestContext,
  machine: ManagedNode,
  name: string,
  state: ClusterState,
): Promise<WorkloadTestInput> {
  const { connections, config, image } = tester.inputs;
  const { undeleted, testPods, requiredPeers } = tester.progress;
  const { nodeClients, signal } = connections;
  const others = [...nodeClients.values()].filter(({ node }) => node !== machine.name);
  const otherApis = await Promise.all(others.map((client) => client.api().catch(ignoreBootstrapError)));
  const api = await openNodeApiClient(state, machine.name);
  const localServer = nodeClients.get(machine.name)?.endpoints().apiServer;

  return {
    cluster: config.cluster,
    machine,
    name,
    api,
    signal,
    program: image,
    testPods,
    requiredPeers,
    otherApis: otherApis.filter((api) => api !== undefined),
    // `identity` is the API server's address, or the fallback name `kubernetes` if its manifest has no address.
    apiServer:
      localServer && localServer.identity !== 'kubernetes'
        ? { host: localServer.identity, port: localServer.port }
        : undefined,
    first: tester.baseline.nodeBaselines.getOrInsertComputed(machine.name, () => ({})),
    onCreate: () => undeleted.add(name),
  };
}

async function testAdmission(input: WorkloadTestInput): Promise<readonly StepResult[]> {
  const [systemPods, webhooks] = await Promise.all([testDaemonSetAdmission(input, input.cluster), testWebhooks(input)]);
  return [
    { step: 'system-pods', ...systemPods, component: 'kube-apiserver' },
    { step: 'webhooks', ...webhooks, component: 'kube-apiserver' },
  ];
}

async function testApiServer(input: WorkloadTestInput, tester: SmokeTestContext): Promise<readonly StepResult[]> {
  const [admission, volume, token] = await Promise.all([
    testAdmission(input),
    testTokenVolume(input),
    testExistingToken(input, tester.baseline.existingToken),
  ]);
  return [
    ...admission,
    { step: 'token-volume', ...volume, component: 'kube-apiserver' },
    { step: 'existing-token', ...token, component: 'kube-apiserver' },
  ];
}

/** Steps that are repeated together until they have a verdict. */
interface Stage {
  readonly steps: readonly Step[];
  readonly test: (input: WorkloadTestInput, tester: SmokeTestContext) => Promise<readonly StepResult[]>;
}

const ADMISSION_STAGE: Stage = { steps: ['system-pods', 'webhooks'], test: testAdmission };
const API_SERVER_STAGE: Stage = {
  steps: [...ADMISSION_STAGE.steps, 'token-volume', 'existing-token'],
  test: testApiServer,
};
const WORKLOAD_STAGE: Stage = { steps: WORKLOAD_STEPS, test: (input) => testWorkload(input) };
const NETWORK_STAGE: Stage = { steps: NODE_NETWORK_STEPS, test: (input) => testNodeNetwork(input) };

interface StageTarget {
  readonly node: string;
  /** The machine, or why it cannot be read. */
  readonly machine: ManagedNode | string;
  /** The name of the test objects; '' if the stage creates none. */
  readonly name: string;
}

async function runStage(
  tester: SmokeTestContext,
  { steps, test }: Stage,
  { node, machine, name }: StageTarget,
  state = newClusterState(tester.inputs.connections),
): Promise<readonly CheckOutcome[]> {
  const stopAtFirstStep = (outcome: TestOutcome) =>
    convertResultsToChecks(node, buildResultsStuckAtStep(steps, steps[0] as Step, outcome));
  if (typeof machine === 'string') return stopAtFirstStep(blockedOutcome(machine));

  try {
    const input = await buildWorkloadTestInput(tester, machine, name, state);
    return convertResultsToChecks(node, await test(input, tester));
  } catch (error) {
    if (!(error instanceof BootstrapError)) throw error;
    return stopAtFirstStep({ ...failedOutcome(error.message), component: 'kube-apiserver', isUnread: true });
  }
}

/**
 * Tests admission and tokens at the API server of this node.
 * @throws only if interrupted
 */
export const runApiServerChecks = (tester: SmokeTestContext, verdictOptions: VerdictOptions, machine: ManagedNode) =>
  awaitVerdicts(verdictOptions, () => runStage(tester, API_SERVER_STAGE, { node: machine.name, machine, name: '' }));

/**
 * Runs the steps that need no pod, on all of these nodes in parallel. They share their reads of the API.
 * @throws only if interrupted
 */
export function runChecksWithoutPod(
  tester: SmokeTestContext,
  verdictOptions: VerdictOptions,
  nodes: readonly string[],
): Promise<readonly CheckWithVerdict[]> {
  const { connections } = tester.inputs;
  // Nodes with a final result are not tested again while others are repeated.
  const settled = new Map<string, readonly CheckOutcome[]>();
  const checkNode = async (node: string, state: ClusterState) => {
    const target = { node, machine: await readMachineWithInstalledFiles(tester.inputs, node), name: '' };
    const stages = connections.nodeClients.has(node) ? [API_SERVER_STAGE, NETWORK_STAGE] : [NETWORK_STAGE];
    const checks = (await Promise.all(stages.map((stage) => runStage(tester, stage, target, state)))).flat();
    if (checks.every((check) => check.state === 'passed' || check.state === 'blocked')) settled.set(node, checks);
    return checks;
  };

  return awaitVerdicts(verdictOptions, async () => {
    const state = newClusterState(connections);
    const read = async (node: string) => settled.get(node) ?? checkNode(node, state);
    return (await mapConcurrent(nodes, read, MACHINES_AT_ONCE)).flat();
  });
}

/** Checks once whether each of these nodes can connect to pods on other nodes. */
export async function checkConnections(tester: SmokeTestContext, nodes: readonly string[]) {
  const state = newClusterState(tester.inputs.connections);
  const checkNode = async (node: string) => {
    const machine = await readMachineWithInstalledFiles(tester.inputs, node);
    return runStage(tester, NETWORK_STAGE, { node, machine, name: '' }, state);
  };
  return (await Promise.all(nodes.map(checkNode))).flat().filter(({ step }) => step === 'pod-network');
}

/** Switches from `pause` to the image of CoreDNS if the change has repaired CoreDNS. */
async function chooseTestImageAgain({ image, connections, config: { cluster } }: TestInputs): Promise<TestPodImage> {
  if (image.kind === 'coredns' || cluster.dns.disabled) return image;
  const api = await readyApi(connections, 0).catch(ignoreBootstrapError);
  return api ? chooseTestImage(api, cluster) : image;
}

/** Seconds for which a read is repeated, because one failure must not turn the test off. */
export const READ_RETRY_TIMEOUT_SECONDS = scaled(10);

/** The machine with its installed files, or why it cannot be read. */
async function readMachineWithInstalledFiles({ connections }: TestInputs, node: string): Promise<ManagedNode | string> {
  const machine = findMachine(connections, node);
  if (!machine) return 'this run is not connected to the node';

  let result: ManagedNode | string = '';
  const tryRead = async () => {
    result = await connections.observer.asFound(machine).catch((error: unknown) => errorTextOn(node, error));
    return checkResult(typeof result === 'string' ? [result] : []);
  };
  await waitFor(tryRead, { seconds: READ_RETRY_TIMEOUT_SECONDS, signal: connections.signal });
  return result;
}

/**
 * Runs the smoke test on a node, and deletes its objects. It stops after a part that calls for a rollback.
 * @throws only if interrupted
 */
export async function runSmokeTest(
  tester: SmokeTestContext,
  verdictOptions: VerdictOptions,
  node: string,
): Promise<readonly CheckWithVerdict[]> {
  const name = generateTestName();
  const machine = await readMachineWithInstalledFiles(tester.inputs, node);
  const image = await chooseTestImageAgain(tester.inputs);
  const admission = tester.inputs.connections.nodeClients.has(node) ? API_SERVER_STAGE : ADMISSION_STAGE;

  const checks: CheckWithVerdict[] = [];
  try {
    // The order matters: the network stage connects from the pod that the workload stage has started.
    for (const stage of [admission, WORKLOAD_STAGE, NETWORK_STAGE]) {
      const read = () => runStage({ ...tester, inputs: { ...tester.inputs, image } }, stage, { node, machine, name });
      checks.push(...(await awaitVerdicts(verdictOptions, read)));
      if (checks.some(({ verdict }) => verdict === 'roll-back')) break;
    }
  } finally {
    await cleanUpTestObjects(tester, name);
  }

  if (!checks.some(isFailure)) return checks;

  const machineOrError = await readMachineWithInstalledFiles(tester.inputs, node);
  if (typeof machineOrError !== 'string') return checks;
  // The machine can no longer be read. No setting explains that, so its checks count as blocked instead of failed.
  return awaitVerdicts(verdictOptions, async () =>
    checks.map((check) => ({ ...check, ...blockedOutcome(machineOrError), isUnread: false })),
  );
}

/** Deletes the objects of a test. It uses no health check, so it also works after an interruption. Never throws. */
export async function cleanUpTestObjects({ inputs, progress }: SmokeTestContext, name: string): Promise<void> {
  const { nodeClients, apiThroughWorker } = inputs.connections;
  const { undeleted } = progress;
  const servers = nodeClients.size ? [...nodeClients.values()] : [{ api: apiThroughWorker }];
  if (!undeleted.has(name)) return;
  await firstAnswer(servers, (api) => deleteTestObjects(api, name)).then(
    () => undeleted.delete(name),
    ignoreBootstrapError,
  );
}

/** Passes if one control-plane node, or this machine, reaches a ready API server through the endpoint. */
export async function testEndpoint({
  config,
  connections,
  rendered,
}: ClusterUnderTest): Promise<readonly CheckOutcome[]> {
  const { endpoint } = config.cluster;
  if (!endpoint || !connections.nodeClients.size) return [];

  const nodes = [...connections.nodeClients].map(([name, client]) => ({
    name,
    forward: (address: string, port: number) => client.reach({ address, port }),
  }));
  const thisMachine = { name: undefined, forward: async (host: string, port: number) => ({ host, port }) };

  const check = { key: formatCheckKey({ kind: 'endpoint' }), step: 'endpoint', node: undefined } as const;
  let error = '';
  // one node first, and all other machines only if it fails
  for (const machines of [nodes.slice(0, 1), [...nodes.slice(1), thisMachine]]) {
    const probes = await probeEndpoint(endpoint, machines, 1, rendered.identities, connections.signal);
    if (probes.some((probe) => !probe.failed.length)) return [{ ...check, ...PASSED }];
    error ||= probes[0]?.failed[0]?.seen ?? '';
  }
  return [{ ...check, ...failedOutcome(`no machine can connect to ${formatHostPort(endpoint)}: ${error}`) }];
}
