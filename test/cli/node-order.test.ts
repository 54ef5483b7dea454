import { setImmediate as nextTurn } from 'node:timers/promises';
import { describe, expect, test } from 'vitest';
import { createColors } from '../../src/cli/io.ts';
import { planText } from '../../src/cli/output/plan-text.ts';
import { chosenNodes } from '../../src/directory/select-nodes.ts';
import { type ManagedNode, readReachable } from '../../src/health/connect/managed-node.ts';
import { takeSteps } from '../../src/rollout/take-steps.ts';
import { BootstrapError } from '../../src/util/errors.ts';
import { inOrderOf } from '../../src/util/order.ts';
import { nodeWith, planOf } from '../support/plan-fixtures.ts';
import { clusterOf, render, specOf } from '../support/render-fixtures.ts';

const NAMES = ['west', 'east', 'north'];
const spec = (more: object = {}) =>
  specOf(3, { nodes: NAMES.map((name, i) => ({ name, addresses: [`10.0.0.${11 + i}`] })), ...more });

/** Fails for each node; those that come later in the cluster file fail first. */
async function failInReverse(node: string): Promise<never> {
  for (let i = NAMES.indexOf(node); i < NAMES.length; i++) await nextTurn();
  throw new BootstrapError('unreachable', `${node} does not respond`);
}

describe('nodes are named in the order of the cluster file', () => {
  test('in a plan, except in the order of its rollout', async () => {
    const before = (await render(spec())).fileSets.map((fileSet) => nodeWith(fileSet));
    const { fileSets } = await render(spec({ scheduler: { extraArgs: { v: 4 } } }));
    const text = planText(planOf(fileSets, before), { color: createColors(false), columns: 80 });
    expect(text).toMatch(/^west, east, north {2}revision 3 → new/);
    expect(text).toContain('one at a time: east, north, west (etcd leader last)');
  });

  test('whatever the order of --node', () => {
    expect([...chosenNodes(clusterOf(spec()), ['north', 'east', 'west'])]).toEqual(NAMES);
  });

  test('whatever the order in which they turn out to be unreachable', async () => {
    const nodes = NAMES.map((node) => ({ agent: { node } as ManagedNode['agent'] }));
    const { unreachable } = await readReachable(nodes, ({ agent }) => failInReverse(agent.node));
    expect([...unreachable.keys()]).toEqual(NAMES);
  });

  test('whatever the order in which their parallel updates fail', async () => {
    const first = { node: 'south', take: async () => ({ kind: 'done' }) as const };
    const steps = [first, ...NAMES.map((node) => ({ node, take: () => failInReverse(node) }))];
    await expect(takeSteps(steps, new AbortController().signal, 3)).rejects.toThrow(
      NAMES.map((node) => `${node} does not respond`).join('\n'),
    );
  });

  test('also with the lower-case names of the API, and before nodes that are not in the file', () => {
    const ordered = inOrderOf(['West', 'East'], ['a', 'b', 'east', 'west'], (name) => name);
    expect(ordered).toEqual(['west', 'east', 'a', 'b']);
  });
});
