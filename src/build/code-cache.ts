import { once } from 'node:events';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { cacheName, loadScript } from '../cli/entry/load-program.ts';

type Bundle = typeof import('../cli/main.ts') & Pick<typeof import('../util/run-program.ts'), 'startProgram'>;

/** Runs the built program once for each type of command and stores V8's compiled code. */
export async function writeCodeCache(outdir: string): Promise<void> {
  // '' = without an existing code cache
  const loaded = loadScript(join(outdir, 'main.cjs'), '');
  const { main, startProgram } = loaded.exports() as Bundle;

  const dir = mkdtempSync(join(tmpdir(), 'bootstrap-build-'));
  const output = captureOutput();
  try {
    const nodes = [1, 2, 3].flatMap((i) => ['--node', `cp${i}=10.0.0.1${i}`]);
    await main(['init', '--dir', dir, '--profile', 'ha', '--endpoint', 'api.example.com', ...nodes]);
    if (process.exitCode) throw new Error(`the built program does not work:\n${output.captured()}`);

    await main(['render', '--dir', dir]);
    await main(['config', 'validate', '--dir', dir]);
    // compiles zx, which every command with a connection uses
    await once(await startProgram(['true']), 'close');

    writeFileSync(join(outdir, cacheName()), loaded.script.createCachedData());
  } finally {
    output.end();
    rmSync(dir, { recursive: true, force: true });
  }
}

/** Collects stdout and stderr instead of printing them, until `end` is called. */
function captureOutput(): { captured(): string; end(): void } {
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
    end: () => {
      for (const { stream, write } of streams) stream.write = write;
    },
  };
}
