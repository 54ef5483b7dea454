import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdirSync, symlinkSync } from 'node:fs';
import { expect, onTestFinished, test } from 'vitest';
import { facts, makeBox } from '../../support/node-box.ts';

async function lockedBox() {
  const box = makeBox();
  onTestFinished(() => box.remove());
  const agent = box.agent();
  await agent.lock('test');
  return { box, agent };
}

test('a process that must be frozen is terminated only if it still is', async () => {
  const { box, agent } = await lockedBox();
  const child = spawn('sleep', ['600']);
  onTestFinished(() => void child.kill('SIGKILL'));
  const exited = once(child, 'exit');
  box.write(`/proc/${child.pid}/comm`, 'etcd\n');
  box.write(`/proc/${child.pid}/cgroup`, '0::/kubepods/pod1234/etcd\n');
  symlinkSync(`/proc/${child.pid}/stat`, box.at(`/proc/${child.pid}/stat`));
  mkdirSync(box.at('/var/log/pods/kube-system_etcd-cp1_1234'), { recursive: true });

  expect(await agent.restartProcesses(['kube-apiserver:etcd', 'etcd:etcd'])).toEqual(['kube-apiserver', 'etcd']);
  expect(child.signalCode).toBeNull();
  child.kill('SIGSTOP');
  expect(await agent.restartProcesses(['kube-apiserver:etcd', 'etcd:etcd'])).toEqual([]);
  expect(await exited).toEqual([null, 'SIGKILL']);
});

test('a process under strace is not frozen', async () => {
  const { box, agent } = await lockedBox();
  box.write('/proc/77/comm', 'etcd\n');
  box.write('/proc/77/cgroup', '0::/kubepods/pod1234/etcd\n');
  box.write('/proc/77/stat', '77 (etcd) t 1\n');
  mkdirSync(box.at('/var/log/pods/kube-system_etcd-cp1_1234'), { recursive: true });
  expect((await agent.processes())('process')).toEqual([['etcd', 'running']]);
});

test('a runtime is started, but neither restarted nor enabled', async () => {
  const { box, agent } = await lockedBox();
  box.systemctl();
  await agent.startRuntime('containerd');
  expect(box.systemctl()).toEqual(['reset-failed containerd.service', 'start containerd.service']);
});

test('a node remembers the repairs that have not helped until it reboots', async () => {
  const { box, agent } = await lockedBox();
  const failedRepairs = ['node,cp1,,', 'machine,cp1,,'].map((problem) => ({
    action: 'restart-kubelet',
    problem,
    at: 'noon',
  }));
  await agent.noteRepairs(failedRepairs);
  expect(await facts(agent)).toMatchObject({ failedRepairs });
  box.write('/proc/sys/kernel/random/boot_id', 'another\n');
  expect(await facts(agent)).not.toHaveProperty('failedRepairs');
});
