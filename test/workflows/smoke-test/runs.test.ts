import { beforeEach, expect, test } from 'vitest';
import { finding } from '../../../src/health/causes/table.ts';
import { blockedOutcome, failedOutcome, type Step } from '../../../src/workflows/smoke-test/steps/steps.ts';
import { apply, type ScriptedCluster, scriptCluster } from './scripted-cluster.ts';

let cluster: ScriptedCluster;
beforeEach(() => {
  cluster = scriptCluster();
});

const has = (node: string, settings = 'new') => cluster.settings.get(node) === settings;
const listNodesWith = (settings: string) => [...cluster.settings.keys()].filter((node) => has(node, settings));

function breakStep(broken: Step, isBrokenOn: (node: string) => boolean, outcome = failedOutcome('no response')) {
  cluster.outcomeOf = (node, step) => (step === broken && isBrokenOn(node) ? outcome : undefined);
}

const SUCCESS = { error: '', rolledBack: [] };
const failure = (text: string, rolledBack: readonly string[]) => ({ error: expect.stringContaining(text), rolledBack });

test('a canary that fails is rolled back, and the node before it keeps the change', async () => {
  breakStep('dns', (node) => node === 'w1' && has(node));
  expect(await apply(cluster, 'new')).toEqual(failure('this works again', ['w1']));
  expect(listNodesWith('new')).toEqual(['cp1']);
  expect(cluster.record).toBeUndefined();
});

test('a step that failed before the change causes no rollback', async () => {
  breakStep('log', () => true);
  expect(await apply(cluster, 'new')).toEqual(SUCCESS);
});

test('a quota that denies the test pod during the run causes no rollback', async () => {
  breakStep('admission', () => has('w1'), { ...blockedOutcome('exceeded quota'), component: 'kube-apiserver' });
  expect(await apply(cluster, 'new')).toEqual(SUCCESS);
});

test('the next worker replaces a canary that has become full', async () => {
  cluster.outcomeOf = (node, step) => {
    if (node === 'w1' && step === 'scheduling' && has(node)) return blockedOutcome('Too many pods');
    return node === 'w2' && step === 'start' && has(node) ? failedOutcome('no sandbox') : undefined;
  };
  expect(await apply(cluster, 'new')).toEqual(failure('no sandbox', ['w2']));
});

test('a worker without a test pod that loses a Service is rolled back alone, at the end', async () => {
  breakStep('api-service', (node) => node === 'w2' && has(node));
  expect(await apply(cluster, 'new')).toEqual(failure('w2: the Service of the API', ['w2']));
  expect(listNodesWith('new')).toEqual(['cp1', 'w1', 'w3']);
});

test('a canary that starts no pod in the last test is rolled back with its group', async () => {
  breakStep('start', (node) => node === 'w1' && has('w3'));
  expect(await apply(cluster, 'new')).toEqual(failure('w1: start of a new pod', ['w3', 'w2', 'w1']));
});

test('all nodes are rolled back if the scheduler makes no decision in the last test', async () => {
  breakStep('scheduling', () => has('w3'), { ...failedOutcome('no decision'), component: 'kube-scheduler' });
  expect(await apply(cluster, 'new')).toEqual(failure('no decision', ['w3', 'w2', 'w1', 'cp1']));
});

test.each([
  ['causes no rollback without', false, SUCCESS],
  ['causes a rollback after', true, failure('short of memory', ['w1'])],
])('memory pressure %s new eviction thresholds', async (_, hasNewThresholds, expected) => {
  const pressure = finding('warning', 'node-pressure', { resource: 'memory' }, { node: 'w1' });
  cluster.findings = () => (has('w1') ? [pressure] : []);
  expect(await apply(cluster, 'new', { hasNewThresholds })).toEqual(expected);
});

test('a worker whose kubelet rejects a running pod is rolled back', async () => {
  let isRejected = false;
  cluster.podFailure = (node) => {
    isRejected ||= has('w2');
    return node === 'w2' && isRejected ? 'NodeAffinity' : undefined;
  };
  expect(await apply(cluster, 'new')).toEqual(failure('check these pods', ['w2']));
  expect(listNodesWith('new')).toEqual(['cp1', 'w1']);
});

test('a node that a killed run has broken, and not confirmed, is rolled back by the next run', async () => {
  breakStep('dns', (node) => node === 'w1' && has(node));
  await apply(cluster, 'new', { killedAfter: 'installing w1' });
  expect(await apply(cluster, 'new')).toEqual(failure('DNS for a new Service', ['w1']));
  expect(listNodesWith('new')).toEqual(['cp1']);
});

test('a node that a killed run has broken, and confirmed, keeps the change, which no further node gets', async () => {
  breakStep('api-service', (node) => node === 'w2' && has(node));
  await apply(cluster, 'new', { killedAfter: 'confirming w2' });
  expect(await apply(cluster, 'new')).toEqual(failure('no further node gets it', []));
  expect(listNodesWith('new')).toEqual(['cp1', 'w1', 'w2']);
});

test('a failure that has outlasted a rollback fails a different change, but does not roll it back', async () => {
  let isBroken = false;
  breakStep('dns', (node) => {
    isBroken ||= has('w1');
    return node === 'w1' && isBroken;
  });
  expect(await apply(cluster, 'new')).toEqual(failure('the rollback has not helped', ['w1', 'cp1']));
  expect(await apply(cluster, 'other')).toEqual(failure('has failed since an earlier change', []));
  expect(listNodesWith('other')).toHaveLength(4);
});
