import type { ApiClient } from '../clients/api-client.ts';
import {
  findStaleDirectory,
  type GenerationRecords,
  readApiRecord,
  readGenerationRecords,
  rejectStaleDirectory,
  type StaleDirectory,
} from '../health/generations.ts';
import type { ManagedNode } from '../health/managed-node.ts';
import { withNodeLocks } from '../machines/node-locks.ts';
import type { BootstrapError } from '../util/errors.ts';
import type { RenderedDirectory } from './cluster-directory.ts';
import { apisOf, type Connections, type ConnectionsInput, withConnections } from './connections.ts';
import { type RecordOptions, recordInHistory } from './history.ts';
import type { Run } from './run.ts';

/** Runs the part of a command that changes the cluster, and adds it to the history. */
export type RecordChange = <T>(
  work: () => Promise<T>,
  details?: Pick<RecordOptions, 'changes' | 'command' | 'onFailure'> & Partial<Pick<RecordOptions, 'apis'>>,
) => Promise<T>;

/** What the connected nodes have recorded about the generations of the cluster. */
export interface Generations {
  readonly records: GenerationRecords;
  /** Nodes that have become unreachable. */
  readonly unreachable: ReadonlyMap<string, BootstrapError>;
  /** Why the cluster directory must not change anything. */
  readonly outdated: StaleDirectory | undefined;
}

/** A cluster that this run may change. */
export interface Change {
  readonly record: RecordChange;
  readonly generations: Generations;
}

interface ChangeInput extends ConnectionsInput {
  readonly rendered: Pick<RenderedDirectory, 'fileSets' | 'identities' | 'trust'>;
  /** The nodes to lock. Default: the connected control-plane nodes. */
  readonly locks?: (connections: Connections) => readonly ManagedNode[];
  /** Nodes whose records are not compared with the directory, because the command does that itself. */
  readonly ignored?: ReadonlySet<string>;
  /** Whether the command continues although the directory is outdated. Default: never. */
  readonly tolerates?: (outdated: StaleDirectory) => boolean;
}

/** For changes that take the locks later, or that change no node. */
export const NO_LOCKS = () => [];

/**
 * Opens a cluster for a change: connects, locks the nodes, and rejects an outdated cluster directory.
 * @throws BootstrapError `unreachable`, `locked`, or `refused` if a connected node has newer records than the directory
 */
export function withChange<T>(
  run: Run,
  input: ChangeInput,
  work: (connections: Connections, change: Change) => Promise<T>,
): Promise<T> {
  return withConnections(run, input, (connections) =>
    beginChange(run, input, connections, (change) => work(connections, change)),
  );
}

/** Like `withChange`, for a cluster that is already connected. */
export function beginChange<T>(
  run: Run,
  input: Omit<ChangeInput, keyof ConnectionsInput> & Pick<ChangeInput, 'space' | 'rendered'>,
  connections: Connections,
  work: (change: Change) => Promise<T>,
): Promise<T> {
  const { space, rendered, locks = ({ controlPlane }) => controlPlane, ignored, tolerates } = input;
  return withNodeLocks(locks(connections), run.who, async () => {
    const nodes = [...connections.controlPlane, ...connections.workers].filter(({ name }) => !ignored?.has(name));
    const generations = await readGenerations(nodes, rendered);
    const { outdated } = generations;
    if (outdated && !tolerates?.(outdated)) rejectStaleDirectory(outdated);
    const apis = apisOf(connections);
    return work({ generations, record: (change, details) => recordInHistory({ space, apis, ...details }, change) });
  });
}

/** Compares the cluster directory with the records on these nodes. */
export async function readGenerations(
  nodes: readonly Pick<ManagedNode, 'agent'>[],
  { trust }: Pick<RenderedDirectory, 'trust'>,
): Promise<Generations> {
  const { records, unreachable } = await readGenerationRecords(nodes);
  return { records, unreachable, outdated: findStaleDirectory(trust, [...records.values()]) };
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
