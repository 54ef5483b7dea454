import { expect, test } from 'vitest';
import { sortSnapshots } from '../../../src/workflows/nodes/old-snapshots.ts';

const OURS = 'created20270101T000000-0a1b2c3d';
const on = (node: string, day: number, origin = OURS) =>
  `/var/backups/etcd/${node}-${origin}-2027-01-0${day}T120000Z.db`;

test.each([
  ['a scheduled snapshot', on('cp3', 2), on('cp1', 3)],
  [
    'a snapshot from before a change',
    `/var/lib/bootstrap-snapshots/before-${OURS}-2027-01-02T120000Z.db`,
    on('cp1', 3),
  ],
  ['a snapshot of a cluster from user-data', on('cp3', 2, '0a1b2c3d'), on('cp1', 3, '0a1b2c3d')],
])('%s is deleted if a remaining node has a newer one', (_, own, other) => {
  expect(sortSnapshots('cp3', [own], [other])).toEqual({ superseded: [own], kept: [] });
});

test.each([
  ['the remaining nodes have none', on('cp3', 2), []],
  ['theirs are not newer', on('cp3', 2), [on('cp1', 1), on('cp2', 2)]],
  ['theirs was not verified', on('cp3', 2), [`/var/backups/etcd/cp1-${OURS}-untried.db`]],
  ['theirs is of another cluster', on('cp3', 2), [on('cp1', 3, 'created20270101T000000-ffffffff')]],
  ['the cluster was recovered since', on('cp3', 2), [on('cp1', 4, 'recovered20270103T000000-0a1b2c3d')]],
  ['its time is unknown', `/var/backups/etcd/cp3-${OURS}-untried.db`, [on('cp1', 3)]],
  ['another node has taken it', on('cp2', 2), [on('cp1', 3)]],
  ['a user has named it', '/var/backups/etcd/mine.db', [on('cp1', 3)]],
])('a snapshot is kept if %s', (_, own, others) => {
  expect(sortSnapshots('cp3', [own], others)).toEqual({ superseded: [], kept: [own] });
});

test('snapshots that may be on a mount that the nodes share are kept and listed', () => {
  const shared = [on('cp3', 2), on('cp1', 3)];
  expect(sortSnapshots('cp3', shared, shared)).toEqual({ superseded: [], kept: shared });
});
