/** Calls to the Kubernetes API that are repeated after temporary failures, such as the restart of an API server during a rollout. */

import type { ApiPath, ApiStatus } from '../kubernetes/api/objects.ts';
import { pause } from '../util/concurrency.ts';
import { BootstrapError } from '../util/errors.ts';
import type { FailedCheck, Pending } from '../util/failed-check.ts';
import { isMap, type JsonMap } from '../util/json.ts';
import { type CheckResult, checkResult, type WaitOptions, waitFor } from '../util/wait.ts';
import {
  type ApiAnswer,
  type ApiClient,
  type ApiRequest,
  bodyOf,
  buildApi,
  type CallOptions,
  isMissing,
  isSuccess,
  messageOf,
  type ReadingApi,
  reasonOf,
} from './api-client.ts';
import { ProbeError } from './probe-error.ts';

/** The part of the API client that is needed here. */
export type ObjectApi = Pick<ApiClient, 'what' | 'request'>;

export interface RetryOptions {
  /** How long the API server may be unavailable. */
  readonly seconds: number;
  readonly signal?: AbortSignal;
  /** Errors that a retry would not change. */
  readonly isFinal?: (answer: ApiAnswer) => boolean;
  /** Monotonic clock in milliseconds. */
  readonly now: () => number;
  readonly pause: (ms: number, signal: AbortSignal | undefined) => Promise<void>;
}

/** Options that retry for this many seconds, with the real clock. */
export function retryFor(seconds: number, signal?: AbortSignal): RetryOptions {
  return { seconds, now: () => performance.now(), pause, ...(signal && { signal }) };
}

/** Connection errors that may be temporary; an untrusted certificate is not. */
const TEMPORARY_PROBLEMS: ReadonlySet<string> = new Set(['refused', 'hung-up', 'unreachable', 'timeout', 'broken']);

/** Pauses between two attempts, in ms. The pause doubles each time, up to the longest. */
const FIRST_PAUSE_MS = 200;
const LONGEST_PAUSE_MS = 3000;

/**
 * Calls the API, and retries after connection errors, 429, 5xx, and responses for which `again` returns true.
 * @returns the last response, even if it is still one of these
 * @throws ProbeError if there was no response within the time; BootstrapError if interrupted
 */
export async function requestWithRetry(
  api: ObjectApi,
  method: string,
  path: string,
  request: ApiRequest,
  retry: RetryOptions,
  again: (answer: ApiAnswer) => boolean = () => false,
): Promise<ApiAnswer> {
  const { seconds, signal, now, pause } = retry;
  const end = now() + seconds * 1000;
  const remainingMs = () => end - now();
  const shouldRetry = (answer: ApiAnswer) => (isTemporaryStatus(answer) || again(answer)) && !retry.isFinal?.(answer);

  for (let wait = FIRST_PAUSE_MS; ; wait = Math.min(wait * 2, LONGEST_PAUSE_MS)) {
    if (signal?.aborted) throw new BootstrapError('failed', 'interrupted');

    try {
      const answer = await api.request(method, path, { ...request, ...(signal && { signal }) });
      if (!shouldRetry(answer) || remainingMs() <= 0) return answer;
    } catch (error) {
      if (!isTemporaryError(error) || remainingMs() <= 0) throw error;
    }

    await pause(Math.min(wait, Math.max(0, remainingMs())), signal);
  }
}

const isTemporaryStatus = (answer: ApiAnswer): boolean =>
  answer.status === 429 || (answer.status >= 500 && !isMistyped(answer));

const isTemporaryError = (error: unknown): boolean =>
  error instanceof ProbeError && TEMPORARY_PROBLEMS.has(error.problem);

/** A client that retries like {@link requestWithRetry}. */
export const retryingApi = (api: ObjectApi, retry: RetryOptions): ReadingApi =>
  buildApi(api.what, (method, path, request = {}) => requestWithRetry(api, method, path, request, retry));

/**
 * Whether an applied object does not match its schema. The API server reports that with 500 (apimachinery, managedfields), but a
 * retry cannot help.
 */
function isMistyped(answer: ApiAnswer): boolean {
  const message = bodyOf<ApiStatus>(answer)?.message ?? '';
  return answer.status === 500 && message.includes('failed to create typed patch object');
}

/**
 * Reads an object; undefined if it does not exist.
 * @param name for messages, such as `ConfigMap kube-system/coredns`
 * @throws BootstrapError `failed` if the API server rejects the request; otherwise like {@link requestWithRetry}
 */
export async function readObject<T extends JsonMap = JsonMap>(
  api: ObjectApi,
  path: ApiPath<T>,
  name: string,
  retry: RetryOptions,
): Promise<NoInfer<T> | undefined> {
  const answer = await requestWithRetry(api, 'GET', path, {}, retry);
  if (isMissing(answer)) return undefined;
  if (isSuccess(answer) && isMap(answer.body)) return bodyOf<T>(answer);
  // the server's message may quote a Secret
  if (path.includes('/secrets/'))
    throw new BootstrapError('failed', `the apiserver does not return ${name} (${reasonOf(answer)})`);
  throw rejection(answer, `return ${name}`);
}

/** Changes fields of an object. Their lists are merged as `kubectl patch` does. */
export function patchObject(api: ObjectApi, path: string, body: JsonMap, retry: RetryOptions): Promise<ApiAnswer> {
  const contentType = 'application/strategic-merge-patch+json';
  return requestWithRetry(api, 'PATCH', path, { body, contentType, query: { fieldManager: 'bootstrap' } }, retry);
}

/**
 * Deletes an object, if it exists.
 * @param name for messages.
 * @throws BootstrapError `failed` if that is rejected
 */
export async function deleteObject(
  api: ObjectApi,
  path: string,
  name: string,
  retry: RetryOptions,
  query: ApiRequest['query'] = {},
): Promise<void> {
  const answer = await requestWithRetry(api, 'DELETE', path, { query }, retry);
  if (!isSuccess(answer) && !isMissing(answer)) throw rejection(answer, `delete ${name}`);
}

/**
 * The error for a request that was rejected.
 * @param what `delete Node cp1`. Not for Secrets: the message may quote values
 */
export function rejection(answer: ApiAnswer, what: string): BootstrapError {
  return new BootstrapError('failed', `the apiserver does not ${what} (${reasonOf(answer)}): ${messageOf(answer)}`);
}

/** A handler for `.catch()`: turns a ProbeError into a pending check, and rethrows all other errors. */
export function pendingIfSilent(error: unknown): CheckResult<FailedCheck> {
  if (error instanceof ProbeError)
    return { kind: 'pending', pending: [{ code: 'unchecked', message: error.message, timedOut: error.timedOut }] };
  throw error;
}

/** Repeats a check until nothing is pending. A kube-apiserver that does not respond counts as pending. */
export function poll(
  options: WaitOptions,
  check: (call: CallOptions) => Promise<readonly Pending[]>,
): Promise<readonly Pending[]> {
  const { signal } = options;
  return waitFor<Pending>(() => check({ seconds: 15, signal }).then(checkResult).catch(pendingIfSilent), options);
}
