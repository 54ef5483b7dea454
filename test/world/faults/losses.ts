import { existsSync, readdirSync, readFileSync, renameSync, rmSync, truncateSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect } from 'vitest';
import { done } from '../../support/rollout-faults.ts';
import { running } from '../../support/running.ts';
import { awaitCrash, awaitWritten, changeText, damage, dataOf, raiseCorrupt, reinstall } from '../damage.ts';
import type { WorldNode } from '../node.ts';
import { etcdFlags } from '../programs.ts';
import { eventually } from '../world.ts';
import { followAdvice } from './advice.ts';
import { membersOf, type TestCluster, writeClusterFile } from './commands.ts';
import { kill, untilChange } from './inject.ts';
import type { Ledger } from './observers.ts';
import type { Loss } from './sequence.ts';

interface Scene {
  readonly cluster: TestCluster;
  readonly writes: Ledger;
  readonly victim: WorldNode;
  readonly others: readonly WorldNode[];
}

/** Makes an acknowledged write, and waits until it is in the databases of these members. @returns its name, as it is stored */
async function written({ writes }: Scene, nodes: readonly WorldNode[]): Promise<string> {
  const before = writes.count();
  await eventually('a write is acknowledged', () => writes.write().then(() => writes.count() > before));
  const text = `"name":"${writes.last()}"`;
  await awaitWritten(nodes, text);
  return text;
}

async function takeSnapshot({ cluster: { world } }: Scene, name: string): Promise<string> {
  const file = join(world.dir, 'snapshots', name);
  await done(running(world.dir, 'etcd', 'snapshot', '--out', file));
  return file;
}

/** What happens before `recover`. In each case, an intact copy has every acknowledged write. */
const LOSSES: Readonly<Record<Loss['kind'], (scene: Scene, loss: Loss) => Promise<void>>> = {
  /** The members that are right exit, or get the alarm. etcd checks its peers at startup from 3.6 on. */
  async 'changed byte'(scene, { call }) {
    const { cluster, victim, others } = scene;
    changeText(victim, await written(scene, [victim, ...others]), '"name":"wrong');
    if (call % 2 || '--feature-gates' in etcdFlags()) return raiseCorrupt(cluster.world, others[0]?.name ?? '');
    for (const node of others) {
      const { pid = 0, starts = 0 } = node.pods()['etcd'] ?? {};
      expect(pid).toBeGreaterThan(0);
      process.kill(pid, 'SIGTERM');
      await awaitCrash(node, starts);
    }
  },

  /** Only a snapshot has the last write. A later one is truncated, and a first `recover` is not confirmed. */
  async 'outdated member'(scene) {
    const { cluster, victim, others } = scene;
    await victim.kill();
    await written(scene, others);
    await takeSnapshot(scene, `intact-${Date.now()}.db`);
    truncateSync(await takeSnapshot(scene, `truncated-${Date.now()}.db`), 8192);
    await damage(others);
    await victim.start();
    const files = () => readdirSync(join(cluster.world.dir, 'snapshots'));
    const [before, unconfirmed] = [files(), running(cluster.world.dir, 'recover')];
    expect([(await unconfirmed.ended).status, files()], unconfirmed.said()).toEqual([64, before]);
  },

  /** Only the databases have the last write. */
  async 'damaged logs'(scene) {
    const all = [scene.victim, ...scene.others];
    await takeSnapshot(scene, `older-${Date.now()}.db`);
    await written(scene, all);
    await damage(all, 'log');
  },

  /** A restore is killed before it stops anything, and its copy is deleted on one node. */
  async 'cancelled restore'(scene) {
    const { cluster, victim, others } = scene;
    const [file, program] = [await takeSnapshot(scene, `older-${Date.now()}.db`), join(victim.root, 'usr/bin/etcdutl')];
    const original = readFileSync(program, 'utf8');
    const waits = 'case $* in *.restoring*) until [ -e "$0.go" ]; do sleep 0.05; done; rm "$0.go" ;; esac';
    writeFileSync(program, original.replace('\n', `\n${waits.replaceAll('$', '$$$$')}\n`));
    const isPrepared = (node: WorldNode) => existsSync(join(node.root, 'var/lib/bootstrap/restore'));
    const restore = running(cluster.world.dir, 'etcd', 'restore', file, '--yes');
    await eventually('the others are prepared', () => others.every(isPrepared), 120);
    await kill(restore);
    writeFileSync(`${program}.go`, '');
    await eventually(
      'its script has ended',
      () => !readdirSync(join(victim.root, 'var/lib/bootstrap')).includes('busy'),
    );
    writeFileSync(program, original);
    rmSync(`${program}.go`, { force: true });
    await written(scene, others);
    rmSync(join(dataOf(others[0] ?? victim), 'restored'), { recursive: true });
  },

  /** A restore is killed when the control plane runs again. After more writes, one member is damaged, or the two others are lost. */
  async 'unfinished restore'(scene, { call }) {
    const { cluster, victim, others } = scene;
    const file = await takeSnapshot(scene, `older-${Date.now()}.db`);
    const isRunning = (node: WorldNode) => existsSync(join(node.root, 'etc/kubernetes/manifests/kube-scheduler.yaml'));
    const restore = running(cluster.world.dir, 'etcd', 'restore', file, '--yes');
    await eventually('the control plane stops', () => !isRunning(victim), 120);
    await expect.poll(() => [victim, ...others].every(isRunning), { interval: 5, timeout: 120_000 }).toBe(true);
    await kill(restore);
    await written(scene, [victim]);
    await (call % 2 ? damage([victim]) : Promise.all(others.map((node) => reinstall(node))));
  },

  /** All machines, or two of them, boot with new addresses. `apply` must change nothing. */
  async 'new addresses'(scene, { call }) {
    const { cluster, victim, others } = scene;
    const all = [victim, ...others];
    await written(scene, all);
    await cluster.world.move((call % 2 ? all : others).map(({ name }) => name));
    writeClusterFile(cluster);
    const files = all.map((node) => node.manifests());
    const { status, stderr } = await running(cluster.world.dir, 'apply', '--yes').ended;
    expect([status, stderr]).toEqual([76, expect.stringContaining('`bootstrap recover` moves')]);
    expect(all.map((node) => node.manifests())).toEqual(files);
  },

  /** All machines get a new system, and one keeps its outdated etcd disk. Only a snapshot has the last write. */
  async 'reinstalled machines'(scene) {
    const { victim, others } = scene;
    await victim.kill();
    await written(scene, others);
    await takeSnapshot(scene, `intact-${Date.now()}.db`);
    renameSync(dataOf(victim), join(victim.root, 'disk'));
    await Promise.all([victim, ...others].map((node) => reinstall(node)));
    renameSync(join(victim.root, 'disk'), dataOf(victim));
  },
};

/** Causes a loss, and follows the advice of `status`: `recover`, or its form for one node. That is killed once, if it changes anything. */
export async function recoverFrom(loss: Loss, cluster: TestCluster, writes: Ledger): Promise<void> {
  const { world } = cluster;
  const victim = world.node(membersOf(cluster)[loss.node] ?? '');
  const others = membersOf(cluster)
    .map(world.node)
    .filter((node) => node !== victim);
  await LOSSES[loss.kind]({ cluster, writes, victim, others }, loss);
  const advice = loss.kind === 'changed byte' ? ['nodes', 'replace', victim.name] : ['recover'];
  // `status` gives no advice until the locks of a killed restore have expired
  if (!loss.kind.endsWith(' restore')) {
    const status = async () => (await running(world.dir, 'status', '-o', 'json').ended).stdout;
    await expect.poll(status, { timeout: 60_000 }).toContain(`\`bootstrap ${advice.join(' ')}\``);
    await kill(await untilChange(world.dir, [...advice, '--yes'], loss.call));
  }
  // a cluster that works can still have records of the killed command
  if ((await followAdvice(world.dir)).at(-1) !== 'recover') await done(running(world.dir, 'recover', '--yes'));
}
