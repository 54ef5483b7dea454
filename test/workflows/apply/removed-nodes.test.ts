import { expect, test } from 'vitest';
import { stillRunningWarning } from '../../../src/workflows/apply/finish/old-machines.ts';

test('a warning says that an unreachable control-plane machine may take over the API address', () => {
  const cp3 = { name: 'cp3', ssh: { host: '10.0.0.13' }, addresses: ['10.0.0.13'] } as never;
  const [what, hint] = stillRunningWarning(cp3, { loadBalancer: { type: 'haproxy-keepalived' } } as never);
  expect(what).toContain('its keepalived may take the API address');
  expect(hint).toContain('bootstrap reset --node cp3 --address 10.0.0.13');
  expect(stillRunningWarning(cp3, { loadBalancer: { type: 'external' } } as never)[0]).not.toContain('keepalived');
});
