import { expect, test } from 'vitest';
import { freePorts } from './ports.ts';

test('a port that no server has opened yet is not given to another one', async () => {
  const ports: number[] = [];
  for (let call = 0; call < 100; call++) ports.push(...(await freePorts(4)));
  expect(new Set(ports).size).toBe(400);
});
