import { expect, test } from 'vitest';
import { kubeletAddress } from '../../../src/health/pods/desired.ts';
import { render, specOf } from '../../support/render-fixtures.ts';

const NODE = '203.0.113.1';

test.for([
  ["the node's address by default", {}, [NODE, 10250, false]],
  ["the node's address if it listens on all", { config: { address: '::' } }, [NODE, 10250, false]],
  [
    'the address in its configuration',
    { config: { address: '203.0.113.2', port: 20250 } },
    ['203.0.113.2', 20250, false],
  ],
  [
    'the address in its flags, which override the configuration',
    { config: { address: '203.0.113.2', port: 20250 }, extraArgs: { address: '203.0.113.3', port: 20251 } },
    ['203.0.113.3', 20251, false],
  ],
  [
    'no loopback address, where a different kubelet may listen',
    { config: { address: '127.0.0.1' } },
    [NODE, 10250, true],
  ],
] as const)('a kubelet is checked at %s', async ([, kubelet, [host, port, isLocal]]) => {
  const { fileSets } = await render(specOf(1, { kubelet }));
  expect(fileSets.map((fileSet) => kubeletAddress(fileSet, NODE))).toEqual([{ host, port, isLocal }]);
});
