import { once } from 'node:events';
import { type AddressInfo, connect, createServer, type Socket } from 'node:net';
import { join } from 'node:path';
import { pipeline } from 'node:stream';
import { DATABASE } from '../../../health/etcd/data/members.ts';
import { personKubeconfig } from '../../../render/credentials/kubeconfig.ts';
import { writeFileAtomic } from '../../../util/atomic-file.ts';
import { BootstrapError } from '../../../util/errors.ts';
import { makeRunDir, removeRunDir } from '../../../util/run-program.ts';
import { readSnapshotFile } from '../../../workflows/backup/check-snapshot.ts';
import { fetchSnapshot, parseNodePath } from '../../../workflows/backup/fetch-snapshot.ts';
import {
  type OpenedSnapshot,
  onOneNode,
  SNAPSHOT_READER,
  withOpenedSnapshot,
} from '../../../workflows/etcd/open-snapshot.ts';
import type { OptionsOf } from '../../command-parts.ts';
import type { ETCD_OPEN_OPTIONS } from '../../definitions/etcd.ts';
import { withRun } from '../../run.ts';
import { type OpenedCluster, openCluster } from '../../workspace.ts';

/** `etcd open`: serves a snapshot as a read-only API until the user ends the command. */
export async function etcdOpen(options: OptionsOf<typeof ETCD_OPEN_OPTIONS>, snapshot = ''): Promise<number> {
  const opened = await openCluster(options, 'keep');
  const { io, workspace } = opened;

  // a snapshot given as NODE:PATH is opened on that node, so --node must not name a different one
  const { node: sourceNode, path } = parseNodePath(snapshot) ?? {};
  const { node: chosen = [] } = options;
  const [nodeName, conflictingNode] = new Set(sourceNode ? [sourceNode, ...chosen] : chosen);
  if (conflictingNode !== undefined)
    throw new BootstrapError('usage', `a snapshot is opened on one node, not on ${nodeName} and ${conflictingNode}`);

  await withRun(io, { command: 'bootstrap etcd open', saying: 'closing the snapshot' }, async (run) => {
    const read = (file: string) =>
      run.step('reading the snapshot', () => readSnapshotFile(file, workspace.show(file), workspace.ageIdentities));
    // a snapshot on the node is opened in place; the database file of an etcd member must be fetched as a snapshot first
    const isSnapshotOnNode = path && !path.endsWith(DATABASE);
    const source = isSnapshotOnNode ? { path } : await read(await fetchSnapshot(run, opened, snapshot));

    await onOneNode(run, opened, nodeName, (onNode) =>
      withOpenedSnapshot(run, onNode, source, 'read', (served) => serveUntilStopped(opened, served, onNode.node.name)),
    );
  });
  return 0;
}

/** Provides a local port and a temporary kubeconfig for the snapshot. */
async function serveUntilStopped(
  { io, config, cluster }: OpenedCluster,
  { reach, credentials, notReady, signal }: OpenedSnapshot,
  node: string,
): Promise<void> {
  const server = await forwardPort(reach);
  const dir = makeRunDir(process.env['XDG_RUNTIME_DIR']);
  try {
    const kubeconfig = join(dir, 'snapshot.conf');
    const place = { host: '127.0.0.1', port: server.port };
    const named = { ...cluster, name: `${cluster.name}-snapshot` };
    const text = personKubeconfig(config.context, named, SNAPSHOT_READER, credentials.authority, credentials.client, {
      place,
    });
    await writeFileAtomic(kubeconfig, text, 0o600);

    if (notReady.length)
      io.warn(`some objects may be unreadable: these checks of kube-apiserver fail: ${notReady.join(', ')}`);
    io.note(`The snapshot is open on ${node}, read-only, until you press Ctrl-C. In another terminal:`);
    io.result({ kubeconfig, node }, () => `kubectl --kubeconfig ${kubeconfig} get namespaces`);
    if (!signal.aborted) await once(signal, 'abort');
  } finally {
    server.close();
    removeRunDir(dir);
  }
}

/**
 * Listens on a local TCP port, and passes each connection on. kubectl needs a TCP port, but ssh forwards to a Unix socket.
 * @param reach returns the address at which the snapshot's API server can be reached from here
 */
async function forwardPort(reach: OpenedSnapshot['reach']) {
  const sockets = new Set<Socket>();
  const server = createServer(async (socket) => {
    socket.on('error', () => undefined).on('close', () => sockets.delete(socket));
    sockets.add(socket);

    const target = await reach().catch(() => void socket.destroy());
    // copies data in both directions
    if (target) pipeline(socket, connect({ ...target }), socket, () => undefined);
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');

  const close = () => {
    server.close();
    for (const socket of sockets) socket.destroy();
  };
  return { port: (server.address() as AddressInfo).port, close };
}
