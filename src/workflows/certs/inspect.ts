/**
 * Reads the certificates that a running cluster really has: from the files of its nodes, and from the TLS handshakes of
 * its servers.
 */

import { ignoreProbeError } from '../../clients/probe-error.ts';
import { findRemovedInApi } from '../../health/certificates/held.ts';
import { type CertificateInventory, seenExternalCertificates } from '../../health/certificates/inventory.ts';
import type { LiveInput } from '../../health/certificates/live.ts';
import { allServed } from '../../health/certificates/served.ts';
import { servedWithoutSsh } from '../../health/certificates/served-without-ssh.ts';
import type { ManagedNode } from '../../health/connect/managed-node.ts';
import { firstAnswer, type NodeClient } from '../../health/connect/node-client.ts';
import { observeExternalEtcd } from '../../health/etcd/external.ts';
import { type NodeState, readNodeState, readNodeStates } from '../../health/state/node-state.ts';
import { nodeThroughApi, servedThroughApi } from '../../health/state/through-api.ts';
import type { NodeFiles } from '../../node-files/node-files.ts';
import type { ClusterTrust } from '../../pki/trust/retired.ts';
import { externalEtcdPaths } from '../../render/credentials/external-etcd.ts';
import { COMPONENT_MANIFESTS } from '../../render/layout.ts';
import { kubeletListeners } from '../../render/machine/listeners.ts';
import { fileTexts } from '../../render/manifests/process.ts';
import { tryDirectApi } from '../../session/api-fallback.ts';
import { openReader, type ReaderInput } from '../../session/reader.ts';
import type { Run } from '../../session/run.ts';
import { connectWithStoredCertificates, type StoredCertificates } from '../../session/session.ts';
import { BootstrapError, ignoreBootstrapError } from '../../util/errors.ts';
import { sha256 } from '../../util/sha256.ts';

interface CertificatesRequest extends StoredCertificates, Pick<CertificateInventory, 'drafts' | 'placement'> {
  readonly nodes: readonly string[];
  readonly trust: ClusterTrust;
}

type SeenOnNodes = Pick<LiveInput, 'nodes' | 'digests' | 'externalEtcd' | 'removedInApi'>;

/** Reads the certificates on nodes. Nodes that cannot be checked are part of the result. */
export async function inspectCertificates(run: Run, request: CertificatesRequest): Promise<SeenOnNodes> {
  await using session = await connectWithStoredCertificates(run, { ...request, machines: new Set(request.nodes) });
  const { connections, fileSets } = session;
  const { controlPlane, workers, nodeClients, unreachable } = connections;
  const reached = [...controlPlane, ...workers];
  const states = await readNodeStates(request.nodes, { reached, unreachable, signal: run.signal }, (node) =>
    readCertificatesOn(node, nodeClients.get(node.name), request),
  );
  // if SSH reached no control-plane node, fall back to the certificates that their servers present
  const { nodes, removedInApi } = controlPlane.length
    ? { nodes: states, removedInApi: await findRemovedOverSsh([...nodeClients.values()], request) }
    : await addServedWithoutSsh(run, request, states, fileSets);

  // an external etcd is checked from one control-plane node
  const etcd = await observeExternalEtcd(request.cluster, [...nodeClients.values()].slice(0, 1));
  return {
    nodes,
    removedInApi,
    externalEtcd: seenExternalCertificates(etcd, nodes, Date.now()),
    digests: new Map(fileSets.map((fileSet) => [fileSet.node, kubeconfigDigests(fileSet)])),
  };
}

/** Finds CAs that a rotation has removed, but that the API still has. Undefined if no API server responds. */
const findRemovedOverSsh = (nodeClients: readonly NodeClient[], { cluster, trust }: CertificatesRequest) =>
  firstAnswer(nodeClients, (api) => findRemovedInApi(api, cluster, trust)).catch(ignoreBootstrapError);

/** Adds the certificates that the servers of control-plane nodes present. A node that presents none remains unreachable. */
async function addServedWithoutSsh(
  { signal, step }: Run,
  { cluster, identities, drafts, trust }: CertificatesRequest,
  states: readonly NodeState[],
  fileSets: readonly NodeFiles[],
): Promise<Pick<SeenOnNodes, 'nodes' | 'removedInApi'>> {
  const names = cluster.controlPlaneNodes.map(({ name }) => name);
  if (!states.some(({ node }) => names.includes(node))) return { nodes: states };

  const [apiOrError, endpointCertificates] = await step('connecting to the API without SSH', () =>
    Promise.all([
      // a failure is ignored, because the stored certificate of super-admin may be damaged
      tryDirectApi(cluster, identities, signal).catch(ignoreProbeError),
      cluster.endpoint ? servedThroughApi(cluster.endpoint, names, signal) : [],
    ]),
  );
  const api = apiOrError instanceof BootstrapError ? undefined : apiOrError;

  const addServed = async (state: NodeState): Promise<NodeState> => {
    const node = cluster.controlPlaneNodes.find(({ name }) => name === state.node);
    const fileSet = fileSets.find((each) => each.node === state.node);
    if (!node || !fileSet) return state;

    const atEndpoint = endpointCertificates.find((each) => each.node === node.name)?.certificate;
    const kubeletPort = kubeletPortOf(drafts, node.name);
    const served = await servedWithoutSsh({ node, fileSet, kubeletPort, identities, trust, api, atEndpoint, signal });
    // a string is the reason why no certificate could be read
    const isSeen = served.some(({ certificate }) => typeof certificate !== 'string');
    return isSeen ? { ...state, contact: { kind: 'api', isKnown: true }, served } : state;
  };
  const [nodes, removedInApi] = await Promise.all([
    Promise.all(states.map(addServed)),
    api && findRemovedInApi(api, cluster, trust).catch(ignoreProbeError),
  ]).finally(() => api?.close());
  return { nodes, removedInApi };
}

const kubeconfigDigests = ({ files }: NodeFiles) =>
  new Map(files.filter(({ path }) => path.endsWith('.conf')).map(({ path, content }) => [path, sha256(content)]));

/** Checks certificates through the API only: those that kube-apiservers serve at the address in a kubeconfig. */
export async function inspectThroughApi(
  run: Run,
  input: ReaderInput,
  names: readonly string[],
  trust: ClusterTrust,
): Promise<SeenOnNodes> {
  await using reader = await openReader(run, input);
  const { api, isReader, place, view, fileSets } = reader;
  const controlPlane = input.config.cluster.controlPlaneNodes.map(({ name }) => name);
  const presented = await servedThroughApi(place, controlPlane, run.signal);
  const nodes = fileSets
    .filter(({ node }) => names.includes(node))
    .map((fileSet) => ({
      ...nodeThroughApi(view, fileSet),
      served: presented
        .filter(({ node }) => node === fileSet.node)
        .map(({ certificate }) => ({ server: 'kube-apiserver' as const, port: place.port, certificate })),
    }));
  const removedInApi = isReader ? [] : await findRemovedInApi(api, input.config.cluster, trust).catch(ignoreProbeError);
  return { nodes, removedInApi, digests: new Map() };
}

/**
 * Reads the certificates of a node from its files and its servers. They are not verified, so this also works if all have expired.
 * @param nodeClient of a control-plane node; without it, only files are read
 * @throws BootstrapError if the node cannot be read
 */
async function readCertificatesOn(
  node: ManagedNode,
  nodeClient: NodeClient | undefined,
  { cluster, drafts, placement }: CertificatesRequest,
): Promise<NodeState> {
  const places = [...(placement.get(node.name)?.values() ?? [])].flat();
  const publicFiles = places.filter(({ sensitive }) => !sensitive).map(({ path }) => path);
  // kubeconfigs also contain keys, so only their digest is read
  const kubeconfigs = places.map(({ path }) => path).filter((path) => path.endsWith('.conf'));
  const manifests = nodeClient ? COMPONENT_MANIFESTS : [];
  const etcdFiles = nodeClient ? externalEtcdPaths(cluster) : [];

  const state = await readNodeState(node, {
    paths: kubeconfigs,
    contents: () => [...publicFiles, ...etcdFiles, ...manifests],
    identity: true,
  });
  if (!nodeClient) return state;

  nodeClient.learn(fileTexts(manifests, state.contents));
  return { ...state, served: await allServed(nodeClient, kubeletPortOf(drafts, node.name)) };
}

function kubeletPortOf(drafts: CertificatesRequest['drafts'], node: string): number | undefined {
  const plan = drafts.find(({ input }) => input.node.name === node);
  if (!plan?.kubelet) return undefined;

  const listeners = kubeletListeners(plan.input, plan.kubelet.config, plan.kubelet.flags);
  return listeners.find(({ field }) => field === 'port')?.port;
}
