import { type ChildProcess, spawn } from 'node:child_process';
import { mkdtempSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { buildSync } from 'esbuild';
import { BOOTSTRAP } from './cli.ts';

/** On both streams after the output of a command, followed by its exit status. */
const MARK = '\u0004';

interface Result {
  readonly status: number | null;
  /** stdout and stderr together. */
  readonly output: string;
  readonly pid: number | undefined;
}

/**
 * Runs commands in one process, because a new one spends most of its time loading and compiling. Unlike the thread of cli.ts, it does not
 * block the test. The process ends after a command that has failed: a lock that it has left would otherwise have a running holder.
 */
export function reusedProcess(dir: string) {
  const busy = new Set<ChildProcess>();
  let idle: { readonly child: ChildProcess; readonly env: string } | undefined;

  return {
    async run(args: readonly string[]): Promise<Result> {
      const env = JSON.stringify(process.env);
      const child = idle?.env === env ? idle.child : startProcess(dir);
      if (child === idle?.child) idle = undefined;

      busy.add(child);
      const result = await runIn(child, args);
      busy.delete(child);

      if (child.connected) {
        idle?.child.kill('SIGKILL');
        idle = { child, env };
      }
      return result;
    },
    /** Kills the commands that are still running. */
    interrupt(): void {
      for (const child of busy) child.kill('SIGKILL');
    },
    stop(): void {
      idle?.child.kill('SIGKILL');
      idle = undefined;
    },
  };
}

let entry: string | undefined;

function startProcess(cwd: string): ChildProcess {
  if (!entry) {
    entry = join(mkdtempSync(join(tmpdir(), 'bootstrap-entry-')), 'program-process.cjs');
    const entryPoints = [fileURLToPath(new URL('program-process.ts', import.meta.url))];
    buildSync({ entryPoints, outfile: entry, bundle: true, platform: 'node' });
  }
  return spawn(process.execPath, [entry, BOOTSTRAP, MARK], { cwd, stdio: ['ignore', 'pipe', 'pipe', 'ipc'] });
}

function runIn(child: ChildProcess, args: readonly string[]): Promise<Result> {
  const streams = [child.stdout, child.stderr];
  let output = '';
  let marks = 0;

  return new Promise((resolve) => {
    function end(status: number | null): void {
      child.off('close', end);
      for (const stream of streams) stream?.off('data', read);
      resolve({ status, output, pid: child.pid });
    }

    function read(chunk: string): void {
      const [text, status] = chunk.split(MARK);
      output += text;
      if (status !== undefined && ++marks === streams.length) end(Number(status));
    }

    child.on('close', end);
    for (const stream of streams) stream?.setEncoding('utf8').on('data', read);
    child.send(args);
  });
}
