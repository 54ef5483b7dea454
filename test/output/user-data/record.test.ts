import { afterEach, beforeAll, expect, test } from 'vitest';
import { ignitionConfig } from '../../../src/output/user-data/formats/ignition.ts';
import {
  packPayload,
  revisionDirectories,
  revisionRecordFiles,
} from '../../../src/output/user-data/formats/payload.ts';
import type { UserDataMachine } from '../../../src/output/user-data/seal.ts';
import { apply, type Box, facts, makeBox } from '../../support/node-box.ts';
import { filesOf, realBundles, realCluster, SCRIPTS, SINGLE, treeOf } from '../../support/user-data-machine.ts';
import { bootIgnition } from './ignition-machine.ts';
import { cp1, leftByInstall } from './left-by-install.ts';

// @module-tag slow: 5 s

let machine: UserDataMachine;
let other: UserDataMachine;
const boxes: Box[] = [];
beforeAll(async () => {
  [machine, other] = [cp1(await realBundles(SINGLE)), cp1((await realCluster(SINGLE)).fileSets)];
});
afterEach(() => {
  for (const box of boxes.splice(0)) box.remove();
});

/** A machine right after its first boot, as accessed over SSH. */
function bootedNode(): Box {
  const box = makeBox();
  boxes.push(box);
  const payload = packPayload(machine.fileSet);
  bootIgnition(
    ignitionConfig({ machine, secrets: { kind: 'inline' }, scripts: SCRIPTS, payload, compress: true }),
    box.root,
  );
  return box;
}

test('the record is the same as that of the first-boot script, except for the time', () => {
  const left = Object.entries(leftByInstall(machine)).filter(([path]) => path.startsWith('/var/lib/bootstrap'));
  const files = revisionRecordFiles(machine).map(({ path, mode, content }) => [
    path,
    `file ${mode.toString(8)} ${content.toString('latin1')}`,
  ]);
  const directories = revisionDirectories(machine).map(({ path, mode }) => [path, `dir ${mode.toString(8)}`]);
  expect(Object.fromEntries([...directories, ...files])).toEqual(Object.fromEntries(left));
});

test('the node has its revision, and all files match it', async () => {
  const seen = await facts(bootedNode().agent(), machine.fileSet);
  expect(seen).toMatchObject({ current: 1, transaction: undefined, reverted: undefined });
  expect(seen.revisions).toEqual([{ number: 1, digest: machine.digest, at: '-', by: 'user-data' }]);
  expect(seen.index).toHaveLength(machine.fileSet.files.length);
  for (const { path, sha256, mode } of seen.index) expect(seen.files.get(path)).toMatchObject({ sha256, mode });
});

test('the next apply creates revision 2, and a rollback restores every byte of the first one', async () => {
  const box = bootedNode();
  const agent = box.agent();
  expect(await apply(agent, other.fileSet)).toBe(2);
  expect(treeOf(box.root)).toMatchObject(filesOf(other.fileSet));
  await agent.lock('bootstrap rollback by ann@desk (process 1)');
  await agent.activate(1, { kubelet: 'none', confirmSeconds: 0 });
  await agent.commit(1);
  expect(treeOf(box.root)).toMatchObject(filesOf(machine.fileSet));
  expect(await facts(agent)).toMatchObject({ current: 1 });
});
