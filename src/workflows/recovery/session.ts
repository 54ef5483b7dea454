/**
 * The request of `recover`, the connections that its steps share, and the runner of those steps. Unlike other sessions,
 * this one can connect again, to see machines that have returned while a prompt was waiting.
 */

import type { Move } from '../../health/etcd/data/addresses.ts';
import type { Run } from '../../session/run.ts';
import { type ChangeSession, type OpenRequest, openChange } from '../../session/session.ts';
import { removeFiles } from '../../util/atomic-file.ts';
import type { ApplyClusterRequest } from '../apply/apply.ts';
import type { Instance } from '../backup/instances.ts';
import type { CheckRequest } from './check-cluster-file.ts';
import type { EtcdDataState } from './data-state.ts';
import type { observeMembers } from './observe-data.ts';
import type { RebuildRequest } from './rebuild-members.ts';
import type { RestorePoint } from './restore.ts';

export interface RecoverRequest
  extends ApplyClusterRequest,
    Pick<CheckRequest, 'repeatsRolledBack'>,
    Pick<RebuildRequest, 'confirmDiscard'> {
  /** The snapshot to restore, as in `etcd snapshots`, or the database of a member; undefined for the newest data. */
  readonly from: string | undefined;
  /** Called with the state of the data, and with the members that have new addresses. */
  readonly tell: (state: EtcdDataState, move: Move | undefined) => void;
  /**
   * Asks the user before etcd is started on nodes that have its data, but not its manifest.
   * @throws if the answer is no
   */
  readonly confirmStart: (nodes: readonly string[]) => Promise<void>;
  /**
   * Asks the user before a restore is finished whose data is already in place.
   * @throws if the answer is no
   */
  readonly confirmFinish: () => Promise<void>;
  /**
   * Shows what would be lost and which other data exists, and asks the user.
   * @throws if the answer is no
   */
  readonly confirmLoss: (loss: RestorePoint, others: readonly string[]) => Promise<void>;
}

/** What `recover` has found before it changes anything. */
export interface Found<State = EtcdDataState> {
  readonly observed: Awaited<ReturnType<typeof observeMembers>>;
  readonly state: State;
  /** Set if the restore also gives nodes new addresses. */
  readonly move: Move | undefined;
  /** The cluster that has run on the nodes (../backup/instances.ts); undefined if they are new or were reinstalled. */
  readonly instance: Instance | undefined;
  /** The etcd cluster IDs of the members that respond. */
  readonly clusterIds: readonly string[];
}

/** By node: where its previous etcd data was moved. */
export type Kept = ReadonlyMap<string, string>;

/** What the steps of one recovery share. It disconnects, and deletes unused downloads, when it is disposed. */
export interface RecoverySession extends AsyncDisposable {
  readonly run: Run;
  /** Snapshots and databases that were copied to the cluster directory, to choose one of them. */
  readonly downloads: Set<string>;
  /** The cluster, with its control-plane nodes locked. Connects unless an earlier step has done so. */
  cluster(): Promise<ChangeSession>;
  /** Like `cluster`, but always connects again. */
  reconnect(options: Pick<OpenRequest, 'needed' | 'rendering'>): Promise<ChangeSession>;
  /** Releases the nodes, for a prompt, or for a step of another command, such as `apply`, which locks them itself. */
  disconnect(): Promise<void>;
}

export function openRecoverySession(run: Run, { workspace, config }: RecoverRequest): RecoverySession {
  const downloads = new Set<string>();
  let connected: ChangeSession | undefined;

  const disconnect = async () => {
    await using _closing = connected;
    connected = undefined;
  };
  const reconnect: RecoverySession['reconnect'] = async (options) => {
    await disconnect();
    connected = await openChange(run, { workspace, config, ...options });
    return connected;
  };

  return {
    run,
    downloads,
    cluster: async () => connected ?? reconnect({}),
    reconnect,
    disconnect,
    async [Symbol.asyncDispose]() {
      await disconnect();
      await removeFiles([...downloads]);
    },
  };
}

/**
 * One step of a recovery.
 * @returns the fields of the state that it has found out or changed, for the later steps
 */
export type RecoveryStep<State> = (session: RecoverySession, state: State) => Promise<Partial<State> | undefined>;

/** Runs the steps in order, and returns the final state. */
export async function runSteps<State>(
  session: RecoverySession,
  steps: readonly RecoveryStep<State>[],
  initial: State,
): Promise<State> {
  let state = initial;
  for (const step of steps) state = { ...state, ...(await step(session, state)) };
  return state;
}
