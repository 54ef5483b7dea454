import { expect, test, vi } from 'vitest';
import type { NodeAgent } from '../../src/machines/agent.ts';
import { lockNodes } from '../../src/machines/node-locks.ts';

test('locks are renewed while those of many other nodes are still being acquired', async () => {
  vi.useFakeTimers();
  try {
    const calls: string[] = [];
    const agentOf = (node: string, milliseconds: number) =>
      ({
        node,
        lock: () => new Promise<void>((taken) => setTimeout(taken, milliseconds)),
        keepLock: async () => void calls.push(`keep ${node}`),
        unlock: async () => void calls.push(`unlock ${node}`),
      }) as unknown as NodeAgent;
    const work = async () => {
      await using _locks = await lockNodes([{ agent: agentOf('b', 20_000) }, { agent: agentOf('a', 0) }], 'ann');
      calls.push('work');
    };
    const done = work();
    await vi.advanceTimersByTimeAsync(20_000);
    await done;
    expect(calls).toEqual(['keep a', 'keep b', 'work', 'unlock a', 'unlock b']);
  } finally {
    vi.useRealTimers();
  }
});
