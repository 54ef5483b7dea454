import { existsSync, readFileSync } from 'node:fs';
import { resolve } from 'node:path';
import { allNodes, type Cluster } from '../../config/cluster.ts';
import { decodeText } from '../../config/read/read-file.ts';
import type { RenderedDirectory } from '../../directory/cluster-directory.ts';
import { chosenNodes, selectNodes } from '../../directory/select-nodes.ts';
import { planChanges } from '../../rollout/plan/has-changes.ts';
import { planData } from '../../rollout/plan/plan-data.ts';
import { planDocument } from '../../rollout/plan/plan-document.ts';
import type { Plan } from '../../rollout/plan/types.ts';
import { suggest } from '../../util/advice.ts';
import { writeFileAtomic } from '../../util/atomic-file.ts';
import { BootstrapError, EXIT_STATUS } from '../../util/errors.ts';
import { thisUser } from '../../util/lock.ts';
import { shellQuoted } from '../../util/posix-quote.ts';
import { count } from '../../util/text.ts';
import type { PlanClusterRequest } from '../../workflows/apply/apply.ts';
import { planCluster } from '../../workflows/apply/apply.ts';
import { APPLY, buildFrozenApplyPhases } from '../../workflows/apply/phases.ts';
import { computePlanDigest } from '../../workflows/apply/plan.ts';
import { planThroughApi } from '../../workflows/apply/plan-through-api.ts';
import type { PhaseListBuilder } from '../../workflows/apply/task.ts';
import { planKeepingEmulation } from '../../workflows/upgrade/emulation.ts';
import type { PLAN_OPTIONS } from '../definitions/change.ts';
import type { Parsed } from '../option-table.ts';
import { reportDiagnostics } from '../output/format.ts';
import { planText } from '../output/plan-text.ts';
import { type ApplyOptions, exitStatusWithSkipped } from '../rollout/rollout-request.ts';
import { withRun } from '../run.ts';
import { type OpenedCluster, openCluster } from '../workspace.ts';
import { planCopy } from './script.ts';

type PlanOptions = ApplyOptions & Pick<PlanClusterRequest, 'kept'> & Parsed<typeof PLAN_OPTIONS>;

/** `plan`: shows what `apply` would change. Returns 2 if there are changes. */
export async function plan({ kubeconfig, ...options }: PlanOptions): Promise<number> {
  if (options.base !== undefined) return (await import('./plan-base.ts')).planBase(options.base, options);
  if (options.beforeCopy) return planCopy({ ...options, kubeconfig });
  if (options.from !== undefined) throw new BootstrapError('usage', '--from needs --before-copy');
  if (kubeconfig !== undefined) return planWithKubeconfig(kubeconfig, options);

  const opened = await openCluster(options);
  return planOpened(opened, options, (run, request) => planKeepingEmulation(run, request, options));
}

/** `plan --kubeconfig`: uses only the API, without SSH and keys. */
async function planWithKubeconfig(kubeconfig: string, options: PlanOptions): Promise<number> {
  const { io, workspace, config, cluster } = await openCluster({ ...options, kubeconfig });
  reportDiagnostics(config.warnings, io);
  const chosen = chosenNodes(cluster, options.node);
  const found = await withRun(io, { command: 'bootstrap plan' }, (run) =>
    planThroughApi(run, { workspace, config, chosen, kubeconfig }),
  );

  showPlan(found, [], { io, workspace });
  for (const text of found.needsApply ?? []) io.warn(`copying files cannot change ${text}`);
  // an outdated cluster directory counts as a difference too, so that a CI job does not stay green
  return planChanges(found) || found.outdated ? EXIT_STATUS.difference : 0;
}

function showPlan(
  found: Plan,
  unreached: readonly string[],
  { io, workspace }: Pick<OpenedCluster, 'io' | 'workspace'>,
): void {
  io.result({ ...planData(found), unreached }, () => planText(found, io, workspace.show(workspace.clusterFile)));
}

/** The tasks that `apply` runs with these options, unless the caller has passed its own. */
export const tasksFor = ({ tasks, frozen, allowOlder = false }: ApplyOptions): PhaseListBuilder =>
  tasks ?? (frozen ? buildFrozenApplyPhases({ allowOlder }) : APPLY);

const WITHOUT_MACHINES = `Without machines, ${suggest('bootstrap render --dry-run')} shows the changes of the files.`;

/** `plan` for a loaded cluster. */
export async function planOpened(opened: OpenedCluster, options: PlanOptions, workflow = planCluster): Promise<number> {
  const { io, workspace, config, cluster } = opened;
  const { out, frozen } = options;

  const showRendered = ({ warnings, pki }: RenderedDirectory) => {
    reportDiagnostics([...config.warnings, ...warnings], io);
    // `pki` lists the certificates and keys that `apply` would issue first; a plan creates them only in memory
    if (!pki.length || frozen) return;
    const what = `${count(pki.length, 'certificate or key', 'certificates or keys')} must be issued first`;
    const hint = `run ${suggest('bootstrap render')}, then plan again`;
    if (out !== undefined) throw new BootstrapError('refused', `${what}, so this plan cannot be saved`, { hint });
    io.note(
      `${what}; ${suggest('bootstrap render --dry-run')} lists them. This plan shows them with temporary fingerprints.`,
    );
  };

  const settings = { ...options, tasks: tasksFor(options) };
  const request = { ...settings, workspace, config, ...selectNodes(cluster, options.node), showRendered };
  const found = await withRun(io, { command: 'bootstrap plan' }, (run) => workflow(run, request)).catch(
    (error: unknown) => {
      if (error instanceof BootstrapError && error.code === 'unreachable') io.note(WITHOUT_MACHINES);
      throw error;
    },
  );

  if (out !== undefined) {
    if (!found.isComplete) throw cannotSaveError();
    const clusterDigest = computePlanDigest(config, found.input.rendered.fileSets);
    const origin = { clusterDigest, at: new Date().toISOString(), by: thisUser() };
    await writeFileAtomic(resolve(out), planDocument(found.plan, origin), 0o600);
    io.note(
      `saved to ${out}; ${suggest(`bootstrap apply ${out}`)} applies exactly this plan, or fails if anything has changed`,
    );
  }

  showPlan(found.plan, [...found.input.unreached.keys()], opened);
  return exitStatusWithSkipped(io, found.input.unreached, planChanges(found.plan) ? EXIT_STATUS.difference : 0);
}

/** The plan depends on old API endpoints that were found in the cluster, and only `apply` adds these to the cluster directory. */
function cannotSaveError(): BootstrapError {
  const what =
    'the cluster has old API endpoints that this cluster directory does not list, so this plan cannot be saved';
  return new BootstrapError('refused', what, {
    hint: `run ${suggest('bootstrap plan')} without --out to see the plan; ${suggest('bootstrap apply')} adds the endpoints to the directory`,
  });
}

/**
 * Reads a plan file.
 * @throws BootstrapError `usage` if it does not exist, with a hint if the argument is a node name
 */
export function readPlanFile(path: string, cluster: Cluster): string {
  if (!existsSync(path)) {
    const isNode = allNodes(cluster).some(({ name }) => name === path);
    if (isNode)
      throw new BootstrapError('usage', `${path} is a node, not a plan file`, {
        hint: `use ${suggest(`bootstrap apply --node ${path}`)} to update only this node`,
      });
    throw new BootstrapError('usage', `${path}: file not found`, {
      hint: `create it with ${suggest('bootstrap plan --out plan.json')}`,
    });
  }

  const text = decodeText(readFileSync(path));
  if (/^kind: *["']?Cluster["']?\s*$/m.test(text))
    throw new BootstrapError('usage', `${path} is a cluster file, not a plan file`, {
      hint: `${suggest('bootstrap apply')} applies cluster.yaml of the cluster directory; for a different file, add --file ${shellQuoted(path)}`,
    });
  return text;
}
