// Usage: program-process PROGRAM MARK. Runs the built program for each message from reused-process.ts, one command line at a time.
import { join } from 'node:path';
import { loadProgram } from '../../src/cli/entry/load-program.ts';

const [program = '', mark = ''] = process.argv.slice(2);
const { main, crash } = loadProgram(join(program, '..')).exports as typeof import('../../src/cli/main.ts');
process.on('uncaughtException', crash);

process.on('message', (args: readonly string[]) => {
  process.argv = [process.execPath, program, ...args];
  // as in its own process, a command ends when the event loop is empty
  process.channel?.unref();
  process.once('beforeExit', reportEnd);
  void main(args);
});

function reportEnd(): void {
  // the process exits after a failure; 2 means that a plan has changes
  if (process.exitCode !== 0 && process.exitCode !== 2) return;

  process.channel?.ref();
  for (const stream of [process.stdout, process.stderr]) {
    stream.removeAllListeners('error');
    stream.write(`${mark}${process.exitCode}`);
  }
}
