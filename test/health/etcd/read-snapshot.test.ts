import { createHash } from 'node:crypto';
import { expect, test } from 'vitest';
import { readSnapshot } from '../../../src/clients/etcd-client.ts';
import type { HttpClient } from '../../../src/clients/https-client.ts';

const store = Buffer.from('what etcd keeps, in several pieces of any length');
const digest = createHash('sha256').update(store).digest();

/** An etcd that sends these blobs, cut anywhere on their way. */
function sending(blobs: readonly Buffer[], last = ''): HttpClient {
  const text = blobs.map((blob) => `{"result":{"blob":"${blob.toString('base64')}"}}\n`).join('') + last;
  const pieces = text.match(/.{1,7}/gs) ?? [];
  return {
    what: 'etcd of cp1',
    request: async ({ take }) => {
      await take?.(
        (async function* () {
          for (const piece of pieces) yield Buffer.from(piece);
        })(),
      );
      return { status: 200, text: '' };
    },
    close: () => undefined,
  };
}

async function read(etcd: HttpClient): Promise<string> {
  const taken: Buffer[] = [];
  await readSnapshot(etcd, async (piece) => void taken.push(piece));
  return Buffer.concat(taken).toString('latin1');
}

test('a snapshot is received in pieces, and is only complete with the digest at its end', async () => {
  const complete = Buffer.concat([store, digest]).toString('latin1');
  expect(await read(sending([store.subarray(0, 20), store.subarray(20), digest]))).toBe(complete);
  expect(await read(sending([Buffer.concat([store, digest.subarray(0, 5)]), digest.subarray(5)]))).toBe(complete);
});

test('an incomplete or damaged snapshot is rejected', async () => {
  const incomplete = 'etcd of cp1: its snapshot is incomplete: it does not match its SHA-256';
  await expect(read(sending([store]))).rejects.toThrow(incomplete);
  await expect(read(sending([Buffer.from('x'), store, digest]))).rejects.toThrow(incomplete);
  await expect(read(sending([]))).rejects.toThrow(incomplete);
  await expect(read(sending([store], '{"error":{"code":14,"message":"etcdserver: stopped"}}\n'))).rejects.toThrow(
    'etcd of cp1: maintenance/snapshot fails: etcdserver: stopped',
  );
});
