import { readdirSync, symlinkSync } from 'node:fs';
import { expect, onTestFinished, test } from 'vitest';
import {
  apply,
  facts,
  installedTree,
  MANIFESTS,
  makeBox,
  manifest,
  nodeFiles,
  put,
  sample,
  tree,
} from '../../support/node-box.ts';

const WHO = 'bootstrap apply by ann@desk (process 1)';

function newNode() {
  const box = makeBox();
  onTestFinished(() => box.remove());
  /** Nothing can be created through a broken link, not even by root: as when the lock has taken the last inode of a disk. */
  const preventRecord = (name: string) => symlinkSync('missing/file', box.state(name));
  return { box, agent: box.agent(), preventRecord };
}

test('etcd does not start without its data, even if the node cannot record that', async () => {
  const { box, agent, preventRecord } = newNode();
  await apply(agent, nodeFiles([manifest('etcd', '- --data-dir=/var/lib/etcd\n'), manifest('kube-apiserver', '1')]));
  preventRecord('held-back');

  expect((await box.own('recover')).stderr).toBe('etcd is not started: its data is missing');
  expect(readdirSync(box.at(MANIFESTS))).toEqual(['kube-apiserver.yaml']);
});

test('a rollback finishes, even if the node cannot mark the revision', async () => {
  const { box, agent, preventRecord } = newNode();
  await apply(agent, sample('one'));
  await agent.lock(WHO);
  await put(agent, sample('two'));
  preventRecord('revisions/2/taken-back');

  await agent.rollBack('it is not healthy');
  expect(tree(box)).toEqual(installedTree(sample('one')));
  expect((await facts(agent)).transaction).toBeUndefined();
});

test('an unverified revision is committed, even if the node cannot mark it', async () => {
  const { agent, preventRecord } = newNode();
  await agent.lock(WHO);
  await put(agent, sample('one'));
  preventRecord('revisions/1/taken-back');

  await agent.commit(1, 'unproven');
  expect((await facts(agent)).current).toBe(1);
});

test('the return to an earlier revision is committed, even if the node cannot mark the later one', async () => {
  const { agent, preventRecord } = newNode();
  await apply(agent, sample('one'));
  await apply(agent, sample('two'));
  await agent.lock(WHO);
  await agent.activate(1, { kubelet: 'none', confirmSeconds: 0 });
  preventRecord('revisions/2/taken-back');

  await agent.commit(1);
  const { current, transaction } = await facts(agent);
  expect([current, transaction]).toEqual([1, undefined]);
});
