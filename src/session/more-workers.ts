import { type Connections, withConnections } from './connections.ts';
import type { ConnectedCluster } from './open-cluster.ts';
import type { Run } from './run.ts';

/** Adds these workers to the connections of a command, and disconnects from them at the end. Unreachable ones are left out. */
export function withMoreWorkers<T>(
  run: Run,
  {
    workspace,
    config,
    rendered,
    connections,
  }: Pick<ConnectedCluster, 'workspace' | 'config' | 'rendered' | 'connections'>,
  machines: ReadonlySet<string>,
  work: (connections: Connections) => Promise<T>,
): Promise<T> {
  return withConnections(run, { workspace, cluster: config.cluster, rendered, machines }, ({ workers }) =>
    work({ ...connections, workers: [...connections.workers, ...workers] }),
  );
}
