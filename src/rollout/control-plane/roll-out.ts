import { disarmWhere } from '../../clients/etcd-client.ts';
import { ETCD_MANIFEST, type ManagedNode } from '../../health/connect/managed-node.ts';
import { NO_SPACE } from '../../health/etcd/quorum.ts';
import { manifestsOf } from '../../health/pods/desired.ts';
import type { Permit } from '../../machines/permit.ts';
import type { ManifestText } from '../../render/manifests/process.ts';
import { runningWith } from '../../rules/running.ts';
import { BootstrapError } from '../../util/errors.ts';
import { checkResult, retryable, type WaitOptions, waitFor } from '../../util/wait.ts';
import { disruptNode, only, withoutGates } from '../disrupt-node.ts';
import { commitStep, keepStep, rollBackUnwanted } from '../end-transaction.ts';
import { relievesAlarm } from '../evidence/quota.ts';
import { changesBesidesRenewal, expiredOn } from '../plan/expired.ts';
import { nodeChanges, unconfirmedIn } from '../plan/has-changes.ts';
import { modeOf } from '../plan/mode.ts';
import { observedDigest } from '../plan/plan-document.ts';
import { onlyRenews } from '../plan/pod-restarts.ts';
import type { Plan } from '../plan/types.ts';
import { describeUnhealthyRollback, isHealthyAfterRollback, reportRollback } from '../roll-back-node.ts';
import { type RevisionStep, replacesExistingFiles, type StepWithPermit, stageNodeRevision } from '../step.ts';
import { currentRevisionFiles, type PlannedNode, survey } from '../survey.ts';
import { interrupted, takeSteps } from '../take-steps.ts';
import { exceptionOf, startAllAtOnce } from './all-at-once.ts';
import { moveMember, promoteRunningLearner, removeEtcdMember } from './change-members.ts';
import { canDowngradeEtcd, type EtcdMinorUpgrade, etcdMinorUpgrades } from './etcd-minor-upgrade.ts';
import type { ApplyContext, Observer } from './observer.ts';
import { type Planned, planAll, type RolloutRequest } from './plan.ts';
import { findRollbackGuards } from './rollback-guards.ts';
import { type ControlPlaneStep, controlPlaneChecks, rollingSteps } from './steps.ts';
import { type Resolution, resolutionOf, type UnwantedRevision } from './unwanted-revision.ts';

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
      const hasBefore = await hasWorkingFiles(planned);
      const joining = members.joining.find(({ node }) => node === name);
      const isStuck = survey.stuck.has(name) && planned.plan.recorded;
      const raisesQuota = relievesAlarm(survey.view.etcd, planned.running, runningWith(planned.node.fileSet));
      const findGuards = () => findRollbackGuards(change, planned, changingNodes.slice(0, i + 1));
      const failing = await findKeptFailures(context.observer, planned);

      return {
        ...staged,
        failing,
        hasBefore,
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

/** The components that already fail on a node that has kept a failed revision, and now only gets renewed certificates. */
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
  expired.certificates.length > 0 && !changesBesidesRenewal(plan).length;

/** A step that only restores missing files. Rolling it back would not help. */
function onlyRestoresFiles({ plan: { changes, drift } }: PlannedNode): boolean {
  const isMissing = (path: string) => drift.some((each) => each.path === path && each.what === 'missing');
  return changes.length > 0 && changes.every(({ kind, path }) => kind === 'create' && isMissing(path));
}

/** Whether the revision that a rollback would restore contains certificates that have expired. */
async function hadExpired(planned: PlannedNode): Promise<boolean> {
  const fileSet = await currentRevisionFiles(planned);
  if (!fileSet) return false;
  return expiredOn({ fileSet, facts: planned.facts, contents: new Map(), kubeletIdentity: '' }).wanted.length > 0;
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
  const isAlive = modeOf(situation, plan.nodes, request) !== plan.mode && plan.mode !== 'renewal';
  if (!isAlive && !changedSincePlan.length) return;

  const message = isAlive
    ? 'the control plane has started since this was planned, so its nodes must not be restarted all at once'
    : `${changedSincePlan.map(({ node }) => node.name).join(', ')} changed since this was planned`;
  const hint = 'run the command again: it creates a new plan';
  throw new BootstrapError('refused', message, { hint });
}

/**
 * Checks nodes that were rolled back to the desired revision, because no later step checks them.
 * @param began `performance.now()`
 */
async function checkRolledBack(
  { observer, signal, onEvent }: ApplyContext,
  { nodes }: Planned,
  rolledBack: ReadonlyMap<string, boolean | undefined>,
  began: number,
): Promise<void> {
  const returned = nodes.filter(({ plan }) => rolledBack.has(plan.node) && !nodeChanges(plan));
  const isHealthy = async ({ node }: PlannedNode) =>
    rolledBack.get(node.name) ||
    (await isHealthyAfterRollback(controlPlaneChecks(observer, node, { heartbeat: false }), signal));

  // in parallel: etcd members may need each other
  const seen = await Promise.all(returned.map(async (each) => ({ ...each.plan, healthy: await isHealthy(each) })));
  const unhealthy = seen.filter(({ healthy }) => !healthy);
  if (unhealthy.length)
    throw new BootstrapError('failed', unhealthy.map(({ node }) => describeUnhealthyRollback(node, signal)).join('\n'));

  const seconds = (performance.now() - began) / 1000;
  for (const { node, currentRevision: revision } of seen)
    if (revision !== undefined) onEvent({ kind: 'committed', node, revision, seconds });
}

/**
 * Rolls back revisions that were never confirmed and are no longer desired.
 * @returns undefined if there were none; otherwise the nodes that were rolled back, and whether they are healthy again (undefined
 *   if not checked)
 */
async function rollBackUnconfirmed(context: ApplyContext, request: RolloutRequest, planned: Planned) {
  const { plan, survey, nodes } = planned;
  const { observer, signal } = context;
  const unconfirmedNodes = nodes.flatMap((each) => {
    const transaction = unconfirmedIn(each.facts);
    return transaction && transaction.digest !== each.node.digest ? [{ ...each, revision: transaction.to }] : [];
  });
  if (!unconfirmedNodes.length) return undefined;

  const rolledBack = new Map<string, boolean | undefined>();
  const isRolling = plan.mode === 'rolling';
  const minorUpgrades = await etcdMinorUpgrades(survey, unconfirmedNodes, ({ running }) => running);
  for (const [done, unconfirmed] of unconfirmedNodes.entries()) {
    const { node } = unconfirmed;
    const { name } = node;
    const remaining = unconfirmedNodes.slice(done).map((each) => each.node.name);
    if (signal.aborted) throw interrupted([], remaining);

    const resolution = resolutionOf(await inspectUnwanted(observer, unconfirmed, isRolling, minorUpgrades.get(name)));
    if (await commitOrKeep(context, unconfirmed, resolution)) continue;

    const isRolledBack = await rollBackUnlessHarmful(context, request, planned, unconfirmed);
    if (!isRolledBack) continue;

    await observer.refresh(node);
    // the old pods, not only the old files, must be back before another node is changed
    const checks = controlPlaneChecks(observer, node, { heartbeat: false });
    const healthy = isRolling ? await isHealthyAfterRollback(checks, signal) : undefined;
    rolledBack.set(name, healthy);
    if (healthy !== undefined) await reportRollback(context, name, healthy);
  }

  if (!isRolling) await awaitEtcdStop(context, unconfirmedNodes);
  return rolledBack;
}

type UnconfirmedNode = PlannedNode & { readonly revision: number };

const whyUnwanted = ({ revision }: UnconfirmedNode): string =>
  `revision ${revision} was never confirmed and is no longer desired`;

/** @returns false if the revision must be rolled back instead */
async function commitOrKeep(
  context: ApplyContext,
  unconfirmed: UnconfirmedNode,
  resolution: Resolution,
): Promise<boolean> {
  if (resolution === 'roll-back') return false;

  let isSettled = false;
  const settle = async (permit: Permit) => {
    isSettled = await commitIfReady(context, { ...unconfirmed, permit });
    if (isSettled || resolution !== 'commit-or-keep') return;

    // the desired revision follows in the normal order: not before all pending members have joined etcd
    await keepStep(context, { ...unconfirmed, permit }, [whyUnwanted(unconfirmed)]);
    isSettled = true;
  };
  await disruptNode(context, { node: unconfirmed.node.name, isMade: true, begin: only(settle) });
  return isSettled;
}

/** @returns false if the node keeps the revision, because a guard has rejected the rollback */
async function rollBackUnlessHarmful(
  context: ApplyContext,
  { nodes }: RolloutRequest,
  { plan, change }: Planned,
  unconfirmed: UnconfirmedNode,
): Promise<boolean> {
  const { node } = unconfirmed;
  const why = whyUnwanted(unconfirmed);

  let isKept = false;
  const rollBack = async (permit: Permit) => {
    context.onEvent({ kind: 'rolling-back', node: node.name, why: [why] });
    const guards = await findRollbackGuards(change, unconfirmed, []);
    const { rejection } = await rollBackUnwanted(node, permit, guards);
    if (rejection === undefined) return;

    await keepStep(context, { ...unconfirmed, permit }, [why, rejection]);
    isKept = true;
  };

  // the gates get no other nodes to check: an earlier run may have left several unconfirmed, and they would block each other's rollback
  const controlPlane = { context, nodes, controlPlane: [], keepsMembers: true, stopsEtcd: false };
  if (plan.mode === 'rolling') await disruptNode(context, { node: node.name, controlPlane, begin: only(rollBack) });
  else await rollBack(withoutGates(exceptionOf(plan.mode)));
  return !isKept;
}

/** Reads only what can still change the resolution, because each request can fail. The other fields are false. */
export async function inspectUnwanted(
  observer: Pick<Observer, 'cluster'>,
  planned: PlannedNode,
  isRolling: boolean,
  minorUpgrade: EtcdMinorUpgrade | undefined,
): Promise<UnwantedRevision> {
  const found = { isRolling, cannotDowngradeEtcd: false, isFirst: false, hadExpired: false };
  if (!isRolling) return found;
  if (minorUpgrade && !canDowngradeEtcd(minorUpgrade, planned.node.name, await observer.cluster()))
    return { ...found, cannotDowngradeEtcd: true };
  if (!(await replacesExistingFiles(planned, 'manifest'))) return { ...found, isFirst: true };
  return { ...found, hadExpired: await hadExpired(planned) };
}

/**
 * Finishes and commits an unconfirmed revision if it works, although a different one is desired now. The node then has a revision to
 * roll back to when the desired one follows.
 * @returns false if the node does not become ready
 */
async function commitIfReady(
  context: ApplyContext,
  step: Pick<StepWithPermit, 'node' | 'revision' | 'permit'>,
): Promise<boolean> {
  const { observer, gateSeconds, signal, onEvent } = context;
  const { node, revision } = step;
  const began = performance.now();
  await step.permit.use(node.agent).activate(revision, { kubelet: 'none', confirmSeconds: 0 });

  const checks = controlPlaneChecks(observer, node, { heartbeat: false });
  const look = () => retryable(node.name, () => checks.isReadyAsBefore(), ['unreachable', 'failed']);
  const onPending: WaitOptions['onPending'] = (_, pending) => onEvent({ kind: 'readiness', node: node.name, pending });
  const pending = await waitFor(look, { seconds: gateSeconds, signal, onPending });
  if (pending.length) return false;

  await commitStep({ onEvent, confirmSeconds: 0 }, step, began);
  return true;
}

/** Waits until etcd has stopped on nodes whose etcd manifest was removed: pods terminate later than their files. */
async function awaitEtcdStop(
  { observer, signal, readySeconds }: ApplyContext,
  steps: readonly Pick<RevisionStep, 'node'>[],
) {
  const etcdOf = ({ fileSet }: ManagedNode) => manifestsOf(fileSet).filter(({ path }) => path === ETCD_MANIFEST);
  const removed = new Map<string, readonly ManifestText[]>();
  for (const { node } of steps) {
    const installed = etcdOf(await observer.asFound(node));
    const desired = etcdOf(node);
    if (!installed.length && desired.length) removed.set(node.name, desired);
  }

  const look = async () => {
    for (const { node } of steps) await observer.refresh(node, removed.get(node.name));
    const { dead } = (await observer.cluster()).etcd;
    const alive = [...removed.keys()].filter((node) => !dead.has(node));
    return checkResult(alive.map((node) => `etcd still runs on ${node}`));
  };
  await waitFor(look, { seconds: readySeconds, pauseMs: 500, signal });
}
