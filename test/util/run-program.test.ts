import { once } from 'node:events';
import { existsSync } from 'node:fs';
import { join } from 'node:path';
import { setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';
import { expect, onTestFinished, test, vi } from 'vitest';
import { MEBIBYTE, runProgram, startProgram, terminateProgramsNow } from '../../src/util/run-program.ts';
import { emptyDir } from '../support/cli.ts';

test('the output of a running program is not kept after it was read', async () => {
  setFlagsFromString('--expose-gc');
  const collectGarbage = runInNewContext('gc') as () => void;
  const child = await startProgram(['sh', '-c', `head -c ${8 * MEBIBYTE} /dev/zero; exec cat`]);
  const chunks: WeakRef<Buffer>[] = [];
  let bytes = 0;
  await new Promise<void>((resolve) =>
    child.stdout.on('data', (chunk: Buffer) => {
      chunks.push(new WeakRef(chunk));
      bytes += chunk.length;
      if (bytes === 8 * MEBIBYTE) setImmediate(resolve);
    }),
  );
  collectGarbage();
  expect(chunks.filter((chunk) => chunk.deref()).length).toBeLessThan(3);
  child.stdin.end();
  await once(child, 'close');
});

test('zx keeps neither the input nor the environment of a program', async () => {
  const input = Buffer.from([0, 255, 10]);
  expect(await runProgram(['cat'], { input, env: { TOKEN: 'secret' } })).toMatchObject({ status: 0, stdout: input });
  const { $ } = await import('zx/core');
  expect([$.input, $.env]).toEqual([undefined, {}]);
});

test('a program that keeps running is terminated when bootstrap exits at once', async () => {
  const child = await startProgram(['sleep', '60']);
  terminateProgramsNow();
  expect(await once(child, 'close')).toEqual([null, 'SIGTERM']);
});

test('a program that ignores SIGTERM is killed after an abort', async () => {
  const [started, abort] = [join(emptyDir(), 'started'), new AbortController()];
  const ended = runProgram(['sh', '-c', 'trap "" TERM; : >"$0"; sleep 600', started], { signal: abort.signal });
  await expect.poll(() => existsSync(started), { timeout: 20_000 }).toBe(true);
  vi.useFakeTimers({ toFake: ['setTimeout'] });
  onTestFinished(() => void vi.useRealTimers());
  abort.abort();
  vi.runAllTimers();
  expect(await ended).toMatchObject({ status: null });
});
