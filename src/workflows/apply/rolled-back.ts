import { unlessRejected } from '../../health/addons.ts';
import type { Reverted, RollbackCode } from '../../machines/node-facts.ts';
import { BootstrapError } from '../../util/errors.ts';
import { listed } from '../../util/text.ts';
import { revertedRuntimes } from './package-changes.ts';
import type { Task } from './task.ts';
import { revertedBefore } from './workload-changes.ts';

/** The reasons for a rollback that are not the fault of the revision, with the words that earlier releases record for them. */
const INTERRUPTIONS: ReadonlyMap<RollbackCode, string> = new Map([
  ['not-confirmed', 'it was not confirmed'],
  ['node-stopped', 'the node stopped'],
  ['etcd-data-missing', 'the etcd data is missing'],
  ['not-desired', 'a different revision is desired'],
]);

/** Records of earlier releases have no code. */
const isInterruptionInOldRecord = (why: string): boolean =>
  [...INTERRUPTIONS.values()].some((words) => why.startsWith(words));

/** Whether the revision may work, although it was rolled back. */
export const wasInterrupted = ({ code, why }: Pick<Reverted, 'code' | 'why'>): boolean =>
  code ? INTERRUPTIONS.has(code) : isInterruptionInOldRecord(why);

/** A pipeline that retries would otherwise break the same node again each time. */
export const rejectRolledBack: Task = async (input) => {
  const { changing, surveyed } = input;
  const workloads = (await revertedBefore(input).catch(unlessRejected)) ?? [];
  const runtimes = await revertedRuntimes(input);
  const hint = 'correct the cluster file. If you have fixed the cause elsewhere, add --retry';
  const check = () => {
    if (workloads.length)
      throw new BootstrapError('refused', `the same change of ${listed(workloads)} was rolled back before`, { hint });
    if (runtimes.length)
      throw new BootstrapError('refused', `the same change of containerd was rolled back on ${listed(runtimes)}`, {
        hint,
      });
    for (const { node } of changing) {
      const { reverted, revisions = [] } = surveyed.get(node.name)?.facts ?? {};
      const isSame = revisions.some(({ number, digest }) => number === reverted?.revision && digest === node.digest);
      if (!reverted || !isSame || wasInterrupted(reverted)) continue;
      const message = `${node.name} has rolled back the same change at ${reverted.at}: ${reverted.why}`;
      throw new BootstrapError('refused', message, { hint });
    }
  };
  return { check };
};
