import { factsRequest, type ManagedNode } from '../../health/connect/managed-node.ts';
import { minorText } from '../../kubernetes/versions/version.ts';
import type { Permit } from '../../machines/permit.ts';
import { ignoreBootstrapError } from '../../util/errors.ts';
import type { FailedCheck } from '../../util/failed-check.ts';
import { type CheckResult, checkResult } from '../../util/wait.ts';
import { type DisruptiveStep, disruptNode, type StepActions } from '../disrupt-node.ts';
import { keepStep } from '../end-transaction.ts';
import { STOPS_BEFORE } from '../plan/plan-node.ts';
import type { FileChange } from '../plan/types.ts';
import {
  buildDrainAction,
  buildRevisionActions,
  hasActivationStarted,
  type NodeChecks,
  type RevisionStep,
  rejectStaleNodePlan,
  type StepExpectations,
  type StepWithPermit,
} from '../step.ts';
import type { NodeStep } from '../take-steps.ts';
import { addMember, moveMember, promoteWhenReady } from './change-members.ts';
import { canDowngradeEtcd, type EtcdMinorUpgrade } from './etcd-minor-upgrade.ts';
import { type Gates, passGates } from './gates.ts';
import type { PendingMember } from './members.ts';
import type { ApplyContext, Observer } from './observer.ts';
import { checkReadiness } from './readiness.ts';

/**
 * Builds the steps of a rolling update of the control plane. It adds the gates and the handling of etcd members to the
 * step of any node (`../step.ts`).
 */

export interface ControlPlaneStep extends RevisionStep {
  /** Undefined if the minor version of etcd does not change. */
  readonly minorUpgrade?: EtcdMinorUpgrade | undefined;
  /** Set if the node's member has not joined etcd yet. */
  readonly joining?: PendingMember | undefined;
  /** The etcd member accepts no connections until it restarts, and this step only restores the files of its current revision. */
  readonly isStuck?: boolean;
  /** The step raises etcd's quota while the alarm NOSPACE is active. */
  readonly raisesQuota?: boolean;
}

/**
 * The readiness checks of a control-plane node, for its new revision and after a rollback.
 * @param heartbeat the kubelet was restarted, so after a rollback it must renew its Lease again
 */
export function controlPlaneChecks(
  observer: Observer,
  node: ManagedNode,
  { heartbeat }: Pick<StepExpectations, 'heartbeat'>,
): NodeChecks {
  let nodeAsFound: ManagedNode | undefined;
  return {
    begin: (step) => observer.begin(node, step),
    isReady: async () => checkReadiness(await observer.readiness(node)),
    watch: observer.watch(node.name),
    // uses the manifests that are on the node now, from any source
    isReadyAsBefore: async () => {
      if (!nodeAsFound) {
        const installed = await observer.asFound(node);
        await observer.begin(installed, { stops: [], changed: [], heartbeat });
        nodeAsFound = installed;
      }
      return checkReadiness(await observer.readiness(nodeAsFound));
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
    const { node, plan, hasRollbackTarget, minorUpgrade, joining, isStuck, raisesQuota } = step;
    // an earlier run may have started several nodes together, because there was no quorum to lose
    const begun = steps.slice(i + 1).filter((each) => hasActivationStarted(each.plan));
    const startedTogether = new Set(begun.map((each) => each.node.name));
    const gates = { controlPlane, nodes, keepsMembers, raisesQuota, startedTogether };
    // an earlier run has already installed the files, but has not confirmed the revision
    const isAlreadyApplied = plan.unfinished?.state === 'placed' && plan.changes.every(awaitsPromotion);
    const etcdChange = plan.pods.find(({ pod }) => pod === 'etcd');

    const begin = async (permit: Permit): Promise<StepActions> => {
      await context.tests?.recordPods(node.name);
      if (joining) await addMember(context, joining);
      const moveBack = etcdChange ? await moveMember(context, node) : undefined;

      // `keepsMembers`: a rollback cannot wait until more etcd members have joined
      const awaitSafe = () => passGates(context, node.name, { ...gates, keepsMembers: true });
      const beforeRollback = async () => {
        // a revision from an earlier run may have run for hours, and other nodes may depend on this node now
        if (isAlreadyApplied) await awaitSafe();
        await moveBack?.();
      };
      const checks = memberChecks(context, { ...step, permit }, beforeRollback);

      // No timer for an automatic rollback if there is no working revision to return to, or if this is the last member of a
      // minor upgrade of etcd, after which the old version can no longer start.
      const confirmSeconds = hasRollbackTarget && !minorUpgrade?.isLast ? context.confirmSeconds : 0;
      return buildRevisionActions(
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
        stopsEtcd: !joining && etcdChange !== undefined && etcdChange.kind !== 'start',
      },
      isAlreadyApplied,
      drain: buildDrainAction(context, step),
      verify: async () => rejectStaleNodePlan(step, await node.agent.facts(factsRequest(node))),
      begin,
    };

    const take = async () => {
      await context.tests?.checkEarlierNodes(node.name);
      await context.checkPodStarts?.(node.name);
      return disruptNode(context, disruption);
    };
    return { node: node.name, take };
  });
}

/** Readiness checks that also promote a learner, and keep an etcd version that cannot be downgraded. */
function memberChecks(
  context: ApplyContext,
  step: ControlPlaneStep & StepWithPermit,
  beforeRollback: () => Promise<void>,
): NodeChecks {
  const { observer } = context;
  const { node, plan, minorUpgrade } = step;
  const standardChecks = controlPlaneChecks(observer, node, { heartbeat: plan.kubelet !== 'none' });
  let learner = step.joining;

  return {
    ...standardChecks,
    isReady: async () => {
      if (learner && (await promoteWhenReady(context, learner))) {
        // kube-apiserver was held back while its etcd member was a learner
        await node.agent.apiServer('start');
        learner = undefined;
      }

      const result = ignoreComponents(await standardChecks.isReady(), step.failing ?? []);
      return learner && result.kind === 'pending' ? { ...result, pending: withJoiningFirst(result.pending) } : result;
    },

    mustKeep: async (pending) => {
      if (minorUpgrade && !canDowngradeEtcd(minorUpgrade, node.name, await observer.cluster())) {
        // if this cannot be recorded on the node, the next run finds the revision unconfirmed
        await keepStep(context, step, pending).catch(ignoreBootstrapError);
        return `all other members are newer than etcd ${minorText(minorUpgrade.from)}, so that version would not start`;
      }

      await beforeRollback();
      return undefined;
    },
  };
}

function ignoreComponents(result: CheckResult<FailedCheck>, components: readonly string[]): CheckResult<FailedCheck> {
  if (result.kind === 'good' || !components.length) return result;
  return checkResult(result.pending.filter(({ component = '' }) => !components.includes(component)));
}

/**
 * Moves a timeout of a joining etcd member to the front, and explains it. A new member accepts connections immediately, but responds
 * only after it has announced itself to the leader, which may take several attempts (etcd, publishV3).
 */
function withJoiningFirst(pending: readonly FailedCheck[]): readonly FailedCheck[] {
  const silent = pending.find(({ component, timedOut }) => component === 'etcd' && timedOut);
  if (!silent) return pending;

  const message = `${silent.message}; a new member responds once it has the data and has announced itself`;
  return [{ ...silent, message }, ...pending.filter((each) => each !== silent)];
}

/** A manifest that is hidden until the etcd member of its node is a voter. */
const awaitsPromotion = ({ kind, effect }: FileChange): boolean =>
  kind === 'create' && effect.kind === 'manifest' && STOPS_BEFORE.has(effect.pod);
