import { expect, test } from 'vitest';
import { rejectUnreachable } from '../../../src/operation/connections.ts';
import { BootstrapError } from '../../../src/util/errors.ts';

test('if several nodes are all unreachable, each one is reported', () => {
  const away = (node: string) => new BootstrapError('unreachable', 'no route to host', { node });
  expect(() => rejectUnreachable([away('node01')])).toThrow('node01: no route to host');
  expect(() => rejectUnreachable([away('node01'), away('node02')])).toThrow(
    '2 nodes cannot be reached\n  node01: no route to host\n  node02: no route to host',
  );
});
