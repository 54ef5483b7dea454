import { rmSync } from 'node:fs';
import { afterAll, beforeAll, expect, test } from 'vitest';
import { median } from '../../bench/measure.ts';
import { ensureClusterWith, must } from '../support/cluster.ts';
import { figure } from '../support/figures.ts';
import { kubeJson } from '../support/kube.ts';
import { CLUSTER, PROGRAM } from '../support/places.ts';
import { createObjects } from '../support/probe.ts';
import { admin, tryRig } from '../support/rig.ts';

const SCENARIO = 'many Nodes';

/** A kubelet reports up to 50 images, which are most of a Node's size. */
const IMAGES = Array.from({ length: 50 }, (_, i) => {
  const repository = `registry.example.com/team/application-${i}`;
  return { names: [`${repository}@sha256:${String(i).padStart(64, 'a')}`, `${repository}:v1.2.3`], sizeBytes: 1e8 };
});

/** Copies of a real Node. Without its labels, DaemonSets create no pods for them. */
async function addNodes(total: number): Promise<void> {
  const { items } = await kubeJson('get', 'nodes');
  const status = { ...items[0].status, images: IMAGES, addresses: [] };
  const names = Array.from({ length: total }, (_, i) => `extra-${i}`).slice(items.length - 3);
  const nodes = names.map((name) => ({ apiVersion: 'v1', kind: 'Node', metadata: { name }, status }));
  figure(SCENARIO, 'size of a Node', JSON.stringify(nodes[0]).length / 1024, 'KiB');
  await createObjects(...nodes);
}

async function readReceivedBytes(): Promise<number> {
  const [device] = JSON.parse(await admin('ip', '-j', 'route', 'get', '10.99.0.11'));
  return JSON.parse(await admin('ip', '-j', '-s', 'link', 'show', device.dev))[0].stats64.rx.bytes;
}

async function measureOnce(args: readonly string[]) {
  const before = await readReceivedBytes();
  const { stderr } = must(await tryRig('admin', '/usr/bin/time', '-f', '%e %M', ...PROGRAM, ...args, '--dir', CLUSTER));
  const [seconds = 0, kibibytes = 0] = stderr.trim().split(/\s/).slice(-2).map(Number);
  return {
    seconds,
    'MiB of memory': kibibytes / 1024,
    'MiB received': ((await readReceivedBytes()) - before) / 2 ** 20,
  };
}

/** @returns the medians of three runs, by command and quantity */
async function measureCommands(): Promise<ReadonlyMap<string, number>> {
  const medians = new Map<string, number>();
  for (const args of [['status'], ['apply', '--yes']]) {
    const runs = [await measureOnce(args), await measureOnce(args), await measureOnce(args)];
    for (const quantity of ['seconds', 'MiB of memory', 'MiB received'] as const)
      medians.set(`${args[0]}: ${quantity}`, median(runs.map((run) => run[quantity])));
  }
  for (const [what, value] of medians) figure(SCENARIO, `${what} with 0, 100 and 1,000 more Nodes`, value);
  return medians;
}

// the copies have no kubelets, and must stay Ready
beforeAll(() =>
  ensureClusterWith({
    'spec.controllerManager.extraArgs': { 'node-monitor-grace-period': '2h', 'allocate-node-cidrs': false },
  }),
);
// the next scenario creates a new cluster
afterAll(() => rmSync(CLUSTER, { recursive: true, force: true }));

test('the traffic and memory of `status` and `apply` grow at most linearly with the Nodes', async () => {
  await measureCommands();
  await addNodes(100);
  const small = await measureCommands();
  await addNodes(1000);
  for (const [what, value] of await measureCommands())
    if (!what.endsWith('seconds')) expect(value, what).toBeLessThan(10 * (small.get(what) ?? 0));
});
