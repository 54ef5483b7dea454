import { existsSync, mkdtempSync, readFileSync, renameSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import { expect } from 'vitest';
import { done } from '../../support/rollout-faults.ts';
import { type Running, running } from '../../support/running.ts';
import { damage } from '../damage.ts';
import { eventually } from '../world.ts';
import { membersOf, type TestCluster } from './commands.ts';
import type { MemberWatch } from './observers.ts';
import { CHANGE, type Step } from './sequence.ts';

/** How long a member stays down while the command runs: long enough to stop another one. */
export const DOWN_MS = 8000;

const NOT_HAPPENED = 'the fault did not happen';

/** A copy of the cluster directory with other control-plane nodes, from before the first boot. */
export const outdatedCopy = ({ world }: TestCluster) => `${world.dir}-copy`;

/** Runs a command with the fault of its step. @returns whether it has finished anyway. @throws if the fault did not happen */
export async function runWithFault(
  cluster: TestCluster,
  args: readonly string[],
  step: Step,
  watch: MemberWatch,
): Promise<boolean> {
  const { fault } = step;
  if (fault === 'outdated directory') await expectRejected(cluster, args);
  if (fault === undefined || fault === 'outdated directory' || fault === 'damaged member') return false;
  const run = await (fault === 'stopped member' ? withStoppedMember : withSuddenFault)(cluster, args, step, watch);
  const { status } = await run.ended;
  expect(status, run.said()).not.toBe(70);
  return status === 0;
}

/** Starts a command, and waits until it has made this many changes. */
export async function untilChange(dir: string, args: readonly string[], changes: number): Promise<Running> {
  const run = running(dir, ...args, '--verbose');
  const isReached = await run.says({ test: (printed) => (printed.match(CHANGE)?.length ?? 0) >= changes });
  expect(isReached, `${NOT_HAPPENED}: the command made fewer than ${changes} changes\n${run.said()}`).toBe(true);
  return run;
}

export async function kill(run: Running): Promise<void> {
  await run.kill();
  expect((await run.ended).signal, `${NOT_HAPPENED}: the command had ended`).toBe('SIGKILL');
}

const endOrDowntime = (run: Running) => Promise.race([run.ended, delay(DOWN_MS)]);

async function withSuddenFault(cluster: TestCluster, args: readonly string[], step: Step, watch: MemberWatch) {
  const { world } = cluster;
  const victim = world.node(membersOf(cluster)[step.node] ?? '');
  const run = await untilChange(world.dir, args, step.call);
  if (step.fault === 'killed') await kill(run);
  else if (step.fault === 'lost connection')
    expect(victim.sshd.cut(), `${NOT_HAPPENED}: no connection`).toBeGreaterThan(0);
  else {
    watch.fail(victim.name, true);
    await victim.kill();
    await endOrDowntime(run);
    await victim.start();
  }
  return run;
}

/** A member stops just before the checks for another node, while the command waits for its --gate. */
async function withStoppedMember(cluster: TestCluster, args: readonly string[], step: Step, watch: MemberWatch) {
  const { world } = cluster;
  const gate = join(mkdtempSync(`${world.dir}-gate`), 'gate');
  const script = `#!/bin/sh\necho "$1" >>"$0.asked"\nuntil [ "$(wc -l <"$0.asked")" != ${step.call} ] || [ -e "$0.open" ]; do sleep 0.05; done\n`;
  writeFileSync(gate, script, { mode: 0o755 });
  writeFileSync(`${gate}.asked`, '');
  const run = running(world.dir, ...args, '--gate', gate);
  let isOver = false;
  void run.ended.then(() => (isOver = true));
  const next = () => readFileSync(`${gate}.asked`, 'utf8').split('\n')[step.call - 1];
  await eventually('the gate is asked', () => isOver || Boolean(next()), 300);
  expect(next(), `${NOT_HAPPENED}: the gate was not asked\n${run.said()}`).toBeTruthy();
  const others = membersOf(cluster)
    .map(world.node)
    .filter((node) => node.name !== next() && node.pods()['etcd']?.running);
  const victim = others[step.node % others.length] ?? expect.fail(`${NOT_HAPPENED}: no other member runs`);
  const [manifest, away] = [join(victim.root, 'etc/kubernetes/manifests/etcd.yaml'), `${gate}.yaml`];
  watch.fail(victim.name, false);
  renameSync(manifest, away);
  await eventually('the member stops', () => victim.pods()['etcd']?.running === false);
  writeFileSync(`${gate}.open`, '');
  await endOrDowntime(run);
  if (!existsSync(manifest)) renameSync(away, manifest);
  return run;
}

/** Damages the data of a member, and follows the advice of `status`. That command is killed once. */
export async function rebuildDamaged(cluster: TestCluster, step: Step, watch: MemberWatch): Promise<void> {
  const { world } = cluster;
  const victim = world.node(membersOf(cluster)[step.node] ?? '');
  watch.fail(victim.name, false);
  await damage([victim]);
  const { stdout } = await running(world.dir, 'status', '-o', 'json').ended;
  expect(stdout).toContain(`\`bootstrap nodes replace ${victim.name}\``);
  const args = ['nodes', 'replace', victim.name, '--yes'];
  await kill(await untilChange(world.dir, args, step.call));
  await done(running(world.dir, ...args));
}

async function expectRejected(cluster: TestCluster, args: readonly string[]): Promise<void> {
  const files = () => membersOf(cluster).map((name) => cluster.world.node(name).manifests());
  const before = files();
  // the copy has no upgrade to undo
  const run = running(outdatedCopy(cluster), ...(args.includes('--undo') ? ['apply', '--yes'] : args));
  expect([(await run.ended).status, run.said()]).toEqual([76, expect.stringMatching(/out of date/)]);
  expect(files()).toEqual(before);
}
