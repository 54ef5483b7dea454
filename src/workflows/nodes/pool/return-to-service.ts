/**
 * `nodes replace --group` deletes a Node before its machine is replaced. If the machine keeps running, this file
 * creates its Node again.
 *
 * Such a machine does not count as replaced, and the end of the run uncordons it.
 *
 * A `Removal` is the record of one old machine. Its `node` is the copy of the deleted Node, which is dropped once the machine
 * has stopped. Its `renews` tells when the kubelet renews its Lease, the sign that the machine still runs (old-machine.ts).
 */

import { forgetCommand, type Removal } from '../../../health/state/pool-record.ts';
import { isReady } from '../../../kubernetes/api/objects.ts';
import { suggest } from '../../../util/advice.ts';
import { mapConcurrent } from '../../../util/concurrency.ts';
import { BootstrapError } from '../../../util/errors.ts';
import { listed, secondsText } from '../../../util/text.ts';
import type { PoolContext } from './context.ts';
import { withReturned } from './decide.ts';
import { createNode, keepsRenewing, releaseLease, renewsWithNode } from './old-machine.ts';

/**
 * Watches the old machines while `arrive` waits for the new ones. A cloud may delete a machine minutes after the program has ended.
 * @throws BootstrapError `failed` if one still runs at the timeout; otherwise the error of `arrive`
 */
export async function whileOldMachinesStop<T>(context: PoolContext, arrive: () => Promise<T>): Promise<T> {
  const { run, seconds, program, desired } = context;
  const removals = context.record().removals.filter(({ node }) => node);
  const deadline = performance.now() + seconds * 1000;
  const ofKind = (renews: Removal['renews']) => removals.filter((each) => each.renews === renews);

  let isSettled = false;
  const arriving = arrive().finally(() => {
    isSettled = true;
    run.waiting(`waiting for the old machines to stop: ${listed(removals.map(({ name }) => name))}`);
  });
  const limits = { seconds, isSettled: () => isSettled };
  const watching = filterAsync(ofKind('always'), (removal) => keepsRenewing(context, removal, limits));
  await Promise.allSettled([arriving, watching]);
  if (run.signal.aborted) return arriving;

  const left = (deadline - performance.now()) / 1000;
  const probed = await filterAsync(ofKind('with-node'), (removal) => renewsWithNode(context, removal, left));
  const running = [...(await watching), ...probed];
  await restoreRunningNodes(context, removals, running);
  if (!running.length) return arriving;

  const names = listed(running.map(({ name }) => name));
  throw new BootstrapError(
    'failed',
    `${names} was not replaced: the machine still runs ${secondsText(seconds)} after ${program.shown} has exited with 0`,
    {
      hint: `check that the program finds and deletes the machines of ${desired.name}, and run the same command again. If the deletion is only slow, allow more time with --timeout`,
    },
  );
}

/** After a failure or an interruption: returns to service the machines whose program has failed, or has not started. */
export async function returnUnreplaced(context: PoolContext): Promise<void> {
  const removals = context.record().removals.filter(({ node, step }) => node && ['removed', 'failed'].includes(step));

  const stillRuns = (removal: Removal) => {
    const { name, step, renews, node } = removal;
    // the user's program has not started, so nothing has stopped the machine
    if (step === 'removed') return true;
    // its Lease cannot show whether it has stopped, so go by the last state of its Node
    if (renews === 'never') return isReady(node);

    context.run.note('checking whether its machine still runs', name);
    return renews === 'always' ? keepsRenewing(context, removal) : renewsWithNode(context, removal);
  };
  await restoreRunningNodes(context, removals, await filterAsync(removals, stillRuns));
}

async function filterAsync(removals: readonly Removal[], test: (removal: Removal) => Promise<boolean> | boolean) {
  const results = await mapConcurrent(removals, async (removal) => test(removal), removals.length);
  return removals.filter((_, i) => results[i]);
}

/** Creates the Nodes of the running machines again, and drops the copies of the others. */
async function restoreRunningNodes(
  context: PoolContext,
  removals: readonly Removal[],
  running: readonly Removal[],
): Promise<void> {
  const { run, desired } = context;
  for (const removal of removals) {
    const { name } = removal;
    const isRunning = running.includes(removal);
    const uid = isRunning ? await createNode(context, removal) : undefined;
    if (isRunning && uid === undefined) {
      const hint = `delete the machine, or reboot it so that it registers again. If ${desired.name} does not need it, run ${suggest(forgetCommand(desired.name))}`;
      run.warn(`the old machine of ${name} may still run, but another Node has its name or its pod range now`, hint);
      continue;
    }

    await releaseLease(context, name);
    const record = context.record();
    const others = record.removals.map((each) => (each.uid === removal.uid ? { ...each, node: undefined } : each));
    await context.save(uid === undefined ? { ...record, removals: others } : withReturned(record, removal, uid));
    if (uid !== undefined) run.note('its machine was not replaced, so its Node was created again', name);
  }
}
