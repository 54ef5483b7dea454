import { NAMES } from './cluster.ts';
import { staticPods } from './kube.ts';
import { inHost } from './rig.ts';

/** Names of the control-plane processes, truncated to 15 characters as in the kernel. */
const PROGRAMS = ['etcd', 'kube-apiserver', 'kube-controller', 'kube-scheduler'];

/**
 * Returns values that change with every restart: the container ID and restart count of each static pod, and the process ID and start
 * time of each process on the control-plane nodes.
 */
export async function runningInstances(): Promise<ReadonlyMap<string, string>> {
  const found = (await staticPods()).map(({ name, uid, container, restarts }): readonly [string, string] => [
    name,
    `${uid} ${container} ${restarts}`,
  ]);
  const pids = `kubelet=$(systemctl show -P MainPID kubelet) ${PROGRAMS.map((it) => `${it}=$(pgrep -xo ${it})`).join(' ')}`;
  const look = `for it in ${pids}; do echo "$it $(cut -d' ' -f22 /proc/\${it#*=}/stat)"; done`;
  for (const node of NAMES) {
    for (const line of (await inHost(node, look)).trim().split('\n')) {
      const [program = '', process = ''] = line.split('=');
      found.push([`${node} ${program}`, process]);
    }
  }
  return new Map(found);
}

/** Returns everything that was restarted or removed between two results of `runningInstances`. */
export function restarted(before: ReadonlyMap<string, string>, after: ReadonlyMap<string, string>): readonly string[] {
  return [...before].filter(([what, generation]) => after.get(what) !== generation).map(([what]) => what);
}
