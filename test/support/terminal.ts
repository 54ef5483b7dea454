import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { stripVTControlCharacters } from 'node:util';
import { shellQuoted } from '../../src/util/posix-quote.ts';
import { BOOTSTRAP } from './cli.ts';

/**
 * Runs `bootstrap` in a terminal. Check `needTool('script')` first.
 * @param answers keys to press after each question has appeared, in this order
 */
export async function onTerminal(
  cwd: string,
  args: readonly string[],
  answers: readonly (readonly [question: string, keys: string])[],
) {
  const command = `stty cols 120 rows 50; ${[process.execPath, BOOTSTRAP, ...args].map(shellQuoted).join(' ')}`;
  const env = { ...process.env, TERM: 'xterm' };
  const child = spawn('/usr/bin/script', ['-qefc', command, '/dev/null'], { cwd, env, timeout: 60_000 });
  const left = [...answers];
  let [printed, from] = ['', 0];
  child.stdout.setEncoding('utf8').on('data', (text: string) => {
    printed += stripVTControlCharacters(text);
    const [[question, keys] = []] = left;
    if (question === undefined || !printed.includes(question, from)) return;
    left.shift();
    from = printed.length;
    child.stdin.write(keys);
  });
  await once(child, 'close');
  return { status: child.exitCode, printed, unasked: left.map(([question]) => question) };
}
