import { type ChildProcess, spawn } from 'node:child_process';
import { mkdtempSync } from 'node:fs';
import type { Socket } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { buildSync } from 'esbuild';

/** On both streams after the output of a command, followed by its exit status. */
const MARK = '\u0004';
const STREAMS = ['stdout', 'stderr'] as const;

interface Ended {
  readonly status: number | null;
  readonly signal: NodeJS.Signals | null;
  readonly stdout: string;
  readonly stderr: string;
}

export interface Command {
  readonly pid: number | undefined;
  readonly ended: Promise<Ended>;
  /** What it has printed so far. */
  readonly output: Pick<Ended, 'stdout' | 'stderr'>;
  isRunning(): boolean;
  /** Does nothing after the command has ended. */
  signal(signal: NodeJS.Signals): void;
  /** Closes the pipes of its stdout and stderr. */
  closeOutput(): void;
}

let entry: string | undefined;
let idle: { readonly child: ChildProcess; readonly settings: string } | undefined;

/**
 * Starts a command of the built program in the process of the previous command, because a new one spends most of its time loading and
 * compiling. A process is not reused after a signal, with closed pipes, or with another environment.
 */
export function startCommand(
  program: string,
  dir: string,
  args: readonly string[],
  onOutput: (text: string) => void = () => {},
): Command {
  const settings = JSON.stringify([program, process.env, process.umask()]);
  const child = takeIdle(settings) ?? startProcess(program);
  const output = { stdout: '', stderr: '' };
  let isOver = false;

  const ended = new Promise<Ended>((resolve) => {
    const end = (status: number | null, signal: NodeJS.Signals | null) => {
      isOver = true;
      child.off('close', end);
      for (const name of STREAMS) child[name]?.removeAllListeners('data');
      resolve({ status, signal, ...output });
    };
    child.on('close', end);

    const statuses: number[] = [];
    for (const name of STREAMS) {
      child[name]?.on('data', (chunk: string) => {
        const [text = '', status] = chunk.split(MARK);
        output[name] += text;
        onOutput(text);
        if (status === undefined || statuses.push(Number(status)) < STREAMS.length) return;
        end(Number(status), null);
        keepIdle(child, settings);
      });
    }
  });

  // a process that cannot receive it has exited, which `ended` reports
  child.send({ dir, args }, () => {});
  return {
    pid: child.pid,
    ended,
    output,
    isRunning: () => !isOver,
    signal(signal) {
      if (!isOver) child.kill(signal);
    },
    closeOutput() {
      if (!isOver) for (const name of STREAMS) child[name]?.destroy();
    },
  };
}

function startProcess(program: string): ChildProcess {
  if (!entry) {
    entry = join(mkdtempSync(join(tmpdir(), 'bootstrap-entry-')), 'program-process.cjs');
    const entryPoints = [fileURLToPath(new URL('program-process.ts', import.meta.url))];
    buildSync({ entryPoints, outfile: entry, bundle: true, platform: 'node' });
  }
  const child = spawn(process.execPath, [entry, program, MARK], { stdio: ['ignore', 'pipe', 'pipe', 'ipc'] });
  for (const name of STREAMS) child[name]?.setEncoding('utf8');
  return child;
}

const handlesOf = (child: ChildProcess) => [child, child.channel, child.stdout as Socket, child.stderr as Socket];

/** An idle process does not keep this one alive, and exits with it. */
function keepIdle(child: ChildProcess, settings: string): void {
  idle?.child.kill('SIGKILL');
  idle = { child, settings };
  for (const handle of handlesOf(child)) handle?.unref();
}

function takeIdle(settings: string): ChildProcess | undefined {
  if (idle?.settings !== settings || idle.child.killed || !idle.child.connected) return undefined;
  const { child } = idle;
  idle = undefined;
  for (const handle of handlesOf(child)) handle?.ref();
  return child;
}
