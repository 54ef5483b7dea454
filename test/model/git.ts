/** The team's git commands. Part of the model test: see README.md. */

import { spawn } from 'node:child_process';
import { createInterface } from 'node:readline';
import { type Copy, readIn } from './directories.ts';
import { Violation } from './invariants.ts';
import type { Team } from './team.ts';

const ENV = {
  GIT_CONFIG_GLOBAL: '/dev/null',
  GIT_CONFIG_NOSYSTEM: '1',
  GIT_TEMPLATE_DIR: '',
  GIT_AUTHOR_NAME: 'test',
  GIT_AUTHOR_EMAIL: 'test@example.com',
  GIT_COMMITTER_NAME: 'test',
  GIT_COMMITTER_EMAIL: 'test@example.com',
};

export interface Shell {
  /** @returns the output, with that of stderr */
  run(dir: string, commands: string): Promise<string>;
  close(): void;
}

/** One shell for all git commands of a seed: forking the large process of the tests takes longer than git itself. */
export function openShell(): Shell {
  const child = spawn('sh', { env: { PATH: process.env['PATH'], ...ENV }, stdio: ['pipe', 'pipe', 'inherit'] });
  const lines = createInterface(child.stdout)[Symbol.asyncIterator]();

  return {
    async run(dir, commands) {
      child.stdin.write(`{ cd '${dir}' && ${commands}; } </dev/null 2>&1; echo "status $?"\n`);
      let output = '';
      for (;;) {
        const { value, done } = await lines.next();
        if (value === 'status 0') return output;
        if (done || value.startsWith('status ')) throw new Error(`${commands} has failed: ${output}`);
        output += `${value}\n`;
      }
    },
    close: () => child.stdin.end(),
  };
}

/** @throws Violation */
export async function judgeStaging(
  { shell, usesGitCrypt }: Pick<Team, 'shell' | 'usesGitCrypt'>,
  copy: Copy,
): Promise<void> {
  if (usesGitCrypt) return judgeFilteredStaging(shell, copy);

  const output = await shell.run(copy.dir, 'git add -A --dry-run');
  const staged = [...output.matchAll(/^add '(.*)'$/gm)].map(([, path = '']) => path);
  const keys = staged.filter((path) => /PRIVATE KEY|client-key-data/.test(readIn(copy, path) ?? ''));
  if (keys.length)
    throw new Violation('git stages no plain key', `${keys.length} files of ${copy.name}, such as ${keys.at(-1)}`);
}

/** Stages into a copy of the index, and reads what the filter has made of the files. */
async function judgeFilteredStaging(shell: Shell, copy: Copy): Promise<void> {
  const git = 'GIT_INDEX_FILE=.git/trial git';
  await shell.run(copy.dir, `cp -p .git/index .git/trial && ${git} add -A`);

  const plain = await shell.run(copy.dir, `${git} grep --cached -laE 'PRIVATE KEY|client-key-data' || test $? = 1`);
  if (plain) throw new Violation('git stages no plain key', `${copy.name}: ${plain}`);

  const left = await shell.run(copy.dir, `${git} ls-files --others -- pki ':!*.tmp-*'`);
  if (left) throw new Violation('a clone has all keys', `git leaves out these files of ${copy.name}: ${left}`);
}
