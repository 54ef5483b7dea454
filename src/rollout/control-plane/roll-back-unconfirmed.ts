import { ETCD_MANIFEST, type ManagedNode } from '../../health/connect/managed-node.ts';
import { manifestsOf } from '../../health/pods/desired.ts';
import type { Permit } from '../../machines/permit.ts';
import type { ManifestText } from '../../render/manifests/process.ts';
import { BootstrapError } from '../../util/errors.ts';
import { checkResult, retryable, type WaitOptions, waitFor } from '../../util/wait.ts';
import { disruptNode, only, withoutGates } from '../disrupt-node.ts';
import { commitStep, keepStep, rollBackUnwanted } from '../end-transaction.ts';
import { expiredOn } from '../plan/expired.ts';
import { nodeChanges, unconfirmedIn } from '../plan/has-changes.ts';
import { describeUnhealthyRollback, isHealthyAfterRollback, reportRollback } from '../roll-back-node.ts';
import { type RevisionStep, replacesExistingFiles, type StepWithPermit } from '../step.ts';
import { currentRevisionFiles, type PlannedNode } from '../survey.ts';
import { interrupted } from '../take-steps.ts';
import { exceptionOf } from './all-at-once.ts';
import { canDowngradeEtcd, type EtcdMinorUpgrade, etcdMinorUpgrades } from './etcd-minor-upgrade.ts';
import type { ApplyContext, Observer } from './observer.ts';
import type { Planned, RolloutRequest } from './plan.ts';
import { findRollbackGuards } from './rollback-guards.ts';
import { controlPlaneChecks } from './steps.ts';
import { type Resolution, resolutionOf, type UnwantedRevision } from './unwanted-revision.ts';

/**
 * Before a rollout, deals with the revisions that an interrupted run has activated but never confirmed, and that are no
 * longer desired. They are usually rolled back; `unwanted-revision.ts` decides on the exceptions.
 */

/** Whether the revision that a rollback would restore contains certificates that have expired. */
async function hadExpired(planned: PlannedNode): Promise<boolean> {
  const fileSet = await currentRevisionFiles(planned);
  if (!fileSet) return false;
  return expiredOn({ fileSet, facts: planned.facts, contents: new Map(), kubeletIdentity: '' }).wanted.length > 0;
}

/**
 * Checks nodes that were rolled back to the desired revision, because no later step checks them.
 * @param rolledBack the result of `rollBackUnconfirmed`
 * @param began when the rollout began, from `performance.now()`
 */
export async function checkRolledBack(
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
  const results = await Promise.all(returned.map(async (each) => ({ ...each.plan, healthy: await isHealthy(each) })));
  const unhealthy = results.filter(({ healthy }) => !healthy);
  if (unhealthy.length)
    throw new BootstrapError('failed', unhealthy.map(({ node }) => describeUnhealthyRollback(node, signal)).join('\n'));

  const seconds = (performance.now() - began) / 1000;
  for (const { node, currentRevision: revision } of results)
    if (revision !== undefined) onEvent({ kind: 'committed', node, revision, seconds });
}

/**
 * Rolls back revisions that were never confirmed and are no longer desired.
 * @returns undefined if there were none; otherwise the nodes that were rolled back, and whether they are healthy again (undefined
 *   if not checked)
 */
export async function rollBackUnconfirmed(context: ApplyContext, request: RolloutRequest, planned: Planned) {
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
  for (const [index, unconfirmed] of unconfirmedNodes.entries()) {
    const { node } = unconfirmed;
    const { name } = node;
    const remaining = unconfirmedNodes.slice(index).map((each) => each.node.name);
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

/**
 * Commits an unwanted revision if it works, or keeps it although it fails, as far as its resolution allows that.
 * @returns false if the revision must be rolled back instead
 */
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

    // the failing revision is kept for now. The desired one follows in the normal order, after all new members have joined etcd
    await keepStep(context, { ...unconfirmed, permit }, [whyUnwanted(unconfirmed)]);
    isSettled = true;
  };
  await disruptNode(context, { node: unconfirmed.node.name, isAlreadyApplied: true, begin: only(settle) });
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

/**
 * Gathers the input of `resolutionOf`. It stops at the first fact that decides the resolution, because each request can fail;
 * the remaining fields are false.
 */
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
  const check = () => retryable(node.name, () => checks.isReadyAsBefore(), ['unreachable', 'failed']);
  const onPending: WaitOptions['onPending'] = (_, pending) => onEvent({ kind: 'readiness', node: node.name, pending });
  const pending = await waitFor(check, { seconds: gateSeconds, signal, onPending });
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

  const check = async () => {
    for (const { node } of steps) await observer.refresh(node, removed.get(node.name));
    const { dead } = (await observer.cluster()).etcd;
    const alive = [...removed.keys()].filter((node) => !dead.has(node));
    return checkResult(alive.map((node) => `etcd still runs on ${node}`));
  };
  await waitFor(check, { seconds: readySeconds, pauseMs: 500, signal });
}
