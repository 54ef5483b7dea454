import { failIfPostponed } from '../fail-later.ts';
import { verifyRestoredNetwork } from '../finish/restored-network.ts';
import { awaitUpkeep } from '../finish/upkeep.ts';
import { awaitPolicyEnforcement } from '../objects/network-policy/tasks.ts';
import { finishRollouts } from '../objects/workloads/tasks.ts';
import type { Phase } from '../task.ts';
import { awaitClusterReadyForPods, awaitNetworkOfNewNodes } from './pod-network.ts';
import { deferRejectedWriteError } from './rejected-writes.ts';
import { checkRemainingProblems, finishRepairsIfTestIsPending } from './result.ts';
import { testAfterChange } from './tests.ts';

/** The last phase of `apply`. It waits and tests, so that exit status 0 means that the change has arrived, and works. */
export const VERIFY_PHASE: Phase = {
  name: 'verify',
  tasks: [
    finishRollouts,
    // throws the errors of `failLater` here: all changes are made, and the next tasks would only wait for what has failed
    failIfPostponed,
    awaitClusterReadyForPods,
    awaitNetworkOfNewNodes,
    awaitPolicyEnforcement,
    verifyRestoredNetwork,
    finishRepairsIfTestIsPending,
    testAfterChange,
    checkRemainingProblems,

    awaitUpkeep,
  ],
  onPlanError: deferRejectedWriteError,
};
