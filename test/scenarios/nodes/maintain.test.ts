// @module-tag slow: 60 s
import { randomUUID } from 'node:crypto';
import { mkdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, test } from 'vitest';
import type { Running } from '../../support/running.ts';
import { needTool } from '../../support/tools.ts';
import { begin, run, sharedWorld, TIMEOUT_MS } from '../../world/commands.ts';
import { at } from '../../world/json.ts';
import { eventually, type World } from '../../world/world.ts';

const isCordoned = async (world: World, node: string): Promise<boolean> =>
  at((await world.api('cp1').request(`/api/v1/nodes/${node}`)).body, 'spec', 'unschedulable') === true;

const annotationsOf = async (world: World, node: string): Promise<string> =>
  JSON.stringify(at((await world.api('cp1').request(`/api/v1/nodes/${node}`)).body, 'metadata', 'annotations') ?? {});

/** Restarts a machine as soon as the command has called `systemctl reboot` there. */
async function restartWhenAsked(world: World, name: string, command: Running): Promise<void> {
  const node = world.node(name);
  const isAsked = () => {
    expect(command.isRunning(), command.said()).toBe(true);
    return node.systemctl().includes('reboot');
  };
  await eventually(`${name} has begun to restart`, isAsked, 60);
  await node.kill();
  mkdirSync(join(node.root, 'proc/sys/kernel/random'), { recursive: true });
  writeFileSync(join(node.root, 'proc/sys/kernel/random/boot_id'), `${randomUUID()}\n`);
  await node.start();
}

describe.runIf(needTool('etcd') && needTool('sshd') && needTool('openssl'))(
  'maintenance of the machines of three control-plane nodes and a worker',
  { timeout: TIMEOUT_MS },
  () => {
    const given = sharedWorld(3);
    const ok = (...args: readonly string[]) => run(given().dir, args, { status: 0 });

    test('a drained node gets no new pods until it is uncordoned, also after an apply', async () => {
      const world = given();
      await world.host('w1');
      world.clusterFile();
      ok('apply', '--yes');
      const { stdout, stderr } = ok('nodes', 'drain', 'cp1');
      expect(stdout).toBe('cp1 drained\n');
      expect(stderr).toContain('`bootstrap nodes uncordon cp1`');
      ok('apply', '--yes');
      expect(await isCordoned(world, 'cp1')).toBe(true);
      ok('nodes', 'uncordon', 'cp1');
      expect(await isCordoned(world, 'cp1')).toBe(false);
      expect(run(world.dir, ['nodes', 'drain', 'cp7'], { status: 64 }).stderr).toContain('node "cp7" does not exist');
    });

    test('reboot restarts machines one at a time, and waits until each is healthy again', async () => {
      const world = given();
      const names = ['cp1', 'cp2', 'cp3', 'w1'];
      const running = begin(world.dir, ['nodes', 'reboot', ...names, '--yes', '--timeout', '90s']);
      for (const name of names) await restartWhenAsked(world, name, running);
      expect(await annotationsOf(world, 'w1')).toContain('bootstrap/before-update');
      const { status, stdout, stderr } = await running.ended;
      expect([status, stdout], stderr).toEqual([0, 'cp1, cp2, cp3, w1 restarted\n']);
      expect(stderr).toMatch(/^cp\d +etcd leadership transferred to/m);
      for (const name of names) {
        expect(stderr).toMatch(new RegExp(`^${name} +was restarted, and is healthy`, 'm'));
        expect(await isCordoned(world, name)).toBe(false);
        expect(await annotationsOf(world, name)).not.toContain('bootstrap/before-update');
      }
    });

    test('status shows a pending reboot, and --if-needed restarts only that machine', async () => {
      const world = given();
      expect(ok('nodes', 'reboot', '--all', '--if-needed', '--yes').stdout).toBe('no machine was restarted\n');
      const { root } = world.node('w1');
      mkdirSync(join(root, 'boot'), { recursive: true });
      mkdirSync(join(root, 'proc/sys/kernel'), { recursive: true });
      for (const kernel of ['6.1.0-9-amd64', '6.1.0-10-amd64']) writeFileSync(join(root, `boot/vmlinuz-${kernel}`), '');
      writeFileSync(join(root, 'proc/sys/kernel/osrelease'), '6.1.0-9-amd64\n');
      expect(run(world.dir, ['status']).stdout).toMatch(
        /^reboots +pending on w1: `bootstrap nodes reboot --all --if-needed`$/m,
      );
      const reboots = () =>
        world
          .node('w1')
          .systemctl()
          .filter((line) => line === 'reboot').length;
      const before = reboots();
      const running = begin(world.dir, ['nodes', 'reboot', '--all', '--if-needed', '--yes', '--timeout', '90s']);
      await eventually('w1 has begun to restart', () => reboots() > before, 60);
      writeFileSync(join(root, 'proc/sys/kernel/osrelease'), '6.1.0-10-amd64\n');
      await restartWhenAsked(world, 'w1', running);
      expect(await running.ended).toMatchObject({ status: 0, stdout: 'w1 restarted\n' });
      expect(run(world.dir, ['status']).stdout).not.toContain('reboots');
      expect(run(world.dir, ['nodes', 'reboot', '--yes'], { status: 64 }).stderr).toContain('no machine selected');
    });

    test('update says how the workers of a pool get OS updates', async () => {
      const world = given();
      const metadata = { name: 'web-1', labels: { 'bootstrap/pool': 'web' } };
      await world
        .api('cp1')
        .request('/api/v1/nodes', { method: 'POST', body: { apiVersion: 'v1', kind: 'Node', metadata } });
      const update = (name: string) => run(world.dir, ['nodes', 'update', name, '--yes'], { status: 64 });

      expect(update('web-1').stderr).toContain('`bootstrap nodes replace web-1 --group web --with PROGRAM`');
      expect(update('web-2').stderr).toContain('node "web-2" does not exist');
      await world.api('cp1').request('/api/v1/nodes/web-1', { method: 'DELETE' });
    });

    test('images collect adds the images of running pods to the cluster file, once', async () => {
      const world = given();
      const containers = [{ name: 'node', image: 'quay.io/calico/node:v3.30.0' }];
      const body = { apiVersion: 'v1', kind: 'Pod', metadata: { name: 'calico' }, spec: { containers } };
      await world.api('cp1').request('/api/v1/namespaces/default/pods', { method: 'POST', body });
      expect(ok('images', 'collect').stdout).toContain('1 image added to spec.extraImages');
      expect(ok('images', 'list').stdout).toContain('quay.io/calico/node:v3.30.0\n');
      expect(ok('images', 'collect').stdout).toContain('no image is missing');
    });

    test('a control-plane node is not drained or restarted while the other nodes depend on it', async () => {
      const world = given();
      const reboots = () =>
        world
          .node('cp2')
          .systemctl()
          .filter((line) => line === 'reboot').length;
      const before = reboots();
      await world.node('cp3').kill();
      const running = begin(world.dir, ['nodes', 'reboot', 'cp2', '--yes']);
      await eventually('the command waits', () => running.said().includes('not safe to change yet'), 60);
      running.signal('SIGINT');
      expect((await running.ended).status).toBe(130);
      expect([await isCordoned(world, 'cp2'), reboots()]).toEqual([false, before]);
    });
  },
);
