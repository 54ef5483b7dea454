import { expect, test } from 'vitest';
import { matchesTerm } from '../../src/kubernetes/api/node-selector.ts';

test.each([
  [{}, false],
  [{ matchExpressions: [] }, false],
  [{ matchExpressions: [{ key: 'disk', operator: 'Exists' }] }, true],
])('the term %j selects a node: %s', (term, expected) => {
  expect(matchesTerm(term, { name: 'w1', labels: { disk: 'ssd' } })).toBe(expected);
});
