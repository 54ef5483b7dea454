import type { NodeFacts, Reverted, RollbackCode } from '../../../machines/node-facts.ts';
import { revisionFiles } from '../../../machines/revisions.ts';
import { hasSameSettings } from '../../../rollout/renewals.ts';
import { isRenewal, userPaths } from '../../../rollout/renewed-files.ts';
import { MACHINES_AT_ONCE, mapConcurrent } from '../../../util/concurrency.ts';
import { BootstrapError } from '../../../util/errors.ts';
import { listed } from '../../../util/text.ts';
import { editTasks, insertAfter } from '../edit-tasks.ts';
import type { NodeToUpdate, PlanRequest } from '../input.ts';
import { lockObjects } from '../objects/api-objects.ts';
import { listNodesThatRevertedContainerd } from '../prepare/package-changes.ts';
import { forgetRolledBackChange, isChangeCorrected, rememberRolledBackChange } from '../rollback/memory.ts';
import type { PhaseListBuilder, Task } from '../task.ts';
import { definePhase } from '../task.ts';

/**
 * Keeps `apply` from repeating a change that has failed and was rolled back. `../rollback/memory.ts` records such a
 * change.
 */

/** The reasons for a rollback that do not show that the revision itself is faulty. */
const INTERRUPTIONS: readonly RollbackCode[] = ['not-confirmed', 'node-stopped', 'etcd-data-missing', 'not-desired'];

/** Whether the revision may work, although it was rolled back. */
export const wasInterrupted = ({ code }: Pick<Reverted, 'code'>) => INTERRUPTIONS.some((each) => each === code);

export const ROLLED_BACK_HINT = 'correct the cluster file. If you have fixed the cause elsewhere, add --retry';

/** Rejects a change that was rolled back before. A pipeline that retries would otherwise break the same node each time. */
export const rejectRolledBackChange: Task = async (input) => {
  const { changing, surveyed } = input;
  const factsOf = ({ node }: NodeToUpdate) => surveyed.get(node.name)?.facts;

  // three kinds of rollbacks are recorded separately: those of node revisions, of workloads, and of containerd
  const describe = (node: NodeToUpdate) => describeRollbackOfSameChange(factsOf(node), node);
  const nodeMessages = await mapConcurrent(changing, describe, MACHINES_AT_ONCE);
  const plannedWorkloads = await input.read.workloads();
  const workloads = plannedWorkloads.filter(({ wasRolledBack }) => wasRolledBack).map(({ own }) => own.workload);
  const runtimeNodes = await listNodesThatRevertedContainerd(input);
  const message = describeRepetition(workloads, runtimeNodes) ?? nodeMessages.find(Boolean);
  if (!message) return undefined;

  const repeating = changing.filter((_, i) => nodeMessages[i]);
  const rollbackTimes = repeating.flatMap((node) => factsOf(node)?.reverted?.at ?? []);
  if (await isChangeCorrected(input, rollbackTimes)) return undefined;

  return {
    check: () => {
      throw new BootstrapError('refused', message, { hint: ROLLED_BACK_HINT });
    },
  };
};

function describeRepetition(workloads: readonly string[], runtimeNodes: readonly string[]): string | undefined {
  if (workloads.length) return `the same change of ${listed(workloads)} was rolled back before`;
  if (runtimeNodes.length) return `the same change of containerd was rolled back on ${listed(runtimeNodes)}`;
  return undefined;
}

/** Undefined unless the node would get the settings that it has rolled back last, even with renewed certificates. */
export async function describeRollbackOfSameChange(facts: NodeFacts | undefined, { node, plan }: NodeToUpdate) {
  const { reverted, revisions = [] } = facts ?? {};
  if (!reverted || wasInterrupted(reverted)) return undefined;

  const message = `${node.name} has rolled back the same change at ${reverted.at}: ${reverted.why}`;
  const hasSameFiles = revisions.some(({ number, digest }) => number === reverted.revision && digest === node.digest);
  if (hasSameFiles) return message;

  // The files differ from the rolled-back ones, but perhaps only in renewed certificates, so the settings are compared below.
  // That is unnecessary if this plan changes no settings at all.
  const keepsSettings = plan.recorded || plan.changes.every(isRenewal);
  if (keepsSettings) return undefined;

  const rolledBackFiles = await revisionFiles(node.agent, reverted.revision);
  return rolledBackFiles && hasSameSettings(rolledBackFiles, node.fileSet, userPaths(node)) ? message : undefined;
}

/** Makes a command reject a change that was rolled back before, unless the user has passed `--retry`. */
export function addRolledBackChangeCheck(
  tasks: PhaseListBuilder,
  { retry }: Pick<PlanRequest, 'retry'>,
): PhaseListBuilder {
  const checked = retry ? tasks : editTasks(tasks, insertAfter(lockObjects, rejectRolledBackChange));
  const remembering = editTasks(checked, insertAfter(lockObjects, rememberRolledBackChange));
  return (cluster) => [...remembering(cluster), definePhase('record', [forgetRolledBackChange])];
}
