import { accessSync, chmodSync, constants, mkdtempSync, readFileSync, rmSync, statfsSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';

const MEMORY = '/dev/shm';
/** What all worlds that run at once put there, several times over. */
const ENOUGH = 6 * 1024 ** 3;

/** Where the tests of one run make their directories; it goes with the run, whatever they leave there. */
export function scratchDir(): string {
  const dir = mkdtempSync(join(process.env['TMPDIR'] || fastest(), 'tests-'));
  // some tests do their work as another user
  chmodSync(dir, 0o755);
  process.once('exit', () => rmSync(dir, { recursive: true, force: true }));
  return dir;
}

/**
 * In memory, where there is plenty and programs may be run from it. Three etcds in each world and every atomic write force
 * their data to the disk, for which half of the machines would wait.
 */
function fastest(): string {
  try {
    accessSync(MEMORY, constants.W_OK);
    const mount = readFileSync('/proc/mounts', 'utf8')
      .split('\n')
      .map((line) => line.split(' '))
      .find(([, path]) => path === MEMORY);
    const { bavail, bsize } = statfsSync(MEMORY);
    const mayRun = mount !== undefined && !mount[3]?.split(',').includes('noexec');
    return mayRun && bavail * bsize >= ENOUGH ? MEMORY : tmpdir();
  } catch {
    return tmpdir();
  }
}
