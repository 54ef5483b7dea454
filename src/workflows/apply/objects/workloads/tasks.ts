import { fixFor } from '../../../../health/causes/network.ts';
import { RETRY_HINT } from '../../../../rollout/addons/plan-charts.ts';
import type { PlanPart } from '../../../../rollout/plan/types.ts';
import { suggest } from '../../../../util/advice.ts';
import { BootstrapError } from '../../../../util/errors.ts';
import { groupByKey, listed } from '../../../../util/text.ts';
import { type CheckWithVerdict, describeChecks } from '../../../smoke-test/await-verdict.ts';
import { defineTaskState, type WorkloadChange } from '../../change.ts';
import type { ApiTaskContext } from '../../context.ts';
import { failLater } from '../../fail-later.ts';
import type { ApiTaskInput } from '../../input.ts';
import { defineApiTask } from '../../task.ts';
import { openApiWithObjectLock } from '../api-objects.ts';
import { chooseCanaryAndRollbackTarget } from './choose-canary.ts';
import { awaitCiliumRelease } from './cilium.ts';
import { type WorkloadPlan, writeRolloutAnnotation } from './plan.ts';
import { awaitAllPods, awaitCanaryPod, awaitHeartbeats, readUpdatedNodes } from './pods.ts';
import { restartPods, resumeRollout, rollBackWorkloads } from './roll-back.ts';

/**
 * Rolls out changes of the built-in workloads: kube-proxy, flannel, Cilium and CoreDNS (`own`). Their previous objects
 * are saved, and the first new pods are tested on a few nodes, the canaries. If those fail, the workload is rolled
 * back. Otherwise, Kubernetes replaces the other pods.
 */

/** Why changes of workloads have not reached their pods. */
const undeliveredChanges = defineTaskState((): string[] => []);

/** Undefined if the changes of the objects already show the restart. */
function describeRestart({ own, digest, unfinished, chart, needsRestart }: WorkloadPlan): string | undefined {
  if (unfinished?.digest === digest) return `${own.workload}: an earlier run has not finished its rollout`;
  if (chart) return 'Cilium: its agents restart, first on one node of each kind';
  return needsRestart ? 'CoreDNS: its Corefile changes, so its pods are replaced one at a time' : undefined;
}

function describeRestarts(planned: readonly WorkloadPlan[]): PlanPart | undefined {
  const shown = planned.filter(describeRestart);
  if (!shown.length) return undefined;

  const restarts = shown.map(({ own }) => own.workload);
  const rows = shown.flatMap((each) => describeRestart(each) ?? []);
  return { label: 'restart', rows, summary: restarts.map((name) => `${name} restarts`), restarts, data: {} };
}

/** Before the API objects change: keeps their previous versions, also for a run that resumes this one. */
export const saveWorkloadsForRollback = defineApiTask(async (input) => {
  const planned = await input.read.workloads();
  if (!planned.length) return undefined;

  const run = async (context: ApiTaskContext) => {
    const api = await openApiWithObjectLock(input);
    for (const each of planned) {
      const { own, digest, needsRestart, splitsNetwork } = each;
      const change = await chooseCanaryAndRollbackTarget(api, context, each);
      const record = change && {
        digest,
        needsRestart,
        splitsNetwork,
        canary: change.canary,
        deadNodes: change.deadNodes,
        previous: change.previous,
      };
      if (record || each.unfinished) await writeRolloutAnnotation(api, own, record);
      if (change) context.change.rollback.saveWorkload(change);
      // An interrupted run has left Cilium's DaemonSet paused. Helm would end the pause, but it may not run again.
      else if (each.chart && each.unfinished) await resumeRollout(api, each, context.signal);
    }
  };

  const part = describeRestarts(planned);
  return { run, ...(part && { part }) };
});

/** @throws BootstrapError `failed`, after the rollback of this workload */
async function rollBackAndFail(
  input: ApiTaskInput,
  context: ApiTaskContext,
  workload: WorkloadChange,
  failures: readonly CheckWithVerdict[],
): Promise<never> {
  const { change } = context;
  const evidence = change.test ? await change.test.explain(failures) : describeChecks(failures);

  // failures of the smoke test have a `step`. The others come from the rollout, and list nodes that are cut off in `peers`
  const cutOffNodes = failures.filter(({ step }) => !step).flatMap(({ peers = [] }) => peers);
  // the rollback must not wait for nodes that are cut off
  const workingNodes = new Set([...workload.workingNodes].filter((node) => !cutOffNodes.includes(node)));
  const lines = await rollBackWorkloads(input, context, [{ ...workload, workingNodes }]);
  const hasFailedSmokeTest = failures.some(({ step }) => step);
  if (hasFailedSmokeTest) change.rollback.onWorkloadFailed(workload.own, failures);

  const message = [`the change breaks ${workload.own.workload}:`, ...evidence.map((line) => `  ${line}`), ...lines];
  if (cutOffNodes.length)
    message.push(
      `a node that is cut off from the API cannot receive the rollback: reboot ${listed(cutOffNodes, 5)} if it stays not ready`,
    );

  const { own } = workload;
  const hint =
    // the other fixes are for flannel and kube-proxy
    (workload.chart ? undefined : fixFor(evidence.join('\n'), workload.canary)) ??
    `correct the settings of ${own.workload}, and run ${suggest('bootstrap apply')} again`;
  throw new BootstrapError('failed', message.join('\n'), { hint });
}

async function testNetworkOn(
  { run, change: { test } }: ApiTaskContext,
  { own }: WorkloadChange,
  canary: string,
): Promise<readonly CheckWithVerdict[]> {
  if (!test) return [];

  // any node uses the new pod of CoreDNS, but only its own pod of a DaemonSet
  const node = [...test.listCanaries(), ...test.changing].find(
    (name) => own.kind === 'Deployment' || name.toLowerCase() === canary,
  );
  if (node) return test.testNetworkChange(node);

  run.note(`not tested on ${canary}: its new pod of ${own.workload} runs, but the smoke test has not run there before`);
  return [];
}

const isControlPlaneNode = ({ config }: ApiTaskInput, node: string): boolean =>
  config.cluster.controlPlaneNodes.some(({ name }) => name.toLowerCase() === node);

/**
 * Gives a canary its new pod and tests it.
 * @returns the check that is still pending or blocked; undefined if the canary has passed
 * @throws BootstrapError `failed` after a rollback
 */
async function testCanaryOrRollBack(
  input: ApiTaskInput,
  context: ApiTaskContext,
  workload: WorkloadChange,
  canary: string,
): Promise<CheckWithVerdict | undefined> {
  const { run, readySeconds } = context;
  const job = { ...workload, canary, run, readySeconds, api: await openApiWithObjectLock(input) };
  const fail = (failures: readonly CheckWithVerdict[]) =>
    rollBackAndFail(input, context, { ...workload, canary }, failures);

  const pending = await awaitCanaryPod(job);
  if (pending?.verdict === 'roll-back') return fail([pending]);
  if (pending) return pending;

  const [failures, missingHeartbeat] = await Promise.all([
    testNetworkOn(context, workload, canary),
    // the kubelet of a control-plane node needs no network for its heartbeats
    awaitHeartbeats(job, isControlPlaneNode(input, canary) ? [] : [canary]),
  ]);
  if (missingHeartbeat?.verdict === 'roll-back') return fail([missingHeartbeat]);
  if (failures.length) return fail(failures);

  if (!missingHeartbeat) context.change.rollback.onCanaryPassed(workload.own, canary);
  return missingHeartbeat;
}

/** The workers by node group, with the nodes of the smoke test first. Those that the cluster file does not list are one more group. */
function groupWorkers(input: ApiTaskInput, { change }: ApiTaskContext, { workingNodes }: WorkloadChange) {
  const groups = new Map(input.config.cluster.workers.map(({ name, group }) => [name.toLowerCase(), group ?? '']));
  const testNodes = change.test?.listCanaries().map((node) => node.toLowerCase()) ?? [];
  const workers = [...new Set([...testNodes, ...workingNodes])].filter(
    (node) => workingNodes.has(node) && !isControlPlaneNode(input, node),
  );
  return [...groupByKey(workers.map((node) => [groups.get(node), node])).values()];
}

/** Tests a DaemonSet on one worker of each group. Then Kubernetes may replace the other pods. */
async function testWorkersAndRelease(
  input: ApiTaskInput,
  context: ApiTaskContext,
  workload: WorkloadChange,
): Promise<void> {
  const { change, signal } = context;
  for (const group of groupWorkers(input, context, workload)) {
    for (const node of group) {
      if (group.some((each) => change.rollback.passedCanaries(workload.own).includes(each))) break;
      const pending = await testCanaryOrRollBack(input, context, workload, node);
      // if the node has failed before it got the new pod, the next one takes its place
      if (!pending || pending.state === 'blocked') continue;

      undeliveredChanges(change).push(pending.text);
      return;
    }
  }

  change.rollback.onWorkloadPassed(workload.own);
  await resumeRollout(await openApiWithObjectLock(input), workload, signal);
}

/** Tests the first canary. A DaemonSet stays paused until `testNetworkPodsOnWorkers`, unless its change splits the network. */
async function testFirstPod(input: ApiTaskInput, context: ApiTaskContext, workload: WorkloadChange): Promise<void> {
  const { failingNode, canary, previous } = workload;
  // without a rollback target, the new pod is first tried on a node where the workload already fails, and nothing can break
  if (failingNode && !previous.length) await testCanaryOrRollBack(input, context, workload, failingNode);

  const pending = await testCanaryOrRollBack(input, context, workload, canary);
  if (pending) undeliveredChanges(context.change).push(pending.text);
  else if (workload.own.kind === 'Deployment') context.change.rollback.onWorkloadPassed(workload.own);
  // a split network must not last while the workers are updated
  else if (workload.splitsNetwork) await testWorkersAndRelease(input, context, workload);
}

/** A task that tests the first new pod of each selected workload, after its objects have changed. */
const createCanaryTestTask = (isSelected: (planned: WorkloadPlan) => boolean) =>
  defineApiTask(async (input) => {
    const planned = (await input.read.workloads()).filter(isSelected);
    if (!planned.length) return undefined;

    const run = async (context: ApiTaskContext) => {
      for (const { own, needsRestart } of planned) {
        if (needsRestart) await restartPods(await openApiWithObjectLock(input), own, context.signal);
        const workload = context.change.rollback.workloads.get(own);
        if (workload) await testFirstPod(input, context, workload);
      }
    };
    return { step: `the first new pod of ${listed(planned.map(({ own }) => own.workload))}`, run };
  });

export const testNetworkCanaryPods = createCanaryTestTask(({ own, chart }) => own.kind === 'DaemonSet' && !chart);
export const testCiliumCanaryPod = createCanaryTestTask(({ chart }) => chart !== undefined);
export const testCoreDnsCanaryPod = createCanaryTestTask(({ own }) => own.kind === 'Deployment');

/** Must run after the workers are updated, because the new pods may need their new files, such as a list of kernel modules. */
export const testNetworkPodsOnWorkers = defineApiTask(async (input) => {
  const workloads = await input.read.workloads();
  const planned = workloads.filter(({ own, splitsNetwork }) => own.kind === 'DaemonSet' && !splitsNetwork);
  if (!planned.length) return undefined;

  const run = async (context: ApiTaskContext) => {
    for (const { own } of planned) {
      const workload = context.change.rollback.workloads.get(own);
      if (workload && context.change.rollback.passedCanaries(workload.own).length)
        await testWorkersAndRelease(input, context, workload);
    }
  };
  return { step: `${listed(planned.map(({ own }) => own.workload))} on the first workers`, run };
});

/** @throws BootstrapError `failed` if another workload of Cilium's release is not ready, after a rollback if that has worked before */
async function endRollout(input: ApiTaskInput, context: ApiTaskContext, workload: WorkloadChange): Promise<void> {
  const failure = workload.chart && (await awaitCiliumRelease(input, context));
  if (failure?.isRegression) {
    const lines = await rollBackWorkloads(input, context, [workload]);
    throw new BootstrapError('failed', [failure.error.message, ...lines].join('\n'), { hint: RETRY_HINT });
  }

  await writeRolloutAnnotation(await openApiWithObjectLock(input), workload.own, undefined);
  if (failure) throw failure.error;
}

/** Waits until the workloads that have passed their tests have replaced their other pods. */
export const finishRollouts = defineApiTask(async (input) => {
  if (!(await input.read.workloads()).length) return undefined;

  const finishAll = async (context: ApiTaskContext) => {
    const { run, readySeconds, change } = context;
    const api = await openApiWithObjectLock(input);

    const { workloads, testedWorkloads, passedCanaries } = change.rollback;
    for (const workload of [...workloads.values()].filter(({ own }) => testedWorkloads.has(own))) {
      const job = { ...workload, run, api, readySeconds };
      const untested = groupWorkers(input, context, workload)
        .flat()
        .filter((node) => !passedCanaries(workload.own).includes(node));
      const pending = (await awaitAllPods(job)) ?? (await awaitHeartbeats(job, untested));
      if (pending?.verdict === 'roll-back') await rollBackAndFail(input, context, workload, [pending]);

      if (change.test) change.test.markNetworkChanged(await readUpdatedNodes(job));
      if (pending) undeliveredChanges(change).push(pending.text);
      else await endRollout(input, context, workload);
    }

    const reasons = undeliveredChanges(change);
    if (!reasons.length) return;
    const message = ['the change has not reached all running nodes:', ...reasons].join('\n  ');
    const hint = `once that is fixed, ${suggest('bootstrap apply')} finishes the rollout`;
    failLater(change, new BootstrapError('failed', message, { hint }));
  };
  return { step: 'the rollout of the other pods', run: finishAll };
});
