import { mkdirSync, mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { shellQuoted } from '../../src/util/posix-quote.ts';
import { type Options, parseOptions, USAGE } from './options.ts';
import { machinesOf, NAME } from './readme.ts';
import { openSession, type Session } from './session.ts';
import { type Step, stepsOf } from './steps.ts';

/** `npm run acceptance`. Exit status: 0 passed, 1 failed or declined, 64 usage error, 130 interrupted. */
process.exitCode = await main(process.argv.slice(2));

interface Row {
  readonly step: string;
  readonly result: 'passed' | 'FAILED' | 'interrupted' | 'skipped' | 'not run';
  readonly time?: string;
  readonly details?: string;
}

async function main(argv: readonly string[]): Promise<number> {
  if (argv.includes('--help')) {
    console.log(USAGE);
    return 0;
  }
  let options: Options;
  try {
    // npm runs scripts in the root of the repository
    options = parseOptions(argv, process.env['INIT_CWD'] ?? '.');
    if (!options.yes && !process.stdin.isTTY) throw new Error('no terminal to ask for confirmation; add --yes');
  } catch (error) {
    console.error(`error: ${(error as Error).message}\n\n${USAGE}`);
    return 64;
  }
  if (!options.yes && !(await isConfirmed(options))) {
    console.error('No machine was changed.');
    return 1;
  }
  const dir = options.dir ?? mkdtempSync(join(tmpdir(), 'acceptance-'));
  mkdirSync(dir, { recursive: true, mode: 0o700 });
  const interruption = new AbortController();
  for (const name of ['SIGINT', 'SIGTERM', 'SIGHUP']) process.on(name, () => interruption.abort());
  const session = openSession(dir, options, interruption.signal);
  const rows = await runSteps(stepsOf(options, session), session, interruption.signal);
  const failed = rows.find(({ result }) => result === 'FAILED' || result === 'interrupted');
  const mayHaveCluster = failed ? failed !== rows[0] : options.keep;
  if (failed && mayHaveCluster) await logMachines(options, session);

  console.log(`\n${table(rows)}\n`);
  if (failed || options.keep || options.dir) console.log(`The cluster directory and the logs are in ${dir}.`);
  else rmSync(dir, { recursive: true });
  if (mayHaveCluster) console.log(`To remove the cluster: bootstrap reset --all --dir ${shellQuoted(join(dir, NAME))}`);
  else if (failed) console.log('No machine was changed.');
  if (failed?.result === 'interrupted') return 130;
  console.log(failed ? `FAILED: ${failed.step}: ${failed.details}` : 'The acceptance test passed.');
  return failed ? 1 : 0;
}

function isConfirmed({ logins }: Options): Promise<boolean> {
  console.error(`This test installs packages and a cluster on ${logins.join(', ')}.
It damages the etcd data of that cluster on purpose, and reboots a machine. Use only machines that you can reinstall.`);
  const terminal = createInterface({ input: process.stdin, output: process.stderr });
  return new Promise<boolean>((resolve) => {
    terminal.on('close', () => resolve(false));
    terminal.question('Continue? [y/N] ', (answer) => resolve(/^y(?:es)?$/i.test(answer.trim())));
  }).finally(() => terminal.close());
}

async function runSteps(steps: readonly Step[], { say }: Session, signal: AbortSignal): Promise<readonly Row[]> {
  const rows: Row[] = [];
  let hasFailed = false;
  for (const { name: step, skipped, run } of steps) {
    if (skipped || hasFailed) {
      rows.push(skipped ? { step, result: 'skipped', details: skipped } : { step, result: 'not run' });
      continue;
    }
    say(`\n== ${step}\n`);
    const began = performance.now();
    const outcome = await run().then(
      (details) => ({ result: 'passed', details }) as const,
      ({ message }: Error) =>
        signal.aborted ? { result: 'interrupted' as const } : { result: 'FAILED' as const, details: message },
    );
    hasFailed = outcome.result !== 'passed';
    say(`== ${step}: ${Object.values(outcome).join(': ')}\n`);
    rows.push({ step, ...outcome, time: `${Math.round((performance.now() - began) / 1000)} s` });
  }
  return rows;
}

/** In CI, the machines are deleted before anyone can log in. */
async function logMachines(options: Options, { asRoot, bootstrap, kubectl }: Session): Promise<void> {
  await Promise.allSettled([bootstrap(['status'], { quiet: true })]);
  await Promise.allSettled([kubectl(['get', 'pods,events', '-A', '-o', 'wide', '--request-timeout=10s'])]);
  for (const machine of machinesOf(options))
    await Promise.allSettled([asRoot(machine, 'journalctl --no-pager -n 300 -u kubelet -u containerd')]);
}

function table(rows: readonly Row[]): string {
  const line = (step: string, result: string, time = '', details = '') =>
    `${step.padEnd(18)}${result.padEnd(12)}${time.padStart(6)}  ${details}`.trimEnd();
  const lines = rows.map(({ step, result, time, details }) => line(step, result, time, details));
  return [line('STEP', 'RESULT', 'TIME', 'DETAILS'), ...lines].join('\n');
}
