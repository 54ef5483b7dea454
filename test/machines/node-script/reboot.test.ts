import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { copyFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, onTestFinished, test } from 'vitest';
import { apply, MANIFESTS, makeBox, manifest, nodeFiles, program } from '../../support/node-box.ts';

const UID = '0123456789abcdef';

/** A node with a running process of kube-apiserver in the cgroup of its pod. */
async function nodeWithApiServer() {
  const box = makeBox();
  onTestFinished(() => box.remove());
  await apply(
    box.agent(),
    nodeFiles([manifest('kube-apiserver', 'metadata:\n  name: kube-apiserver\n  namespace: kube-system\n')]),
  );
  const path = join(box.dir, 'kube-apiserver');
  copyFileSync('/usr/bin/sleep', path);
  const child = spawn(path, ['1000'], { stdio: 'ignore' });
  onTestFinished(() => void child.kill('SIGKILL'));
  await once(child, 'spawn');
  box.write(`/var/log/pods/kube-system_kube-apiserver-cp1_${UID}/kube-apiserver/0.log`, '');
  box.write(`/sys/fs/cgroup/kubepods.slice/kubepods-pod${UID}.slice/cri-1.scope/cgroup.procs`, `${child.pid}\n`);
  box.systemctl();
  const agent = box.agent();
  await agent.lock('bootstrap nodes reboot');
  return { box, agent, child };
}

test('before a restart, the API server terminates while no kubelet can start it again', async () => {
  const { box, agent, child } = await nodeWithApiServer();
  const ended = once(child, 'exit');
  await agent.reboot();
  expect(await ended).toEqual([null, 'SIGTERM']);
  expect(box.systemctl()).toEqual(['stop kubelet.service', 'reboot']);
  expect(box.has(`${MANIFESTS}/kube-apiserver.yaml`)).toBe(true);
});

test('if the machine cannot be restarted, its kubelet is started again', async () => {
  const { box, agent } = await nodeWithApiServer();
  program(
    join(box.dir, 'bin', 'systemctl'),
    `[ "$1" != show ] || { printf 'ActiveState=active\\n'; exit; }
echo "$*" >>'${box.dir}/systemctl.log'; [ "$1" != reboot ] || { echo 'Access denied' >&2; exit 1; }`,
  );
  await expect(agent.reboot()).rejects.toThrow('cp1: this machine cannot be restarted: Access denied');
  expect(box.systemctl()).toEqual(['stop kubelet.service', 'reboot', 'start kubelet.service']);
});
