import { setImmediate } from 'node:timers/promises';
import { expect, test } from 'vitest';
import { emptyPlan } from '../../../src/rollout/plan/make-plan.ts';
import { rejectUnreachable } from '../../../src/session/connections.ts';
import { BootstrapError } from '../../../src/util/errors.ts';
import { planTasks } from '../../../src/workflows/apply/plan.ts';
import { definePhase } from '../../../src/workflows/apply/task.ts';

test('if several nodes are all unreachable, each one is reported', () => {
  const away = (node: string) => new BootstrapError('unreachable', 'no route to host', { node });
  expect(() => rejectUnreachable([away('node01')])).toThrow('node01: no route to host');
  expect(() => rejectUnreachable([away('node01'), away('node02')])).toThrow(
    '2 nodes cannot be reached\n  node01: no route to host\n  node02: no route to host',
  );
});

test('only the first checks run while the endpoint is probed, so that large addons cannot make the probe time out', async () => {
  const events: string[] = [];
  const task = (name: string) => () => void events.push(name);
  const slowCheck = async () => {
    await setImmediate();
    events.push('probe ends');
  };
  const controlPlane = { plan: emptyPlan('test'), nodes: [], survey: { nodes: new Map() } } as never;
  const phases = [
    definePhase('check', [task('preflight')]),
    definePhase('prepare', [task('addons')]),
    definePhase('control-plane', [{ planNodes: async () => ({ controlPlane, slowCheck }) }]),
  ];
  const run = { step: (_title: string, work: () => unknown) => work() };
  const connections = { names: [], controlPlane: [], workers: [] };
  const input = { state: { end: () => {} }, config: { cluster: {} }, chosen: new Set(), generations: {}, connections };

  await planTasks(run as never, input as never, phases);

  expect(events).toEqual(['preflight', 'probe ends', 'addons']);
});
