import type { ApiClient, CallOptions } from '../../clients/api-client.ts';
import { conditionOf } from '../../kubernetes/objects.ts';
import { parsePodName, podNameOf } from '../../render/static-pods/static-pod.ts';
import { below, isMap, type JsonMap, listAt, numberAt, textAt, textsAt } from '../../util/json.ts';
import { digestIn } from '../manifest.ts';
import type { DesiredPod } from './desired.ts';

/** The state of a static pod according to the API, where the kubelet creates a mirror pod for it. */
export type MirrorPod = ReturnType<typeof mirrorPodOf>;

/**
 * The mirror pods that exist, by name. If one is not ready or not as expected, its state is read from the kubelet, which updates
 * mirror pods late: it reconnects to its API server long after other clients (47 s after an outage of 30 s with 1.36.2), and
 * retries a failed replacement after a minute (syncFrequency; `Failed deleting a mirror pod`).
 * @param podNames names including the node name: `etcd-cp1`, `default/static-web-cp1`
 * @param wanted the expected pods with the digests of their manifests: if the API does not have them, the kubelet is queried too
 * @throws ProbeError
 */
export async function mirrorPods(
  api: ApiClient,
  podNames: readonly string[],
  wanted?: { readonly node: string; readonly pods: readonly Pick<DesiredPod, 'name' | 'digest'>[] },
  options: CallOptions = {},
): Promise<ReadonlyMap<string, MirrorPod>> {
  const objects = await Promise.all(podNames.map((name) => api.get(podPath(name), options)));
  const found = new Map(podNames.flatMap((name, i) => (objects[i] ? [[name, mirrorPodOf(objects[i])] as const] : [])));
  const isLate = ({ ready, isDeleted }: MirrorPod) => !ready && !isDeleted;
  const others = (wanted?.pods ?? []).filter(
    ({ name, digest }) => digest !== undefined && digestIn(found.get(name)?.annotations) !== digest,
  );
  const nodes = new Set([
    ...objects
      .filter((object) => object && isLate(mirrorPodOf(object)))
      .map((object) => textAt(object, 'spec', 'nodeName')),
    ...(wanted && others.length ? [wanted.node.toLowerCase()] : []),
  ]);
  const own = (await Promise.all([...nodes].map((node) => kubeletsPods(api, node, options)))).flat();
  const late = [...found].flatMap(([name, pod]) => {
    const now = isLate(pod) && own.find((each) => each.pod.configHash && each.pod.configHash === pod.configHash);
    return now ? [[name, now.pod] as const] : [];
  });
  const unseen = others.flatMap(({ name, digest }) => {
    const now = own.find((each) => each.name === name && digestIn(each.pod.annotations) === digest);
    return now ? [[name, now.pod] as const] : [];
  });
  return new Map([...found, ...late, ...unseen]);
}

function podPath(podName: string): string {
  const { namespace, name } = parsePodName(podName);
  return `/api/v1/namespaces/${encodeURIComponent(namespace)}/pods/${encodeURIComponent(name)}`;
}

/** The current pods of a node according to its kubelet, by the names of their mirror pods; empty if it does not respond. */
async function kubeletsPods(api: ApiClient, node: string, options: CallOptions) {
  const path = `/api/v1/nodes/${encodeURIComponent(node)}/proxy/pods`;
  const list = await api.get(path, options).catch(() => undefined);
  return listAt(list, 'items')
    .filter(isMap)
    .map((pod) => ({
      name: podNameOf(textAt(pod, 'metadata', 'namespace'), textAt(pod, 'metadata', 'name')),
      pod: mirrorPodOf(pod),
    }));
}

export function mirrorPodOf(pod: JsonMap) {
  const annotations = textsAt(pod, 'metadata', 'annotations');
  const containers = listAt(pod, 'status', 'containerStatuses').filter(isMap);
  const waiting = containers.map((container) => below(container, 'state', 'waiting')).find(isMap);
  const running = containers.map((container) => below(container, 'state', 'running')).find(isMap);
  // the termination is in `state` until the container is restarted, and in `lastState` afterwards
  const ended = (field: string) => containers.map((container) => below(container, field, 'terminated')).find(isMap);
  const last = ended('state') ?? ended('lastState');
  const isDeleted = below(pod, 'metadata', 'deletionTimestamp') !== undefined;
  const isReady = textAt(conditionOf(pod, 'Ready'), 'status') === 'True';
  return {
    annotations,
    ready: isReady && !isDeleted,
    phase: textAt(pod, 'status', 'phase'),
    restarts: containers.reduce((sum, container) => sum + numberAt(container, 'restartCount'), 0),
    /** Why a container is waiting: `CrashLoopBackOff`, `ImagePullBackOff`, `CreateContainerConfigError`, … */
    waitingReason: textAt(waiting, 'reason') || undefined,
    waitingMessage: textAt(waiting, 'message') || undefined,
    lastTermination: last && {
      exitCode: numberAt(last, 'exitCode'),
      /** `Error`, `OOMKilled`, `Completed`, … */
      reason: textAt(last, 'reason'),
      message: textAt(last, 'message'),
    },
    /** When the running container was started, ISO 8601; undefined if none is running. */
    startedAt: textAt(running, 'startedAt') || undefined,
    configHash: annotations['kubernetes.io/config.hash'],
    /** The kubelet is deleting it, because its manifest was removed or replaced. */
    isDeleted,
  };
}
