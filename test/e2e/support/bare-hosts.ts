import { execFileSync } from 'node:child_process';
import { copyFileSync, mkdirSync, readdirSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { bootstrap } from './bootstrap.ts';
import { edit, must, NAMES, sshToRig } from './cluster.ts';
import { needNetworkImages } from './network-images.ts';
import { CLUSTER, RIG } from './places.ts';
import { forRig, QUICK_START } from './quick-start.ts';
import { rig } from './rig.ts';

/** Creates a flat apt repository with Debian's package of containerd. @param file the beginning of its name: by default, version 2 */
export function shelveContainerd(dir: string, file = 'containerd'): void {
  mkdirSync(dir, { recursive: true });
  const [deb = ''] = readdirSync(join(RIG, 'debs')).filter((name) => name.startsWith(file));
  copyFileSync(join(RIG, 'debs', deb), join(dir, deb));
  const index = `cd "$1" && { dpkg-deb -f "$2"; echo "Filename: ./$2"; echo "Size: $(stat -c %s "$2")"
    echo "SHA256: $(sha256sum "$2" | cut -d " " -f 1)"; } >Packages`;
  execFileSync('sh', ['-c', index, 'sh', dir, deb]);
}

/**
 * Creates three stopped hosts without containerd, a kubelet and a pod network. apt finds containerd 1.7, as in Debian 13. Each host has
 * its own copy of pkgs.k8s.io and of Docker's repository.
 */
export async function bareHosts(): Promise<void> {
  needNetworkImages(['flannel', 'flannel-cni-plugin']);
  await rig('down');
  await rig('up', '0');
  for (const name of NAMES) await bareHost(name);
}

/** Gives a stopped host the disk of `bareHosts`. */
export async function bareHost(name: string): Promise<void> {
  process.env['RIG_NO_CNI'] = '1';
  try {
    await rig('fresh', name);
    await rig('guise', name, 'cloud-image', 'stock-containerd', 'docker-apt', 'no-containerd');
    shelveContainerd(join(RIG, 'hosts', name, 'upper/srv/debian'), 'trixie-containerd');
  } finally {
    delete process.env['RIG_NO_CNI'];
  }
}

type Changes = Parameters<typeof edit>[0];

/**
 * Creates the cluster of the README's quick start, with kube-vip and flannel, in the directory of the scenarios.
 * @param changes of its cluster file; a function may also add files to the directory
 * @param prepare changes the running hosts before
 */
export async function readmeCluster(
  changes: Changes | (() => Changes),
  prepare: () => Promise<unknown>,
): Promise<void> {
  needNetworkImages();
  await bareHosts();
  await rig('start', ...NAMES);
  await prepare();
  await initAsInReadme();
  edit(typeof changes === 'function' ? changes() : changes);
  must(await bootstrap('apply', '--yes'));
}

/** Creates the cluster directory of the README's quick start. */
export async function initAsInReadme(): Promise<void> {
  rmSync(CLUSTER, { recursive: true, force: true });
  mkdirSync(CLUSTER, { recursive: true, mode: 0o700 });
  const [, ...init] = forRig(QUICK_START[0] ?? '')
    .replace('--dir prod ', '')
    .split(/[\s\\]+/);
  must(await bootstrap(...init));
  edit({ 'spec.ssh': { ...sshToRig(), user: 'ubuntu' } });
}
