import { execFileSync } from 'node:child_process';
import { existsSync, readdirSync, statSync } from 'node:fs';
import { join } from 'node:path';

const ROOT = join(import.meta.dirname, '../..');

const changedAt = (path: string): number => statSync(path, { throwIfNoEntry: false })?.mtimeMs ?? 0;

/** A source that has changed since the last build. A deleted file changes its folder. */
export function changedSinceBuild(root: string): string | undefined {
  if (!existsSync(join(root, 'src/generated'))) return 'src/generated';

  // the build writes this after all modules
  const built = changedAt(join(root, 'dist/LICENCES.txt'));
  const sources = ['src', 'templates', 'profiles'].flatMap((folder) =>
    readdirSync(join(root, folder), { recursive: true, encoding: 'utf8' }).map((path) => join(folder, path)),
  );
  return [...sources, 'package.json', 'package-lock.json']
    .filter((path) => !path.startsWith('src/generated'))
    .find((path) => changedAt(join(root, path)) > built);
}

/** Runs before the tests, so that none of them tests an outdated `dist/`. */
export function setup(): void {
  const changed = changedSinceBuild(ROOT);
  if (changed === undefined) return;

  console.log(`Building dist/, because ${changed} has changed`);
  execFileSync('npm', ['run', '--silent', 'build'], { cwd: ROOT, stdio: 'inherit' });
}
