import { spawn } from 'node:child_process';
import { createHash } from 'node:crypto';
import { mkdirSync, readdirSync, rmSync, symlinkSync } from 'node:fs';
import { join } from 'node:path';
import { expect, onTestFinished, test } from 'vitest';
import { nodeFilesDigest } from '../../../src/node-files/node-files.ts';
import { apply, type Box, MANIFESTS, makeBox, manifest, nodeFiles, program, put } from '../../support/node-box.ts';

// @module-tag slow: 45 s

const PODS = ['etcd', 'kube-apiserver', 'kube-scheduler', 'kube-vip'];
const ALL = PODS.map((pod) => `${pod}.yaml`);

const revision = (changed = '') =>
  nodeFiles(
    PODS.map((pod) =>
      manifest(pod, `metadata:\n  name: ${pod}\n  namespace: kube-system\nspec:\n  new: ${pod === changed}\n`),
    ),
  );

const uid = (pod: string) => createHash('md5').update(pod).digest('hex');
const cgroupOf = (pod: string) => `/sys/fs/cgroup/kubepods.slice/kubepods-pod${uid(pod)}.slice`;

/**
 * A node whose pods run, with a kubelet that removes the cgroup of a pod when its manifest is gone.
 * `seen` lists the pods that still had a manifest each time that one has terminated.
 */
async function runningNode() {
  const box = makeBox();
  const agent = box.agent();
  await apply(agent, revision());
  await agent.lock('bootstrap apply');
  const running = new Set<string>();
  const seen: string[] = [];
  const sync = () => {
    const declared = PODS.filter((pod) => box.has(`${MANIFESTS}/${pod}.yaml`));
    for (const pod of PODS) {
      const cgroup = box.at(cgroupOf(pod));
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
  return {
    stopKubelet: () => clearInterval(kubelet),
    box,
    agent,
    seen,
    manifests: () => readdirSync(box.at(MANIFESTS)).sort(),
  };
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

test('a node whose control plane is hidden stops the API server before etcd', async () => {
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

/** Starts a process with the name of a pod in its cgroup. @returns a function that returns the signal that has ended it */
function startProcess(box: Box, pod: string) {
  symlinkSync('/bin/sh', join(box.dir, pod));
  const child = spawn(join(box.dir, pod), ['-c', 'read -r line']);
  onTestFinished(() => void child.kill('SIGKILL'));
  box.write(`${cgroupOf(pod)}/cgroup.procs`, `${child.pid}\n`);
  return () => child.signalCode;
}

const CONTROL_PLANE = ['etcd', 'kube-apiserver'].map((pod) => `${MANIFESTS}/${pod}.yaml`);

test.each([
  ['skipped if all API servers stop', 'hide-everywhere', '', ['etcd'], 'SIGTERM'],
  ['skipped if its etcd member is down', 'hide', '', [], 'SIGTERM'],
  ['kept if other API servers remain', 'hide', '', ['etcd'], null],
  ['kept if audit events would be lost', 'hide-everywhere', '--audit-webhook-config-file=/a', ['etcd'], null],
] as const)('the shutdown delay is %s', async (_, how, flag, others, expected) => {
  const { box, agent, manifests } = await runningNode();
  box.write(`${MANIFESTS}/kube-apiserver.yaml`, `${box.read(`${MANIFESTS}/kube-apiserver.yaml`)}  - ${flag}\n`);
  for (const pod of others) startProcess(box, pod);
  const signal = startProcess(box, 'kube-apiserver');
  await agent.moveManifests(how, CONTROL_PLANE);
  expect(signal()).toBe(expected);
  expect(manifests().filter((name) => !name.startsWith('.'))).toEqual(['kube-scheduler.yaml']);
});

test('the reset of one node takes its API server out of service before etcd stops', async () => {
  const { box, agent, seen } = await runningNode();
  startProcess(box, 'etcd');
  const signal = startProcess(box, 'kube-apiserver');
  await agent.reset('pods');
  expect(seen.slice(0, 2)).toEqual(IN_ORDER.slice(0, 2));
  expect(signal()).toBe(null);
});

test("a reset keeps the user's own manifest of kube-vip", async () => {
  const box = makeBox();
  onTestFinished(() => box.remove());
  const agent = box.agent();
  await apply(agent, nodeFiles(revision().files.filter(({ path }) => !path.includes('kube-vip'))));
  box.write(`${MANIFESTS}/kube-vip.yaml`, 'mine\n');
  await agent.lock('bootstrap reset');
  await agent.reset('pods');
  await agent.reset('all');
  expect(readdirSync(box.at(MANIFESTS))).toEqual(['kube-vip.yaml']);
});

// the two lines of kubelet 1.34.3 after a power failure
const WAITING = 'I1229 20:44:36.664217     224 apiserver.go:42] "Waiting for node sync before watching apiserver pods"';
const WATCHING = 'I1229 20:44:56.695063     224 apiserver.go:52] "Watching apiserver"';

test.each([
  ['not awaited if it has never reached an API server', [WAITING], false],
  ['awaited if it has reached an API server', [WAITING, WATCHING], true],
  ['awaited if its log does not tell', [], true],
])('a kubelet that terminates no pod is %s', async (_, lines, isAwaited) => {
  const { box, agent, stopKubelet } = await runningNode();
  stopKubelet();
  program(join(box.dir, 'bin', 'journalctl'), `cat <<'END'\n${lines.join('\n')}\nEND`);
  program(join(box.dir, 'bin', 'sleep'), `echo "$1" >>'${box.at('/slept')}'; exec /bin/sleep "$1"`);
  box.systemctl();
  await agent.moveManifests('hide-everywhere', CONTROL_PLANE);
  expect(box.read('/slept').includes('0.1')).toBe(isAwaited);
  expect(box.systemctl()).toEqual(['restart kubelet.service']);
});

test('pods of earlier manifests are removed too, which a kubelet without an API has left running', async () => {
  const { box, agent, stopKubelet } = await runningNode();
  stopKubelet();
  mkdirSync(box.at(`/var/log/pods/kube-system_etcd-cp1_${uid('earlier')}/etcd`), { recursive: true });
  mkdirSync(box.at(cgroupOf('earlier')));
  program(join(box.dir, 'bin/journalctl'), `echo '${WAITING}'`);
  const cases = `*' pods '*) echo "\${last#*=}" ;; *' rmp '*) echo "$last" >>'${box.at('/removed')}' ;;`;
  mkdirSync(box.at('/usr/bin'), { recursive: true });
  program(box.at('/usr/bin/crictl'), `for last; do :; done; case "$*" in ${cases} esac`);
  await agent.moveManifests('hide-everywhere', [`${MANIFESTS}/etcd.yaml`]);
  expect(box.read('/removed').trim().split('\n').sort()).toEqual([uid('etcd'), uid('earlier')].sort());
});
