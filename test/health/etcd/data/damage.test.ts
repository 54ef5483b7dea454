import { utimesSync } from 'node:fs';
import { expect, onTestFinished, test } from 'vitest';
import { type ReadData, withHashes } from '../../../../src/health/etcd/data/compare.ts';
import { reportIn } from '../../../../src/health/etcd/data/damage.ts';
import { judgeMembers } from '../../../../src/health/etcd/data/verdict.ts';
import { recorded } from '../../../recorded/recorded.ts';
import { dataAt, membersWith } from '../../../support/data-fixtures.ts';
import { etcdExits, problemsOf } from '../../../support/incident-fixtures.ts';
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

function nodeAfter(stderr: string) {
  const box = nodeWithData();
  box.write(LOG, stderr.replace(/^(?=.)/gm, '2026-12-29T06:55:04.165534000Z stderr F '));
  return box;
}

async function reportAfter(stderr: string, isOld = false) {
  const box = nodeAfter(stderr);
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

test.each(['3.4.23', '3.5.30', '3.6.13', '3.7.5'])(
  'damaged data is recognized in the log of etcd %s',
  async (version) => {
    const found = await Promise.all(DAMAGES.map((situation) => damageAfter(version, situation)));
    expect(found).toEqual(DAMAGES.map((situation) => situation.split(':')[0]));
  },
);

test.each([
  'database: it has only one page',
  'database: it is empty',
  'database: it is missing',
  'database: it is older than the log',
  'database: a byte of both headers has changed',
  'database: a byte of a member has changed',
  'database: the ID of a member has changed',
  'database: a byte of the cluster version has changed',
  'database: two bytes of a key have changed',
  'log: it is empty',
  'log: it ends after its second record',
  'log: a record cannot be decoded',
  'log: a record has an unknown type',
  'log: an entry has become metadata',
  'log: an entry has become a snapshot record',
  'log: the second of three files is missing',
  'log: it is missing, in a cluster of three',
  'outdated: the log is truncated, in a cluster of three',
  'disagreement: a byte of a value has changed, in a cluster of three',
])('the crash of etcd 3.7 is recognized: %s', async (situation) => {
  expect(await damageAfter('3.7.5', situation)).toBe(situation.split(':')[0]);
});

test('a nil dereference is damage only in the function of etcd that needs the start of the log', async () => {
  const { stderr } = recorded('etcd-3.7.5', 'log: it is empty');
  const callee = 'go.etcd.io/etcd/server/v3/etcdserver.bootstrapCluster(...)';
  expect(await reportAfter(stderr.replace('[running]:', `[running]:\n${callee}`))).toBeUndefined();
});

test('a record that etcd cannot decode is damage while it reads its log, but not while it applies an entry', async () => {
  expect(await damageAfter('3.6.18', 'log: an entry has become a snapshot record')).toBe('log');
  expect(await damageAfter('3.7.3', 'its log has entries of 3.5')).toBeUndefined();
});

test('if etcd 3.7 panics on log entries of 3.5, `status` advises a newer image, and no replacement', async () => {
  const box = nodeAfter(recorded('etcd-3.7.3', 'its log has entries of 3.5').stderr);
  const logs = new Map([['etcd', await box.agent().logs('etcd', 5, 'fatal')]]);
  const problem = problemsOf(wellCluster(etcdExits('', { logs }))).find(({ component }) => component === 'etcd');
  expect(problem?.message).toContain('unmarshal should never fail');
  expect(problem?.hint).toMatch(/before 3\.7\.4, its data is intact, .*: remove spec\.etcd\.local\.imageTag/);
  expect(problem?.hint).not.toMatch(/replace|recover/);
});

test('other crashes are no damage, and neither is a crash from before the data was repaired', async () => {
  expect(await damageAfter('3.6.13', 'it may not read its database')).toBeUndefined();
  expect(await damageAfter('3.6.13', 'its address is missing')).toBeUndefined();
  expect(await damageAfter('3.6.18', 'its data is of 3.7')).toBeUndefined();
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
      ({ node, cause, message, hint }) => `${node} ${cause}: ${message}; ${/`(.*?)`/.exec(hint)?.[1]}`,
    );
  expect(causes(RIGHT, RIGHT, WRONG)).toEqual([
    'cp3 etcd-damaged: its data differs from that of the other members (cp1 and cp2 agree at revision 20); bootstrap nodes replace cp3',
    expect.stringMatching(/^cp1 etcd-blocked: .*; bootstrap nodes replace cp3$/),
  ]);
  expect(causes(RIGHT, WRONG, OTHER)).toEqual(
    Array(3).fill(expect.stringMatching(/etcd-disputed: .*; bootstrap recover$/)),
  );
});
