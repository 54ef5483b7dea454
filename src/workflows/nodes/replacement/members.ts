/** The steps of `nodes replace --user-data` (see prepare.ts) that remove the old machine from etcd and from the API. */

import { deleteObject, pendingIfSilent, retryFor } from '../../../clients/api-retry.ts';
import { addLearner, moveLeader, removeMember } from '../../../clients/etcd-client.ts';
import { nodeNameOf, PATHS } from '../../../kubernetes/api/objects.ts';
import { GATE_SECONDS } from '../../../rollout/control-plane/gates.ts';
import { nextPreparationStep } from '../../../rollout/control-plane/replacement.ts';
import { removeNodeObject } from '../../../rollout/drain.ts';
import type { Run } from '../../../session/run.ts';
import { BootstrapError } from '../../../util/errors.ts';
import { anyTimedOut, type Pending, pendingLine } from '../../../util/failed-check.ts';
import { checkResult, waitFor } from '../../../util/wait.ts';
import {
  type ObservedReplacement,
  observeReplacement,
  otherVoter,
} from '../../apply/control-plane/observe-replacement.ts';
import { type LockedAccess, type ReplacementPlan, rejectUnconfirmed } from './plan.ts';

/** Removes the old etcd member and adds a learner. Each change is decided from a new observation, so a lost response does no harm. */
export async function changeMembers(run: Run, access: LockedAccess, plan: ReplacementPlan): Promise<void> {
  const { node, api, etcd, signal } = access;
  // takes one step, and returns what is still pending
  const advance = async (): Promise<readonly string[]> => {
    const observed = await observeReplacement(access);
    const step = nextPreparationStep(observed);
    if (step.kind === 'blocked') return step.reasons;
    if (step.kind === 'prepared' || step.kind === 'joined') return [];

    rejectUnconfirmed(step, plan);
    await api.holdLock();
    const other = otherVoter(access, observed);

    if (step.kind === 'add') {
      await deleteOldObjects(access, observed);
      await addLearner(other.client, observed.own.peerUrls);
      run.onEvent({ kind: 'member', node, state: 'learner' });
      return ['etcd does not list the learner yet'];
    }

    if (step.member.leader && step.member.healthy) {
      await moveLeader(etcd.client(node), other.id);
      run.onEvent({ kind: 'leader-moved', node, to: other.node });
      return ['the old member is not removed yet'];
    }

    await removeMember(other.client, step.member.id);
    run.onEvent({ kind: 'member', node, state: 'removed' });
    return ['the learner is not added yet'];
  };

  const pending = await waitFor<Pending>(() => advance().then(checkResult, pendingIfSilent), {
    seconds: 2 * GATE_SECONDS,
    signal,
  });
  if (!pending.length) return;

  throw new BootstrapError('failed', `etcd is not prepared for the new machine of ${node}: ${pendingLine(pending)}`, {
    hint: 'run the same command again to resume',
    timedOut: anyTimedOut(pending),
  });
}

/**
 * Deletes the Node object and the remaining pods of the old machine: the new machine must register with its own provider
 * ID, and the old mirror pods must not be mistaken for its pods. The old kubelet cannot create them again, because its API
 * server has lost its etcd member.
 */
async function deleteOldObjects({ node, api, signal }: LockedAccess, { objects }: ObservedReplacement): Promise<void> {
  await removeNodeObject(api, node, signal);
  for (const [name, pod] of objects.pods) {
    if (nodeNameOf(pod) !== node.toLowerCase()) continue;
    const path = PATHS.pods.named('kube-system', name);
    await deleteObject(api, path, `the pod ${name}`, retryFor(30, signal), { gracePeriodSeconds: 0 });
  }
}
