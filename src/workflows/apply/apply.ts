import {
  type RenderDirectoryOptions,
  type RenderedDirectory,
  renderClusterDirectory,
} from '../../directory/cluster-directory.ts';
import type { CheckedCluster } from '../../directory/load/load-cluster.ts';
import { howToSave, lossLines } from '../../directory/losses.ts';
import type { NodeSelection } from '../../directory/select-nodes.ts';
import type { Workspace } from '../../directory/workspace.ts';
import type { ClusterState } from '../../health/state/cluster-state.ts';
import { planChanges } from '../../rollout/plan/has-changes.ts';
import { changesSincePlan, type PlanDocument, repairsNoLongerDue } from '../../rollout/plan/plan-document.ts';
import type { Plan } from '../../rollout/plan/types.ts';
import { newClusterState } from '../../session/connections.ts';
import type { Run } from '../../session/run.ts';
import type { ConnectedCluster } from '../../session/session.ts';
import { compareWithRecords, openChange, openSession, withInstalledCertificates } from '../../session/session.ts';
import { suggest } from '../../util/advice.ts';
import { BootstrapError, errorTextOn } from '../../util/errors.ts';
import { count } from '../../util/text.ts';
import { withSlowHint } from '../../util/timeouts.ts';
import { type DesiredState, resolveEndpoints, withNewerCertificates } from '../desired/endpoints.ts';
import { withoutEarlyChecks } from '../desired/kubelet-certificates.ts';
import { warnOfMissingServingCerts } from './finish/kubelet-certificates.ts';
import type { PlanRequest } from './input.ts';
import { selectTasksForOutdatedDirectory } from './phases.ts';
import { computePlanDigest, type PlanWithTasks, planTasks } from './plan.ts';
import { type ApplyRequest, type ApplyResult, runTasks } from './run-tasks.ts';
import type { PhaseListBuilder } from './task.ts';

/**
 * The entry points of `apply` and `plan`. They connect to the cluster, complete the desired state with what only the
 * nodes know, and pass the tasks (`phases.ts`) to `run-tasks.ts` or `plan.ts`.
 */

export interface PlanClusterRequest extends PlanRequest, NodeSelection {
  readonly tasks: PhaseListBuilder;
  /**
   * `--frozen`: certificates are not written to the cluster directory. They are rendered in memory, and taken from the nodes if
   * those are newer.
   */
  readonly frozen?: boolean | undefined;
  /** A previous endpoint that is removed from the certificates. */
  readonly dropEndpoint?: string | undefined;
  /** Certificates to renew although they are still valid. */
  readonly renewal?: RenderDirectoryOptions['renewal'];
  /** The saved plan that the user has passed, and its file. The command fails if the current plan differs from it. */
  readonly kept?: { readonly file: string; readonly plan: PlanDocument } | undefined;
  /** The file to which the plan is saved. */
  readonly out?: string | undefined;
  /** Reports changes in the cluster directory; called again if clients turn out to need other certificates. */
  readonly showRendered: (rendered: RenderedDirectory) => void;
}

export interface ApplyClusterRequest extends ApplyRequest, PlanClusterRequest {
  readonly onKey: RenderDirectoryOptions['onKey'];
}

/** Applies the cluster file. The caller holds the lock of the cluster directory. */
export async function applyCluster(run: Run, request: ApplyClusterRequest): Promise<ApplyResult> {
  const { workspace, config, kept: savedPlan, frozen = false, onKey, renewal } = request;
  const rendering = { onKey, renewal, dryRun: frozen };

  const onRendered = (rendered: RenderedDirectory) => {
    if (frozen) rejectUnsavedPkiFiles(rendered);
    request.showRendered(rendered);
    return rendered;
  };

  const check: ApplyRequest['check'] = (plan, final) => {
    if (!savedPlan) return request.check?.(plan, final);
    rejectOutdatedPlan(savedPlan, plan, computePlanDigest(config, final.fileSets));
    for (const { node, cause } of repairsNoLongerDue(savedPlan.plan, plan))
      run.note(`the repair of \`${cause}\` is dropped: the problem is gone, or has changed`, node);
  };

  if (savedPlan) await rejectUnplannedPkiChanges(workspace, config, rendering);
  // `onRendered` also runs for the first rendering, before any machine is connected
  const opening = { ...request, rendering, onRendered, hasSavedPlan: savedPlan !== undefined };
  await using session = await openChange(run, opening);
  const { change } = session;
  const renderWith = async (extraOptions: RenderDirectoryOptions) => {
    if (savedPlan) await rejectUnplannedPkiChanges(workspace, config, { ...rendering, ...extraOptions });
    return onRendered(await session.renderWith(extraOptions));
  };
  const state = newClusterState(session.connections);
  const desired = await resolveDesiredState(run, request, { ...session, renderWith }, state);

  // a saved plan never contains a repair that had failed before, so `--retry` must not add one
  const retry = request.retry && !savedPlan;
  return await runTasks(run, { ...request, state, check, retry }, change, desired, request.tasks(session.cluster));
}

/**
 * Plans what `apply` would do, without changing anything.
 * @returns also `isComplete`: false if the plan needs endpoints or certificates that are only on the nodes
 */
export async function planCluster(
  run: Run,
  request: PlanClusterRequest,
): Promise<PlanWithTasks & { isComplete: boolean }> {
  const rendering = { dryRun: true, renewal: request.renewal };
  const hasSavedPlan = request.kept !== undefined || request.out !== undefined;
  const opening = { ...request, rendering, onRendered: request.showRendered, hasSavedPlan };
  await using session = await openSession(run, opening);
  // the cluster records which CAs and keys it uses; the directory is outdated if it does not match these records
  const generations = await compareWithRecords(session.connections, session.rendered);
  const opened = await withInstalledCertificates(run, session, generations, opening);
  const { cluster, rendered, connections } = opened;
  const { outdated } = generations;
  const state = newClusterState(connections);
  const desired: DesiredState = outdated
    ? { rendered, connections, endpoints: undefined }
    : await resolveDesiredState(run, request, opened, state);

  const tasks = outdated ? selectTasksForOutdatedDirectory(request.tasks(cluster)) : request.tasks(cluster);
  const planned = await planTasks(run, { ...request, ...desired, generations, state }, tasks);
  if (request.kept)
    rejectOutdatedPlan(request.kept, planned.plan, computePlanDigest(opened.config, desired.rendered.fileSets));

  warnOfPlan(run, planned, connections.unreachable);
  if (desired.unverified && !planChanges(planned.plan)) warnOfMissingServingCerts(run, desired.unverified.uncertified);
  // `resolveDesiredState` returns the same object unless it had to render again with data from the nodes
  return { ...planned, isComplete: desired.rendered === rendered };
}

/** Reports what would stop `apply`, and what it would not repair. */
function warnOfPlan({ warn }: Run, planned: PlanWithTasks, unreachable: ReadonlyMap<string, BootstrapError>): void {
  for (const [node, error] of unreachable) {
    if (!planned.input.unreached.has(node)) warn(`${node}: ${errorTextOn(node, error)}`, withSlowHint(error.timedOut));
  }
  for (const blocker of planned.blockers) warn(blocker);
  if (planned.losses.length && !planned.input.workspace.acceptsLosses) {
    const lines = ['this change needs --accept-losses:', ...lossLines(planned.losses)];
    warn(lines.join('\n  '), howToSave(planned.losses).join('\n  '));
  }

  const failing = planned.plan.problems.filter(({ causedBy }) => !causedBy).length;
  if (failing) warn(`the cluster has ${count(failing, 'problem')} that this plan does not repair`);
}

async function resolveDesiredState(
  run: Run,
  { chosen, dropEndpoint: drop, frozen }: PlanClusterRequest,
  opened: ConnectedCluster,
  state: ClusterState,
): Promise<DesiredState> {
  const known = frozen ? await withNewerCertificates(opened) : opened;
  const desired = await resolveEndpoints(run, { ...known, chosen, drop, state });
  return withoutEarlyChecks(opened.config, desired, state);
}

function rejectOutdatedPlan(
  { file, plan }: NonNullable<ApplyClusterRequest['kept']>,
  currentPlan: Plan,
  digest: string,
): void {
  const differences = changesSincePlan(plan, currentPlan, digest);
  if (!differences.length) return;
  const message = [`the plan in ${file} is out of date:`, ...differences.map((line) => `  ${line}`)].join('\n');
  throw new BootstrapError('refused', message, { hint: `run ${suggest('bootstrap plan')} again` });
}

/** Rejects a saved plan if applying it would issue certificates that the plan did not show. */
async function rejectUnplannedPkiChanges(
  workspace: Workspace,
  config: CheckedCluster,
  options: RenderDirectoryOptions,
): Promise<void> {
  const { pki: pkiChanges } = await renderClusterDirectory(workspace, config, { ...options, dryRun: true });
  const [first] = pkiChanges;
  if (!first) return;

  const message = `the plan is out of date: ${first.path} would be reissued`;
  throw new BootstrapError('refused', message, {
    hint: `run ${suggest('bootstrap render')}, then ${suggest('bootstrap plan')} again`,
  });
}

/** Maximum number of files in a message. */
const MAX_LISTED_FILES = 12;

/**
 * For `--frozen`: without these files, the next run could not manage the cluster any more.
 * @throws BootstrapError `refused` if files in `pki/` are missing or out of date
 */
function rejectUnsavedPkiFiles({ unsaved }: RenderedDirectory): void {
  if (!unsaved.length) return;
  const more = unsaved.length > MAX_LISTED_FILES ? [`and ${unsaved.length - MAX_LISTED_FILES} more`] : [];
  const files = [...unsaved.slice(0, MAX_LISTED_FILES), ...more];
  const message = ['--frozen: these files must be created or updated first:', ...files].join('\n  ');
  throw new BootstrapError('refused', message, {
    hint: `run ${suggest('bootstrap render')}, and commit cluster.yaml and pki/`,
  });
}
