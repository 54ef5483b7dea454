/**
 * The values that the steps of a rotation receive (see phases.ts). The "journal" in them records the phase and progress
 * of the rotation.
 */

import type { ApiClient } from '../../clients/api-client.ts';
import type { Cluster } from '../../config/cluster.ts';
import type { RenderedDirectory } from '../../directory/cluster-directory.ts';
import type { AuthorityName } from '../../pki/pki.ts';
import { inspectFiles } from '../../pki/rotation/files.ts';
import { currentRecord, isOnlyPrepared, type Journal, type Side, sidesOf } from '../../pki/rotation/journal.ts';
import type { Phase, Subject } from '../../pki/rotation/phases.ts';
import type { PkiStore } from '../../pki/store.ts';
import type { GivenAuthority } from '../../pki/trust/given-authority.ts';
import type { CaPair } from '../../pki/trust/trust-bundles.ts';
import { type Connections, readyApi } from '../../session/connections.ts';
import type { RolloutTimes, Run } from '../../session/run.ts';
import type { Pem } from '../../util/secret.ts';
import type { ApplyRequest } from '../apply/run-tasks.ts';

export interface RotationSettings {
  /** What is rotated: CAs, the service-account key, or the key for Secrets. */
  readonly subjects: readonly Subject[];
  readonly pauseBefore: Phase | undefined;
  /** Time for processes to reload changed files. */
  readonly settleMs: number;
  /** How long tokens signed with the old key must remain valid. */
  readonly tokensLastMs: number;
  /** Continue although some clients would lose access. */
  readonly acceptLosses: boolean;
  /** Continue although the new keys cannot be uploaded to the bucket or, in a rotation without SSH, the API no longer responds. */
  readonly force?: boolean;
  readonly restartWorkloads: boolean;
  /** The CAs of `--new-ca`. */
  readonly given: readonly GivenAuthority[];
  /** Begin or continue although the key of a CA is not in the cluster directory. */
  readonly isKeyLost: boolean;
  readonly times: RolloutTimes;
}

/** A run that carries out a rotation. The caller must hold the lock of the cluster directory. */
export interface RotationRun extends Run, Pick<ApplyRequest, 'workspace' | 'config' | 'show'> {
  /** `pki/` as it is on disk, without the overlay that substitutes the files of the current phase. */
  readonly store: PkiStore;
  readonly settings: RotationSettings;
}

/** What the steps of a phase use. */
export interface PhaseContext {
  readonly run: RotationRun;
  readonly journal: Journal;
  /** The files and certificates of the current phase. */
  readonly rendered: RenderedDirectory;
}

/** A phase with SSH. */
export interface RotationContext extends PhaseContext {
  /** Connections to all control-plane nodes, which use the certificates in `rendered`. */
  readonly connections: Connections;
}

/** A phase without SSH, whose API responds. */
export interface DirectContext extends PhaseContext {
  readonly api: ApiClient;
}

export type ContextWithApi = RotationContext | DirectContext;

export const apiOf = async (context: ContextWithApi): Promise<ApiClient> =>
  'api' in context ? context.api : readyApi(context.connections);

/** The workers that a rotation affects. There are none unless the cluster CA is rotated, because workers use no other CA. */
export const workersOf = ({ workers }: Cluster, { subjects }: Journal): readonly string[] =>
  subjects.includes('kubernetes') ? workers.map(({ name }) => name) : [];

/** Workers that were not updated in the current phase yet. */
export function workersBehind(cluster: Cluster, journal: Journal): readonly string[] {
  if (isOnlyPrepared(journal)) return [];
  const done = currentRecord(journal).workers ?? [];
  return workersOf(cluster, journal).filter((name) => !done.includes(name));
}

/**
 * The certificates of the CA that the rotation removes (`old`) and keeps (`fresh`); a rollback swaps them. Undefined if
 * this CA is not rotated.
 */
export function caPair({ run, journal }: PhaseContext, name: AuthorityName): CaPair | undefined {
  if (!journal.subjects.includes(name)) return undefined;
  const files = inspectFiles(run.store, journal, name);
  const { removed, kept } = sidesOf(journal);
  // the removed certificate can only be missing in the last phase, after all checks that need it
  const read = (side: Side) => (files.read(files.paths.certificate[side])?.text ?? '') as Pem;
  return { old: read(removed), fresh: read(kept) };
}
