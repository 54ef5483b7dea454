/** Builds the `NodeState` of nodes from the API only, for users without SSH access. */

import type { ApiClient, CallOptions } from '../../clients/api-client.ts';
import { servedCertificate } from '../../clients/https-client.ts';
import { isStoredAs } from '../../kubernetes/api/as-stored.ts';
import { nameOf, readManifest } from '../../kubernetes/api/manifest.ts';
import type { ApiObject, Node, Pod } from '../../kubernetes/api/objects.ts';
import { conditionOf, isReady, nodeNameOf, PATHS } from '../../kubernetes/api/objects.ts';
import type { HostPort } from '../../kubernetes/values/addresses.ts';
import type { NodeFile, NodeFiles } from '../../node-files/node-files.ts';
import { uniqueCertificates } from '../../pki/x509/certificate.ts';
import { factsOf, hostIn } from '../../pki/x509/facts.ts';
import { MANIFESTS, POD_COMPONENTS } from '../../render/layout.ts';
import { INPUTS_DIGEST } from '../../render/manifests/stamp.ts';
import { nameOnNode } from '../../render/static-pods/static-pod.ts';
import { isList, isMap, type Json, type JsonMap, mapOf, sameJson, textAt, withEntries } from '../../util/json.ts';
import { emitYaml } from '../../util/yaml-emit.ts';
import { withoutPodNetwork } from '../checks/network/probe.ts';
import { type Health, notOk } from '../components/component-health.ts';
import { podNameIn, withoutNodeSuffix } from '../pods/manifest.ts';
import { mirrorPodOf } from '../pods/mirror-pod.ts';
import { listNodes } from './node-objects.ts';
import { NOTHING_SEEN, type NodeState } from './node-state.ts';

/** The state of a cluster's nodes according to the API, for users without SSH access. */
export interface ApiView {
  /** Node objects by name. */
  readonly nodes: ReadonlyMap<string, Node>;
  /** Mirror pods of the control plane and its load balancers, by name: `etcd-cp1`. */
  readonly pods: ReadonlyMap<string, Pod>;
}

/**
 * Reads the Nodes and the mirror pods of the control plane.
 * @throws ProbeError if the API does not return the objects
 */
export async function readApiView(api: Pick<ApiClient, 'list'>, options: CallOptions): Promise<ApiView> {
  const [nodes, pods] = await Promise.all([
    listNodes(api, options),
    api.list(PATHS.pods.in('kube-system'), {
      ...options,
      query: { labelSelector: 'tier=control-plane', limit: 100 },
    }),
  ]);

  const byName = <T extends ApiObject>(objects: readonly T[]) =>
    new Map(objects.map((object) => [nameOf(object), object]));
  return { nodes: byName(nodes), pods: byName(pods) };
}

/** The addresses of all nodes, as reported by their kubelets and API servers. */
export function addressesIn({ nodes, pods }: ApiView): readonly string[] {
  const ofNodes = [...nodes.values()].flatMap((node) => node.status?.addresses ?? []);
  const flags = [...pods.values()].flatMap((pod) => pod.spec?.containers?.[0]?.command ?? []);
  const advertised = flags.map((flag) => /^--advertise-address=(.+)$/.exec(flag)?.[1] ?? '');
  return [...new Set([...ofNodes.map((each) => each.address ?? ''), ...advertised])].filter(Boolean);
}

/** The kubelet sends no heartbeats (node_lifecycle_controller.go), so the API does not show the state of its pods. */
export const hasStoppedReporting = (node: Node): boolean => conditionOf(node, 'Ready')?.status === 'Unknown';

/** The health of a kubelet according to its Node object, which the node controller updates if the kubelet stops reporting. */
function kubeletThroughApi({ nodes }: ApiView, node: string): Health {
  const object = nodes.get(node.toLowerCase());
  if (!object) return notOk('the API has no Node with this name');

  const ready = conditionOf(object, 'Ready');
  if (hasStoppedReporting(object))
    return notOk(`it has not reported to the API since ${ready?.lastHeartbeatTime || 'an unknown time'}`);
  // a missing pod network is reported separately
  if (isReady(object) || withoutPodNetwork([object]).length) return { ok: true, failing: [], seen: 'ok' };
  return notOk(ready?.message || 'it is not ready');
}

/** The state of a node according to the API; manifests are reconstructed from its mirror pods. */
export function nodeThroughApi(view: ApiView, fileSet: NodeFiles): NodeState {
  const { node } = fileSet;
  const name = node.toLowerCase();
  const mirrors = POD_COMPONENTS.flatMap((component) => {
    const pod = view.pods.get(nameOnNode(component, node));
    return pod ? [[component, mirrorPodOf(pod)] as const] : [];
  });
  const pods = new Map(mirrors);
  const apiServer = pods.get('kube-apiserver');

  return {
    ...NOTHING_SEEN,
    node,
    contact: { kind: 'api', isKnown: view.nodes.has(name) },
    contents: manifestsThroughApi(view, fileSet),
    pods,
    health: {
      kubelet: kubeletThroughApi(view, node),
      ...(apiServer && {
        'kube-apiserver': { ok: apiServer.ready, failing: [], seen: apiServer.ready ? 'ok' : 'its pod is not ready' },
      }),
    },
    object: view.nodes.get(name),
    kubeletVersion: view.nodes.get(name)?.status?.nodeInfo?.kubeletVersion || undefined,
  };
}

export function hasReadyApiServer(view: ApiView, fileSet: NodeFiles): boolean {
  const { health } = nodeThroughApi(view, fileSet);
  return health.kubelet?.ok === true && health['kube-apiserver']?.ok === true;
}

/**
 * The manifests on a node, by path, reconstructed from mirror pods: the desired content if the pod matches it, otherwise the
 * content according to the API. The digest is not sufficient, because a manual change of the manifest does not change it.
 */
function manifestsThroughApi({ pods }: ApiView, { node, files }: NodeFiles): ReadonlyMap<string, Buffer> {
  const wanted = files.flatMap((file) => {
    const manifest = file.effect.kind === 'manifest' ? readManifest(file.content) : undefined;
    return manifest ? [{ file, manifest, name: nameOnNode(podNameIn(manifest) ?? file.path, node) }] : [];
  });

  const found = new Map<string, Buffer>();
  for (const { file, manifest, name } of wanted) {
    const pod = pods.get(name);
    if (!pod) continue;
    const seen = reduceToShape(manifest, toManifest(pod)) as JsonMap;
    found.set(file.path, sameJson(seen, manifest) ? file.content : Buffer.from(emitYaml(seen)));
  }

  // pods that bootstrap installed, but that are no longer in the cluster file
  const known = new Set(wanted.map(({ name }) => name));
  for (const [name, pod] of pods) {
    const isOurs = Boolean(pod.metadata?.annotations?.[INPUTS_DIGEST]);
    if (known.has(name) || !isOurs || nodeNameOf(pod) !== node.toLowerCase()) continue;
    const component = pod.metadata?.labels?.['component'] ?? '';
    found.set(`${MANIFESTS}/${component}.yaml`, Buffer.from(emitYaml(toManifest(pod))));
  }
  return found;
}

/** Converts a mirror pod back to the form of its manifest. */
function toManifest(pod: Pod): JsonMap {
  const { metadata, spec = null } = pod;
  const declaredName = withoutNodeSuffix(nameOf(pod), nodeNameOf(pod)) ?? nameOf(pod);
  const kept = metadata ? withEntries(metadata, { name: declaredName, managedFields: undefined }) : {};
  return { apiVersion: 'v1', kind: 'Pod', metadata: kept, spec };
}

/** Whether the pod of a file has the label of control-plane pods, which `readApiView` selects. */
export const isOfControlPlane = ({ effect, content }: NodeFile): boolean =>
  effect.kind === 'manifest' && textAt(readManifest(content), 'metadata', 'labels', 'tier') === 'control-plane';

/** The certificates of all API servers behind an address, with their nodes: a load balancer leads to several. */
export async function servedThroughApi(place: HostPort, nodes: readonly string[], signal: AbortSignal) {
  const handshake = { reach: place, name: place.host, signal };
  // The same request is sent once per node, so that a load balancer that rotates reaches each API server.
  const shown = await Promise.all(nodes.map(() => servedCertificate('the API', handshake).catch(() => undefined)));
  return uniqueCertificates(shown.flatMap((each) => each ?? [])).map((certificate) => {
    const names = factsOf(certificate).sans.map(hostIn);
    return { certificate, node: nodes.find((node) => names.includes(node.toLowerCase())) };
  });
}

/**
 * Fields that the kubelet (pkg/kubelet/config/common.go) and admission plugins such as DefaultTolerationSeconds and
 * AlwaysPullImages add to a mirror pod.
 */
const NOT_FROM_THE_FILE = /\.(tolerations|imagePullPolicy)$/;

/**
 * Reduces an object from the API to the fields of the desired one, because the API server adds many defaults. Lists are kept
 * completely, so that removed items are visible.
 */
function reduceToShape(wanted: Json | undefined, live: Json | undefined, path = ''): Json | undefined {
  if (wanted !== undefined && (isStoredAs(live, wanted, path) || NOT_FROM_THE_FILE.test(path))) return wanted;
  if (isMap(wanted) && isMap(live)) {
    return mapOf(
      Object.keys(wanted).flatMap((key) => {
        const value = reduceToShape(wanted[key], live[key], `${path}.${key}`);
        return value === undefined ? [] : [[key, value] as const];
      }),
    );
  }
  if (isList(wanted) && isList(live))
    return live.map((item, i) => reduceToShape(findCounterpart(wanted, item, i), item, `${path}[${i}]`) ?? item);
  return live;
}

/** Items with a name are compared with the item of the same name, independent of the order. */
function findCounterpart(wanted: readonly Json[], item: Json, index: number): Json | undefined {
  if (!isMap(item)) return wanted[index];

  const keys = ['name', 'mountPath', 'key', 'containerPort'].filter((key) => key in item);
  if (!keys.length) return wanted[index];
  return wanted.find((each) => isMap(each) && keys.every((key) => each[key] === undefined || each[key] === item[key]));
}
