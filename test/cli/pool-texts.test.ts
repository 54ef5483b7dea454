import { describe, expect, test } from 'vitest';
import { statusData } from '../../src/cli/commands/status.ts';
import { createColors } from '../../src/cli/io.ts';
import { planText } from '../../src/cli/output/plan-text.ts';
import { statusText } from '../../src/cli/output/status-text.ts';
import { judgeUnlisted } from '../../src/health/checks/status/pools.ts';
import { statusOf } from '../../src/health/checks/status/status-of.ts';
import type { Node } from '../../src/kubernetes/api/objects.ts';
import { planChanges } from '../../src/rollout/plan/has-changes.ts';
import { emptyPlan } from '../../src/rollout/plan/make-plan.ts';
import { type DesiredPool, poolLabels } from '../../src/rules/pools.ts';
import { NOW, wellCluster } from '../support/status-fixtures.ts';

const IO = { columns: 400, color: createColors(false) };

const poolWith = (kubelet: string): DesiredPool => ({
  name: 'pool1',
  values: { version: 'v1.36.2', kubelet, machine: 'a', endpoint: 'a', trust: 'a', signer: 'a', secrets: undefined },
});
const CURRENT = poolLabels(poolWith('new'));
const OUTDATED = poolLabels(poolWith('old'));

function node(name: string, labels = {}, downMinutes?: number, message = 'Kubelet stopped posting node status.'): Node {
  const lastTransitionTime = new Date(NOW - (downMinutes ?? 0) * 60_000).toISOString();
  const status = downMinutes === undefined ? 'True' : 'Unknown';
  return {
    metadata: { name, labels },
    status: { conditions: [{ type: 'Ready', status, message, lastTransitionTime }] },
  };
}

const judge = (nodes: readonly Node[]) => judgeUnlisted(nodes, new Map([['pool1', poolWith('new')]]));
const statusWith = (...nodes: readonly Node[]) => statusOf(wellCluster({ unlisted: judge(nodes) }), [], NOW);

describe('`status`', () => {
  test('shows a pool in one line, and outdated workers as a note', () => {
    const status = statusWith(node('w1', CURRENT), node('w2', OUTDATED), node('w3', OUTDATED, 1), node('old'));
    const text = statusText(status, IO);
    expect(text).toContain('3 control-plane nodes, 4 workers');
    expect(text).toContain('\npool  pool1: 2 of 3 ready, 2 outdated (kubelet settings)\n');
    expect(text).toContain('\nother nodes  old: 1 of 1 ready, settings unknown');
    expect(text).toContain('`bootstrap nodes replace --group pool1 --with PROGRAM`');
    expect(statusData(status)).toMatchObject({
      ok: true,
      pools: [{ name: 'pool1', workers: 3, ready: 2, outdated: 2, unknown: 0, reasons: ['kubelet'] }],
      unlistedNodes: [{ poolState: 'current' }, { poolState: 'outdated' }, { ready: false }, { poolState: 'unknown' }],
    });
  });

  test('gives no advice for current workers, or for those of earlier releases', () => {
    expect(statusText(statusWith(node('w1', CURRENT), node('old')), IO)).not.toMatch(/outdated|replace/);
  });

  test.each([
    ['four minutes', node('w1', CURRENT, 4.9), 0],
    ['five minutes', node('w1', CURRENT, 5), 1],
    ['an hour, in no pool', node('w1', {}, 60), 1],
    [
      'an hour without any status',
      { metadata: { name: 'w1', creationTimestamp: new Date(NOW - 3.6e6).toISOString() } },
      1,
    ],
    ['an hour without a pod network, which has its own problem', node('w1', {}, 60, 'NetworkPluginNotReady'), 0],
  ])('a Node that has not been ready for %s', (_, object, count) => {
    const { problems } = statusWith(object);
    expect(problems).toHaveLength(count);
    for (const problem of problems) {
      expect(problem).toMatchObject({ severity: 'error', node: 'w1', action: undefined });
      expect(problem.hint).toContain('delete node w1`');
      expect(problem.hint).not.toMatch(/ssh|journalctl/i);
    }
  });

  test('reports a thousand Nodes that are down as one problem', () => {
    const status = statusWith(...Array.from({ length: 1000 }, (_, i) => node(`w${i}`, OUTDATED, 10)));
    expect(status.problems).toMatchObject([
      {
        message: expect.stringContaining('1000 Nodes (pool pool1) have not been ready for at least 10 minutes'),
        hint: expect.stringContaining('nodes replace --group pool1'),
      },
    ]);
    expect(statusText(status, IO).split('\n').length).toBeLessThan(20);
  });
});

test('a plan names outdated pools also with --quiet, but they are no change', () => {
  const plan = { ...emptyPlan('prod'), unchecked: [], pools: judge([node('w1', OUTDATED)]).pools };
  expect(planChanges(plan)).toBe(false);
  expect(planText(plan, IO)).toMatch(/^pool +pool1: 1 of 1 ready, 1 outdated .*nodes replace --group pool1/);
  expect(planText(plan, { ...IO, quiet: true })).toMatch(/^nothing to do.*outdated workers of pool1$/);
});
