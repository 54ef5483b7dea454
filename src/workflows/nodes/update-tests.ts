import type { ApiClient } from '../../clients/api-client.ts';
import { readTestRecord } from '../../health/checks/smoke-test-record.ts';
import type { ManagedNode } from '../../health/connect/managed-node.ts';
import { newClusterState } from '../../operation/connections.ts';
import type { Run } from '../../operation/run.ts';
import { BootstrapError } from '../../util/errors.ts';
import type { CheckWithVerdict } from '../smoke-test/await-verdict.ts';
import type { BaselineRequest } from '../smoke-test/baseline.ts';
import { beginTests, type ChangeTests } from '../smoke-test/begin-tests.ts';
import { listCanaryCandidates } from '../smoke-test/canaries.ts';
import type { ClusterUnderTest } from '../smoke-test/smoke-test.ts';
import { findClusterProblems } from '../status/observe-health.ts';

/** Smoke tests for `nodes update` and `nodes reboot`. Updates cannot be rolled back, so a failure is recorded and stops the command. */
export interface UpdateTests extends Pick<ChangeTests, 'abandon'> {
  isCanary(node: string): boolean;
  /**
   * Tests an updated node while it is still cordoned.
   * @throws BootstrapError `failed`
   */
  testNode(machine: ManagedNode): Promise<void>;
  /** @throws BootstrapError `failed` */
  testAll(): Promise<void>;
}

/** The test record identifies a change by the digest of its settings. Updates change no settings, so they use this fixed value. */
const UPDATES_CHANGE = 'updates';

const HINT =
  'updates cannot be rolled back. Repair the machine and run the same command again, or add --skip-work-checks';

/**
 * Whether the last test of an earlier update has failed, or was interrupted.
 * @throws ProbeError
 */
export async function hasOpenUpdateTest(api: Pick<ApiClient, 'get'>): Promise<boolean> {
  const record = await readTestRecord(api);
  if (!record) return false;
  if (record.change === UPDATES_CHANGE) return true;
  // a component that fails after an interrupted update is recorded without a change
  return record.failures.some(({ change }) => change === UPDATES_CHANGE || (!change && !record.change));
}

/**
 * Finds out what works before these machines change.
 * @returns undefined if the API does not work
 */
export async function beginUpdateTests(
  run: Run,
  cluster: ClusterUnderTest,
  machines: readonly ManagedNode[],
  { readySeconds, untouched }: Pick<BaselineRequest, 'readySeconds' | 'untouched'>,
): Promise<UpdateTests | undefined> {
  const changing = machines.map(({ name }) => name);
  // all machines get the same kind of change
  const candidates = listCanaryCandidates(machines.map((machine) => ({ machine, kind: '' })));
  const tests: ChangeTests | undefined = await run.step('smoke test before the change', async () => {
    const state = newClusterState(cluster.connections);
    const problems = await findClusterProblems(cluster, 'quick', state);
    return beginTests(run, {
      ...cluster,
      candidates,
      changing,
      unconfirmed: [],
      untouched,
      cordoned: changing.filter((name) => !untouched.includes(name)),
      problems,
      hasUnknown: state.listUnknown({ needsApi: true }).length > 0,
      readySeconds,
      change: UPDATES_CHANGE,
      postponed: [],
    });
  });
  if (!tests) return undefined;

  // an earlier failure blocks only runs for several machines: updating or restarting a single one may be the repair
  if (machines.length > 1) await tests.rejectIfStillFailing(HINT, { isFinishing: untouched.length < machines.length });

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

  return {
    isCanary: (node) => tests.listCanaries().includes(node),

    testNode: async (machine) => {
      const { name } = machine;
      const checks = await tests.testNode({ machine, restarted: [], hasNewThresholds: false }, 'end');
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
      const failures = await run.step('smoke test after the change', () => tests.testCluster('end'));
      await tests.finish(failures);
      if (failures.length) await reject('the cluster fails its test:', failures);
    },

    abandon: tests.abandon,
  };
}
