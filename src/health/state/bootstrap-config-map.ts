import { plainText } from '../../util/advice.ts';
/** All that bootstrap stores in the ConfigMap `kube-system/bootstrap`. Other releases read it too, so no name may change. */

import { apiFailure, bodyOf, isMissing, isSuccess } from '../../clients/api-client.ts';
import { type ObjectApi, requestWithRetry, retryFor } from '../../clients/api-retry.ts';
import { type ConfigMap, PATHS } from '../../kubernetes/api/objects.ts';

export const CONFIG_MAP = { apiVersion: 'v1', kind: 'ConfigMap', namespace: 'kube-system', name: 'bootstrap' } as const;
export const CONFIG_MAP_PATH = PATHS.configMaps.named(CONFIG_MAP.namespace, CONFIG_MAP.name);

/** The keys of its `data`. */
export const KEYS = {
  /** The content of `pki/generations`, for commands without access to the nodes. */
  generations: 'generations',
  /** Followed by the time at which a change began. The value is its `HistoryEntry`. */
  historyPrefix: 'change-',
  /** Followed by the name of a pool. The value has its last `PoolVersion`s. */
  poolPrefix: 'pool-',
} as const;

/** Its annotations, without `bootstrap/`. They tell the next run what is unfinished, or must not be repeated. */
export type RecordAnnotation =
  /** The hash and time of the last git commit that `--frozen` has applied. */
  | 'commit'
  /** The `TestRecord` of a change that has not passed its tests. */
  | 'smoke-test'
  /** The digests of the last change that was rolled back, with the control-plane nodes and the time. */
  | 'rolled-back-change'
  /** The digests of the changes of workloads that were rolled back last. */
  | 'reverted'
  /** Followed by the name of a DaemonSet or Deployment. The value is its `UnfinishedRollout`. */
  | `rollout-${string}`
  /** `profile` once the cluster has a protection that its file does not state. */
  | 'protections'
  /** `pending` until pods can use a new cluster. */
  | 'pod-network'
  /** `pending` until the nodes enforce NetworkPolicies. */
  | 'network-policy'
  /** `pending` from a restore until `resetNetwork` has run. */
  | 'restored'
  /**
   * If snapshots are uploaded: the name of this cluster in their bucket (`Instance` in workflows/backup/instances.ts), for
   * machines from user-data. `none` stands for ''.
   */
  | 'instance'
  /** The ID of the last finished replacement of a control-plane node. */
  | 'finished-replacement'
  /** The UIDs of the workers for which a phase of a rotation waits, and the time at which it began. */
  | 'awaited-workers';

export const annotationIn = (configMap: ConfigMap | undefined, name: RecordAnnotation): string | undefined =>
  configMap?.metadata?.annotations?.[`bootstrap/${name}`];

/**
 * Sets an annotation, or removes it if `value` is undefined. Each annotation has its own field manager, so that a server-side
 * apply without it removes only that annotation.
 * @throws ProbeError if the API does not respond, or rejects it
 */
export async function annotateRecord(
  api: ObjectApi,
  name: RecordAnnotation,
  value: string | undefined,
  retry = retryFor(0),
) {
  const { apiVersion, kind, ...object } = CONFIG_MAP;
  const metadata = {
    ...object,
    ...(value !== undefined && { annotations: { [`bootstrap/${name}`]: plainText(value) } }),
  };
  const request = {
    body: { apiVersion, kind, metadata },
    contentType: 'application/apply-patch+yaml',
    query: { fieldManager: `bootstrap-${name}` },
  };

  const answer = await requestWithRetry(api, 'PATCH', CONFIG_MAP_PATH, request, retry);
  if (!isSuccess(answer)) throw apiFailure(api.what, `PATCH ${CONFIG_MAP_PATH}`, answer);
  return bodyOf<ConfigMap>(answer);
}

/**
 * Reads an annotation; '' if it is not set.
 * @throws ProbeError if the API does not respond
 */
export async function recordAnnotation(api: ObjectApi, name: RecordAnnotation, retry = retryFor(0)): Promise<string> {
  const answer = await requestWithRetry(api, 'GET', CONFIG_MAP_PATH, {}, retry);
  if (!isSuccess(answer) && !isMissing(answer)) throw apiFailure(api.what, `GET ${CONFIG_MAP_PATH}`, answer);
  return annotationIn(bodyOf<ConfigMap>(answer), name) ?? '';
}
