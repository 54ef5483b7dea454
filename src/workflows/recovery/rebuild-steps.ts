/** The steps of `recover` if enough etcd members have intact data. Otherwise, it takes those of restore-steps.ts. */

import { listed } from '../../util/text.ts';
import { applyCluster } from '../apply/apply.ts';
import type { ApplyResult } from '../apply/run-tasks.ts';
import { checkClusterFile } from './check-cluster-file.ts';
import { decideRebuild, type Sufficient } from './decide.ts';
import {
  applyUntilHealthy,
  finishRecovery,
  isFailure,
  runFinalApply,
  withoutInterimProblems,
} from './finish-recovery.ts';
import { discardDamaged } from './rebuild-members.ts';
import {
  type Found,
  type Kept,
  type RecoverRequest,
  type RecoverySession,
  type RecoveryStep,
  runSteps,
} from './session.ts';

interface Rebuild {
  readonly request: RecoverRequest;
  readonly found: Found;
  readonly decision: ReturnType<typeof decideRebuild>;
  readonly kept: Kept;
}

/** What `recover` does before its final `apply`, if enough members have intact data. */
const REBUILD_STEPS: readonly RecoveryStep<Rebuild>[] = [
  checkEditsBeforeRebuild,
  cancelInterruptedRestores,
  startIntactMembers,
  discardDamagedMembers,
];

/**
 * Moves damaged data aside, so that the final `apply` adds new members.
 * @param hasBegun an earlier run has already changed etcd data
 */
export async function rebuildFromOtherMembers(
  session: RecoverySession,
  request: RecoverRequest,
  found: Found<Sufficient>,
  hasBegun: boolean,
): Promise<ApplyResult> {
  const initial: Rebuild = { request, found, decision: decideRebuild(found.state), kept: new Map() };
  const { kept } = await runSteps(session, REBUILD_STEPS, initial);

  const applied = await runFinalApply(session, request, hasBegun ? finishRecovery : applyUntilHealthy);
  return { ...applied, kept };
}

async function checkEditsBeforeRebuild(
  { run }: RecoverySession,
  { request, found, decision }: Rebuild,
): Promise<undefined> {
  if (decision.replacesData) await checkClusterFile(run, request, { found: found.observed.found, isMove: false });
}

/** Deletes the leftovers of restores that were interrupted before they replaced any data. */
async function cancelInterruptedRestores(session: RecoverySession, { found }: Rebuild): Promise<undefined> {
  const names = [...found.observed.facts]
    .filter(([, { restore }]) => restore?.copy !== undefined)
    .map(([name]) => name);
  if (!names.length) return;

  const { connections } = await session.cluster();
  const nodes = connections.controlPlane.filter(({ name }) => names.includes(name));
  await Promise.all(nodes.map(({ agent }) => agent.cancelRestore()));
  session.run.note(`an interrupted restore had not replaced any data; its copies on ${listed(names)} were deleted`);
}

async function startIntactMembers(
  { run, disconnect }: RecoverySession,
  { request, decision }: Rebuild,
): Promise<undefined> {
  if (!decision.startsMembersFirst) return;

  await disconnect();
  // this `apply` only has to start the intact members. It may well fail, because the damaged ones are still there
  await applyCluster(run, withoutInterimProblems(request)).catch((error: unknown) => {
    if (!isFailure(run, error)) throw error;
  });
}

async function discardDamagedMembers({ run, disconnect }: RecoverySession, { request, decision }: Rebuild) {
  if (!decision.discardsDamaged) return undefined;

  await disconnect();
  return { kept: await discardDamaged(run, request) };
}
