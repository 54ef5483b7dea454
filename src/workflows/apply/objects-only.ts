import type { ApiClient } from '../../clients/api-client.ts';
import { retryFor } from '../../clients/api-retry.ts';
import { type RenderedDirectory, renderInMemory } from '../../directory/cluster-directory.ts';
import type { Workspace } from '../../directory/workspace.ts';
import type { SeenApi } from '../../health/connect/find-api.ts';
import { type DirectoryTrust, readApiRecord } from '../../health/state/generations.ts';
import { GENERATIONS, readGenerations } from '../../pki/records/generation.ts';
import { openPlainStore } from '../../pki/store.ts';
import { keptWarning } from '../../rollout/objects/apply-objects.ts';
import { notRegistered } from '../../rollout/objects/mark-nodes.ts';
import type { ObjectChange, Plan, PlanPart } from '../../rollout/plan/types.ts';
import { trackLastEntry } from '../../session/history.ts';
import type { Run } from '../../session/run.ts';
import { openApiChange } from '../../session/session.ts';
import { BootstrapError } from '../../util/errors.ts';
import { rejectBlockedPlan } from './blockers.ts';
import { createChangeProgress } from './change.ts';
import type { ApiTaskContext } from './context.ts';
import { withNewConnections } from './control-plane/observe-replacement.ts';
import type { ApiTaskInput } from './input.ts';
import { buildApiOnlyPhases } from './phases.ts';
import { planApiTasks } from './plan.ts';
import { addApiReaders } from './readers.ts';
import { type ApplyRequest, runChangeTasks, runPreparationTasks } from './run-tasks.ts';
import type { PhaseListBuilder } from './task.ts';

/** `apply --objects`: runs only the tasks of `apply` that need no SSH, through a direct connection to the API. */

export interface ApplyObjectsRequest extends Pick<ApplyRequest, 'workspace' | 'config' | 'confirm'> {
  /** Only the tasks that need no connection to a machine are run. */
  readonly tasks: PhaseListBuilder;
  readonly dryRun: boolean;
  readonly gate?: string | undefined;
  /** Seconds for an API to become ready and all control-plane nodes to register, and then for each addon; 0 = check only once. */
  readonly seconds: number;
  readonly showRendered: (rendered: RenderedDirectory) => void;
  readonly show: (planned: ObjectsPlan) => void;
  /** Reports progress while no API server is ready. It may throw to stop the wait. */
  readonly waitingForApi: (seen: readonly SeenApi[], secondsLeft: number) => void;
  readonly waitingForNodes: (nodes: readonly string[]) => void;
}

export interface ObjectsPlan {
  readonly changes: readonly ObjectChange[];
  /** The effects of these changes. */
  readonly parts?: readonly PlanPart[];
  readonly pools?: Plan['pools'];
  /** Control-plane nodes that have not registered yet. They get their labels and taints afterwards. */
  readonly unregistered: readonly string[];
}

/**
 * Applies the API objects directly over TLS, for control-plane nodes that were set up by user-data. The caller must hold the lock
 * of the cluster directory, except for a dry run.
 * @returns also the created or changed objects, and control-plane nodes that did not register in time
 */
export async function applyOnlyObjects(run: Run, request: ApplyObjectsRequest) {
  const { workspace, config, dryRun, seconds } = request;
  const { signal, warn } = run;

  // rendered only in memory, so that the cluster directory does not change: machines may have been started with its current files
  const { rendered } = await run.step('rendering', () => renderInMemory({ workspace, config }));
  request.showRendered(rendered);

  const deadline = performance.now() + seconds * 1000;
  await using session = await openApiChange(run, { ...request, rendered });
  const { objectLock } = session;
  const direct = session.api;
  const withHistoryEntry = session.record;
  // during a replacement, a reused connection could keep leading to the API server of the old machine
  const api = rendered.identities.replacement ? withNewConnections(direct, signal) : direct;
  const registerRetry = retryFor(Math.max(0, (deadline - performance.now()) / 1000), signal);
  const trust = await withoutUnsavedGeneration(api, workspace, rendered.trust);
  const common = {
    workspace,
    config,
    rendered: { ...rendered, trust },
    signal,
    warn,
    ...(!dryRun && { objectLock }),
  };
  const input = addApiReaders({ ...common, access: 'api', api, chosen: new Set() });

  // plan
  const { plan, tasks, planned } = await planAndReport(run, request, input);
  if (dryRun) return { planned, objects: [], unregistered: planned.unregistered };

  // confirmation
  for (const { check } of tasks) check?.(plan);
  const isChange = hasObjectChanges(planned);
  if (isChange) {
    request.show(planned);
    rejectBlockedPlan(tasks);
    await request.confirm();
  }

  // changes
  const objects: string[] = [];
  const unregistered: string[] = [];
  const context: ApiTaskContext = {
    run,
    signal,
    plan,
    readySeconds: seconds,
    gate: request.gate,
    results: { revisions: new Map(), objects, approved: [] },
    change: createChangeProgress(),
    registration: {
      registerRetry,
      onWaiting: request.waitingForNodes,
      onTimeout: (nodes) => unregistered.push(...nodes),
    },
  };

  const lastEntry = trackLastEntry();
  const details = { changes: () => ({ objects: objects.length }), lastEntry };
  await withResumeHint(signal, async () => {
    await runPreparationTasks(tasks, context);
    if (isChange) await withHistoryEntry(() => runChangeTasks(tasks, context), details);
    else await runChangeTasks(tasks, context);
  });

  // unregistered nodes are recorded as a failure but not thrown, because the command prints its result first, and then fails
  if (unregistered.length) await lastEntry.markFailed(notRegistered(unregistered, seconds));
  return { planned, objects, unregistered };
}

/** Plans the tasks, and reports their warnings. */
async function planAndReport(run: Run, request: ApplyObjectsRequest, input: ApiTaskInput) {
  const { plan, tasks } = await run.step('comparing the API objects', () =>
    planApiTasks(input, buildApiOnlyPhases(request.tasks, request.config.cluster)),
  );
  for (const warning of plan.warnings) run.warn(warning);
  for (const note of plan.notes ?? []) run.note(note);

  const { kept = [], unregistered = [] } = (await input.read.objectDiff()) ?? {};
  const planned = { changes: plan.objects ?? [], parts: plan.parts, pools: plan.pools, unregistered };
  // if the objects are going to be applied, the kept fields are reported then
  if (request.dryRun || !hasObjectChanges(planned))
    run.onEvent({ kind: 'diagnostics', diagnostics: kept.map(keptWarning) });
  return { plan, tasks, planned };
}

/** Replaces the error of work that the user has interrupted. */
async function withResumeHint(signal: AbortSignal, work: () => Promise<void>): Promise<void> {
  try {
    await work();
  } catch (error) {
    if (!signal.aborted) throw error;
    const hint = 'applied objects are kept; run the same command again to resume';
    throw new BootstrapError('failed', 'interrupted', { hint });
  }
}

/**
 * An edit of the cluster file can add a generation (an entry in the history of CAs, keys and control-plane nodes). This command
 * renders in memory, so `pki/generations` does not get that entry. If the API got it, and the user then undid the edit, every
 * copy of the directory would look outdated. So the entry is left out, unless the API is already ahead of the saved history.
 */
async function withoutUnsavedGeneration(
  api: ApiClient,
  { dir }: Workspace,
  trust: DirectoryTrust,
): Promise<DirectoryTrust> {
  const saved = readGenerations(openPlainStore(dir).read(GENERATIONS)?.text ?? '');
  if (!saved.length || saved.length === trust.generations.length) return trust;

  const { generations } = await readApiRecord(api);
  return generations.length > saved.length ? trust : { ...trust, generations: saved };
}

export const hasObjectChanges = ({ changes, unregistered }: ObjectsPlan): boolean =>
  changes.length + unregistered.length > 0;
