import { spawnSync } from 'node:child_process';
import { mkdirSync, symlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { emptyDir } from './cli.ts';
import { ROOT } from './manual.ts';
import { needTool } from './tools.ts';

/** A project in which the built package and zx are installed, with this script as `script.mjs`. */
export function projectWith(script: string): string {
  const dir = emptyDir();
  mkdirSync(join(dir, 'node_modules'));
  symlinkSync(ROOT, join(dir, 'node_modules/bootstrap-kubernetes'));
  symlinkSync(join(ROOT, 'node_modules/zx'), join(dir, 'node_modules/zx'));
  writeFileSync(join(dir, 'script.mjs'), script);
  return dir;
}

export const canRunWithoutNetwork = (): boolean =>
  needTool('unshare') && spawnSync('unshare', ['-rn', 'true']).status === 0;

/** Runs Node.js without a network, because a rotation looks for an API at the addresses of the nodes. */
export const nodeWithoutNetwork = (cwd: string, ...args: readonly string[]) =>
  spawnSync('unshare', ['-rn', process.execPath, ...args], { cwd, encoding: 'utf8', timeout: 100_000 });
