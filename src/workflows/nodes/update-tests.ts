/**
 * The smoke tests of `nodes update` and `nodes reboot`. What works on a node is recorded on its Node object before the
 * update. The node is tested against that record after its own update, and again at the end (its "last test").
 */

import type { ApiClient } from '../../clients/api-client.ts';
import { readTestRecord } from '../../health/checks/smoke-test-record.ts';
import { describeUntestedUpdate } from '../../health/checks/untested-updates.ts';
import type { ManagedNode } from '../../health/connect/managed-node.ts';
import { newClusterState, readyApi } from '../../session/connections.ts';
import type { Run } from '../../session/run.ts';
import { suggest } from '../../util/advice.ts';
import { BootstrapError, ignoreBootstrapError } from '../../util/errors.ts';
import { listed } from '../../util/text.ts';
import { type CheckWithVerdict, describeChecks } from '../smoke-test/await-verdict.ts';
import { buildUntestedChangeError, discardTestRecord } from '../smoke-test/baseline.ts';
import { beginTests, type ChangeTests, NO_FURTHER_NODE } from '../smoke-test/begin-tests.ts';
import { listCanaryCandidates } from '../smoke-test/canaries.ts';
import type { ClusterUnderTest } from '../smoke-test/smoke-test.ts';
import {
  deleteUpdateRecords,
  listUpdateRecords,
  migrateUpdateBaseline,
  UPDATES_CHANGE,
  type UpdateRecords,
  writeUpdateRecord,
} from '../smoke-test/update-records.ts';
import type { RolloutStage } from '../smoke-test/verdict-options.ts';
import { findClusterProblems } from '../status/observe-health.ts';

/** Smoke tests for `nodes update` and `nodes reboot`. Updates cannot be rolled back, so a failure is recorded and stops the command. */
export interface UpdateTests extends Pick<ChangeTests, 'abandon'> {
  /** Whether this node is updated and tested before the other nodes of its kind. */
  isCanary(node: string): boolean;
  /** Whether an earlier run has begun the update of this node, and its last test is still open. */
  hasRecord(machine: ManagedNode): boolean;
  /**
   * Tests the nodes that earlier runs have updated. Call this when they are finished, before further nodes.
   * @throws BootstrapError `failed`
   */
  testEarlierUpdates(): Promise<void>;
  /** Stores what works on a node. Call this before its first package or its reboot. */
  recordNode(machine: ManagedNode): Promise<void>;
  /**
   * Tests an updated node while it is still cordoned.
   * @throws BootstrapError `failed`
   */
  testNode(machine: ManagedNode): Promise<void>;
  /**
   * Tests the connected nodes that have a record. Only a success deletes their records.
   * @throws BootstrapError `failed`
   */
  testAll(): Promise<void>;
  /** After an error: if the run has stopped between two nodes, the finished nodes still get their last test. Its failure is a warning. */
  testFinishedNodes(): Promise<void>;
}

const HINT =
  'updates cannot be rolled back. Repair the machine and run the same command again, or add --skip-work-checks';

interface UpdateTestsRequest {
  /** The nodes that the user has selected. */
  readonly selected: readonly ManagedNode[];
  /** The selected nodes that need something. */
  readonly machines: readonly ManagedNode[];
  /** The nodes that an earlier run has drained, and not returned to service. */
  readonly cordoned: ReadonlySet<string>;
  readonly readySeconds: number;
}

/**
 * Whether a test of an earlier update has failed.
 * @throws ProbeError
 */
export async function hasFailedUpdateTest(api: Pick<ApiClient, 'get'>): Promise<boolean> {
  const record = await readTestRecord(api);
  if (!record) return false;
  // `change` names the change that a failure was recorded for. If a component fails after an interrupted run, neither the
  // failure nor the record names one, so that counts too
  return record.failures.some(({ change }) => change === UPDATES_CHANGE || (!change && !record.change));
}

/** For --skip-work-checks: accepts all nodes as they are. A run that changes no machine keeps the failures of `apply`. */
export async function discardUpdateTests(run: Run, api: ApiClient, changesMachines: boolean): Promise<void> {
  // earlier releases kept the baseline of an update in the cluster-wide record, instead of on each Node
  const isOfEarlierRelease = (await readTestRecord(api))?.change === UPDATES_CHANGE;
  if (changesMachines || isOfEarlierRelease || (await hasFailedUpdateTest(api))) await discardTestRecord(run, api);
  await deleteUpdateRecords(api);
}

const listConnected = ({ connections }: ClusterUnderTest) => [...connections.controlPlane, ...connections.workers];

/** The records of the connected nodes: the control-plane nodes and the selected workers. Warns of other nodes that have one. */
function selectConnectedRecords(run: Run, cluster: ClusterUnderTest, all: UpdateRecords): UpdateRecords {
  const connected = new Set(listConnected(cluster).map(({ nodeName }) => nodeName));
  const others = cluster.connections.names.filter(
    (name) => all.has(name.toLowerCase()) && !connected.has(name.toLowerCase()),
  );
  if (others.length) run.warn(...describeUntestedUpdate(others));
  return new Map([...all].filter(([node]) => connected.has(node)));
}

/**
 * The advice after a failed test. A cordoned node without a record is one whose drain has timed out. Its evicted pods may
 * have nowhere to run, which can fail a test, so the advice names it. `later` leaves out the nodes that this run finishes.
 */
function buildHints({ machines, cordoned }: UpdateTestsRequest, all: UpdateRecords) {
  const drained = [...cordoned].filter((node) => !all.has(node));
  const selected = new Set(machines.map(({ nodeName }) => nodeName));
  const adviceFor = (nodes: readonly string[]) => {
    if (!nodes.length) return HINT;
    return `the cause may be the unfinished drain of ${listed(nodes)}: run ${suggest(`bootstrap nodes uncordon ${nodes.join(' ')}`)}, then the same command again. Otherwise, ${HINT}`;
  };
  return { atStart: adviceFor(drained), later: adviceFor(drained.filter((node) => !selected.has(node))) };
}

/**
 * Finds out what works before these machines change. For a node that an earlier run has updated, its record counts too.
 * @returns undefined if there is nothing to test, or if the API does not work
 * @throws BootstrapError `failed` if an earlier update has not passed its test, and must not continue
 */
export async function beginUpdateTests(
  run: Run,
  cluster: ClusterUnderTest,
  request: UpdateTestsRequest,
): Promise<UpdateTests | undefined> {
  const { machines, cordoned, readySeconds } = request;
  const { connections } = cluster;
  const api = await readyApi(connections);
  const untouched = machines.map(({ nodeName }) => nodeName).filter((node) => !cordoned.has(node));
  await migrateUpdateBaseline(api, untouched);

  const allRecords = await listUpdateRecords(api);
  const updateRecords = selectConnectedRecords(run, cluster, allRecords);
  const isTestOpen = updateRecords.size > 0 || (await hasFailedUpdateTest(api));
  if (!machines.length && !isTestOpen) return undefined;

  // all machines get the same kind of change
  const candidates = listCanaryCandidates(machines.map((machine) => ({ machine, kind: '' })));
  const tests: ChangeTests | undefined = await run.step('smoke test before the change', async () => {
    const state = newClusterState(connections);
    const problems = await findClusterProblems(cluster, 'quick', state);
    return beginTests(run, {
      ...cluster,
      candidates,
      changing: machines.map(({ name }) => name),
      unconfirmed: [],
      untouched: [],
      updateRecords,
      problems,
      hasUnknown: state.listUnknown({ needsApi: true }).length > 0,
      readySeconds,
      change: UPDATES_CHANGE,
      postponed: [],
    });
  });
  if (!tests && isTestOpen) throw buildUntestedChangeError('--skip-work-checks');
  if (!tests) return undefined;

  const hints = buildHints(request, allRecords);
  // an earlier failure blocks only runs for several machines: updating or restarting a single one may be the repair
  if (machines.length > 1) await tests.rejectIfStillFailing(hints.atStart, { isFinishing: false });
  return createUpdateTests(run, cluster, request, { tests, updateRecords, hint: hints.later });
}

interface BegunTests {
  readonly tests: ChangeTests;
  readonly updateRecords: UpdateRecords;
  readonly hint: string;
}

function createUpdateTests(
  run: Run,
  cluster: ClusterUnderTest,
  { selected, machines }: UpdateTestsRequest,
  { tests, updateRecords, hint }: BegunTests,
): UpdateTests {
  const { connections } = cluster;
  const changeOf = (machine: ManagedNode) => ({ machine, restarted: [], hasNewThresholds: false });
  const hasRecord = ({ nodeName }: ManagedNode) => updateRecords.has(nodeName);
  // the nodes that only lack the last test
  const finished = listConnected(cluster).filter((machine) => hasRecord(machine) && !machines.includes(machine));
  // the nodes that this run has begun to change, and that have not passed their own test
  const unfinished = new Set<ManagedNode>();
  let hasBegunLastTest = false;

  const reject = async (what: string, failures: readonly CheckWithVerdict[]) => {
    const lines = [what, ...(await tests.explain(failures))];
    throw new BootstrapError('failed', lines.join('\n  '), { hint });
  };

  // Workers can fail in parallel. Each write replaces the record, so it contains all failures so far, and waits for the previous one.
  const allFailures: CheckWithVerdict[] = [];
  let lastWrite = Promise.resolve();
  const recordFailures = (failures: readonly CheckWithVerdict[]) => {
    allFailures.push(...failures);
    lastWrite = lastWrite.then(() => tests.stop(allFailures));
    return lastWrite;
  };

  const testCluster = (title: string, stage: RolloutStage) => {
    for (const machine of finished) tests.markNodeChanged(changeOf(machine));
    return run.step(title, () => tests.testCluster(stage));
  };

  const runLastTest = () => {
    hasBegunLastTest = true;
    return testCluster('smoke test after the change', 'end');
  };

  const deleteRecords = async () => {
    const names = finished.map(({ name }) => name);
    await deleteUpdateRecords(await readyApi(connections), names);
  };

  const testFinishedNodes = async () => {
    const failures = await runLastTest();
    if (!failures.length) {
      await tests.finish([]);
      return deleteRecords();
    }

    // these failures are not recorded, because they may only last while the next node is cordoned
    const [what] = describeUntestedUpdate(finished.map(({ name }) => name));
    run.warn([`${what}:`, ...describeChecks(failures)].join('\n  '), 'the same command repeats the test');
  };

  return {
    isCanary: (node) => tests.listCanaries().includes(node),
    hasRecord,

    testEarlierUpdates: async () => {
      // a run for a single node may be the repair
      if (!updateRecords.size || selected.length === 1) return;

      const failures = await testCluster('smoke test of the updated nodes', 'midway');
      if (!failures.length) return;
      await recordFailures(failures);
      await reject(NO_FURTHER_NODE, failures);
    },

    recordNode: async (machine) => {
      await writeUpdateRecord(await readyApi(connections), machine.name, tests.readBaseline());
      unfinished.add(machine);
    },

    testNode: async (machine) => {
      const { name } = machine;
      const checks = await tests.testNode(changeOf(machine), 'end');
      // only definite failures count here, because the cordon itself can keep CoreDNS from running
      const failures = checks.filter(({ state }) => state === 'failed');
      const earlierFailures = failures.length ? [] : await tests.testEarlierNodes(name);
      if (!failures.length && !earlierFailures.length) {
        unfinished.delete(machine);
        finished.push(machine);
        return;
      }

      await recordFailures([...failures, ...earlierFailures]);
      if (earlierFailures.length)
        await reject(`an earlier node has failed, and ${name} stays cordoned:`, earlierFailures);
      await reject(`${name} fails its test, and stays cordoned:`, failures);
    },

    testAll: async () => {
      const failures = await runLastTest();
      await tests.finish(failures);
      if (failures.length) await reject('the cluster fails its test:', failures);
      await deleteRecords();
    },

    testFinishedNodes: async () => {
      const isBetweenNodes = !unfinished.size && !allFailures.length && !hasBegunLastTest;
      if (isBetweenNodes && finished.length) await testFinishedNodes().catch(ignoreBootstrapError);
    },

    abandon: tests.abandon,
  };
}
