import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, onTestFinished, test } from 'vitest';
import { nodeFilesDigest } from '../../../src/node-files/node-files.ts';
import { KUBELET_CONFIG, KUBELET_DROP_IN } from '../../../src/render/layout.ts';
import { withStaleState } from '../../../src/rollout/plan/kubelet-state.ts';
import type { NodePlan } from '../../../src/rollout/plan/types.ts';
import { apply, file, makeBox, nodeFiles, program, facts as readFacts, sample } from '../../support/node-box.ts';

const [CPU, MEMORY] = ['/var/lib/kubelet/cpu_manager_state', '/var/lib/kubelet/memory_manager_state'];
const DRAIN = { files: [], drains: true };
const POD_DIRS = ['/var/lib/kubelet/pods', '/my data/pods'];
const STATIC = { cpuManagerPolicy: 'static' };

function staleState({
  now = {},
  wanted = {},
  flags = '',
  oldFlags = '',
  recorded = '',
  state = {},
  machine = {},
  active = 'active',
  kubelet = 'restart',
}) {
  const files = nodeFiles([
    file(KUBELET_CONFIG, JSON.stringify(wanted)),
    file(KUBELET_DROP_IN, `ExecStart=kubelet ${flags}`),
  ]);
  const contents = new Map(recorded ? [[CPU, Buffer.from(JSON.stringify({ policyName: recorded, ...state }))]] : []);
  const facts = { kubelet: { active, enabled: 'enabled' }, kubeletCommand: oldFlags ? oldFlags.split(' ') : [] };
  const plan = { kubelet, kubeletWhy: [] } as unknown as NodePlan;
  return withStaleState(plan, files, { facts: { ...facts, ...machine }, config: now, contents }).staleState;
}

test.each([
  ['the CPU policy is set', { wanted: STATIC }, { files: [CPU], drains: true }],
  ['it is removed', { now: STATIC, recorded: 'static' }, { files: [CPU], drains: true }],
  ['it is set with a flag', { flags: '--cpu-manager-policy=static', recorded: 'none' }, { files: [CPU], drains: true }],
  ['the memory policy is set', { wanted: { memoryManagerPolicy: 'Static' } }, { files: [MEMORY], drains: true }],
  ['its CPUs change', { now: STATIC, wanted: { ...STATIC, reservedSystemCPUs: '0' } }, { files: [CPU], drains: true }],
  [
    'the kubelet has another directory',
    { wanted: STATIC, flags: '--root-dir=/k/' },
    { files: ['/k/cpu_manager_state'], drains: true },
  ],
  ['its directory moves', { oldFlags: '--v=2', flags: '"--root-dir=/my data"' }, { ...DRAIN, podDirs: POD_DIRS }],
  ['its default directory is written out', { oldFlags: '--v=2', flags: '--root-dir=/var/lib/kubelet/' }, undefined],
  ['it keeps the directory from kubeadm', { oldFlags: '--root_dir /k', flags: '--root-dir=/k' }, undefined],
  ['a flag for cgroups is removed', { oldFlags: '--cgroup-root=/a' }, DRAIN],
  ['that flag moves to the file', { oldFlags: '--cgroup-root=/a', wanted: { cgroupRoot: '/a' } }, undefined],
  ['the cgroup driver changes', { wanted: { cgroupDriver: 'cgroupfs' } }, DRAIN],
  ['a truncated file is restored', { wanted: { cgroupDriver: 'systemd' } }, undefined],
  ['pods lose their cgroups', { wanted: { cgroupsPerQOS: false } }, DRAIN],
  ['logs move', { wanted: { podLogsDir: '/logs' } }, DRAIN],
  ['user namespaces grow', { wanted: { userNamespaces: { idsPerPod: 131072 } } }, DRAIN],
  ['the kubelet attaches volumes', { wanted: { enableControllerAttachDetach: false } }, DRAIN],
  ['the kubelet does not run', { wanted: STATIC, active: 'activating' }, { files: [CPU], drains: false }],
  ['the default is written out', { wanted: { cpuManagerPolicy: 'none', memoryManagerPolicy: 'None' } }, undefined],
  ['the kubelet already had it, from a flag', { wanted: STATIC, recorded: 'static' }, undefined],
  ['the kubelet does not restart', { wanted: STATIC, kubelet: 'none' }, undefined],
])('what a plan removes and drains if %s', (_, given, expected) => expect(staleState(given)).toEqual(expected));

const STRICT = { cpuManagerPolicyOptions: { 'strict-cpu-reservation': 'true' } };

test.each([
  ['no pod has its own CPUs', {}, false],
  ['a pod has the second CPU', { assigned: '1' }, true],
  ['a pod has the third CPU', { assigned: '2' }, false],
  ['a pod has the second core', { assigned: '1,5', firstCore: '0,4' }, false],
  ['a pod has the second thread of the first core', { assigned: '4', firstCore: '0,4' }, true],
  ['the reservation reaches the second core', { assigned: '2-3', firstCore: '0-1', to: '3' }, true],
  ['a pod has a CPU of the other NUMA node', { assigned: '1', firstNumaNode: '0,2,4,6' }, false],
  ['a pod has a CPU, and the layout is unknown', { assigned: '7', firstCore: '' }, true],
  ['the number stays the same', { assigned: '1', to: '1', config: STRICT }, false],
  [
    'both reservations add up to a second CPU',
    { assigned: '1', to: '1', config: { systemReserved: { cpu: '1m' } } },
    true,
  ],
  ['a flag reserves it', { assigned: '1', to: '1', flags: '--kube-reserved=cpu=2' }, true],
  ['fewer are reserved', { assigned: '3', from: '3' }, false],
  ['more are reserved strictly', { config: STRICT }, true],
  ['fewer are reserved strictly', { config: STRICT, from: '3' }, true],
  ['a list names the reserved CPUs', { config: { ...STRICT, reservedSystemCPUs: '0' } }, false],
])('whether a new amount of reserved CPU drains a node if %s', (_, given, drains) => {
  const defaults = { from: '500m', to: '1500m', assigned: '', firstCore: '0', firstNumaNode: '0-7', flags: '' };
  const { from, to, assigned, flags, config, ...layout } = { ...defaults, config: {}, ...given };
  const reserving = (cpu: string) => ({ ...STATIC, ...config, kubeReserved: { cpu } });
  const state = { defaultCpuSet: '0,6', ...(assigned && { entries: { uid: { web: assigned } } }) };
  const machine = layout.firstCore ? { cpus: layout } : {};

  const found = staleState({ now: reserving(from), wanted: reserving(to), flags, recorded: 'static', state, machine });
  expect(found).toEqual(drains ? { files: [CPU], drains } : undefined);
});

test('a node reports the layout of its CPUs, if its kernel does', async () => {
  const box = makeBox();
  onTestFinished(() => box.remove());
  expect(await readFacts(box.agent())).not.toHaveProperty('cpus');

  box.write('/sys/devices/system/cpu/cpu0/topology/thread_siblings_list', '0,4\n');
  box.write('/sys/devices/system/node/node0/cpulist', '0-7\n');
  box.write('/sys/devices/system/node/online', '0\n');
  expect((await readFacts(box.agent())).cpus).toEqual({ firstCore: '0,4', firstNumaNode: '0-7', hasOneNumaNode: true });
});

test('a node removes the state file while its kubelet is stopped, and again in a rollback', async () => {
  const box = makeBox();
  onTestFinished(() => box.remove());
  const agent = box.agent();
  await apply(agent, sample('old'));
  await agent.lock('a test');
  const revision = await agent.stage(sample('new'), nodeFilesDigest(sample('new')), 'ann@desk');
  const activate = () => agent.activate(revision, { kubelet: 'restart', confirmSeconds: 0, staleFiles: [CPU] });
  for (const step of [activate, () => agent.rollBack('it fails')]) {
    for (const path of [CPU, MEMORY]) box.write(path, '{}');
    box.systemctl();
    await step();
    expect(box.systemctl().filter((call) => call.includes('kubelet'))).toEqual([
      'stop kubelet.service',
      'restart kubelet.service',
    ]);
    expect([box.has(CPU), box.has(MEMORY)]).toEqual([false, true]);
  }
});

test('a node stops the pods with volumes in the directory that its kubelet leaves, also in a rollback', async () => {
  const box = makeBox();
  onTestFinished(() => box.remove());
  const log = join(box.root, 'stopped');
  program(
    join(box.dir, 'bin/crictl'),
    `case $2 in pods) echo "$5" | cut -d = -f 2 ;; stopp) echo "$3" >>'${log}' ;; esac`,
  );
  box.write(`${POD_DIRS[0]}/proxy/volumes/projected/token`, '');
  box.write(`${POD_DIRS[0]}/etcd/etc-hosts`, '');
  box.write(`${POD_DIRS[1]}/later/volumes/projected/token`, '');

  const agent = box.agent();
  await apply(agent, nodeFiles([file(KUBELET_DROP_IN, '')]));
  await agent.lock('a test');
  const moved = nodeFiles([file(KUBELET_DROP_IN, '    "--root-dir=/my data"\n')]);
  const revision = await agent.stage(moved, nodeFilesDigest(moved), 'ann@desk');
  await agent.activate(revision, { kubelet: 'reload', confirmSeconds: 0, staleFiles: POD_DIRS });
  expect(readFileSync(log, 'utf8')).toBe('proxy\n');

  await agent.rollBack('it fails');
  expect(readFileSync(log, 'utf8')).toBe('proxy\nlater\n');
});
