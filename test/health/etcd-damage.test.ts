import { utimesSync } from 'node:fs';
import { expect, onTestFinished, test } from 'vitest';
import { reportIn } from '../../src/health/etcd-data/damage.ts';
import { recorded } from '../recorded/recorded.ts';
import { makeBox } from '../support/node-box.ts';

const LOG = '/var/log/pods/kube-system_etcd-cp1_1234/etcd/3.log';

/** The kind of damage on a node whose etcd has ended like this. @param isOld the data has changed since then */
async function damageAfter(version: string, situation: string, isOld = false) {
  const box = makeBox();
  onTestFinished(() => box.remove());
  box.write('/var/lib/etcd/member/wal/0-0.wal', '');
  const { stderr } = recorded(`etcd-${version}`, situation);
  box.write(LOG, stderr.replace(/^(?=.)/gm, '2026-12-29T06:55:04.165534000Z stderr F '));
  if (isOld) utimesSync(box.at(LOG), 1, 1);
  return reportIn(await box.agent().damage('/var/lib/etcd'))?.kind;
}

const DAMAGES = [
  'database: the first 8 KiB are zeros',
  'database: pages are zeros',
  'database: pages are random bytes',
  'database: it is truncated',
  'log: the first 8 KiB are zeros',
  'log: 1 KiB is random bytes',
];

test.each(['3.4.23', '3.5.30', '3.6.13'])('damaged data is recognized in the log of etcd %s', async (version) => {
  const found = await Promise.all(DAMAGES.map((situation) => damageAfter(version, situation)));
  expect(found).toEqual(DAMAGES.map((situation) => situation.split(':')[0]));
});

test('other crashes are no damage, and neither is a crash from before the data was repaired', async () => {
  expect(await damageAfter('3.6.13', 'it may not read its database')).toBeUndefined();
  expect(await damageAfter('3.6.13', 'its address is missing')).toBeUndefined();
  expect(await damageAfter('3.6.13', 'database: pages are zeros', true)).toBeUndefined();
});
