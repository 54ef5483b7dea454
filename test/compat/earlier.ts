import { execFileSync, spawnSync } from 'node:child_process';
import { ROOT } from '../support/manual.ts';
import { LAST_RELEASE } from './known-differences.ts';

/** The earlier version, set by `npm run compat -- COMMIT`. */
export const COMMIT = process.env['COMPAT'] ?? '';

/** Whether the earlier version is this commit, or a later one. */
export const contains = (commit: string) =>
  spawnSync('git', ['merge-base', '--is-ancestor', commit, COMMIT], { cwd: ROOT }).status === 0;

/** Of older releases, only the stored data must keep working. */
export const IS_LAST_RELEASE = contains(LAST_RELEASE);

const git = (...args: readonly string[]) => execFileSync('git', args, { cwd: ROOT, encoding: 'utf8' });

export const earlierFiles = (...paths: readonly string[]) =>
  git('ls-tree', '-r', '--name-only', COMMIT, '--', ...paths)
    .split('\n')
    .filter(Boolean);

export const readEarlier = (path: string) => git('show', `${COMMIT}:${path}`);
