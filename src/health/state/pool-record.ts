/**
 * The record of `nodes replace` for a pool of workers. It is a ConfigMap, so that any later run can resume an
 * interrupted replacement.
 *
 * `nodes replace` drains a worker, deletes its Node, and runs the user's program (`--with`) that replaces the machine. That is
 * "the program" in this file. It then waits for a new Node, the replacement.
 */

import { isSuccess } from '../../clients/api-client.ts';
import {
  deleteObject,
  type ObjectApi,
  readObject,
  rejection,
  requestWithRetry,
  retryFor,
} from '../../clients/api-retry.ts';
import { type Node, PATHS } from '../../kubernetes/api/objects.ts';
import { suggest } from '../../util/advice.ts';
import { BootstrapError } from '../../util/errors.ts';
import { parseJson } from '../../util/json.ts';

/** What identifies the machine of a Node, also after the Node was deleted. */
export interface Machine {
  readonly name: string;
  readonly uid: string;
  /** These three are '' if the kubelet has not reported them. */
  readonly address: string;
  readonly providerID: string;
  readonly bootID: string;
}

/**
 * - `removed`: it is drained, and its Node is being deleted
 * - `started`: the program is running, or the command was killed in the meantime
 * - `failed`: the program has failed, or was stopped
 * - `ran`: the program has succeeded
 */
const STEPS = ['removed', 'started', 'failed', 'ran'] as const;

/** A machine that the pool lacks until its replacement has passed the checks. */
export interface Removal extends Machine {
  readonly step: (typeof STEPS)[number];
  /** When the step has begun, in ISO 8601. */
  readonly since: string;
  /** A copy of its Node, until the machine is known to have stopped. */
  readonly node?: Node | undefined;
  /** When its kubelet renews its Lease: also without its Node, only with it, or not at all. Known once the program has started. */
  readonly renews?: 'always' | 'with-node' | 'never';
  /** The labels of its Node. */
  readonly labels?: Readonly<Record<string, string>>;
  /** `namespace/name` of the claims whose loss the user has accepted. */
  readonly lostClaims?: readonly string[];
}

/** The owner of pods that were ready on a drained machine. */
export interface PodOwner {
  /** With its API group: `apps/Deployment`. */
  readonly kind: string;
  readonly namespace: string;
  readonly name: string;
  readonly uid: string;
  /** Its ready pods before the drain. Of a DaemonSet, only those on the drained machines. */
  readonly ready: number;
  /** A digest of its pod template. Another one means that it is being rolled out. */
  readonly template: string;
}

/** What a later run must know, wherever and whenever it runs. Each step is recorded before it is taken. */
export interface PoolRecord {
  readonly removals: readonly Removal[];
  /** The UIDs of the Nodes that already existed, and so cannot be the replacements of these machines. */
  readonly known: readonly string[];
  /** The labels that their replacements were expected to have, as one text. */
  readonly desired: string;
  /** The UIDs of replacements that have failed. They are the first to be replaced again. */
  readonly rejected: readonly string[];
  /** The Nodes that the user has named for an unfinished run, with their UIDs. It does not replace their new machines again. */
  readonly named: readonly Pick<Machine, 'name' | 'uid'>[];
  /** The workloads that had pods on the drained machines. They must run again before the next drain. */
  readonly work: readonly PodOwner[];
  /** When `work` last got an entry, in ISO 8601. */
  readonly workSince: string;
  /** Like `known`, for a machine that has returned to service: a slow cloud may still delete it, and may have created its replacement. */
  readonly knownAtReturn: readonly string[];
  /** The keys of labels that a replaced machine had, and that its replacement lacks. */
  readonly lostLabels: readonly string[];
}

export const EMPTY_RECORD: PoolRecord = {
  removals: [],
  known: [],
  desired: '',
  rejected: [],
  named: [],
  work: [],
  workSince: '',
  knownAtReturn: [],
  lostLabels: [],
};

export const RECORD_PREFIX = 'bootstrap-pool-';

const nameOf = (pool: string) => RECORD_PREFIX + pool;
const pathOf = (pool: string) => PATHS.configMaps.named('kube-system', nameOf(pool));

/** Makes the next run forget the machines that are missing. */
export const forgetCommand = (pool: string): string => `kubectl delete configmap ${nameOf(pool)} -n kube-system`;

/** Without the signal of the run, so that an interrupted run still records its last step. */
const RETRY = retryFor(30);

/** @throws BootstrapError `failed` if it is damaged, or cannot be read */
export async function readPoolRecord(api: ObjectApi, pool: string): Promise<PoolRecord> {
  const what = `ConfigMap kube-system/${nameOf(pool)}`;
  const object = await readObject(api, pathOf(pool), what, RETRY);
  if (!object) return EMPTY_RECORD;

  const record = parseJson(object.data?.['replacement'] ?? '');
  // Version 0.7.0 of bootstrap stores only the first five fields, so the others get their defaults.
  if (isPoolRecord(record)) return Object.assign({}, EMPTY_RECORD, record);
  throw new BootstrapError('failed', `${what} is not a record of a replacement that this version supports`, {
    hint: `check that no machine of ${pool} is missing, then run ${suggest(forgetCommand(pool))}`,
  });
}

function isPoolRecord(value: unknown): value is PoolRecord {
  const { removals, known, rejected, named, work = [], lostLabels = [] } = Object(value) as Partial<PoolRecord>;
  if (![removals, known, rejected, named, work, lostLabels].every(Array.isArray)) return false;

  const hasName = (each: Pick<Machine, 'name'> | undefined) => typeof each?.name === 'string';
  return Boolean(named?.every(hasName) && removals?.every((each) => hasName(each) && STEPS.includes(each.step)));
}

/**
 * Deletes the ConfigMap if nothing is left to remember. The caller must hold the lock of the pools.
 * @throws BootstrapError `failed`
 */
export async function writePoolRecord(api: ObjectApi, pool: string, record: PoolRecord): Promise<void> {
  const { removals, rejected, named, work, lostLabels } = record;
  const name = nameOf(pool);
  if ([removals, rejected, named, work, lostLabels].every(({ length }) => !length))
    return deleteObject(api, pathOf(pool), `ConfigMap kube-system/${name}`, RETRY);

  const data = { replacement: JSON.stringify(removals.length ? record : { ...record, known: [] }) };
  const body = { apiVersion: 'v1', kind: 'ConfigMap', metadata: { name, namespace: 'kube-system' }, data };
  const query = { fieldManager: 'bootstrap', force: true };
  const request = { body, query, contentType: 'application/apply-patch+yaml' };
  const answer = await requestWithRetry(api, 'PATCH', pathOf(pool), request, RETRY);
  if (!isSuccess(answer)) throw rejection(answer, `store ConfigMap kube-system/${name}`);
}
