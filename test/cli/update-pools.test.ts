import { expect, onTestFinished, test, vi } from 'vitest';
import * as updates from '../../src/workflows/nodes/update-nodes.ts';
import { bootstrapHere, emptyDir } from '../support/cli.ts';

async function update(pools: readonly string[], ...args: readonly string[]) {
  const dir = emptyDir();
  await bootstrapHere(dir, 'init', '--node', 'cp1=10.0.0.11');
  const spy = vi.spyOn(updates, 'updateNodes').mockResolvedValue({ pending: [], restarted: [], pools });
  onTestFinished(() => spy.mockRestore());
  return bootstrapHere(dir, 'nodes', 'update', ...args, '--dry-run');
}

test('`nodes update --all` names the pools that it leaves out, and says how they get OS updates', async () => {
  const { status, stdout, stderr } = await update(['gpu', 'web'], '--all');
  expect([status, stdout], stderr).toEqual([0, 'nothing to do: the machines in the cluster file are up to date\n']);
  expect(stderr).toContain('the workers of the pool gpu are left out');
  expect(stderr).toContain('`bootstrap nodes replace NAME… --group web --with PROGRAM`');
});

test.each([
  ['without pools', [], '--all'],
  ['of a single node', ['web'], 'cp1'],
])('an update %s mentions no pool', async (_, pools, selection) => {
  const { stdout, stderr } = await update(pools, selection);
  expect(stdout).toBe('nothing to do: the machines are up to date\n');
  expect(stderr).not.toContain('pool');
});
