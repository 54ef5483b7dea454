import { type ApiAnswer, type ApiClient, buildApi, messageOf } from '../../../clients/api-client.ts';
import { requestWithRetry, retryFor } from '../../../clients/api-retry.ts';
import { connectedPeers } from '../../../clients/etcd-client.ts';
import type { HttpClient } from '../../../clients/https-client.ts';
import { ignoreProbeError } from '../../../clients/probe-error.ts';
import { componentsOf } from '../../../health/checks/status/components.ts';
import type { MemberReport } from '../../../health/etcd/etcd-report.ts';
import type { EtcdThroughApi } from '../../../health/etcd/etcd-through-api.ts';
import { etcdView } from '../../../health/etcd/quorum.ts';
import { desiredPods } from '../../../health/pods/desired.ts';
import { digestIn } from '../../../health/pods/manifest.ts';
import { readOpenReplacement } from '../../../health/state/replacement.ts';
import { type ApiView, hasReadyApiServer, nodeThroughApi, readApiView } from '../../../health/state/through-api.ts';
import type { NodeFiles } from '../../../node-files/node-files.ts';
import type { PkiStore } from '../../../pki/store.ts';
import type { ReplacementFacts } from '../../../rollout/control-plane/replacement.ts';
import { desiredMembers } from '../../../rules/desired-members.ts';
import { scaled } from '../../../util/timeouts.ts';

/**
 * Reads the state of etcd and of the pods through the API while a control-plane machine is replaced without SSH.
 * `src/rollout/control-plane/replacement.ts` decides the next step from it.
 */

/** A cluster in which the machine of `node` is replaced. */
export interface ReplacementAccess {
  readonly node: string;
  /** From `withNewConnections`. */
  readonly api: ApiClient;
  readonly etcd: EtcdThroughApi;
  readonly store: PkiStore;
  readonly fileSets: readonly NodeFiles[];
  readonly signal: AbortSignal;
}

export interface ObservedReplacement extends ReplacementFacts {
  readonly reports: readonly MemberReport[];
  readonly objects: ApiView;
  /** The files of the new machine. */
  readonly fileSet: NodeFiles;
}

/** A failed webhook is not retried: another API server would respond in the same way (k8s.io/apiserver, ErrCallingWebhook). */
const isWebhookFailure = (response: ApiAnswer): boolean => messageOf(response).includes('failed calling webhook');

/**
 * Wraps a client so that it retries reads, and opens a new connection for each request. The endpoint may still lead to the API
 * server of the old machine, which has no etcd; a new connection can reach a different one.
 */
export function withNewConnections(api: ApiClient, signal: AbortSignal): ApiClient {
  const request: ApiClient['request'] = (method, path, options) => {
    const onNewConnection = { ...options, seconds: options?.seconds ?? 5, fresh: true };
    const isRead = method === 'GET' || options?.query?.['dryRun'] !== undefined;
    if (!isRead) return api.request(method, path, onNewConnection);

    // a watch has its own signal, which ends it before the command ends
    const retry = retryFor(scaled(60), options?.signal ?? signal);
    return requestWithRetry(api, method, path, onNewConnection, { ...retry, isFinal: isWebhookFailure });
  };
  return { ...api, ...buildApi(api.what, request) };
}

/** @throws ProbeError if the API does not respond */
export async function observeReplacement(access: ReplacementAccess): Promise<ObservedReplacement> {
  const { node, api, etcd, store, fileSets, signal } = access;
  const members = fileSets.flatMap((fileSet) => desiredMembers({ name: fileSet.node, fileSet }));
  const own = members.find((each) => each.node === node);
  const fileSet = fileSets.find((each) => each.node === node);
  if (!own || !fileSet) throw new Error(`${node} has no etcd member`);

  const objects = await readApiView(api, { signal });
  const recorded = await readOpenReplacement(api, store);
  // etcd is read last, so that its state is as recent as possible when the caller acts on it
  const reports = await etcd.reports();
  // an old machine that is cut off from the others disagrees with them, which must not prevent its replacement
  const view = etcdView(reports.filter((report) => report.node !== node || report.serves));
  const disconnected = await findDisconnectedMembers(access, view);

  const withReadyApi = fileSets.filter((each) => hasReadyApiServer(objects, each));
  const healthy = fileSets.filter((each) => !unhealthyComponents(objects, each).length);

  return {
    own,
    others: members.filter((each) => each !== own),
    recorded,
    view,
    disconnected,
    readyApis: new Set(withReadyApi.map((each) => each.node)),
    healthyNodes: new Set(healthy.map((each) => each.node)),
    hasOutdatedPods: outdatedPods(objects, fileSet).length > 0,
    fileSet,
    reports,
    objects,
  };
}

/** The IDs of the members to which the leader has no connection. Empty if that is unknown. */
async function findDisconnectedMembers({ etcd, signal }: ReplacementAccess, { members }: ReplacementFacts['view']) {
  const leaderNode = members.find(({ leader, healthy }) => leader && healthy)?.endpointNode;
  if (!leaderNode) return [];

  const peers = await connectedPeers(etcd.client(leaderNode), { signal }).catch(ignoreProbeError);
  if (!peers) return [];
  return members.filter(({ id, leader }) => !leader && !peers.has(id)).map(({ id }) => id);
}

/** A line for each unhealthy component of a node, such as `etcd: not ready yet`. */
export function unhealthyComponents(objects: ApiView, fileSet: NodeFiles): readonly string[] {
  return componentsOf(nodeThroughApi(objects, fileSet), { kind: 'none' }, Date.now())
    .filter(({ state }) => state !== 'ok')
    .map(({ component, state, detail }) => `${component}: ${detail || state}`);
}

/** The components that run with another manifest than the one in this file set. */
export function outdatedPods({ pods }: ApiView, fileSet: NodeFiles): readonly string[] {
  return desiredPods(fileSet)
    .filter(({ name, digest }) => pods.has(name) && digestIn(pods.get(name)?.metadata?.annotations) !== digest)
    .map(({ component }) => component);
}

/** A healthy voting member on another node. Call it only after the checks for a member change, which ensure that there is one. */
export function otherVoter(
  { node, etcd }: ReplacementAccess,
  { view }: ReplacementFacts,
): { readonly id: string; readonly node: string; readonly client: HttpClient } {
  const found = view.members.find(({ voter, healthy, endpointNode }) => voter && healthy && endpointNode !== node);
  if (!found?.endpointNode) throw new Error('no other etcd member is healthy');
  return { id: found.id, node: found.endpointNode, client: etcd.client(found.endpointNode) };
}
