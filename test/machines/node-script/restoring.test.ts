import { mkdirSync, rmSync } from 'node:fs';
import { expect, onTestFinished, test } from 'vitest';
import { facts, MANIFESTS, makeBox } from '../../support/node-box.ts';

const RECORD = '/var/lib/bootstrap/restore';
const HIDDEN = `${MANIFESTS}/.etcd.yaml.bootstrap-new`;
const DATA = '/var/lib/etcd/member/wal/0.wal';
const READY = '/var/lib/etcd/restored/member/wal/0.wal';

test('the state of a restore is determined by existing data: missing or older data is ignored', async () => {
  const box = makeBox();
  onTestFinished(() => box.remove());
  mkdirSync(box.at(MANIFESTS), { recursive: true });
  const state = async (record: string, ...files: readonly string[]) => {
    rmSync(box.at('/var/lib/etcd'), { recursive: true, force: true });
    rmSync(box.at(HIDDEN), { force: true });
    for (const path of files) box.write(path, '');
    box.write(RECORD, `x\t2026\t${record}\n`);
    return (await facts(box.agent())).restore?.state;
  };
  const [restoring, again] = ['no\tno\t/var/lib/etcd', 'no\tyes'];
  expect(await state(restoring, DATA, READY)).toBe('prepared');
  expect(await state(restoring, DATA, READY, HIDDEN)).toBe('stopped');
  expect(await state(restoring, DATA, HIDDEN)).toBe('placed');
  expect(await state(restoring, HIDDEN)).toBe('prepared');
  expect(await state(again, DATA, HIDDEN)).toBe('mixed');
  expect(await state(again)).toBe('prepared');
  const [since, later] = [Math.floor(Date.now() / 1000) - 60, Math.floor(Date.now() / 1000) + 60];
  expect(await state(`${since}\tno`)).toBe('awaited');
  expect(await state(`${since}\tno`, DATA)).toBe('awaited');
  // the old disk was mounted again
  expect(await state(`${later}\tno`, DATA)).toBe('prepared');
});
