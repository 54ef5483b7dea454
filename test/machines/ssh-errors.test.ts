import { expect, test } from 'vitest';
import { connectError } from '../../src/machines/ssh-errors.ts';
import { clusterOf, specOf } from '../support/render-fixtures.ts';

test.each([
  ['Connection timed out during banner exchange', true],
  ['ssh: connect to host cp1 port 22: Connection timed out', false],
  ['ssh: connect to host cp1 port 22: Connection refused', false],
])('if ssh prints "%s", timedOut is %s', (printed, timedOut) => {
  const [node] = clusterOf(specOf(1)).controlPlaneNodes;
  if (!node) throw new Error('no node');
  expect(connectError({ node: 'cp1', target: 'cp1' }, node.ssh, printed)).toMatchObject({ node: 'cp1', timedOut });
});
