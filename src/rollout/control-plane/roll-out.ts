import { disarmWhere } from '../../clients/etcd-client.ts';
import { NO_SPACE } from '../../health/etcd/quorum.ts';
import { runningWith } from '../../rules/running.ts';
import { BootstrapError } from '../../util/errors.ts';
import { resolvesNoSpaceAlarm } from '../evidence/quota.ts';
import { changesOtherThanRenewal } from '../plan/expired.ts';
import { nodeChanges } from '../plan/has-changes.ts';
import { modeOf } from '../plan/mode.ts';
import { observedDigest } from '../plan/plan-document.ts';
import { onlyRenews } from '../plan/pod-restarts.ts';
import type { Plan } from '../plan/types.ts';
import { type RevisionStep, replacesExistingFiles, stageNodeRevision } from '../step.ts';
import { type PlannedNode, survey } from '../survey.ts';
import { takeSteps } from '../take-steps.ts';
import { startAllAtOnce } from './all-at-once.ts';
import { moveMember, promoteRunningLearner, removeEtcdMember } from './change-members.ts';
import { etcdMinorUpgrades } from './etcd-minor-upgrade.ts';
import type { ApplyContext, Observer } from './observer.ts';
import { type Planned, planAll, type RolloutRequest } from './plan.ts';
import { checkRolledBack, rollBackUnconfirmed } from './roll-back-unconfirmed.ts';
import { findRollbackGuards } from './rollback-guards.ts';
import { type ControlPlaneStep, rollingSteps } from './steps.ts';

/**
 * Carries out the plan of the control-plane nodes (`plan.ts`): changes the etcd members, copies the new revisions to
 * the nodes, and activates them one node at a time (`steps.ts`) or on all together (`all-at-once.ts`).
 */

/**
 * Carries out a plan. Unfinished revisions of an earlier run are completed if they are still desired, and rolled back first if
 * not.
 * @throws BootstrapError `refused` if the cluster has changed since it was planned; `failed` if a node does not become ready
 */
export async function rollOutPlan(
  context: ApplyContext,
  originalRequest: RolloutRequest,
  originalPlan: Planned,
): Promise<void> {
  const began = performance.now();
  const rolledBack = await rollBackUnconfirmed(context, originalRequest, originalPlan);
  const planned = rolledBack ? await planAll(originalRequest, context.observer) : originalPlan;
  const request = { ...originalRequest, controlPlane: planned.controlPlane };
  const { plan, members } = planned;

  for (const node of planned.controlPlane) if (members.misplaced.includes(node.name)) await moveMember(context, node);
  for (const member of members.dead) await removeEtcdMember(context, member);

  const steps = await stageRevisions(context, request, planned);
  for (const joining of members.joining) {
    // a learner is normally promoted in the step of its node. A node that got its files from user-data has no step
    const hasStep = steps.some((step) => step.joining === joining);
    if (joining.member && !hasStep) await promoteRunningLearner(context, joining);
  }

  if (plan.mode === 'rolling') await takeSteps(rollingSteps(context, request, steps), context.signal);
  else if (steps.length) {
    await rejectIfRunning(context, request, plan, steps);
    await startAllAtOnce(context, steps, plan.mode);
  }

  if (steps.some(({ raisesQuota }) => raisesQuota)) await clearNoSpace(context, request);
  // not earlier: an etcd member that was rolled back may need one that only becomes ready in this rollout
  if (rolledBack) await checkRolledBack(context, planned, rolledBack, began);
}

/** Clears etcd's NOSPACE alarm after the last step: a member whose quota is still too small would raise it again with the next write. */
async function clearNoSpace({ observer, onEvent }: ApplyContext, { cluster }: RolloutRequest): Promise<void> {
  await observer.changeMembers((etcd) => disarmWhere(etcd, ({ alarm }) => alarm === NO_SPACE));
  onEvent({ kind: 'object', object: `the alarm NOSPACE of ${cluster}`, what: 'was cleared' });
}

/** Copies the revisions to the nodes that change. */
async function stageRevisions(
  context: ApplyContext,
  request: RolloutRequest,
  { plan, survey, nodes, members, change }: Planned,
): Promise<readonly ControlPlaneStep[]> {
  const changingNodes = nodes.filter((each) => nodeChanges(each.plan));
  if (!changingNodes.length) return [];

  const minorUpgrades = await etcdMinorUpgrades(survey, changingNodes, ({ node }) => runningWith(node.fileSet));
  const steps = await Promise.all(
    changingNodes.map(async (planned, i): Promise<ControlPlaneStep> => {
      const { name } = planned.node;
      const staged = await stageNodeRevision(context, planned, request.deliver);
      const hasRollbackTarget = await hasWorkingFiles(planned);
      const joining = members.joining.find(({ node }) => node === name);
      const isStuck = survey.stuck.has(name) && planned.plan.recorded;
      const raisesQuota = resolvesNoSpaceAlarm(survey.view.etcd, planned.running, runningWith(planned.node.fileSet));
      const findGuards = () => findRollbackGuards(change, planned, changingNodes.slice(0, i + 1));
      const failing = await findKeptFailures(context.observer, planned);

      return {
        ...staged,
        failing,
        hasRollbackTarget,
        findGuards,
        minorUpgrade: minorUpgrades.get(name),
        joining,
        isStuck,
        raisesQuota,
      };
    }),
  );

  context.onEvent({ kind: 'order', nodes: steps.map(({ node }) => node.name), allAtOnce: plan.mode !== 'rolling' });
  return steps;
}

/**
 * A node can keep a revision although it has failed (`keepStep`). If such a node now only gets renewed certificates, this
 * returns the components that already fail, so that the step's readiness checks ignore them. Empty for all other nodes.
 */
async function findKeptFailures(
  observer: Observer,
  { node, plan, facts, expired }: PlannedNode,
): Promise<readonly string[]> {
  const isKept = facts.revisions.some(({ number, takenBack }) => number === facts.current && takenBack);
  if (!isKept || expired.certificates.length || !onlyRenews(plan)) return [];

  const { controllerManager, scheduler } = await observer.readiness(await observer.asFound(node));
  const failing: string[] = [];
  if (controllerManager) failing.push('kube-controller-manager');
  if (scheduler) failing.push('kube-scheduler');
  return failing;
}

/** Whether the node has a previous state that is worth rolling back to. */
export const hasWorkingFiles = async (planned: PlannedNode): Promise<boolean> =>
  (await replacesExistingFiles(planned, 'manifest')) && !onlyReplacesExpired(planned) && !onlyRestoresFiles(planned);

/** A step that only replaces expired certificates. Rolling it back would not help. */
const onlyReplacesExpired = ({ plan, expired }: PlannedNode): boolean =>
  expired.certificates.length > 0 && !changesOtherThanRenewal(plan).length;

/** A step that only restores missing files. Rolling it back would not help. */
function onlyRestoresFiles({ plan: { changes, drift } }: PlannedNode): boolean {
  const isMissing = (path: string) => drift.some((each) => each.path === path && each.what === 'missing');
  return changes.length > 0 && changes.every(({ kind, path }) => kind === 'create' && isMissing(path));
}

/**
 * Before all control-plane nodes are updated at once, checks again that no member or kube-apiserver has started since the plan
 * was made. The confirmation prompt may have waited for hours, and machines may have been powered on again.
 */
async function rejectIfRunning(
  context: ApplyContext,
  request: RolloutRequest,
  plan: Plan,
  steps: readonly RevisionStep[],
) {
  const { nodes, situation } = await survey(request, context.observer);
  const changedSincePlan = steps.filter(({ node, plan: { observed } }) => {
    const found = nodes.get(node.name)?.facts;
    return !found || observedDigest(found, node.fileSet) !== observed;
  });

  // a renewal restarts no pods, so it is safe in any state
  const hasStarted = modeOf(situation, plan.nodes, request) !== plan.mode && plan.mode !== 'renewal';
  if (!hasStarted && !changedSincePlan.length) return;

  const message = hasStarted
    ? 'the control plane has started since this was planned, so its nodes must not be restarted all at once'
    : `${changedSincePlan.map(({ node }) => node.name).join(', ')} changed since this was planned`;
  const hint = 'run the command again: it creates a new plan';
  throw new BootstrapError('refused', message, { hint });
}
