import { mkdirSync, rmSync } from 'node:fs';
import { expect, onTestFinished, test } from 'vitest';
import { facts, MANIFESTS, makeBox } from '../../support/node-box.ts';

const RECORD = '/var/lib/bootstrap/restore';
const STEP = '/var/lib/bootstrap/restore-step';
const HIDDEN = `${MANIFESTS}/.etcd.yaml.bootstrap-new`;
const DATA = '/var/lib/etcd/member/wal/0.wal';
const READY = '/var/lib/etcd/restored/member/wal/0.wal';
const BEFORE = '/var/lib/etcd/member.before-2026/wal/0.wal';
const [RESTORING, AGAIN] = ['no\tno\t/var/lib/etcd', 'no\tyes'];

function restoringNode() {
  const box = makeBox();
  onTestFinished(() => box.remove());
  mkdirSync(box.at(MANIFESTS), { recursive: true });
  const agent = box.agent();
  const now = async () => (await facts(agent)).restore?.state;
  /** @param step '' for the records of earlier releases */
  const state = (record: string, step: string, ...files: readonly string[]) => {
    for (const path of ['/var/lib/etcd', HIDDEN, STEP]) rmSync(box.at(path), { recursive: true, force: true });
    for (const path of files) box.write(path, path);
    box.write(RECORD, `abc\t2026\t${record}\n`);
    if (step) box.write(STEP, `2026\t${step}\n`);
    return now();
  };
  return { box, agent, state, now };
}

test('the state of a restore is its recorded step: missing or older data is ignored', async () => {
  const { state } = restoringNode();
  expect(await state(RESTORING, 'prepared', DATA, READY)).toBe('prepared');
  expect(await state(RESTORING, 'stopping', DATA, READY, HIDDEN)).toBe('stopped');
  expect(await state(RESTORING, 'placing', READY, BEFORE, HIDDEN)).toBe('stopped');
  expect(await state(RESTORING, 'placing', DATA, HIDDEN)).toBe('placed');
  expect(await state(RESTORING, 'placing', HIDDEN)).toBe('prepared');
  expect(await state(AGAIN, 'placing', DATA, HIDDEN)).toBe('mixed');
  expect(await state(AGAIN, 'placing')).toBe('prepared');
  const [since, later] = [Math.floor(Date.now() / 1000) - 60, Math.floor(Date.now() / 1000) + 60];
  expect(await state(`${since}\tno`, '')).toBe('awaited');
  expect(await state(`${since}\tno`, '', DATA)).toBe('awaited');
  // the old disk was mounted again
  expect(await state(`${later}\tno`, '', DATA)).toBe('prepared');
});

test('a cancelled restore does not begin because its copy is deleted, or etcd is stopped for another reason', async () => {
  const { agent, state } = restoringNode();
  expect(await state(RESTORING, 'prepared', DATA, READY, HIDDEN)).toBe('prepared');
  await agent.lock('bootstrap etcd restore');
  for (const step of ['prepared', 'stopping', '']) {
    expect(await state(RESTORING, step, DATA, HIDDEN)).toBe('prepared');
    await expect(agent.beginRestore()).rejects.toThrow('/var/lib/etcd/restored was deleted');
    await expect(agent.placeRestored()).rejects.toThrow('/var/lib/etcd/restored was deleted');
  }
});

test('a restore that an earlier release has interrupted is recognized, and can be finished', async () => {
  const { box, agent, state, now } = restoringNode();
  expect(await state(RESTORING, '', DATA, READY)).toBe('prepared');
  expect(await state(RESTORING, '', DATA, BEFORE, HIDDEN)).toBe('placed');
  expect(await state(RESTORING, '', DATA, READY, HIDDEN)).toBe('stopped');
  await agent.lock('bootstrap recover');
  await agent.beginRestore();
  expect(await agent.placeRestored()).toBe('/var/lib/etcd/member.before-2026');
  expect([await now(), box.read(DATA), box.read(BEFORE)]).toEqual(['placed', READY, DATA]);
});

test('cancelling deletes the copy of a restore only if no data was replaced', async () => {
  const { box, agent, state, now } = restoringNode();
  await agent.lock('bootstrap recover');
  const cancelled = async (record: string, step: string, ...files: readonly string[]) => {
    await state(record, step, ...files);
    await agent.cancelRestore();
    return [await now(), box.has(READY), box.has(DATA)];
  };
  expect(await cancelled(RESTORING, 'prepared', DATA, READY)).toEqual([undefined, false, true]);
  expect(await cancelled(RESTORING, 'stopping', DATA, READY, HIDDEN)).toEqual([undefined, false, true]);
  expect(await cancelled(RESTORING, 'placing', READY, BEFORE, HIDDEN)).toEqual(['stopped', true, false]);
  expect(await cancelled(RESTORING, 'placing', DATA, BEFORE)).toEqual(['placed', false, true]);
  expect(await cancelled(`${AGAIN}\t/var/lib/etcd`, 'prepared', DATA, READY)).toEqual(['mixed', false, true]);
});
