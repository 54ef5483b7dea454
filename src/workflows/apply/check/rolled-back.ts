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

/** The reasons for a rollback that are not the fault of the revision, with the words that earlier releases record for them. */
const INTERRUPTION_REASONS: ReadonlyMap<RollbackCode, string> = new Map([
  ['not-confirmed', 'it was not confirmed'],
  ['node-stopped', 'the node stopped'],
  ['etcd-data-missing', 'the etcd data is missing'],
  ['not-desired', 'a different revision is desired'],
]);

/** Records of earlier releases have no code. */
const isLegacyInterruptionText = (why: string): boolean =>
  [...INTERRUPTION_REASONS.values()].some((words) => why.startsWith(words));

/** Whether the revision may work, although it was rolled back. */
export const wasInterrupted = ({ code, why }: Pick<Reverted, 'code' | 'why'>): boolean =>
  code ? INTERRUPTION_REASONS.has(code) : isLegacyInterruptionText(why);

export const ROLLED_BACK_HINT = 'correct the cluster file. If you have fixed the cause elsewhere, add --retry';

/** A pipeline that retries would otherwise break the same node again each time. */
export const rejectRolledBackChange: Task = async (input) => {
  const repeated = await mapConcurrent(
    input.changing,
    (each) => describeRollbackOfSameChange(input.surveyed.get(each.node.name)?.facts, each),
    MACHINES_AT_ONCE,
  );
  const workloads = (await input.read.workloads())
    .filter(({ wasRolledBack }) => wasRolledBack)
    .map(({ own }) => own.workload);
  const runtimes = await listNodesThatRevertedContainerd(input);
  const times = input.changing
    .filter((_, i) => repeated[i])
    .flatMap(({ node }) => input.surveyed.get(node.name)?.facts.reverted?.at ?? []);
  if (![...repeated, ...workloads, ...runtimes].some(Boolean) || (await isChangeCorrected(input, times)))
    return undefined;
  const hint = ROLLED_BACK_HINT;
  const check = () => {
    if (workloads.length)
      throw new BootstrapError('refused', `the same change of ${listed(workloads)} was rolled back before`, { hint });
    if (runtimes.length)
      throw new BootstrapError('refused', `the same change of containerd was rolled back on ${listed(runtimes)}`, {
        hint,
      });
    const message = repeated.find(Boolean);
    if (message) throw new BootstrapError('refused', message, { hint });
  };
  return { check };
};

/** Undefined unless the node would get the settings that it has rolled back last, even with renewed certificates. */
export async function describeRollbackOfSameChange(facts: NodeFacts | undefined, { node, plan }: NodeToUpdate) {
  const { reverted, revisions = [] } = facts ?? {};
  if (!reverted || wasInterrupted(reverted)) return undefined;

  const message = `${node.name} has rolled back the same change at ${reverted.at}: ${reverted.why}`;
  if (revisions.some(({ number, digest }) => number === reverted.revision && digest === node.digest)) return message;

  if (plan.recorded || plan.changes.every(isRenewal)) return undefined;
  const failed = await revisionFiles(node.agent, reverted.revision);
  return failed && hasSameSettings(failed, node.fileSet, userPaths(node)) ? message : undefined;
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
