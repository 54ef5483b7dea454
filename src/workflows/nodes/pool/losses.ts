/**
 * Keeps `nodes replace --group` (see replace.ts) from losing local volumes, and from evicting pods that no new worker
 * could run.
 */

import { rejectLosses, rejectUnplannedLosses } from '../../../directory/losses.ts';
import { fullName } from '../../../kubernetes/api/manifest.ts';
import { selectsNode } from '../../../kubernetes/api/node-selector.ts';
import { isServing } from '../../../kubernetes/api/objects.ts';
import { evictablePods } from '../../../rollout/drain.ts';
import { type MachineData, machineLosses, readMachineData } from '../../../session/machine-losses.ts';
import { BootstrapError } from '../../../util/errors.ts';
import { listed } from '../../../util/text.ts';
import { lostLabelAdvice } from './await-work.ts';
import { type OpenedPool, type PoolContext, readingApi, readWorkers } from './context.ts';
import type { Worker } from './workers.ts';

export const readLosses = (pool: OpenedPool, workers: readonly Pick<Worker, 'name'>[]): Promise<MachineData> =>
  readMachineData(
    readingApi(pool),
    workers.map(({ name }) => name),
    pool.run.signal,
  );

/**
 * The check before each machine. The user has accepted only the claims in the plan.
 * @returns the claims that are lost with these machines
 * @throws BootstrapError `refused`
 */
export async function rejectLostVolumes(context: PoolContext, workers: readonly Worker[]): Promise<readonly string[]> {
  const losses = await readLosses(context, workers);
  rejectLosses(context.workspace, machineLosses(losses, context.force));

  const unplanned = losses.volumes.filter(({ claim }) => !context.acceptedClaims.has(claim));
  rejectUnplannedLosses([], machineLosses({ volumes: unplanned, directories: [] }));
  return losses.volumes.map(({ claim }) => claim);
}

/**
 * Rejects a drain whose pods could run nowhere else. If pods select a label that new workers lack, each drain moves them to
 * the remaining old workers. Draining the last of these would stop all of them.
 * @throws BootstrapError `refused`
 */
export async function rejectStrandedPods(context: PoolContext, batch: readonly Worker[]): Promise<void> {
  const { api, run, skipWorkChecks } = context;
  const { lostLabels } = context.record();
  if (skipWorkChecks || !lostLabels.length) return;

  const others = (await readWorkers(context)).filter(({ uid }) => !batch.some((each) => each.uid === uid));
  for (const { name, labels } of batch) {
    const kept = Object.entries(labels).filter(([key]) => !lostLabels.includes(key));
    // the other workers, and the replacement of this one, which will lack the lost labels
    const places = [...others, { name, labels: Object.fromEntries(kept) }];
    const pods = (await evictablePods(api, name, run.signal)).filter(isServing);
    const stranded = pods.filter(
      (pod) => selectsNode(pod, { name, labels }) && !places.some((each) => selectsNode(pod, each)),
    );
    if (!stranded.length) continue;

    throw new BootstrapError(
      'refused',
      `no other node matches the selectors of ${listed(stranded.map(fullName), 5)} on ${name}`,
      {
        hint: `${lostLabelAdvice(lostLabels)}. Label a new worker, and run the same command again; --skip-work-checks continues anyway`,
      },
    );
  }
}
