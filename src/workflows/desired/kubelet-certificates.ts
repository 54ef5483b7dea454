import { openHttp } from '../../clients/https-client.ts';
import { ProbeError } from '../../clients/probe-error.ts';
import type { Cluster } from '../../config/cluster.ts';
import type { CheckedCluster } from '../../directory/load/load-cluster.ts';
import type { ClusterState } from '../../health/state/cluster-state.ts';
import { listNodes } from '../../health/state/node-objects.ts';
import { nameOf } from '../../kubernetes/api/manifest.ts';
import { type Node, nodeAddresses } from '../../kubernetes/api/objects.ts';
import { lastFlag } from '../../kubernetes/flags/command-line.ts';
import type { HostPort } from '../../kubernetes/values/addresses.ts';
import type { Reach } from '../../machines/transport.ts';
import type { Pki } from '../../pki/pki.ts';
import { authorityOf } from '../../render/credentials/kubeconfig.ts';
import { PORTS } from '../../render/layout.ts';
import { renderCluster } from '../../render/render.ts';
import { runningOn } from '../../rollout/evidence/cluster-change.ts';
import { runsApiServer } from '../../rules/releases.ts';
import { type Running, runningWith } from '../../rules/running.ts';
import { anyApi, type Connections, withDesiredFiles } from '../../session/connections.ts';
import { suggest } from '../../util/advice.ts';
import { mapConcurrent } from '../../util/concurrency.ts';
import { BootstrapError } from '../../util/errors.ts';
import { inOrderOf } from '../../util/order.ts';
import { withSlowHint } from '../../util/timeouts.ts';
import type { DesiredState } from './endpoints.ts';

/**
 * Finds the kubelets that have no serving certificate from the cluster CA, and postpones the API servers' verification
 * of them until all do.
 */

/** By node: why a kube-apiserver that verifies kubelet certificates could not connect to its kubelet. */
export type MissingServingCertificates = ReadonlyMap<string, string>;

/**
 * Turns off the verification of kubelet certificates in the desired files, until all nodes have one from the cluster CA.
 * Otherwise `kubectl logs` and `exec` would fail for the other nodes. The files are unchanged for a new cluster, and if a
 * kube-apiserver already verifies them.
 */
export async function withoutEarlyChecks(
  { cluster, context }: Pick<CheckedCluster, 'cluster' | 'context'>,
  resolved: DesiredState,
  state?: ClusterState,
): Promise<DesiredState> {
  const { connections, rendered } = resolved;
  const { controlPlane } = connections;
  const willVerify = cluster.checksKubelets && controlPlane.some(({ fileSet }) => checksKubelets(runningWith(fileSet)));
  if (!willVerify) return resolved;

  const running = await Promise.all(controlPlane.map(({ agent }) => runningOn(agent)));
  if (!running.some(runsApiServer) || running.some(checksKubelets)) return resolved;

  const uncertified = await findMissingServingCertificates(connections, trustedIn(rendered.identities), state);
  if (!uncertified.size) return resolved;

  const { fileSets } = renderCluster({ ...cluster, checksKubelets: false }, rendered.identities, context);
  return {
    ...resolved,
    rendered: { ...rendered, fileSets },
    connections: withDesiredFiles(connections, fileSets),
    unverified: { uncertified, later: resolved },
  };
}

const checksKubelets = ({ processes }: Running): boolean =>
  lastFlag(processes.get('kube-apiserver')?.flags ?? [], 'kubelet-certificate-authority') !== undefined;

export const trustedIn = (pki: Pki): string => authorityOf(pki, 'kubernetes').bundle;

/** The nodes without a valid serving certificate; empty if the cluster file does not ask for their verification. */
export async function missingCertificates(
  { checksKubelets }: Cluster,
  connections: Connections,
  pki: Pki,
  state?: ClusterState,
): Promise<MissingServingCertificates> {
  return checksKubelets ? findMissingServingCertificates(connections, trustedIn(pki), state) : new Map();
}

/** @param ca PEM of the CA that must have issued the certificates */
export async function findMissingServingCertificates(
  connections: Connections,
  ca: string,
  state?: ClusterState,
): Promise<MissingServingCertificates> {
  const { signal } = connections;
  const api = await anyApi(connections, state);
  if (!api) return new Map(connections.controlPlane.map(({ name }) => [name, 'no apiserver responds']));

  const nodes = inOrderOf(connections.names, await listNodes(api, { signal }), nameOf);
  const found = await mapConcurrent(nodes, async (node) => ({
    name: nameOf(node),
    why: await findCertificateProblem(connections, node, ca),
  }));

  const missing = new Map<string, string>();
  for (const { name, why } of found) if (why !== undefined) missing.set(name, why);
  return missing;
}

/** Tries each connection to the kubelet, until one reaches it. */
async function findCertificateProblem(connections: Connections, node: Node, ca: string): Promise<string | undefined> {
  const place = kubeletPlace(node);
  let why = 'it has no address';
  for (const connect of connections.routesTo(nameOf(node), place)) {
    const problem = await tlsProblem(connect, ca, place, connections.signal);
    if (!problem) return undefined;
    if (!problem.isUnreachable) return problem.seen;
    why = problem.seen;
  }
  return why;
}

/** The address that kube-apiservers use (--kubelet-preferred-address-types). */
function kubeletPlace(node: Node): HostPort {
  const [host = ''] = nodeAddresses(node, 'InternalIP', 'ExternalIP', 'Hostname');
  return { host, port: node.status?.daemonEndpoints?.kubeletEndpoint?.Port || PORTS.kubelet };
}

async function tlsProblem(connect: () => Promise<Reach>, ca: string, { host }: HostPort, signal: AbortSignal) {
  try {
    const http = openHttp({ what: 'the kubelet', reach: await connect(), tls: { server: { ca, identity: host } } });
    // any response is enough: this request is not authenticated
    await http.request({ method: 'GET', path: '/healthz', milliseconds: 5000, signal, fresh: true });
    return undefined;
  } catch (error) {
    if (!(error instanceof BootstrapError)) throw error;
    const seen = withSlowHint(error.timedOut, error instanceof ProbeError ? error.seen : error.message);
    return { seen, isUnreachable: error.code === 'unreachable' };
  }
}

/** What to do about a node without a valid serving certificate. */
export const SERVING_CERTIFICATE_HINT = `${suggest('bootstrap apply')} installs it, or approves the request of the kubelet. On a worker that has joined with kubeadm, first set \`serverTLSBootstrap: true\` in /var/lib/kubelet/config.yaml and restart the kubelet`;
