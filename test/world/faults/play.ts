import { cpSync } from 'node:fs';
import { join } from 'node:path';
import { expect } from 'vitest';
import { done } from '../../support/rollout-faults.ts';
import { filesWith } from '../../support/rotation.ts';
import { running } from '../../support/running.ts';
import { startWorld } from '../world.ts';
import { membersOf, PREPARE, type TestCluster } from './commands.ts';
import { ledger, watchMembers } from './observers.ts';
import type { Step } from './sequence.ts';

export interface Failure {
  /** Up to the step that failed. */
  readonly steps: readonly Step[];
  readonly error: unknown;
}

/** Runs the steps on a new cluster. @returns undefined if all checks pass */
export async function play(steps: readonly Step[]): Promise<Failure | undefined> {
  const world = await startWorld({ nodes: 4 });
  const cluster: TestCluster = { world, spare: 'cp4', changes: 0, flags: {}, distrusted: [], hasNewGeneration: false };
  try {
    world.clusterFile({ nodes: { cp4: null } });
    await done(running(world.dir, 'init'));
    await done(running(world.dir, 'apply', '--yes'));
    cpSync(world.dir, copyOf(cluster), { recursive: true });
    const writes = ledger(world);
    for (const [index, step] of steps.entries()) {
      try {
        await playStep(cluster, writes, step);
      } catch (error) {
        return { steps: steps.slice(0, index + 1), error };
      }
    }
    expect(writes.count(), 'acknowledged writes').toBeGreaterThan(0);
    return undefined;
  } finally {
    await world.stop();
  }
}

/** A copy of the cluster directory from the first boot. */
const copyOf = ({ world }: TestCluster) => `${world.dir}-copy`;

async function playStep(cluster: TestCluster, writes: ReturnType<typeof ledger>, step: Step): Promise<void> {
  const { world } = cluster;
  await writes.write();
  const before = membersOf(cluster);
  const { args, verify } = await PREPARE[step.command](cluster, step.variant);
  const victim = membersOf(cluster)[step.node] ?? '';
  // a restore stops all members, and discards the writes since its snapshot
  const isRolling = step.command !== 'restore';
  const isWatched = (name: string) => before.includes(name) && !(step.fault === 'power failure' && name === victim);
  const stopWatching = watchMembers(world, () => (isRolling ? membersOf(cluster).filter(isWatched) : []));
  const stopWriting = isRolling ? writes.start() : undefined;
  try {
    if (!(await runWithFault(cluster, args, step, victim))) await runAgain(world.dir, args);
  } finally {
    await stopWriting?.();
    expect(await stopWatching(), 'members that were stopped together').toEqual([]);
  }
  verify();
  for (const name of membersOf(cluster)) {
    const directory = join(world.node(name).root, 'etc/kubernetes');
    expect(
      cluster.distrusted.flatMap((old) => filesWith(directory, old)),
      'files with a removed CA',
    ).toEqual([]);
    await expect.poll(() => writes.lost(name), { timeout: 60_000, message: `writes lost on ${name}` }).toEqual([]);
  }
}

/** `upgrade --undo` finds its interrupted run in the history. If it has just begun or already ended, the error names `apply`. */
async function runAgain(dir: string, args: readonly string[]): Promise<void> {
  const run = running(dir, ...args);
  if ((await run.ended).status !== 64 || !args.includes('--undo')) return void (await done(run));
  expect(await done(running(dir, 'history'))).not.toMatch(/upgrade --undo.*(not finished|failed)/);
  await done(running(dir, 'apply', '--yes'));
}

/** @returns whether the command has finished anyway */
async function runWithFault(cluster: TestCluster, args: readonly string[], step: Step, victim: string) {
  const { world } = cluster;
  const { fault, call } = step;
  if (fault === 'outdated directory' && cluster.hasNewGeneration) await expectRejected(cluster, args);
  if (fault === undefined || fault === 'outdated directory') return false;
  // the log has a line for each remote call
  const run = running(world.dir, ...args, '--verbose');
  if (!(await run.says(call))) {
    await done(run);
    return true;
  }
  if (fault === 'killed') await run.kill();
  else if (fault === 'lost connection') world.node(victim).sshd.cut();
  else {
    await world.node(victim).kill();
    await world.node(victim).start();
  }
  const { status } = await run.ended;
  expect(status, run.said()).not.toBe(70);
  return status === 0;
}

async function expectRejected(cluster: TestCluster, args: readonly string[]): Promise<void> {
  const files = () => membersOf(cluster).map((name) => cluster.world.node(name).manifests());
  const before = files();
  // the copy has no upgrade to undo
  const run = running(copyOf(cluster), ...(args.includes('--undo') ? ['apply', '--yes'] : args));
  expect((await run.ended).status, run.said()).toBe(76);
  expect(files()).toEqual(before);
}
