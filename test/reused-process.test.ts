import { afterEach, beforeEach, expect, test, vi } from 'vitest';
import { bootstrapProcess, emptyDir } from './support/cli.ts';
import { reusedProcess } from './support/reused-process.ts';

const LIST = ['profiles', 'list'];

let dir: string;
let program: ReturnType<typeof reusedProcess>;
beforeEach(() => {
  dir = emptyDir();
  program = reusedProcess(dir);
});
afterEach(() => {
  program.stop();
  vi.unstubAllEnvs();
});

test('commands in one process have the same results as in their own, and a failure ends it', async () => {
  const { pid = 0 } = await program.run(LIST);
  for (const args of [['config', 'schema'], ['render']]) {
    const { status, stdout, stderr } = bootstrapProcess(dir, ...args);
    expect(await program.run(args)).toEqual({ status, output: stdout + stderr, pid });
  }
  expect(() => process.kill(pid, 0)).toThrow('ESRCH');
  expect(await program.run(LIST)).toMatchObject({ status: 0 });
});

test('a concurrent command, and one with another environment, get their own processes', async () => {
  await program.run(LIST);
  const results = await Promise.all([program.run(LIST), program.run(LIST)]);
  vi.stubEnv('HOME', dir);
  results.push(await program.run(LIST));
  expect(new Set(results.map(({ pid }) => pid)).size).toBe(3);
});
