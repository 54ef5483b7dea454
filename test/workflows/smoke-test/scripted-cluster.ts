import { onTestFinished, vi } from 'vitest';
import { diagnose } from '../../../src/health/causes/diagnose.ts';
import type { Finding } from '../../../src/health/causes/table.ts';
import * as records from '../../../src/health/checks/smoke-test-record.ts';
import * as work from '../../../src/health/checks/work/work.ts';
import type { ManagedNode } from '../../../src/health/connect/managed-node.ts';
import { NotReady } from '../../../src/rollout/disrupt-node.ts';
import * as drain from '../../../src/rollout/drain.ts';
import * as connecting from '../../../src/session/connections.ts';
import { BootstrapError } from '../../../src/util/errors.ts';
import { createChangeProgress } from '../../../src/workflows/apply/change.ts';
import type { TaskContext } from '../../../src/workflows/apply/context.ts';
import * as restored from '../../../src/workflows/apply/finish/restored-network.ts';
import type { TaskInput } from '../../../src/workflows/apply/input.ts';
import * as problems from '../../../src/workflows/apply/repair/problems.ts';
import { handleApplyFailure } from '../../../src/workflows/apply/rollback/run.ts';
import * as undo from '../../../src/workflows/apply/rollback/undo.ts';
import * as testPlan from '../../../src/workflows/apply/verify/test-plan.ts';
import { testAfterChange, testBeforeChange } from '../../../src/workflows/apply/verify/tests.ts';
import * as maintain from '../../../src/workflows/nodes/maintain-nodes.ts';
import { updateNodes } from '../../../src/workflows/nodes/update-nodes.ts';
import { describeChecks } from '../../../src/workflows/smoke-test/await-verdict.ts';
import { beginTests } from '../../../src/workflows/smoke-test/begin-tests.ts';
import * as admission from '../../../src/workflows/smoke-test/steps/admission.ts';
import * as network from '../../../src/workflows/smoke-test/steps/network.ts';
import * as objects from '../../../src/workflows/smoke-test/steps/objects.ts';
import {
  buildResultsStuckAtStep,
  PASSED,
  type Step,
  type TestOutcome,
} from '../../../src/workflows/smoke-test/steps/steps.ts';
import * as workload from '../../../src/workflows/smoke-test/steps/workload.ts';
import * as tokens from '../../../src/workflows/smoke-test/tokens.ts';
import * as health from '../../../src/workflows/status/observe-health.ts';

/**
 * Runs the tests of `apply` and `nodes update`, and their decisions about rollbacks, with fake timers. A test scripts what they
 * observe. The plan of `apply` and its loop over the nodes, drains, and the installation of files and packages are simulated.
 */

const NODES = ['cp1', 'w1', 'w2', 'w3'];

export interface ScriptedCluster {
  /** The name of each node's settings, at first `old`. */
  readonly settings: Map<string, string>;
  /** The nodes with an unconfirmed revision, and their settings before it. */
  readonly unconfirmed: Map<string, string>;
  /** The nodes that `nodes update` has cordoned. */
  readonly cordoned: Set<string>;
  /** The nodes that have all their updates. */
  readonly updated: Set<string>;
  /** The annotations of each Node. */
  readonly annotations: Map<string, Record<string, string>>;
  /** The nodes whose Node cannot be changed. */
  readonly readOnlyNodes: Set<string>;
  /** The warnings of `nodes update`. */
  readonly warnings: string[];
  /** The hints of its warnings and errors. */
  readonly hints: string[];
  /** The machines that were restarted. */
  readonly rebooted: string[];
  /** Whether the API rejects a write of this test record. */
  rejectsRecord: (record: records.TestRecord | undefined) => boolean;
  /** The annotation with the test record. */
  record: string | undefined;
  /** Undefined if the step passes. */
  outcomeOf: (node: string, step: Step) => TestOutcome | undefined;
  findings: () => readonly Finding[];
  /** The reason for which the user's pod on this node has failed; undefined if it runs. */
  podFailure: (node: string) => string | undefined;
}

interface ApplyOptions {
  readonly hasNewThresholds?: boolean;
  readonly skipWorkChecks?: boolean;
  /** An earlier run has begun to roll out a new pod network. */
  readonly resumesNetworkChange?: boolean;
  readonly killedAfter?: `${'installing' | 'confirming'} ${string}`;
}

const MACHINES = NODES.map(
  (name) =>
    ({
      name,
      nodeName: name,
      node: { role: name === 'cp1' ? 'control-plane' : 'worker', etcd: {} },
      fileSet: { files: [] },
      agent: { logs: async () => '' },
    }) as unknown as ManagedNode,
);

const { signal } = new AbortController();
const ignore = () => {};
const step = (_title: string, act: () => unknown) => act();
const RUN = { signal, step, note: ignore, warn: ignore, waiting: ignore, onEvent: ignore };

export function scriptCluster(): ScriptedCluster {
  const cluster: ScriptedCluster = {
    settings: new Map(NODES.map((node) => [node, 'old'])),
    unconfirmed: new Map(),
    cordoned: new Set(),
    updated: new Set(),
    annotations: new Map(NODES.map((node) => [node, {}])),
    readOnlyNodes: new Set(),
    warnings: [],
    hints: [],
    rebooted: [],
    rejectsRecord: () => false,
    record: undefined,
    outcomeOf: () => undefined,
    findings: () => [],
    podFailure: () => undefined,
  };
  vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout', 'performance'] });
  onTestFinished(() => void vi.useRealTimers().restoreAllMocks());

  scriptApi(cluster);
  scriptSteps(cluster);
  scriptProblems(cluster);
  return cluster;
}

function scriptApi(cluster: ScriptedCluster): void {
  const list = async (path: string, { query }: { query?: { fieldSelector: string } } = {}) => {
    if (path === '/api/v1/nodes')
      return [...cluster.annotations].map(([name, annotations]) => ({ metadata: { name, annotations } }));

    const [field, node = ''] = query?.fieldSelector.split('=') ?? [];
    if (field !== 'spec.nodeName') return [];

    const reason = cluster.podFailure(node);
    const running = { phase: 'Running', conditions: [{ type: 'Ready', status: 'True' }] };
    return [
      {
        metadata: { namespace: 'shop', name: 'web', uid: node },
        status: reason ? { phase: 'Failed', reason } : running,
      },
    ];
  };
  const patchNode = async (
    _method: string,
    path: string,
    { body }: { body: { metadata: { annotations: object } } },
  ) => {
    const name = path.replace('/api/v1/nodes/', '');
    if (cluster.readOnlyNodes.has(name)) return { status: 403, text: 'denied by a policy' };

    const merged = Object.entries({ ...cluster.annotations.get(name), ...body.metadata.annotations });
    cluster.annotations.set(name, Object.fromEntries(merged.filter(([, value]) => value !== null)));
    return { status: 200, text: '' };
  };
  const api = { list, get: async () => undefined, request: patchNode } as never;
  const state = {
    nodeClients: new Map(),
    readyApi: async () => ({ isKnown: true, value: api }),
    listUnknown: () => [],
  };
  vi.spyOn(connecting, 'readyApi').mockResolvedValue(api);
  vi.spyOn(connecting, 'anyApi').mockResolvedValue(api);
  vi.spyOn(connecting, 'newClusterState').mockReturnValue(state as never);
  vi.spyOn(restored, 'isRestored').mockResolvedValue(false);

  vi.spyOn(records, 'readTestRecord').mockImplementation(async () =>
    records.parseTestRecord({ metadata: { annotations: { 'bootstrap/smoke-test': cluster.record } } } as never),
  );
  vi.spyOn(records, 'writeTestRecord').mockImplementation(async (_api, record) => {
    if (cluster.rejectsRecord(record)) throw new BootstrapError('unreachable', 'the API does not respond');
    cluster.record = JSON.stringify(record);
  });
}

function scriptSteps(cluster: ScriptedCluster): void {
  const runSteps = ({ name }: ManagedNode, steps: readonly Step[]) =>
    steps.map((step) => ({ step, ...(cluster.outcomeOf(name, step) ?? PASSED) }));

  vi.spyOn(workload, 'testWorkload').mockImplementation(async ({ machine }) => {
    const steps = workload.WORKLOAD_STEPS;
    const results = runSteps(machine, steps);
    // without a running pod, no later step can run
    const stuck = results.slice(0, steps.indexOf('log')).find(({ state }) => state !== 'passed');
    if (!stuck) return results;

    const { step, ...outcome } = stuck;
    return buildResultsStuckAtStep(steps, step, outcome);
  });
  vi.spyOn(network, 'testNodeNetwork').mockImplementation(async ({ machine }) =>
    runSteps(machine, network.NODE_NETWORK_STEPS),
  );
  vi.spyOn(workload, 'chooseTestImage').mockResolvedValue({ kind: 'coredns' } as never);
  vi.spyOn(objects, 'deleteTestObjects').mockResolvedValue();
  vi.spyOn(admission, 'testDaemonSetAdmission').mockResolvedValue(PASSED);
  vi.spyOn(admission, 'testWebhooks').mockResolvedValue(PASSED);
  vi.spyOn(tokens, 'testTokenVolume').mockResolvedValue(PASSED);
  vi.spyOn(tokens, 'testExistingToken').mockResolvedValue(PASSED);
}

function scriptProblems(cluster: ScriptedCluster): void {
  const findOn = async (name: string | undefined) => cluster.findings().filter(({ node }) => node === name);
  const readHealth = async () => ({ problems: diagnose(cluster.findings()), unknown: [] }) as never;
  vi.spyOn(work, 'checkKubeletWork').mockImplementation((_input, { name }) => findOn(name));
  vi.spyOn(work, 'checkClusterWork').mockImplementation(() => findOn(undefined));
  vi.spyOn(work, 'checkStandbys').mockResolvedValue([]);
  vi.spyOn(health, 'findClusterProblems').mockImplementation(async () => diagnose(cluster.findings()));
  vi.spyOn(problems, 'readKnownAndNewProblems').mockImplementation(readHealth);
  vi.spyOn(problems, 'runQuickHealthCheck').mockImplementation(readHealth);
}

const CONNECTED = {
  config: { cluster: { controlPlaneNodes: [{ name: 'cp1' }], workers: [] } },
  connections: {
    signal,
    names: NODES,
    controlPlane: MACHINES.slice(0, 1),
    workers: MACHINES.slice(1),
    nodeClients: new Map([['cp1', { node: 'cp1', api: async () => ({}), endpoints: () => ({}) }]]),
    observer: { asFound: async (machine: ManagedNode) => machine },
  },
};

/** @returns the message of the error; '' after a success */
async function runToEnd(command: Promise<unknown>): Promise<string> {
  const result = command.then(
    () => '',
    ({ message }: Error) => message,
  );
  await vi.runAllTimersAsync();
  return result;
}

function planApply({ settings, unconfirmed }: ScriptedCluster, desired: string, options: ApplyOptions): TaskInput {
  const { hasNewThresholds = false } = options;
  const machines = MACHINES.filter(({ name }) => settings.get(name) !== desired || unconfirmed.has(name));
  const planned = machines.map((machine) => ({
    machine,
    kind: '',
    restarted: ['kubelet'],
    drains: false,
    hasNewThresholds,
  }));
  vi.spyOn(testPlan, 'planTestsForReconfiguredNodes').mockReturnValue(planned);
  vi.spyOn(testPlan, 'listPostponedTestSteps').mockReturnValue([]);
  vi.spyOn(testPlan, 'digestForTestRecord').mockReturnValue(desired);

  const changing = machines.map((node) => ({
    node,
    plan: { currentRevision: 1, unfinished: unconfirmed.has(node.name) ? {} : undefined },
  }));
  vi.spyOn(testPlan, 'planWorkloadTests').mockReturnValue([]);
  const workloads = async () => (options.resumesNetworkChange ? [{ unfinished: {} }] : []);
  const read = { workloads, packages: ignore, desiredObjects: ignore, anyApi: async () => ({}) };
  return { ...CONNECTED, changing, read, skipWorkChecks: options.skipWorkChecks } as never;
}

/** Gives all kubelets the settings with this name, one node at a time. */
export async function apply(cluster: ScriptedCluster, desired: string, options: ApplyOptions = {}) {
  const { settings, unconfirmed } = cluster;
  const input = planApply(cluster, desired, options);
  const results = { revisions: new Map(), objects: [] };
  const context: TaskContext = {
    run: RUN,
    signal,
    results,
    plan: {},
    times: { readySeconds: 300 },
    change: createChangeProgress(),
  } as never;

  const previous = new Map([...settings, ...unconfirmed]);
  const rolledBack: string[] = [];
  const rollBack = (node: string) => {
    settings.set(node, previous.get(node) ?? '');
    rolledBack.push(node);
  };
  vi.spyOn(undo, 'undoChanges').mockImplementation(async (_input, _context, { nodes }) => {
    for (const { node } of nodes) rollBack(node.name);
    return { lines: [], isComplete: true };
  });

  const change = async () => {
    const task = await testBeforeChange(input);
    await task?.run?.(context);
    const tests = task?.onNodes?.(context).tests;

    for (const name of input.changing.map(({ node }) => node.name)) {
      await tests?.checkEarlierNodes(name);
      await tests?.recordPods(name);
      settings.set(name, desired);
      unconfirmed.set(name, previous.get(name) ?? '');
      if (options.killedAfter === `installing ${name}`) throw new Error('killed');

      const failures = (await tests?.test(name)) ?? [];
      unconfirmed.delete(name);
      if (failures.length) {
        rollBack(name);
        tests?.onRolledBack(name);
        throw new BootstrapError('failed', failures.map(({ message }) => message).join('\n'));
      }

      results.revisions.set(name, 2);
      if (options.killedAfter === `confirming ${name}`) throw new Error('killed');
    }
    await (await testAfterChange(input))?.run?.(context);
  };
  const handleFailure = async (error: unknown) => {
    await handleApplyFailure(input, context, error);
    throw error;
  };

  return { error: await runToEnd(change().catch(handleFailure)), rolledBack };
}

/**
 * Gives cp1 the new pod of a network plugin, and tests it.
 * @returns the failures; '' if it has passed
 */
export function changeNetwork({ settings }: ScriptedCluster, canaries: readonly string[]): Promise<string> {
  const plan = { change: 'new', candidates: canaries.map((node) => [node]), changing: NODES, postponed: [] };
  const request = { ...CONNECTED, ...plan, readySeconds: 300, problems: [], unconfirmed: [], untouched: [] };
  const change = async () => {
    const tests = await beginTests(RUN as never, request as never);
    if (!tests) throw new Error('the tests have not begun');
    settings.set('cp1', 'new');
    tests.markNetworkChanged([...settings.keys()].filter((node) => settings.get(node) === 'new'));
    const failures = await tests.testNetworkChange('cp1');
    if (failures.length) throw new Error(describeChecks(failures).join('\n'));
  };
  return runToEnd(change());
}

interface UpdateOptions {
  /** Default: all. */
  readonly nodes?: readonly string[];
  /** How many workers are updated in parallel, after the first one. */
  readonly atOnce?: number;
  /** These nodes get their updates, but fail their health check, and so are not tested. */
  readonly unhealthy?: readonly string[];
  /** The command is killed when this node has got its updates. */
  readonly killedAt?: string;
  /** A disruption budget blocks the drain of this node. */
  readonly blocked?: string;
  /** Runs `nodes reboot` instead. */
  readonly reboot?: 'always' | 'if-needed';
  readonly skipWorkChecks?: boolean;
}

function scriptDrains({ cordoned }: ScriptedCluster, blocked: string | undefined): void {
  vi.spyOn(drain, 'nodesToUncordon').mockImplementation(async () => new Set(cordoned));
  vi.spyOn(drain, 'uncordonNode').mockImplementation(async (_api, node) => cordoned.delete(node));
  vi.spyOn(drain, 'drainNode').mockImplementation(async (_run, _api, node) => {
    cordoned.add(node);
    if (node === blocked) throw new BootstrapError('failed', `${node} is not drained`);
    return [];
  });
}

/** Runs `nodes update`. */
export function updateMachines(cluster: ScriptedCluster, options: UpdateOptions = {}): Promise<string> {
  const { nodes = NODES, atOnce = 1, unhealthy = [], killedAt, blocked, reboot, skipWorkChecks } = options;
  scriptDrains(cluster, blocked);

  const facts = async () => ({ kubelet: { enabled: 'enabled' }, needsReboot: false });
  const connect = (machine: ManagedNode) => ({
    ...machine,
    agent: { ...machine.agent, facts, reboot: async () => cluster.rebooted.push(machine.name) },
    updates: {
      list: async () => ({ packages: cluster.updated.has(machine.name) ? [] : ['libc6'] }),
      install: async () => cluster.updated.add(machine.name),
    },
  });
  const connections = {
    ...CONNECTED.connections,
    controlPlane: CONNECTED.connections.controlPlane.map(connect),
    workers: CONNECTED.connections.workers.filter(({ name }) => nodes.includes(name)).map(connect),
  };

  let kill = (_error: Error) => {};
  const killed = new Promise((_, reject) => {
    kill = reject;
  });
  const permit = { use: (target: unknown) => target } as never;
  const disrupt: maintain.Maintenance['disrupt'] = async (node, change) => {
    await change.drain?.(permit);
    const { actions, recover } = await change.begin(permit);
    for (const action of actions) await action.run?.();
    // a killed command never continues, and cleans nothing up
    if (node === killedAt) await new Promise(() => kill(new Error('killed')));
    if (unhealthy.includes(node)) await recover(new NotReady(['its kubelet does not respond']));
  };
  const record = (change: () => unknown) => change();
  const maintenance = { ...CONNECTED, connections, record, disrupt, [Symbol.asyncDispose]: async () => {} };
  vi.spyOn(maintain, 'openMaintenance').mockResolvedValue(maintenance as never);

  const warn = (text: string, hint = '') => {
    cluster.warnings.push(text);
    cluster.hints.push(hint);
  };
  const keepHint = (error: BootstrapError) => {
    cluster.hints.push(error.hint ?? '');
    throw error;
  };
  const run = { ...RUN, warn };
  const kind = { installsUpdates: !reboot, alwaysReboots: reboot === 'always' };
  const settings = { ...kind, force: true, seconds: 300, confirm: async () => {} };
  const request = { ...CONNECTED, ...settings, nodes, skipWorkChecks, maxUnavailable: { nodes: atOnce } };
  return runToEnd(Promise.race([updateNodes(run as never, request as never).catch(keepHint), killed]));
}
