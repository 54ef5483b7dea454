import { utimesSync } from 'node:fs';
import { expect, onTestFinished, test } from 'vitest';
import { type ReadData, withHashes } from '../../../../src/health/etcd/data/compare.ts';
import { reportIn } from '../../../../src/health/etcd/data/damage.ts';
import { judgeMembers } from '../../../../src/health/etcd/data/verdict.ts';
import { recorded } from '../../../recorded/recorded.ts';
import { dataAt, membersWith } from '../../../support/data-fixtures.ts';
import { problemsOf } from '../../../support/incident-fixtures.ts';
import { makeBox } from '../../../support/node-box.ts';
import { wellCluster } from '../../../support/status-fixtures.ts';

const LOG = '/var/log/pods/kube-system_etcd-cp1_1234/etcd/3.log';

/** The kind of damage on a node whose etcd has ended like this. @param isOld the data has changed since then */
const damageAfter = (version: string, situation: string, isOld = false) =>
  reportAfter(recorded(`etcd-${version}`, situation).stderr, isOld);

function nodeWithData() {
  const box = makeBox();
  onTestFinished(() => box.remove());
  box.write('/var/lib/etcd/member/wal/0-0.wal', '');
  return box;
}

async function reportAfter(stderr: string, isOld = false) {
  const box = nodeWithData();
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

const fatal = (msg: string, error: string) => `${JSON.stringify({ level: 'fatal', msg, error })}\n`;

test('a machine fault does not count as damaged data, even if etcd logs the same message', async () => {
  const failure = (error: string) => reportAfter(fatal('failed to repair WAL', error));
  expect(await failure('unexpected EOF')).toBe('log');
  for (const error of [
    'no space left on device',
    'input/output error',
    'read-only file system',
    'cannot allocate memory',
  ])
    expect(await failure(`write /var/lib/etcd/member/wal/0.wal.broken: ${error}`)).toBeUndefined();
});

test('a failed check against the peers is a disagreement, and lost writes are older data', async () => {
  expect(await reportAfter(fatal('discovery failed', '8e9e05c52164694d found data inconsistency with peers'))).toBe(
    'disagreement',
  );
  expect(
    await reportAfter(
      'panic: tocommit(143) is out of range [lastIndex(98)]. Was the raft log corrupted, truncated, or lost?\n',
    ),
  ).toBe('outdated');
});

test('an error of protobuf is recognized with either kind of space', async () => {
  for (const space of [' ', '\u00a0'])
    expect(await reportAfter(fatal('discovery failed', `proto:${space}cannot parse invalid wire-format data`))).toBe(
      'log',
    );
});

test('the record of a failed attempt to move the data aside counts only until etcd has run on that data', async () => {
  const box = nodeWithData();
  const report = async () => reportIn(await box.agent().damage('/var/lib/etcd'));
  box.write('/var/lib/bootstrap/damaged', 'log\n');
  expect(await report()).toEqual({ kind: 'log', evidence: 'found by an earlier run' });
  utimesSync(box.state('damaged'), 1, 1);
  expect(await report()).toBeUndefined();
});

test.each([
  [false, 'bootstrap nodes replace cp2'],
  [true, 'bootstrap recover'],
])('with a damaged member and slow ones, and too little data: %s, `status` advises `%s`', (needsRecovery, command) => {
  const data = judgeMembers(new Map([['cp2', { kind: 'log', evidence: '' }]]), [], false);
  const etcd = { kind: 'silent', why: 'timeout', slow: new Map([['cp1', 'timeout']]) } as const;
  const problems = problemsOf(wellCluster({ data, etcd, needsRecovery }));
  expect(problems.find(({ cause }) => cause === 'etcd-damaged')?.hint).toContain(command);
});

test('`status` blames the minority, and advises no replacement without a majority', () => {
  const [RIGHT, WRONG, OTHER] = [dataAt(20), dataAt(20, { corrupt: [5, 1] }), dataAt(20, { corrupt: [5, 2] })];
  const exited = new Map([['cp1', { kind: 'disagreement', evidence: '' } as const]]);
  const causes = (...data: readonly ReadData[]) =>
    problemsOf(wellCluster({ data: judgeMembers(exited, withHashes(membersWith(...data)), false) })).map(
      ({ node, cause, what, hint }) => `${node} ${cause}: ${what}; ${/`(.*?)`/.exec(hint)?.[1]}`,
    );
  expect(causes(RIGHT, RIGHT, WRONG)).toEqual([
    'cp3 etcd-damaged: its data differs from that of the other members (cp1 and cp2 agree at revision 20); bootstrap nodes replace cp3',
    expect.stringMatching(/^cp1 etcd-blocked: .*; bootstrap nodes replace cp3$/),
  ]);
  expect(causes(RIGHT, WRONG, OTHER)).toEqual(
    Array(3).fill(expect.stringMatching(/etcd-disputed: .*; bootstrap recover$/)),
  );
});
