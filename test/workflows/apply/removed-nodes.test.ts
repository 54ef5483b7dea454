import { expect, test } from 'vitest';
import { buildCleanupWarning } from '../../../src/workflows/apply/finish/removed-nodes.ts';

test('for a control-plane node that was not reset, a warning says that it may take over the API address', () => {
  const labels = { 'node-role.kubernetes.io/control-plane': '' };
  const cp3 = { metadata: { labels }, status: { addresses: [{ type: 'InternalIP', address: '10.0.0.13' }] } };
  const [what, hint] = buildCleanupWarning('cp3', cp3, { hasKeepalived: true });
  expect(what).toContain('its keepalived may take the API address');
  expect(hint).toContain('bootstrap reset --node cp3 --address 10.0.0.13');
  expect(buildCleanupWarning('cp3', cp3, { hasKeepalived: false })[0]).not.toContain('keepalived');
  expect(buildCleanupWarning('w1', { metadata: { labels: {} } }, { hasKeepalived: true })[0]).not.toContain(
    'keepalived',
  );
});
