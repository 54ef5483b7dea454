import { type ChildProcess, spawn, spawnSync } from 'node:child_process';
import { existsSync, mkdirSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { table } from './support/figures.ts';
import { CLUSTER, FIGURES, findMissing, HOME, KEEP, LOGS, RIG, RIG_SCRIPTS, ROOT, TIMES } from './support/places.ts';

/**
 * `npm run e2e [-- SCENARIO...]`: runs the scenarios of this folder on the rig. Lists everything that is missing before it starts. At the
 * end, it prints the figures and stops the rig, also after a failure.
 */
const SCRIPT = join(RIG_SCRIPTS, 'rig');
const rigEnv = { ...process.env, RIG };
const say = (text: string) => process.stderr.write(`${text}\n`);

process.exitCode = await main();

async function main(): Promise<number> {
  // another user may be working with a running rig
  const isUp = !KEEP && existsSync(join(RIG, 'run/lb.dpid'));
  const missing = [
    ...findMissing(),
    ...(isUp ? [`the rig to be stopped: it is in use (to stop it, run RIG=${RIG} ${SCRIPT} down)`] : []),
  ];
  if (missing.length) {
    say(['npm run e2e needs', ...missing.map((line) => `  ${line}`)].join('\n'));
    return 1;
  }
  if (!KEEP) rmSync(HOME, { recursive: true, force: true });
  rmSync(LOGS, { recursive: true, force: true });
  rmSync(FIGURES, { force: true });
  mkdirSync(HOME, { recursive: true, mode: 0o700 });
  let status = await run('npm', ['run', '--silent', 'build']);
  const args = ['vitest', 'run', '--config', 'test/e2e/vitest.config.ts', ...process.argv.slice(2)];
  for (let i = 0; i < TIMES && status === 0; i++) status = await run('npx', args);
  const figures = table();
  if (figures) process.stdout.write(`\n${figures}\n`);
  if (!KEEP) {
    spawnSync(SCRIPT, ['down'], { env: rigEnv, stdio: 'ignore' });
    rmSync(CLUSTER, { recursive: true, force: true });
    if (status === 0) rmSync(HOME, { recursive: true, force: true });
  }
  if (status !== 0) say(`output of bootstrap and state of the hosts: ${LOGS}`);
  return status;
}

/** Runs a program, and terminates it with all its child processes when this process is terminated. */
function run(command: string, args: readonly string[]): Promise<number> {
  const child = spawn(command, args, {
    cwd: ROOT,
    stdio: ['ignore', 'inherit', 'inherit'],
    env: rigEnv,
    detached: true,
  });
  const stop = () => endGroup(child);
  const signals = ['SIGINT', 'SIGTERM', 'SIGHUP'] as const;
  for (const signal of signals) process.on(signal, stop);
  return new Promise((resolve) => {
    child.on('close', (status) => {
      for (const signal of signals) process.off(signal, stop);
      stop();
      resolve(status ?? 1);
    });
  });
}

function endGroup({ pid }: ChildProcess): void {
  if (pid === undefined) return;
  try {
    process.kill(-pid, 'SIGKILL');
  } catch {
    // it has already exited
  }
}
