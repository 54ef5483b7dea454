import { NO_SCHEDULABLE_NODE } from '../../kubernetes/api/schedulable.ts';
import { planChanges, plansInFileOrder } from '../../rollout/plan/has-changes.ts';
import { readPlanDocument } from '../../rollout/plan/plan-document.ts';
import type { Plan } from '../../rollout/plan/types.ts';
import { rolloutTimes } from '../../session/rollout-times.ts';
import { BootstrapError } from '../../util/errors.ts';
import { type ApplyClusterRequest, applyCluster } from '../../workflows/apply/apply.ts';
import { addRolledBackChangeCheck } from '../../workflows/apply/check/rolled-back.ts';
import { applyKeepingEmulation } from '../../workflows/upgrade/emulation.ts';
import type { Io } from '../io.ts';
import { awaitNewMachines, checkSshOptions, hasSshOptions } from '../new-machines.ts';
import { appliedData, appliedText } from '../output/apply-text.ts';
import { reportDiagnostics, wrap } from '../output/format.ts';
import { noteRendered } from '../output/render-text.ts';
import { adviseKubelets } from '../rollout/advise-kubelets.ts';
import { objectsAlone } from '../rollout/apply-objects.ts';
import { type ApplyOptions, exitStatusWithSkipped, rolloutRequest, withRollout } from '../rollout/rollout-request.ts';
import { keyProgress, type OpenedCluster, openCluster } from '../workspace.ts';
import { plan, planOpened, readPlanFile, tasksFor } from './plan.ts';

/** `apply`: applies the cluster file, or a saved plan if nothing has changed since. */
export async function apply(options: ApplyOptions, planFile?: string): Promise<number> {
  if (options.objects) return objectsAlone(options, tasksFor(options), planFile);

  // check the options before reading any files
  rolloutTimes(options);
  checkSshOptions(options);

  if (options.dryRun && planFile === undefined) {
    if (hasSshOptions(options)) await awaitNewMachines(await openCluster(options), options);
    return plan(options);
  }

  const opened = await openCluster(options);
  await awaitNewMachines(opened, options);
  const tasks = addRolledBackChangeCheck(tasksFor(options), options);

  if (planFile !== undefined) return applySavedPlan(opened, { ...options, tasks }, planFile);

  let hasFinishedUpgrade = false;
  const status = await applyOpened(opened, { ...options, tasks }, async (run, request) => {
    const applied = await applyKeepingEmulation(run, request, options);
    hasFinishedUpgrade = applied.plan.emulationEnd !== undefined;
    return applied;
  });
  if (hasFinishedUpgrade) await noteFinishedUpgrade(opened);
  return status;
}

async function noteFinishedUpgrade(opened: OpenedCluster): Promise<void> {
  opened.io.note(`the upgrade to ${opened.cluster.version.text} is finished, and can no longer be undone`);
  // the change has succeeded, so missing advice must not fail the command
  await adviseKubelets(opened).catch((error: unknown) => {
    if (!(error instanceof BootstrapError)) throw error;
    opened.io.warn(`the versions of the kubelets are unknown: ${error.message}`);
  });
}

async function applySavedPlan(opened: OpenedCluster, options: ApplyOptions, file: string): Promise<number> {
  const saved = { file, plan: await readPlanDocument(readPlanFile(file, opened.cluster), file) };
  const nodeNames = options.node ?? saved.plan.nodes.map((each) => each.node);
  // prune only the objects that the saved plan deletes
  const deleted = saved.plan.objects?.filter(({ kind }) => kind === 'delete').map(({ object }) => object);
  const config = { ...opened.config, prunes: (object: string) => deleted?.includes(object) === true };

  if (options.dryRun) return planOpened({ ...opened, config }, { ...options, node: nodeNames, kept: saved });
  // passing a reviewed plan is the confirmation
  return applyOpened({ ...opened, config }, { ...options, node: nodeNames, yes: true }, (run, request) =>
    applyCluster(run, { ...request, kept: saved }),
  );
}

/**
 * Applies a cluster that is already loaded, and prints the result. Other commands use this too.
 * @param workflow applies the changes, and may do more
 */
export async function applyOpened(
  opened: OpenedCluster,
  options: ApplyOptions,
  workflow: typeof applyCluster,
): Promise<number> {
  const { io, config } = opened;
  const { frozen, dropEndpoint, force, retry, renewal } = options;
  const warnings = new Set<string>();
  // `isStep`: a command such as `upgrade` has several steps, and this is not the last. Worker pools are replaced only once, after
  // the last step, so the plans of earlier steps do not list them.
  const toShow = (plan: Plan): Plan => (options.isStep ? { ...plan, pools: [] } : plan);
  const rollout = rolloutRequest(opened, options);
  const request: ApplyClusterRequest = {
    ...rollout,
    show: (plan, unreached) => rollout.show(toShow(plan), unreached),
    frozen,
    dropEndpoint,
    force,
    retry,
    renewal,
    skipWorkChecks: options.skipWorkChecks || (retry && force),
    tasks: tasksFor(options),
    onKey: keyProgress(io),
    showRendered: (rendered) => {
      io.progress('');
      reportDiagnostics([...config.warnings, ...rendered.warnings], io);
      for (const { message } of rendered.warnings) warnings.add(message);
      if (!frozen) noteRendered(io, rendered);
    },
  };

  const applied = await withRollout(opened, 'bootstrap apply', frozen === true, (run) => workflow(run, request));

  // a plan with changes has already listed the unmanaged manifests
  if (!planChanges(applied.plan)) warnOfUnmanagedPods(io, applied.plan);
  const data = { ...appliedData(applied), warnings: [...warnings] };
  // with `-o json`, only the last step of a command prints a result
  const shown = { ...applied, plan: toShow(applied.plan) };
  if (!options.isStep || !io.isData) io.result(data, () => appliedText(shown, opened));
  if (applied.lacksSchedulableNode) io.note(wrap(NO_SCHEDULABLE_NODE, io).join('\n'));
  return exitStatusWithSkipped(io, applied.unreached, 0);
}

function warnOfUnmanagedPods(io: Io, plan: Plan): void {
  for (const { node, strays } of plansInFileOrder(plan))
    for (const path of strays) io.warn(`${node}: the kubelet runs ${path}, which was not installed by bootstrap`);
}
