/**
 * The checks of `nodes replace --group` (see replace.ts) before it removes a worker: can a new one join, and can the
 * old one be drained?
 */

import { failureIn } from '../../../clients/probe-error.ts';
import { rejectUnknownEndpoint } from '../../../health/connect/find-api.ts';
import { apiAt } from '../../../health/endpoints/reach.ts';
import { PATHS } from '../../../kubernetes/api/objects.ts';
import { formatHostPort } from '../../../kubernetes/values/addresses.ts';
import { minorText, releaseOf } from '../../../kubernetes/versions/version.ts';
import { oldestApiServer } from '../../../output/user-data/workflow/open-group.ts';
import { sameEndpoint } from '../../../pki/records/endpoints.ts';
import { authorityOf, serverIn } from '../../../render/credentials/kubeconfig.ts';
import { apiPlace } from '../../../render/view/common.ts';
import { drainBlockers, rejectLossesOn } from '../../../rollout/drain.ts';
import { waitForAuthentication } from '../../../rollout/objects/wait-for-trust.ts';
import { listTokens, poolsWithValidToken, workerGroupOf } from '../../../rollout/token.ts';
import { comparesVersion } from '../../../rules/pools.ts';
import { suggest } from '../../../util/advice.ts';
import { mapConcurrent } from '../../../util/concurrency.ts';
import { BootstrapError } from '../../../util/errors.ts';
import { pendingLine } from '../../../util/failed-check.ts';
import { didYouMean, listed } from '../../../util/text.ts';
import { scaled } from '../../../util/timeouts.ts';
import { rejectUndeliveredPhase } from '../../rotation/pools.ts';
import { type OpenedPool, readingApi, templateAdvice } from './context.ts';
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
  if (desired.blocker) throw new BootstrapError('refused', `new workers cannot be created: ${desired.blocker}`);

  const kubelet = desired.values.version ?? '';
  const oldest = comparesVersion(desired) ? await oldestApiServer(api, pool, signal) : undefined;
  if (oldest && (releaseOf(kubelet)?.minor ?? 0) > oldest.minor)
    throw new BootstrapError(
      'refused',
      `new workers would have the kubelet ${kubelet}, but an API server serves ${minorText(oldest)}`,
      {
        hint: `upgrade the control plane first, with ${suggest('bootstrap upgrade')}`,
      },
    );

  await rejectUndeliveredPhase(pool);
  const { bundle } = authorityOf(rendered.identities, 'kubernetes');
  const wanted = { 'client-ca-file': bundle, 'requestheader-client-ca-file': undefined };
  const pending = await waitForAuthentication(api, wanted, { seconds: 0, signal });
  if (pending.length) {
    const message = `the cluster does not have the CAs of this directory: ${pendingLine(pending)}`;
    const hint = `update the control plane with ${suggest('bootstrap apply')}. If you have just done that, try again in a minute`;
    throw new BootstrapError('refused', message, { hint });
  }
}

/**
 * Connects to the API endpoint like a new kubelet. If the cluster already uses this endpoint, getting no response is only a
 * warning, because this computer may be in another network than the workers.
 * @returns the error if no new worker could join
 */
export async function endpointError(pool: OpenedPool): Promise<BootstrapError | undefined> {
  const { run, config, rendered } = pool;
  const { cluster } = config;
  // each worker's HAProxy finds the API servers that work
  if (cluster.loadBalancer.type === 'local') return undefined;

  const place = apiPlace(cluster);
  const client = await apiAt(place, async (host, port) => ({ host, port }), rendered.identities);
  const failure = await client
    .request('GET', '/livez', { seconds: scaled(5), signal: run.signal })
    .then(() => undefined, failureIn)
    .finally(() => client.close());

  const info = await readingApi(pool).get(PATHS.configMaps.named('kube-public', 'cluster-info'));
  // cluster-info has the endpoint that was last applied to the cluster; `place` is the one in the cluster file
  const applied = serverIn(info?.data?.['kubeconfig'] ?? '');
  const isApplied = applied !== undefined && sameEndpoint(applied, place);
  if (!failure && isApplied) return undefined;
  // the endpoint is new and has responded. But a load balancer may have chosen the only API server that already has the new
  // name in its certificate, so check further
  if (!failure) return rejectUnknownEndpoint(cluster, run.signal).then(() => undefined, asRefusal);

  const what = `the API endpoint ${formatHostPort(place)} does not work: ${failure.seen}`;
  const hasResponded = ['tls', 'wrong-name', 'expired', 'answer'].includes(failure.problem);
  if (isApplied && !hasResponded) return void run.warn(what, 'check that new workers can connect to it');

  const hint = isApplied
    ? `${suggest('bootstrap status')} shows why`
    : `the cluster does not use it yet: run ${suggest('bootstrap apply')} first, or undo the edit`;
  return new BootstrapError('refused', `no new worker could join, because ${what}`, { hint });
}

function asRefusal(error: unknown): BootstrapError {
  if (error instanceof BootstrapError && error.code === 'refused') return error;
  throw error;
}

/**
 * Checks that the pool has a valid bootstrap token. The user's program may still create one, so a missing token is only an
 * error if `batch` contains the last ready workers.
 * @param isFirst the warning is only printed for the first batch
 */
export async function tokenError(
  { run, api, desired: { name } }: OpenedPool,
  workers: readonly Worker[],
  batch: readonly Worker[],
  isFirst: boolean,
): Promise<BootstrapError | undefined> {
  if (poolsWithValidToken(await listTokens(api), Date.now()).has(name)) return undefined;

  const what = `${name} has no valid bootstrap token, so no machine can join with its existing user-data`;
  const leaving = batch.filter(({ isReady }) => isReady);
  const staying = workers.filter((each) => each.isReady && !batch.some(({ uid }) => uid === each.uid));
  if (leaving.length && !staying.length) {
    const message = `${what}, and it has no ready worker besides ${listed(leaving.map((each) => each.name))}`;
    return new BootstrapError('refused', message, { hint: `first ${templateAdvice(name)}` });
  }

  if (isFirst) run.warn(what, `unless your program does this, first ${templateAdvice(name)}`);
  return undefined;
}

/** @throws BootstrapError `refused` with the pods that only --force evicts */
export async function rejectLosses({ run, api }: OpenedPool, targets: readonly Target[]): Promise<void> {
  const names = targets.map(({ worker }) => worker.name);
  await rejectLossesOn(api, names, run.signal);
}

/** For a dry run: reports what would stop the drains now. */
export async function warnOfDrainBlockers({ run, api }: OpenedPool, targets: readonly Target[], force: boolean) {
  const found = await mapConcurrent(targets, async ({ worker: { name } }) => ({
    name,
    ...(await drainBlockers(api, name, run.signal)),
  }));

  for (const { name, losses, held } of found) {
    for (const loss of losses)
      run.warn(`${name}: ${loss}`, force ? undefined : 'move it first, or accept this with --force');
    for (const text of held) run.warn(`${name}: ${text}`);
  }
}
