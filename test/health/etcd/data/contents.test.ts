import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { beforeAll, describe, expect, test } from 'vitest';
import { openEtcd, readSnapshot } from '../../../../src/clients/etcd-client.ts';
import { DamagedDatabase } from '../../../../src/health/etcd/data/bbolt.ts';
import { differ, isIntact, readDataOf, withHashes } from '../../../../src/health/etcd/data/compare.ts';
import { lastRevision, readContents } from '../../../../src/health/etcd/data/contents.ts';
import { seededRandom } from '../../../support/random.ts';
import { needTool } from '../../../support/tools.ts';
import { freePorts } from '../../../world/ports.ts';
import { eventually } from '../../../world/world.ts';

/** A Lease as kube-apiserver 1.34.3 has stored it. */
const LEASE = Buffer.from(
  `azhzAAofChZjb29yZGluYXRpb24uazhzLmlvL3YxEgVMZWFzZRKdAwqDAwoDY3AxEgAaD2t1YmUtbm9kZS1sZWFzZSIAKiRkY2MwNmRjOS0yZjc4
LTRkMWEtOTczNi0yZDNiMGVkNDU1NzcyADgAQggIsKDT2QYQAGo1CgROb2RlGgNjcDEiJDkxMjdmODc1LWFjMTgtNGQ5MS05ZTA1LTdhNWExZmIy
MzY0ZCoCdjGKAfoBCgdrdWJlbGV0EgZVcGRhdGUaFmNvb3JkaW5hdGlvbi5rOHMuaW8vdjEiCAj4oNPZBhAAMghGaWVsZHNWMTq4AQq1AXsiZjpt
ZXRhZGF0YSI6eyJmOm93bmVyUmVmZXJlbmNlcyI6eyIuIjp7fSwiazp7XCJ1aWRcIjpcIjkxMjdmODc1LWFjMTgtNGQ5MS05ZTA1LTdhNWExZmIy
MzY0ZFwifSI6e319fSwiZjpzcGVjIjp7ImY6aG9sZGVySWRlbnRpdHkiOnt9LCJmOmxlYXNlRHVyYXRpb25TZWNvbmRzIjp7fSwiZjpyZW5ld1Rp
bWUiOnt9fX1CABIVCgNjcDEQKCIMCPig09kGENC/hJoDGgAiAA==`,
  'base64',
);

const read = (bytes: Buffer, pieceBytes = 65_536) =>
  readContents(async (take) => {
    for (let at = 0; at < bytes.length; at += pieceBytes) await take(bytes.subarray(at, at + pieceBytes));
  });

async function areDifferent(one: Buffer, other: Buffer): Promise<boolean> {
  const copies = await Promise.all(
    [one, other].map(async (bytes) => ({ source: '', data: readDataOf(await read(bytes)) })),
  );
  const [a, b] = withHashes(copies).filter(isIntact);
  if (!a || !b) throw new Error('both are intact');
  expect([...a.data.hashes.keys()].some((revision) => b.data.hashes.has(revision))).toBe(true);
  return differ(a, b);
}

const changed = (bytes: Buffer, text: string, to: string) =>
  Buffer.from(bytes.toString('latin1').replaceAll(text, to), 'latin1');

describe.runIf(needTool('etcd'))('the data of a real etcd', () => {
  const at = {} as Record<'small' | 'early' | 'late' | 'file', Buffer>;
  const revisions = { small: 0, early: 0, late: 0, compacted: 0 };

  beforeAll(async () => {
    const [dir, [port = 0, peer]] = [mkdtempSync(join(tmpdir(), 'bootstrap-etcd-')), await freePorts(2)];
    const url = `http://127.0.0.1:${port}`;
    const urls = [
      `--listen-client-urls=${url}`,
      `--advertise-client-urls=${url}`,
      `--listen-peer-urls=http://127.0.0.1:${peer}`,
    ];
    const etcd = spawn('etcd', [`--data-dir=${dir}`, '--heartbeat-interval=10', '--election-timeout=100', ...urls], {
      stdio: 'ignore',
    });
    const client = openEtcd({ what: 'etcd', reach: { host: '127.0.0.1', port }, tls: undefined });
    const call = async (method: string, body: object) => {
      const answer = await fetch(`${url}/v3/kv/${method}`, { method: 'POST', body: JSON.stringify(body) });
      return Number(((await answer.json()) as { header: { revision: string } }).header.revision);
    };
    const put = (key: string, value: string | Buffer) =>
      call('put', { key: btoa(key), value: Buffer.from(value).toString('base64') });
    const save = async () => {
      const pieces: Buffer[] = [];
      await readSnapshot(client, async (piece) => void pieces.push(piece));
      return Buffer.concat(pieces);
    };
    try {
      await eventually('etcd responds', () =>
        put('/registry/leases/a/old', '{"renewTime":"2026-01-01T00:00:00.5Z"}').then(Boolean, () => false),
      );
      revisions.small = await put('/registry/secrets/a/b', 'k8s:enc:secretbox:v1:key1:xyz');
      at.small = await save();
      await put('/registry/configmaps/a/replaced', 'before');
      await put('/registry/configmaps/a/deleted', 'x');
      await call('deleterange', { key: btoa('/registry/configmaps/a/deleted') });
      await put('/registry/configmaps/a/replaced', 'balance-1000');
      await put('/registry/configmaps/a/large', 'large '.repeat(50_000));
      for (let i = 0; i < 40; i++) revisions.compacted = await put(`/registry/pods/a/${i % 30}`, `${i} `.repeat(400));
      await put('/registry/leases/kube-node-lease/cp1', LEASE);
      await put('/registry/configmaps/a/brief', 'history');
      revisions.early = await put('/registry/configmaps/a/brief', 'state');
      at.early = await save();
      await put('/registry/configmaps/a/replaced', 'after');
      revisions.late = await put('/registry/configmaps/kube-system/bootstrap', 'identity');
      await call('compaction', { revision: revisions.compacted, physical: true });
      at.late = await save();
    } finally {
      client.close();
      etcd.kill();
      await once(etcd, 'exit');
    }
    at.file = readFileSync(join(dir, 'member/snap/db'));
    rmSync(dir, { recursive: true });
  });

  test('is read from a snapshot and from its database, in pieces of any size', async () => {
    for (const contents of [await read(at.late, 1000), await read(at.late, 1 << 24), await read(at.file)]) {
      expect(contents).toMatchObject({
        revision: revisions.late,
        oldestRevision: revisions.compacted,
        identity: 'identity',
      });
      expect([contents.values.size, contents.values.get('/registry/secrets/a/b')]).toEqual([
        37,
        'k8s:enc:secretbox:v1:key1:',
      ]);
    }
    expect((await read(at.small)).values.size).toBe(2);
  });

  test('has the time of its last Lease, in JSON or protobuf', async () => {
    expect((await read(at.small)).time).toBe(Date.parse('2026-01-01T00:00:00.5Z'));
    expect((await read(at.late)).time).toBe(Date.parse('2026-12-30T09:35:52Z'));
  });

  test('shows its revision in a few pages', async () => {
    for (const name of ['small', 'early', 'late'] as const) {
      let calls = 0;
      const readPart = async (offset: number, bytes: number) =>
        (++calls && at[name].subarray(offset, offset + bytes)) as Buffer;
      expect([await lastRevision(readPart), calls < 8]).toEqual([revisions[name], true]);
    }
    expect(
      await lastRevision(async (offset, bytes) => at.late.subarray(0, 8192).subarray(offset, offset + bytes)),
    ).toBeUndefined();
  });

  test('equals earlier data in spite of a compaction, unless a byte of the state or of the history has changed', async () => {
    expect(await areDifferent(at.early, at.late)).toBe(false);
    expect(await areDifferent(at.file, at.late)).toBe(false);
    expect(await areDifferent(changed(at.early, 'before', 'BEFORE'), at.late)).toBe(false);
    expect(await areDifferent(at.early, changed(at.late, 'balance-1000', 'balance-9000'))).toBe(true);
    expect(await areDifferent(at.early, changed(at.late, 'history', 'mystery'))).toBe(true);
  });

  test('is damaged if it is truncated or has no header, but not if one header is left', async () => {
    const without = (bytes: number) => Buffer.from(at.late).fill(0, 0, bytes);
    for (const bytes of [at.early.subarray(0, 200_000), without(8192), Buffer.alloc(0)])
      await expect(read(bytes)).rejects.toThrow(DamagedDatabase);
    expect((await read(without(4096))).revision).toBe(revisions.late);
  });

  test('with a page of zeros or random bytes is damaged or different, unless that page was free', async () => {
    const random = seededRandom(7);
    const { hash, revision } = await read(at.early);
    const results = { damaged: 0, different: 0, same: 0 };
    for (let page = 2; page < at.early.length / 4096 - 1; page++) {
      const bytes = Buffer.from(at.early);
      // random elements after an intact page header, or zeros
      for (let i = page % 2 ? 16 : 0; i < 4096; i++) bytes[page * 4096 + i] = page % 2 ? random() * 256 : 0;
      const contents = await read(bytes).catch((error: unknown) => void expect(error).toBeInstanceOf(DamagedDatabase));
      const isSame = contents && contents.hash(0, revision) === hash(0, revision);
      if (isSame) expect([contents.revision, contents.values.size]).toEqual([revision, 36]);
      results[contents ? (isSame ? 'same' : 'different') : 'damaged'] += 1;
    }
    expect(Math.min(results.damaged, results.different)).toBeGreaterThan(5);
  });
});
