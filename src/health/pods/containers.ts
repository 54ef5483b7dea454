/** Finds control-plane processes that are frozen or have a stale mount. The container runtime does not show either. */

import { containerOf, readManifest } from '../../kubernetes/api/manifest.ts';
import type { NodeFiles } from '../../node-files/node-files.ts';
import { listAt, textAt } from '../../util/json.ts';
import type { ManagedNode } from '../connect/managed-node.ts';

/** The static pods of the load balancer. */
export const BALANCER_PODS = ['kube-vip', 'haproxy', 'keepalived'] as const;

export const isBalancer = (pod: string): boolean => BALANCER_PODS.some((each) => each === pod);

/** The processes of the control plane and of its load balancer, according to the kernel of a node. All by pod name. */
export interface Containers {
  /** The pods that have a process. */
  readonly running: ReadonlySet<string>;
  /** Their process was stopped by a signal, or their container was paused. */
  readonly frozen: ReadonlySet<string>;
  /** A directory that they have mounted, and that was deleted or replaced since. They see the new one only after a restart. */
  readonly staleMounts: ReadonlyMap<string, string>;
  /** The kubelet cannot read the client certificate that it has requested. */
  readonly isIdentityDamaged: boolean;
}

export const NO_CONTAINERS: Containers = {
  running: new Set(),
  frozen: new Set(),
  staleMounts: new Map(),
  isIdentityDamaged: false,
};

/** @throws BootstrapError if the node cannot be read */
export async function readContainers({ agent, fileSet }: Pick<ManagedNode, 'agent' | 'fileSet'>): Promise<Containers> {
  const records = await agent.processes();
  const stale = records('mount').filter(([pod = '', path = '', how]) => {
    // For etcd, only mounts below /etc count. If its data directory was deleted, a restart would lose the data that it still has open.
    if (pod === 'etcd' && !path.startsWith('/etc/')) return false;
    // A mount that is not deleted only differs from the node's directory of the same path. That is normal if the pod mounts some
    // other directory there.
    return how === 'deleted' || mountsSamePath(fileSet, pod, path);
  });

  const processes = records('process').map(([pod = '', state]) => ({ pod, state }));
  return {
    running: new Set(processes.map(({ pod }) => pod)),
    frozen: new Set(processes.filter(({ state }) => state === 'frozen').map(({ pod }) => pod)),
    // reversed, so that the first stale mount of a pod is kept
    staleMounts: new Map(stale.toReversed().map(([pod = '', path = '']) => [pod, path])),
    isIdentityDamaged: records('identity-damaged').length > 0,
  };
}

/** Whether a pod mounts the directory that has the same path on the node. */
function mountsSamePath({ files }: NodeFiles, pod: string, path: string): boolean {
  const file = files.find(({ effect }) => effect.kind === 'manifest' && effect.pod === pod);
  const manifest = (file && readManifest(file.content)) ?? {};
  const mount = listAt(containerOf(manifest, pod), 'volumeMounts').find((each) => textAt(each, 'mountPath') === path);
  const volume = listAt(manifest, 'spec', 'volumes').find((each) => textAt(each, 'name') === textAt(mount, 'name'));
  return textAt(volume, 'hostPath', 'path') === path;
}

/** Whether the etcd member cannot accept a connection until it is restarted. */
export const isEtcdStuck = ({ frozen, staleMounts }: Containers): boolean =>
  frozen.has('etcd') || staleMounts.has('etcd');
