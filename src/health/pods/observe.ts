/** Reads the state of the user's static pods from the nodes and the API. `state.ts` compares it with the cluster file. */

import type { ApiClient } from '../../clients/api-client.ts';
import { listPodsOn } from '../../clients/api-client.ts';
import { allNodes, type Cluster, type ClusterNode, type StaticPodSource } from '../../config/cluster.ts';
import { readManifest } from '../../kubernetes/api/manifest.ts';
import { isMirrorPod } from '../../kubernetes/api/objects.ts';
import type { NodeAgent } from '../../machines/agent.ts';
import type { NodeFiles } from '../../node-files/node-files.ts';
import { MANIFESTS, type ServedNode } from '../../render/layout.ts';
import { podsOfSource } from '../../render/static-pods/draft-static-pods.ts';
import { manifestFile, nameOnNode, podNameOf, stoppedFile } from '../../render/static-pods/static-pod.ts';
import type { Located } from '../../util/errors.ts';
import { errorText } from '../../util/errors.ts';
import type { JsonMap } from '../../util/json.ts';
import { sha256 } from '../../util/sha256.ts';
import { oneLine } from '../../util/text.ts';
import {
  isReached,
  type NodeState,
  type NodesReached,
  type ReachedNode,
  readNodeState,
  readNodeStates,
} from '../state/node-state.ts';
import { type ManifestPod, manifestPod, podNameIn } from './manifest.ts';
import { type MirrorPod, mirrorEntry } from './mirror-pod.ts';
import { REJECTION_LINES } from './rejections.ts';
import type { DesiredPods } from './state.ts';
import { judgePod, type PodVerdict } from './verdict.ts';

/** The observed state of the user's pods. Whatever could not be checked is marked as unknown. */
export interface ObservedPods {
  /** The selected nodes, in the order of the cluster file. */
  readonly nodes: readonly NodeState[];
  readonly mirrors: MirrorsSeen;
  /** What `bootstrap serve` publishes from this cluster directory: node → pod → digest; undefined if nothing was published. */
  readonly published: ReadonlyMap<string, ReadonlyMap<string, string>> | undefined;
}

export type MirrorsSeen =
  /** The cluster has no control-plane nodes. */
  | { readonly kind: 'none' }
  /** The API does not respond, so the mirror pods are unknown. */
  | { readonly kind: 'silent'; readonly why: string }
  /** By pod name with the node name appended, e.g. `default/web-cp1`. */
  | { readonly kind: 'seen'; readonly pods: ReadonlyMap<string, MirrorPod> };

/** One of the user's pods on one node, according to the cluster file. */
export interface DeclaredPod {
  readonly node: string;
  readonly namespace: string;
  /** Without the `-<node>` that the kubelet adds. */
  readonly name: string;
  /** `default/static-web`; in kube-system only the name. */
  readonly podName: string;
  readonly via: StaticPodSource['via'];
  readonly isStopped: boolean;
  readonly at: Located;
  /** The file that it was read from; undefined if it is defined in the cluster file itself. */
  readonly source: string | undefined;
  /** The manifest as the kubelet gets it, with digest annotations; as the user wrote it if no kubelet gets it. */
  readonly manifest: JsonMap;
  /** Its source is encrypted, so its manifest is not shown. */
  readonly isSecret?: boolean;
  /** The digest in the manifest; undefined if the pod is not delivered to any kubelet. */
  readonly digest: string | undefined;
  /** Its file on the node, also if the pod is stopped, with the SHA-256 (hex); undefined for a pod by URL. */
  readonly file: { readonly path: string; readonly sha256: string } | undefined;
}

/**
 * The user's pods on all nodes, in the order of the cluster file.
 * @param fileSets the desired files
 * @param served the desired pods by URL
 */
export function declaredPods(
  cluster: Cluster,
  fileSets: readonly NodeFiles[],
  served: readonly ServedNode[],
): readonly DeclaredPod[] {
  return allNodes(cluster).flatMap((node) => {
    const fileSet = fileSets.find((each) => each.node === node.name);
    const byUrl = served.find((each) => each.node === node.name)?.pods ?? [];
    return node.staticPods.flatMap((entry) => podsOfEntry(node, entry, fileSet, byUrl));
  });
}

/** The pods of one entry in `spec.staticPods`. */
function podsOfEntry(
  node: ClusterNode,
  { source, isStopped }: ClusterNode['staticPods'][number],
  fileSet: NodeFiles | undefined,
  byUrl: ServedNode['pods'],
): readonly DeclaredPod[] {
  return podsOfSource(source).map((pod) => {
    const { namespace, name } = pod;
    const path = isStopped ? stoppedFile(pod) : manifestFile(pod);
    const content = source.via === 'file' ? fileSet?.files.find((file) => file.path === path)?.content : undefined;
    const podName = podNameOf(namespace, name);
    const delivered = content ? readManifest(content) : byUrl.find((one) => podNameIn(one) === podName);

    return {
      node: node.name,
      namespace,
      name,
      podName,
      via: source.via,
      isStopped,
      at: source.at,
      source: source.from.kind === 'file' ? source.from.file : undefined,
      isSecret: source.encrypted !== undefined,
      manifest: delivered ?? pod.manifest,
      digest: delivered && manifestPod(delivered).digest,
      file: source.via === 'file' ? { path, sha256: content ? sha256(content) : '' } : undefined,
    };
  });
}

/** The SHA-256 of a file: `there` as it is on the node now, and `applied` as in the last revision. Undefined if it is missing. */
export function fileDigestsOn({ contact: { facts } }: ReachedNode, path: string) {
  return {
    there: facts.files.get(path)?.sha256 || undefined,
    applied: facts.index.find((entry) => entry.path === path)?.sha256,
  };
}

export interface ObservePodsInput extends NodesReached {
  /** Names of the nodes to check, in the order of the cluster file. */
  readonly nodes: readonly string[];
  /** Undefined if the cluster has no control-plane nodes; `why` if no kube-apiserver responds. */
  readonly api: ApiClient | { readonly why: string } | undefined;
  readonly wanted: DesiredPods;
  readonly published: ObservedPods['published'];
}

const POD_LOG_LINES = 20;

/** Observes the user's pods on some nodes without changing anything. Throws only if interrupted. */
export async function observePods(input: ObservePodsInput): Promise<ObservedPods> {
  const { nodes, reached, published, wanted } = input;
  const [mirrors, seen] = await Promise.all([
    readMirrors(input),
    readNodeStates(nodes, input, (node) => {
      const fromFiles = wanted.declared.filter((pod) => pod.node === node.name && pod.via === 'file');
      return readNodeState(node, {
        paths: fromFiles.flatMap((pod) => [manifestFile(pod), stoppedFile(pod)]),
        contents: ({ manifests }) => manifests.map((file) => `${MANIFESTS}/${file}`),
        runtime: true,
      });
    }),
  ]);

  const withLogs = await Promise.all(
    seen.map(async (state) => {
      const agent = reached.find(({ name }) => name === state.node)?.agent;
      return agent && isReached(state) ? { ...state, logs: await readLogs(agent, state, wanted, mirrors) } : state;
    }),
  );
  return { nodes: withLogs, mirrors, published };
}

async function readMirrors({ api, nodes, signal }: ObservePodsInput): Promise<MirrorsSeen> {
  if (!api) return { kind: 'none' };
  if ('why' in api) return { kind: 'silent', why: api.why };
  try {
    const lists = await Promise.all(nodes.map((node) => listPodsOn(api, node, signal)));
    return { kind: 'seen', pods: new Map(lists.flat().filter(isMirrorPod).map(mirrorEntry)) };
  } catch (error) {
    signal.throwIfAborted();
    return { kind: 'silent', why: oneLine(errorText(error)) };
  }
}

/**
 * The kubelet's log (key `kubelet`) and the logs of exited pods (by pod name). Empty if all pods run correctly, or if the node
 * cannot be read.
 */
async function readLogs(agent: NodeAgent, state: ReachedNode, wanted: DesiredPods, mirrors: MirrorsSeen) {
  const { node, manifests } = state;
  const managed = new Set(wanted.manifests.get(node)?.values());
  const declared = new Map(wanted.declared.filter((pod) => pod.node === node).map((pod) => [pod.podName, pod]));
  // The declared pods that should run, and the pods of manifests that bootstrap does not manage.
  const pods = new Set([
    ...[...declared.values()].filter(({ isStopped }) => !isStopped).map(({ podName }) => podName),
    ...manifests.flatMap(({ pod }) => pod ?? []).filter((pod) => !managed.has(pod)),
  ]);

  const runs = [...pods].map((pod) => {
    const manifest = manifests.find((each) => each.pod === pod) ?? manifestPod(declared.get(pod)?.manifest);
    const run = runOf(pod, state, manifest);
    return { pod, state: run.state, isOld: run.isOld };
  });
  const lacksMirror = (pod: string) => mirrors.kind === 'seen' && !mirrors.pods.has(nameOnNode(pod, node));
  const areAllHealthy = runs.every(
    (run) => ['running', 'unknown'].includes(run.state) && !run.isOld && !lacksMirror(run.pod),
  );
  if (areAllHealthy) return new Map<string, string>();

  const exited = runs.filter((run) => run.state === 'exited').map(({ pod }) => pod);
  const read = async (name: string, lines: number) => [name, await agent.logs(name, lines)] as const;
  const logs = Promise.all([read('kubelet', REJECTION_LINES), ...exited.map((pod) => read(pod, POD_LOG_LINES))]);
  return new Map(await logs.catch(() => []));
}

/**
 * The state of a pod in the container runtime.
 * @param wanted its desired digest and containers, if known
 */
export function runOf(
  podName: string,
  { node, runtime, contact }: NodeState,
  wanted: Omit<ManifestPod, 'pod'> = { digest: undefined, containers: [] },
  via?: DeclaredPod['via'],
): PodVerdict {
  const clock = contact.kind === 'reached' && { now: contact.facts.clock };
  return judgePod({ ...wanted, name: nameOnNode(podName, node) }, { runtime, via, ...clock });
}
