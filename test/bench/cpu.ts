import { buildCommit, oldClusterFile } from '../support/build-commit.ts';
import { startWorld } from '../world/world.ts';
import { cpuMs, median, runOnce, type Subject } from './measure.ts';

/** The release to compare with, and the largest acceptable ratio to its CPU time. */
interface Goal {
  readonly commit: string;
  readonly ratio?: number | undefined;
}

const RENDER: Goal = { commit: 'cb1ff91', ratio: 1 };
const CONNECTED: Goal = { commit: 'bd70f61', ratio: 2 / 3 };

/** Milliseconds of the earlier release and of this version, measured one after the other. */
type Pair = readonly number[];

export const subject = (program: string, cwd: string | undefined, ...args: readonly string[]): Subject => ({
  name: `${program} ${args.join(' ')}`,
  command: [process.execPath, program, ...args],
  ...(cwd !== undefined && { cwd }),
});

/**
 * Compares the CPU time of commands that change nothing with that of earlier releases.
 * @param prepareDirectory writes a cluster file with three control-plane nodes to a new directory, and returns its path
 */
export async function cpuBench(
  bootstrap: string,
  prepareDirectory: (name: string) => string,
  rounds: number,
): Promise<void> {
  console.log('\nCPU time for three control-plane nodes (user and system, with child processes; medians of pairs)');
  const renders = [buildCommit(RENDER.commit), bootstrap].map((program, i) => {
    const dir = prepareDirectory(`cpu-${i}`);
    if (program === bootstrap) runOnce(subject(program, dir, 'config', 'migrate'));
    runOnce(subject(program, dir, 'init'));
    return subject(program, dir, 'render');
  });
  const rendered = Array.from({ length: rounds * 3 }, () => renders.map(cpuMs));
  printPairs('render', rendered, RENDER);

  const programs = [buildCommit(CONNECTED.commit), bootstrap];
  const world = await startWorld({ nodes: 3, fileOf: oldClusterFile, whenOver: () => undefined });
  try {
    runOnce(subject(programs[0] ?? '', world.dir, 'init'));
    const measured = Array.from({ length: rounds }, () => programs.map((program) => measureOn(world.dir, program)));
    for (const command of ['status', 'apply'] as const) {
      const pairs = measured.map((pair) => pair.map((times) => times[command]));
      printPairs(command, pairs, CONNECTED);
    }
  } finally {
    await world.stop();
  }
}

/** Each version first installs its own files, so that it has nothing to do or to report. */
function measureOn(dir: string, program: string): { readonly status: number; readonly apply: number } {
  const [status, apply] = [subject(program, dir, 'status'), subject(program, dir, 'apply', '--yes')];
  runOnce(apply);
  const medianOfThree = (measured: Subject) => median([1, 2, 3].map(() => cpuMs(measured)));
  return { apply: medianOfThree(apply), status: medianOfThree(status) };
}

export function printPairs(command: string, pairs: readonly Pair[], { commit, ratio }: Goal): void {
  const [earlier, now] = [0, 1].map((i) => median(pairs.map((pair) => pair[i] ?? Number.NaN)).toFixed(0));
  const ratios = pairs.map(([before = Number.NaN, after = Number.NaN]) => after / before);
  const range = `${Math.min(...ratios).toFixed(2)} to ${Math.max(...ratios).toFixed(2)}`;
  const verdict =
    ratio === undefined ? '' : `goal ≤ ${ratio.toFixed(2)}×: ${median(ratios) <= ratio ? 'met' : 'MISSED'}`;
  console.log(
    `  ${command.padEnd(16)} ${commit} ${earlier} ms, now ${now} ms: ${median(ratios).toFixed(2)}× (${range})  ${verdict}`,
  );
}
