import type { HttpAnswer, HttpClient } from '../../../clients/https-client.ts';
import { ProbeError } from '../../../clients/probe-error.ts';
import type { ManagedNode } from '../../../health/connect/managed-node.ts';
import { etcdReport, type MemberReport, unreachableMember } from '../../../health/etcd/etcd-report.ts';
import { etcdView } from '../../../health/etcd/quorum.ts';
import { kubeletConfigIn, kubeletHealthPort, manifestsOf } from '../../../health/pods/desired.ts';
import { leasePath } from '../../../health/state/node-objects.ts';
import { formatHostPort } from '../../../kubernetes/values/addresses.ts';
import { type NodeFiles, nodeFilesDigest } from '../../../node-files/node-files.ts';
import { serverIn } from '../../../render/credentials/kubeconfig.ts';
import { COMPONENT_MANIFESTS, KUBELET_KUBECONFIG, PORTS } from '../../../render/layout.ts';
import {
  type Endpoint,
  etcdDataDir,
  fileTexts,
  type ManifestText,
  nodeEndpoints,
} from '../../../render/manifests/process.ts';
import { type ClusterView, clusterView } from '../../../rollout/control-plane/observer.ts';
import { runningWith } from '../../../rules/running.ts';
import { readerOf } from '../../../rules/settings.ts';
import { below, textAt } from '../../../util/json.ts';
import type { NodeReport } from './reports.ts';

/**
 * With a delivery script, `bootstrap` has no connection to the nodes. Each node instead sends HTTP requests (probes) to its own components,
 * and returns the responses in its report. This file lists these probes, and presents the reports to the planning code of `apply`.
 */

/** A request that a node sends itself (templates/node/parts/health.sh). */
export interface Probe {
  readonly component: string;
  /** The client certificate that the node presents. */
  readonly client: 'etcd' | 'kubelet' | 'none';
  readonly url: string;
  readonly body?: string;
}

const urlOf = ({ address, port }: Endpoint, scheme = 'https') =>
  `${scheme}://${formatHostPort({ host: address, port })}`;

export function etcdUrlIn(manifests: readonly ManifestText[]): string | undefined {
  const { etcd } = nodeEndpoints(manifests);
  return etcd && urlOf(etcd, etcd.scheme);
}

export function etcdDataDirIn(fileSet: NodeFiles): string {
  const etcd = runningWith(fileSet).processes.get('etcd');
  return etcd ? etcdDataDir(etcd) : '/var/lib/etcd';
}

export const etcdProbe = (url: string, method: string, body: object = {}): Probe => ({
  component: 'etcd',
  client: 'etcd',
  url: `${url}/v3/${method}`,
  body: JSON.stringify(body),
});

/** The health endpoints of a node with these manifests, in the order in which the processes depend on each other. */
export function healthProbes(fileSet: NodeFiles, manifests = manifestsOf(fileSet)): readonly Probe[] {
  const { apiServer, controllerManager, scheduler } = nodeEndpoints(manifests);
  const etcd = etcdUrlIn(manifests);
  const port = kubeletHealthPort(fileSet);
  const probe = (component: string, endpoint: Endpoint | undefined, path: string, client: Probe['client'] = 'none') =>
    endpoint ? [{ component, client, url: urlOf(endpoint, component === 'kubelet' ? 'http' : 'https') + path }] : [];

  return [
    ...probe('kubelet', port === undefined ? undefined : { address: '127.0.0.1', port }, '/healthz'),
    ...(etcd ? [etcdProbe(etcd, 'kv/range', { key: btoa('health'), count_only: true })] : []),
    ...probe('kube-apiserver', apiServer, '/readyz', 'kubelet'),
    ...probe('kube-controller-manager', controllerManager, '/healthz'),
    ...probe('kube-scheduler', scheduler, '/healthz'),
  ];
}

/**
 * The URL of an API path: at the node's own API server, or at the one that its kubelet uses.
 * @param installed use its files instead of the desired ones
 */
export function apiUrl(fileSet: NodeFiles, path: string, installed?: NodeReport): string | undefined {
  const { apiServer } = nodeEndpoints(installed ? installedManifests(installed) : manifestsOf(fileSet));
  if (apiServer) return urlOf(apiServer) + path;

  const kubeconfig = installed ? installed.contents.get(KUBELET_KUBECONFIG) : readerOf(fileSet)(KUBELET_KUBECONFIG);
  const server = serverIn(String(kubeconfig ?? ''));
  return server && `https://${formatHostPort(server)}${path}`;
}

export const leaseUrl = (fileSet: NodeFiles, installed?: NodeReport) =>
  apiUrl(fileSet, leasePath(fileSet.node), installed);

/** Where the kubelet lists its pods; undefined on a node without an API server, which has no certificate for that. */
export function kubeletPodsUrl(fileSet: NodeFiles): string | undefined {
  if (!nodeEndpoints(manifestsOf(fileSet)).apiServer) return undefined;

  const config = kubeletConfigIn(fileSet);
  const bound = textAt(config, 'address');
  const address = ['', '0.0.0.0', '::'].includes(bound) ? '127.0.0.1' : bound;
  return `${urlOf({ address, port: Number(below(config, 'port') ?? PORTS.kubelet) })}/pods`;
}

export const installedManifests = ({ contents }: NodeReport) => fileTexts(COMPONENT_MANIFESTS, contents);

/** What a node requests for its report: at the addresses of its desired manifests, and of those in its previous report. */
export function reportProbes(fileSet: NodeFiles, previous: NodeReport | undefined): readonly Probe[] {
  const probes = [manifestsOf(fileSet), previous ? installedManifests(previous) : []].flatMap((manifests) => {
    const etcd = etcdUrlIn(manifests);
    const ofEtcd = etcd ? ['maintenance/status', 'cluster/member/list'].map((method) => etcdProbe(etcd, method)) : [];
    return [...healthProbes(fileSet, manifests), ...ofEtcd];
  });
  for (const url of [leaseUrl(fileSet), leaseUrl(fileSet, previous)])
    if (url) probes.push({ component: 'kubelet', client: 'kubelet', url });
  return [...new Map(probes.map((probe) => [probe.url, probe])).values()];
}

export const wasRequested = ({ records }: NodeReport, url: string): boolean =>
  records('response').some(([requested]) => requested === url);

function responseTo({ records }: NodeReport, url: string): HttpAnswer | ProbeError {
  const [, exitStatus, data = ''] = records('response').find(([requested]) => requested === url) ?? [];
  const lines = Buffer.from(data, 'base64').toString().split('\n');
  if (exitStatus === '0') return { status: Number(lines.pop()), text: lines.join('\n') };

  // the exit statuses are those of curl
  if (exitStatus === '7') return new ProbeError(url, 'refused', 'connection refused');
  return new ProbeError(url, exitStatus === '28' ? 'timeout' : 'broken', lines[0] || 'it was not checked');
}

export function hasPassed(report: NodeReport, url: string | undefined): boolean {
  const response = responseTo(report, url ?? '');
  return !(response instanceof ProbeError) && response.status === 200;
}

/** A stand-in for a connected node, with only the fields that planning uses. Its agent answers from the report, and cannot change anything. */
export function reportedNode(fileSet: NodeFiles, report: NodeReport): ManagedNode {
  const { node: name } = fileSet;
  const agent: Partial<ManagedNode['agent']> = {
    node: name,
    facts: async () => report.facts,
    read: async (paths) => new Map([...report.contents].filter(([path]) => paths.includes(path))),
    kubeletIdentity: async () => report.kubeletIdentity,
    processes: async () => report.records,
  };
  const node = { etcd: { dataDir: etcdDataDirIn(fileSet) } };
  return { name, nodeName: name.toLowerCase(), fileSet, digest: nodeFilesDigest(fileSet), agent, node } as ManagedNode;
}

/**
 * Derives the state of etcd and the API servers from the reports. Call `learn` with the manifests of each node before `cluster`.
 * @param names all control-plane nodes
 */
export function reportedObserver(
  reports: ReadonlyMap<string, NodeReport>,
  names: readonly string[],
  hasOwnEtcd: boolean,
) {
  const learnt = new Map<string, { readonly node: ManagedNode; readonly manifests: readonly ManifestText[] }>();
  const isApiReady = (name: string) => {
    const report = reports.get(name);
    const { node, manifests } = learnt.get(name) ?? {};
    const probe = node && healthProbes(node.fileSet, manifests).find((each) => each.component === 'kube-apiserver');
    return report !== undefined && hasPassed(report, probe?.url);
  };

  return {
    learn: (node: ManagedNode, manifests: readonly ManifestText[]) => void learnt.set(node.name, { node, manifests }),
    async cluster(): Promise<ClusterView> {
      const members = names.map((name) => memberOn(name, reports.get(name), learnt.get(name)?.manifests ?? []));
      return clusterView(etcdView(await Promise.all(members)), new Set(names.filter(isApiReady)), names, hasOwnEtcd);
    },
  };
}

async function memberOn(
  node: string,
  report: NodeReport | undefined,
  manifests: readonly ManifestText[],
): Promise<MemberReport> {
  const url = etcdUrlIn(manifests);
  if (!report || !url) return unreachableMember(node, report ? 'has no etcd manifest' : 'its node cannot be reached');

  const request: HttpClient['request'] = async ({ path }) => {
    const response = responseTo(report, url + path);
    if (response instanceof ProbeError) throw response;
    return response;
  };
  const member = nodeEndpoints(manifests).etcd?.member ?? node;
  const found = await etcdReport(node, { what: `etcd of ${node}`, request, close() {} }, { member });
  // The nodes report at different times, so comparing their raft indexes would show a false lag. A member that serves a read has
  // applied all entries, so it gets the highest possible index.
  if (!found.status || !found.serves) return found;
  return { ...found, status: { ...found.status, raftAppliedIndex: Number.MAX_SAFE_INTEGER } };
}
