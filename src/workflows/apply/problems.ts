import { type Problem, withSubject } from '../../health/causes/diagnose.ts';
import type { CauseName } from '../../health/causes/table.ts';
import { type NodeState, runtimeOf } from '../../health/node-state.ts';
import { statusOf } from '../../health/status/status-of.ts';
import { readyApi, refreshAll } from '../../operation/connections.ts';
import { MACHINES_AT_ONCE, mapConcurrent } from '../../util/concurrency.ts';
import { BootstrapError } from '../../util/errors.ts';
import { scaled } from '../../util/timeouts.ts';
import { checkResult, waitFor } from '../../util/wait.ts';
import { type HealthInput, observeHealth } from '../observe-health.ts';
import { objectDiff } from './api-objects.ts';
import { shared, type TaskContext, type TaskInput } from './task.ts';

/** The plan and its warnings report them. */
const IN_PLAN: readonly CauseName[] = ['nothing-applied', 'never-applied', 'first-revision-failed', 'stray'];

/** Whether `apply` must repair a cause, or report it. The other warnings are left to `status`. */
const matters = (cause: Problem, all: readonly Problem[]): boolean =>
  IN_PLAN.includes(cause.cause)
    ? cause.cause === 'stray' && all.some(({ causedBy }) => causedBy === cause)
    : cause.severity === 'error' || cause.hasFailedRepair || (cause.action !== undefined && cause.action !== 'plan');

/** All problems, by the checks of `status`. */
interface Observed {
  readonly problems: readonly Problem[];
  readonly nodes: readonly NodeState[];
}

/** @param isPlanning the API servers have just been checked, which takes long while they fail */
async function observe(input: TaskInput, quick: HealthInput['quick'], isPlanning = false): Promise<Observed> {
  const { loaded, connections, machines, rendered } = input;
  const api = isPlanning && input.controlPlane ? input.api : await readyApi(connections, 0).catch(() => undefined);
  const isKnown = (name: string) => connections.nodeClients.has(name) || connections.unreachable.has(name);
  const chosen = new Set([
    ...loaded.cluster.controlPlaneNodes.map(({ name }) => name).filter(isKnown),
    ...machines.map(({ name }) => name),
  ]);
  const observed = await observeHealth({ ...input, chosen, api, quick });
  return { problems: statusOf(observed, rendered.fileSets, Date.now(), input.retry).problems, nodes: observed.nodes };
}

/** The causes that `apply` must repair or report, each followed by its consequences. @param alsoStarting and what has not finished starting */
export const thatMatter = (problems: readonly Problem[], alsoStarting = false): readonly Problem[] =>
  problems.filter((each) => {
    const cause = each.causedBy ?? each;
    return matters(cause, problems) || (alsoStarting && cause.isTransient);
  });

/** @param isThorough also checks the pod network. Otherwise, a healthy cluster only gets the quick checks */
export async function observeNow(input: TaskInput, isThorough: boolean): Promise<Observed> {
  const quick = isThorough ? undefined : await observe(input, { facts: () => undefined });
  return quick && !thatMatter(quick.problems).length ? quick : observe(input, undefined);
}

/** The problems of these nodes and of the control plane, with all checks. */
export async function problemsOn(input: TaskInput, nodes: readonly string[]): Promise<readonly Problem[]> {
  const isMeant = ({ name }: { readonly name: string }) => nodes.includes(name);
  const connections = { ...input.connections, workers: input.connections.workers.filter(isMeant) };
  return (await observe({ ...input, connections, machines: input.machines.filter(isMeant) }, undefined)).problems;
}

export const observedInPlan = shared(async (input) => {
  const { controlPlane, connections, surveyed, generations } = input;
  const at = performance.now();
  if (generations.outdated || controlPlane?.plan.mode === 'first-boot') return { problems: [], at };
  if (!controlPlane) await refreshAll(connections);
  else if (controlPlane.survey.view.readyApis.size < connections.controlPlane.length)
    return { ...(await observe(input, undefined, true)), at };
  const running = input.machines.filter(({ name }) => surveyed.get(name)?.facts.current !== undefined);
  const [quick, diff, runtimes] = await Promise.all([
    observe(input, { facts: (node) => surveyed.get(node)?.facts }, true),
    // a later task reports its error
    objectDiff(input).catch(() => undefined),
    mapConcurrent(running, runtimeOf, MACHINES_AT_ONCE),
  ]);
  const lacksWorkload = diff?.changes.some(
    ({ kind, ref }) => kind === 'create' && (ref?.kind === 'Deployment' || ref?.kind === 'DaemonSet'),
  );
  const isSuspect =
    runtimes.some(({ problem }) => problem !== undefined) ||
    [...surveyed.values()].some(({ facts }) => facts.failedRepairs);
  return {
    ...(thatMatter(quick.problems).length || lacksWorkload || isSuspect
      ? await observe(input, undefined, true)
      : quick),
    at,
  };
});

/** The problems while the plan is made. */
export const problemsBefore = shared(async (input) => thatMatter((await observedInPlan(input)).problems));

/** Milliseconds for which the observations of the plan count as current. */
const CURRENT_MS = 5000;

/** The problems of the plan, and those since then: the confirmation prompt may have waited for hours. */
export async function currentProblems(input: TaskInput): Promise<readonly Problem[]> {
  const { problems, at } = await observedInPlan(input);
  const isCurrent = performance.now() - at < CURRENT_MS;
  return isCurrent ? problems : [...problems, ...(await observeNow(input, false)).problems];
}

export const causesIn = (problems: readonly Problem[]): readonly Problem[] =>
  problems.filter(({ causedBy }) => !causedBy);

/** Seconds for an election, or for an API server that has lost its etcd member for a moment. */
const RETURN_SECONDS = 15;

/** @throws BootstrapError `failed` with the causes and their repairs, if etcd has no quorum or no API server is ready */
export async function rejectIfDown(input: TaskInput, { signal, times }: TaskContext): Promise<void> {
  const { cluster } = input.loaded;
  const { observer, nodeClients } = input.connections;
  // an unreachable node may have both
  const isComplete = nodeClients.size === cluster.controlPlaneNodes.length;
  const look = async () => {
    const { etcd, readyApis } = await observer.cluster();
    const hasQuorum = cluster.etcd.kind !== 'local' || etcd.healthy.size > 0 || readyApis.size > 0;
    return checkResult(!hasQuorum ? ['etcd has no quorum'] : readyApis.size ? [] : ['no API server is ready']);
  };
  if (!nodeClients.size || !isComplete) return;
  const [down] = await waitFor(look, { seconds: Math.min(scaled(RETURN_SECONDS), times.readySeconds), signal });
  if (down === undefined) return;
  const lines = causesIn(thatMatter((await observeNow(input, true)).problems)).flatMap((each) => [
    `  ${withSubject(each)}`,
    `    what to do: ${each.hint}`,
  ]);
  const message = [`the control plane of ${cluster.name} is down: ${down}`, ...lines].join('\n');
  throw new BootstrapError('failed', message, { hint: '`bootstrap status` shows more' });
}
