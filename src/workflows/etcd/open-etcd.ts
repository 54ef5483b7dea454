/** Opens the session of the `etcd` commands, with clients for the etcd members over SSH or through the API. */

import type { HttpClient } from '../../clients/https-client.ts';
import type { ClusterDirectory } from '../../directory/cluster-directory.ts';
import { etcdReports, type MemberReport } from '../../health/etcd/etcd-report.ts';
import { forwardToEtcd } from '../../health/etcd/etcd-through-api.ts';
import { type EtcdView, etcdView } from '../../health/etcd/quorum.ts';
import { clientOf, refreshAll } from '../../session/connections.ts';
import type { Run } from '../../session/run.ts';
import {
  type ConnectedCluster,
  NO_LOCKS,
  type OpenRequest,
  openChange,
  openSession,
  type RecordChange,
} from '../../session/session.ts';
import { BootstrapError } from '../../util/errors.ts';
import { withResources } from '../../util/resources.ts';
import { noMember } from '../backup/snapshot.ts';

/** The reachable etcd members of a cluster. */
export interface OpenedEtcd extends ConnectedCluster {
  /**
   * Queries the status of all members.
   * @throws BootstrapError `unreachable` if none responds
   */
  readonly readView: () => Promise<EtcdView>;
  readonly client: (node: string) => Promise<HttpClient>;
}

export interface EtcdUse extends Pick<OpenRequest, 'fallsBackToApi'> {
  /** Rejects an outdated cluster directory, and provides `record`. */
  readonly isChange: boolean;
}

interface EtcdSession extends OpenedEtcd, AsyncDisposable {
  /** Only for a change. */
  readonly record: RecordChange | undefined;
}

/**
 * Connects to the etcd members.
 * @throws BootstrapError with an external etcd
 */
export async function openEtcdSession(run: Run, request: ClusterDirectory & EtcdUse): Promise<EtcdSession> {
  const { cluster } = request.config;
  if (cluster.etcd.kind === 'external' || !cluster.controlPlaneNodes.length)
    throw new BootstrapError('usage', 'no etcd runs on the nodes of this cluster', {
      hint: 'manage an external etcd with `etcdctl --endpoints=…`',
    });

  // a lost key must not prevent a snapshot
  const rendering = { dryRun: true, withoutEncryptionKey: 'ignore' } as const;
  await using resources = new AsyncDisposableStack();
  const changing = request.isChange ? await openChange(run, { ...request, locks: NO_LOCKS }) : undefined;
  const session = resources.use(changing ?? (await openSession(run, { ...request, rendering })));

  const members = await connectToMembers(session, resources);
  return withResources({ ...session, ...members, record: changing?.change.record }, resources);
}

/** Through SSH, or otherwise through port-forwards, which are added to `resources`. */
async function connectToMembers(
  { cluster, rendered, connections }: ConnectedCluster,
  resources: AsyncDisposableStack,
): Promise<Pick<OpenedEtcd, 'readView' | 'client'>> {
  const { directApi, nodeClients, signal } = connections;
  if (directApi) {
    const etcd = resources.use(await forwardToEtcd(directApi, rendered, signal));
    return { readView: () => etcd.reports().then(viewOf), client: async (node) => etcd.client(node) };
  }

  await refreshAll(connections);
  const names = cluster.controlPlaneNodes.map(({ name }) => name);
  return {
    readView: () => etcdReports(names, nodeClients, 'certain').then(viewOf),
    client: (node) => clientOf(connections, node).etcdClient(),
  };
}

function viewOf(reports: readonly MemberReport[]): EtcdView {
  const view = etcdView(reports);
  if (!view.members.length) throw noMember(reports);
  return view;
}
