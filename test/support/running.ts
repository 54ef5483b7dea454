import { BOOTSTRAP } from './cli.ts';
import { type Command, startCommand } from './reused-process.ts';

export interface Running extends Command {
  /** Its output so far, stdout and stderr together. */
  said(): string;
  /** Waits until it has printed this many lines, or this text. @returns false if it ends before */
  says(what: Pick<RegExp, 'test'> | number): Promise<boolean>;
  /** Kills it, and waits for its end. */
  kill(): Promise<void>;
}

/** Runs `bootstrap` in the background. */
export function running(dir: string, ...args: readonly string[]): Running {
  let said = '';
  let lines = 0;
  const waiting: (() => void)[] = [];
  const wake = () => {
    for (const each of waiting.splice(0)) each();
  };
  const command = startCommand(BOOTSTRAP, dir, args, (text) => {
    said += text;
    lines += text.split('\n').length - 1;
    wake();
  });
  void command.ended.then(wake);

  return {
    ...command,
    said: () => said,
    async says(what) {
      const has = () => (typeof what === 'number' ? lines >= what : what.test(said));
      while (!has() && command.isRunning()) await new Promise<void>((resolve) => waiting.push(resolve));
      return has();
    },
    async kill() {
      command.signal('SIGKILL');
      await command.ended;
    },
  };
}
