/** Reads mirror pods: the copies of static pods that a kubelet creates in the API, and in which it reports their state. */

import type { ApiClient, CallOptions } from '../../clients/api-client.ts';
import { nameOf } from '../../kubernetes/api/manifest.ts';
import type { ApiPath, List, Pod } from '../../kubernetes/api/objects.ts';
import { isServing, isTerminating, namespaceOf, nodeNameOf, PATHS } from '../../kubernetes/api/objects.ts';
import { parsePodName, podNameOf } from '../../render/static-pods/static-pod.ts';
import type { DesiredPod } from './desired.ts';
import { digestIn } from './manifest.ts';

/** The state of a static pod according to the API, where the kubelet creates a mirror pod for it. */
export interface MirrorPod {
  readonly labels: Readonly<Record<string, string>>;
  readonly annotations: Readonly<Record<string, string>>;
  readonly ready: boolean;
  readonly phase: string;
  readonly restarts: number;
  /** Why a container is waiting: `CrashLoopBackOff`, `ImagePullBackOff`, `CreateContainerConfigError`, … */
  readonly waitingReason: string | undefined;
  readonly waitingMessage: string | undefined;
  /** `reason` is `Error`, `OOMKilled`, `Completed`, … */
  readonly lastTermination:
    | { readonly exitCode: number; readonly reason: string; readonly message: string }
    | undefined;
  /** When the running container was started, ISO 8601; undefined if none is running. */
  readonly startedAt: string | undefined;
  readonly configHash: string | undefined;
  /** The kubelet is deleting it, because its manifest was removed or replaced. */
  readonly isDeleted: boolean;
  /** The API has no pod of this name, so the state is that of the kubelet. */
  readonly isMissingInApi?: true;
}

/**
 * The mirror pods that exist, by name. If one is not ready or not as expected, its state is read from the kubelet, which updates
 * mirror pods late: it reconnects to its API server long after other clients (47 s after an outage of 30 s with 1.36.2), and
 * retries a failed replacement after a minute (syncFrequency; `Failed deleting a mirror pod`).
 * @param podNames names including the node name: `etcd-cp1`, `default/static-web-cp1`
 * @param wanted the expected pods with the digests of their manifests: if the API does not have them, the kubelet is queried too
 * @param options.onlyApi do not query kubelets. Before the RBAC bindings exist, a kubelet denies the request and caches that denial
 * for 30 s, which also breaks `kubectl logs`.
 * @throws ProbeError
 */
export async function mirrorPods(
  api: ApiClient,
  podNames: readonly string[],
  wanted?: { readonly node: string; readonly pods: readonly Pick<DesiredPod, 'name' | 'digest'>[] },
  { onlyApi, ...options }: CallOptions & { readonly onlyApi?: boolean | undefined } = {},
): Promise<ReadonlyMap<string, MirrorPod>> {
  const objects = await Promise.all(podNames.map((name) => api.get(podPath(name), options)));
  const found = new Map<string, MirrorPod>();
  for (const [i, name] of podNames.entries()) if (objects[i]) found.set(name, mirrorPodOf(objects[i]));
  if (onlyApi) return found;

  const outdated = (wanted?.pods ?? []).filter(
    ({ name, digest }) => digest !== undefined && digestIn(found.get(name)?.annotations) !== digest,
  );
  const nodesToQuery = new Set(objects.filter((object) => object && mayBeStale(mirrorPodOf(object))).map(nodeNameOf));
  if (wanted && outdated.length) nodesToQuery.add(wanted.node.toLowerCase());

  const ofKubelets = await Promise.all([...nodesToQuery].map((node) => podsOfKubelet(api, node, options)));
  updateFromKubelets(found, outdated, ofKubelets.flat());
  return found;
}

const mayBeStale = ({ ready, isDeleted }: MirrorPod) => !ready && !isDeleted;

/** Replaces the mirror pods that are not ready or are outdated with the current state from their kubelets. */
function updateFromKubelets(
  found: Map<string, MirrorPod>,
  outdated: readonly Pick<DesiredPod, 'name' | 'digest'>[],
  ofKubelets: readonly (readonly [name: string, pod: MirrorPod])[],
): void {
  // A mirror pod that is not ready gets the state that its kubelet has for the same manifest (`configHash`).
  for (const [name, pod] of found) {
    const [, current] = ofKubelets.find(([, { configHash }]) => configHash && configHash === pod.configHash) ?? [];
    if (current && mayBeStale(pod)) found.set(name, current);
  }

  // If the API lacks a desired pod or has an older one, the kubelet may already run the desired one.
  for (const { name, digest } of outdated) {
    const [, current] = ofKubelets.find(([each, pod]) => each === name && digestIn(pod.annotations) === digest) ?? [];
    if (current) found.set(name, found.has(name) ? current : { ...current, isMissingInApi: true });
  }
}

function podPath(podName: string): ApiPath<Pod> {
  const { namespace, name } = parsePodName(podName);
  return PATHS.pods.named(namespace, name);
}

/** The current pods of a node according to its kubelet; empty if it does not respond. */
async function podsOfKubelet(api: ApiClient, node: string, options: CallOptions) {
  const list = await api.get<List<Pod>>(`${PATHS.nodes.named(node)}/proxy/pods`, options).catch(() => undefined);
  return (list?.items ?? []).map(mirrorEntry);
}

/** A pod with its name, which includes the node name: `default/static-web-cp1`. */
export const mirrorEntry = (pod: Pod) => [podNameOf(namespaceOf(pod), nameOf(pod)), mirrorPodOf(pod)] as const;

export function mirrorPodOf(pod: Pod): MirrorPod {
  const { labels = {}, annotations = {} } = pod.metadata ?? {};
  const containers = pod.status?.containerStatuses ?? [];
  const states = containers.map(({ state }) => state);
  const waiting = states.find((state) => state?.waiting)?.waiting;
  // the termination is in `state` until the container is restarted, and in `lastState` afterwards
  const lastStates = containers.map(({ lastState }) => lastState);
  const last = [...states, ...lastStates].find((state) => state?.terminated)?.terminated;

  return {
    labels,
    annotations,
    ready: isServing(pod),
    phase: pod.status?.phase ?? '',
    restarts: containers.reduce((sum, { restartCount = 0 }) => sum + restartCount, 0),
    waitingReason: waiting?.reason || undefined,
    waitingMessage: waiting?.message || undefined,
    lastTermination: last && { exitCode: last.exitCode ?? 0, reason: last.reason ?? '', message: last.message ?? '' },
    startedAt: states.find((state) => state?.running)?.running?.startedAt || undefined,
    configHash: annotations['kubernetes.io/config.hash'],
    isDeleted: isTerminating(pod),
  };
}
