import type { ApiClient } from '../../../../clients/api-client.ts';
import { retryFor } from '../../../../clients/api-retry.ts';
import { fixFor } from '../../../../health/causes/network.ts';
import type { OwnWorkload } from '../../../../health/network/pods.ts';
import { listReadyNodes, type Rollout, readRollout } from '../../../../health/work/rollout.ts';
import { rolloutOf } from '../../../../health/workload-rollout.ts';
import { isServing, nodeNameOf } from '../../../../kubernetes/objects.ts';
import { applyOne } from '../../../../rollout/objects/server-side-apply.ts';
import type { PlanPart } from '../../../../rollout/plan/types.ts';
import { BootstrapError } from '../../../../util/errors.ts';
import { listed } from '../../../../util/text.ts';
import { scaled } from '../../../../util/timeouts.ts';
import { checkResult, waitFor } from '../../../../util/wait.ts';
import { type CheckWithVerdict, describeChecks } from '../../../verify/await-verdict.ts';
import { explainFailures, testNetworkChange } from '../../../verify/change-test.ts';
import type { WorkloadChange } from '../../change.ts';
import type { ApiTaskContext } from '../../context.ts';
import type { ApiTaskInput } from '../../input.ts';
import { defineApiTask } from '../../task.ts';
import { openApiWithObjectLock } from '../api-objects.ts';
import { type WorkloadPlan, writeRolloutAnnotation } from './plan.ts';
import { awaitAllPods, awaitCanaryPod } from './pods.ts';
import { readObjectsForRollback, restartPods, rollBackWorkloads } from './roll-back.ts';

/** Changes of kube-proxy, flannel and CoreDNS are tested with their first new pod, and rolled back if that fails. */

function describeRestarts(planned: readonly WorkloadPlan[]): PlanPart | undefined {
  const resumed = planned.filter(({ digest, unfinished }) => unfinished?.digest === digest);
  const shown = planned.filter((each) => each.needsRestart || resumed.includes(each));
  if (!shown.length) return undefined;
  const restarts = shown.map(({ own }) => own.workload);
  const rows = shown.map((each) =>
    resumed.includes(each)
      ? `${each.own.workload}: an earlier run has not finished its rollout`
      : 'CoreDNS: its Corefile changes, so its pods are replaced one at a time',
  );
  return { label: 'restart', rows, summary: restarts.map((name) => `${name} restarts`), restarts, data: {} };
}

/** Seconds for the pod on a tested node to become ready again, after its kubelet has restarted. */
const CANARY_TIMEOUT_SECONDS = scaled(30);

const listNodesWithReadyPod = (rollout: Rollout): readonly string[] =>
  [...rollout.current, ...rollout.outdated].filter(isServing).map(nodeNameOf);

/** The first new pod of a DaemonSet should be on a node of the smoke test. @returns undefined if the workload does not exist */
async function awaitPodOnTestNode(
  api: ApiClient,
  { signal }: ApiTaskContext,
  own: OwnWorkload,
  tested: readonly string[],
) {
  let rollout: Rollout | undefined;
  const look = async () => {
    rollout = await readRollout(api, own);
    const served = rollout && own.kind === 'DaemonSet' && tested.length ? listNodesWithReadyPod(rollout) : [];
    const isAwaited = served.length > 0 && !served.some((node) => tested.includes(node));
    return checkResult(isAwaited ? [`${own.workload} on ${listed(tested)}`] : []);
  };
  await waitFor(look, { seconds: CANARY_TIMEOUT_SECONDS, signal });
  return rollout;
}

/** @returns undefined if it has no pod that could break, or if its users replace its pods themselves */
async function chooseCanaryAndRollbackTarget(
  api: ApiClient,
  context: ApiTaskContext,
  planned: WorkloadPlan,
): Promise<WorkloadChange | undefined> {
  const { run, change } = context;
  const { own, digest, unfinished } = planned;
  const tested = change.test?.baseline.nodes.map((node) => node.toLowerCase()) ?? [];
  const rollout = await awaitPodOnTestNode(api, context, own, unfinished ? [] : tested);
  if (!rollout) return undefined;
  const { paused, updateStrategy } = rollout.live.spec ?? {};
  const isManual = paused || updateStrategy?.type === 'OnDelete';
  // if an earlier run has paused an untested change, keep that run's rollback target
  const resumed = unfinished?.digest === digest || isManual ? unfinished : undefined;
  const state = rolloutOf(own.kind, rollout.live);
  if (isManual && !resumed && state.kind !== 'good') {
    run.warn(`${own.workload} keeps its pods, because it ${state.pending[0]}`);
    return undefined;
  }
  const ready = listReadyNodes(rollout);
  const workingNodes = new Set(
    [resumed?.canary ?? '', ...listNodesWithReadyPod(rollout)].filter((node) => ready.has(node)),
  );
  const canary = [...tested, ...workingNodes].find((node) => workingNodes.has(node));
  if (canary === undefined) return undefined;
  const previous = resumed?.previous ?? (await readObjectsForRollback(api, planned));
  return { ...planned, canary, workingNodes, previous, isTested: false };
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
        previous: change.previous,
      };
      if (record || each.unfinished) await writeRolloutAnnotation(api, own, record);
      if (change) context.change.workloads.set(own, change);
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
  const evidence = change.test ? await explainFailures(change.test, failures) : describeChecks(failures);
  const lines = await rollBackWorkloads(input, context, [workload]);
  if (failures.some(({ step }) => step)) {
    change.failures.push(...failures);
    change.isLastStepUndone = !change.workloads.has(workload.own);
  }
  const message = [`the change breaks ${workload.own.workload}:`, ...evidence.map((line) => `  ${line}`), ...lines];
  const { own } = workload;
  const hint =
    fixFor(evidence.join('\n'), workload.canary) ??
    `correct the settings of ${own.workload}, and run \`bootstrap apply\` again`;
  throw new BootstrapError('failed', message.join('\n'), { hint });
}

async function testCanaryOrRollBack(
  input: ApiTaskInput,
  context: ApiTaskContext,
  workload: WorkloadChange,
): Promise<void> {
  const { run, signal, readySeconds, change } = context;
  const api = await openApiWithObjectLock(input);
  const pending = await awaitCanaryPod({ ...workload, run, api, readySeconds });
  if (pending?.verdict === 'roll-back') return rollBackAndFail(input, context, workload, [pending]);
  if (pending) return void change.undelivered.push(pending.text);
  const { test } = change;
  // any node uses the new pod of CoreDNS, but only its own pod of a DaemonSet
  const node = test?.baseline.nodes.find(
    (name) => workload.own.kind === 'Deployment' || name.toLowerCase() === workload.canary,
  );
  if (test && !node)
    run.note(
      `not tested on ${workload.canary}: its new pod of ${workload.own.workload} runs, but the smoke test has not run there before`,
    );
  const failures = test && node ? await testNetworkChange(test, node) : [];
  if (failures.length) return rollBackAndFail(input, context, workload, failures);
  workload.isTested = true;
  for (const object of workload.objects.filter(({ kind }) => kind === 'DaemonSet'))
    await applyOne(api, object, retryFor(scaled(60), signal));
}

/** After the objects of this kind have changed. */
const createCanaryTestTask = (kind: OwnWorkload['kind']) =>
  defineApiTask(async (input) => {
    const planned = (await input.read.workloads()).filter(({ own }) => own.kind === kind);
    if (!planned.length) return undefined;
    const run = async (context: ApiTaskContext) => {
      for (const { own, needsRestart } of planned) {
        if (needsRestart) await restartPods(await openApiWithObjectLock(input), own, context.signal);
        const workload = context.change.workloads.get(own);
        if (workload) await testCanaryOrRollBack(input, context, workload);
      }
    };
    return { step: `the first new pod of ${listed(planned.map(({ own }) => own.workload))}`, run };
  });

export const testNetworkCanaryPods = createCanaryTestTask('DaemonSet');
export const testCoreDnsCanaryPod = createCanaryTestTask('Deployment');

/** Waits until the workloads that have passed their tests have replaced their other pods. */
export const finishRollouts = defineApiTask(async (input) => {
  if (!(await input.read.workloads()).length) return undefined;
  const finishAll = async (context: ApiTaskContext) => {
    const { run, readySeconds, change } = context;
    const api = await openApiWithObjectLock(input);
    for (const workload of [...change.workloads.values()].filter(({ isTested }) => isTested)) {
      const pending = await awaitAllPods({ ...workload, run, api, readySeconds });
      if (pending?.verdict === 'roll-back') await rollBackAndFail(input, context, workload, [pending]);
      if (pending) change.undelivered.push(pending.text);
      else await writeRolloutAnnotation(api, workload.own, undefined);
    }
    if (!change.undelivered.length) return;
    const message = ['the change has not reached all running nodes:', ...change.undelivered].join('\n  ');
    throw new BootstrapError('failed', message, { hint: 'once that is fixed, `bootstrap apply` finishes the rollout' });
  };
  return { step: 'the rollout of the other pods', run: finishAll };
});
