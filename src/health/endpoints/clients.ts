/** Finds out which API endpoint each client uses. After the endpoint has changed, the old one must keep working until none uses it. */

import type { ApiClient, CallOptions } from '../../clients/api-client.ts';
import { askKubelet, CUT_OFF } from '../../clients/kubelet-client.ts';
import { nameOf } from '../../kubernetes/api/manifest.ts';
import type { DaemonSet, Node } from '../../kubernetes/api/objects.ts';
import { conditionOf, isReady, PATHS } from '../../kubernetes/api/objects.ts';
import { type HostPort, parseEndpoint } from '../../kubernetes/values/addresses.ts';
import { serverIn } from '../../render/credentials/kubeconfig.ts';
import { INPUTS_DIGEST } from '../../render/manifests/stamp.ts';
import { mapConcurrent } from '../../util/concurrency.ts';
import { rolloutOf } from '../pods/workload-rollout.ts';
import { listNodes } from '../state/node-objects.ts';

export interface ObservedClients {
  /** All nodes except control-plane nodes, oldest first. */
  readonly workers: readonly ObservedWorker[];
  /** Number of workers that were not checked because there are too many. */
  readonly skippedWorkers: number;
  /** Objects that tell machines and pods where the API is: `ConfigMap kube-public/cluster-info`. */
  readonly objects: readonly { readonly object: string; readonly server: HostPort }[];
  /** Pods of kube-proxy may use a different endpoint than its ConfigMap, because they have not restarted yet. */
  readonly isProxyLagging: boolean;
}

export interface ObservedWorker {
  readonly node: string;
  /** The endpoints that its kubelet has used since it started. */
  readonly servers: readonly HostPort[];
  /** Why its kubelet could not be queried; then `servers` comes from the annotation on the Node, if any. */
  readonly problem: string | undefined;
}

export interface ClientsInput extends Pick<CallOptions, 'signal'> {
  /** Their kubelets use the API server on their own node. */
  readonly controlPlane: readonly string[];
  /** Whether bootstrap manages kube-proxy; otherwise its endpoint is not checked. */
  readonly hasProxy: boolean;
  /** Maximum number of workers to query: the metrics of a kubelet have some 200 KiB. */
  readonly most?: number | undefined;
  /** Milliseconds since 1970. */
  readonly now: number;
}

/** Annotation on a Node with the endpoint of its kubelet, set by the user if API servers cannot query the kubelet. */
export const ENDPOINT_ANNOTATION = 'bootstrap/endpoint';

export const KUBE_PROXY = 'DaemonSet kube-system/kube-proxy';
export const CLUSTER_INFO = 'ConfigMap kube-public/cluster-info';
export const PROXY_CONFIG = 'ConfigMap kube-system/kube-proxy';

/**
 * The API endpoints that clients use, as far as the API shows them. Kubeconfigs of users are unknown.
 * @throws ProbeError if the API does not return the objects
 */
export async function findApiClients(api: ApiClient, input: ClientsInput): Promise<ObservedClients> {
  const { controlPlane, hasProxy, most = Number.POSITIVE_INFINITY, now, signal } = input;
  const [nodes, clusterInfo, proxyConfig, proxy] = await Promise.all([
    listNodes(api, { signal, seconds: 30 }),
    api.get(PATHS.configMaps.named('kube-public', 'cluster-info'), { signal }),
    hasProxy ? api.get(PATHS.configMaps.named('kube-system', 'kube-proxy'), { signal }) : undefined,
    hasProxy ? api.get(PATHS.daemonSets.named('kube-system', 'kube-proxy'), { signal }) : undefined,
  ]);

  const workers = nodes.filter((node) => !controlPlane.includes(nameOf(node))).sort(byAge);
  const referenceIn = (object: string, kubeconfig: string) => {
    const server = serverIn(kubeconfig);
    return server ? [{ object, server }] : [];
  };

  return {
    workers: await mapConcurrent(workers.slice(0, most), (node) => observeWorker(api, node, now, signal)),
    skippedWorkers: Math.max(0, workers.length - most),
    objects: [
      ...referenceIn(CLUSTER_INFO, clusterInfo?.data?.['kubeconfig'] ?? ''),
      ...referenceIn(PROXY_CONFIG, proxyConfig?.data?.['kubeconfig.conf'] ?? ''),
    ],
    isProxyLagging: proxy !== undefined && isLagging(proxy),
  };
}

const byAge = (a: Node, b: Node): number =>
  Date.parse(a.metadata?.creationTimestamp ?? '') - Date.parse(b.metadata?.creationTimestamp ?? '');

async function observeWorker(api: ApiClient, object: Node, now: number, signal?: AbortSignal): Promise<ObservedWorker> {
  const node = nameOf(object);
  const isNotReady = conditionOf(object, 'Ready') !== undefined && !isReady(object);
  // The kubelet of a node that is not ready may still respond, so it is queried. The timeout is short, because it may also be down.
  const answer = await askKubelet(api, node, now, { signal, ...(isNotReady && { seconds: 2 }) });
  const servers = answer.servers.flatMap(parseServer);
  if (servers.length) return { node, servers, problem: undefined };

  const annotatedEndpoint = object.metadata?.annotations?.[ENDPOINT_ANNOTATION];
  // `CUT_OFF` means that the kubelet itself cannot connect to the API. That says more than "not ready", so it is kept.
  const isCutOff = answer.problem === CUT_OFF;
  const problem =
    isNotReady && !isCutOff ? 'it is not ready' : (answer.problem ?? 'it does not report its API endpoint');
  return { node, servers: annotatedEndpoint ? parseServer(annotatedEndpoint) : [], problem };
}

/** Parses the host of a URL, which omits port 443. */
function parseServer(text: string): readonly HostPort[] {
  const found = parseEndpoint(text.toLowerCase(), 443);
  return 'error' in found ? [] : [found];
}

/** kube-proxy reads its ConfigMap only when it starts; a digest on its pods makes them restart when it changes. */
function isLagging(daemonSet: DaemonSet): boolean {
  const digest = daemonSet.spec?.template?.metadata?.annotations?.[INPUTS_DIGEST];
  return !digest || rolloutOf('DaemonSet', daemonSet).kind !== 'good';
}
