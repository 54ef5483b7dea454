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

const NAME = 'bootstrap';
const PATH = PATHS.leases.named('kube-system', NAME);
const HOLDER = 'bootstrap/holder';

/** Another run takes over a Lease that it has seen unchanged for this long. So the clocks of the machines do not matter. */
const LEASE_SECONDS = 30;
const RENEWAL_MS = 5000;
/** No change starts later than this after a renewal, which leaves it time to finish. */
const VALID_MS = 15_000;

/**
 * Runs `work` with the Lease `kube-system/bootstrap`, which is only acquired when `work` needs it, and releases it at the end.
 * @param apis also used to renew it, while an API server restarts
 */
export async function withObjectLock<T>(
  run: Pick<Run, 'who' | 'signal' | 'note'>,
  apis: readonly Pick<NodeClient, 'api'>[],
  work: (lock: ObjectLock) => Promise<T>,
): Promise<T> {
  const identity = randomUUID();
  let preferred: ApiClient | undefined;
  let held: { readonly lease: Lease; readonly at: readonly [monotonic: number, wall: number] } | undefined;
  let lost: BootstrapError | undefined;
  let watched: { readonly version: string | undefined; readonly since: number } | undefined;

  const send = (method: string, body?: JsonMap): Promise<ApiAnswer> => {
    const path = method === 'POST' ? PATHS.leases.in('kube-system') : PATH;
    const first = preferred;
    return firstAnswer([...(first ? [{ api: async () => first }] : []), ...apis], async (api) => {
      const answer = await api.request(method, path, { seconds: 5, readAgain: true, ...(body && { body }) });
      if (isSuccess(answer) || answer.status === 409 || (method === 'GET' && answer.status === 404)) return answer;
      throw apiFailure(api.what, `${method} ${path}`, answer);
    });
  };

  /** @returns false if it must be tried again */
  async function take(): Promise<boolean> {
    // the monotonic clock stops while a laptop sleeps
    const at = [performance.now(), Date.now()] as const;
    const answer = await send('GET');
    const live = isSuccess(answer) ? bodyOf<Lease>(answer) : undefined;
    if (live && live.spec?.holderIdentity !== identity) {
      // the plan of this run may be out of date
      if (held) lost = lostError(live);
      if (lost) throw lost;
      if (live.spec?.holderIdentity && !isAbandoned(live)) return false;
    }
    const now = new Date().toISOString().replace('Z', '000Z');
    const annotations = { [HOLDER]: JSON.stringify({ who: run.who, ...thisProcess() }) };
    const written = await send(live ? 'PUT' : 'POST', {
      apiVersion: 'coordination.k8s.io/v1',
      kind: 'Lease',
      metadata: { name: NAME, annotations, ...(live && { resourceVersion: live.metadata?.resourceVersion ?? '' }) },
      spec: {
        holderIdentity: identity,
        leaseDurationSeconds: LEASE_SECONDS,
        acquireTime: held?.lease.spec?.acquireTime ?? now,
        renewTime: now,
      },
    });
    if (isSuccess(written)) held = { lease: bodyOf<Lease>(written) ?? {}, at };
    return isSuccess(written);
  }

  /** @throws BootstrapError `locked` if its holder is alive */
  function isAbandoned(live: Lease): boolean {
    const holder = holderOf(live);
    // a restored snapshot can contain an earlier Lease of this process
    const state = holder && holder.pid !== process.pid ? processState(holder) : 'unknown';
    const version = live.metadata?.resourceVersion;
    if (state === 'running' || (watched && watched.version !== version)) throw lockedError(live);
    if (state === 'exited') return true;
    if (!watched)
      run.note(
        `${whoHas(live)} has the lock of the API objects; if it was killed, the lock expires in ${LEASE_SECONDS} s`,
      );
    watched ??= { version, since: performance.now() };
    return performance.now() - watched.since > LEASE_SECONDS * 1000;
  }

  let pending: Promise<boolean> | undefined;
  const takeOnce = () =>
    (pending ??= take().finally(() => {
      pending = undefined;
    }));
  const isValid = () => held && Math.max(performance.now() - held.at[0], Date.now() - held.at[1]) < VALID_MS;

  const hold: ObjectLock['hold'] = async (api, seconds) => {
    preferred = api;
    const end = performance.now() + seconds * 1000;
    const look = async () => {
      if (lost) throw lost;
      const retried = (error: unknown) => {
        if (!(error instanceof ProbeError) || performance.now() >= end) throw error;
      };
      if (!isValid()) await takeOnce().catch(retried);
      return checkResult(isValid() ? [] : ['the lock of the API objects']);
    };
    if (lost || !isValid()) await waitFor(look, { seconds: Number.POSITIVE_INFINITY, signal: run.signal });
  };

  const notWritten = (error: unknown) => log('debug', `the Lease ${NAME} was not written: ${errorText(error)}`);
  const timer = setInterval(() => held && !lost && void takeOnce().catch(notWritten), RENEWAL_MS);
  try {
    return await work({ hold });
  } finally {
    clearInterval(timer);
    await pending?.catch(notWritten);
    // rejected if another run has it by now
    if (held && !lost) await send('PUT', { ...held.lease, spec: {} }).catch(notWritten);
  }
}

function holderOf({ metadata }: Lease) {
  const holder = parseJson(metadata?.annotations?.[HOLDER] ?? '');
  const isValid = isMap(holder) && typeof holder['pid'] === 'number' && holder['pid'] > 0;
  return isValid ? (holder as unknown as ProcessId & { readonly who: string }) : undefined;
}

const whoHas = (lease: Lease): string => holderOf(lease)?.who ?? 'another command';

function lockedError(lease: Lease): BootstrapError {
  const since = lease.spec?.acquireTime?.replace(/\.\d+/, '') ?? 'an unknown time';
  return new BootstrapError('locked', `the API objects of this cluster are locked since ${since}: ${whoHas(lease)}`, {
    hint: 'wait for it to finish',
  });
}

const lostError = (lease: Lease): BootstrapError =>
  new BootstrapError('locked', `the lock of the API objects has expired, and was taken over: ${whoHas(lease)}`, {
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
