import type { ApiClient } from '../../clients/api-client.ts';
import { readTestRecord } from '../../health/checks/smoke-test-record.ts';
import type { ManagedNode } from '../../health/connect/managed-node.ts';
import { newClusterState, readyApi } from '../../operation/connections.ts';
import type { Run } from '../../operation/run.ts';
import { BootstrapError } from '../../util/errors.ts';
import { listed } from '../../util/text.ts';
import type { CheckWithVerdict } from '../smoke-test/await-verdict.ts';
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
  isCanary(node: string): boolean;
  /**
   * Before the first node that no earlier run has updated, tests those that one has.
   * @throws BootstrapError `failed`
   */
  testEarlierUpdates(next: ManagedNode): Promise<void>;
  /** Stores what works on a node. Call this before its first package or its reboot. */
  recordNode(machine: ManagedNode): Promise<void>;
  /**
   * Tests an updated node while it is still cordoned.
   * @throws BootstrapError `failed`
   */
  testNode(machine: ManagedNode): Promise<void>;
  /**
   * Tests the selected nodes that have a record. Only a success deletes their records.
   * @throws BootstrapError `failed`
   */
  testAll(): Promise<void>;
}

const HINT =
  'updates cannot be rolled back. Repair the machine and run the same command again, or add --skip-work-checks';

interface UpdateTestsRequest {
  /** The nodes that the user has selected. */
  readonly selected: readonly ManagedNode[];
  /** The selected nodes that need something. */
  readonly machines: readonly ManagedNode[];
  readonly readySeconds: number;
}

/**
 * Whether a test of an earlier update has failed.
 * @throws ProbeError
 */
export async function hasFailedUpdateTest(api: Pick<ApiClient, 'get'>): Promise<boolean> {
  const record = await readTestRecord(api);
  if (!record) return false;
  // a component that fails after an interrupted run is recorded without a change
  return record.failures.some(({ change }) => change === UPDATES_CHANGE || (!change && !record.change));
}

/** For --skip-work-checks: accepts all nodes as they are. */
export async function discardUpdateTests(run: Run, api: ApiClient): Promise<void> {
  await discardTestRecord(run, api);
  await deleteUpdateRecords(api);
}

/** The records of the selected nodes. Warns of other nodes that have one. */
async function readSelectedRecords(
  run: Run,
  api: ApiClient,
  names: readonly string[],
  selected: readonly ManagedNode[],
) {
  await migrateUpdateBaseline(api);
  const all = await listUpdateRecords(api);
  const records = new Map([...all].filter(([node]) => selected.some(({ nodeName }) => nodeName === node)));

  const others = names.filter((name) => all.has(name.toLowerCase()) && !records.has(name.toLowerCase()));
  if (others.length)
    run.warn(
      `the update or reboot of ${listed(others)} has not passed its last test`,
      'run this command for these nodes too',
    );
  return records;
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
  const { selected, machines, readySeconds } = request;
  const { connections } = cluster;
  const api = await readyApi(connections);
  const updateRecords = await readSelectedRecords(run, api, connections.names, selected);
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

  // an earlier failure blocks only runs for several machines: updating or restarting a single one may be the repair
  if (machines.length > 1) await tests.rejectIfStillFailing(HINT, { isFinishing: false });
  return createUpdateTests(run, cluster, request, { tests, updateRecords });
}

function createUpdateTests(
  run: Run,
  { connections }: ClusterUnderTest,
  { selected, machines }: UpdateTestsRequest,
  { tests, updateRecords }: { readonly tests: ChangeTests; readonly updateRecords: UpdateRecords },
): UpdateTests {
  const changeOf = (machine: ManagedNode) => ({ machine, restarted: [], hasNewThresholds: false });
  const hasRecord = ({ nodeName }: ManagedNode) => updateRecords.has(nodeName);
  // the other nodes with a record count as changed once this run has finished their update
  const finished = selected.filter((machine) => hasRecord(machine) && !machines.includes(machine));

  const reject = async (what: string, failures: readonly CheckWithVerdict[]) => {
    const lines = [what, ...(await tests.explain(failures))];
    throw new BootstrapError('failed', lines.join('\n  '), { hint: HINT });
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

  let earlierUpdatesTest: Promise<void> | undefined;
  const testEarlierUpdates = async () => {
    const failures = await testCluster('smoke test of the updated nodes', 'midway');
    if (!failures.length) return;
    await recordFailures(failures);
    await reject(NO_FURTHER_NODE, failures);
  };

  return {
    isCanary: (node) => tests.listCanaries().includes(node),

    testEarlierUpdates: async (next) => {
      if (!updateRecords.size || hasRecord(next)) return;
      earlierUpdatesTest ??= testEarlierUpdates();
      await earlierUpdatesTest;
    },

    recordNode: async ({ name }) => writeUpdateRecord(await readyApi(connections), name, tests.readBaseline()),

    testNode: async (machine) => {
      const { name } = machine;
      const checks = await tests.testNode(changeOf(machine), 'end');
      // only definite failures count here, because the cordon itself can keep CoreDNS from running
      const failures = checks.filter(({ state }) => state === 'failed');
      const earlierFailures = failures.length ? [] : await tests.testEarlierNodes(name);
      if (!failures.length && !earlierFailures.length) return;

      await recordFailures([...failures, ...earlierFailures]);
      if (earlierFailures.length)
        await reject(`an earlier node has failed, and ${name} stays cordoned:`, earlierFailures);
      await reject(`${name} fails its test, and stays cordoned:`, failures);
    },

    testAll: async () => {
      const failures = await testCluster('smoke test after the change', 'end');
      await tests.finish(failures);
      if (failures.length) await reject('the cluster fails its test:', failures);

      const tested = [...finished, ...machines].map(({ name }) => name);
      await deleteUpdateRecords(await readyApi(connections), tested);
    },

    abandon: tests.abandon,
  };
}
