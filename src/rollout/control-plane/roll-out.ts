import { disarmWhere } from '../../clients/etcd-client.ts';
import { ETCD_MANIFEST, factsRequest, type ManagedNode } from '../../health/managed-node.ts';
import { manifestsOf } from '../../health/pods/desired.ts';
import type { ManifestText } from '../../health/process.ts';
import { NO_SPACE } from '../../health/quorum.ts';
import { minorsBetween, minorText, type Release, releaseOf } from '../../kubernetes/version.ts';
import type { Permit } from '../../machines/permit.ts';
import { revisionFiles } from '../../machines/revisions.ts';
import { BootstrapError } from '../../util/errors.ts';
import { anyTimedOut, errorCheck, type FailedCheck, pendingLine } from '../../util/failed-check.ts';
import { checkResult, retryable, waitFor } from '../../util/wait.ts';
import { mayStart } from '../changes/etcd.ts';
import { relievesAlarm } from '../changes/quota.ts';
import { releaseIn } from '../changes/releases.ts';
import { type Running, runningWith } from '../changes/running.ts';
import { type DisruptiveStep, disruptNode, only, runAction, type StepActions, withoutGates } from '../disrupt-node.ts';
import { changesBesidesRenewal, expiredOn } from '../plan/expired.ts';
import { nodeChanges, unconfirmedIn } from '../plan/has-changes.ts';
import { STOPS_BEFORE } from '../plan/make-plan.ts';
import { modeOf } from '../plan/order.ts';
import { observedDigest } from '../plan/plan-document.ts';
import type { FileChange, Mode, Plan } from '../plan/types.ts';
import {
  activation,
  commitStep,
  drainOf,
  isHealthyAfterRollback,
  isInProgress,
  keepStep,
  lastLogLines,
  type NodeChecks,
  type PermittedStep,
  type RevisionStep,
  rejectChangedNode,
  replacesExistingFiles,
  revisionChange,
  rollBackUnwanted,
  runtimeActions,
  stageStep,
  unhealthyAfterRollback,
} from '../step.ts';
import { type PlannedNode, type Survey, survey } from '../survey.ts';
import { interrupted, type NodeStep, takeSteps } from '../take-steps.ts';
import { addMember, moveMember, promoteWhenReady, removeEtcdMember } from './change-members.ts';
import { type Gates, passGates } from './gates.ts';
import type { PendingMember } from './members.ts';
import type { ApplyContext, ClusterView, Observer } from './observer.ts';
import { type Planned, planAll, type RolloutRequest } from './plan.ts';
import { checkReadiness } from './readiness.ts';
import { resolutionOf, type UnwantedRevision } from './unwanted-revision.ts';

/**
 * Carries out a plan. Unfinished revisions of an earlier run are completed if they are still desired, and rolled back first if
 * not.
 * @throws BootstrapError `refused` if the cluster has changed since it was planned; `failed` if a node does not become ready
 */
export async function rollOutPlan(context: ApplyContext, asked: RolloutRequest, made: Planned): Promise<void> {
  const began = performance.now();
  const rolledBack = await rollBackOthers(context, asked, made);
  const planned = rolledBack ? await planAll(asked, context.observer) : made;
  const request = { ...asked, controlPlane: planned.controlPlane };
  const { plan, members } = planned;
  for (const node of planned.controlPlane) if (members.misplaced.includes(node.name)) await moveMember(context, node);
  for (const member of members.dead) await removeEtcdMember(context, member);
  const steps = await stageRevisions(context, request, planned);
  if (plan.mode === 'rolling') await takeSteps(rollingSteps(context, request, steps), context.signal);
  else if (steps.length) {
    await rejectIfRunning(context, request, plan, steps);
    await startAllAtOnce(context, steps, plan.mode);
  }
  if (steps.some(({ raisesQuota }) => raisesQuota)) await clearNoSpace(context, request);
  // not earlier: an etcd member that was rolled back may need one that only becomes ready in this rollout
  if (rolledBack) await checkRolledBack(context, planned, rolledBack, began);
}

/** A member whose quota is still too small raises the alarm again with the next write. */
async function clearNoSpace({ observer, onEvent }: ApplyContext, { cluster }: RolloutRequest): Promise<void> {
  await observer.changeMembers((etcd) => disarmWhere(etcd, ({ alarm }) => alarm === NO_SPACE));
  onEvent({ kind: 'object', object: `the alarm NOSPACE of ${cluster}`, what: 'was cleared' });
}

/** Copies the revisions to the nodes that change. */
async function stageRevisions(
  context: ApplyContext,
  request: RolloutRequest,
  { plan, survey, nodes, members }: Planned,
): Promise<readonly ControlPlaneStep[]> {
  const wanted = nodes.filter((each) => nodeChanges(each.plan));
  if (!wanted.length) return [];
  const minorUpgrades = await etcdMinorUpgrades(survey, wanted, ({ node }) => runningWith(node.fileSet));
  const steps = await Promise.all(
    wanted.map(async (planned): Promise<ControlPlaneStep> => {
      const { name } = planned.node;
      const staged = await stageStep(context, planned, request.deliver);
      const hasBefore =
        (await replacesExistingFiles(staged, 'manifest')) &&
        !onlyReplacesExpired(planned) &&
        !onlyRestoresFiles(planned);
      const joining = members.joining.find(({ node }) => node === name);
      const isStuck = survey.stuck.has(name) && planned.plan.recorded;
      const raisesQuota = relievesAlarm(survey.view.etcd, planned.running, runningWith(planned.node.fileSet));
      return { ...staged, hasBefore, minorUpgrade: minorUpgrades.get(name), joining, isStuck, raisesQuota };
    }),
  );
  context.onEvent({ kind: 'order', nodes: steps.map(({ node }) => node.name), allAtOnce: plan.mode !== 'rolling' });
  return steps;
}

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

const currentRevisionFiles = async ({ node, plan: { currentRevision } }: PlannedNode) =>
  currentRevision === undefined ? undefined : revisionFiles(node.agent, currentRevision);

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
  const moved = steps.filter(({ node, plan: { observed } }) => {
    const found = nodes.get(node.name)?.facts;
    return !found || observedDigest(found, node.fileSet) !== observed;
  });
  // a renewal restarts no pods, so it is safe in any state
  const isAlive = modeOf(situation, plan.nodes, request) !== plan.mode && plan.mode !== 'renewal';
  if (!isAlive && !moved.length) return;
  const message = isAlive
    ? 'the control plane has started since this was planned, so its nodes must not be restarted all at once'
    : `${moved.map(({ node }) => node.name).join(', ')} changed since this was planned`;
  const hint = 'run the command again: it creates a new plan';
  throw new BootstrapError('refused', message, { hint });
}

/** Checks nodes that were rolled back to the desired revision, because no later step checks them. @param began `performance.now()` */
async function checkRolledBack(
  { observer, signal, onEvent }: ApplyContext,
  { nodes }: Planned,
  rolledBack: ReadonlyMap<string, boolean | undefined>,
  began: number,
): Promise<void> {
  const returned = nodes.filter(({ plan }) => rolledBack.has(plan.node) && !nodeChanges(plan));
  const isHealthy = async ({ node }: PlannedNode) =>
    rolledBack.get(node.name) || (await isHealthyAfterRollback(controlPlaneChecks(observer, node, false), signal));
  // in parallel: etcd members may need each other
  const seen = await Promise.all(returned.map(async (each) => ({ ...each.plan, healthy: await isHealthy(each) })));
  const unhealthy = seen.filter(({ healthy }) => !healthy);
  if (unhealthy.length)
    throw new BootstrapError('failed', unhealthy.map(({ node }) => unhealthyAfterRollback(node, signal)).join('\n'));
  const seconds = (performance.now() - began) / 1000;
  for (const { node, currentRevision: revision } of seen)
    if (revision !== undefined) onEvent({ kind: 'committed', node, revision, seconds });
}

/** Why all nodes may change at the same time. */
const exceptionOf = (mode: Mode) => (mode === 'first-boot' ? 'new' : 'dead');

/**
 * Rolls back revisions that were never confirmed and are no longer desired.
 * @returns undefined if there were none; otherwise the nodes that were rolled back, and whether they are healthy again (undefined
 *   if not checked)
 */
async function rollBackOthers(context: ApplyContext, request: RolloutRequest, { plan, survey, nodes }: Planned) {
  const { observer, signal, onEvent } = context;
  const others = nodes.flatMap((each) => {
    const transaction = unconfirmedIn(each.facts);
    return transaction && transaction.digest !== each.node.digest ? [{ ...each, revision: transaction.to }] : [];
  });
  if (!others.length) return undefined;
  const rolledBack = new Map<string, boolean | undefined>();
  const isRolling = plan.mode === 'rolling';
  const minorUpgrades = await etcdMinorUpgrades(survey, others, ({ running }) => running);
  for (const [done, other] of others.entries()) {
    const { node, revision } = other;
    const { name } = node;
    const why = `revision ${revision} was never confirmed and is no longer desired`;
    const left = others.slice(done).map((each) => each.node.name);
    if (signal.aborted) throw interrupted([], left);
    const resolution = resolutionOf(await inspectUnwanted(observer, other, isRolling, minorUpgrades.get(name)));
    let isSettled = false;
    const keep = async (permit: Permit) => {
      isSettled = await commitIfReady(context, { ...other, permit });
      if (isSettled || resolution !== 'commit-or-keep') return;
      // the desired revision follows in the normal order: not before all pending members have joined etcd
      await keepStep(context, { ...other, permit }, [why]);
      isSettled = true;
    };
    if (resolution !== 'roll-back') await disruptNode(context, { node: name, isMade: true, begin: only(keep) });
    if (isSettled) continue;
    const rollBack = (permit: Permit) => {
      onEvent({ kind: 'rolling-back', node: name, why: [why] });
      return rollBackUnwanted(node, permit);
    };
    // an earlier run may have left several unconfirmed: that must not prevent their rollback
    const controlPlane = { context, nodes: request.nodes, controlPlane: [], keepsMembers: true, stopsEtcd: false };
    if (isRolling) await disruptNode(context, { node: name, controlPlane, begin: only(rollBack) });
    else await rollBack(withoutGates(exceptionOf(plan.mode)));
    await observer.refresh(node);
    // the old pods, not only the old files, must be back before another node is changed
    const checks = controlPlaneChecks(observer, node, false);
    const healthy = isRolling ? await isHealthyAfterRollback(checks, signal) : undefined;
    rolledBack.set(name, healthy);
    if (healthy !== undefined) onEvent({ kind: 'rolled-back', node: name, healthy });
  }
  if (!isRolling) await awaitEtcdStop(context, others);
  return rolledBack;
}

/** Reads only what can still change the resolution, because each request can fail. The other fields are false. */
async function inspectUnwanted(
  observer: Observer,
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
 * Finishes and commits the first revision of a node that works, although a different one is desired now: it allows a rollback,
 * and the desired one follows in the normal order. Returns false if it does not work.
 */
async function commitIfReady(
  context: ApplyContext,
  step: Pick<PermittedStep, 'node' | 'revision' | 'permit'>,
): Promise<boolean> {
  const { observer, gateSeconds, signal, onEvent } = context;
  const { node, revision } = step;
  const began = performance.now();
  await step.permit.use(node.agent).activate(revision, { kubelet: 'none', confirmSeconds: 0 });
  const checks = controlPlaneChecks(observer, node, false);
  const look = () => retryable(node.name, () => checks.isReadyAsBefore(), ['unreachable', 'failed']);
  const onPending = (pending: readonly string[]) => onEvent({ kind: 'readiness', node: node.name, pending });
  if ((await waitFor(look, { seconds: gateSeconds, signal, onPending })).length) return false;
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
  for (const { node } of steps)
    if (!etcdOf(await observer.asFound(node)).length && etcdOf(node).length) removed.set(node.name, etcdOf(node));
  const look = async () => {
    for (const { node } of steps) await observer.refresh(node, removed.get(node.name));
    const { dead } = (await observer.cluster()).etcd;
    const alive = [...removed.keys()].filter((node) => !dead.has(node));
    return checkResult(alive.map((node) => `etcd still runs on ${node}`));
  };
  await waitFor(look, { seconds: readySeconds, pauseMs: 500, signal });
}

export interface ControlPlaneStep extends RevisionStep {
  /** Undefined if the minor version of etcd does not change. */
  readonly minorUpgrade?: EtcdMinorUpgrade | undefined;
  /** Set if the node's member has not joined etcd yet. */
  readonly joining?: PendingMember | undefined;
  /** The step only restores the files of a member that needs them and a restart; see `Gates`. */
  readonly isStuck?: boolean;
  readonly raisesQuota?: boolean;
}

/** @param heartbeat after a rollback, the kubelet must connect to the API again */
export function controlPlaneChecks(observer: Observer, node: ManagedNode, heartbeat: boolean): NodeChecks {
  let found: ManagedNode | undefined;
  return {
    begin: (step) => observer.begin(node, step),
    isReady: async () => checkReadiness(await observer.readiness(node)),
    watch: observer.watch(node.name),
    // uses the manifests that are on the node now, from any source
    isReadyAsBefore: async () => {
      if (!found) {
        const there = await observer.asFound(node);
        await observer.begin(there, { stops: [], changed: [], heartbeat });
        found = there;
      }
      return checkReadiness(await observer.readiness(found));
    },
  };
}

/**
 * Updates control-plane nodes one at a time. The first node that does not become ready is rolled back, and the rollout stops.
 * @param steps in the order of the plan, in which unfinished ones come first
 */
export function rollingSteps(
  context: ApplyContext,
  { controlPlane, nodes, keepsMembers }: Gates,
  steps: readonly ControlPlaneStep[],
): readonly NodeStep[] {
  return steps.map((step, i) => {
    const { node, plan, hasBefore, minorUpgrade, joining, isStuck, raisesQuota } = step;
    // because there was no quorum to lose
    const begun = steps.slice(i + 1).filter((each) => isInProgress(each.plan));
    const startedTogether = new Set(begun.map((each) => each.node.name));
    const gates = { controlPlane, nodes, keepsMembers, raisesQuota, startedTogether };
    const isMade = plan.unfinished?.state === 'placed' && plan.changes.every(awaitsPromotion);
    const etcd = plan.pods.find(({ pod }) => pod === 'etcd');
    const begin = async (permit: Permit): Promise<StepActions> => {
      if (joining) await addMember(context, joining);
      const moveBack = etcd && (await moveMember(context, node));
      const checks = memberChecks(context, { ...step, permit }, async () => {
        // it may have run for hours, and other nodes may depend on it now
        if (isMade) await passGates(context, node.name, { ...gates, keepsMembers: true });
        await moveBack?.();
      });
      // no automatic rollback to a revision that can no longer start
      const confirmSeconds = hasBefore && !minorUpgrade?.isLast ? context.confirmSeconds : 0;
      const awaitSafe = () => passGates(context, node.name, { ...gates, keepsMembers: true });
      return revisionChange(
        { ...context, confirmSeconds },
        { ...checks, awaitSafe },
        { ...step, permit, isLearner: joining !== undefined },
      );
    };
    const disruption: DisruptiveStep = {
      node: node.name,
      controlPlane: {
        ...gates,
        context,
        joining,
        isStuck,
        stopsEtcd: !joining && etcd !== undefined && etcd.kind !== 'start',
      },
      isMade,
      drain: drainOf(context, step),
      verify: async () => rejectChangedNode(step, await node.agent.facts(factsRequest(node))),
      begin,
    };
    return { node: node.name, take: () => disruptNode(context, disruption) };
  });
}

/** Readiness checks that also promote a learner, and keep an etcd version that cannot be downgraded. */
function memberChecks(
  context: ApplyContext,
  step: ControlPlaneStep & PermittedStep,
  beforeRollback: () => Promise<void>,
): NodeChecks {
  const { observer } = context;
  const { node, plan, minorUpgrade } = step;
  const own = controlPlaneChecks(observer, node, plan.kubelet !== 'none');
  let learner = step.joining;
  return {
    ...own,
    isReady: async () => {
      if (learner && (await promoteWhenReady(context, learner))) {
        await node.agent.apiServer('start');
        learner = undefined;
      }
      const seen = await own.isReady();
      return learner && seen.kind === 'pending' ? { ...seen, pending: withJoiningFirst(seen.pending) } : seen;
    },
    mustKeep: async (pending) => {
      if (minorUpgrade && !canDowngradeEtcd(minorUpgrade, node.name, await observer.cluster())) {
        // if this cannot be recorded on the node, the next run finds the revision unconfirmed
        await keepStep(context, step, pending).catch((error: unknown) => {
          if (!(error instanceof BootstrapError)) throw error;
        });
        return `all other members are newer than etcd ${minorText(minorUpgrade.from)}, so that version would not start`;
      }
      await beforeRollback();
      return undefined;
    },
  };
}

/** A new member accepts connections at once, but responds only after a request to the leader, which it may have to repeat (etcd, publishV3). */
function withJoiningFirst(pending: readonly FailedCheck[]): readonly FailedCheck[] {
  const silent = pending.find(({ component, timedOut }) => component === 'etcd' && timedOut);
  if (!silent) return pending;
  const text = `${silent.text}; a new member responds once it has the data and has announced itself`;
  return [{ ...silent, text }, ...pending.filter((each) => each !== silent)];
}

/** A manifest that is hidden until the etcd member of its node is a voter. */
const awaitsPromotion = ({ kind, effect }: FileChange): boolean =>
  kind === 'create' && effect.kind === 'manifest' && STOPS_BEFORE.has(effect.pod);

const NOT_UP = [
  'the control plane did not start',
  'nothing was rolled back, so that you can find the cause; fix it and run `bootstrap apply` again',
] as const;
const NOT_HEALTHY = [
  'the new certificates are installed, but the control plane is not healthy',
  'nothing was rolled back, because the old certificates have expired; `bootstrap status` shows the problem, `bootstrap apply` resumes',
] as const;

/**
 * Updates all control-plane nodes at once. Only for clusters without a quorum: the initial etcd members need each other to start,
 * and members with new certificates cannot connect to members with expired ones. Nodes that fail are not rolled back. The next
 * run resumes from there.
 * @throws BootstrapError `failed` with the failed checks of each node
 */
export async function startAllAtOnce(context: ApplyContext, steps: readonly RevisionStep[], mode: Mode): Promise<void> {
  const began = performance.now();
  const isRenewal = mode === 'renewal';
  const [failure, hint] = isRenewal ? NOT_HEALTHY : NOT_UP;
  // no automatic rollback: there is no working revision to return to
  const withoutRollback = { ...context, confirmSeconds: 0 };
  let isLost = false;
  const outcomes = await Promise.all(
    steps.map(async (staged) => {
      const step = { ...staged, permit: withoutGates(exceptionOf(mode)) };
      const { node } = step;
      try {
        const own = controlPlaneChecks(context.observer, node, false);
        const checks: NodeChecks = {
          ...own,
          // at first boot there was no kube-apiserver for the kubelet to connect to
          begin: (expected) =>
            own.begin({ ...expected, heartbeat: expected.heartbeat && isRenewal, isFirstBoot: mode === 'first-boot' }),
          isReady: async () => {
            const seen = await retryable(node.name, own.isReady, ['unreachable', 'failed']);
            return seen.kind === 'pending' && isLost ? { ...seen, kind: 'failed' } : seen;
          },
        };
        for (const action of runtimeActions(withoutRollback, checks, step)) {
          const pending = await runAction(context, node.name, action);
          if (pending.length)
            throw new BootstrapError('failed', pendingLine(pending), { timedOut: anyTimedOut(pending) });
        }
        return { step, pending: await runAction(context, node.name, activation(withoutRollback, checks, step, 'all')) };
      } catch (error) {
        // otherwise the others might wait for this one forever
        isLost = true;
        if (!(error instanceof BootstrapError) && !context.signal.aborted) throw error;
        return { step, pending: [errorCheck(node.name, error)] };
      }
    }),
  );
  const failed = outcomes.filter(({ pending }) => pending.length);
  if (context.signal.aborted && failed.length) throw interrupted([{ node: 'the cluster', confirmSeconds: 0 }]);
  // at first boot either all members work or none; new certificates are useful on every node that works
  if (isRenewal || !failed.length) {
    // independently: working nodes must not wait for one that is down
    const healthy = outcomes.filter(({ pending }) => !pending.length);
    const ends = await Promise.allSettled(healthy.map(({ step }) => commitStep(withoutRollback, step, began)));
    const broken = ends.find((end) => end.status === 'rejected');
    if (broken) throw broken.reason;
  }
  if (!failed.length) return;
  const reports = await Promise.all(
    failed.map(async ({ step: { node }, pending }) =>
      [`${node.name}: ${pendingLine(pending)}`, await lastLogLines(node, pending)].filter(Boolean).join('\n'),
    ),
  );
  const timedOut = failed.some(({ pending }) => anyTimedOut(pending));
  throw new BootstrapError('failed', [failure, ...reports].join('\n'), { hint, timedOut });
}

/** A step that upgrades etcd to a newer minor version. */
interface EtcdMinorUpgrade {
  /** The version that a rollback would restore. */
  readonly from: Release;
  /** This is the last node to be upgraded: once its new member runs, the old version can no longer start. */
  readonly isLast: boolean;
}

/**
 * Finds the nodes whose etcd is upgraded to a newer minor version, compared with the revision that a rollback would restore.
 * @param nodes in the order of the rollout
 * @param wanted the desired configuration of a node
 */
async function etcdMinorUpgrades(
  { running }: Survey,
  nodes: readonly PlannedNode[],
  wanted: (node: PlannedNode) => Running,
): Promise<ReadonlyMap<string, EtcdMinorUpgrade>> {
  const minorUpgrades = await Promise.all(
    nodes.map(async (planned, i) => {
      const [from, to] = [await rollbackTarget(planned), wanted(planned)].map((each) => releaseIn(each, 'etcd'));
      if (!from || !to || minorsBetween(from, to) < 1) return [];
      const done = new Set(nodes.slice(0, i + 1).map(({ node }) => node.name));
      const isLast = ![...running].some(([other, its]) => {
        const release = releaseIn(its, 'etcd');
        return !done.has(other) && release !== undefined && minorsBetween(release, from) >= 0;
      });
      return [[planned.node.name, { from, isLast }] as const];
    }),
  );
  return new Map(minorUpgrades.flat());
}

/** A revision that was never confirmed is rolled back to the current revision. */
async function rollbackTarget(planned: PlannedNode): Promise<Running> {
  const fileSet = isInProgress(planned.plan) ? await currentRevisionFiles(planned) : undefined;
  return fileSet ? runningWith(fileSet) : planned.running;
}

/** Whether the previous version of a node's member could still start in the current etcd cluster. */
function canDowngradeEtcd({ from }: EtcdMinorUpgrade, node: string, { etcd }: ClusterView): boolean {
  const said = [...etcd.versions].flatMap(([other, version]) => {
    const release = other === node ? undefined : releaseOf(version);
    return release ? [[other, release] as const] : [];
  });
  // if no member responds, a downgrade cannot break anything
  return !etcd.answering.size || mayStart(etcd, new Map(said), from);
}
