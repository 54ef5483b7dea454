import { execFileSync } from 'node:child_process';
import { existsSync, mkdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';

const ROOT = fileURLToPath(new URL('../..', import.meta.url));

/** Builds the program of a commit, unless an earlier run has done so. @returns its entry file */
export function buildCommit(commit: string): string {
  const hash = execFileSync('git', ['rev-parse', `${commit}^{commit}`], { cwd: ROOT, encoding: 'utf8' }).trim();
  const dir = join(ROOT, 'node_modules/.cache/compat', hash);
  const [program, mark] = [join(dir, 'dist/bootstrap.cjs'), join(dir, 'built')];
  if (existsSync(mark)) return program;
  mkdirSync(dir, { recursive: true });
  const archive = execFileSync('git', ['archive', hash], { cwd: ROOT, maxBuffer: 2 ** 30 });
  execFileSync('tar', ['-x'], { cwd: dir, input: archive });
  execFileSync('npm', ['ci', '--ignore-scripts', '--no-audit', '--no-fund'], { cwd: dir, stdio: 'pipe' });
  execFileSync('npm', ['run', 'build'], { cwd: dir, stdio: 'pipe' });
  writeFileSync(mark, '');
  return program;
}
