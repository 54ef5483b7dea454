/**
 * The rotation of the key for Secrets without SSH (see next-phase.ts). A mistake loses data, so only the API counts as
 * evidence that the nodes have the keys of a phase, and no option skips that check.
 */

import { join } from 'node:path';
import { type ApiClient, openApi } from '../../../clients/api-client.ts';
import { forwardToPod } from '../../../clients/port-forward.ts';
import { ignoreProbeError } from '../../../clients/probe-error.ts';
import type { Cluster } from '../../../config/cluster.ts';
import { renderClusterDirectory } from '../../../directory/cluster-directory.ts';
import { readInstalled } from '../../../directory/records/installed-settings.ts';
import { apiAddresses, superAdmin } from '../../../health/connect/find-api.ts';
import { forwardToEtcd } from '../../../health/etcd/etcd-through-api.ts';
import { nodeNameOf, PATHS } from '../../../kubernetes/api/objects.ts';
import { wasRendered } from '../../../output/files/nodes-directory.ts';
import { isOnlyPrepared, isRollback, type Journal, nextPhase, removesTrust } from '../../../pki/rotation/journal.ts';
import { renderedProviders } from '../../../pki/rotation/phase-state.ts';
import { CURRENT, IDENTITY, keyNameOf, type ProviderLists, retiredIn } from '../../../pki/secrets/encryption.ts';
import type { PkiStore } from '../../../pki/store.ts';
import { nameOnNode } from '../../../render/static-pods/static-pod.ts';
import { suggest } from '../../../util/advice.ts';
import { BootstrapError } from '../../../util/errors.ts';
import { pendingText } from '../../../util/failed-check.ts';
import { makeRunDir, removeRunDir } from '../../../util/run-program.ts';
import { storedInEtcd } from '../../encryption-status.ts';
import type { DirectContext, RotationRun } from '../context.ts';
import {
  encryptionBetween,
  encryptionForWriting,
  rejectOwnConfiguration,
  rejectUnknownResources,
} from '../encryption.ts';
import { REPORTS_HASH_SINCE_MINOR } from '../encryption-metrics.ts';
import { findPendingServers, type KeyContext, retireOldKeys, rewriteAll } from '../reencrypt.ts';

/** Like `prepareEncryption`, from the files in `nodes/`. The API servers are compared with them before a new key encrypts anything. */
export async function prepareFromRendered({ workspace, config, store }: RotationRun): Promise<Journal['encryption']> {
  if (!wasRendered(join(workspace.dir, 'nodes')))
    throw new BootstrapError('refused', 'nodes/ is missing, so the current encryption is unknown', {
      hint: `run ${suggest('bootstrap render')} with the spec.encryption that the cluster has now, and then this command`,
    });

  const rendering = { dryRun: true, withoutEncryptionKey: 'ask the nodes' } as const;
  rejectOwnConfiguration(await renderClusterDirectory(workspace, config, rendering));

  // this record exists if `render` has written an edit that the nodes cannot get without a rotation
  const installed = [...(readInstalled(workspace)?.nodes.values() ?? [])].find(({ processes }) => processes.size);
  const lists = installed?.encryption ?? renderedProviders(store) ?? new Map();
  const from = encryptionForWriting(lists);
  if (retiredIn(store).some(({ provider }) => provider !== IDENTITY && provider === from?.provider))
    throw new BootstrapError(
      'refused',
      'nodes/ is older than pki/: it has a key that an earlier rotation has replaced',
      {
        hint: `run ${suggest('bootstrap render')}, and then this command`,
      },
    );
  return encryptionBetween(from, config.cluster.encryption, store);
}

/**
 * Whether the rotation would leave out the key that `pki/` names as the current one. That is harmless if `render` has just
 * created the key, because nothing is encrypted with it. But if `nodes/` was outdated, the API servers may use it, so the
 * caller must check them.
 */
export function omitsCurrentKey(store: PkiStore, journal: Journal): boolean {
  const current = store.read(CURRENT)?.text.trim();
  if (!journal.encryption || !isOnlyPrepared(journal) || current === undefined) return false;

  const known = [journal.encryption.from, journal.encryption.to, ...retiredIn(store)];
  return !known.some((each) => each && keyNameOf(each.provider) === current);
}

/** @throws BootstrapError `refused` if the API servers cannot show which keys they have */
export function rejectSilentVersion({ version }: Cluster): void {
  if (version.minor >= REPORTS_HASH_SINCE_MINOR) return;

  const message = `the API servers of Kubernetes 1.${version.minor} do not report which keys they use, so --next-phase cannot check them`;
  const hint = `use --apply, which needs SSH, or upgrade to 1.${REPORTS_HASH_SINCE_MINOR} first`;
  throw new BootstrapError('refused', message, { hint });
}

/**
 * Whether the current phase may only be left with evidence from the API. A rollback needs none if the rotation has never
 * reached the phase `encrypt`, because no data depends on the new key.
 */
export function needsEvidence(journal: Journal): boolean {
  if (!journal.encryption || isOnlyPrepared(journal)) return false;
  return !isRollback(journal) || journal.records.some(({ phase }) => phase === 'encrypt');
}

/** Whether the next phase removes a key from the nodes that objects may be stored with. */
export function mustRewrite(journal: Journal): boolean {
  const next = nextPhase(journal);
  return journal.encryption !== undefined && next !== undefined && removesTrust(journal, next);
}

/** Why an API server may not use the keys of the current phase. */
export async function checkKeys(context: DirectContext): Promise<readonly string[]> {
  const { journal, api } = context;
  const { to } = journal.encryption ?? {};
  if (to && isOnlyPrepared(journal)) await rejectUnknownResources(api, [to]);
  return withServers(context, findKeyProblems);
}

/**
 * Rewrites all objects, and then records that the other keys are no longer needed.
 * @returns why an API server may not have had the keys of this phase. If there are any, no key was retired
 * @throws BootstrapError if an object may still need another key
 */
export function rewriteAndRetire(context: DirectContext): Promise<readonly string[]> {
  return withServers(context, async (servers) => {
    const before = await findKeyProblems(servers);
    if (before.length) return before;

    await rewriteAll(servers);
    // a node that has rolled back in the meantime writes with the other key again
    const after = await findKeyProblems(servers);
    if (!after.length) await retireOldKeys(servers);
    return after;
  });
}

async function findKeyProblems(servers: KeyContext): Promise<readonly string[]> {
  const { run, fileSets } = servers;
  const api = await servers.api();
  const query = { labelSelector: 'component=kube-apiserver' };
  const pods = await api.list(PATHS.pods.in('kube-system'), { query, signal: run.signal });
  const unlisted = pods.map(nodeNameOf).filter((name) => !fileSets.some(({ node }) => node.toLowerCase() === name));

  return [
    ...unlisted.map((name) => `${name}: runs an API server, but is not a control-plane node of the cluster file`),
    ...(await findPendingServers(servers)).map(pendingText),
  ];
}

/** Seconds until an address counts as filtered. */
const CONNECT_SECONDS = 5;

/** Connects to each API server at its own address, or otherwise through a port-forward. A load balancer may always choose the same one. */
async function withServers<T>(context: DirectContext, work: (servers: KeyContext) => Promise<T>): Promise<T> {
  const { run, rendered, api } = context;
  const { cluster } = run.config;
  const credentials = superAdmin(rendered.identities);
  const runDir = makeRunDir(process.env['XDG_RUNTIME_DIR']);
  using resources = new DisposableStack();
  resources.defer(() => removeRunDir(runDir));
  const closing = <Resource extends { close(): void }>(resource: Resource) =>
    resources.adopt(resource, () => resource.close());

  const connect = async (name: string): Promise<ApiClient | undefined> => {
    const index = cluster.controlPlaneNodes.findIndex((node) => node.name === name);
    const controlPlaneNodes = cluster.controlPlaneNodes.slice(index, index + 1);
    const [address] = apiAddresses({ ...cluster, endpoint: undefined, controlPlaneNodes });
    if (!address || !credentials) return undefined;

    const { host, port, identity } = address;
    const access = { ...credentials, identity, what: `the apiserver at ${address.name}` };
    const direct = closing(openApi({ ...access, reach: { host, port } }));
    const options = { seconds: CONNECT_SECONDS, signal: run.signal };
    if (await direct.request('GET', '/livez/ping', options).catch(ignoreProbeError)) return direct;

    const path = join(runDir, `api-${index}`);
    closing(await forwardToPod(api, { namespace: 'kube-system', pod: nameOnNode('kube-apiserver', name), port }, path));
    return closing(openApi({ ...access, what: `${access.what}, directly or through a port-forward`, reach: { path } }));
  };

  const clients = new Map<string, Promise<ApiClient | undefined>>();
  return await work({
    ...context,
    // the file sets of control-plane nodes come first
    fileSets: rendered.fileSets.slice(0, cluster.controlPlaneNodes.length),
    api: async () => api,
    apiOn: (node) => clients.getOrInsertComputed(node, connect),
    stored: (lists) => readStored(context, lists),
  });
}

/** @throws BootstrapError `refused` if no etcd member can be read */
async function readStored({ run, rendered, api }: DirectContext, lists: ProviderLists) {
  const { signal } = run;
  await using etcd = await forwardToEtcd(api, rendered, signal);
  const reports = await etcd.reports();
  const serving = reports.find(({ serves }) => serves);
  if (serving) return await storedInEtcd(etcd.client(serving.node), run.config.cluster, lists, { signal });

  const title = 'the old key stays, because no etcd member shows how the objects are stored:';
  const lines = reports.map(({ node, problem }) => `${node}: ${problem}`);
  throw new BootstrapError('refused', [title, ...lines].join('\n  '), {
    hint: '`kubectl port-forward` must work for the pods of etcd. Fix this, and run the same command again',
  });
}
