import { cpSync } from 'node:fs';
import { join } from 'node:path';
import { expect } from 'vitest';
import { done } from '../../support/rollout-faults.ts';
import { filesWith } from '../../support/rotation.ts';
import { running } from '../../support/running.ts';
import { startWorld } from '../world.ts';
import { followAdvice } from './advice.ts';
import { membersOf, PREPARE, type TestCluster } from './commands.ts';
import { outdatedCopy, rebuildDamaged, runWithFault } from './inject.ts';
import { recoverFrom } from './losses.ts';
import { type Ledger, ledger, type MemberWatch, watchMembers } from './observers.ts';
import { deliver, deliverWithFault } from './scripts.ts';
import type { DeliveryMethod, Step } from './sequence.ts';

export interface Failure {
  /** Up to the step that failed. */
  readonly steps: readonly Step[];
  readonly error: unknown;
}

/** Runs the steps on a new cluster. @returns undefined if all checks pass */
export async function play(
  steps: readonly Step[],
  installedBy: DeliveryMethod = 'apply',
): Promise<Failure | undefined> {
  const world = await startWorld({ nodes: 4 });
  const cluster: TestCluster = { world, spare: 'cp4', changes: 0, flags: {}, distrusted: [] };
  try {
    world.clusterFile({ nodes: { cp3: null } });
    await done(running(world.dir, 'init'));
    cpSync(world.dir, outdatedCopy(cluster), { recursive: true });
    world.clusterFile({ nodes: { cp4: null } });
    await deliver(cluster, installedBy);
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

async function playStep(cluster: TestCluster, writes: Ledger, step: Step): Promise<void> {
  const { world } = cluster;
  await writes.write();
  if (step.loss) {
    await recoverFrom(step.loss, cluster, writes);
    await expectNoneLost(cluster, writes);
  }
  if (step.fault === 'damaged member')
    await watched(cluster, writes, membersOf(cluster), (watch) => rebuildDamaged(cluster, step, watch));
  const before = membersOf(cluster);
  const { args, verify } = await PREPARE[step.command](cluster, step.variant);
  const work = async (watch: MemberWatch) => {
    if (step.methods) return deliverWithFault(cluster, step, watch);
    if (await runWithFault(cluster, args, step, watch)) return;
    // some users repeat the command at once, others ask `status` first
    const advised = step.call % 2 ? [] : await followAdvice(world.dir);
    // after these commands, another rollback would undo them
    await runAgain(world.dir, advised.length && step.command === 'rollback' ? ['apply', '--yes'] : args);
  };
  // a restore stops all members, and discards the writes since its snapshot
  if (step.command === 'restore') await watched(cluster, undefined, [], work);
  else await watched(cluster, writes, before, work);
  await verify();
  if (step.call % 2) await followAdvice(world.dir);
  for (const name of membersOf(cluster)) {
    const directory = join(world.node(name).root, 'etc/kubernetes');
    expect(
      cluster.distrusted.flatMap((old) => filesWith(directory, old)),
      'files with a removed CA',
    ).toEqual([]);
  }
  await expectNoneLost(cluster, writes);
}

async function expectNoneLost(cluster: TestCluster, writes: Ledger): Promise<void> {
  for (const name of membersOf(cluster))
    await expect.poll(() => writes.lost(name), { timeout: 60_000, message: `writes lost on ${name}` }).toEqual([]);
}

/** Runs some work while a client writes, and while the members of these nodes are watched unless they leave. */
async function watched(
  cluster: TestCluster,
  writes: Ledger | undefined,
  nodes: readonly string[],
  work: (watch: MemberWatch) => Promise<void>,
): Promise<void> {
  const watch = watchMembers(cluster.world, () => membersOf(cluster).filter((name) => nodes.includes(name)));
  const stopWriting = writes?.start();
  try {
    await work(watch);
  } finally {
    await stopWriting?.();
    expect(await watch.stop(), 'members that were stopped').toEqual([]);
  }
}

/** `upgrade --undo` finds its interrupted run in the history. If it has just begun or already ended, the error names `apply`. */
async function runAgain(dir: string, args: readonly string[]): Promise<void> {
  const run = running(dir, ...args);
  if ((await run.ended).status !== 64 || !args.includes('--undo')) return void (await done(run));
  expect(await done(running(dir, 'history'))).not.toMatch(/upgrade --undo.*(not finished|failed)/);
  await done(running(dir, 'apply', '--yes'));
}
