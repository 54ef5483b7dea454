import { once } from 'node:events';
import { mkdtempDisposableSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { cacheName, encodeCache } from '../cli/entry/code-cache.ts';
import { evaluateProgram, readMain } from '../cli/entry/load-program.ts';

type Bundle = typeof import('../cli/main.ts') & Pick<typeof import('../util/run-program.ts'), 'startProgram'>;

/** Runs the most common commands of the built program, and stores V8's compiled code, so that even the first run of a checkout is fast. */
export async function writeCodeCache(outdir: string): Promise<void> {
  const source = readMain(outdir);
  const program = evaluateProgram(source);
  const { main, startProgram } = program.exports as Bundle;

  using dir = mkdtempDisposableSync(join(tmpdir(), 'bootstrap-build-'));
  using output = captureOutput();
  const nodes = [1, 2, 3].flatMap((i) => ['--node', `cp${i}=10.0.0.1${i}`]);
  await main(['init', '--dir', dir.path, '--profile', 'ha', '--endpoint', 'api.example.com', ...nodes]);
  if (process.exitCode) throw new Error(`the built program does not work:\n${output.captured()}`);

  await main(['render', '--dir', dir.path]);
  await main(['config', 'validate', '--dir', dir.path]);
  // compiles zx, which every command with a connection uses
  await once(await startProgram(['true']), 'close');

  const cache = { tasks: ['init', 'render', 'config validate'], code: program.compiledCode() };
  writeFileSync(join(outdir, cacheName(source.digest)), encodeCache(cache));
}

/** Collects stdout and stderr instead of printing them. */
function captureOutput(): Disposable & { captured(): string } {
  const streams = [process.stdout, process.stderr].map((stream) => ({ stream, write: stream.write }));
  const captured: string[] = [];
  for (const { stream } of streams) {
    stream.write = (chunk: string | Uint8Array) => {
      captured.push(String(chunk));
      return true;
    };
  }

  return {
    captured: () => captured.join(''),
    [Symbol.dispose]: () => {
      for (const { stream, write } of streams) stream.write = write;
    },
  };
}
