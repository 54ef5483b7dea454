import { NO_SCHEDULABLE_NODE } from '../../health/schedulable.ts';
import { chosenNodes } from '../../operation/nodes.ts';
import { allPlans, planChanges } from '../../rollout/plan/has-changes.ts';
import { readPlanDocument } from '../../rollout/plan/plan-document.ts';
import type { Plan } from '../../rollout/plan/types.ts';
import { type ApplyClusterRequest, apply as applyNow } from '../../workflows/apply/apply.ts';
import { applyWithEmulation } from '../../workflows/upgrade.ts';
import type { Io } from '../io.ts';
import { awaitNewMachines, checkSshOptions, hasSshOptions, type SshOptions } from '../new-machines.ts';
import { appliedData, appliedText } from '../output/apply-text.ts';
import { reportFaults, wrap } from '../output/format.ts';
import { noteRendered } from '../output/render-text.ts';
import { objectsAlone } from '../rollout/apply-objects.ts';
import {
  type ApplyOptions,
  exitStatusWithSkipped,
  rolloutRequest,
  rolloutTimes,
  withRollout,
} from '../rollout/rollout-request.ts';
import { keyProgress, type OpenedCluster, openCluster } from '../workspace.ts';
import { plan, readPlanFile } from './plan.ts';

/** `apply`: applies the cluster file, or a saved plan if nothing has changed since. */
export async function apply(options: ApplyOptions & SshOptions, planFile?: string): Promise<number> {
  if (options.objects) return objectsAlone(options, planFile);
  // check the options before reading any files
  rolloutTimes(options);
  checkSshOptions(options);
  if (options.dryRun) {
    if (hasSshOptions(options)) await awaitNewMachines(await openCluster(options), options);
    return plan(options);
  }
  const opened = await openCluster(options);
  await awaitNewMachines(opened, options);
  if (planFile === undefined)
    return applyOpened(opened, options, (run, request) => applyWithEmulation(run, request, options));
  const kept = { file: planFile, plan: await readPlanDocument(readPlanFile(planFile, opened.cluster), planFile) };
  const node = options.node ?? kept.plan.nodes.map((each) => each.node);
  const deleted = kept.plan.objects?.filter(({ kind }) => kind === 'delete').map(({ object }) => object);
  const loaded = { ...opened.loaded, prunes: (object: string) => deleted?.includes(object) === true };
  // passing a reviewed plan is the confirmation
  return applyOpened({ ...opened, loaded }, { ...options, node, yes: true }, (run, request) =>
    applyNow(run, { ...request, kept }),
  );
}

/** `apply` for a loaded cluster. @param workflow applies the changes, and may do more */
export async function applyOpened(
  opened: OpenedCluster,
  options: ApplyOptions,
  workflow: typeof applyNow = applyNow,
): Promise<number> {
  const { io, loaded, cluster } = opened;
  const chosen = chosenNodes(cluster, options.node);
  const { frozen = false } = options;
  const request: ApplyClusterRequest = {
    ...rolloutRequest(opened, options, chosen),
    frozen,
    allowsOlder: options.allowOlder,
    dropEndpoint: options.dropEndpoint,
    force: options.force === true,
    tasks: options.tasks,
    onKey: keyProgress(io),
    showRendered: (rendered) => {
      io.progress('');
      reportFaults([...loaded.warnings, ...rendered.warnings], io);
      if (!frozen) noteRendered(io, rendered);
    },
  };
  const applied = await withRollout(opened, 'bootstrap apply', frozen, (run) => workflow(run, request));
  // if there are changes, their plan lists these files
  if (!planChanges(applied.plan)) warnOfStrays(io, applied.plan);
  if (!options.isStep || !io.isData) io.result(appliedData(applied), () => appliedText(applied, opened));
  if (applied.lacksSchedulableNode) io.note(wrap(NO_SCHEDULABLE_NODE, io).join('\n'));
  return exitStatusWithSkipped(io, applied.unreached, 0);
}

function warnOfStrays(io: Io, plan: Plan): void {
  for (const { node, strays } of allPlans(plan))
    for (const path of strays) io.warn(`${node}: the kubelet runs ${path}, which was not installed by bootstrap`);
}
