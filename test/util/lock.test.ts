import { chmodSync, existsSync, mkdirSync, readdirSync, readFileSync, utimesSync, writeFileSync } from 'node:fs';
import { hostname } from 'node:os';
import { join } from 'node:path';
import { describe, expect, onTestFinished, test, vi } from 'vitest';
import { BootstrapError } from '../../src/util/errors.ts';
import { acquireLock, renewLocksInThread } from '../../src/util/lock.ts';
import { emptyDir } from '../support/cli.ts';

const NOW = new Date('2026-01-01T00:00:00Z');
const NOBODY = 65534;

function errorOf(action: () => unknown): BootstrapError {
  try {
    action();
  } catch (error) {
    if (error instanceof BootstrapError) return error;
    throw error;
  }
  throw new Error('nothing was thrown');
}

/** Runs an action without root's permission to access all files. */
function withoutRootsRights<T>(action: () => T): T {
  const isRoot = process.geteuid?.() === 0;
  if (isRoot) process.seteuid?.(NOBODY);
  try {
    return action();
  } finally {
    if (isRoot) process.seteuid?.(0);
  }
}

const holder = (pid: number) =>
  JSON.stringify({ pid, started: '', host: hostname(), command: 'bootstrap render', since: '' });

/** The lock of a process in a different container on this machine, last renewed this many seconds ago. */
function foreign(dir: string, seconds: number, more: object = {}): string {
  const path = join(dir, '.bootstrap.lock');
  const boot = readFileSync('/proc/sys/kernel/random/boot_id', 'utf8').trim();
  const container = { boot, namespace: 'pid:[1]', started: '1', ...more };
  writeFileSync(path, JSON.stringify({ ...JSON.parse(holder(2 ** 22 + 1)), ...container }));
  const time = Date.now() / 1000 - seconds;
  utimesSync(path, time, time);
  return path;
}

describe('the lock of a directory', () => {
  test('excludes other commands until it is released, and is then removed', () => {
    const dir = emptyDir();
    const lock = acquireLock(dir, 'bootstrap init', NOW);
    const refused = errorOf(() => acquireLock(dir, 'bootstrap render', NOW));
    expect(refused.code).toBe('locked');
    expect(refused.message).toContain(`\`bootstrap init\` (process ${process.pid} on ${hostname()}, since 2026-01-01`);
    expect(readdirSync(dir)).toEqual(['.bootstrap.lock']);
    lock.release();
    expect(readdirSync(dir)).toEqual([]);
  });

  test.each([
    ['held by an exited process', holder(2 ** 22 + 1)],
    ['invalid', 'x'],
    ['empty', ''],
  ])('is taken over if it is %s', (_, content) => {
    const dir = emptyDir();
    writeFileSync(join(dir, '.bootstrap.lock'), content);
    acquireLock(dir, 'bootstrap render', NOW).release();
    expect(readdirSync(dir)).toEqual([]);
  });

  test('is valid for a container with the same host name while it is renewed, and expires after it was killed', () => {
    const dir = emptyDir();
    foreign(dir, 60);
    const refused = errorOf(() => acquireLock(dir, 'bootstrap render', NOW));
    expect([refused.code, refused.hint]).toEqual(['locked', expect.stringMatching(/its lock expires in \d+ s$/)]);
    foreign(dir, 600);
    acquireLock(dir, 'bootstrap render', NOW).release();
    expect(readdirSync(dir)).toEqual([]);
  });

  test('acquiring it in a read-only directory is an error', () => {
    const dir = emptyDir();
    chmodSync(dir, 0o555);
    const refused = withoutRootsRights(() => errorOf(() => acquireLock(dir, 'bootstrap render', NOW)));
    expect([refused.code, refused.message]).toEqual([
      'failed',
      `${join(dir, '.bootstrap.lock')}: cannot be written: permission denied`,
    ]);
    expect(readdirSync(dir)).toEqual([]);
  });

  test('acquiring it in a missing directory is an error', () => {
    const refused = errorOf(() => acquireLock(join(emptyDir(), 'gone'), 'bootstrap render', NOW));
    expect([refused.code, refused.message]).toEqual([
      'failed',
      expect.stringContaining('cannot be written: no such file or directory'),
    ]);
  });

  test('is not taken over if it is unreadable', () => {
    const dir = emptyDir();
    const path = join(dir, '.bootstrap.lock');
    writeFileSync(path, holder(2 ** 22 + 1));
    chmodSync(path, 0);
    chmodSync(dir, 0o777);
    const refused = withoutRootsRights(() => errorOf(() => acquireLock(dir, 'bootstrap render', NOW)));
    expect([refused.code, refused.message]).toEqual(['failed', `${path}: cannot be read: permission denied`]);
    expect(readdirSync(dir)).toEqual(['.bootstrap.lock']);
  });

  test('a directory at the path of the lock is an error and is not replaced', () => {
    const dir = emptyDir();
    mkdirSync(join(dir, '.bootstrap.lock'));
    const refused = errorOf(() => acquireLock(dir, 'bootstrap render', NOW));
    expect(refused.code).toBe('failed');
    expect(refused.message).toContain('.bootstrap.lock: cannot be read');
    expect(readdirSync(dir)).toEqual(['.bootstrap.lock']);
  });

  test('is renewed until it is released', () => {
    vi.useFakeTimers({ toFake: ['setInterval', 'clearInterval'] });
    onTestFinished(() => void vi.useRealTimers());
    renewLocksInThread(false);
    const dir = emptyDir();
    const lock = acquireLock(dir, 'bootstrap init', NOW);
    vi.advanceTimersByTime(30_000);
    expect(readFileSync(join(dir, '.bootstrap.lock'), 'utf8')).toMatch(/\}\n{3}$/);
    lock.release();
    expect(vi.getTimerCount()).toBe(0);
  });

  test('contains its holder', () => {
    const dir = emptyDir();
    const lock = acquireLock(dir, 'bootstrap init', NOW);
    expect(JSON.parse(readFileSync(join(dir, '.bootstrap.lock'), 'utf8'))).toMatchObject({ pid: process.pid });
    lock.release();
    lock.release();
    expect(existsSync(join(dir, '.bootstrap.lock'))).toBe(false);
  });
});
