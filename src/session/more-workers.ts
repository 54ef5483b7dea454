import { withResources } from '../util/resources.ts';
import { type Connections, openConnections } from './connections.ts';
import type { Run } from './run.ts';
import type { ConnectedCluster } from './session.ts';

/** Adds these workers to the connections of a command, until the result is disposed. Unreachable ones are left out. */
export async function connectMoreWorkers(
  run: Run,
  {
    workspace,
    config,
    rendered,
    connections,
  }: Pick<ConnectedCluster, 'workspace' | 'config' | 'rendered' | 'connections'>,
  machines: ReadonlySet<string>,
): Promise<Connections & AsyncDisposable> {
  await using resources = new AsyncDisposableStack();
  const { workers } = resources.use(
    await openConnections(run, { workspace, cluster: config.cluster, rendered, machines }),
  );
  return withResources({ ...connections, workers: [...connections.workers, ...workers] }, resources);
}
