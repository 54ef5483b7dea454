import { join } from 'node:path';
import { startBootstrap } from './bootstrap.ts';
import { KUBE_BIN } from './places.ts';
import { admin, inHost } from './rig.ts';
import { until } from './until.ts';

/** What is left of an opened snapshot or a mounted image on a node. */
export const leftovers = (node: string) =>
  inHost(
    node,
    `ls -d /var/lib/bootstrap/snapshots/open* /var/lib/bootstrap/images/*; ctr -n k8s.io containers ls -q | grep bootstrap; ss -Hltn sport 6449
    systemctl list-units --all --no-legend 'bootstrap-open*'; pgrep -af '^(/bin/sh |sh )?/var/lib/bootstrap/(images|snapshots)'; true`,
  );

/** Starts `etcd open`, and waits until kubectl can use it. */
export async function open(...args: readonly string[]) {
  const running = startBootstrap('etcd', 'open', ...args, '-o', 'json');
  await running.line(/The snapshot is open/);
  const { kubeconfig, node } = await until('it prints the kubeconfig', async () => JSON.parse(running.stdout()));
  const inSnapshot = (...words: readonly string[]) =>
    admin(join(KUBE_BIN, 'kubectl'), '--kubeconfig', kubeconfig, ...words);
  return { running, kubeconfig, node, inSnapshot };
}
