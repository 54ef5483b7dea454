import { renameSync, rmSync } from 'node:fs';
import { expect, onTestFinished, test } from 'vitest';
import type { RollbackGuards } from '../../../src/machines/rollback-guards.ts';
import { nodeFilesDigest } from '../../../src/node-files/node-files.ts';
import { apply, type Box, facts, file, MANIFESTS, makeBox, manifest, nodeFiles } from '../../support/node-box.ts';
import { KEY_FILE } from '../../support/own-keys.ts';

// @module-tag slow: 10 s

const API_SERVER = `${MANIFESTS}/kube-apiserver.yaml`;
const PAIR = ['/etc/kubernetes/pki/a.crt', '/etc/kubernetes/pki/a.key'] as const;
const ALL = [...PAIR, KEY_FILE, API_SERVER];
const KEYS = { keyFile: KEY_FILE, prefixes: ['k8s:enc:aescbc:v1:b:'], etcdDataDir: '/var/lib/etcd' };
const UNSAFE = { rejections: ['data would be lost'] };
const KMS = { ...KEYS, ...UNSAFE, etcdDecides: true, keyFile: undefined };

const revision = (text: string) =>
  nodeFiles([...[...PAIR, KEY_FILE].map((path) => file(path, text)), manifest('kube-apiserver', text)]);

const log = (name: string, text: string) => (box: Box) =>
  box.write(`/var/log/pods/kube-system_kube-apiserver-cp1_${name.replace('/', '/kube-apiserver/')}`, `${text}\n`);
const serve = log('b/0.log', 'Serving securely on [::]:6443');
const crash = log('b/0.log', 'Error: unknown flag');
const store = (key: string) => (box: Box) =>
  box.write('/var/lib/etcd/member/wal/0.wal', `\0k8s:enc:aescbc:v1:${key}:\0`);
const inTurn =
  (...events: readonly ((box: Box) => void)[]) =>
  (box: Box) => {
    for (const happen of events) happen(box);
  };

/** A node whose previous API server has served, with an unconfirmed revision whose time is over. */
async function installRevision(guards: RollbackGuards) {
  const box = makeBox();
  onTestFinished(() => box.remove());
  const agent = box.agent();
  await apply(agent, revision('old'));
  log('a/0.log', 'Serving securely on [::]:6443')(box);
  await agent.lock('bootstrap apply');
  const number = await agent.stage(revision('new'), nodeFilesDigest(revision('new')), 'ann');
  await agent.activate(number, { kubelet: 'none', confirmSeconds: 300, guards });
  rmSync(box.state('transaction/deadline'));
  return { box, agent, newFiles: () => ALL.filter((path) => box.read(path) === 'new') };
}

test.each<readonly [string, RollbackGuards, (box: Box) => void, readonly string[]]>([
  ['renewed certificates', { certificates: PAIR }, crash, PAIR],
  ['the keys of an API server that has served', KEYS, serve, [KEY_FILE]],
  ['the keys if its log was compressed', KEYS, log('b/0.log.1.gz', ''), [KEY_FILE]],
  ['the keys if only etcd shows their use', KEYS, store('b'), [KEY_FILE]],
  ['keys that the previous API server may have reloaded', { ...KEYS, isInUse: true }, crash, [KEY_FILE]],
  ['no keys that were never used', KEYS, store('a'), []],
  ['no KMS plugin with which nothing was stored', KMS, inTurn(serve, store('a')), []],
  ['a KMS plugin that has stored data', KMS, store('b'), ALL],
  ['a KMS plugin if etcd is external', KMS, serve, ALL],
  ['everything if the rollback is rejected', UNSAFE, serve, ALL],
  ['nothing if the API server never started', UNSAFE, crash, []],
])('the timer keeps %s', async (_, guards, happen, kept) => {
  const { box, newFiles } = await installRevision(guards);
  happen(box);
  expect(await box.own('expire')).toMatchObject({ status: 0 });
  expect(newFiles()).toEqual(kept);
});

test.each([
  ['keeps no certificate without its key', { certificates: PAIR }, []],
  ['completes a revision that must not be rolled back', UNSAFE, ALL],
])('after a power failure during the installation, the node %s', async (_, guards, kept) => {
  const { box, newFiles } = await installRevision(guards);
  serve(box);
  renameSync(box.state('transaction/state-placed'), box.state('transaction/state-placing'));
  box.write(PAIR[1], 'old');
  expect(await box.own('recover')).toMatchObject({ status: 0 });
  expect(newFiles()).toEqual(kept);
});

test('a journal without guards, as earlier releases write it, gets those of the command', async () => {
  const { box, agent, newFiles } = await installRevision({});
  serve(box);
  expect(await agent.rollBack('it fails', 'not-ready', UNSAFE)).toMatchObject({ rejection: 'data would be lost' });
  expect(newFiles()).toEqual(ALL);
});

test('discarding a damaged member closes a transaction that must not be rolled back', async () => {
  const { box, agent } = await installRevision(UNSAFE);
  serve(box);
  await agent.discardMember('/var/lib/etcd', 'today', 'a bad page');
  expect(await facts(agent)).toMatchObject({ current: 2, transaction: undefined });
  expect(box.read(KEY_FILE)).toBe('new');
});
