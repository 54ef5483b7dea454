import { unlessRejected } from '../../health/addons.ts';
import { diagnose, type Problem, withSubject } from '../../health/causes/diagnose.ts';
import type { Finding } from '../../health/causes/table.ts';
import { observePodNetwork } from '../../health/network/findings.ts';
import { ELECTED, type Elected } from '../../health/work/candidates.ts';
import {
  checkClusterWork,
  checkKubeletWork,
  checkPodAdmission,
  checkStandbys,
  hasIdleControllers,
  newLeaderCheck,
  silentNodes,
  type WorkInput,
} from '../../health/work/work.ts';
import { checkWorkloads } from '../../health/work/workloads.ts';
import { readyApi } from '../../operation/connections.ts';
import type { Plan } from '../../rollout/plan/types.ts';
import type { WorkChecks } from '../../rollout/step.ts';
import { blame, type FailedCheck, pendingLine } from '../../util/failed-check.ts';
import { textAt } from '../../util/json.ts';
import { scaled } from '../../util/timeouts.ts';
import { type CheckResult, checkResult } from '../../util/wait.ts';
import {
  changedBy,
  changedNodes,
  changesKubelet,
  concernsNetwork,
  reconfigured,
  restartedOn,
  stateOf,
} from './change-state.ts';
import { currentProblems } from './problems.ts';
import { lastingOnes, regressionsOf, THRESHOLDS } from './regressions.ts';
import { readSettings, SETTINGS_OBJECTS } from './take-back.ts';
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
  if (input.skipWorkChecks) return undefined;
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
    run: async ({ plan }) => {
      const ready = await readyApi(input.connections, 0).catch(unlessRejected);
      if (!ready) return;
      const work = workInput(input, ready);
      const [problems, rejected, silent, isIdle] = await Promise.all([
        currentProblems(input, await concernsNetwork(input)),
        nodes.some((each) => restarts(each, 'kube-apiserver')) ? checkPodAdmission(work) : [],
        silentNodes(work),
        nodes.some((each) => restarts(each, 'kube-controller-manager')) && hasIdleControllers(work),
      ]);
      // without writes, nothing does its work
      if (problems.some(({ cause }) => cause === 'quota-exceeded')) return;
      state.before = [...problems.filter((each) => !isOfThisChange(input, each, problems)), ...diagnose(rejected)];
      state.silent = silent;
      state.settings = await readSettings(input, ready, plan);
      state.hasIdleControllers = isIdle;
    },
    rollout: (context) => ({ work: workChecks(input, context) }),
  };
};

/** Whether a problem exists before the run only because of its change, which an interrupted run may have installed on a node. */
function isOfThisChange({ changing, surveyed }: TaskInput, problem: Problem, all: readonly Problem[]): boolean {
  const installed = changing
    .filter(({ plan }) => plan.unfinished && plan.unfinished.state !== 'preparing')
    .map(({ node }) => node.name);
  const root = problem.causedBy?.cause === 'unfinished' ? problem : (problem.causedBy ?? problem);
  const isElsewhere = all.some(({ cause, node }) => cause === root.cause && node && !installed.includes(node));
  const isNear = root.node === undefined ? root.code === 'work' && installed.length > 0 : installed.includes(root.node);
  if (root.isOfSettings && isNear && !isElsewhere) return true;
  // the check uses the address in the cluster file
  const running = surveyed.get(problem.node ?? '')?.running.kubelet;
  return problem.cause === 'dns-fails' && problem.evidence.address !== textAt(running, 'clusterDNS', 0);
}

/** Seconds for a new leader to fill its caches, after the Lease of its predecessor has expired. */
const LEADER_SECONDS = scaled(45);

/** Seconds until a restarted kubelet reports pressure: it checks its thresholds, and updates its Node, every ten seconds. */
const PRESSURE_SECONDS = 20;

const isWorker = ({ node }: ChangingNode): boolean => node.node.role === 'worker';

/** The node that is being changed, and those that were changed before it. */
interface Position {
  readonly own: ChangingNode;
  readonly earlier: readonly ChangingNode[];
}

const isFirstWith = ({ own, earlier }: Position, process: string): boolean =>
  restarts(own, process) && !earlier.some((each) => restarts(each, process));

/** The components whose last old process stops with this node, and that worked before. */
function newLeadersAt(input: TaskInput, { own, earlier }: Position): readonly Elected[] {
  const { before = [], hasIdleControllers: wasIdle } = stateOf(input);
  const changed = [own, ...earlier];
  if (isWorker(own) || !reconfigured(input).every((each) => changed.includes(each) || isWorker(each))) return [];
  const hasWorked = (component: Elected) =>
    !before.some((each) => each.code === 'work' && each.component === component) &&
    !(wasIdle && component === 'kube-controller-manager');
  return ELECTED.filter((component) => hasWorked(component) && changed.some((each) => restarts(each, component)));
}

function workChecks(input: TaskInput, context: TaskContext): WorkChecks {
  const checkOf = (name: string) => {
    const own = reconfigured(input).find(({ node }) => node.name === name);
    const { before } = stateOf(input);
    if (!own || !before || !restartedOn(own).length) return undefined;
    return nodeCheck(input, context, { own, earlier: changedNodes(input, context) }, before);
  };
  return { checkOf };
}

function nodeCheck(input: TaskInput, { plan }: TaskContext, position: Position, before: readonly Problem[]) {
  const { own, earlier } = position;
  const { name } = own.node;
  const isOwn = ({ node }: Problem) => node?.toLowerCase() === name.toLowerCase();
  const asCheck = (problem: Problem): FailedCheck => ({
    code: 'not-working',
    text: withSubject(isOwn(problem) ? { ...problem, node: undefined } : problem),
  });
  const leaders = newLeadersAt(input, position).map(newLeaderCheck);
  const isWatched = isFirstWith(position, THRESHOLDS);
  const lasting = lastingOnes();
  let began: number | undefined;
  return async (): Promise<CheckResult<FailedCheck>> => {
    began ??= performance.now();
    const seconds = (performance.now() - began) / 1000;
    const client = input.connections.nodeClients.get(name);
    const work = workInput(input, await (client?.api() ?? readyApi(input.connections)));
    const [findings, ofDns, ofLeaders] = await Promise.all([
      findingsOn(work, position),
      dnsFindings(plan, work, position),
      Promise.all(leaders.map((check) => check(work))),
    ]);
    const regressions = regressionsOf(before, diagnose([...findings, ...ofDns]), changedBy(input, [...earlier, own]));
    const idle = ofLeaders.flatMap(({ component, text }) =>
      text ? blame(component, { code: 'not-working', text }) : [],
    );
    const broken = lasting(regressions);
    const isLate = ofLeaders.some(({ text, leaseSeconds }) => text && seconds > leaseSeconds + LEADER_SECONDS);
    if (broken.length || isLate) {
      const failures = broken.length ? broken.map(asCheck) : idle;
      if (!broken.length || !broken.every(isOwn)) stateOf(input).spread = pendingLine(failures);
      return { kind: 'failed', pending: failures };
    }
    const text = `has new eviction thresholds, and its node must stay without pressure for ${PRESSURE_SECONDS} s`;
    const watching = isWatched && seconds < PRESSURE_SECONDS ? blame('kubelet', { code: 'settling', text }) : [];
    return checkResult([...regressions.map(asCheck), ...idle, ...watching]);
  };
}

/** Checks that take a while run only on the first node. That node is also checked again with each later one. */
async function findingsOn(work: WorkInput, position: Position): Promise<readonly Finding[]> {
  const { own, earlier } = position;
  const isFirst = (process: string) => isFirstWith(position, process);
  const first = earlier.find((each) => isWorker(each) === isWorker(own));
  const found = await Promise.all([
    checkKubeletWork(work, own.node, isFirst('kube-apiserver')),
    // its machine may have failed since
    first && checkKubeletWork(work, first.node).catch(unlessRejected),
    // each worker would read the pods of all others
    isWorker(own) ? !first && checkWorkloads(work).catch(unlessRejected) : checkClusterWork(work),
    isFirst('kube-apiserver') && checkPodAdmission(work),
    checkStandbys(work, own.node.name, ELECTED.filter(isFirst)),
  ]);
  return found.flatMap((findings) => findings || []);
}

/** Whether the first kubelet with a new DNS server gives its pods one that works. Objects that follow may install that server. */
async function dnsFindings(plan: Plan, work: WorkInput, { own, earlier }: Position) {
  const hasNewDns = (node: ChangingNode) => changesKubelet(node, ['clusterDNS', 'clusterDomain']);
  if (!hasNewDns(own) || earlier.some(hasNewDns)) return [];
  if (!plan.objects?.every(({ object }) => SETTINGS_OBJECTS.includes(object))) return [];
  const found = await observePodNetwork(work, [own.node]).catch(unlessRejected);
  return found?.findings.filter(({ cause }) => cause === 'dns-fails') ?? [];
}
