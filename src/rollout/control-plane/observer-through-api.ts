import { type ApiClient, isSuccess } from '../../clients/api-client.ts';
import { ignoreProbeError } from '../../clients/probe-error.ts';
import type { Cluster } from '../../config/cluster.ts';
import { forwardToEtcd } from '../../health/etcd/etcd-through-api.ts';
import { etcdView } from '../../health/etcd/quorum.ts';
import { hasReadyApiServer, readApiView } from '../../health/state/through-api.ts';
import { PATHS } from '../../kubernetes/api/objects.ts';
import type { NodeFiles } from '../../node-files/node-files.ts';
import type { Pki } from '../../pki/pki.ts';
import { clusterView, moveLeaderFrom, type Observer } from './observer.ts';

/**
 * Observes etcd and the API servers through the Kubernetes API, for commands that have no SSH access to the
 * control-plane nodes.
 */

interface ApiAccess {
  readonly api: ApiClient;
  readonly cluster: Cluster;
  readonly rendered: { readonly fileSets: readonly NodeFiles[]; readonly identities: Pki };
  readonly signal: AbortSignal;
}

/** What the gates need of an observer, without SSH. */
export function observerThroughApi(access: ApiAccess): Pick<Observer, 'cluster' | 'moveLeader'> {
  const { api, cluster, rendered, signal } = access;
  const nodes = cluster.controlPlaneNodes.map(({ name }) => name);

  return {
    cluster: async () => {
      await using etcd = await forwardToEtcd(api, rendered, signal);
      const [reports, readyApis] = await Promise.all([etcd.reports(), findReadyApis(access)]);
      const view = clusterView(etcdView(reports), readyApis, nodes, cluster.etcd.kind === 'local');
      return view;
    },

    moveLeader: async (node) => {
      await using etcd = await forwardToEtcd(api, rendered, signal);
      return await moveLeaderFrom(node, etcdView(await etcd.reports()), async () => etcd.client(node));
    },
  };
}

/**
 * Nodes with a ready kube-apiserver. The API shows the pods of a lost machine as ready for about a minute, so the
 * kubelet must respond too.
 */
async function findReadyApis({ api, rendered, signal }: ApiAccess): Promise<ReadonlySet<string>> {
  const view = await readApiView(api, { signal }).catch(ignoreProbeError);
  const reportedReady = rendered.fileSets.filter((fileSet) => view && hasReadyApiServer(view, fileSet));

  const responding = reportedReady.map(async ({ node }) => {
    const path = `${PATHS.nodes.named(node.toLowerCase())}/proxy/healthz`;
    const response = await api.request('GET', path, { seconds: 5, signal }).catch(ignoreProbeError);
    return response && isSuccess(response) ? [node] : [];
  });
  return new Set((await Promise.all(responding)).flat());
}
