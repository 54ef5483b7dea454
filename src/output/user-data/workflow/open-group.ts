import { randomBytes } from 'node:crypto';
import { type ApiClient, openApi } from '../../../clients/api-client.ts';
import { ignoreProbeError } from '../../../clients/probe-error.ts';
import type { RenderedCluster } from '../../../directory/cluster-directory.ts';
import { desiredPools } from '../../../directory/pools.ts';
import { apiAddresses, superAdmin } from '../../../health/connect/find-api.ts';
import { listNodes } from '../../../health/state/node-objects.ts';
import { PATHS } from '../../../kubernetes/api/objects.ts';
import {
  emulatedMinor,
  isOlder,
  newestPatch,
  type Release,
  releaseOf,
  releaseOfImage,
} from '../../../kubernetes/versions/version.ts';
import { nameOnNode } from '../../../render/static-pods/static-pod.ts';
import { poolRejections } from '../../../rollout/evidence/firewalls.ts';
import { type CreatedToken, extendToken, previewToken } from '../../../rollout/token.ts';
import { poolOf } from '../../../rules/pools.ts';
import { rejectAll } from '../../../rules/reject-changes.ts';
import { findNewerVersion, newerPoolTexts, readPoolHistory, recordPoolVersion } from '../../../session/pool-history.ts';
import type { Run } from '../../../session/run.ts';
import { openApiChange } from '../../../session/session.ts';
import { textAt } from '../../../util/json.ts';
import { scaled } from '../../../util/timeouts.ts';

/** The step of `user-data --workers` that connects to the API of the running cluster. */

/** What a group of workers needs from the running cluster. */
export interface GroupAccess {
  readonly token: CreatedToken;
  /** Only in a dry run: the token must be created or extended. */
  readonly isDue: boolean;
  readonly oldestApi: Release | undefined;
}

/**
 * Creates or extends the bootstrap token for the workers of a group, and reads the version of the API servers.
 * @param ttl in seconds; 0 = never expires
 * @param mayShorten the user has given the `ttl`
 */
export async function openGroup(
  run: Run,
  source: RenderedCluster,
  group: string,
  { ttl, mayShorten, dryRun }: { readonly ttl: number; readonly mayShorten: boolean; readonly dryRun: boolean },
): Promise<GroupAccess> {
  const purpose = `workers ${group}`;
  const options = { ttl, now: new Date(), random: randomBytes };
  await using session = await openApiChange(run, source);
  const { api, record } = session;
  const oldestApi = await oldestApiServer(api, source, run.signal);
  await rejectBlockedPool(run, api, source, group);
  await compareWithHistory(run, api, source, group, dryRun);
  if (dryRun) return { ...(await previewToken(api, purpose, options)), oldestApi };
  return {
    token: await record(() => extendToken(api, purpose, { ...options, mayShorten })),
    isDue: false,
    oldestApi,
  };
}

/**
 * Rejects a pool whose workers the firewalls of existing nodes would block. A firewall on the workers of a pool only causes a
 * warning, because only new user-data can change its rules.
 */
async function rejectBlockedPool(run: Run, api: ApiClient, { config: { cluster } }: RenderedCluster, group: string) {
  const pool = cluster.workers.find(({ name }) => name === group);
  if (!pool) return;

  const { rejections, ofPools } = await poolRejections(api, cluster, pool);
  rejectAll(rejections);
  for (const { message, hint } of ofPools) run.warn(message, hint);
}

/** Warns if this user-data would take a pool back to older settings. Records them for the same check in other checkouts. */
async function compareWithHistory(run: Run, api: ApiClient, source: RenderedCluster, pool: string, dryRun: boolean) {
  const desired = (await desiredPools(source, source.rendered.identities, [pool])).get(pool);
  if (!desired) return;

  const history = await readPoolHistory(api, pool);
  const nodes = await listNodes(api, { signal: run.signal });
  const workers = nodes.filter((node) => poolOf(node) === pool).map(({ metadata }) => metadata?.labels ?? {});
  const ofWorkers = await findNewerVersion(source, history, desired, workers);
  const latest = history.slice(-1).map(({ labels }) => labels);
  const newer = ofWorkers ?? (await findNewerVersion(source, history, desired, latest));
  if (newer) run.warn(...newerPoolTexts(pool, newer));
  // record these settings, unless running workers have newer ones. A newer entry in the history alone does not prevent that: it
  // may be from an experiment, from which no machine has booted
  if (!ofWorkers && !dryRun) await recordPoolVersion(api, source, desired);
}

/** A firewall may drop the connections to single API servers, so the wait is short. */
const DIRECT_SECONDS = 2;

/**
 * The oldest version that an API server runs or emulates, because a load balancer can lead a kubelet to any of them. It asks their
 * pods, which also show the servers that are down, and the servers themselves.
 * @returns undefined if none reports a version
 * @throws ProbeError if `api` does not respond
 */
export async function oldestApiServer(
  api: ApiClient,
  { config: { cluster }, rendered }: RenderedCluster,
  signal: AbortSignal,
): Promise<Release | undefined> {
  const credentials = superAdmin(rendered.identities);
  const direct = apiAddresses({ ...cluster, endpoint: undefined }).map(async ({ host, port, identity }) => {
    const server = credentials && openApi({ reach: { host, port }, identity, ...credentials });
    if (!server) return undefined;
    return servedVersion(server, { signal, seconds: scaled(DIRECT_SECONDS) })
      .catch(ignoreProbeError)
      .finally(() => server.close());
  });
  const ofPods = cluster.controlPlaneNodes.map(({ name }) => versionOfPod(api, name, signal));

  const found = await Promise.all([servedVersion(api, { signal }), ...direct, ...ofPods]);
  const releases = found.filter((release) => release !== undefined);
  return releases.find((release) => !releases.some((other) => isOlder(other, release)));
}

async function servedVersion(api: ApiClient, options: { signal: AbortSignal; seconds?: number }) {
  const { body } = await api.request('GET', '/version', options);
  return asEmulated(releaseOf(textAt(body, 'gitVersion')), emulatedMinor(`1.${textAt(body, 'emulationMinor')}`));
}

async function versionOfPod(api: ApiClient, node: string, signal: AbortSignal) {
  const pod = await api.get(PATHS.pods.named('kube-system', nameOnNode('kube-apiserver', node)), { signal });
  const { image = '', command = [] } = pod?.spec?.containers?.[0] ?? {};
  const flag = '--emulated-version=';
  const emulated = command.findLast((word) => word.startsWith(flag))?.slice(flag.length);
  return asEmulated(releaseOfImage(image), emulatedMinor(emulated));
}

/** The release that a server behaves like. With `--emulated-version`, that is the newest patch of the emulated minor version. */
function asEmulated(release: Release | undefined, minor: number | undefined): Release | undefined {
  if (minor === undefined || minor === release?.minor) return release;
  return { major: 1, minor, patch: newestPatch(minor) ?? 0 };
}
