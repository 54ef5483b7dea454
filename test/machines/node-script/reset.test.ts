import { existsSync, rmSync } from 'node:fs';
import { afterAll, beforeAll, expect, onTestFinished, test } from 'vitest';
import type { Holder } from '../../../src/machines/lock-holder.ts';
import {
  apply,
  type Box,
  copyBox,
  file,
  MANIFESTS,
  makeBox,
  manifest,
  nodeFiles,
  program,
  put,
  sample,
  tree,
} from '../../support/node-box.ts';
import { seededOffset } from '../../support/random.ts';
import { shim } from './shims.ts';

const WHO = 'bootstrap reset by ann@desk (process 1)';
const HOLDER: Holder = { token: 'this-run', isDead: () => true };
/** Files of other programs. */
const OTHERS = {
  [`${MANIFESTS}/mine.yaml`]: 'by hand\n',
  '/etc/cni/net.d/10-flannel.conflist': '{}\n',
  '/var/lib/etcd/backup.db': 'kept\n',
  '/var/lib/kubelet/plugins/x': 'x\n',
};

const wanted = nodeFiles([
  ...sample('one').files.filter(({ path }) => path !== `${MANIFESTS}/etcd.yaml`),
  manifest('etcd', '    - --data-dir=/var/lib/etcd\n  volumes:\n    - hostPath:\n        path: /srv/log\n'),
  file('/etc/systemd/system/backup.timer', '[Timer]\n'),
]);

/** A node with a revision, files of its pods and its kubelet, and files of other programs. */
const origin = makeBox();
afterAll(() => origin.remove());
beforeAll(async () => {
  for (const [path, content] of Object.entries(OTHERS)) origin.write(path, content);
  await apply(origin.agent(), wanted, 'start');
  origin.write('/var/lib/etcd/member/snap/db', 'x'.repeat(100_000));
  origin.write('/srv/log/0-0.wal', 'x');
  for (const name of ['kubelet-client-current.pem', 'kubelet.crt'])
    origin.write(`/var/lib/kubelet/pki/${name}`, 'certificate\n');
});

async function copied(): Promise<Box> {
  const box = makeBox();
  onTestFinished(() => box.remove());
  await copyBox(origin, box);
  return box;
}

async function reset(box: Box, env = {}, what: 'all' | 'keep-data' = 'all'): Promise<void> {
  const agent = box.agent(env, HOLDER);
  await agent.lock(WHO);
  await agent.reset('pods');
  await agent.reset(what);
  await agent.unlock();
}

const left = () => Object.fromEntries(Object.entries(OTHERS).map(([path, content]) => [path, `644 ${content}`]));

test('a reset removes exactly what was installed, and lists it beforehand', async () => {
  const box = await copied();
  const remains = await box.agent().remains();
  expect(remains).toMatchObject({ kubelet: true });
  expect([...(remains?.files ?? [])].sort()).toEqual(wanted.files.map(({ path }) => path).sort());
  expect(remains?.data.get('/var/lib/etcd')).toBeGreaterThan(100_000);
  expect(remains?.units).toEqual(['backup.timer', 'bootstrap-confirm.service', 'bootstrap-recover.service']);
  await reset(box);
  expect(tree(box)).toEqual(left());
  expect(['/var/lib/bootstrap', '/etc/kubernetes/pki', '/etc/systemd/system/backup.timer'].filter(box.has)).toEqual([]);
  expect(box.systemctl()).toEqual([
    '--no-reload disable --now kubelet.service',
    '--no-reload disable --now backup.timer bootstrap-confirm.service bootstrap-recover.service',
    'daemon-reload',
  ]);
  expect(await box.agent().remains()).toBeUndefined();
});

test('the state of the kubelet is also removed from another root directory', async () => {
  const box = makeBox();
  onTestFinished(() => box.remove());
  const dropIn = file('/etc/systemd/system/kubelet.service.d/20-bootstrap.conf', '    "--root-dir=/my data" \\\n');
  await apply(box.agent(), nodeFiles([...wanted.files.filter(({ path }) => path !== dropIn.path), dropIn]), 'start');
  box.write('/my data/cpu_manager_state', '{}');
  await reset(box);
  expect(box.has('/my data/cpu_manager_state')).toBe(false);
});

test('the etcd data can be kept, and an uncommitted revision is removed too', async () => {
  const box = await copied();
  const agent = box.agent({}, HOLDER);
  await agent.lock(WHO);
  await put(agent, sample('two'), 'none', 600);
  await reset(box, {}, 'keep-data');
  expect(Object.keys(tree(box)).sort()).toEqual(
    [...Object.keys(OTHERS), '/srv/log/0-0.wal', '/var/lib/etcd/member/snap/db'].sort(),
  );
});

/** Gives the node the files of Cilium's agent, and programs that record their calls. */
async function withCilium(programs: Readonly<Record<string, string>>) {
  const box = await copied();
  rmSync(box.at('/etc/cni/net.d/10-flannel.conflist'));
  for (const path of [
    '/etc/cni/net.d/10-flannel.conflist.cilium_bak',
    '/etc/cni/net.d/05-cilium.conflist',
    '/etc/sysctl.d/99-zzz-override_cilium.conf',
    '/opt/cni/bin/cilium-cni',
    '/run/cilium/state/globals',
    '/sys/fs/bpf/cilium/socketlb/links/cgroup/cil_sock4_connect',
    '/sys/fs/bpf/tc/globals/cilium_lxc',
    '/sys/fs/bpf/tc/globals/other',
    '/sys/class/net/cilium_host',
    '/sys/class/net/eth0',
    '/sys/class/net/lxcbr0',
    '/usr/bin/calls',
  ])
    box.write(path, '{}\n');
  for (const [name, text] of Object.entries(programs))
    program(box.at(`/usr/bin/${name}`), `echo "${name} $*" >>'${box.at('/usr/bin/calls')}'\n${text}`);

  const agent = box.agent({}, HOLDER);
  await agent.lock(WHO);
  return { box, ...(await agent.reset('all+cilium')) };
}

test('Cilium is removed, and nothing of other programs', async () => {
  const { box, needsReboot } = await withCilium({
    ip: '[ "$1" != link ] || rm "$BOOTSTRAP_NODE_ROOT/sys/class/net/$3"',
    tc: `[ "$2 $4 $5" != 'show eth0 ingress' ] || printf 'filter protocol all pref %s bpf chain 0 handle 0x1 %s direct-action\\n' 1 cil_from_netdev-eth0 2 other`,
    'iptables-nft-save': `printf '%s\\n' '*nat' ':CILIUM_POST_nat - [0:0]' ':OTHER - [0:0]' '-A POSTROUTING -j CILIUM_POST_nat' '-A POSTROUTING -j OTHER' COMMIT`,
    'iptables-nft-restore': 'grep . >"$BOOTSTRAP_NODE_ROOT/usr/bin/restored"',
  });

  expect(needsReboot).toBe(false);
  expect(
    Object.keys(tree(box))
      .filter((path) => !path.startsWith('/usr/bin/') && !(path in OTHERS))
      .sort(),
  ).toEqual(['/sys/class/net/eth0', '/sys/class/net/lxcbr0', '/sys/fs/bpf/tc/globals/other']);
  expect(box.has('/etc/cni/net.d/10-flannel.conflist')).toBe(true);
  expect(box.read('/usr/bin/calls').match(/^tc filter delete.*/gm)).toEqual([
    'tc filter delete dev eth0 ingress pref 1',
  ]);
  expect(box.read('/usr/bin/restored')).toBe(
    '*nat\n:CILIUM_POST_nat - [0:0]\n-D POSTROUTING -j CILIUM_POST_nat\n-X CILIUM_POST_nat\nCOMMIT\n',
  );
});

test('without the programs that remove Cilium from the kernel, a reboot is needed', async () => {
  const { box, needsReboot } = await withCilium({});
  expect([needsReboot, box.has('/etc/cni/net.d/05-cilium.conflist')]).toEqual([true, false]);
});

const OURS = '/registry/configmaps/kube-system/bootstrap';

test('etcd data of old installations is removed from the configured directory, except for that of other clusters', async () => {
  const box = makeBox();
  onTestFinished(() => box.remove());
  for (const place of ['/var/lib/etcd', '/srv/etcd']) box.write(`${place}/member/snap/db`, OURS);
  box.write('/srv/foreign/member/snap/db', '/registry/configmaps/kube-system/kubeadm-config');
  expect(await box.agent().remains('/srv/foreign')).toBeUndefined();
  expect(await box.agent().remains()).toBeUndefined();
  const manifest = `${MANIFESTS}/etcd.yaml`;
  box.write(manifest, 'by hand\n');
  expect(await box.agent().remains('/srv/etcd')).toBeUndefined();
  rmSync(box.at(manifest));
  expect([...((await box.agent().remains('/srv/etcd'))?.data.keys() ?? [])]).toEqual(['/srv/etcd']);
  const agent = box.agent({}, HOLDER);
  await agent.lock(WHO);
  await agent.reset('pods');
  await agent.reset('all', '/srv/etcd');
  expect(Object.keys(tree(box))).toEqual(['/srv/foreign/member/snap/db', '/var/lib/etcd/member/snap/db']);
});

test('pods of a stopped kubelet are terminated; if this fails, their files are not removed', async () => {
  const box = await copied();
  const cgroup = '/sys/fs/cgroup/kubepods/pod0123/cgroup.events';
  box.write(cgroup, 'populated 1\n');
  await expect(reset(box)).rejects.toThrow('cp1: pods still run here and cannot be stopped: restart this machine');
  expect(box.has('/var/lib/etcd/member') && box.has('/etc/kubernetes/pki/ca.crt')).toBe(true);
  box.write(cgroup, 'populated 0\n');
  await reset(box);
  expect(existsSync(box.state(''))).toBe(false);
});

test('a reset that was killed at any call is completed by running it again', { timeout: 60_000 }, async () => {
  // after the last calls, little information about the installation is left
  for (const at of [1 + seededOffset(29), 30 + seededOffset(30)]) {
    const box = await copied();
    await reset(box, shim(box, at, 'kill')).catch(() => undefined);
    await reset(box);
    expect(tree(box), `killed at call ${at}`).toEqual(left());
    expect(box.has('/var/lib/bootstrap'), `killed at call ${at}`).toBe(false);
  }
});
