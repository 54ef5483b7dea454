import { spawnSync } from 'node:child_process';
import { mkdtempDisposableSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';

export interface Sample {
  /** Wall time in milliseconds. */
  readonly ms: number;
  /** Peak resident memory in MiB, of Node programs only: the largest one, if it starts copies of itself. */
  readonly mib: number;
}

/** A command to be timed; `prepare` runs before each time, outside the timing. */
export interface Subject {
  readonly name: string;
  readonly command: readonly string[];
  readonly cwd?: string;
  readonly prepare?: () => void;
}

const report = join(tmpdir(), `bootstrap-bench-${process.pid}.txt`);
const reporter = `data:text/javascript,import{appendFileSync as w}from'node:fs';process.on('exit',()=>w(${JSON.stringify(report)},' '+process.resourceUsage().maxRSS))`;

/** Without NODE_EXTRA_CA_CERTS, which makes Node.js start later and would distort the ratios. */
const { NODE_EXTRA_CA_CERTS: _, ...inherited } = process.env;

/** Compiled code is cached as for users, but not in the home directory. */
const caches = mkdtempDisposableSync(join(tmpdir(), 'bootstrap-bench-cache-'));
process.on('exit', () => caches.remove());
const env = { ...inherited, BOOTSTRAP_CACHE_DIR: caches.path };

/** Runs a command once. @throws Error if it fails, because its duration would be meaningless */
export function runOnce({ name, command: [program = '', ...args], cwd, prepare }: Subject, memory = false): Sample {
  prepare?.();
  const argv = memory && program === process.execPath ? ['--import', reporter, ...args] : args;
  const start = performance.now();
  const result = spawnSync(program, argv, { cwd, env, encoding: 'utf8' });
  const ms = performance.now() - start;
  if (result.status !== 0) throw new Error(`${name}: exit ${result.status}\n${result.stderr}`);
  const mib = memory ? Math.max(...readFileSync(report, 'utf8').split(' ').map(Number)) / 1024 : 0;
  rmSync(report, { force: true });
  return { ms, mib };
}

/** Runs a command once. @returns the user and system time of it and of the child processes that it waited for, in milliseconds */
export function cpuMs({ name, command, cwd, prepare }: Subject): number {
  prepare?.();
  const timed = 'TIMEFORMAT="%3U %3S"; time "$@"';
  const result = spawnSync('bash', ['-c', timed, 'bash', ...command], {
    cwd,
    env: { ...env, LC_ALL: 'C' },
    encoding: 'utf8',
  });
  if (result.status !== 0) throw new Error(`${name}: exit ${result.status}\n${result.stdout}${result.stderr}`);
  const [, user, system] = /([\d.]+) ([\d.]+)\n$/.exec(result.stderr) ?? [];
  return (Number(user) + Number(system)) * 1000;
}

export const median = (values: readonly number[]): number =>
  values.toSorted((a, b) => a - b)[Math.floor(values.length / 2)] ?? Number.NaN;

export interface Timing {
  readonly name: string;
  readonly median: number;
  readonly min: number;
}

/** Measures all commands alternately, so that other load on the machine affects them equally. */
export function timeInTurns(subjects: readonly Subject[], rounds: number): readonly Timing[] {
  const all = subjects.map((): number[] => []);
  for (let round = 0; round <= rounds; round++) {
    for (const [i, subject] of subjects.entries()) {
      const { ms } = runOnce(subject);
      // the first round warms the page cache
      if (round > 0) all[i]?.push(ms);
    }
  }
  return subjects.map(({ name }, i) => ({ name, median: median(all[i] ?? []), min: Math.min(...(all[i] ?? [])) }));
}

/** Prints `name  median  min  × the first`, and the goal if there is one. */
export function printTimings(
  title: string,
  timings: readonly Timing[],
  goals: Readonly<Record<string, number>> = {},
): void {
  const base = timings[0]?.median ?? Number.NaN;
  console.log(`\n${title}`);
  for (const { name, median, min } of timings) {
    const ratio = median / base;
    const goal = goals[name];
    const verdict = goal === undefined ? '' : `  goal ≤ ${goal}×: ${ratio <= goal ? 'met' : 'MISSED'}`;
    console.log(
      `  ${name.padEnd(46)} ${median.toFixed(0).padStart(6)} ms  min ${min.toFixed(0).padStart(6)} ms  ${ratio.toFixed(2).padStart(6)}×${verdict}`,
    );
  }
}
