/** A lock in the Kubernetes API, held as a Lease. Unlike the locks on the nodes, it also covers commands that use no SSH. */

import { randomUUID } from 'node:crypto';
import { type ApiAnswer, type ApiClient, apiFailure, bodyOf, isSuccess } from '../clients/api-client.ts';
import { ProbeError } from '../clients/probe-error.ts';
import { firstAnswer, type NodeClient } from '../health/connect/node-client.ts';
import { type Lease, PATHS } from '../kubernetes/api/objects.ts';
import { BootstrapError, errorText } from '../util/errors.ts';
import { isMap, type JsonMap, parseJson } from '../util/json.ts';
import { type ProcessId, processState, thisProcess } from '../util/lock.ts';
import { log } from '../util/log.ts';
import { checkResult, waitFor } from '../util/wait.ts';
import type { Run } from './run.ts';

/** Keeps other runs from changing the API objects of a cluster, wherever they run and however they connect. */
export interface ObjectLock {
  /**
   * Acquires the lock, or verifies that this run still has it.
   * @param seconds how long the API may reject that
   * @throws BootstrapError `locked` if another run has it, or has had it in the meantime; ProbeError
   */
  hold(api: ApiClient, seconds: number): Promise<void>;
}

/** A Lease in `kube-system`, and what it protects. */
interface LockSubject {
  readonly name: string;
  /** For messages, in the plural. */
  readonly what: string;
}

const OBJECTS: LockSubject = { name: 'bootstrap', what: 'the API objects' };

/** Separate from the lock of the objects, because the program that replaces a machine may run `apply --objects`. */
export const POOLS: LockSubject = { name: 'bootstrap-pools', what: 'the pools' };

const HOLDER = 'bootstrap/holder';

/** Another run takes over a Lease that it has seen unchanged for this long. So the clocks of the machines do not matter. */
const LEASE_SECONDS = 30;
const RENEWAL_MS = 5000;
/** A change may only start within this time after the last renewal, so that it can finish before the Lease expires. */
const VALID_MS = 15_000;

type LockingRun = Pick<Run, 'who' | 'signal' | 'note'>;
type ApiServers = readonly Pick<NodeClient, 'api'>[];

/** What one run knows about the Lease. */
interface LockState {
  readonly run: LockingRun;
  readonly subject: LockSubject;
  /** The `holderIdentity` of this run. */
  readonly identity: string;
  /** In the order in which they are tried. */
  apis: ApiServers;
  /** The last Lease that this run has written, and the monotonic and the wall-clock time just before that attempt. */
  held?: { readonly lease: Lease; readonly monotonicMs: number; readonly wallMs: number };
  /** Set once another run has taken the lock from this one. */
  lost?: BootstrapError;
  /** The Lease of another run: its resourceVersion when this run first saw it, and the `performance.now()` of that. */
  watched?: { readonly version: string | undefined; readonly since: number };
  /** The attempt to acquire or renew the Lease that is in progress. */
  attempt?: Promise<void> | undefined;
}

/**
 * Prepares a lock in the API, by default the Lease `kube-system/bootstrap`. The first `hold` acquires it, and disposing releases it.
 * @param apis also used to renew it, while an API server restarts
 */
export function openObjectLock(run: LockingRun, apis: ApiServers, subject = OBJECTS): ObjectLock & AsyncDisposable {
  const state: LockState = { run, subject, identity: randomUUID(), apis };
  const hold: ObjectLock['hold'] = (api, seconds) => {
    state.apis = [{ api: async () => api }, ...apis];
    return awaitLock(state, seconds);
  };

  const timer = setInterval(() => renewInBackground(state), RENEWAL_MS);
  return {
    hold,
    async [Symbol.asyncDispose]() {
      clearInterval(timer);
      await release(state);
    },
  };
}

/** See `ObjectLock.hold`. */
async function awaitLock(state: LockState, seconds: number): Promise<void> {
  if (!state.lost && wasRenewedRecently(state)) return;

  const end = performance.now() + seconds * 1000;
  const throwUnlessTemporary = (error: unknown) => {
    if (!(error instanceof ProbeError) || performance.now() >= end) throw error;
  };

  const tryAcquire = async () => {
    if (state.lost) throw state.lost;
    if (!wasRenewedRecently(state)) await startOrJoinAttempt(state).catch(throwUnlessTemporary);
    return checkResult(wasRenewedRecently(state) ? [] : [`the lock of ${state.subject.what}`]);
  };
  await waitFor(tryAcquire, { seconds: Number.POSITIVE_INFINITY, signal: state.run.signal });
}

function renewInBackground(state: LockState): void {
  if (state.held && !state.lost) startOrJoinAttempt(state).catch(logFailedWrite);
}

async function release(state: LockState): Promise<void> {
  await state.attempt?.catch(logFailedWrite);
  if (!state.held || state.lost) return;

  // the API rejects this if another run has taken the Lease in the meantime
  await send(state, 'PUT', { ...state.held.lease, spec: {} }).catch(logFailedWrite);
}

function wasRenewedRecently({ held }: LockState): boolean {
  if (!held) return false;

  // the monotonic clock stops while a laptop sleeps
  const ageMs = Math.max(performance.now() - held.monotonicMs, Date.now() - held.wallMs);
  return ageMs < VALID_MS;
}

function startOrJoinAttempt(state: LockState): Promise<void> {
  state.attempt ??= acquireOrRenew(state).finally(() => {
    state.attempt = undefined;
  });
  return state.attempt;
}

/** Updates `state.held` if it succeeds. */
async function acquireOrRenew(state: LockState): Promise<void> {
  const clocks = { monotonicMs: performance.now(), wallMs: Date.now() };
  const answer = await send(state, 'GET');
  const live = isSuccess(answer) ? bodyOf<Lease>(answer) : undefined;
  if (live && !mayOverwrite(state, live)) return;

  const written = await send(state, live ? 'PUT' : 'POST', ownLease(state, live));
  if (isSuccess(written)) state.held = { lease: bodyOf<Lease>(written) ?? {}, ...clocks };
}

/**
 * @returns false while it is unknown whether the holder is alive
 * @throws BootstrapError `locked` if the holder is alive, or has taken the lock from this run
 */
function mayOverwrite(state: LockState, live: Lease): boolean {
  const identity = live.spec?.holderIdentity;
  if (identity === state.identity) return true;

  // even if the Lease is free again, the plan of this run may be out of date
  if (state.held) {
    state.lost = lostError(state.subject, live);
    throw state.lost;
  }

  const isReleased = !identity;
  return isReleased || isAbandoned(state, live);
}

/** @throws BootstrapError `locked` if its holder is alive */
function isAbandoned(state: LockState, live: Lease): boolean {
  const holder = holderState(live);
  const version = live.metadata?.resourceVersion;
  const wasRenewed = state.watched !== undefined && state.watched.version !== version;
  if (holder === 'running' || wasRenewed) throw lockedError(state.subject, live);
  if (holder === 'exited') return true;

  if (!state.watched) {
    state.run.note(
      `${whoHas(live)} has the lock of ${state.subject.what}; if it was killed, the lock expires in ${LEASE_SECONDS} s`,
    );
    state.watched = { version, since: performance.now() };
  }
  return performance.now() - state.watched.since > LEASE_SECONDS * 1000;
}

/**
 * Whether a run holds this lock now. It only reads, and relies on the clocks.
 * @throws ProbeError
 */
export async function isLockHeld(api: Pick<ApiClient, 'get'>, { name }: LockSubject): Promise<boolean> {
  const lease = await api.get(PATHS.leases.named('kube-system', name));
  if (!lease?.spec?.holderIdentity || holderState(lease) === 'exited') return false;
  return Date.now() - Date.parse(lease.spec.renewTime ?? '') < LEASE_SECONDS * 1000;
}

function holderState(lease: Lease): ReturnType<typeof processState> {
  const holder = holderOf(lease);
  // a restored snapshot can contain an earlier Lease of this process
  if (!holder || holder.pid === process.pid) return 'unknown';
  return processState(holder);
}

/** @param live the Lease that it replaces */
function ownLease({ run, subject, identity, held }: LockState, live: Lease | undefined): JsonMap {
  // the API requires microseconds
  const now = new Date().toISOString().replace('Z', '000Z');
  const annotations = { [HOLDER]: JSON.stringify({ who: run.who, ...thisProcess() }) };

  return {
    apiVersion: 'coordination.k8s.io/v1',
    kind: 'Lease',
    metadata: {
      name: subject.name,
      annotations,
      ...(live && { resourceVersion: live.metadata?.resourceVersion ?? '' }),
    },
    spec: {
      holderIdentity: identity,
      leaseDurationSeconds: LEASE_SECONDS,
      acquireTime: held?.lease.spec?.acquireTime ?? now,
      renewTime: now,
    },
  };
}

/** Sends a request for the Lease to the first API server that works. */
function send({ apis, subject }: LockState, method: string, body?: JsonMap): Promise<ApiAnswer> {
  const path = method === 'POST' ? PATHS.leases.in('kube-system') : PATHS.leases.named('kube-system', subject.name);
  return firstAnswer(apis, async (api) => {
    const answer = await api.request(method, path, { seconds: 5, readAgain: true, ...(body && { body }) });
    const isConflict = answer.status === 409;
    const isMissing = method === 'GET' && answer.status === 404;
    if (isSuccess(answer) || isConflict || isMissing) return answer;
    throw apiFailure(api.what, `${method} ${path}`, answer);
  });
}

const logFailedWrite = (error: unknown) => log('debug', `the Lease of a lock was not written: ${errorText(error)}`);

function holderOf({ metadata }: Lease) {
  const holder = parseJson(metadata?.annotations?.[HOLDER] ?? '');
  const isValid = isMap(holder) && typeof holder['pid'] === 'number' && holder['pid'] > 0;
  return isValid ? (holder as unknown as ProcessId & { readonly who: string }) : undefined;
}

const whoHas = (lease: Lease): string => holderOf(lease)?.who ?? 'another command';

function lockedError({ what }: LockSubject, lease: Lease): BootstrapError {
  const since = lease.spec?.acquireTime?.replace(/\.\d+/, '') ?? 'an unknown time';
  return new BootstrapError('locked', `${what} of this cluster are locked since ${since}: ${whoHas(lease)}`, {
    hint: 'wait for it to finish',
  });
}

const lostError = ({ what }: LockSubject, lease: Lease): BootstrapError =>
  new BootstrapError('locked', `the lock of ${what} has expired, and was taken over: ${whoHas(lease)}`, {
    hint: 'wait for that command to finish, then run this one again',
  });

/** Seconds for which the API may be unavailable when the lock is needed. */
const LOCK_SECONDS = 60;

/** An API that sends changes only while this run has the lock. */
export interface LockedApi extends ApiClient {
  /** For changes that do not use `request`. */
  readonly holdLock: () => Promise<void>;
}

/**
 * Acquires the lock.
 * @throws as `ObjectLock.hold`
 */
export async function lockedApi(lock: ObjectLock, api: ApiClient): Promise<LockedApi> {
  const holdLock = () => lock.hold(api, LOCK_SECONDS);
  await holdLock();
  const request: ApiClient['request'] = async (method, path, options) => {
    if (method !== 'GET') await holdLock();
    return api.request(method, path, options);
  };
  return { ...api, request, holdLock };
}
