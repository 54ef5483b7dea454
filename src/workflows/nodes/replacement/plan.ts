/** Plans `nodes replace --user-data` (see prepare.ts) from the current state of etcd and of the old machine. */

import { hasStoppedReporting } from '../../../health/state/through-api.ts';
import { type Blocked, nextPreparationStep, type PreparationStep } from '../../../rollout/control-plane/replacement.ts';
import type { MachineData } from '../../../session/machine-losses.ts';
import type { LockedApi } from '../../../session/object-lock.ts';
import type { Run } from '../../../session/run.ts';
import { BootstrapError } from '../../../util/errors.ts';
import { scaled } from '../../../util/timeouts.ts';
import { checkResult, waitFor } from '../../../util/wait.ts';
import {
  type ObservedReplacement,
  observeReplacement,
  type ReplacementAccess,
} from '../../apply/control-plane/observe-replacement.ts';
import type { CheckedChange } from '../../change-cluster-file.ts';
import { blockedError } from './checks.ts';

export interface ReplacementPlan {
  /** The first change of etcd that is still needed. */
  readonly step: Exclude<PreparationStep, Blocked>;
  readonly observed: ObservedReplacement;
  /** The kubelet of the old machine still reports, so its pods are evicted first. */
  readonly drains: boolean;
}

export interface PlanWithChange extends ReplacementPlan {
  /** The edit of the cluster file that this plan was made for. */
  readonly change: CheckedChange;
  /** The data that is lost with the old machine. */
  readonly data: MachineData;
}

/** Access for changes: its API holds the lock of the cluster. */
export interface LockedAccess extends ReplacementAccess {
  readonly api: LockedApi;
}

export const changesMembers = ({ step }: ReplacementPlan): boolean => step.kind === 'remove' || step.kind === 'add';

/** Seconds for the API to respond, and for etcd to be healthy: a load balancer may still use the lost machine. */
export const PATIENCE_SECONDS = 15;

/**
 * Decides on the next step. If etcd is unhealthy, waits briefly for it to recover.
 * @throws BootstrapError `refused`
 */
export async function planReplacement(run: Run, access: ReplacementAccess): Promise<ReplacementPlan> {
  const { node, signal } = access;
  let outcome: ReplacementPlan | BootstrapError | undefined;
  const tryToPlan = async () => {
    const observed = await observeReplacement(access);
    const step = nextPreparationStep(observed);
    if (step.kind === 'blocked') {
      outcome = blockedError(step, observed);
      const mayBeTemporary = step.code === 'no-quorum' || step.code === 'unsafe';
      return { kind: mayBeTemporary ? 'pending' : 'failed', pending: step.reasons } as const;
    }

    const object = observed.objects.nodes.get(node.toLowerCase());
    const isReporting = object !== undefined && !hasStoppedReporting(object);
    outcome = { step, observed, drains: step.kind === 'remove' && isReporting };
    return checkResult([]);
  };

  const onPending = (pending: readonly string[]) => run.onEvent({ kind: 'gate', node, pending });
  await waitFor(tryToPlan, { seconds: scaled(PATIENCE_SECONDS), signal, onPending });
  if (!outcome || outcome instanceof BootstrapError) throw outcome;
  return outcome;
}

/**
 * Checks the next step against the plan that the user has confirmed.
 * @throws BootstrapError `refused` if the step would remove another member than planned, or a member that has recovered
 * since
 */
export function rejectUnconfirmed(step: PreparationStep, { step: confirmed, observed }: ReplacementPlan): void {
  if (step.kind !== 'remove') return;
  const isSame = confirmed.kind === 'remove' && confirmed.member.id === step.member.id;
  const hasRecovered = isSame && !confirmed.member.healthy && step.member.healthy;
  if (isSame && !hasRecovered) return;

  const what = isSame ? 'is healthy again' : 'has changed';
  throw new BootstrapError('refused', `the etcd member of ${observed.own.node} ${what} since this was planned`, {
    hint: 'run the command again: it creates a new plan',
  });
}
