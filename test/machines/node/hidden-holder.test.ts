import { spawnSync } from 'node:child_process';
import { chmodSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { build } from 'esbuild';
import { expect, test } from 'vitest';
import { thisHolder } from '../../../src/machines/lock-holder.ts';
import { emptyDir } from '../../support/cli.ts';
import { leftOut, needTool } from '../../support/tools.ts';

/** Whether a different user, to whom /proc does not show other processes, treats these lock holders as dead. */
const LOOK = `import { thisHolder } from './lock-holder.ts';
console.log(JSON.stringify(process.argv.slice(2).map((token) => thisHolder().isDead(token))));`;

const AS_ANOTHER_USER = `mount -t proc -o hidepid=2 proc /proc &&
exec setpriv --reuid=65534 --regid=65534 --clear-groups "$@"`;

test('the lock of a run with a hidden process is not treated as abandoned', async ({ skip }) => {
  if (process.getuid?.() !== 0 || !needTool('unshare') || !needTool('setpriv')) {
    leftOut('only root can hide processes from another user');
    skip();
  }
  const dir = emptyDir();
  chmodSync(dir, 0o755);
  const program = join(dir, 'look.cjs');
  const resolveDir = fileURLToPath(new URL('../../../src/machines', import.meta.url));
  await build({
    stdin: { contents: LOOK, resolveDir, loader: 'ts' },
    outfile: program,
    bundle: true,
    platform: 'node',
    format: 'cjs',
  });
  const ended = thisHolder().token.replace(/~\d+~(\d+~\w+)$/, '~4194399~$1');
  const words = ['--mount', 'sh', '-c', AS_ANOTHER_USER, 'sh', process.execPath, program, thisHolder().token, ended];
  const { stdout, stderr } = spawnSync('unshare', words, { encoding: 'utf8' });
  expect([stderr, stdout.trim()]).toEqual(['', '[false,true]']);
});
