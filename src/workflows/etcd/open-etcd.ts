import type { HttpClient } from '../../clients/https-client.ts';
import type { ClusterDirectory } from '../../directory/cluster-directory.ts';
import { etcdReports, type MemberReport } from '../../health/etcd/etcd-report.ts';
import { withEtcdThroughApi } from '../../health/etcd/etcd-through-api.ts';
import { type EtcdView, etcdView } from '../../health/etcd/quorum.ts';
import { clientOf, refreshAll } from '../../session/connections.ts';
import {
  type ConnectedCluster,
  NO_LOCKS,
  type OpenRequest,
  withChange,
  withCluster,
} from '../../session/open-cluster.ts';
import type { Run } from '../../session/run.ts';
import { BootstrapError } from '../../util/errors.ts';
import { noMember } from '../backup/snapshot.ts';

/** The reachable etcd members of a cluster. */
export interface OpenedEtcd extends ConnectedCluster {
  /**
   * Queries the status of all members.
   * @throws BootstrapError `unreachable` if none responds
   */
  readonly look: () => Promise<EtcdView>;
  readonly client: (node: string) => Promise<HttpClient>;
}

export interface EtcdUse extends Pick<OpenRequest, 'fallsBackToApi'> {
  /** Rejects an outdated cluster directory, and adds the command to the history. */
  readonly isChange: boolean;
}

type Work<T> = (etcd: OpenedEtcd) => Promise<T>;

/**
 * Provides the etcd members.
 * @throws BootstrapError with an external etcd
 */
export function withEtcd<T>(run: Run, request: ClusterDirectory & EtcdUse, work: Work<T>): Promise<T> {
  const { cluster } = request.config;
  if (cluster.etcd.kind === 'external' || !cluster.controlPlaneNodes.length)
    throw new BootstrapError('usage', 'no etcd runs on the nodes of this cluster', {
      hint: 'manage an external etcd with `etcdctl --endpoints=…`',
    });

  // a lost key must not prevent a snapshot
  const rendering = { dryRun: true, withoutEncryptionKey: 'ignore' } as const;
  if (!request.isChange) return withCluster(run, { ...request, rendering }, (opened) => withMembers(opened, work));
  return withChange(run, { ...request, locks: NO_LOCKS }, (opened, { record }) =>
    withMembers(opened, (etcd) => record(() => work(etcd))),
  );
}

async function withMembers<T>(opened: ConnectedCluster, work: Work<T>): Promise<T> {
  const { cluster, rendered, connections } = opened;
  const { directApi, nodeClients, signal } = connections;
  if (directApi)
    return withEtcdThroughApi(directApi, rendered, signal, (etcd) =>
      work({ ...opened, look: () => etcd.reports().then(viewOf), client: async (node) => etcd.client(node) }),
    );

  await refreshAll(connections);
  const names = cluster.controlPlaneNodes.map(({ name }) => name);
  return work({
    ...opened,
    look: () => etcdReports(names, nodeClients, 'certain').then(viewOf),
    client: (node) => clientOf(connections, node).etcdClient(),
  });
}

function viewOf(reports: readonly MemberReport[]): EtcdView {
  const view = etcdView(reports);
  if (!view.members.length) throw noMember(reports);
  return view;
}
