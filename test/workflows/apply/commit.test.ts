import { execFileSync } from 'node:child_process';
import { expect, test } from 'vitest';
import { recordAnnotation } from '../../../src/health/state/bootstrap-config-map.ts';
import { createGitCommitTasks } from '../../../src/workflows/apply/prepare/commit.ts';
import { emptyDir } from '../../support/cli.ts';
import { objectsServer } from '../../support/objects-server.ts';

/** A repository whose commits have these days of March as dates, and as tags. */
function repository(...days: readonly number[]) {
  const dir = emptyDir();
  const user = ['-c', 'user.name=test', '-c', 'user.email=test@example.com'];
  const git = (args: readonly string[], env = {}) =>
    execFileSync('git', [...user, ...args], {
      cwd: dir,
      encoding: 'utf8',
      env: { ...process.env, GIT_CONFIG_GLOBAL: '/dev/null', ...env },
    }).trim();

  git(['init', '--quiet']);
  for (const day of days) {
    git(['commit', '--allow-empty', '--message', dir], { GIT_COMMITTER_DATE: `2026-03-0${day}T00:00:00Z` });
    git(['tag', `day-${day}`]);
  }

  return (day: number) => {
    git(['checkout', '--quiet', `day-${day}`]);
    return { dir, hash: git(['rev-parse', 'HEAD']) };
  };
}

test.each<[string, string, { history: number[]; applied: number; next: number; allowOlder?: boolean }]>([
  ['accepts', 'the same commit', { history: [1], applied: 1, next: 1 }],
  ['accepts', 'a later commit', { history: [1, 2], applied: 1, next: 2 }],
  ['accepts', 'a later commit from a slow clock', { history: [2, 1], applied: 2, next: 1 }],
  ['rejects', 'an earlier commit', { history: [1, 2], applied: 2, next: 1 }],
  ['rejects', 'an earlier commit from a fast clock', { history: [2, 1], applied: 1, next: 2 }],
  ['accepts', 'an earlier commit with --allow-older', { history: [1, 2], applied: 2, next: 1, allowOlder: true }],
  ['accepts', 'a later date in a clone without the history', { history: [1], applied: 1, next: 2 }],
  ['rejects', 'an earlier date in a clone without the history', { history: [2], applied: 2, next: 1 }],
])('`apply --frozen` %s %s', async (verdict, _, { history, applied, next, allowOlder = false }) => {
  const { api } = await objectsServer();
  const apply = async (dir: string) => {
    const [task] = createGitCommitTasks({ allowOlder });
    const planned = await task({ access: 'api', api, workspace: { dir } } as never);
    await planned?.run?.({} as never);
  };

  const checkOut = repository(...history);
  const first = checkOut(applied);
  await apply(first.dir);

  const second = history.includes(next) ? checkOut(next) : repository(next)(next);
  if (verdict === 'accepts') await apply(second.dir);
  else await expect(apply(second.dir)).rejects.toThrow('which was applied last');
  expect(await recordAnnotation(api, 'commit')).toContain(verdict === 'accepts' ? second.hash : first.hash);
});
