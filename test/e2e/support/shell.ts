import { existsSync, mkdirSync, symlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { stringify } from 'yaml';
import { HOME, KUBE_BIN, PROGRAM, RIG, VERSION } from './places.ts';
import { admin } from './rig.ts';

/** The PATH of a user who has `bootstrap` and kubectl, and whose ssh has the key for the hosts. */
export function userPath(knownHosts = `${RIG}/run/known_hosts`): string {
  const bin = join(HOME, 'bin');
  mkdirSync(bin, { recursive: true });
  const ssh = `/usr/bin/ssh -i ${RIG}/id_ed25519 -o UserKnownHostsFile=${knownHosts}`;
  writeFileSync(join(bin, 'ssh'), `#!/bin/sh\nexec ${ssh} "$@"\n`, { mode: 0o755 });
  if (!existsSync(join(bin, 'bootstrap'))) symlinkSync(PROGRAM.at(-1) ?? '', join(bin, 'bootstrap'));
  return `${bin}:${KUBE_BIN}:$PATH`;
}

/** Runs shell commands like that user. */
export const asUser = (cwd: string, commands: string): Promise<string> =>
  admin('sh', '-ec', `cd ${cwd}; PATH=${userPath()}\n${commands}`);

/** Adds the profile `rig` for all cluster directories in this directory. It has the settings of `addRigSettings`. */
export function addRigProfile(clusters: string): void {
  const spec = {
    kubernetesVersion: VERSION,
    networking: { plugin: 'none', serviceSubnet: '10.32.0.0/16' },
    ssh: { user: 'root' },
    proxy: { config: { conntrack: { maxPerCore: 0 } } },
    kubelet: { config: { failCgroupV1: false } },
  };
  mkdirSync(join(clusters, 'common/profiles'), { recursive: true });
  writeFileSync(
    join(clusters, 'common/profiles/rig.yaml'),
    stringify({ apiVersion: 'bootstrap/v1alpha1', kind: 'Profile', spec }),
  );
}
