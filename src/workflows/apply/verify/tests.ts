import { retryFor, retryingApi } from '../../../clients/api-retry.ts';
import { readTestRecord } from '../../../health/checks/smoke-test-record.ts';
import { listNodes } from '../../../health/state/node-objects.ts';
import { nameOf } from '../../../kubernetes/api/manifest.ts';
import { isReady } from '../../../kubernetes/api/objects.ts';
import type { NodeTests } from '../../../rollout/step.ts';
import { hasActivationStarted } from '../../../rollout/step.ts';
import { anyApi } from '../../../session/connections.ts';
import { BootstrapError, ignoreBootstrapError } from '../../../util/errors.ts';
import { listed } from '../../../util/text.ts';
import { scaled } from '../../../util/timeouts.ts';
import { describeChecks } from '../../smoke-test/await-verdict.ts';
import { type BaselineRequest, buildUntestedChangeError, discardTestRecord } from '../../smoke-test/baseline.ts';
import { beginTests } from '../../smoke-test/begin-tests.ts';
import { listCanaryCandidates } from '../../smoke-test/canaries.ts';
import { findMachine } from '../../smoke-test/smoke-test.ts';
import type { ChangeProgress } from '../change.ts';
import { acceptedStops } from '../check/accepted-stops.ts';
import type { TaskContext } from '../context.ts';
import { isRestored } from '../finish/restored-network.ts';
import type { TaskInput } from '../input.ts';
import { isKubeletOrRuntimeMissing } from '../prepare/package-changes.ts';
import { readKnownAndNewProblems, runQuickHealthCheck } from '../repair/problems.ts';
import { describeRegressions, FAILED_TEST_HINT } from '../rollback/report.ts';
import { readSettingsConfigMaps } from '../rollback/settings.ts';
import { alwaysRun, type Task } from '../task.ts';
import {
  digestForTestRecord,
  listPostponedTestSteps,
  listUnannouncedStops,
  type PlannedTest,
  planPackageTests,
  planTestsForReconfiguredNodes,
  planWorkloadTests,
  undoesRecentChange,
} from './test-plan.ts';

/**
 * The tasks that run the smoke test (`workflows/smoke-test`) before a change, after each node, and at the end. The
 * first run is the baseline, with which the later ones are compared. `test-plan.ts` chooses the nodes.
 */

/** Tests each of these nodes before its change is confirmed. If `test` returns a failure, the step of the node rolls it back. */
export function createNodeTests(change: ChangeProgress, nodes: readonly PlannedTest[]): NodeTests {
  const { rollback } = change;
  const byName = new Map(nodes.map((each) => [each.machine.name, each]));
  return {
    isCanary: (name) => byName.has(name) && change.test?.listCanaries().includes(name) === true,
    checkEarlierNodes: async (next) => {
      const { test } = change;
      if (!test || !byName.has(next)) return;
      const failures = await test.testEarlierNodes(next);
      if (!failures.length) return;

      // workers that are updated in parallel find the same failure, so only the first one describes it
      const lines = rollback.failures.length ? [] : [describeRegressions(await test.explain(failures))];
      rollback.onTestFailed(failures);
      throw new BootstrapError('failed', [...lines, `${next} was not changed`].join('\n'));
    },

    recordPods: async (name) => {
      const { test } = change;
      const node = byName.get(name);
      if (!test || !node) return;

      // the plan has announced that the node is too small, so the test pod need not fit either
      if (acceptedStops(change).overfullNodes.has(name)) test.acceptOverfullNode(name);
      await test.recordRunningPods(name, listUnannouncedStops(node, change));
    },

    test: async (name) => {
      const { test } = change;
      const node = byName.get(name);
      if (!test || !node) return [];
      const failures = await test.testNode(node, 'midway');
      if (!failures.length) return [];

      rollback.onNodeFailed(name, failures);
      const lines = await test.explain(failures, name);
      return lines.map((message) => ({ code: 'not-working', message }));
    },

    onRolledBack: (name) => {
      rollback.onNodeRolledBack(name);
      change.test?.forgetRunningPods(name);
    },
  };
}

async function runBaselineTest(
  input: TaskInput,
  { run, times, change }: TaskContext,
  request: Pick<BaselineRequest, 'candidates' | 'changing' | 'postponed' | 'undoesRecentChange'>,
) {
  // the health is read again after a repair or an update: a problem that this run has fixed must not excuse a later failure
  const hasActed = change.repairs.results.size > 0 || change.revisions.size > 0;
  const { problems, unknown } = await (hasActed ? runQuickHealthCheck(input) : readKnownAndNewProblems(input));
  // etcd rejects writes while it is over its quota, so the smoke test cannot run
  if (problems.some(({ cause }) => cause === 'quota-exceeded')) return undefined;

  // The nodes that no interrupted run has touched. There are none if it has left a workload unfinished, because a new network
  // pod on one node can break any other node.
  const hasNetworkChanged = (await input.read.workloads()).some(({ unfinished }) => unfinished);
  const unchanged = hasNetworkChanged ? [] : input.changing.filter(({ plan }) => !plan.unfinished);

  return beginTests(run, {
    ...input,
    ...request,
    problems,
    hasUnknown: unknown.length > 0,
    untouched: unchanged.map(({ node }) => node.name),
    unconfirmed: input.changing.filter(({ plan }) => hasActivationStarted(plan)).map(({ node }) => node.name),
    change: digestForTestRecord(input),
    readySeconds: times.readySeconds,
  });
}

/** A run with only workers has not connected to an API server while planning, so it assumes that the control plane runs. */
function hasRunningApi({ api, controlPlane, config }: TaskInput): boolean {
  if (!controlPlane) return config.cluster.controlPlaneNodes.length > 0;
  return api !== undefined && controlPlane.plan.mode === 'rolling';
}

/** Whether the same settings have failed their test in an earlier run. */
async function hasRecordedFailure(input: TaskInput): Promise<boolean> {
  const api = await input.read.anyApi();
  const record = api && (await readTestRecord(api).catch(ignoreBootstrapError));
  if (!record) return false;

  const digest = digestForTestRecord(input);
  return record.failures.some(({ change }) => change === digest);
}

/** The running workers that get a new kube-proxy or flannel, although `--node` leaves them out. */
async function listAffectedWorkers({ config, chosen, connections, api, read, signal }: TaskInput) {
  // a worker with `transport: local` is this machine, which is only used if the user selects it
  const others = config.cluster.workers.filter(
    ({ name, transport }) => transport !== 'local' && !chosen.has(name) && !findMachine(connections, name),
  );
  if (!api || !others.length) return [];
  const workloads = await read.workloads();
  if (!workloads.some(({ own }) => own.kind === 'DaemonSet')) return [];

  const ready = (await listNodes(api, { signal }).catch(ignoreBootstrapError))?.filter(isReady).map(nameOf);
  return others.map(({ name }) => name).filter((name) => ready?.includes(name.toLowerCase()));
}

/** Runs the smoke test just before the first change, as the baseline with which later tests are compared. */
export const testBeforeChange: Task = async (input) => {
  if (input.skipWorkChecks || !hasRunningApi(input)) return undefined;

  const workloads = await input.read.workloads();
  const upgrades = (await input.read.packages())?.changes.filter((each) => !isKubeletOrRuntimeMissing(each)) ?? [];
  const reconfigured = planTestsForReconfiguredNodes(input);
  const planned = [...planWorkloadTests(input, workloads), ...reconfigured, ...planPackageTests(upgrades)];
  if (!planned.length) return undefined;

  // after a restore, pods can fail on all nodes until the network is reset, and each further candidate would cost a minute
  const maxCandidates = (await isRestored(input)) ? 1 : undefined;
  const candidates = listCanaryCandidates(planned, maxCandidates);
  const firstChoices = [...new Set(candidates.flatMap((names) => names.slice(0, 1)))];
  const hasFailedBefore = await hasRecordedFailure(input);

  const run = async (context: TaskContext) => {
    const { plan, change } = context;
    const test = await runBaselineTest(input, context, {
      candidates,
      changing: planned.map(({ machine }) => machine.name),
      postponed: listPostponedTestSteps(input, plan, workloads),
      undoesRecentChange: input.controlPlane?.nodes.some(
        ({ facts, node, plan }) => !plan.recorded && undoesRecentChange(facts, node.digest),
      ),
    });
    if (!test && hasFailedBefore && !input.retry) throw buildUntestedChangeError();
    if (!test) return;

    const isInterrupted = [...input.changing.map((each) => each.plan), ...workloads].some((each) => each.unfinished);
    const options = { isFinishing: isInterrupted || !input.changing.length };
    if (!input.retry)
      await test.rejectIfStillFailing('correct cluster.yaml, or add --retry to continue anyway', options);

    change.test = test;
    change.rollback.saveSettings(await readSettingsConfigMaps(input, plan));
  };

  return {
    step: 'smoke test before the change',
    notes: [`a smoke test starts a pod on ${listed(firstChoices, 5)} before and after the change`],
    affectedWorkers: await listAffectedWorkers(input),
    run,
    onNodes: ({ change }) => ({ tests: createNodeTests(change, reconfigured) }),
  };
};

/** Repeats a failed or interrupted smoke test, in a run that would otherwise need none. */
async function repeatPendingSmokeTest(input: TaskInput, context: TaskContext) {
  if (!input.config.cluster.controlPlaneNodes.length) return undefined;
  const api = input.api && !input.changing.length ? input.api : await anyApi(input.connections);
  const record = api && (await readTestRecord(retryingApi(api, retryFor(scaled(30), context.signal))));
  if (!record) return undefined;

  if (input.skipWorkChecks) {
    await discardTestRecord(context.run, api);
    return undefined;
  }

  const test = await context.run.step('repeating the smoke test', () =>
    runBaselineTest(input, context, { candidates: [], changing: [], postponed: [] }),
  );
  const hasEarlierResults = record.failures.length + record.passed.length > 0;
  if (!test && hasEarlierResults) throw buildUntestedChangeError();
  return test;
}

/**
 * Runs the smoke test after the last change.
 * @throws BootstrapError `failed`; the runner then rolls back if a check has the verdict `roll-back`
 */
export const testAfterChange: Task = (input) => ({
  when: alwaysRun,
  run: async (context) => {
    const { run, change } = context;
    const test = change.test ?? (await repeatPendingSmokeTest(input, context));
    if (!test) return;

    const failures = await run.step('smoke test after the change', () => test.testCluster('end'));
    const broken = failures.filter(({ verdict }) => verdict === 'roll-back');
    if (broken.length) {
      change.rollback.onTestFailed(broken);
      throw new BootstrapError('failed', describeRegressions(await test.explain(broken)));
    }

    // no check blames the change, so no later error rolls it back
    change.test = undefined;
    await test.finish(failures);

    const untested = new Set(test.failuresElsewhere.map(({ text }) => `${text} (this run is not connected there)`));
    if (!failures.length && !untested.size) return;
    const lines = ['this has failed since an earlier change:', ...describeChecks(failures), ...untested];
    throw new BootstrapError('failed', lines.join('\n  '), { hint: FAILED_TEST_HINT });
  },
});
