// @module-tag slow: 15 s
import { describe, expect, test } from 'vitest';
import { realApi } from '../support/real-api.ts';
import { needTool } from '../support/tools.ts';

const NODE = '/api/v1/nodes/cp1';

describe.runIf(needTool('etcd') && needTool('kube-apiserver'))(
  'a node that waits for its timers',
  { timeout: 120_000 },
  () => {
    const api = realApi();
    const reportBoot = (bootID: string) => api.send('PATCH', `${NODE}/status`, { status: { nodeInfo: { bootID } } });
    const script = async () => atob((await api.get(NODE)).metadata.annotations?.['bootstrap/upkeep-script'] ?? '');

    test('is sent a new script if it restarts while `apply --objects` waits', async () => {
      await api.send('PATCH', NODE, { metadata: { labels: { 'bootstrap/upkeep': 'pending' } } });
      const applied = api.apply();
      for (const bootID of ['first-boot', 'second-boot']) {
        await reportBoot(bootID);
        await expect.poll(async () => (await script()).includes(bootID), { timeout: 50_000 }).toBe(true);
      }

      await api.send('PATCH', NODE, { metadata: { labels: { 'bootstrap/upkeep': null } } });
      expect(await applied).toContain('its timers and scripts are installed');
    });
  },
);
