import type { DiagnosedProblem } from '../../../health/causes/diagnose.ts';
import { factsRequest, type ManagedNode } from '../../../health/connect/managed-node.ts';
import { readContainers } from '../../../health/pods/containers.ts';
import { lockNodes } from '../../../machines/node-locks.ts';
import type { Permit } from '../../../machines/permit.ts';
import { passGates } from '../../../rollout/control-plane/gates.ts';
import { type DisruptiveStep, disruptNode, only, runAction } from '../../../rollout/disrupt-node.ts';
import { takeSteps } from '../../../rollout/take-steps.ts';
import { atOnce } from '../../../rollout/workers/plan.ts';
import { suggest } from '../../../util/advice.ts';
import { MACHINES_AT_ONCE, mapConcurrent } from '../../../util/concurrency.ts';
import { BootstrapError, errorTextOn, placedMessage } from '../../../util/errors.ts';
import type { Pending } from '../../../util/failed-check.ts';
import { isoSeconds, listed, secondsText } from '../../../util/text.ts';
import { scaled } from '../../../util/timeouts.ts';
import { type CheckResult, checkResult } from '../../../util/wait.ts';
import type { TaskContext } from '../context.ts';
import type { TaskInput } from '../input.ts';
import { createPostRestartCheck, isProcessResponsive, runRepairOperations } from './on-node.ts';
import { findNodeAndControlPlaneProblems } from './problems.ts';
import { filterRepairsByOutcome, isRuntimeStart, type RepairOutcome, type RepairResult } from './results.ts';
import {
  buildNodeRepair,
  chooseRepairs,
  getRepairId,
  getRepairTarget,
  groupRepairsByNode,
  isProcessDown,
  type NodeRepair,
  REPAIR_DEFINITIONS,
  type Repair,
} from './table.ts';

/**
 * Carries out the repairs that `table.ts` has chosen. Each one is checked again before it starts, and is verified afterwards. If
 * the control plane may still need the process, the repair must first pass the "gates": the checks that the other nodes keep
 * etcd's quorum and the API. The node records a repair that has not helped, so that later runs do not repeat it.
 */

/** Seconds for a restarted process to become healthy. */
export const REPAIR_TIMEOUT_SECONDS = scaled(90);
/** Seconds in which a process that did not respond can show that it was only busy. */
const SLOW_PROCESS_GRACE_SECONDS = scaled(30);
/** Seconds for a frozen process to resume: CPU limiters pause and resume processes repeatedly. */
const FROZEN_PROCESS_GRACE_SECONDS = scaled(10);
/** Milliseconds for which an observation counts as made just now. */
const OBSERVATION_MAX_AGE_MS = 1000;

/** The repairs of one run. */
export interface RepairLog {
  /** Those that the plan has shown. Commands without the phase `repair` only do follow-ups. */
  readonly planned: Repair[];
  readonly results: Map<string, RepairResult>;
  /** By repair ID: the error of the gates, if stopping the node's processes would have endangered the cluster. */
  readonly refusals: Map<string, BootstrapError>;
}

/** What a repair needs from the run. `findProblems` checks the given nodes and the control plane. */
interface RepairContext {
  readonly input: TaskInput;
  readonly context: TaskContext;
  readonly findProblems: (nodes: readonly string[]) => Promise<readonly DiagnosedProblem[]>;
}

export const createRepairContext = (input: TaskInput, context: TaskContext): RepairContext => ({
  input,
  context,
  findProblems: (nodes) => findNodeAndControlPlaneProblems(input, nodes),
});

function recordRepairOutcome(
  { context }: RepairContext,
  repairs: readonly Repair[],
  outcome: RepairOutcome,
  why?: string,
): void {
  const { results, refusals } = context.change.repairs;
  for (const repair of repairs) {
    results.set(getRepairId(repair), { repair, outcome });
    refusals.delete(getRepairId(repair));
    if (why !== undefined) context.run.note(`${getRepairTarget(repair)} is not restarted: ${why}`, repair.node);
  }
  context.results.repairs = [...results.values()];
}

/**
 * Drops the repairs that these problems no longer call for.
 * @returns the others, with their current problems
 */
export function dropObsoleteRepairs(
  repairContext: RepairContext,
  repairs: readonly Repair[],
  problems: readonly DiagnosedProblem[],
): readonly Repair[] {
  const stillDue = chooseRepairs(problems, [...new Set(repairs.map(({ node }) => node))]);
  return repairs.flatMap((planned) => {
    const same = stillDue.find((each) => getRepairId(each) === getRepairId(planned));
    if (same) return same;

    const other = problems.find(({ key, isTransient }) => key === planned.problem.key && !isTransient);
    const why = other ? `the problem has changed (${placedMessage(other.causedBy ?? other)})` : 'the problem is gone';
    recordRepairOutcome(repairContext, [planned], 'dropped', why);
    return [];
  });
}

const getMachineByName = ({ machines }: TaskInput, name: string): ManagedNode =>
  machines.find((each) => each.name === name) as ManagedNode;

/**
 * Does these repairs, as far as they are still needed. What is stopped starts in parallel; everything else takes one node at a time.
 * @param known problems that were just observed
 * @throws BootstrapError if the user's `--gate` command fails. An unsafe repair is only recorded in `RepairLog.refusals`.
 */
export async function runRepairs(
  repairContext: RepairContext,
  requested: readonly Repair[],
  known?: readonly DiagnosedProblem[],
): Promise<void> {
  if (!requested.length) return;

  const { input, context } = repairContext;
  const { gate, maxUnavailable } = context.times;
  const problems = known ?? (await repairContext.findProblems(requested.map(({ node }) => node)));
  const observedAt = performance.now();
  const nodeRepairs = groupRepairsByNode(dropObsoleteRepairs(repairContext, requested, problems));

  const isControlPlane = ({ node }: NodeRepair) => input.connections.nodeClients.has(node);
  const stepOf = (each: NodeRepair, work: () => Promise<unknown>) => ({
    node: each.node,
    take: async () => {
      // the control-plane nodes are already locked
      await using _lock = await lockNodes(
        isControlPlane(each) ? [] : [getMachineByName(input, each.node)],
        context.run.who,
      );
      await work();
      return { kind: 'done' } as const;
    },
  });

  // "Starts" run in parallel, and are verified together afterwards. They are stopped runtimes and, if etcd has no quorum,
  // control-plane processes that are down: no member can become healthy before another one has started.
  const lacksQuorum = problems.some(({ code, severity }) => code === 'etcd-quorum' && severity === 'error');
  const isStart = (each: NodeRepair) =>
    each.repairs.every(isRuntimeStart) || (lacksQuorum && isControlPlane(each) && each.repairs.every(isProcessDown));
  const withRepairsToTry = async ({ node, repairs }: NodeRepair) =>
    buildNodeRepair(node, await selectRepairsToTry(repairContext, repairs));
  const starts = await Promise.all(nodeRepairs.filter(isStart).map(withRepairsToTry));

  const begun: RepairAttempt[] = [];
  const start = async (each: NodeRepair) =>
    begun.push(...(await startNodeRepair(repairContext, each, problems, () => gate === undefined)));
  const startSteps = starts.map((each) => stepOf(each, () => start(each)));
  await takeSteps(startSteps, context.signal, startsAtOnce(starts.length, context.times));
  await mapConcurrent(begun, (each) => verifyRepairAttempt(repairContext, each), MACHINES_AT_ONCE);

  const restart = async (each: NodeRepair) => {
    const toTry = await withRepairsToTry(each);
    // the observation is repeated after a `--gate` command, or if it is old. Age does not matter for frozen processes, because the
    // node checks those again itself
    const isCurrent = () =>
      gate === undefined &&
      (performance.now() - observedAt < OBSERVATION_MAX_AGE_MS ||
        toTry.repairs.every(({ state }) => state === 'frozen'));
    for (const attempt of await startNodeRepair(repairContext, toTry, problems, isCurrent))
      await verifyRepairAttempt(repairContext, attempt);
  };

  const restarts = nodeRepairs.filter((each) => !isStart(each));
  const steps = (some: readonly NodeRepair[]) => some.map((each) => stepOf(each, () => restart(each)));
  const workers = restarts.filter((each) => !isControlPlane(each));
  await takeSteps(steps(restarts.filter(isControlPlane)), context.signal);
  await takeSteps(steps(workers), context.signal, atOnce(workers.length, maxUnavailable ?? { nodes: 1 }));
}

function startsAtOnce(nodes: number, { gate, maxUnavailable }: TaskContext['times']): number {
  if (gate) return 1;
  return maxUnavailable ? atOnce(nodes, maxUnavailable) : MACHINES_AT_ONCE;
}

/** Leaves out what has not helped on another node, and processes that respond after all. */
async function selectRepairsToTry(
  repairContext: RepairContext,
  repairs: readonly Repair[],
): Promise<readonly Repair[]> {
  const { input, context } = repairContext;
  const failed = filterRepairsByOutcome(context.change.repairs.results.values(), 'did-not-help');
  const kept = repairs.map(async (each): Promise<readonly Repair[]> => {
    const { node, state, problem } = each;
    const isSame = ({ cause, component }: DiagnosedProblem) =>
      cause === problem.cause && component === problem.component;
    const failedOn = isProcessDown(each) ? undefined : failed.find((tried) => isSame(tried.problem))?.node;
    if (failedOn !== undefined) {
      recordRepairOutcome(repairContext, [each], 'skipped', `that has not helped on ${failedOn}`);
      return [];
    }

    if (state !== 'silent' && state !== 'frozen') return [each];
    const seconds = Math.min(
      state === 'frozen' ? FROZEN_PROCESS_GRACE_SECONDS : SLOW_PROCESS_GRACE_SECONDS,
      context.times.readySeconds,
    );
    const options = { seconds, signal: context.signal };
    context.run.waiting(`waiting ${secondsText(options.seconds)} for ${getRepairTarget(each)} on ${node} to respond`);
    if (!(await isProcessResponsive(input, getMachineByName(input, node), each, options))) return [each];

    recordRepairOutcome(repairContext, [each], 'dropped', 'it no longer hangs, or was only slow');
    return [];
  });

  const left = (await Promise.all(kept)).flat();
  const isCausedByDropped = ({ problem }: Repair) =>
    repairs.some((each) => each.problem === problem.causedBy && !left.includes(each));
  recordRepairOutcome(repairContext, left.filter(isCausedByDropped), 'dropped');
  return left.filter((each) => !isCausedByDropped(each));
}

/** Repairs that were made on a node, and the check of what has restarted. */
interface RepairAttempt extends Pick<NodeRepair, 'node' | 'repairs'> {
  readonly isReady: () => Promise<CheckResult<Pending>>;
}

/**
 * Waits until the repair is safe, checks that it is still needed, and carries it out.
 * @param isCurrent whether `known` is recent enough to skip that check
 * @returns the attempt to verify; empty if nothing was done
 */
async function startNodeRepair(
  repairContext: RepairContext,
  planned: NodeRepair,
  known: readonly DiagnosedProblem[],
  isCurrent: () => boolean,
): Promise<readonly RepairAttempt[]> {
  const { input, context } = repairContext;
  const { node } = planned;
  if (!planned.repairs.length) return [];

  const machine = getMachineByName(input, node);
  let stillNeeded = planned;
  let problems = known;
  const checkAgain = async () => {
    problems = await repairContext.findProblems([node]);
    stillNeeded = buildNodeRepair(node, dropObsoleteRepairs(repairContext, stillNeeded.repairs, problems));
    return stillNeeded.repairs.length > 0;
  };

  // distinguishes a rejection by the gates, which only skips this repair, from the other errors of `disruptNode`
  let isUnsafe = false;
  const passGate = () =>
    passGates(context, node, buildSafetyCheckOptions(input, stillNeeded, problems)).catch((error: unknown) => {
      isUnsafe = true;
      throw error;
    });

  const stopsEtcd = planned.operations.has('restart-runtime') || planned.pods.some(({ pod }) => pod === 'etcd');
  const hasGates = planned.needsGates && input.connections.nodeClients.has(node);
  const begun: RepairAttempt[] = [];
  const act = async (permit: Permit) => {
    const isReady = await createPostRestartCheck(input, machine, stillNeeded);
    const repairs = recordPerformedRepairs(
      repairContext,
      stillNeeded,
      await runRepairOperations(input, machine, stillNeeded, permit),
    );
    if (repairs.length) begun.push({ node, repairs, isReady });
  };

  const step: DisruptiveStep = {
    node,
    controlPlane: hasGates ? { context, stopsEtcd, passGate } : undefined,
    isNeeded: async () => isCurrent() || checkAgain(),
    begin: only((permit) =>
      act(permit).catch((error: unknown) => handleRepairError(repairContext, stillNeeded, error)),
    ),
  };

  try {
    await disruptNode(context, step);
  } catch (error) {
    if (!isUnsafe || !(error instanceof BootstrapError) || error.code !== 'refused') throw error;
    await checkAgain();
    recordRepairOutcome(repairContext, stillNeeded.repairs, 'skipped');
    for (const each of stillNeeded.repairs) context.change.repairs.refusals.set(getRepairId(each), error);
  }
  return begun;
}

function buildSafetyCheckOptions(
  { connections, config }: TaskInput,
  { node, pods }: NodeRepair,
  problems: readonly DiagnosedProblem[],
) {
  const hasStaleMount = (name: string | undefined) =>
    problems.some((each) => each.node === name && each.component === 'etcd' && each.repair?.isStuck);
  const failing = problems.filter(({ code, component }) => component === 'etcd' || code === 'unreachable');
  // A "stuck" etcd member has a stale mount, and its restart skips the quorum check. That applies only if all failing members
  // are stuck. If one has failed differently, the quorum may depend on the connections that the stuck one still has.
  const isStuck = hasStaleMount(node) && failing.every((each) => each.node === undefined || hasStaleMount(each.node));

  return {
    controlPlane: connections.controlPlane,
    nodes: config.cluster.controlPlaneNodes.map(({ name }) => name),
    isStuck,
    needsOtherApi: !isStuck && pods.some(({ pod, ifDown }) => pod === 'kube-apiserver' && !ifDown),
  };
}

/**
 * @param spared pods that were found working at the last moment.
 * @returns the repairs that were made
 */
function recordPerformedRepairs(
  repairContext: RepairContext,
  { node, repairs }: NodeRepair,
  spared: readonly string[],
): readonly Repair[] {
  const isSpared = (each: Repair) => each.state === 'frozen' && spared.includes(getRepairTarget(each));
  recordRepairOutcome(repairContext, repairs.filter(isSpared), 'dropped', 'it is no longer frozen');

  const made = repairs.filter((each) => !isSpared(each));
  // provisional until `verifyRepairAttempt` knows the result, so that the history lists the restart even after an interruption
  recordRepairOutcome(repairContext, made, 'helped');

  const verb = made.every(isRuntimeStart) ? 'started' : 'restarted';
  if (made.length)
    repairContext.context.run.note(`${listed([...new Set(made.map(getRepairTarget))], 5)} ${verb}`, node);
  return made;
}

/** A repair that fails must not prevent the other changes. */
async function handleRepairError(
  repairContext: RepairContext,
  { node, repairs }: NodeRepair,
  error: unknown,
): Promise<void> {
  if (repairContext.context.signal.aborted || !(error instanceof BootstrapError) || error.code !== 'failed')
    throw error;
  await recordFailedRepairs(repairContext, node, repairs, `${node} could not be repaired: ${errorTextOn(node, error)}`);
}

/** Waits until the restarted processes are healthy, and the problem has disappeared. */
async function verifyRepairAttempt(
  repairContext: RepairContext,
  { node, repairs, isReady }: RepairAttempt,
): Promise<void> {
  const { context } = repairContext;
  let problems: readonly DiagnosedProblem[] = [];

  const check = async (): Promise<CheckResult<Pending>> => {
    const readiness = await isReady();
    if (readiness.kind !== 'good') return readiness;
    problems = await repairContext.findProblems([node]);
    const left = problems.filter((each) => repairs.some((repair) => needsSameRepair(each, repair)));
    return checkResult(left.map(({ message }) => message));
  };

  const seconds = Math.min(REPAIR_TIMEOUT_SECONDS, context.times.readySeconds);
  const pending = await runAction(context, node, { isReady: check, seconds });
  if (!pending.length) return;

  problems = await repairContext.findProblems([node]);
  // a process that was down may now fail because of something else: that is left to the last task
  const stillFails = (repair: Repair) =>
    problems.some((each) => needsSameRepair(each, repair) || (each.key === repair.problem.key && !each.causedBy));
  const failed = repairs.filter((repair) => !isProcessDown(repair) || stillFails(repair));
  if (!failed.length) return;

  const what = `${node}: the restart of ${listed(failed.map(getRepairTarget))} has not helped`;
  await recordFailedRepairs(repairContext, node, failed, what);
}

function needsSameRepair(current: DiagnosedProblem, { action, problem }: Repair): boolean {
  const rootCause = current.causedBy ?? current;
  return current.key === problem.key && current.repair?.action === action && rootCause.isAttempted;
}

async function recordFailedRepairs(
  repairContext: RepairContext,
  node: string,
  repairs: readonly Repair[],
  what: string,
): Promise<void> {
  const { input, context } = repairContext;
  recordRepairOutcome(repairContext, repairs, 'did-not-help');
  context.run.warn(what, `${suggest('bootstrap apply')} does not repeat it, unless you add --retry`);

  const machine = getMachineByName(input, node);
  const added = repairs.map(({ action, problem }) => ({ action, problem: problem.key, at: isoSeconds(Date.now()) }));
  try {
    const { failedRepairs = [] } = await machine.agent.facts(factsRequest(machine));
    const others = failedRepairs.filter(({ problem }) => added.every((each) => each.problem !== problem));
    await machine.agent.noteRepairs([...others, ...added]);
  } catch (error) {
    if (!(error instanceof BootstrapError)) throw error;
    context.run.warn(`${node} cannot record that, so the next run may repeat it: ${errorTextOn(node, error)}`);
  }
}

/** Does repairs within the step of a node that has just got its files. That step has passed the gates, and checks the result. */
export async function repairDuringNodeUpdate(
  repairContext: RepairContext,
  node: string,
  requested: readonly Repair[],
  permit: Permit,
) {
  if (!requested.length) return;

  const machine = getMachineByName(repairContext.input, node);
  const containers = await readContainers(machine);
  const remains = (each: Repair) => REPAIR_DEFINITIONS[each.action].remains?.(each, containers) !== false;
  const { results } = repairContext.context.change.repairs;
  const obsolete = requested.filter((each) => !remains(each) && !results.has(getRepairId(each)));
  recordRepairOutcome(repairContext, obsolete, 'dropped', 'the problem is gone');

  const own = buildNodeRepair(node, requested.filter(remains));
  if (own.repairs.length)
    recordPerformedRepairs(repairContext, own, await runRepairOperations(repairContext.input, machine, own, permit));
}
