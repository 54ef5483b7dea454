import { type Problem, withSubject } from '../../health/causes/diagnose.ts';
import type { CauseName } from '../../health/causes/table.ts';
import { statusOf } from '../../health/status/status-of.ts';
import { readyApi, refreshAll } from '../../operation/connections.ts';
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
    : cause.severity === 'error' || (cause.action !== undefined && cause.action !== 'plan');

/**
 * What fails in the cluster, by the checks of `status`.
 * @param alsoStarting includes what has not finished starting
 * @param isPlanning the API servers have just been checked, which takes long while they fail
 * @returns causes, each followed by its consequences
 */
export async function findProblems(
  input: TaskInput,
  options: Pick<HealthInput, 'quick'> & { readonly alsoStarting?: boolean; readonly isPlanning?: boolean } = {},
): Promise<readonly Problem[]> {
  const { loaded, connections, machines, rendered } = input;
  const api =
    options.isPlanning && input.controlPlane ? input.api : await readyApi(connections, 0).catch(() => undefined);
  const isKnown = (name: string) => connections.nodeClients.has(name) || connections.unreachable.has(name);
  const chosen = new Set([
    ...loaded.cluster.controlPlaneNodes.map(({ name }) => name).filter(isKnown),
    ...machines.map(({ name }) => name),
  ]);
  const { problems } = statusOf(
    await observeHealth({ ...input, chosen, api, quick: options.quick }),
    rendered.fileSets,
    Date.now(),
  );
  return problems.filter((each) => {
    const cause = each.causedBy ?? each;
    return matters(cause, problems) || (options.alsoStarting && cause.isTransient);
  });
}

/** The problems while the plan is made. A healthy cluster only gets the quick checks. */
export const problemsBefore = shared(async (input): Promise<readonly Problem[]> => {
  const { controlPlane, connections, surveyed, generations } = input;
  if (generations.outdated || controlPlane?.plan.mode === 'first-boot') return [];
  if (!controlPlane) await refreshAll(connections);
  else if (controlPlane.survey.view.readyApis.size < connections.controlPlane.length)
    return findProblems(input, { isPlanning: true });
  const [symptoms, diff] = await Promise.all([
    findProblems(input, { isPlanning: true, quick: { facts: (node) => surveyed.get(node)?.facts } }),
    // a later task reports its error
    objectDiff(input).catch(() => undefined),
  ]);
  const lacksWorkload = diff?.changes.some(
    ({ kind, ref }) => kind === 'create' && (ref?.kind === 'Deployment' || ref?.kind === 'DaemonSet'),
  );
  return symptoms.length || lacksWorkload ? findProblems(input, { isPlanning: true }) : [];
});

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
  const lines = causesIn(await findProblems(input)).flatMap((each) => [
    `  ${withSubject(each)}`,
    `    what to do: ${each.hint}`,
  ]);
  const message = [`the control plane of ${cluster.name} is down: ${down}`, ...lines].join('\n');
  throw new BootstrapError('failed', message, { hint: '`bootstrap status` shows more' });
}
