import { assert, describe, expect, test } from 'vitest';
import { diagnose } from '../../../src/health/causes/diagnose.ts';
import { finding } from '../../../src/health/causes/table.ts';
import { parseTestRecord, type TestRecord } from '../../../src/health/checks/smoke-test-record.ts';
import {
  addBaselineOfNode,
  filterRecordByNode,
  findFailuresSinceUnfinishedRun,
  listBlockingFailures,
  mergeBaselineWithEarlierRun,
  mergeTestRecords,
  selectBaselineOfNode,
  withoutBaseline,
} from '../../../src/workflows/smoke-test/earlier-runs.ts';
import type { Step } from '../../../src/workflows/smoke-test/steps/steps.ts';
import type { CheckOutcome } from '../../../src/workflows/smoke-test/verdict.ts';

const CHANGE = '3f9a1c0b7d2e4a56';
const OTHER_CHANGE = '0d41e7aa52c9b813';

/**
 * Values of the annotation `bootstrap/smoke-test`, with the fields, their order and the keys of each release, but only some of the
 * steps. Releases before 0.4.0 store none.
 */
const STORED = [
  {
    releases: '0.4.0',
    killed:
      '{"change":"3f9a1c0b7d2e4a56","nodes":["cp1","w1"],"broken":["unreachable,w2,,","w2 is down","unknown"],"firstSights":{"cp1":{"isReady":true,"allocatable":{"pods":"110"},"hasNetworkPolicy":false},"w1":{"isReady":true,"allocatable":{"pods":"110"},"hasNetworkPolicy":false}},"passed":["endpoint","cp1 system-pods","cp1 start","cp1 dns","w1 start","w1 dns"],"failures":[]}',
    failed:
      '{"change":"","nodes":["w1"],"passed":[],"broken":[],"failures":[{"key":"w1 dns","text":"w1: DNS for a new Service: no response","change":"3f9a1c0b7d2e4a56"},{"key":"node,w1,,disk space","text":"w1: it is short of disk space","change":"3f9a1c0b7d2e4a56"}],"firstSights":{}}',
  },
  {
    releases: '0.5.0 and 0.6.0',
    killed:
      '{"change":"3f9a1c0b7d2e4a56","nodes":["cp1","w1"],"broken":["unreachable,w2,,","w2 is down","unknown"],"firstSights":{"cp1":{"isReady":true,"allocatable":{"pods":"110"},"hasNetworkPolicy":false,"lostPeers":["w2"]},"w1":{"isReady":true,"allocatable":{"pods":"110"},"hasNetworkPolicy":false,"lostPeers":["w2"]}},"passed":["endpoint","w3 api-service","cp1 existing-token","cp1 start","cp1 dns","w1 start","w1 dns"],"failures":[]}',
    failed:
      '{"change":"","nodes":["w1"],"passed":[],"broken":[],"failures":[{"key":"w1 dns","text":"w1: DNS for a new Service: no response","change":"3f9a1c0b7d2e4a56"},{"key":"stopped-pods,w1","text":"w1: the restart has stopped running pods: shop/web (Evicted)","change":"3f9a1c0b7d2e4a56"}],"firstSights":{}}',
  },
];

/** All of these releases store this before their first test. */
const BEFORE_FIRST_TEST = '{"change":"","nodes":[],"passed":[],"broken":[],"failures":[]}';

function read(annotation: string): TestRecord {
  const record = parseTestRecord({ metadata: { annotations: { 'bootstrap/smoke-test': annotation } } });
  assert(record);
  return record;
}

const check = (node: string, step: Step, state: CheckOutcome['state']): CheckOutcome => ({
  key: `${node} ${step}`,
  node,
  step,
  state,
  text: 'no response',
});

type Request = Parameters<typeof mergeBaselineWithEarlierRun>[1];

function startRun(earlier: TestRecord, checks: readonly CheckOutcome[], request: Partial<Request> = {}) {
  const usual = {
    change: CHANGE,
    nodes: ['cp1', 'w1'],
    broken: [],
    unconfirmed: [],
    untouched: [],
    hasUnknown: false,
  };
  return mergeBaselineWithEarlierRun(earlier, { ...usual, ...request }, checks);
}

function listBlocking(baseline: TestRecord, postponed: readonly Step[] = [], isFinishing = false) {
  const elsewhere = read(BEFORE_FIRST_TEST);
  return listBlockingFailures({ baseline, elsewhere, postponed }, { isFinishing }).map(({ key }) => key);
}

const crash = (node: string) => finding('error', 'crashes', { detail: '' }, { node, component: 'kubelet' });
const isWorker = (node: string) => node === 'w1';
const NO_DNS = check('w1', 'dns', 'failed');

describe.each(STORED)('after a killed run of $releases', ({ killed }) => {
  const earlier = read(killed);

  test('the same change stores the same record again', () => {
    const { change, nodes, broken, firstSights = {} } = earlier;
    expect(JSON.stringify(startRun(earlier, [], { change, nodes, broken, firstSights }))).toBe(killed);
  });

  test('a run without the worker keeps what is known about it', () => {
    const ofWorker = filterRecordByNode(earlier, isWorker);
    expect(ofWorker).toMatchObject({ nodes: ['w1'], passed: ['w1 start', 'w1 dns'] });
    expect(Object.keys(ofWorker.firstSights ?? {})).toEqual(['w1']);

    const ofOthers = filterRecordByNode(earlier, (node) => !isWorker(node));
    expect(mergeTestRecords(ofOthers, ofWorker)).toEqual(earlier);
  });

  test('the endpoint belongs to the control plane as a whole', () => {
    expect(filterRecordByNode(earlier, (node) => node === '').passed).toEqual(['endpoint']);
  });

  test('only a step that passed before, and fails now, is blamed on its change', () => {
    const checks = [NO_DNS, check('w1', 'log', 'failed'), check('cp1', 'dns', 'blocked')];
    expect(startRun(earlier, checks, { change: OTHER_CHANGE, untouched: ['w1'] })).toMatchObject({
      passed: [],
      failures: [{ key: 'w1 dns', text: 'w1: DNS for a new Service: no response', change: CHANGE }],
    });
  });

  test('a step that gets no response must pass later, but does not stop the change', () => {
    const baseline = startRun(earlier, [{ ...check('w1', 'dns', 'delayed'), isUnread: true }]);
    expect(baseline.failures).toMatchObject([{ key: 'w1 dns', change: '' }]);
    expect(listBlocking(baseline)).toEqual([]);
  });

  test('the same change stops at a new failure, unless the rest of the change may end it', () => {
    const endpoint = { ...NO_DNS, key: 'endpoint', step: 'endpoint', node: undefined } as const;
    const baseline = startRun(earlier, [endpoint, NO_DNS]);
    expect(listBlocking(baseline)).toEqual(['endpoint', 'w1 dns']);
    expect(listBlocking(baseline, ['log', 'dns'])).toEqual(['endpoint']);
    expect(listBlocking(baseline, ['endpoint'])).toEqual(['w1 dns']);
    expect(listBlocking(baseline, [], true)).toEqual([]);
  });

  test.each([
    ['this release', (text: string) => text],
    ['an earlier release', (text: string) => text.replace(',"isFromInterruption":true', '')],
  ])('such a failure is still excused if %s was killed again, but not after a different change', (_, convert) => {
    const killedAgain = read(convert(JSON.stringify(startRun(earlier, [NO_DNS]))));
    expect(listBlocking(startRun(killedAgain, [NO_DNS]), [], true)).toEqual([]);

    const afterOther = startRun(killedAgain, [NO_DNS], { change: OTHER_CHANGE });
    expect(listBlocking(startRun(afterOther, [NO_DNS]), [], true)).toContain('w1 dns');
  });

  test('a failure that a test has reported is not excused, although its step has passed before', () => {
    const failures = [{ key: 'w1 dns', text: '', change: CHANGE, isFromInterruption: false }];
    const stored = read(JSON.stringify({ ...earlier, failures }));
    expect(listBlocking(startRun(stored, [NO_DNS]), [], true)).toEqual(['w1 dns']);
  });

  test('a run that ends leaves only its failures, and no longer excuses them', () => {
    const failures = [{ key: 'w1 dns', text: expect.any(String), change: CHANGE, isFromInterruption: false }];
    const expected = { change: '', nodes: ['w1'], passed: [], broken: [], failures };
    expect(withoutBaseline(startRun(earlier, [NO_DNS]))).toEqual(expected);
  });

  test('the same change is not blamed on a node that it had not reached', () => {
    const crashes = findFailuresSinceUnfinishedRun(earlier, diagnose([crash('w1')]));
    const excused = ['component,w1,kubelet,', 'w1 is down', 'w2 is down'];
    const broken = [...excused, 'cp1 is down'];
    const baseline = startRun(earlier, [NO_DNS, ...crashes], { untouched: ['w1', 'w3'], broken });
    expect(baseline).toMatchObject({ broken: excused, failures: [] });
    expect(baseline.passed).not.toContain('w1 dns');
  });

  test('a different change gets the earlier baseline only on the node whose revision is undone', () => {
    const crashes = findFailuresSinceUnfinishedRun(earlier, diagnose([crash('w1')]));
    const checks = [NO_DNS, check('cp1', 'dns', 'failed'), check('cp1', 'start', 'passed'), ...crashes];
    const request = { change: OTHER_CHANGE, unconfirmed: ['w1'], broken: ['w1 is down', 'cp1 is down'] };
    expect(startRun(earlier, checks, request)).toMatchObject({
      passed: ['cp1 start', 'w1 dns'],
      broken: ['cp1 is down'],
    });
  });

  test('the components of its canaries and of the control plane must recover, but no change is blamed', () => {
    const rights = { user: 'a', action: 'create pods', role: 'a' };
    const noRights = finding('error', 'rights-missing', rights, { component: 'kube-controller-manager' });
    const checks = findFailuresSinceUnfinishedRun(earlier, diagnose([crash('w1'), crash('w3'), noRights]));
    const { failures } = startRun(earlier, checks);
    expect(Object.fromEntries(failures.map(({ key, change }) => [key, change]))).toEqual({
      'component,w1,kubelet,': '',
      'work,,kube-controller-manager,a': '',
    });
  });
});

describe.each(STORED)('after a failed run of $releases', ({ failed }) => {
  const earlier = read(failed);
  const [ofStep, ofNode] = earlier.failures;

  test('a run without the worker keeps its failures, and does not spread the change', () => {
    const ofOthers = filterRecordByNode(earlier, (node) => !isWorker(node));
    const elsewhere = filterRecordByNode(earlier, isWorker);
    expect(mergeTestRecords(ofOthers, elsewhere)).toEqual(earlier);

    const session = { baseline: startRun(ofOthers, []), elsewhere, postponed: [] };
    expect(listBlockingFailures(session, { isFinishing: true })).toEqual(earlier.failures);
  });

  test('a step that still fails stops only the same change', () => {
    const checks = [check('w1', 'start', 'passed'), NO_DNS];
    expect(startRun(earlier, checks).failures).toEqual([ofStep]);
    expect(listBlocking(startRun(earlier, checks), ['dns'], true)).toEqual(['w1 dns']);
    expect(listBlocking(startRun(earlier, checks, { change: OTHER_CHANGE }))).toEqual([]);
  });

  test('a failure ends if its step passes, or if its problem is known to be gone', () => {
    const checks = [check('w1', 'dns', 'passed')];
    expect(startRun(earlier, checks).failures).toEqual([]);
    expect(startRun(earlier, checks, { hasUnknown: true }).failures).toEqual([ofNode]);
    expect(startRun(earlier, checks, { broken: [ofNode?.key ?? ''] }).failures).toEqual([ofNode]);
  });

  test('a problem that has appeared since then is not blamed on any change', () => {
    expect(findFailuresSinceUnfinishedRun(earlier, diagnose([crash('w1')]))).toEqual([]);
    expect(startRun(earlier, [], { unconfirmed: ['w1'], broken: ['w1 is down'] }).broken).toEqual(['w1 is down']);
  });
});

test('a run that was killed during its first test leaves nothing to blame', () => {
  const earlier = filterRecordByNode(read(BEFORE_FIRST_TEST), () => true);
  expect(startRun(earlier, [NO_DNS])).toMatchObject({ passed: [], failures: [] });
});

describe('the stored baseline of a node', () => {
  const none = read(BEFORE_FIRST_TEST);
  const passed = ['endpoint', 'W1 dns', 'w2 dns'];
  const broken = ['work,,kube-scheduler,', 'w1 is down', 'w2 is down'];
  const failures = [{ key: 'W1 start', text: '', change: CHANGE, isFromInterruption: false }];
  const store = () => selectBaselineOfNode({ ...none, nodes: ['W1', 'w2'], passed, broken, failures }, 'W1');

  test('has the state of that node and of the control plane, and no failures', () => {
    expect(store()).toMatchObject({
      nodes: ['W1'],
      passed: ['endpoint', 'W1 dns'],
      broken: ['work,,kube-scheduler,', 'w1 is down'],
      failures: [],
    });
  });

  test('makes later problems of that node and of the control plane new, but not those of other nodes', () => {
    const now = {
      ...none,
      passed: ['endpoint', 'W1 log'],
      broken: ['w1 is down', 'node,w1,,', 'unknown', 'node,w3,,'],
    };
    expect(addBaselineOfNode(now, 'w1', store(), false)).toMatchObject({
      passed: ['endpoint', 'W1 log', 'W1 dns'],
      broken: ['w1 is down', 'node,w3,,'],
    });
  });
});
