import { expect, test } from 'vitest';
import { findLostNodes } from '../../../src/workflows/recovery/lost-nodes.ts';

const at = (revision: number, ...nodes: readonly string[]) => ({ revision, nodes });

test.each([
  ['no other data', [], []],
  ['a Node that has joined later', [at(20, 'cp1', 'w1')], ['w1']],
  ['a Node that was deleted before', [at(5, 'cp1', 'w1')], []],
  ['a Node that has joined and left since', [at(20, 'cp1', 'w1'), at(30, 'cp1', 'w2')], ['w2']],
])('the Nodes that a restore loses: %s', (_, others, lost) => {
  expect(findLostNodes(at(10, 'cp1'), others)).toEqual(lost);
});
