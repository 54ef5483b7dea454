import type { ApiClient } from '../../clients/api-client.ts';
import { unlessRejected } from '../../health/addons.ts';
import { probeEndpoint } from '../../health/endpoints/reach.ts';
import type { ManagedNode } from '../../health/managed-node.ts';
import { firstAnswer } from '../../health/node-client.ts';
import { testDaemonSetAdmission, testWebhooks } from '../../health/smoke-test/admission.ts';
import { NODE_NETWORK_STEPS, testNodeNetwork } from '../../health/smoke-test/network.ts';
import { deleteTestObjects, type TestPodImage } from '../../health/smoke-test/objects.ts';
import type { NodeBaseline } from '../../health/smoke-test/record.ts';
import {
  blockedOutcome,
  buildResultsStuckAtStep,
  failedOutcome,
  PASSED,
  type Step,
  type StepResult,
} from '../../health/smoke-test/steps.ts';
import {
  chooseTestImage,
  generateTestName,
  testWorkload,
  WORKLOAD_STEPS,
  type WorkloadTestInput,
} from '../../health/smoke-test/workload.ts';
import { formatHostPort } from '../../kubernetes/addresses.ts';
import { type Connections, readyApi } from '../../operation/connections.ts';
import { getOrCreate } from '../../util/cache.ts';
import { BootstrapError, errorTextOn } from '../../util/errors.ts';
import { scaled } from '../../util/timeouts.ts';
import { checkResult, waitFor } from '../../util/wait.ts';
import type { HealthInput } from '../observe-health.ts';
import { awaitVerdicts, type CheckWithVerdict, isFailure, type VerdictOptions } from './await-verdict.ts';
import type { CheckOutcome } from './verdict.ts';

export type ClusterUnderTest = Pick<HealthInput, 'space' | 'loaded' | 'rendered' | 'connections'>;

/** What the smoke tests of one run share. */
export interface SmokeTestContext extends ClusterUnderTest {
  readonly program: TestPodImage;
  /** By node. */
  readonly firstSights: Map<string, NodeBaseline>;
  /** The names of tests whose objects may exist. */
  readonly undeleted: Set<string>;
}

const ADMISSION_STEPS = ['system-pods', 'webhooks'] as const;

export const findMachine = ({ controlPlane, workers }: Connections, node: string): ManagedNode | undefined =>
  [...controlPlane, ...workers].find(({ nodeName }) => nodeName === node.toLowerCase());

/** The API server of the node, or any other for a worker. @throws BootstrapError */
const openNodeApiClient = (connections: Connections, node: string): Promise<ApiClient> =>
  connections.nodeClients.get(node)?.api() ?? readyApi(connections, 0);

const convertResultsToChecks = (node: string, results: readonly StepResult[]): readonly CheckOutcome[] =>
  results.map((result) => ({ ...result, key: `${node} ${result.step}`, node: result.component ? undefined : node }));

/** The node of a step's key; undefined for other checks. */
export const parseNodeFromStepKey = (key: string): string | undefined => /^([\w.-]+) [a-z-]+$/.exec(key)?.[1];

async function buildWorkloadTestInput(
  tester: SmokeTestContext,
  machine: ManagedNode,
  name: string,
): Promise<WorkloadTestInput> {
  const { connections, loaded, program, firstSights, undeleted } = tester;
  const { nodeClients, signal } = connections;
  const others = [...nodeClients.values()].filter(({ node }) => node !== machine.name);
  const otherApis = await Promise.all(others.map((client) => client.api().catch(unlessRejected)));
  const api = await openNodeApiClient(connections, machine.name);
  const own = nodeClients.get(machine.name)?.endpoints().apiServer;
  return {
    ...{ cluster: loaded.cluster, machine, name, api, signal },
    program,
    otherApis: otherApis.filter((api) => api !== undefined),
    apiServer: own && own.identity !== 'kubernetes' ? { host: own.identity, port: own.port } : undefined,
    first: getOrCreate(firstSights, machine.name, () => ({})),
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

/** Each part is repeated until it has a verdict. The last one connects from the pod of the one before. */
const SMOKE_TEST_STAGES = [
  { steps: ADMISSION_STEPS, test: testAdmission },
  { steps: WORKLOAD_STEPS, test: testWorkload },
  { steps: NODE_NETWORK_STEPS, test: testNodeNetwork },
];

/** The change may have repaired CoreDNS. */
async function chooseTestImageAgain({
  program,
  connections,
  loaded: { cluster },
}: SmokeTestContext): Promise<TestPodImage> {
  if (program.kind === 'coredns' || cluster.dns.disabled) return program;
  const api = await readyApi(connections, 0).catch(unlessRejected);
  return api ? chooseTestImage(api, cluster) : program;
}

/** Seconds for which a read is repeated, because one failure must not turn the test off. */
export const READ_RETRY_TIMEOUT_SECONDS = scaled(10);

/** The machine with its installed files, or why it cannot be read. */
async function readMachineWithInstalledFiles(
  { connections }: SmokeTestContext,
  node: string,
): Promise<ManagedNode | string> {
  const machine = findMachine(connections, node);
  if (!machine) return 'this run is not connected to the node';
  let result: ManagedNode | string = '';
  const look = async () => {
    result = await connections.observer.asFound(machine).catch((error: unknown) => errorTextOn(node, error));
    return checkResult(typeof result === 'string' ? [result] : []);
  };
  await waitFor(look, { seconds: READ_RETRY_TIMEOUT_SECONDS, signal: connections.signal });
  return result;
}

/** Runs the smoke test on a node, and deletes its objects. It stops after a part that calls for a rollback. @throws only if interrupted */
export async function runSmokeTest(
  tester: SmokeTestContext,
  judge: VerdictOptions,
  node: string,
): Promise<readonly CheckWithVerdict[]> {
  const name = generateTestName();
  const machine = await readMachineWithInstalledFiles(tester, node);
  const program = await chooseTestImageAgain(tester);
  const readPart = async ({ steps, test }: (typeof SMOKE_TEST_STAGES)[number]) => {
    const first = steps[0] as Step;
    if (typeof machine === 'string') return buildResultsStuckAtStep(steps, first, blockedOutcome(machine));
    try {
      return await test(await buildWorkloadTestInput({ ...tester, program }, machine, name));
    } catch (error) {
      if (!(error instanceof BootstrapError)) throw error;
      return buildResultsStuckAtStep(steps, first, {
        ...failedOutcome(error.message),
        component: 'kube-apiserver',
        isUnread: true,
      });
    }
  };
  const checks: CheckWithVerdict[] = [];
  try {
    for (const part of SMOKE_TEST_STAGES) {
      checks.push(...(await awaitVerdicts(judge, async () => convertResultsToChecks(node, await readPart(part)))));
      if (checks.some(({ verdict }) => verdict === 'roll-back')) break;
    }
  } finally {
    await cleanUpTestObjects(tester, name);
  }
  const afterwards = checks.some(isFailure) && (await readMachineWithInstalledFiles(tester, node));
  if (typeof afterwards !== 'string') return checks;
  // the machine has failed, which no setting explains
  return awaitVerdicts(judge, async () =>
    checks.map((check) => ({ ...check, ...blockedOutcome(afterwards), isUnread: false })),
  );
}

/** Also works after an interruption, which ends the health checks of the API servers. Never throws. */
export async function cleanUpTestObjects({ connections, undeleted }: SmokeTestContext, name: string): Promise<void> {
  const { nodeClients, apiThroughWorker } = connections;
  const servers = nodeClients.size ? [...nodeClients.values()] : [{ api: apiThroughWorker }];
  if (!undeleted.has(name)) return;
  await firstAnswer(servers, (api) => deleteTestObjects(api, name)).then(() => undeleted.delete(name), unlessRejected);
}

/** Passes if one control-plane node, or this machine, reaches a ready API server through the endpoint. */
export async function testEndpoint({
  loaded,
  connections,
  rendered,
}: ClusterUnderTest): Promise<readonly CheckOutcome[]> {
  const { endpoint } = loaded.cluster;
  if (!endpoint || !connections.nodeClients.size) return [];
  const nodes = [...connections.nodeClients].map(([name, client]) => ({
    name,
    forward: (address: string, port: number) => client.reach({ address, port }),
  }));
  const here = { name: undefined, forward: async (host: string, port: number) => ({ host, port }) };
  const check = { key: 'endpoint', step: 'endpoint', node: undefined } as const;
  let error = '';
  for (const machines of [nodes.slice(0, 1), [...nodes.slice(1), here]]) {
    const probes = await probeEndpoint(endpoint, machines, 1, rendered.identities, connections.signal);
    if (probes.some((probe) => !probe.failed.length)) return [{ ...check, ...PASSED }];
    error ||= probes[0]?.failed[0]?.seen ?? '';
  }
  return [{ ...check, ...failedOutcome(`no machine can connect to ${formatHostPort(endpoint)}: ${error}`) }];
}
