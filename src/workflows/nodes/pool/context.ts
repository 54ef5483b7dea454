/** The state and the helpers that all steps of `nodes replace --group` share. replace.ts gives an overview. */

import type { ReadingApi } from '../../../clients/api-client.ts';
import { retryFor, retryingApi } from '../../../clients/api-retry.ts';
import type { RenderedCluster } from '../../../directory/cluster-directory.ts';
import { listNodes } from '../../../health/state/node-objects.ts';
import type { PoolRecord } from '../../../health/state/pool-record.ts';
import type { DesiredPool } from '../../../rules/pools.ts';
import type { LockedApi } from '../../../session/object-lock.ts';
import type { Run } from '../../../session/run.ts';
import { suggest } from '../../../util/advice.ts';
import { scaled } from '../../../util/timeouts.ts';
import type { ReplacementProgram } from './program.ts';
import { type Worker, workersOf } from './workers.ts';

/** A pool whose cluster is connected. */
export interface OpenedPool extends RenderedCluster {
  readonly run: Run;
  /** Except in a dry run, it changes objects only while this run has the lock of the pools. */
  readonly api: LockedApi;
  readonly desired: DesiredPool;
}

export interface PoolSettings {
  /** Seconds for each drain, each run of the program, and each wait for new workers. */
  readonly seconds: number;
  /** Also evicts pods that lose data or have no controller. */
  readonly force: boolean;
  readonly skipWorkChecks: boolean;
  readonly gate: string | undefined;
}

/** What the steps of a confirmed replacement use. */
export interface PoolContext extends OpenedPool, PoolSettings {
  readonly program: ReplacementProgram;
  /** The UIDs of the Nodes from before this run, and of the replacements so far. An autoscaler has added all others. */
  readonly counted: Set<string>;
  /** The PersistentVolumeClaims whose loss the plan has announced, and the user has accepted. */
  readonly acceptedClaims: ReadonlySet<string>;
  /** The progress of the replacement, as it is stored in the API for a run that resumes it. */
  readonly record: () => PoolRecord;
  readonly save: (record: PoolRecord) => Promise<void>;
}

/** Seconds for which the API may be unavailable. */
const API_SECONDS = scaled(60);

/** For reads, which are repeated while the API is unavailable. */
export const readingApi = ({ run, api }: OpenedPool): ReadingApi => retryingApi(api, retryFor(API_SECONDS, run.signal));

/** All Nodes of the cluster. */
export async function readWorkers(pool: OpenedPool): Promise<readonly Worker[]> {
  return workersOf(await listNodes(readingApi(pool)), pool.config.cluster, pool.desired);
}

/** The same pool for steps that end with another signal. By default, nothing interrupts them. */
export const withSignal = <T extends OpenedPool>(pool: T, signal = new AbortController().signal): T => ({
  ...pool,
  run: { ...pool.run, signal },
});

/** The advice if the template that creates new machines, such as a launch template, may contain old user-data. */
export const templateAdvice = (pool: string): string =>
  `give new machines the output of ${suggest(`bootstrap user-data --workers ${pool}`)}`;
