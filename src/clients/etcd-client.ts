/** The client for one etcd member: its status, the member list and changes to it, maintenance, and snapshots. */

import { createHash } from 'node:crypto';
import type { Reach } from '../machines/transport.ts';
import { below, isMap, type Json, type JsonMap, listAt, parseJson, textAt } from '../util/json.ts';
import type { ApiOptions, CallOptions } from './api-client.ts';
import { type HttpClient, linesOf, openHttp } from './https-client.ts';
import { ProbeError, seenIn } from './probe-error.ts';

/** The status that a member reports. IDs are uint64 in decimal; sizes are bytes. */
export interface EndpointStatus {
  readonly clusterId: string;
  readonly memberId: string;
  /** `0` = no leader. */
  readonly leaderId: string;
  readonly isLearner: boolean;
  /** The last committed and the last applied entry of the log, as known to the member. */
  readonly raftIndex: number;
  readonly raftAppliedIndex: number;
  readonly raftTerm: number;
  /** Revision of the store: increases by one with each write. */
  readonly revision: number;
  readonly dbSize: number;
  readonly dbSizeInUse: number;
  /** Maximum for `dbSize`; undefined before etcd 3.6. */
  readonly dbSizeQuota: number | undefined;
  readonly version: string;
  /** The minor version of the data format, `3.6.0`, which is the cluster version. '' before etcd 3.6. */
  readonly storageVersion: string;
  /** `etcdctl downgrade enable` was run, and the downgrade is not complete. */
  readonly isDowngrading: boolean;
  /** Such as `etcdserver: no leader`, or an alarm: `memberID:… alarm:NOSPACE`. */
  readonly errors: readonly string[];
}

export interface EtcdMember {
  readonly id: string;
  /** '' for a member that was added and has never started. */
  readonly name: string;
  readonly peerUrls: readonly string[];
  readonly clientUrls: readonly string[];
  readonly isLearner: boolean;
}

export interface EtcdAlarm {
  readonly memberId: string;
  /** `NOSPACE`, `CORRUPT`. */
  readonly alarm: string;
}

export interface EtcdOptions {
  readonly what: string;
  readonly reach: Reach;
  /** Undefined for plain HTTP. */
  readonly tls: Pick<ApiOptions, 'identity' | 'ca' | 'cert' | 'key'> | undefined;
}

/**
 * A client of one etcd member, through the JSON gateway at the client URLs of etcd 3.4 and later.
 * @throws ProbeError `tls` if certificate, key or CA are invalid
 */
export function openEtcd({ what, reach, tls }: EtcdOptions): HttpClient {
  const clientTls = tls && {
    server: { ca: tls.ca, identity: tls.identity },
    client: { certificate: tls.cert, key: tls.key },
  };
  return openHttp({ what, reach, tls: clientTls });
}

/** @throws ProbeError, like all functions here */
export async function endpointStatus(etcd: HttpClient, options?: CallOptions): Promise<EndpointStatus> {
  const answer = await call(etcd, 'maintenance/status', {}, options);
  const status = {
    clusterId: uint64Text(below(answer, 'header', 'cluster_id')),
    memberId: uint64Text(below(answer, 'header', 'member_id')),
    leaderId: uint64Text(below(answer, 'leader')),
    isLearner: below(answer, 'isLearner') === true,
    raftIndex: uint64Number(below(answer, 'raftIndex')),
    raftAppliedIndex: uint64Number(below(answer, 'raftAppliedIndex')),
    raftTerm: uint64Number(below(answer, 'raftTerm')),
    revision: uint64Number(below(answer, 'header', 'revision')),
    dbSize: uint64Number(below(answer, 'dbSize')),
    dbSizeInUse: uint64Number(below(answer, 'dbSizeInUse')),
    dbSizeQuota: uint64Number(below(answer, 'dbSizeQuota')) || undefined,
    version: textAt(answer, 'version'),
    storageVersion: textAt(answer, 'storageVersion'),
    isDowngrading: below(answer, 'downgradeInfo', 'enabled') === true,
    errors: stringsAt(answer, 'errors'),
  };

  if (status.memberId === '0') throw new ProbeError(etcd.what, 'answer', 'its response does not come from etcd');
  return status;
}

/**
 * All members of the cluster.
 * @param how `linearizable`: the current list of the quorum (etcd 3.4 ignores this and returns its own); `local`: the list
 * of this member, which needs no quorum
 */
export async function etcdMembers(etcd: HttpClient, how: 'linearizable' | 'local', options?: CallOptions) {
  const answer = await call(etcd, 'cluster/member/list', { linearizable: how === 'linearizable' }, options);
  return listAt(answer, 'members').map(
    (member): EtcdMember => ({
      id: uint64Text(below(member, 'ID')),
      name: textAt(member, 'name'),
      peerUrls: stringsAt(member, 'peerURLs'),
      clientUrls: stringsAt(member, 'clientURLs'),
      isLearner: below(member, 'isLearner') === true,
    }),
  );
}

/** Alarms of all members. Needs a quorum. */
export async function etcdAlarms(etcd: HttpClient, options?: CallOptions): Promise<readonly EtcdAlarm[]> {
  const answer = await call(etcd, 'maintenance/alarm', { action: 'GET' }, options);
  return listAt(answer, 'alarms').map((one) => ({
    memberId: uint64Text(below(one, 'memberID')),
    alarm: String(below(one, 'alarm') ?? 'NONE'),
  }));
}

/** Reads through the quorum: fails if the member has no leader with a majority. */
export async function etcdRead(etcd: HttpClient, options?: CallOptions): Promise<void> {
  await call(etcd, 'kv/range', { key: base64('health'), count_only: true }, options);
}

/** The IDs of the members to which this one is connected; undefined if its metrics do not show them (etcd, rafthttp/peer_status.go). */
export async function connectedPeers(
  etcd: HttpClient,
  { seconds = 5, signal }: CallOptions = {},
): Promise<ReadonlySet<string> | undefined> {
  const { text } = await etcd.request({ method: 'GET', path: '/metrics', milliseconds: seconds * 1000, signal });
  const peers = [...text.matchAll(/^etcd_network_active_peers\{.*Remote="([0-9a-f]+)".*\} [1-9]/gm)];
  return peers.length ? new Set(peers.map(([, id]) => BigInt(`0x${id}`).toString())) : undefined;
}

const base64 = (text: string): string => Buffer.from(text).toString('base64');

/** The end of the key range with this prefix. */
function rangeEnd(prefix: string): string {
  const lastCode = prefix.charCodeAt(prefix.length - 1);
  return prefix.slice(0, -1) + String.fromCharCode(lastCode + 1);
}

/** All keys that begin with `prefix`, without their values. */
export async function keysBelow(etcd: HttpClient, prefix: string, options?: CallOptions): Promise<readonly string[]> {
  const range = { range_end: base64(rangeEnd(prefix)), keys_only: true, limit: PAGE_KEYS };
  const found: string[] = [];

  let from = base64(prefix);
  for (;;) {
    const answer = await call(etcd, 'kv/range', { ...range, key: from }, options);
    const page = listAt(answer, 'kvs').map((each) => textAt(each, 'key'));
    found.push(...page.map((key) => Buffer.from(key, 'base64').toString()));

    const last = page.at(-1);
    if (last === undefined || page.length < PAGE_KEYS) return found;
    // the next possible key is the last one with a zero byte
    from = Buffer.concat([Buffer.from(last, 'base64'), Buffer.alloc(1)]).toString('base64');
  }
}

const PAGE_KEYS = 5000;

/** The value of a key; undefined if the key does not exist. */
export async function contentOf(etcd: HttpClient, key: string, options?: CallOptions): Promise<Buffer | undefined> {
  const [found] = listAt(await call(etcd, 'kv/range', { key: base64(key) }, options), 'kvs');
  return found === undefined ? undefined : Buffer.from(textAt(found, 'value'), 'base64');
}

/**
 * The keys whose value begins with `prefix`. etcd compares them, so the values are not transferred.
 * @param prefix must end with an ASCII character
 */
export async function keysHolding(
  etcd: HttpClient,
  keys: readonly string[],
  prefix: string,
  options?: CallOptions,
): Promise<readonly string[]> {
  const found: string[] = [];
  for (let i = 0; i < keys.length; i += TRANSACTION_KEYS) {
    const batch = keys.slice(i, i + TRANSACTION_KEYS);
    const success = batch.map((key) => prefixComparison(key, prefix));
    const answers = listAt(await call(etcd, 'kv/txn', { success }, options), 'responses');
    found.push(...batch.filter((_, index) => hasSucceeded(answers[index])));
  }
  return found;
}

/** A nested transaction that succeeds if the value of the key begins with this prefix, and is longer than it. */
function prefixComparison(key: string, prefix: string): Json {
  const compared = { key: base64(key), target: 'VALUE' };
  return {
    request_txn: {
      compare: [
        { ...compared, result: 'GREATER', value: base64(prefix) },
        { ...compared, result: 'LESS', value: base64(rangeEnd(prefix)) },
      ],
    },
  };
}

/** The gateway omits `succeeded` if it is false, and spells field names in snake case or in camel case. */
const hasSucceeded = (answer: Json | undefined): boolean =>
  (below(answer, 'response_txn', 'succeeded') ?? below(answer, 'responseTxn', 'succeeded')) === true;

/** etcd's --max-txn-ops is 128 by default. */
const TRANSACTION_KEYS = 100;

/**
 * Transfers leadership to a different member. Only works on the leader, and for a voting member that has caught up.
 * @param memberId in decimal
 */
export async function moveLeader(etcd: HttpClient, memberId: string): Promise<void> {
  await call(etcd, 'maintenance/transfer-leadership', { targetID: memberId });
}

/** Adds a member that does not vote until it is promoted. etcd rejects peer URLs of existing members. */
export async function addLearner(etcd: HttpClient, peerUrls: readonly string[]): Promise<void> {
  await call(etcd, 'cluster/member/add', { peerURLs: peerUrls, isLearner: true });
}

/** Makes a learner a voting member; the leader rejects this until it has caught up. */
export async function promoteMember(etcd: HttpClient, memberId: string): Promise<void> {
  await call(etcd, 'cluster/member/promote', { ID: memberId });
}

/** Changes the peer URLs of a member. */
export async function updateMember(etcd: HttpClient, memberId: string, peerUrls: readonly string[]): Promise<void> {
  await call(etcd, 'cluster/member/update', { ID: memberId, peerURLs: peerUrls });
}

export async function removeMember(etcd: HttpClient, memberId: string): Promise<void> {
  await call(etcd, 'cluster/member/remove', { ID: memberId });
}

/**
 * Releases free space in a member's store. During this time, about a second for each 100 MB, it applies no writes and
 * serves no reads.
 */
export async function defragment(etcd: HttpClient, options?: CallOptions): Promise<void> {
  await call(etcd, 'maintenance/defragment', {}, options);
}

/** Discards all older revisions of keys, and waits until their space is free. Needs a quorum. */
export async function compact(etcd: HttpClient, options?: CallOptions): Promise<void> {
  const { revision } = await endpointStatus(etcd, options);
  await call(etcd, 'kv/compaction', { revision, physical: true }, options).catch((error: unknown) => {
    if (!/required revision has been compacted/.test(seenIn(error))) throw error;
  });
}

/** Clears an alarm of one member. */
export async function disarm(etcd: HttpClient, { memberId, alarm }: EtcdAlarm, options?: CallOptions): Promise<void> {
  await call(etcd, 'maintenance/alarm', { action: 'DEACTIVATE', memberID: memberId, alarm }, options);
}

/** Clears the alarms that match. Needs a quorum. */
export async function disarmWhere(etcd: HttpClient, matches: (alarm: EtcdAlarm) => boolean): Promise<void> {
  for (const alarm of await etcdAlarms(etcd)) if (matches(alarm)) await disarm(etcd, alarm);
}

const DIGEST_BYTES = 32;

/**
 * Reads a snapshot of a member's store, followed by its SHA-256 (api/v3rpc, maintenance.go: Snapshot), which is verified.
 * Needs no quorum.
 * @param take is called with each piece of about 32 KiB, and awaited
 * @param options.seconds maximum time between two pieces
 */
export async function readSnapshot(
  etcd: HttpClient,
  take: (piece: Buffer) => Promise<void>,
  options: CallOptions = {},
): Promise<void> {
  const hash = createHash('sha256');
  // the last bytes are not hashed yet, because they may be the digest
  let tail: Buffer = Buffer.alloc(0);

  await post(etcd, SNAPSHOT, {}, options, async (pieces) => {
    for await (const line of linesOf(pieces)) {
      if (!line) continue;
      const message = parseJson(line);
      const blob = below(message, 'result', 'blob');
      if (typeof blob !== 'string') throw callError(etcd, SNAPSHOT, below(message, 'error') ?? message);

      const piece = Buffer.from(blob, 'base64');
      const unhashed = Buffer.concat([tail, piece]);
      const end = Math.max(0, unhashed.length - DIGEST_BYTES);
      hash.update(unhashed.subarray(0, end));
      tail = unhashed.subarray(end);
      await take(piece);
    }
  });

  if (!hash.digest().equals(tail))
    throw new ProbeError(etcd.what, 'answer', 'its snapshot is incomplete: it does not match its SHA-256');
}

const SNAPSHOT = 'maintenance/snapshot';

async function call(etcd: HttpClient, method: string, body: Json, options?: CallOptions): Promise<JsonMap> {
  const answer = parseJson(await post(etcd, method, body, options));
  if (isMap(answer)) return answer;
  throw new ProbeError(etcd.what, 'answer', 'its response is not a JSON object');
}

async function post(
  etcd: HttpClient,
  method: string,
  body: Json,
  { seconds = 5, signal }: CallOptions = {},
  take?: (pieces: AsyncIterable<Buffer>) => Promise<void>,
): Promise<string> {
  const { status, text } = await etcd.request({
    method: 'POST',
    path: `/v3/${method}`,
    headers: { 'content-type': 'application/json' },
    body: JSON.stringify(body),
    milliseconds: seconds * 1000,
    // all these methods can safely be repeated
    repeatable: true,
    signal,
    take,
  });
  if (status === 200) return text;
  throw callError(etcd, method, parseJson(text), `status ${status}`);
}

function callError(etcd: HttpClient, method: string, answer: Json | undefined, otherwise = 'it gives no reason') {
  const reason = below(answer, 'message') ?? below(answer, 'error');
  return new ProbeError(etcd.what, 'http', `${method} fails: ${typeof reason === 'string' ? reason : otherwise}`);
}

/** The gateway sends uint64 as strings, but does not guarantee it. Protobuf omits fields that are 0. */
function uint64Text(value: Json | undefined): string {
  return ['string', 'number', 'bigint'].includes(typeof value) ? String(value) : '0';
}

function uint64Number(value: Json | undefined): number {
  return Number(uint64Text(value));
}

function stringsAt(value: Json | undefined, key: string): readonly string[] {
  return listAt(value, key).filter((one) => typeof one === 'string');
}
