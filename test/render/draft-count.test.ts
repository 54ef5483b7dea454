import { expect, onTestFinished, test, vi } from 'vitest';
import * as nodeChecks from '../../src/render/check/node.ts';
import { bootstrapHere } from '../support/cli.ts';
import { offlineCluster } from '../support/offline-cluster.ts';

const NODES = ['cp1', 'w1'];

/** Returns a function that runs a command for a new cluster file, and returns the name of a node for each of its drafts. */
async function counter(): Promise<(command: string) => Promise<readonly string[]>> {
  const { dir } = await offlineCluster({ encryption: { provider: 'secretbox' } });
  // each draft checks the labels once
  const spy = vi.spyOn(nodeChecks, 'checkLabels');
  onTestFinished(() => spy.mockRestore());

  return async (command) => {
    spy.mockClear();
    const { status, stderr } = await bootstrapHere(dir, ...command.split(' '));
    expect(status, stderr).toBe(0);
    return spy.mock.calls.map(([{ node }]) => node.name);
  };
}

test('a command drafts each node once, also if it then checks whether user-data is outdated', async () => {
  const draftsOf = await counter();
  const rotate = 'certs rotate-ca all --next-phase --yes';
  for (const command of ['init', 'render', 'config validate', 'user-data', 'certs renew --yes', rotate, rotate])
    expect(await draftsOf(command), command).toEqual(NODES);
});

test('a rotation of the key for Secrets drafts each node once for one key, and once for two', async () => {
  const draftsOf = await counter();
  await draftsOf('init');
  expect(await draftsOf('encryption rotate --next-phase --yes')).toEqual([...NODES, ...NODES]);
});
