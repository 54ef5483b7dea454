import { comparesVersion } from '../../../changes/pools.ts';
import { minorText, releaseOf } from '../../../kubernetes/versions/version.ts';
import { authorityOf } from '../../../render/credentials/kubeconfig.ts';
import { drainObstacles, rejectLossesOn } from '../../../rollout/drain.ts';
import { waitForAuthentication } from '../../../rollout/objects/wait-for-trust.ts';
import { listTokens, workerGroupOf } from '../../../rollout/token.ts';
import { mapConcurrent } from '../../../util/concurrency.ts';
import { BootstrapError } from '../../../util/errors.ts';
import { pendingLine } from '../../../util/failed-check.ts';
import { didYouMean } from '../../../util/text.ts';
import { rejectUndeliveredPhase } from '../../rotation/pools.ts';
import { oldestApiServer } from '../../user-data/open-group.ts';
import { type OpenedPool, templateAdvice } from './context.ts';
import type { Target } from './decide.ts';
import { isInPool, type Worker } from './workers.ts';

/** @throws BootstrapError `usage` if nothing shows that this pool exists, but others do */
export async function rejectUnknownPool(
  { api, desired: { name } }: OpenedPool,
  workers: readonly Worker[],
): Promise<void> {
  if (workers.some(isInPool)) return;

  const ofTokens = (await listTokens(api)).flatMap((token) => workerGroupOf(token) ?? []);
  const pools = new Set([...ofTokens, ...workers.flatMap(({ pool }) => pool ?? [])]);
  if (!pools.size || pools.has(name)) return;
  throw new BootstrapError('usage', `--group ${name}: the cluster has no such pool`, {
    hint: didYouMean(name, pools) ?? `its pools: ${[...pools].sort().join(', ')}`,
  });
}

/** @throws BootstrapError `refused` if a machine from new user-data could not join the cluster as a current worker */
export async function rejectIfNoWorkerCanJoin(pool: OpenedPool): Promise<void> {
  const { run, api, rendered, desired } = pool;
  const { signal } = run;
  if (desired.obstacle) throw new BootstrapError('refused', `new workers cannot be created: ${desired.obstacle}`);

  const kubelet = desired.values.version ?? '';
  const oldest = comparesVersion(desired) ? await oldestApiServer(api, pool, signal) : undefined;
  if (oldest && (releaseOf(kubelet)?.minor ?? 0) > oldest.minor)
    throw new BootstrapError(
      'refused',
      `new workers would have the kubelet ${kubelet}, but an API server serves ${minorText(oldest)}`,
      {
        hint: 'upgrade the control plane first, with `bootstrap upgrade`',
      },
    );

  await rejectUndeliveredPhase(pool);
  const { bundle } = authorityOf(rendered.identities, 'kubernetes');
  const wanted = { 'client-ca-file': bundle, 'requestheader-client-ca-file': undefined };
  const pending = await waitForAuthentication(api, wanted, { seconds: 0, signal });
  if (pending.length) {
    const message = `the cluster does not have the CAs of this directory: ${pendingLine(pending)}`;
    const hint = 'update the control plane with `bootstrap apply`. If you have just done that, try again in a minute';
    throw new BootstrapError('refused', message, { hint });
  }

  await warnOfMissingToken(pool);
}

/** Only a warning, because the program may generate the user-data. */
async function warnOfMissingToken({ run, api, desired: { name } }: OpenedPool): Promise<void> {
  const tokens = (await listTokens(api)).filter((token) => workerGroupOf(token) === name);
  if (tokens.some(({ expires }) => expires === undefined || Date.parse(expires) > Date.now())) return;
  run.warn(
    `${name} has no valid bootstrap token, so no machine can join with its existing user-data`,
    `unless your program does this, first ${templateAdvice(name)}`,
  );
}

/** @throws BootstrapError `refused` with the pods that only --force evicts */
export async function rejectLosses({ run, api }: OpenedPool, targets: readonly Target[]): Promise<void> {
  const names = targets.map(({ worker }) => worker.name);
  await rejectLossesOn(api, names, run.signal);
}

/** For a dry run: reports what would stop the drains now. */
export async function warnOfDrainObstacles({ run, api }: OpenedPool, targets: readonly Target[], force: boolean) {
  const found = await mapConcurrent(targets, async ({ worker: { name } }) => ({
    name,
    ...(await drainObstacles(api, name, run.signal)),
  }));

  for (const { name, losses, held } of found) {
    for (const loss of losses)
      run.warn(`${name}: ${loss}`, force ? undefined : 'move it first, or accept this with --force');
    for (const text of held) run.warn(`${name}: ${text}`);
  }
}
