import type { DiagnosedProblem } from '../../../health/causes/diagnose.ts';
import type { CauseName } from '../../../health/causes/table.ts';
import { statusOf } from '../../../health/checks/status/status-of.ts';
import { type NodeState, runtimeOf } from '../../../health/state/node-state.ts';
import { newClusterState } from '../../../session/connections.ts';
import { suggest } from '../../../util/advice.ts';
import { MACHINES_AT_ONCE, mapConcurrent } from '../../../util/concurrency.ts';
import { BootstrapError, placedMessage } from '../../../util/errors.ts';
import { valueIfKnown } from '../../../util/fact.ts';
import { scaled } from '../../../util/timeouts.ts';
import { checkResult, waitFor } from '../../../util/wait.ts';
import { type HealthInput, observeHealth } from '../../status/observe-health.ts';
import type { TaskContext } from '../context.ts';
import type { TaskInput } from '../input.ts';

/**
 * Runs the health checks of `status` for `apply`, to find the problems that it must repair or report. A problem with
 * `causedBy` is only the consequence of another one.
 */

/** Causes that the plan and its warnings already report. */
const CAUSES_SHOWN_IN_PLAN: readonly CauseName[] = ['nothing-applied', 'never-applied', 'first-revision-failed'];

/** Whether `apply` must repair a cause, or report it. The other warnings are left to `status`. */
function needsRepairOrReport(problem: DiagnosedProblem, all: readonly DiagnosedProblem[]): boolean {
  // an unmanaged manifest only counts if it breaks something
  if (problem.cause === 'stray') return all.some(({ causedBy }) => causedBy === problem);
  if (CAUSES_SHOWN_IN_PLAN.includes(problem.cause)) return false;

  // the action `plan` means that applying the cluster file fixes the problem, so it needs no separate repair
  const hasRepair = problem.action !== undefined && problem.action !== 'plan';
  return problem.severity === 'error' || problem.hasFailedRepair || hasRepair;
}

/** All problems, by the checks of `status`. */
export interface HealthReport {
  readonly problems: readonly DiagnosedProblem[];
  readonly nodes: readonly NodeState[];
  /** The reads that have failed, so that some checks could not run. See `ClusterState.listUnknown`. */
  readonly unknown: readonly string[];
}

async function readHealthReportFromState(
  input: TaskInput,
  source: Pick<HealthInput, 'state' | 'api' | 'depth'>,
): Promise<HealthReport> {
  const { config, connections, machines, rendered } = input;
  const isKnown = (name: string) => connections.nodeClients.has(name) || connections.unreachable.has(name);
  const chosen = new Set([
    ...config.cluster.controlPlaneNodes.map(({ name }) => name).filter(isKnown),
    ...machines.map(({ name }) => name),
  ]);

  const observed = await observeHealth({ ...input, ...source, chosen });
  const { problems } = statusOf(observed, rendered.fileSets, Date.now(), input.retry);
  return { problems, nodes: observed.nodes, unknown: source.state.listUnknown() };
}

/** Reads everything again, instead of using the state of the plan. */
async function readFreshHealthReport(input: TaskInput, depth: HealthInput['depth']): Promise<HealthReport> {
  const state = newClusterState(input.connections);
  const report = await readHealthReportFromState(input, { state, api: valueIfKnown(await state.readyApi(0)), depth });
  return { ...report, unknown: state.listUnknown({ needsApi: true }) };
}

/** The causes that `apply` must repair or report, each followed by its consequences. */
export function selectProblemsToReport(
  problems: readonly DiagnosedProblem[],
  { withTransient = false } = {},
): readonly DiagnosedProblem[] {
  return problems.filter((each) => {
    const cause = each.causedBy ?? each;
    return needsRepairOrReport(cause, problems) || (withTransient && cause.isTransient);
  });
}

/** Runs all health checks, including the slow ones: those of the pod network, and the search for causes. */
export const runFullHealthCheck = (input: TaskInput): Promise<HealthReport> => readFreshHealthReport(input, 'thorough');

const isHealthy = ({ problems, unknown }: HealthReport): boolean =>
  !selectProblemsToReport(problems).length && !unknown.length;

/** Runs the quick checks. If they find a problem, or cannot read something, the full check follows. */
export async function runQuickHealthCheck(input: TaskInput): Promise<HealthReport> {
  const quick = await readFreshHealthReport(input, 'quick');
  return isHealthy(quick) ? quick : runFullHealthCheck(input);
}

/** The problems of these nodes and of the control plane, with all checks. */
export async function findNodeAndControlPlaneProblems(
  input: TaskInput,
  nodes: readonly string[],
): Promise<readonly DiagnosedProblem[]> {
  const isSelected = ({ name }: { readonly name: string }) => nodes.includes(name);
  const connections = { ...input.connections, workers: input.connections.workers.filter(isSelected) };
  return (await runFullHealthCheck({ ...input, connections, machines: input.machines.filter(isSelected) })).problems;
}

/** Whether there are signs of a problem that the quick checks would miss. */
async function needsFullHealthCheck({ machines, surveyed, read }: TaskInput): Promise<boolean> {
  if ([...surveyed.values()].some(({ facts }) => facts.failedRepairs)) return true;

  const running = machines.filter(({ name }) => surveyed.get(name)?.facts.current !== undefined);
  const [diff, runtimes] = await Promise.all([
    // a later task reports its error
    read.objectDiff().catch(() => undefined),
    mapConcurrent(running, runtimeOf, MACHINES_AT_ONCE),
  ]);
  if (runtimes.some(({ problem }) => problem !== undefined)) return true;

  const missing = diff?.changes.filter(({ kind }) => kind === 'create') ?? [];
  return missing.some(({ ref }) => ref?.kind === 'Deployment' || ref?.kind === 'DaemonSet');
}

export interface HealthAtPlanTime extends Pick<HealthReport, 'problems' | 'unknown'> {
  /** `performance.now()` when they were read. */
  readonly at: number;
}

export async function checkHealthForPlan(input: TaskInput): Promise<HealthAtPlanTime> {
  const { controlPlane, connections, state, generations } = input;
  const at = performance.now();
  if (generations.outdated || controlPlane?.plan.mode === 'first-boot') return { problems: [], unknown: [], at };

  // reuse the API client of the control-plane plan: searching again takes long while API servers fail
  const api = controlPlane ? input.api : await input.read.anyApi();
  const hasFailedApi = controlPlane && controlPlane.survey.view.readyApis.size < connections.controlPlane.length;
  if (hasFailedApi) return { ...(await readHealthReportFromState(input, { state, api, depth: 'thorough' })), at };

  const [quick, isSuspect] = await Promise.all([
    readHealthReportFromState(input, { state, api, depth: 'quick' }),
    needsFullHealthCheck(input),
  ]);
  const report = isHealthy(quick) && !isSuspect ? quick : await runFullHealthCheck(input);
  return { ...report, at };
}

/** Milliseconds for which the observations of the plan count as current. */
const HEALTH_REPORT_MAX_AGE_MS = 5000;

/** The problems of the plan, and those since then: the confirmation prompt may have waited for hours. */
export async function readKnownAndNewProblems(input: TaskInput): Promise<Pick<HealthReport, 'problems' | 'unknown'>> {
  const planned = await input.read.health();
  if (performance.now() - planned.at < HEALTH_REPORT_MAX_AGE_MS) return planned;

  const { problems, unknown } = await runQuickHealthCheck(input);
  return { problems: [...planned.problems, ...problems], unknown };
}

export const selectRootCauses = (problems: readonly DiagnosedProblem[]): readonly DiagnosedProblem[] =>
  problems.filter(({ causedBy }) => !causedBy);

/** Seconds for an election, or for an API server that has lost its etcd member for a moment. */
const API_RECOVERY_TIMEOUT_SECONDS = 15;

/** @throws BootstrapError `failed` with the causes and their repairs, if etcd has no quorum or no API server is ready */
export async function failIfControlPlaneDown(input: TaskInput, { signal, times }: TaskContext): Promise<void> {
  const { cluster } = input.config;
  const { observer, nodeClients } = input.connections;
  // an unreachable node may have a working etcd member and API server, so nothing can be concluded without it
  const isComplete = nodeClients.size === cluster.controlPlaneNodes.length;
  if (!nodeClients.size || !isComplete) return;

  const checkControlPlane = async () => {
    const { etcd, readyApis } = await observer.cluster();
    if (readyApis.size) return checkResult([]);

    const lacksQuorum = cluster.etcd.kind === 'local' && !etcd.healthy.size;
    return checkResult([lacksQuorum ? 'etcd has no quorum' : 'no API server is ready']);
  };

  const [down] = await waitFor(checkControlPlane, {
    seconds: Math.min(scaled(API_RECOVERY_TIMEOUT_SECONDS), times.readySeconds),
    signal,
  });
  if (down === undefined) return;

  const { problems } = await runFullHealthCheck(input);
  const causes = selectRootCauses(selectProblemsToReport(problems));
  const lines = causes.flatMap((each) => [`  ${placedMessage(each)}`, `    what to do: ${each.hint}`]);
  const message = [`the control plane of ${cluster.name} is down: ${down}`, ...lines].join('\n');
  throw new BootstrapError('failed', message, { hint: `${suggest('bootstrap status')} shows more` });
}
