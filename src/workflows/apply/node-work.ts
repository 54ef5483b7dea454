import { unlessRejected } from '../../health/addons.ts';
import { diagnose, type Problem, withSubject } from '../../health/causes/diagnose.ts';
import type { Finding } from '../../health/causes/table.ts';
import { kubeletConfigIn } from '../../health/pods/desired.ts';
import { ELECTED } from '../../health/work/candidates.ts';
import {
  checkClusterWork,
  checkKubeletWork,
  checkPodAdmission,
  checkStandbys,
  newLeaderCheck,
  silentNodes,
  type WorkInput,
} from '../../health/work/work.ts';
import { checkWorkloads } from '../../health/work/workloads.ts';
import { readyApi } from '../../operation/connections.ts';
import type { WorkChecks } from '../../rollout/step.ts';
import type { FailedCheck } from '../../util/failed-check.ts';
import { below, sameJson, textAt } from '../../util/json.ts';
import { scaled } from '../../util/timeouts.ts';
import { type CheckResult, checkResult } from '../../util/wait.ts';
import {
  changedBy,
  changedNodes,
  concernsNetwork,
  irreversibleStep,
  reconfigured,
  restartedOn,
  stateOf,
} from './change-state.ts';
import { currentProblems } from './problems.ts';
import { lastingOnes, regressionsOf } from './regressions.ts';
import type { ChangingNode, Task, TaskContext, TaskInput } from './task.ts';
import { plannedWorkloads } from './workload-changes.ts';

const workInput = ({ loaded, connections }: TaskInput, api: WorkInput['api']): WorkInput => ({
  cluster: loaded.cluster,
  ...{ api, controlPlane: connections.controlPlane, nodeClients: connections.nodeClients, signal: connections.signal },
});

const restarts = (node: ChangingNode, ...processes: readonly string[]): boolean =>
  restartedOn(node).some((each) => processes.includes(each));

/** Records what is broken just before the first change, and checks on each node that nothing else breaks. */
export const checkWorkOfNodes: Task = async (input) => {
  const { api, controlPlane } = input;
  const nodes = reconfigured(input);
  const isRunning = api && (!controlPlane || controlPlane.plan.mode === 'rolling');
  const changesSomething = nodes.some((each) => restartedOn(each).length) || (await plannedWorkloads(input)).length;
  // `--node` with only workers connects to no API server while it plans
  if (!changesSomething || (controlPlane ? !isRunning : !input.loaded.cluster.controlPlaneNodes.length))
    return undefined;
  const state = stateOf(input);
  return {
    step: 'checking what works now',
    run: async () => {
      const ready = await readyApi(input.connections, 0).catch(unlessRejected);
      if (!ready) return;
      const work = workInput(input, ready);
      const [problems, rejected, silent] = await Promise.all([
        currentProblems(input, await concernsNetwork(input)),
        nodes.some((each) => restarts(each, 'kube-apiserver')) ? checkPodAdmission(work) : [],
        silentNodes(work),
      ]);
      // without writes, nothing does its work
      if (problems.some(({ cause }) => cause === 'quota-exceeded')) return;
      state.before = [...problems.filter((each) => !isOfThisChange(input, each)), ...diagnose(rejected)];
      state.silent = silent;
    },
    rollout: (context) => ({ work: workChecks(input, context) }),
  };
};

/** Problems that exist before the run, but only because of its change. */
function isOfThisChange({ changing, surveyed }: TaskInput, problem: Problem): boolean {
  const installed = changing.filter(({ plan }) => plan.unfinished && plan.unfinished.state !== 'preparing');
  const isOnInstalled = installed.some(({ node }) => node.name === problem.node);
  if (problem.isOfSettings && (isOnInstalled || (installed.length > 0 && problem.code === 'work'))) return true;
  // the check uses the address in the cluster file
  const running = surveyed.get(problem.node ?? '')?.running.kubelet;
  return problem.cause === 'dns-fails' && problem.evidence.address !== textAt(running, 'clusterDNS', 0);
}

/** Seconds for a new leader: its predecessor's Lease expires, and it fills its caches. */
const LEADER_SECONDS = scaled(60);

/** Seconds until a restarted kubelet reports pressure: it checks its thresholds, and updates its Node, every ten seconds. */
const PRESSURE_SECONDS = 20;

const THRESHOLDS = ['evictionHard', 'evictionSoft', 'kubeReserved', 'systemReserved'];

const changesThresholds = ({ surveyed }: TaskInput, { node }: ChangingNode): boolean =>
  THRESHOLDS.some(
    (field) =>
      !sameJson(below(surveyed.get(node.name)?.running.kubelet, field), below(kubeletConfigIn(node.fileSet), field)),
  );

const asCheck = (problem: Problem): FailedCheck => ({ code: 'not-working', text: withSubject(problem) });

function workChecks(input: TaskInput, context: TaskContext): WorkChecks {
  const state = stateOf(input);
  const checkOf = (name: string) => {
    const own = reconfigured(input).find(({ node }) => node.name === name);
    const { before } = state;
    if (!own || !before || !restartedOn(own).length) return undefined;
    const earlier = changedNodes(input, context);
    const isFirstWith = (process: string) => restarts(own, process) && !earlier.some((each) => restarts(each, process));
    const isLast = reconfigured(input).every(
      (each) => each === own || earlier.includes(each) || each.node.node.role === 'worker',
    );
    const leaders = ELECTED.filter((component) => isLast && [own, ...earlier].some((each) => restarts(each, component)))
      .filter(
        (component) =>
          own.node.node.role !== 'worker' && !before.some((each) => each.key.startsWith(`work,,${component}`)),
      )
      .map((component) => ({ component, check: newLeaderCheck(component) }));
    const watchSeconds = isFirstWith('kubelet') && changesThresholds(input, own) ? PRESSURE_SECONDS : 0;
    const lasting = lastingOnes();
    let began: number | undefined;
    return async (): Promise<CheckResult<FailedCheck>> => {
      began ??= performance.now();
      const seconds = (performance.now() - began) / 1000;
      const client = input.connections.nodeClients.get(name);
      const work = workInput(input, await (client?.api() ?? readyApi(input.connections)));
      const [findings, ofLeaders] = await Promise.all([
        findingsOn(work, own, earlier, isFirstWith),
        Promise.all(leaders.map(async ({ component, check }) => ({ component, text: await check(work) }))),
      ]);
      const regressions = regressionsOf(before, diagnose(findings), changedBy(input, [...earlier, own]));
      const idle = ofLeaders.filter(({ text }) => text).map((each): FailedCheck => ({ ...each, code: 'not-working' }));
      const broken = lasting(regressions);
      // a Lease that the previous leader has left can be valid for longer
      const isExpiring = regressions.some(({ isTransient }) => isTransient);
      if (broken.length || (idle.length && seconds > LEADER_SECONDS && !isExpiring)) {
        state.isSpread = !broken.length || broken.some(({ node }) => node?.toLowerCase() !== name.toLowerCase());
        return { kind: 'failed', pending: broken.length ? broken.map(asCheck) : idle };
      }
      const text = `has new eviction thresholds, and its node must stay without pressure for ${watchSeconds} s`;
      const watching = seconds < watchSeconds ? [{ code: 'settling', component: 'kubelet', text } as const] : [];
      return checkResult([...regressions.map(asCheck), ...idle, ...watching]);
    };
  };
  return { checkOf, irreversible: irreversibleStep(input, context.plan) };
}

/** Checks that take a while run only on the first node. The first node that has changed is also checked again with each later one. */
async function findingsOn(
  work: WorkInput,
  own: ChangingNode,
  earlier: readonly ChangingNode[],
  isFirstWith: (process: string) => boolean,
): Promise<readonly Finding[]> {
  const { node } = own;
  const isWorker = node.node.role === 'worker';
  const first = earlier.find((each) => (each.node.node.role === 'worker') === isWorker);
  const found = await Promise.all([
    checkKubeletWork(work, node, isFirstWith('kube-apiserver')),
    // its machine may have failed since
    first && checkKubeletWork(work, first.node).catch(unlessRejected),
    // each worker would read the pods of all others
    isWorker ? !first && checkWorkloads(work).catch(unlessRejected) : checkClusterWork(work),
    isFirstWith('kube-apiserver') && checkPodAdmission(work),
    checkStandbys(work, node.name, ELECTED.filter(isFirstWith)),
  ]);
  return found.flatMap((findings) => findings || []);
}
