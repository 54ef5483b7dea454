import { isNull, mapValues, type Tree } from '../../config/tree.ts';
import type { JsonMap } from '../../util/json.ts';
import { MANIFESTS, STOPPED_PODS } from '../layout.ts';
import type { hostPathsOf, hostPortsOf } from './parts.ts';

/** The type of a pod in `spec.staticPods`, and how its name maps to its file on the node. */

/** How the kubelet gets a pod: as a file in its manifests directory, or from a URL that it polls. */
export type Via = 'file' | 'http';

/** A pod of the user. If it has errors, it is only used to find further ones. */
export interface StaticPod {
  /** Without the suffix `-<node>` that the kubelet appends. */
  readonly name: string;
  /** `default` if the manifest has none (kubelet: pkg/kubelet/config/common.go, applyDefaults). */
  readonly namespace: string;
  /** The manifest for the kubelet. */
  readonly manifest: JsonMap;
  /** The manifest with the place of each value; paths are those of the user's document. */
  readonly tree: Tree;
  readonly ports: ReturnType<typeof hostPortsOf>;
  readonly hostPaths: ReturnType<typeof hostPathsOf>;
}

/** A pod of the user on one of its nodes. */
export interface DraftStaticPod {
  readonly pod: StaticPod;
  readonly via: Via;
  /** Stored on the node, but not running. */
  readonly isStopped: boolean;
  /** Its source is encrypted. */
  readonly isSecret?: boolean;
  /** The kubelet would reject it. Only commands that keep the settings render such a pod. */
  readonly isInvalid?: boolean;
}

/** Pods in this namespace are shown without it. */
const CONTROL_PLANE = 'kube-system';

/** The name of a static pod in plans, messages and on the node: `etcd`; outside of kube-system `default/static-web`. */
export function podNameOf(namespace: string, name: string): string {
  return namespace === CONTROL_PLANE ? name : `${namespace}/${name}`;
}

/** Splits such a name into namespace and name. */
export function parsePodName(podName: string): PodKey {
  const slash = podName.indexOf('/');
  return { namespace: slash < 0 ? CONTROL_PLANE : podName.slice(0, slash), name: podName.slice(slash + 1) };
}

interface PodKey {
  readonly namespace: string;
  readonly name: string;
}

/** The manifest file of a user's pod. Names in Kubernetes contain no `_`, so the file name is unique. */
export function manifestFile(pod: PodKey): string {
  return `${MANIFESTS}/${baseName(pod)}`;
}

/** The path of that file while the pod is stopped. */
export function stoppedFile(pod: PodKey): string {
  return `${STOPPED_PODS}/${baseName(pod)}`;
}

function baseName({ namespace, name }: PodKey): string {
  return `${namespace}_${name}.yaml`;
}

/** The pod that belongs to a manifest file, derived from the file name. */
export function podOfFile(path: string): string {
  const base = path.slice(path.lastIndexOf('/') + 1).replace(/\.(?:ya?ml|json)$/, '');
  const [namespace = '', name] = base.split('_', 2);
  return name ? podNameOf(namespace, name) : base;
}

/**
 * Interprets a document like the kubelet: fields without a value are ignored, and numbers with a leading zero are octal (YAML 1.1 in
 * sigs.k8s.io/yaml; `defaultMode: 0644` is 420, not 644).
 */
export function asKubernetesReads(tree: Tree): Tree {
  if (tree.kind === 'map') return mapValues(tree, (value) => (isNull(value) ? undefined : asKubernetesReads(value)));
  if (tree.kind === 'list') return mapValues(tree, asKubernetesReads);

  const isOctal = typeof tree.value === 'number' && /^[-+]?0[0-7]+$/.test(tree.source);
  return isOctal ? { ...tree, value: Number.parseInt(tree.source, 8) } : tree;
}

/** The name of a static pod in the container runtime and the API (pkg/kubelet/config/common.go, generatePodName): `etcd-cp1`. */
export function nameOnNode(pod: string, node: string): string {
  return `${pod}-${node.toLowerCase()}`;
}
