import { bytesAt, fieldsIn, valuesAt } from '../../src/health/etcd/data/protobuf.ts';
import { message } from '../world/component/grpc.ts';
import type { Changes, Stored } from '../world/component/registry-copy.ts';

// Field numbers (etcd: api/etcdserverpb/rpc.proto, api/mvccpb/kv.proto).
const RANGE = { key: 1, rangeEnd: 2, serializable: 7, minModRevision: 10 } as const;
const TXN = { compare: 1, success: 2 } as const;
const COMPARE = { target: 2, key: 3, modRevision: 6 } as const;
const OPERATION = { put: 2, deleteRange: 3, key: 1, value: 2 } as const;
const RESPONSE = { header: 1, kvs: 2, succeeded: 2, count: 4 } as const;
const HEADER = { revision: 3 } as const;
const KEY_VALUE = { key: 1, modRevision: 3, value: 5 } as const;

const TARGET_MOD_REVISION = 2;

/** Requests the objects that have changed after a revision. */
export const rangeRequest = (revision: number, serializable: boolean): Buffer =>
  message({
    [RANGE.key]: '/registry/',
    [RANGE.rangeEnd]: '/registry0',
    [RANGE.serializable]: Number(serializable),
    [RANGE.minModRevision]: revision + 1,
  });

export const readRange = (response: Buffer): Changes => ({
  revision: revisionOf(response),
  changed: valuesAt(response, RESPONSE.kvs).map(readKeyValue),
  count: numberAt(response, RESPONSE.count),
});

function readKeyValue(bytes: Buffer): Stored {
  const fields = fieldsIn(bytes);
  return {
    key: String(bytesAt(fields, KEY_VALUE.key)),
    value: String(bytesAt(fields, KEY_VALUE.value)),
    revision: String(fields?.get(KEY_VALUE.modRevision)),
  };
}

/** Writes a value (undefined deletes the key) if the key is still at this revision. */
export function txnRequest(key: string, value: string | undefined, revision: string): Buffer {
  const compare = message({
    [COMPARE.target]: TARGET_MOD_REVISION,
    [COMPARE.key]: key,
    [COMPARE.modRevision]: Number(revision),
  });
  const change =
    value === undefined
      ? message({ [OPERATION.deleteRange]: message({ [OPERATION.key]: key }) })
      : message({ [OPERATION.put]: message({ [OPERATION.key]: key, [OPERATION.value]: value }) });
  return message({ [TXN.compare]: compare, [TXN.success]: change });
}

/** The new revision; undefined if the comparison has failed. */
export const readTxn = (response: Buffer): string | undefined =>
  numberAt(response, RESPONSE.succeeded) ? String(revisionOf(response)) : undefined;

const revisionOf = (response: Buffer) => numberAt(bytesAt(fieldsIn(response), RESPONSE.header), HEADER.revision);
const numberAt = (bytes: Buffer, field: number) => Number(fieldsIn(bytes)?.get(field) ?? 0);
