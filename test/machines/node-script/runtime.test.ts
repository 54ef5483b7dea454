import { expect, onTestFinished, test } from 'vitest';
import { nodeFilesDigest } from '../../../src/node-files/node-files.ts';
import { apply, file, installedTree, makeBox, manifest, nodeFiles, put, thrown, tree } from '../../support/node-box.ts';

// @module-tag slow: 5 s

const SETTINGS = '/etc/containerd/bootstrap/10-bootstrap.toml';
const SYSCTLS = '/etc/sysctl.d/99-zz-bootstrap.conf';
const RESTART = 'restart containerd.service';

const revision = (word: string, settings = word) =>
  nodeFiles([file(SETTINGS, settings, { kind: 'runtime' }), file('/etc/other', word), manifest('etcd', word)]);

async function nodeWith(files = revision('old')) {
  const box = makeBox();
  onTestFinished(box.remove);
  const agent = box.agent();
  await apply(agent, files);
  box.systemctl();
  await agent.lock('a test');
  onTestFinished(() => agent.unlock());
  const restarts = () => box.systemctl().filter((call) => call === RESTART).length;
  return { box, agent, restarts };
}

test('containerd gets its settings before any other file, and restarts once', async () => {
  const { box, agent, restarts } = await nodeWith();
  const next = revision('new');
  const number = await agent.stage(next, nodeFilesDigest(next), 'ann@desk');
  for (const _ of ['first', 'resumed'])
    await agent.activate(number, { kubelet: 'none', onlyRuntime: true, confirmSeconds: 60 });
  expect([tree(box), restarts()]).toEqual([installedTree(revision('old', 'new')), 1]);
  expect((await thrown(agent.commit(number))).message).toContain('only partly installed');
  await agent.activate(number, { kubelet: 'none', confirmSeconds: 60 });
  await agent.commit(number);
  expect([tree(box), restarts()]).toEqual([installedTree(next), 0]);
});

test.each([
  ['before', true],
  ['after', false],
])('a rollback %s the other files restores the settings, and restarts containerd again', async (_, onlyRuntime) => {
  const { box, agent, restarts } = await nodeWith();
  const next = revision('new');
  const number = await agent.stage(next, nodeFilesDigest(next), 'ann@desk');
  await agent.activate(number, { kubelet: 'none', onlyRuntime, confirmSeconds: 60 });
  await agent.rollBack('a wrong password');
  expect([tree(box), restarts()]).toEqual([installedTree(revision('old')), 2]);
});

test('a node that lost power during the checks of containerd has its previous settings after the boot', async () => {
  const { box, agent } = await nodeWith();
  const next = revision('new');
  const number = await agent.stage(next, nodeFilesDigest(next), 'ann@desk');
  await agent.activate(number, { kubelet: 'none', onlyRuntime: true, confirmSeconds: 60 });
  await box.own('recover');
  expect(tree(box)).toEqual(installedTree(revision('old')));
  expect(box.systemctl()).toContain('restart --no-block containerd.service');
});

test('other changes do not restart containerd, but the removal of its settings does', async () => {
  const { box, agent, restarts } = await nodeWith();
  await agent.commit(await put(agent, revision('new', 'old')));
  expect(restarts()).toBe(0);
  await agent.commit(await put(agent, nodeFiles([manifest('etcd', 'new')])));
  expect([restarts(), box.has(SETTINGS)]).toEqual([1, false]);
});

test('kernel parameters take effect immediately; if one does not exist, the others get their previous values', async () => {
  const { box, agent } = await nodeWith();
  const parameter = '/proc/sys/net/ipv4/conf/eth0.7/rp_filter';
  box.write(parameter, '1\n');
  const sysctls = (text: string) => nodeFiles([file(SYSCTLS, `net.ipv4.conf.eth0/7.rp_filter = ${text}\n`)]);
  await agent.commit(await put(agent, sysctls('2')));
  expect(box.read(parameter)).toBe('2\n');
  const { message } = await thrown(put(agent, sysctls('0\nvm.missing = 1')));
  expect(message).toMatch(/the kernel has no parameter vm.missing; revision 3 was rolled back/);
  expect(box.read(parameter)).toBe('2\n');
});

test('a revision with a kernel module that cannot be loaded is rolled back', async () => {
  const { box, agent } = await nodeWith();
  box.write('/usr/bin/modprobe', '#!/bin/sh\necho "modprobe: FATAL: Module $2 not found" >&2; exit 1\n', 0o755);
  const { message } = await thrown(put(agent, nodeFiles([file('/etc/modules-load.d/bootstrap.conf', 'missing\n')])));
  expect(message).toMatch(/Module missing not found; revision 2 was rolled back/);
});
