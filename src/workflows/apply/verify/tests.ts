import { retryFor, retryingApi } from '../../../clients/api-retry.ts';
import { readTestRecord } from '../../../health/checks/smoke-test-record.ts';
import { listNodes } from '../../../health/state/node-objects.ts';
import { nameOf } from '../../../kubernetes/api/manifest.ts';
import { isReady } from '../../../kubernetes/api/objects.ts';
import { anyApi } from '../../../operation/connections.ts';
import type { NodeTests } from '../../../rollout/step.ts';
import { hasActivationStarted } from '../../../rollout/step.ts';
import { BootstrapError, unlessRejected } from '../../../util/errors.ts';
import { listed } from '../../../util/text.ts';
import { scaled } from '../../../util/timeouts.ts';
import { describeChecks } from '../../smoke-test/await-verdict.ts';
import {
  type BaselineRequest,
  beginTestSession,
  buildUntestedChangeError,
  discardTestRecord,
  endTestSession,
  rejectStillFailingChange,
} from '../../smoke-test/baseline.ts';
import { listCanaryCandidates } from '../../smoke-test/canaries.ts';
import {
  describeRegressions,
  explainFailures,
  failIfTestUnfinished,
  recordRunningPods,
  testCluster,
  testEarlierNodes,
  testNode,
} from '../../smoke-test/change-test.ts';
import { findMachine } from '../../smoke-test/smoke-test.ts';
import type { ChangeProgress } from '../change.ts';
import type { TaskContext } from '../context.ts';
import { isRestored } from '../finish/restored-network.ts';
import type { TaskInput } from '../input.ts';
import { isKubeletOrRuntimeMissing } from '../prepare/package-changes.ts';
import { readKnownAndNewProblems, runQuickHealthCheck } from '../repair/problems.ts';
import { FAILED_TEST_HINT } from '../rollback/report.ts';
import { readSettingsConfigMaps } from '../rollback/settings.ts';
import { alwaysRun, type Task } from '../task.ts';
import {
  computeSettingsDigest,
  listPostponedTestSteps,
  listUnannouncedStops,
  type PlannedTest,
  planPackageTests,
  planTestsForReconfiguredNodes,
  planWorkloadTests,
  undoesRecentChange,
} from './test-plan.ts';

/** Tests each of these nodes before its change is confirmed. */
export function createNodeTests(change: ChangeProgress, nodes: readonly PlannedTest[]): NodeTests {
  const byName = new Map(nodes.map((each) => [each.machine.name, each]));
  return {
    isCanary: (name) => byName.has(name) && change.test?.baseline.nodes.includes(name) === true,
    checkEarlierNodes: async (next) => {
      const { test: session } = change;
      if (!session || !byName.has(next)) return;
      const failures = await testEarlierNodes(session, next);
      if (!failures.length) return;

      // workers that are updated in parallel find the same failure, so only the first one describes it
      const lines = change.failures.length ? [] : [await describeRegressions(session, failures)];
      change.failures.push(...failures);
      throw new BootstrapError('failed', [...lines, `${next} was not changed`].join('\n'));
    },

    recordPods: async (name) => {
      const { test: session } = change;
      const node = byName.get(name);
      if (!session || !node) return;

      // the plan has announced that the node is too small, so the test pod need not fit either
      if (change.overfullNodes.has(name))
        session.firstSights.set(name, { ...session.firstSights.get(name), allocatable: {} });
      await recordRunningPods(session, name, listUnannouncedStops(node, change));
    },

    test: async (name) => {
      const { test: session } = change;
      const node = byName.get(name);
      if (!session || !node) return [];
      const failures = await testNode(session, node);
      if (!failures.length) return [];

      change.failures.push(...failures);
      // `onRolledBack` changes this to `undone`
      change.failedSteps.set(name, 'kept');
      const lines = await explainFailures(session, failures);
      return lines.map((line) => ({ code: 'not-working', text: line.replace(`${name}: `, '') }));
    },

    onRolledBack: (name) => {
      change.hasRolledBack = true;
      change.test?.runningPods.delete(name);
      if (change.failedSteps.has(name)) change.failedSteps.set(name, 'undone');
    },
  };
}

async function runBaselineTest(
  input: TaskInput,
  { run, times, change }: TaskContext,
  request: Pick<BaselineRequest, 'candidates' | 'changing' | 'postponed'>,
) {
  // the health is read again after a repair or an update: a problem that this run has fixed must not excuse a later failure
  const hasActed = change.repairs.results.size > 0 || change.revisions.size > 0;
  const { problems, unknown } = await (hasActed ? runQuickHealthCheck(input) : readKnownAndNewProblems(input));
  // etcd rejects writes while it is over its quota, so the smoke test cannot run
  if (problems.some(({ cause }) => cause === 'quota-exceeded')) return undefined;

  return beginTestSession(run, {
    ...input,
    ...request,
    problems,
    hasUnknown: unknown.length > 0,
    untouched: input.changing.filter(({ plan }) => !plan.unfinished).map(({ node }) => node.name),
    unconfirmed: input.changing.filter(({ plan }) => hasActivationStarted(plan)).map(({ node }) => node.name),
    change: computeSettingsDigest(input),
    readySeconds: times.readySeconds,
  });
}

/** A run with only workers has not connected to an API server while planning, so it assumes that the control plane runs. */
function hasRunningApi({ api, controlPlane, loaded }: TaskInput): boolean {
  if (!controlPlane) return loaded.cluster.controlPlaneNodes.length > 0;
  return api !== undefined && controlPlane.plan.mode === 'rolling';
}

/** Whether the same settings have failed their test in an earlier run. */
async function hasRecordedFailure(input: TaskInput): Promise<boolean> {
  const api = await input.read.anyApi();
  const record = api && (await readTestRecord(api).catch(unlessRejected));
  if (!record) return false;

  const digest = computeSettingsDigest(input);
  return record.failures.some(({ change }) => change === digest);
}

/** The running workers that get a new kube-proxy or flannel, although `--node` leaves them out. */
async function listAffectedWorkers({ loaded, chosen, connections, api, read, signal }: TaskInput) {
  // a worker with `transport: local` is this machine, which is only used if the user selects it
  const others = loaded.cluster.workers.filter(
    ({ name, transport }) => transport !== 'local' && !chosen.has(name) && !findMachine(connections, name),
  );
  if (!api || !others.length) return [];
  const workloads = await read.workloads();
  if (!workloads.some(({ own }) => own.kind === 'DaemonSet')) return [];

  const ready = (await listNodes(api, { signal }).catch(unlessRejected))?.filter(isReady).map(nameOf);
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
    const session = await runBaselineTest(input, context, {
      candidates,
      changing: planned.map(({ machine }) => machine.name),
      postponed: listPostponedTestSteps(input, plan, workloads),
    });
    if (!session && hasFailedBefore && !input.retry) throw buildUntestedChangeError();
    if (!session) return;

    const isInterrupted = [...input.changing.map((each) => each.plan), ...workloads].some((each) => each.unfinished);
    const options = { isFinishing: isInterrupted || !input.changing.length };
    if (!input.retry)
      await rejectStillFailingChange(session, 'correct cluster.yaml, or add --retry to continue anyway', options);

    // if a recent change is undone, running pods still have their tokens from before it, so the token just issued need not stay valid
    const undoesChange = input.controlPlane?.nodes.some(
      ({ facts, node, plan }) => !plan.recorded && undoesRecentChange(facts, node.digest),
    );
    if (undoesChange) session.existingToken.issued = undefined;

    change.test = session;
    change.previousSettings = await readSettingsConfigMaps(input, plan);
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
  if (!input.loaded.cluster.controlPlaneNodes.length) return undefined;
  const api = input.api && !input.changing.length ? input.api : await anyApi(input.connections);
  const record = api && (await readTestRecord(retryingApi(api, retryFor(scaled(30), context.signal))));
  if (!record) return undefined;

  if (input.skipWorkChecks) {
    await discardTestRecord(context.run, api);
    return undefined;
  }

  const session = await context.run.step('repeating the smoke test', () =>
    runBaselineTest(input, context, { candidates: [], changing: [], postponed: [] }),
  );
  const hasEarlierResults = record.failures.length + record.passed.length > 0;
  if (!session && hasEarlierResults) throw buildUntestedChangeError();
  return session;
}

/**
 * Runs the smoke test after the last change.
 * @throws BootstrapError `failed`; the runner then rolls back
 */
export const testAfterChange: Task = (input) => ({
  when: alwaysRun,
  run: async (context) => {
    const { run, change } = context;
    const session = change.test ?? (await repeatPendingSmokeTest(input, context));
    if (!session) return;

    const failures = await run.step('smoke test after the change', () => testCluster(session, 'end'));
    const broken = failures.filter(({ verdict }) => verdict === 'roll-back');
    if (broken.length) {
      change.failures.push(...broken);
      throw new BootstrapError('failed', await describeRegressions(session, broken));
    }

    change.test = undefined;
    failIfTestUnfinished(failures);
    await endTestSession(session, failures);

    const untested = new Set(session.elsewhere.failures.map(({ text }) => `${text} (this run is not connected there)`));
    if (!failures.length && !untested.size) return;
    const lines = ['this has failed since an earlier change:', ...describeChecks(failures), ...untested];
    throw new BootstrapError('failed', lines.join('\n  '), { hint: FAILED_TEST_HINT });
  },
});
