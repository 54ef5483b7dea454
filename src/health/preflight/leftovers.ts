/** The preflight checks for what already occupies a machine. */

import { kubeletPort } from '../../render/machine/node-ports.ts';
import { listed } from '../../util/text.ts';
import type { CheckContext } from './context.ts';

/** The configuration file of our flannel in the container runtime (templates/cluster/flannel.yaml.hbs). */
const FLANNEL_CNI_FILE = '10-flannel.conflist';

/** Conflicts with earlier installations and other processes. */
export function checkLeftovers(context: CheckContext): void {
  checkTakenPorts(context);
  checkEtcdData(context);
  if (context.cluster.networking.plugin === 'flannel') checkEarlierPodNetwork(context);
}

function checkTakenPorts({ node, value, all, error }: CheckContext): void {
  // A kubelet that was just installed may already be running. The second value of `kubelet` is the state of its service.
  const isOfRunningKubelet = (port: string) => Number(port) === kubeletPort(node) && value('kubelet', 1) === 'active';
  const taken = all('taken')
    .map(([port = '']) => port)
    .filter((port) => !isOfRunningKubelet(port));
  if (taken.length) error(`port ${listed(taken, 9)} is already in use`, '`ss -ltnp` there shows by which process');
}

function checkEtcdData({ node, has, warn }: CheckContext): void {
  const { dataDir } = node.etcd;
  if (has('etcd-data'))
    warn(
      `${dataDir} already contains data, which etcd will use`,
      `keep it if it belongs to this cluster; if it belongs to a different one, run \`mv ${dataDir} ${dataDir}.old\``,
    );
}

function checkEarlierPodNetwork({ has, all, warn }: CheckContext): void {
  // the container runtime uses the first file in alphabetical order
  const [first = ''] = all('network')
    .map(([name = '']) => name)
    .toSorted();
  if (first && first < FLANNEL_CNI_FILE)
    warn(
      `pods would get the network of /etc/cni/net.d/${first}, which takes precedence over ${FLANNEL_CNI_FILE}`,
      `\`rm /etc/cni/net.d/${first}\`${first.includes('cilium') ? ', and reboot, which removes the rest of Cilium' : ''}`,
    );

  if (has('bridge')) warn('there is a bridge cni0 of an earlier pod network', '`ip link delete cni0`');
}
