/**
 * Installs the files of one rotation phase over SSH (see rotate.ts), with the tasks of `apply`. Also checks that it
 * would change nothing else.
 */

import { allNodes, type ClusterNode } from '../../config/cluster.ts';
import type { Journal } from '../../pki/rotation/journal.ts';
import { nodeChanges, plansInFileOrder } from '../../rollout/plan/has-changes.ts';
import type { NodePlan } from '../../rollout/plan/types.ts';
import { isOfPki } from '../../rules/renewal.ts';
import type { Connections } from '../../session/connections.ts';
import {
  beginChange,
  compareWithNodeRecords,
  NO_LOCKS,
  type OpenRequest,
  openChange,
  type Session,
} from '../../session/session.ts';
import { suggest } from '../../util/advice.ts';
import { BootstrapError } from '../../util/errors.ts';
import { updateControlPlane, updateControlPlaneFiles } from '../apply/control-plane/update.ts';
import { deleteRevisionsWithOldKeys } from '../apply/finish/old-revisions.ts';
import { renewPodServerCertificate } from '../apply/finish/published-pods.ts';
import { storeDirectoryInSecret } from '../apply/finish/stored-directory.ts';
import { publishTrustedCasAndKeys } from '../apply/objects/api-objects.ts';
import { planTasks } from '../apply/plan.ts';
import { prePullStaticPodImages } from '../apply/prepare/images.ts';
import { checkPodStartsForRotation } from '../apply/prepare/pod-starts.ts';
import { uploadDirectoryAfterChange } from '../apply/record/bucket.ts';
import { recordGeneration } from '../apply/record/generation.ts';
import { runTasks } from '../apply/run-tasks.ts';
import type { PhaseListBuilder, Task } from '../apply/task.ts';
import { updateWorkerNodes } from '../apply/workers/update.ts';
import { withoutEarlyChecks } from '../desired/kubelet-certificates.ts';
import type { RotationContext, RotationRun } from './context.ts';
import { hasSettingsDigest, otherChanges, settingsDigest, withPhaseFiles } from './phase-files.ts';
import { pollingNodes } from './pod-server.ts';

type Opening = Pick<OpenRequest, 'rendering' | 'onRendered'> & { readonly workers?: readonly string[] };

/** Opens the cluster for a rotation. All control-plane nodes must be reachable; workers need not be. */
export function openControlPlane(run: RotationRun, { workers: others = [], ...rendering }: Opening): Promise<Session> {
  const { workspace, config } = run;
  const needed = new Set(config.cluster.controlPlaneNodes.map(({ name }) => name));
  const machines = new Set([...needed, ...others, ...pollingNodes(config.cluster, run.settings.subjects)]);
  return openChange(run, { workspace, config, ...rendering, needed, machines, locks: NO_LOCKS });
}

const rejectDownControlPlane: Task = () => ({
  check: ({ mode }) => {
    if (mode === 'rolling') return;
    throw new BootstrapError('refused', 'the control plane is down: a rotation needs a healthy one', {
      hint: `${suggest('bootstrap status')} shows the problem; ${suggest('bootstrap apply')} starts it with the files of this phase`,
    });
  },
});

/** What each phase of a rotation does, in this order. */
const TASKS_OF_PHASE: ReturnType<PhaseListBuilder> = [
  { name: 'check', tasks: [rejectDownControlPlane] },
  { name: 'prepare', tasks: [prePullStaticPodImages, checkPodStartsForRotation] },
  // the directory is uploaded before the nodes take snapshots that need the new keys
  { name: 'record', tasks: [uploadDirectoryAfterChange, recordGeneration] },
  { name: 'control-plane', tasks: [updateControlPlaneFiles] },
  { name: 'objects', tasks: [publishTrustedCasAndKeys] },
  { name: 'workers', tasks: [updateWorkerNodes] },
  { name: 'finish', tasks: [deleteRevisionsWithOldKeys, renewPodServerCertificate, storeDirectoryInSecret] },
];

/**
 * Installs the files of the current phase on these nodes.
 * @returns nodes that became unreachable, with the reason
 */
export async function applyPhase(
  context: RotationContext,
  nodes: readonly Pick<ClusterNode, 'name'>[],
): Promise<ReadonlyMap<string, BootstrapError>> {
  const { run, rendered, connections } = context;
  const chosen = new Set(nodes.map(({ name }) => name));
  const { workspace, config, settings, show } = run;
  const { times, force } = settings;
  // the user has confirmed all phases at the beginning
  const request = { workspace, config, chosen, times, force, show, confirm: async () => undefined };
  // workers that are not chosen may be unreachable
  const ignored = new Set(connections.workers.map(({ name }) => name).filter((name) => !chosen.has(name)));

  await using change = await beginChange(run, { workspace, rendered, connections }, { ignored });
  const phaseConnections = await withPhaseFiles(connections, chosen, context.journal);
  const desired = await desiredState(context, phaseConnections);
  const { unreached } = await runTasks(run, request, change, desired, TASKS_OF_PHASE);
  return unreached;
}

const desiredState = ({ run, rendered }: RotationContext, connections: Connections) =>
  withoutEarlyChecks(run.config, { rendered, connections, endpoints: undefined });

/**
 * Plans what `apply` would change on these nodes with the files of the current phase.
 * @param onlyFiles plan only the file changes of the phase itself, as `applyPhase` would make them
 */
async function planPhase(context: RotationContext, nodes: readonly ClusterNode[], onlyFiles = false) {
  const { run, rendered, connections: all, journal } = context;
  const { workspace, config } = run;
  const chosen = new Set(nodes.map(({ name }) => name));
  const connections = onlyFiles ? await withPhaseFiles(all, chosen, journal) : all;
  const desired = await desiredState(context, connections);
  const generations = await compareWithNodeRecords(connections.controlPlane, rendered);

  const tasks = [
    { name: 'control-plane', tasks: [onlyFiles ? updateControlPlaneFiles : updateControlPlane] },
    { name: 'workers', tasks: [updateWorkerNodes] },
  ] as const;
  return planTasks(run, { ...desired, workspace, config, chosen, generations }, tasks);
}

/** Whether the phases of a rotation would install, need or disturb a part of this plan. */
function concernsRotation({ encryption }: Journal, { changes, unfinished }: NodePlan): boolean {
  // a new static pod may be the KMS plugin
  const addsPod = changes.some(({ kind, effect }) => kind === 'create' && effect.kind === 'manifest');
  if (unfinished !== undefined || (encryption && addsPod)) return true;
  return changes.some(({ path, kind }) => kind !== 'remove' && isOfPki(path));
}

/**
 * A rotation may only start in a healthy cluster without other pending changes. Then any later problem is caused by the
 * rotation, and its phases change nothing else.
 *
 * If the cluster file has a setting that needs an entry in `spec.exceptions`, the user cannot run `apply` first. Pending
 * changes are then tolerated, unless they concern the rotation.
 * @throws BootstrapError `refused` with the reasons
 */
export async function rejectIfUnhealthy(context: RotationContext): Promise<void> {
  const { cluster, warnings } = context.run.config;
  const canApply = !warnings.some(({ unsafe }) => unsafe);
  // a journal without a digest of the settings is from an earlier version. The nodes still have the files that it rendered, so other
  // differences are ignored
  const onlyFiles = !hasSettingsDigest(context.journal);
  const { plan, input, blockers } = await planPhase(context, allNodes(cluster), onlyFiles);
  const changingPlans = onlyFiles
    ? []
    : plansInFileOrder(plan).filter((each) => (canApply ? nodeChanges(each) : concernsRotation(context.journal, each)));
  const changing = [...new Set([...changingPlans.map(({ node }) => node), ...plan.members.map(({ name }) => name)])];

  const controlPlaneNames = cluster.controlPlaneNodes.map(({ name }) => name);
  const { readyApis, etcd } = input.controlPlane?.survey.situation ?? {};
  const notReady = controlPlaneNames.filter((node) => !readyApis?.has(node));
  const unhealthy = etcd ? controlPlaneNames.filter((node) => !etcd.healthy.has(node)) : [];

  const problems: string[] = [];
  if (changing.length)
    problems.push(
      `${changing.join(', ')}: differs from the cluster file; ${suggest('bootstrap plan')} shows the changes`,
    );
  if (notReady.length) problems.push(`${notReady.join(', ')}: the apiserver is not ready`);
  if (unhealthy.length) problems.push(`${unhealthy.join(', ')}: the etcd member is not healthy`);
  problems.push(...blockers);
  if (!problems.length) return;

  const applyFirst = canApply
    ? `run ${suggest('bootstrap apply')} first`
    : `undo your edit of the cluster file, or apply it with the missing exception. ${suggest('bootstrap certs renew --apply')} installs changed certificates`;
  throw new BootstrapError('refused', ['a rotation can only start in a healthy cluster:', ...problems].join('\n  '), {
    hint: changing.length ? applyFirst : `${suggest('bootstrap status')} shows more`,
  });
}

/**
 * If the cluster file has changed since the rotation began, the next phases could apply changes that the user has not reviewed.
 * @throws BootstrapError `refused` if it has changed, and the nodes do not have the files of the current phase
 */
export async function rejectOtherChanges(context: RotationContext): Promise<void> {
  const { run, connections, journal } = context;
  const { cluster } = run.config;
  if (!hasSettingsDigest(journal) || journal.settings === settingsDigest(cluster, journal.subjects)) return;

  await Promise.all(connections.controlPlane.map((node) => connections.observer.refresh(node)));
  const { plan } = await planPhase(context, cluster.controlPlaneNodes);
  const changing = plansInFileOrder(plan)
    .filter(nodeChanges)
    .map(({ node }) => node);
  if (changing.length) throw otherChanges(changing);
}
