import { existsSync, readdirSync, renameSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import { expect } from 'vitest';
import { done } from '../../support/rollout-faults.ts';
import { running } from '../../support/running.ts';
import { ansible, RSYNC, startScript, ZX } from '../delivery.ts';
import type { WorldNode } from '../node.ts';
import { eventually } from '../world.ts';
import { followAdvice } from './advice.ts';
import { membersOf, type TestCluster } from './commands.ts';
import { DOWN_MS, outdatedCopy } from './inject.ts';
import type { MemberWatch } from './observers.ts';
import type { DeliveryMethod, Step } from './sequence.ts';

function start(
  cluster: TestCluster,
  method: Exclude<DeliveryMethod, 'apply'>,
  dir = cluster.world.dir,
  nodes = membersOf(cluster),
) {
  const command = {
    zx: `${ZX} files ${nodes.join(' ')}`,
    rsync: `${RSYNC} ${nodes.join(' ')}`,
    Ansible: ansible(nodes),
  };
  return startScript(cluster.world, command[method], { dir });
}

/** Brings the nodes and the API to the state of the cluster file. */
export async function deliver(cluster: TestCluster, method: DeliveryMethod): Promise<void> {
  const { dir } = cluster.world;
  if (method === 'apply') return void (await done(running(dir, 'apply', '--yes')));

  await done(running(dir, 'render'));
  const { status, stdout, stderr } = await start(cluster, method).ended;
  expect(status, stdout + stderr).toBe(0);
  await done(running(dir, 'apply', '--objects', '--yes'));
  const plan = await running(dir, 'plan').ended;
  expect(plan.status, plan.stdout + plan.stderr).toBe(0);
}

/** 1 when a newer revision than this one is staged, 2 when it is activated, and 3 when it is committed. */
function progressOn(node: WorldNode, newest: number): number {
  if (Number(node.read('/var/lib/bootstrap/current')) > newest) return 3;
  return existsSync(join(node.root, 'var/lib/bootstrap/transaction/state-placed'))
    ? 2
    : Number(newestOn(node) > newest);
}

const newestOn = ({ root }: WorldNode): number =>
  Math.max(...readdirSync(join(root, 'var/lib/bootstrap/revisions')).map(Number).filter(Boolean));

/** Runs a script with the fault of its step, and then finishes the change with the step's second method. */
export async function deliverWithFault(cluster: TestCluster, step: Step, watch: MemberWatch): Promise<void> {
  const { world } = cluster;
  const [script = 'zx', finishedBy = 'zx'] = step.methods ?? [];
  await done(running(world.dir, 'render'));

  if (step.fault === 'outdated directory') {
    const { status, stdout, stderr } = await start(cluster, script, outdatedCopy(cluster), ['cp1', 'cp2', 'cp4']).ended;
    expect([status === 0, stdout + stderr]).toEqual([
      false,
      expect.stringMatching(/out of date|cannot read the files/),
    ]);
  } else if (step.fault === 'stopped member') await withStoppedMember(cluster, step, script, watch);
  else if (step.fault && step.fault !== 'damaged member') await withSuddenFault(cluster, step, script, watch);

  // a machine that has lost its power may need a repair
  if (step.fault === 'power failure') await followAdvice(world.dir);
  await deliver(cluster, finishedBy);
}

/** The script is run for the two other nodes. */
async function withStoppedMember(
  cluster: TestCluster,
  step: Step,
  script: Exclude<DeliveryMethod, 'apply'>,
  watch: MemberWatch,
) {
  const victim = cluster.world.node(membersOf(cluster)[step.node] ?? '');
  const [manifest, away] = ['manifests/etcd.yaml', 'etcd.yaml'].map((path) =>
    join(victim.root, 'etc/kubernetes', path),
  );
  watch.fail(victim.name, false);
  renameSync(manifest ?? '', away ?? '');
  await eventually('the member stops', () => victim.pods()['etcd']?.running === false);

  const run = start(
    cluster,
    script,
    undefined,
    membersOf(cluster).filter((name) => name !== victim.name),
  );
  await Promise.race([run.ended, delay(2 * DOWN_MS)]);
  renameSync(away ?? '', manifest ?? '');
  await run.ended;
}

async function withSuddenFault(
  cluster: TestCluster,
  step: Step,
  script: Exclude<DeliveryMethod, 'apply'>,
  watch: MemberWatch,
) {
  const nodes = membersOf(cluster).map(cluster.world.node);
  const victim = nodes[step.node] ?? expect.fail('no such node');
  const before = nodes.map(newestOn);
  const run = start(cluster, script);
  let isOver = false;
  void run.ended.then(() => (isOver = true));
  while (nodes.reduce((sum, node, i) => sum + progressOn(node, before[i] ?? 0), 0) < step.call) {
    expect(isOver, `the fault did not happen\n${run.output.stdout}${run.output.stderr}`).toBe(false);
    await delay(20);
  }

  if (step.fault === 'killed') run.kill();
  else if (step.fault === 'lost connection')
    await eventually('a connection', () => isOver || nodes.some(({ sshd }) => sshd.cut() > 0));
  else {
    watch.fail(victim.name, true);
    await victim.kill();
    await Promise.race([run.ended, delay(DOWN_MS)]);
    await victim.start();
  }
  await run.ended;
}
