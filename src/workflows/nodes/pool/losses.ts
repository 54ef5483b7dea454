import { type LocalVolume, localVolumeText, readLocalVolumes } from '../../../health/state/local-volumes.ts';
import { fullName } from '../../../kubernetes/api/manifest.ts';
import { selectsNode } from '../../../kubernetes/api/node-selector.ts';
import { isServing, type Pod } from '../../../kubernetes/api/objects.ts';
import { evictablePods } from '../../../rollout/drain.ts';
import { mapConcurrent } from '../../../util/concurrency.ts';
import { BootstrapError } from '../../../util/errors.ts';
import { listed } from '../../../util/text.ts';
import { lostLabelAdvice } from './await-work.ts';
import { type OpenedPool, type PoolContext, readingApi, readWorkers } from './context.ts';
import type { Worker } from './workers.ts';

/** What is lost with the machines, in addition to what a drain loses. */
export interface Losses {
  readonly volumes: readonly LocalVolume[];
  /** A text for each `hostPath` that a pod can write to. */
  readonly directories: readonly string[];
}

export async function readLosses(pool: OpenedPool, workers: readonly Pick<Worker, 'name'>[]): Promise<Losses> {
  const { api, run } = pool;
  const names = workers.map(({ name }) => name);
  const directories = await mapConcurrent(names, async (node) => {
    const pods = await evictablePods(api, node, run.signal);
    return pods.flatMap((pod) =>
      dataDirectoriesOf(pod).map((path) => `${node} has the data of the pod ${fullName(pod)} in ${path} (hostPath)`),
    );
  });
  return { volumes: await readLocalVolumes(readingApi(pool), names, run.signal), directories: directories.flat() };
}

/** Paths that belong to the system. Agents mount them, and a new machine has its own. */
const SYSTEM_PATH =
  /^\/(?:$|(?:dev|proc|sys|run|tmp|etc|usr|lib|opt\/cni|var\/(?:run|log|tmp|cache|lib\/(?:kubelet|containerd|docker)))(?:\/|$))/;

/** Pure. */
export function dataDirectoriesOf({ spec }: Pod): readonly string[] {
  const mounts = [...(spec?.initContainers ?? []), ...(spec?.containers ?? [])].flatMap(
    ({ volumeMounts = [] }) => volumeMounts,
  );
  return (spec?.volumes ?? []).flatMap(({ name, hostPath }) => {
    const { path = '/', type = '' } = hostPath ?? {};
    const isWritable = mounts.some((mount) => mount.name === name && !mount.readOnly);
    return isWritable && !SYSTEM_PATH.test(path) && !/Socket|Device/.test(type) ? path : [];
  });
}

/** @returns undefined if the user has accepted all of them */
export function lossError(
  { volumes, directories }: Losses,
  { force, acceptLosses }: Pick<PoolContext, 'force' | 'acceptLosses'>,
): BootstrapError | undefined {
  if (acceptLosses) return undefined;

  // like an emptyDir, a hostPath does not follow its pod to another node
  const lost = [...volumes.map(localVolumeText), ...(force ? [] : directories)];
  if (!lost.length) return undefined;
  return new BootstrapError('refused', ['replacing these machines would destroy data:', ...lost].join('\n  '), {
    hint: 'move or back up the data first. --accept-losses destroys it',
  });
}

/**
 * The check before each machine. The user has accepted only the claims in the plan.
 * @returns the claims that are lost with these machines
 * @throws BootstrapError `refused`
 */
export async function rejectLostVolumes(context: PoolContext, workers: readonly Worker[]): Promise<readonly string[]> {
  const losses = await readLosses(context, workers);
  const error = lossError(losses, context);
  if (error) throw error;

  const unplanned = losses.volumes.filter(({ claim }) => !context.acceptedClaims.has(claim));
  if (!unplanned.length) return losses.volumes.map(({ claim }) => claim);
  throw new BootstrapError(
    'refused',
    ['these volumes were not in the plan:', ...unplanned.map(localVolumeText)].join('\n  '),
    {
      hint: 'move or back up the data first. The same command shows a new plan',
    },
  );
}

/**
 * Evicted pods gather on the old workers that have a label which new ones lack. So the last of these would take all of them down.
 * @throws BootstrapError `refused`
 */
export async function rejectStrandedPods(context: PoolContext, batch: readonly Worker[]): Promise<void> {
  const { api, run, skipWorkChecks } = context;
  const { lostLabels } = context.record();
  if (skipWorkChecks || !lostLabels.length) return;

  const others = (await readWorkers(context)).filter(({ uid }) => !batch.some((each) => each.uid === uid));
  for (const { name, labels } of batch) {
    const kept = Object.entries(labels).filter(([key]) => !lostLabels.includes(key));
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
