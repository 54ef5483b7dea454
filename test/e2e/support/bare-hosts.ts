import { execFileSync } from 'node:child_process';
import { copyFileSync, mkdirSync, readdirSync } from 'node:fs';
import { join } from 'node:path';
import { NAMES } from './cluster.ts';
import { needNetworkImages } from './network-images.ts';
import { RIG } from './places.ts';
import { rig } from './rig.ts';

/** Creates a flat apt repository with Debian's package of containerd. */
export function shelveContainerd(dir: string): void {
  mkdirSync(dir, { recursive: true });
  const [deb = ''] = readdirSync(join(RIG, 'debs')).filter((name) => name.startsWith('containerd'));
  copyFileSync(join(RIG, 'debs', deb), join(dir, deb));
  const index = `cd "$1" && { dpkg-deb -f "$2"; echo "Filename: ./$2"; echo "Size: $(stat -c %s "$2")"
    echo "SHA256: $(sha256sum "$2" | cut -d " " -f 1)"; } >Packages`;
  execFileSync('sh', ['-c', index, 'sh', dir, deb]);
}

/** Creates three stopped hosts without containerd, a kubelet and a pod network. Each has its own copy of pkgs.k8s.io. */
export async function bareHosts(): Promise<void> {
  needNetworkImages();
  await rig('down');
  await rig('up', '0');
  process.env['RIG_NO_CNI'] = '1';
  try {
    for (const name of NAMES) {
      await rig('guise', name, 'cloud-image', 'stock-containerd', 'no-containerd');
      shelveContainerd(join(RIG, 'hosts', name, 'upper/srv/debian'));
    }
  } finally {
    delete process.env['RIG_NO_CNI'];
  }
}
