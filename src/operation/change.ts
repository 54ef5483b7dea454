import type { ApiClient } from '../clients/api-client.ts';
import {
  findStaleDirectory,
  readApiRecord,
  readGenerationRecords,
  rejectStaleDirectory,
} from '../health/generations.ts';
import type { ManagedNode } from '../health/managed-node.ts';
import { withNodeLocks } from '../machines/node-locks.ts';
import type { RenderedDirectory } from './cluster-directory.ts';
import { apisOf, type Connections, type ConnectionsInput, withConnections } from './connections.ts';
import { type RecordOptions, recordInHistory } from './history.ts';
import type { Run } from './run.ts';

/** Runs the part of a command that changes the cluster, and adds it to the history. */
export type RecordChange = <T>(
  work: () => Promise<T>,
  details?: Pick<RecordOptions, 'changes' | 'command' | 'onFailure'>,
) => Promise<T>;

interface ChangeInput extends ConnectionsInput {
  readonly rendered: Pick<RenderedDirectory, 'bundles' | 'identities' | 'trust'>;
  /** The nodes to lock. Default: the connected control-plane nodes. */
  readonly locks?: (connections: Connections) => readonly ManagedNode[];
}

/** For changes that take the locks later, or that change no node. */
export const NO_LOCKS = () => [];

/**
 * Opens a cluster for a change: connects, locks the nodes, and rejects an outdated cluster directory.
 * @throws BootstrapError `unreachable`, `locked`, or `refused` if a connected node has newer records than the directory
 */
export function withChange<T>(
  run: Run,
  { locks = ({ controlPlane }) => controlPlane, ...input }: ChangeInput,
  work: (connections: Connections, record: RecordChange) => Promise<T>,
): Promise<T> {
  return withConnections(run, input, (connections) =>
    withNodeLocks(locks(connections), run.who, async () => {
      const { records } = await readGenerationRecords([...connections.controlPlane, ...connections.workers]);
      rejectStaleDirectory(findStaleDirectory(input.rendered.trust, [...records.values()]));
      const apis = apisOf(connections);
      return work(connections, (change, details) => recordInHistory({ space: input.space, apis, ...details }, change));
    }),
  );
}

/**
 * Like `withChange`, for a change that needs only the API.
 * @throws BootstrapError `refused` if the API has newer records than the directory
 */
export async function beginApiChange(
  api: ApiClient,
  { space, rendered }: Pick<ChangeInput, 'space' | 'rendered'>,
): Promise<RecordChange> {
  rejectStaleDirectory(findStaleDirectory(rendered.trust, [await readApiRecord(api)]));
  return (change, details) => recordInHistory({ space, apis: [{ api: async () => api }], ...details }, change);
}
