import { afterEach, expect, test, vi } from 'vitest';
import { bootstrapProcess, emptyDir } from './support/cli.ts';
import { running } from './support/running.ts';

afterEach(() => vi.unstubAllEnvs());

/** Runs a command. @returns its process ID */
async function nextPid() {
  const command = running(emptyDir(), 'profiles', 'list');
  expect((await command.ended).status).toBe(0);
  return command.pid;
}

test('commands in one process have the same results as in their own', async () => {
  const dir = emptyDir();
  const pid = await nextPid();
  for (const args of [['render'], ['config', 'schema'], ['unknown']]) {
    const command = running(dir, ...args);
    expect(await command.ended).toEqual({ ...bootstrapProcess(dir, ...args), signal: null });
    expect(command.pid).toBe(pid);
    // too late, so it must not hit the next command
    command.signal('SIGKILL');
  }
});

test('a process is not reused after a signal, or with another environment', async () => {
  const signalled = running(emptyDir(), 'profiles', 'list');
  signalled.signal('SIGCONT');
  await signalled.ended;
  const pid = await nextPid();
  expect(pid).not.toBe(signalled.pid);

  vi.stubEnv('HOME', emptyDir());
  expect(await nextPid()).not.toBe(pid);
});

test('a command ends if it is killed, and has its exit status if its output is closed', async () => {
  const killed = running(emptyDir(), 'profiles', 'list');
  await killed.kill();
  expect(await killed.ended).toMatchObject({ status: null, signal: 'SIGKILL' });

  const unheard = running(emptyDir(), 'unknown');
  unheard.closeOutput();
  expect((await unheard.ended).status).toBe(64);
});
