import { spawnSync } from 'node:child_process';
import { mkdirSync, mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { onTestFinished } from 'vitest';
import { leftOut } from './tools.ts';

function asRoot(...argv: readonly string[]): boolean {
  const [program = '', ...args] = process.geteuid?.() === 0 ? argv : ['sudo', '-n', ...argv];
  return spawnSync(program, args, { stdio: 'ignore' }).status === 0;
}

function mustAsRoot(...argv: readonly string[]): void {
  if (!asRoot(...argv)) throw new Error(`${argv.join(' ')} failed`);
}

function mountCommand(dir: string, size: string): string[] {
  const options = `size=${size},mode=700,uid=${process.geteuid?.()},gid=${process.getegid?.()}`;
  return ['mount', '-t', 'tmpfs', '-o', options, 'bootstrap-test', dir];
}

/** Leaves nothing mounted: no hook cleans up after a file whose tests are all skipped. */
export function canMount(): boolean {
  const dir = mkdtempSync(join(tmpdir(), 'bootstrap-disk-'));
  const works = asRoot(...mountCommand(dir, '4k'));
  if (works) mustAsRoot('umount', dir);
  else leftOut('run as root to test full disks');
  rmSync(dir, { recursive: true });
  return works;
}

/** Mounts an empty file system with a size such as `400k`, and returns the function that unmounts it. */
export function mountDisk(dir: string, size: string): () => void {
  mkdirSync(dir, { recursive: true });
  mustAsRoot(...mountCommand(dir, size));
  // a timer of the node script can still have a file open
  return () => mustAsRoot('umount', '--lazy', dir);
}

/** An empty file system that lasts until the end of the current test. */
export function smallDisk(size: string): string {
  const dir = mkdtempSync(join(tmpdir(), 'bootstrap-disk-'));
  const unmount = mountDisk(dir, size);
  onTestFinished(() => {
    unmount();
    rmSync(dir, { recursive: true });
  });
  return dir;
}

export const remount = (dir: string, options: string): void => mustAsRoot('mount', '-o', `remount,${options}`, dir);
