import { describe, expect, test } from 'vitest';
import { trackHeartbeats } from '../../../src/health/readiness/heartbeat.ts';
import { type HeartbeatFacts, hasValidLease, judgeKubelet } from '../../../src/health/readiness/kubelet.ts';
import { judgeNode, type NodeHealthFacts } from '../../../src/health/readiness/node.ts';
import { BootstrapError } from '../../../src/util/errors.ts';
import { known } from '../../../src/util/fact.ts';
import { pendingText } from '../../../src/util/failed-check.ts';

/** The clock of the node, years away from that of this machine. */
const clock = Date.parse('2001-01-01T00:00:00Z');
const ago = (seconds: number) => new Date(clock - seconds * 1000).toISOString();
const renewed = (seconds: number, spec = {}) => known({ spec: { renewTime: ago(seconds), ...spec } });
const unread = { isKnown: false, error: new BootstrapError('unreachable', 'no response') } as const;

describe('a kubelet', () => {
  test.each<[string, HeartbeatFacts, string, boolean]>([
    ['has just renewed its Lease', { lease: renewed(20), clock }, 'reporting', true],
    ['has missed a renewal', { lease: renewed(21), clock }, 'late', true],
    ['has a Lease that is about to expire', { lease: renewed(40), clock }, 'late', true],
    ['has an expired Lease', { lease: renewed(41), clock }, 'silent', false],
    ['has a longer Lease', { lease: renewed(90, { leaseDurationSeconds: 120 }), clock }, 'late', true],
    ['has a shorter Lease', { lease: renewed(16, { leaseDurationSeconds: 15 }), clock }, 'silent', false],
    ['has no Lease', { lease: known(undefined), clock }, 'no-lease', false],
    ['has a Lease without a time', { lease: known({}), clock }, 'no-lease', false],
    ['has a Lease that cannot be read', { lease: unread, clock }, 'unknown', false],
    ['has an unknown clock', { lease: renewed(0) }, 'awaited', false],
    ['has not renewed since an earlier read', { lease: renewed(0), earlierRenewal: ago(0) }, 'awaited', false],
    ['has renewed since an earlier read', { lease: renewed(900), earlierRenewal: ago(910), clock }, 'reporting', true],
    ['has got its first Lease', { lease: renewed(0), earlierRenewal: '' }, 'reporting', true],
    ['has renewed before it got new files', { lease: renewed(6), clock, maxAgeMs: 5000 }, 'awaited', false],
    ['has renewed since it got new files', { lease: renewed(5), clock, maxAgeMs: 5000 }, 'reporting', true],
  ])('that %s', (_, evidence, kind, isValid) => {
    const verdict = judgeKubelet(evidence);
    expect([verdict.kind, hasValidLease(verdict)]).toEqual([kind, isValid]);
  });

  test('is silent for a time that its own clock measures', () => {
    expect(judgeKubelet({ lease: renewed(50), clock })).toEqual({ kind: 'silent', ageMs: 50_000 });
  });

  test('reports after a restart only when its Lease differs from the first one that was read', () => {
    const { add } = trackHeartbeats();
    const kinds = [unread, renewed(10), renewed(10), unread, renewed(0)].map((lease) => add(lease).kind);
    expect(kinds).toEqual(['unknown', 'awaited', 'awaited', 'unknown', 'reporting']);
  });
});

describe('a node', () => {
  const down = (component: string) => [{ component, code: 'unhealthy', message: 'is down' } as const];
  const awaited = { kind: 'awaited' } as const;
  const stable = (ms: number, ...components: string[]) => ({ components, ms, requiredMs: 5000 });
  const object = (status: string, bootID: string) => ({
    bootId: 'new',
    object: known({ status: { conditions: [{ type: 'Ready', status }], nodeInfo: { bootID } } }),
  });
  const NO_RENEWAL = 'kubelet: has not renewed its Lease since its restart';
  const NOT_READY = 'the kubelet has not reported to the API that the node is ready';

  test.each<[string, Partial<NodeHealthFacts>]>([
    ['its processes work', {}],
    ['it has a new boot ID', { bootIds: { before: 'a', now: 'b' } }],
    ['its kubelet reports again', { heartbeat: { kind: 'reporting' }, stability: stable(5000, 'kubelet') }],
    ['a pod works after several crashes', { isCrashLoop: true }],
    ['its Node is ready since the reboot', { registration: object('True', 'new') }],
  ])('is back if %s', (_, evidence) => expect(judgeNode({ failures: [], ...evidence })).toEqual({ kind: 'good' }));

  test.each<[string, Partial<NodeHealthFacts>, string[]]>([
    ['it has its old boot ID', { bootIds: { before: 'a', now: 'a' } }, ['the machine has not restarted yet']],
    ['a pod is down', { failures: down('etcd'), stability: stable(0, 'etcd') }, ['etcd: is down']],
    ['its kubelet is down', { failures: down('kubelet'), heartbeat: awaited }, ['kubelet: is down']],
    ['its kubelet has not reported', { heartbeat: awaited, stability: stable(0, 'kubelet') }, [NO_RENEWAL]],
    ['its kubelet and a pod fail', { failures: down('etcd'), heartbeat: awaited }, [NO_RENEWAL, 'etcd: is down']],
    ['its Lease is gone', { heartbeat: { kind: 'no-lease' } }, [NO_RENEWAL]],
    [
      'its Lease is unknown',
      { heartbeat: { kind: 'unknown', reason: '' } },
      ['kubelet: its Lease cannot be read from any API server'],
    ],
    [
      'its kubelet has only just started',
      { stability: stable(4999, 'kubelet') },
      ['kubelet: is healthy; that must last 5 s'],
    ],
    ['a pod has only just started', { stability: stable(0, 'default/web') }, ['default/web: runs; that must last 5 s']],
    ['its Node is ready from before the reboot', { registration: object('True', 'old') }, [NOT_READY]],
    ['its Node is not ready', { registration: object('False', 'new') }, [NOT_READY]],
    ['it has no Node', { registration: { object: known(undefined), bootId: 'new' } }, [NOT_READY]],
    ['its Node has no status yet', { registration: { object: known({}), bootId: 'new' } }, [NOT_READY]],
    ['its Node has no boot ID yet', { registration: { object: known({ status: {} }), bootId: 'new' } }, [NOT_READY]],
    ['its Node is unknown', { registration: { object: unread, bootId: 'new' } }, ['no response']],
  ])('is awaited if %s', (_, evidence, texts) => {
    const verdict = judgeNode({ failures: [], ...evidence });
    expect(verdict.kind === 'pending' && verdict.pending.map(pendingText)).toEqual(texts);
  });

  test('has failed if a pod is down after too many crashes', () => {
    const failures = down('etcd');
    expect(judgeNode({ failures, isCrashLoop: true, heartbeat: awaited })).toEqual({
      kind: 'failed',
      pending: failures,
    });
  });
});
