import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { BOOTSTRAP, type Ran } from './cli.ts';

export interface Running {
  readonly pid: number | undefined;
  /** What it has printed so far. */
  readonly output: Pick<Ran, 'stdout' | 'stderr'>;
  /** What it has printed so far, on stdout and stderr together. */
  said(): string;
  /** Waits until it has printed this many lines, or this text. @returns false if it ends before */
  says(what: Pick<RegExp, 'test'> | number): Promise<boolean>;
  isRunning(): boolean;
  signal(signal: NodeJS.Signals): void;
  /** Closes the pipes of its stdout and stderr. */
  closeOutput(): void;
  /** Kills it, and waits for its end. */
  kill(): Promise<void>;
  readonly ended: Promise<Ran & { readonly signal: NodeJS.Signals | null }>;
}

/** Runs `bootstrap` in the background, in its own process. */
export function running(dir: string, ...args: readonly string[]): Running {
  const child = spawn(process.execPath, [BOOTSTRAP, ...args], { cwd: dir, stdio: ['ignore', 'pipe', 'pipe'] });
  const output = { stdout: '', stderr: '' };
  let said = '';
  let lines = 0;
  let isOver = false;
  const waiting: (() => void)[] = [];
  const wake = () => {
    for (const each of waiting.splice(0)) each();
  };

  for (const name of ['stdout', 'stderr'] as const) {
    child[name].setEncoding('utf8').on('data', (text: string) => {
      output[name] += text;
      said += text;
      lines += text.split('\n').length - 1;
      wake();
    });
  }
  const ended = once(child, 'close').then(() => {
    isOver = true;
    wake();
    return { status: child.exitCode, signal: child.signalCode, ...output };
  });

  return {
    pid: child.pid,
    output,
    said: () => said,
    async says(what) {
      const has = () => (typeof what === 'number' ? lines >= what : what.test(said));
      while (!has() && !isOver) await new Promise<void>((resolve) => waiting.push(resolve));
      return has();
    },
    isRunning: () => child.exitCode === null && child.signalCode === null,
    signal: (signal) => void child.kill(signal),
    closeOutput() {
      child.stdout.destroy();
      child.stderr.destroy();
    },
    async kill() {
      child.kill('SIGKILL');
      await ended;
    },
    ended,
  };
}
