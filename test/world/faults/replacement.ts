import { execFileSync } from 'node:child_process';
import { cpSync, existsSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import { expect } from 'vitest';
import { done } from '../../support/rollout-faults.ts';
import { running } from '../../support/running.ts';
import { runEtcdctlOn } from '../etcdctl.ts';
import { listAt, textAt } from '../json.ts';
import { eventually, type World } from '../world.ts';
import { commandIn } from './advice.ts';

/** The steps of a replacement. `emptied`: the old machine is gone, and a new one without user-data has its address. */
const STOPS = ['recorded', 'removed', 'prepared', 'emptied', 'booted', 'promoted', 'finished'] as const;

export interface Interruption {
  readonly node: string;
  readonly stop: (typeof STOPS)[number];
  /** Another machine, which is created again with empty disks. */
  readonly lost: string | undefined;
  /** The copy of the cluster directory in which the user continues. */
  readonly copy: 'current' | 'outdated';
}

/** Any 42 consecutive seeds have every combination of a step, a loss and a copy; 126 have them for each node. */
export function interruptionOf(seed: number): Interruption {
  const index = seed + Math.floor(seed / 3) + Math.floor(seed / 42) * 2;
  const nodeAt = (offset: number) => `cp${((index + offset) % 3) + 1}`;
  return {
    node: nodeAt(0),
    stop: STOPS[seed % STOPS.length] ?? 'finished',
    lost: seed % 3 ? nodeAt(seed % 3) : undefined,
    copy: seed % 2 ? 'outdated' : 'current',
  };
}

const CONFIG_MAPS = '/api/v1/namespaces/default/configmaps';
const DISKS = [
  'var/lib/etcd',
  'var/lib/bootstrap',
  'var/lib/kubelet',
  'var/log/pods',
  'etc/kubernetes',
  'etc/systemd/system',
];
const MOST_COMMANDS = 6;
const WAIT_SECONDS = 120;

const start = (dir: string, command: string) => running(dir, ...command.split(' '), '--trust-cluster-file');

/** @param dir the cluster directory whose user-data it boots from; default: none */
async function createMachine(world: World, name: string, dir?: string): Promise<void> {
  const node = world.node(name);
  if (dir) await done(start(dir, `user-data --format tar --node ${name}`));

  await node.kill();
  for (const path of DISKS) rmSync(join(node.root, path), { recursive: true, force: true });
  if (dir) execFileSync('tar', ['-xpf', join(dir, `user-data/${name}.tar.gz`), '-C', node.root]);

  await node.start();
  if (dir) await node.ssh('systemctl daemon-reload && systemctl enable kubelet && systemctl start kubelet');
}

async function replaceUntil(world: World, { node, stop }: Interruption, survivor: string): Promise<void> {
  const { dir } = world;
  const preparing = start(dir, `nodes replace ${node} --user-data --yes`);
  if (stop === 'recorded') {
    await eventually('it is recorded', () => existsSync(join(dir, 'pki/replacement.json')), WAIT_SECONDS);
    return preparing.kill();
  }
  expect(await preparing.says(new RegExp(`^${node} .*removed`, 'm')), preparing.said()).toBe(true);
  if (stop === 'removed') return preparing.kill();
  await done(preparing);
  if (stop === 'prepared') return;
  if (stop === 'emptied') return createMachine(world, node);

  await createMachine(world, node, dir);
  await eventually(
    'the learner runs',
    () => runEtcdctlOn(world, survivor, 'member', 'list').includes(node),
    WAIT_SECONDS,
  );
  if (stop === 'booted') return;

  const finishing = start(dir, 'apply --objects --yes');
  expect(await finishing.says(/is a voting etcd member now/), finishing.said()).toBe(true);
  await (stop === 'promoted' ? finishing.kill() : done(finishing));
}

/** As the manual says. It deletes no file. */
function copyDirectory(from: string, to: string): void {
  for (const path of ['cluster.yaml', 'pki']) cpSync(join(from, path), join(to, path), { recursive: true });
}

const isAboutCopy = (advice: string) => advice.includes('copy cluster.yaml and pki/');
const isUsable = (advice: string) => isAboutCopy(advice) || commandIn(advice) !== undefined;

/** The hint for the first error of `status`; undefined if it finds none. */
async function readAdvice(dir: string): Promise<string | undefined> {
  for (const end = Date.now() + WAIT_SECONDS * 1000; ; await delay(1000)) {
    const [first] = JSON.parse((await start(dir, 'status -o json').ended).stdout).problems;
    if (first?.severity !== 'error') return undefined;
    if (isUsable(first.hint)) return first.hint;
    if (Date.now() > end) expect.fail(`\`status\` advises no command: ${JSON.stringify(first)}`);
  }
}

/** @returns the further advice that this has printed */
async function follow(world: World, dir: string, advice: string, log: string[]): Promise<string> {
  log.push(`advice: ${advice}`);
  if (isAboutCopy(advice)) {
    copyDirectory(world.dir, dir);
    return '';
  }
  const command = commandIn(advice) ?? [];
  if (command[0] === 'user-data') {
    await createMachine(world, command.at(-1) ?? '', dir);
    return advice.slice(advice.indexOf('create the new one'));
  }

  const { status, stdout, stderr } = await start(dir, `${command.join(' ')} --yes`).ended;
  log.push(`$ ${command.join(' ')}: ${status}\n${stderr}${stdout}`);
  expect(status).not.toBe(70);
  if (status) return stderr.slice(stderr.search(/^error: /m));
  return command.includes('--user-data') ? stdout : '';
}

async function followAllAdvice(world: World, dir: string, log: string[]): Promise<void> {
  let advice = await readAdvice(dir);
  for (let count = 1; advice !== undefined; count++) {
    expect(count, 'the advice does not end').toBeLessThanOrEqual(MOST_COMMANDS);
    const next = (await follow(world, dir, advice, log)).replace(/\s+/g, ' ');
    advice = isUsable(next) ? next : await readAdvice(dir);
  }
}

/** @returns the name of the new object */
async function write(world: World, through: string): Promise<string> {
  const name = `written-${Date.now()}`;
  const body = { apiVersion: 'v1', kind: 'ConfigMap', metadata: { name } };
  const create = async () =>
    [201, 409].includes((await world.api(through).request(CONFIG_MAPS, { method: 'POST', body })).status);
  await eventually(`${through} accepts a write`, create, WAIT_SECONDS);
  return name;
}

/**
 * Stops a replacement, follows the printed advice, and checks the result. The cluster can be used again afterwards.
 * @param log gets the advice and the output of the commands
 */
export async function playInterruption(world: World, interruption: Interruption, log: string[]): Promise<void> {
  const { node, stop, lost, copy } = interruption;
  const survivor = world.names.find((name) => name !== node && name !== lost) ?? '';
  const dir = `${world.dir}-copy`;
  rmSync(dir, { recursive: true, force: true });
  cpSync(world.dir, dir, { recursive: true });

  const written = [await write(world, node)];
  await replaceUntil(world, interruption, survivor);
  written.push(await write(world, survivor));
  if (copy === 'current') copyDirectory(world.dir, dir);
  if (lost) await createMachine(world, lost);

  // at the first step, the cluster may not have the new generation yet
  if (copy === 'outdated' && stop !== 'recorded') {
    const { status, stderr } = await start(dir, `nodes replace ${node} --yes`).ended;
    expect({ status, stderr }).toEqual({ status: 76, stderr: expect.stringContaining('is out of date') });
  }
  await followAllAdvice(world, dir, log);

  written.push(await write(world, node));
  expect(runEtcdctlOn(world, survivor, 'member', 'list').match(/\w+$/gm)).toEqual(['false', 'false', 'false']);
  for (const name of world.names) {
    const { body } = await world.api(name).request(CONFIG_MAPS);
    const names = listAt(body, 'items').map((each) => textAt(each, 'metadata', 'name'));
    expect(names, name).toEqual(expect.arrayContaining(written));
  }

  // the cluster is healthy without the rest of the killed command, so `status` does not ask for it
  if (stop === 'promoted' && !lost) await done(start(dir, 'apply --objects --yes'));

  // the first directory may still have the record, but its next replacement must prepare etcd again
  const again = await start(world.dir, `nodes replace ${node} --user-data --dry-run`).ended;
  expect(again.stdout, again.stderr).toContain('permanently remove its etcd member');
  await done(start(world.dir, stop === 'recorded' ? 'apply --yes' : 'apply --objects --yes'));
  expect(existsSync(join(world.dir, 'pki/replacement.json'))).toBe(false);
}
