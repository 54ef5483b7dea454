import { expect, test } from 'vitest';
import { diagnose } from '../../../src/health/causes/diagnose.ts';
import { finding } from '../../../src/health/causes/table.ts';
import type { ManagedNode } from '../../../src/health/connect/managed-node.ts';
import { takeSteps } from '../../../src/rollout/take-steps.ts';
import type { CheckWithVerdict } from '../../../src/workflows/smoke-test/await-verdict.ts';
import { canBeCanary } from '../../../src/workflows/smoke-test/baseline.ts';
import { listCanaryCandidates } from '../../../src/workflows/smoke-test/canaries.ts';
import {
  filterRecordByNode,
  findFailuresSinceUnfinishedRun,
  listBlockingFailures,
  mergeBaselineWithEarlierRun,
} from '../../../src/workflows/smoke-test/earlier-runs.ts';

const KEY = 'cp1 start';
const start = (state: CheckWithVerdict['state']) => [
  { key: KEY, step: 'start', node: 'cp1', state, text: 'no' } as CheckWithVerdict,
];
const killed = { change: 'bad', nodes: ['cp1'], passed: [KEY], broken: ['old'], failures: [] };
const NOTHING = { ...killed, passed: [] };
const recorded = {
  ...killed,
  change: '',
  passed: [],
  failures: [{ key: KEY, text: 'no', change: 'bad', isFromInterruption: false }],
};
const now = (change: string) => ({
  change,
  nodes: ['cp1'],
  broken: ['old', 'new'],
  unconfirmed: [],
  untouched: [],
  hasUnknown: false,
});

test('a resumed change is compared with the cluster before its first attempt', () => {
  expect(mergeBaselineWithEarlierRun(killed, now('bad'), start('failed'))).toMatchObject({
    passed: [KEY],
    broken: ['old'],
  });
});

test('a different change is not blamed for what a killed run has broken, but must repair it', () => {
  expect(mergeBaselineWithEarlierRun(killed, now('fix'), start('failed'))).toMatchObject({
    passed: [],
    broken: ['old', 'new'],
    failures: [{ key: KEY, change: 'bad' }],
  });
});

test('a different change is blamed on a node whose unconfirmed revision is undone first', () => {
  expect(
    mergeBaselineWithEarlierRun(killed, { ...now('other'), unconfirmed: ['cp1'] }, start('failed')).passed,
  ).toEqual([KEY]);
});

test('a run with other nodes leaves the record of a worker alone', () => {
  const failures = ['w1 dns', 'node,w1,,', 'endpoint', KEY].map((key) => ({
    key,
    text: '',
    change: '',
    isFromInterruption: false,
  }));
  const record = { ...killed, nodes: ['cp1', 'w1'], passed: [KEY, 'w1 start'], failures };
  expect(filterRecordByNode(record, (node) => node === 'w1')).toMatchObject({
    nodes: ['w1'],
    passed: ['w1 start'],
    failures: failures.slice(0, 2),
  });
});

test('a quota that was added after a killed run is no failure', () => {
  expect(mergeBaselineWithEarlierRun(killed, now('fix'), start('blocked')).failures).toEqual([]);
});

test.each([
  ['passed', 0],
  ['failed', 1],
  ['blocked', 1],
] as const)('if its step is %s, %i recorded failures remain', (state, count) => {
  expect(mergeBaselineWithEarlierRun(recorded, now('fix'), start(state)).failures).toHaveLength(count);
});

test('the first worker of each group is changed alone, and the others in parallel', async () => {
  const machines = ['a1', 'a2', 'a3', 'b1', 'b2'].map(
    (name) => ({ name, node: { role: 'worker', group: name[0] } }) as ManagedNode,
  );
  const canaries = listCanaryCandidates(machines.map((machine) => ({ machine, kind: '' }))).map(([first]) => first);
  const events: string[] = [];
  const steps = machines.map(({ name }) => ({
    node: name,
    isCanary: () => canaries.includes(name),
    take: async () => {
      await events.push(name);
      events.push('done');
      return { kind: 'done' } as const;
    },
  }));
  await takeSteps(steps, new AbortController().signal, 4);
  expect(events.join(' ')).toBe('a1 done b1 done a2 a3 b2 done done done');
});

test.each([
  ['passes', 'start', 'passed', recorded, true],
  ['accepts no pod', 'start', 'blocked', NOTHING, false],
  ['starts no pod in time', 'start', 'failed', NOTHING, false],
  ['still has a recorded failure', 'dns', 'failed', recorded, false],
  ['was broken by a killed run', 'dns', 'failed', killed, false],
  ['fails a later step, which no run has caused', 'dns', 'failed', NOTHING, true],
] as const)('whether a node that %s is enough as a canary', (_, step, state, earlier, expected) =>
  expect(canBeCanary([{ key: KEY, step, node: 'cp1', state, text: '' }], earlier)).toBe(expected),
);

test('a resumed change is not blamed for what has happened on a node that it had not reached', () => {
  const broken = ['service-network,cp1,,', 'cp1 is down', 'service-network,cp2,,'];
  expect(
    mergeBaselineWithEarlierRun(killed, { ...now('bad'), broken, untouched: ['CP1'] }, start('failed')),
  ).toMatchObject({
    passed: [],
    failures: [],
    broken: broken.slice(0, 2),
  });
});

test('the recorded failure of a component ends only if all reads have succeeded', () => {
  const earlier = {
    ...NOTHING,
    failures: [{ key: 'node,w1,,', text: 'no', change: 'bad', isFromInterruption: false }],
  };
  const count = (hasUnknown: boolean) =>
    mergeBaselineWithEarlierRun(earlier, { ...now('bad'), hasUnknown }, []).failures.length;
  expect([count(true), count(false)]).toEqual([1, 0]);
});

test('a node whose test has got no response is not enough as a canary', () => {
  const check = { key: KEY, step: 'start', node: undefined, state: 'failed', text: '', isUnread: true } as const;
  expect(canBeCanary([check], NOTHING)).toBe(false);
});

test('what an unconfirmed revision has broken does not excuse a different change', () => {
  const request = { ...now('other'), broken: ['work,cp1,,', 'work,cp2,,'], unconfirmed: ['cp1'] };
  expect(mergeBaselineWithEarlierRun(killed, request, []).broken).toEqual(['work,cp2,,']);
  expect(mergeBaselineWithEarlierRun(recorded, request, []).broken).toEqual(request.broken);
});

test('a component of a canary that has failed since a killed run must recover, but does not stop the change', () => {
  const crash = (node: string) => finding('error', 'crashes', { detail: '' }, { node, component: 'kube-scheduler' });
  const problems = diagnose([crash('cp1'), crash('cp2')]);
  expect(
    mergeBaselineWithEarlierRun(killed, now('bad'), findFailuresSinceUnfinishedRun(killed, problems)).failures,
  ).toMatchObject([{ text: expect.stringContaining('cp1 kube-scheduler'), change: '' }]);
  expect(findFailuresSinceUnfinishedRun(recorded, problems)).toEqual([]);
});

test('a resumed test must get a response from an overloaded API', () => {
  const checks = start('delayed').map((check) => ({ ...check, isUnread: true }));
  expect(mergeBaselineWithEarlierRun(killed, now('bad'), checks).failures).toMatchObject([{ key: KEY, change: '' }]);
});

test.each([
  ['was recorded', { earlier: recorded, isFinishing: true }, 1],
  ['was recorded for a different change', { earlier: recorded, change: 'fix' }, 0],
  ['is on a node that this run has not selected', { earlier: NOTHING, elsewhere: recorded }, 1],
  ['has appeared after a run was killed between two nodes', {}, 1],
  ['may end with the interrupted step', { isFinishing: true }, 0],
  ['is expected until the change is complete', { postponed: ['start'] }, 0],
] as const)('whether a failure that %s keeps the change from further nodes', (_, differences, count) => {
  const usual = { earlier: killed, change: 'bad', elsewhere: NOTHING, postponed: [], isFinishing: false };
  const given = { ...usual, ...differences };
  const baseline = mergeBaselineWithEarlierRun(given.earlier, now(given.change), start('failed'));
  expect(listBlockingFailures({ ...given, baseline }, given)).toHaveLength(count);
});
