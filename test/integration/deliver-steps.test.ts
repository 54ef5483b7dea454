import { expect, test } from 'vitest';
import { deliverySite } from '../support/delivery-site.ts';

test.runIf(process.platform === 'linux')('deliver.mjs rejects the steps of an earlier phase', async () => {
  const { sh, deliver, installed } = await deliverySite();
  const next = 'bootstrap certs rotate-ca etcd --next-phase --yes';
  expect(sh(`${next} -o json >phase.json; ${next}`).status).toBe(0);
  expect(deliver('steps', 'phase.json', '--from', '2', '--timeout', '30s')).toMatchObject({
    status: 1,
    stderr: expect.stringContaining('for the phase trust, but the cluster directory is in the phase issue'),
  });
  expect(installed('cp1')).toEqual({});
});
