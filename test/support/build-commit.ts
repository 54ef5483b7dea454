import { execFileSync } from 'node:child_process';
import { existsSync, mkdirSync, mkdtempSync, renameSync, rmSync } from 'node:fs';
import { join } from 'node:path';

const ROOT = join(import.meta.dirname, '../..');
/** Not in `node_modules`, where Node.js does not run TypeScript. */
const BUILDS = join(ROOT, '.builds');

/** Builds the program of a commit, unless an earlier run has done so. @returns its entry file */
export function buildCommit(commit: string): string {
  const hash = execFileSync('git', ['rev-parse', `${commit}^{commit}`], { cwd: ROOT, encoding: 'utf8' }).trim();
  const done = join(BUILDS, hash);
  const program = join(done, 'dist/bootstrap.cjs');
  if (existsSync(program)) return program;
  mkdirSync(BUILDS, { recursive: true });
  // several test files may build the same commit at once
  const dir = mkdtempSync(`${done}-`);
  try {
    const archive = execFileSync('git', ['archive', hash], { cwd: ROOT, maxBuffer: 2 ** 30 });
    execFileSync('tar', ['-x'], { cwd: dir, input: archive });
    execFileSync('npm', ['ci', '--ignore-scripts', '--no-audit', '--no-fund'], { cwd: dir, stdio: 'pipe' });
    execFileSync('npm', ['run', 'build'], { cwd: dir, stdio: 'pipe' });
    renameSync(dir, done);
  } catch (error) {
    if (!existsSync(program)) throw error;
  } finally {
    rmSync(dir, { recursive: true, force: true });
  }
  return program;
}

/** A cluster file in the only version that releases up to 0.9.0 read. */
export const oldClusterFile = (spec: object) => ({ apiVersion: 'bootstrap/v1alpha1', kind: 'Cluster', spec });
