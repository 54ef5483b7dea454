import { execFileSync } from 'node:child_process';
import { existsSync, mkdirSync, rmSync, symlinkSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, beforeAll, expect, test } from 'vitest';
import { addEmulatedCpuProfile } from '../support/emulated-cpu.ts';
import { figure } from '../support/figures.ts';
import { needNetworkImages } from '../support/network-images.ts';
import { HOME, RIG, RIG_SCRIPTS, VERSION } from '../support/places.ts';
import { commandsIn } from '../support/quick-start.ts';
import { rig } from '../support/rig.ts';
import { asUser } from '../support/shell.ts';

const DIR = join(HOME, 'laptop');
const VM = join(RIG, 'vm');

/** The rig has one Kubernetes version, and its registry is in the default Service subnet. */
const SETTINGS = `--profile single,emulated-cpu --kubernetes-version ${VERSION} --service-cidr 10.32.0.0/16`;

/** The disk of the rig has no boot loader. Inside a virtual machine, /dev/kvm can exist and not work. */
const BOOT = `-accel tcg,thread=multi -kernel ${VM}/kernel -initrd ${VM}/initrd -append 'root=/dev/vda rw console=ttyS0 net.ifnames=0 mitigations=off'`;

beforeAll(async () => {
  needNetworkImages(['flannel', 'flannel-cni-plugin']);
  for (const [file, verb] of [
    ['disk', 'build'],
    ['cloud.qcow2', 'cloud-image'],
  ] as const)
    if (!existsSync(join(VM, file))) execFileSync(join(RIG_SCRIPTS, 'vm'), [verb], { env: { ...process.env, RIG } });
  await rig('down');
  await rig('up', '0');
  rmSync(DIR, { recursive: true, force: true });
  mkdirSync(DIR);
  addEmulatedCpuProfile(join(DIR, 'vm'));
  symlinkSync(join(VM, 'cloud.qcow2'), join(DIR, 'debian-13-genericcloud-amd64.qcow2'));
});
afterAll(() => asUser(DIR, '[ ! -f qemu.pid ] || kill $(cat qemu.pid)'));

test('the commands of docs/guides/laptop.md turn a machine in QEMU into a cluster', {
  timeout: 60 * 60_000,
}, async () => {
  const began = performance.now();
  let printed = '';
  for (const command of commandsIn('docs/guides/laptop.md', 'A cluster in QEMU')) {
    const line = command.replace(/^bootstrap init .*/, `$& ${SETTINGS}`).replace(/-machine accel=\S+/, BOOT);
    printed = await asUser(DIR, `BOOTSTRAP_TIMEOUT_FACTOR=10 ${line}`);
  }
  figure('laptop', 'until the Deployment is available, on an emulated CPU', (performance.now() - began) / 1000, 's');
  expect(printed).toBe('deployment.apps/web condition met\n');
});
