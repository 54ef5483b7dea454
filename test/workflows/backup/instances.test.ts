import { expect, test } from 'vitest';
import { byInstance, originIn } from '../../../src/workflows/backup/instances.ts';

const [FIRST, EMPTY, DRILL] = ['', 'created20261210T000000', 'recovered20261210T000000'];
const on = (day: number, instance: string) => ({ time: `2026-12-${day}T00:00:00Z`, instance });
const choices = (...args: Parameters<typeof byInstance>) => byInstance(...args).map(([newest]) => newest);

test('a drill does not hide the cluster that has continued to upload snapshots', () => {
  expect(choices([on(11, FIRST), on(12, DRILL), on(13, FIRST)], undefined)).toEqual([on(13, FIRST)]);
  expect(choices([on(11, FIRST), on(12, DRILL)], FIRST)).toEqual([on(11, FIRST)]);
});

test.each([EMPTY, DRILL])(
  'if %s has the newest snapshot and no node tells which is right, the user chooses',
  (later) => {
    expect(choices([on(11, FIRST), on(12, later), on(13, later)], undefined)).toEqual([on(11, FIRST), on(13, later)]);
  },
);

test('names of backups without an instance belong to the first one', () => {
  expect(originIn('cp-1-3f2a91bc-2026-12-20T000000Z.db.age')).toEqual({ clusterId: '3f2a91bc', instance: FIRST });
  expect(originIn(`directory-${DRILL}-3f2a91bc-2026-12-20T000000Z.tar.gz.age`)?.instance).toBe(DRILL);
});
