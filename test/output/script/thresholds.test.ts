import { expect, test } from 'vitest';
import { editedCluster, offline } from '../../support/edited-cluster.ts';
import { reportOf, verdict } from './copies.ts';

const withThreshold = (value: string) => ({
  ...offline(),
  kubelet: { config: { evictionHard: { 'nodefs.available': value } } },
});

test('a delivery gives a node no eviction threshold that it is already beyond', async () => {
  const { dir, run, edit } = editedCluster(withThreshold('0%'));
  await run(0, 'init');
  const installed = reportOf(dir);
  const withFree = (availableBytes: number) =>
    `pod a-b\ndisks ${JSON.stringify({ node: { fs: { availableBytes, capacityBytes: 100 } } })}\n${installed}`;
  expect(await verdict(dir, withFree(5))).toBe('accepted');

  edit(withThreshold('10%'));
  await run(0, 'render');
  expect(await verdict(dir, withFree(5))).toContain('cp1: nodefs.available is already below');
  expect(await verdict(dir, withFree(20))).toBe('accepted');
});
