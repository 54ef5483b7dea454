import { createHash } from 'node:crypto';
import { mkdirSync, readdirSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { expect, onTestFinished, test } from 'vitest';
import { nodeFilesDigest } from '../../../src/node-files/node-files.ts';
import { apply, MANIFESTS, makeBox, manifest, nodeFiles, program, put } from '../../support/node-box.ts';

const PODS = ['etcd', 'kube-apiserver', 'kube-scheduler', 'kube-vip'];
const ALL = PODS.map((pod) => `${pod}.yaml`);

const revision = (changed = '') =>
  nodeFiles(
    PODS.map((pod) =>
      manifest(pod, `metadata:\n  name: ${pod}\n  namespace: kube-system\nspec:\n  new: ${pod === changed}\n`),
    ),
  );

/**
 * A node whose pods run, with a kubelet that removes the cgroup of a pod when its manifest is gone.
 * `seen` lists the pods that still had a manifest each time that one has terminated.
 */
async function runningNode() {
  const box = makeBox();
  const agent = box.agent();
  await apply(agent, revision());
  await agent.lock('bootstrap apply');
  const uid = (pod: string) => createHash('md5').update(pod).digest('hex');
  const running = new Set<string>();
  const seen: string[] = [];
  const sync = () => {
    const declared = PODS.filter((pod) => box.has(`${MANIFESTS}/${pod}.yaml`));
    for (const pod of PODS) {
      const cgroup = box.at(`/sys/fs/cgroup/kubepods.slice/kubepods-pod${uid(pod)}.slice`);
      if (declared.includes(pod) === running.has(pod)) continue;
      if (running.delete(pod)) {
        seen.push(`${pod} stops; left: ${declared.join(' ')}`);
        rmSync(cgroup, { recursive: true });
        continue;
      }
      running.add(pod);
      mkdirSync(box.at(`/var/log/pods/kube-system_${pod}-cp1_${uid(pod)}/${pod}`), { recursive: true });
      mkdirSync(cgroup, { recursive: true });
    }
  };
  sync();
  const kubelet = setInterval(sync, 20);
  onTestFinished(() => {
    clearInterval(kubelet);
    box.remove();
  });
  return { box, agent, seen, manifests: () => readdirSync(box.at(MANIFESTS)).sort() };
}

const IN_ORDER = [
  'kube-vip stops; left: etcd kube-apiserver kube-scheduler',
  'kube-apiserver stops; left: etcd kube-scheduler',
  'etcd stops; left: kube-scheduler',
];

test('kube-vip and the API server stop before etcd, also when the node rolls back after its timeout', async () => {
  const { box, agent, seen, manifests } = await runningNode();
  await put(agent, revision('etcd'), 'none', 300);
  expect(seen.splice(0)).toEqual(IN_ORDER);
  expect(manifests()).toEqual(ALL);

  rmSync(box.state('transaction/deadline'));
  await box.own('expire');
  expect(seen).toEqual(IN_ORDER);
  expect(manifests()).toEqual(ALL);
  expect(box.read(`${MANIFESTS}/etcd.yaml`)).toContain('new: false');
});

test('a changed API server stops only kube-vip, and a changed scheduler nothing else', async () => {
  const { agent, seen } = await runningNode();
  await put(agent, revision('kube-scheduler'));
  await agent.rollBack('not needed');
  expect(seen.splice(0).map((line) => line.split(' ')[0])).toEqual(['kube-scheduler', 'kube-scheduler']);
  await put(agent, revision('kube-apiserver'));
  expect(seen).toEqual(IN_ORDER.slice(0, 2));
});

test.each(['the promotion', 'the next activation'])('next to a learner, the API server starts with %s', async (how) => {
  const { box, agent } = await runningNode();
  const number = await agent.stage(revision('etcd'), nodeFilesDigest(revision('etcd')), 'ann@desk');
  await agent.activate(number, { kubelet: 'none', confirmSeconds: 0, isLearner: true });
  await agent.activate(number, { kubelet: 'none', confirmSeconds: 0, isLearner: true });
  const declared = () => PODS.filter((pod) => box.has(`${MANIFESTS}/${pod}.yaml`));
  expect(declared()).toEqual(['etcd', 'kube-scheduler']);
  if (how === 'the promotion') await agent.apiServer('start');
  else await agent.activate(number, { kubelet: 'none', confirmSeconds: 0 });
  expect(declared()).toEqual(PODS);
});

test('a restore stops the API server before etcd', async () => {
  const { agent, seen, manifests } = await runningNode();
  const paths = ['etcd', 'kube-apiserver'].map((pod) => `${MANIFESTS}/${pod}.yaml`);
  await agent.moveManifests('hide', paths);
  await expect.poll(() => seen).toEqual(IN_ORDER);
  await agent.moveManifests('show', paths);
  expect(manifests()).toEqual(ALL);
});

test('before a restart, the API server also stops first if the kubelet delays the shutdown', async () => {
  const { box, agent, seen, manifests } = await runningNode();
  program(join(box.dir, 'bin', 'systemd-inhibit'), "echo 'kubelet 0 root 1 kubelet shutdown delay'");
  box.systemctl();
  await agent.reboot();
  expect(seen).toEqual(IN_ORDER.slice(0, 2));
  expect(box.systemctl()).toEqual(['reboot']);
  expect(manifests()).toEqual(ALL);
});

test('`reset` also removes the manifests of a stopped API server', async () => {
  const { box, agent } = await runningNode();
  await agent.apiServer('stop');
  await agent.reset('all');
  expect(box.has(`${MANIFESTS}/.kube-apiserver.yaml.bootstrap-new`)).toBe(false);
});
