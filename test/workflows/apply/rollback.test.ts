import { expect, test } from 'vitest';
import { decideRollback, type RollbackFacts } from '../../../src/workflows/apply/rollback/decide.ts';
import { describeRollbackEnd, type RollbackEnd } from '../../../src/workflows/apply/rollback/report.ts';
import { printed } from '../../support/printed.ts';

const NODES = [
  { name: 'gpu1', isWorker: true, group: 'gpu' },
  { name: 'w2', isWorker: true, group: undefined },
  { name: 'W1', isWorker: true, group: undefined },
  { name: 'cp1', isWorker: false, group: undefined },
];
const ALL = 'gpu1 w2 W1 cp1';
const state = 'failed' as const;
const LEADER = { state, node: undefined };
const NOT_READY = { state, node: 'w1' };
const NO_PEERS = { state, node: 'W1', step: 'pod-network' } as const;
const NO_LOG = { state, node: 'W1', step: 'log' } as const;

function decide(facts: Partial<RollbackFacts>): string {
  const decision = decideRollback({
    failures: [NOT_READY],
    postponed: [],
    nodes: NODES,
    hasWorkloads: false,
    sinceTest: 'nothing',
    mustWiden: false,
    ...facts,
  });
  if (decision.kind !== 'roll-back') return decision.kind;
  return decision.nodes.concat(decision.workloads ? ['workloads'] : []).join(' ');
}

test.each<[string, Partial<RollbackFacts>, string]>([
  ['the test passes', { failures: [] }, 'stop'],
  ['the failed step could not be undone', { sinceTest: 'blocked' }, 'stop'],
  ['only packages have changed', { nodes: [] }, 'stop'],
  ['the only changed node was rolled back', { nodes: [], failures: [LEADER], sinceTest: 'rolled-back' }, 'test'],
  ['the failed node was rolled back', { failures: [{ state, node: 'w3' }], sinceTest: 'rolled-back' }, 'test'],
  ['that has not helped', { failures: [{ state, node: 'w3' }] }, ALL],
  [
    'the test after it cannot be finished',
    {
      failures: [
        { ...LEADER, state: 'delayed' },
        { ...NO_LOG, state: 'blocked' },
      ],
    },
    'stop',
  ],
  [
    'the failing node has only got a new kube-proxy',
    { failures: [{ state, node: 'w3' }], hasWorkloads: true },
    'workloads',
  ],
  ['only workloads are left', { nodes: [], hasWorkloads: true }, 'workloads'],
  ['the control plane fails at a later node', { failures: [LEADER], sinceTest: 'rolled-back' }, ALL],
  ['the control plane and a node fail', { failures: [NOT_READY, LEADER], hasWorkloads: true }, `${ALL} workloads`],
  ['a worker that has passed is not ready', { hasWorkloads: true, postponed: ['log'] }, 'W1'],
  ['its rollback has failed', { mustWiden: true }, ALL],
  ['a control-plane node is not ready', { failures: [{ state, node: 'cp1' }] }, 'cp1'],
  [
    'it could get older than kube-proxy',
    { failures: [{ state, node: 'cp1' }, NOT_READY], hasWorkloads: true },
    'W1 cp1 workloads',
  ],
  [
    'the network fails with a new flannel',
    { failures: [NO_PEERS], hasWorkloads: true, postponed: ['pod-network'] },
    'workloads',
  ],
  ['the network fails without one', { failures: [NO_PEERS] }, 'W1'],
  ['more than the network fails', { failures: [NO_PEERS, NOT_READY], hasWorkloads: true }, 'W1'],
  ['the test pod of a group fails', { failures: [NO_LOG] }, 'w2 W1'],
  ['new thresholds put a node under pressure', { failures: [{ state, node: 'w1', cause: 'node-pressure' }] }, 'w2 W1'],
  ['the test pods of two groups fail', { failures: [NO_LOG, { ...NO_LOG, node: 'gpu1' }] }, 'gpu1 w2 W1'],
  ['a step fails that needs all nodes to agree', { failures: [NO_LOG, NOT_READY], postponed: ['dns', 'log'] }, ALL],
])('the next step of a rollback if %s', (_, facts, expected) => expect(decide(facts)).toBe(expected));

const FAILURE = { key: 'a', node: 'w1', state: 'failed', text: 'w1 is not ready' } as const;

test.each<[Partial<RollbackEnd>, RegExp]>([
  [{}, /^this works again$/],
  [{ kept: ['cp1'] }, /^not rolled back, because the tests pass: cp1\nthis works again$/],
  [{ hasStoppedPods: true }, /^check these pods.*\n.*drain each node/],
  [{ remaining: [FAILURE] }, /^the rollback has not helped.*w1 is not ready/],
  [{ remaining: [{ ...FAILURE, isUnread: true }] }, /^the test after the rollback could not be finished/],
  [{ last: 'nothing' }, /^packages that have passed/],
  [{ last: 'rejected' }, /^keep that part of the change/],
  [{ last: 'incomplete' }, /`bootstrap apply --skip-work-checks`$/],
  [{ last: 'kept' }, /^$/],
])('the end of a rollback with %j is reported as %s', (end, expected) => {
  const { lines, hint = [] } = describeRollbackEnd({
    last: 'tested',
    remaining: [],
    kept: [],
    hasStoppedPods: false,
    ...end,
  });
  expect(printed(lines.concat(hint).join('\n'))).toMatch(expected);
});
