import { expect, test } from 'vitest';
import { kubeletAddress } from '../../../src/health/pods/desired.ts';
import { render, specOf } from '../../support/render-fixtures.ts';

const host = '203.0.113.1';

test.for([
  ['by default', {}, 10250, false],
  ['if NAT forwards it to a private one', { config: { address: '10.0.0.2', port: 20250 } }, 20250, false],
  ['if it is set in IPv6 form', { config: { address: `::ffff:${host}` } }, 10250, false],
  ['unless it listens on loopback', { config: { address: '::1' } }, 10250, true],
  [
    'with flags that override the configuration',
    { config: { address: '127.0.0.1', port: 20250 }, extraArgs: { address: '0.0.0.0', port: 20251 } },
    20251,
    false,
  ],
] as const)("a kubelet is checked at its node's address %s", async ([, kubelet, port, isLocal]) => {
  const { fileSets } = await render(specOf(1, { kubelet }));
  expect(fileSets.map((fileSet) => kubeletAddress(fileSet, host))).toEqual([{ host, port, isLocal }]);
});
