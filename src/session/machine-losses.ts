/** Finds the data that would be lost with machines that leave the cluster, so that the command can ask first. */

import { listPodsOn, type ReadingApi } from '../clients/api-client.ts';
import type { ClusterNode } from '../config/cluster.ts';
import type { Loss } from '../directory/losses.ts';
import { OWN_PODS } from '../health/causes/cause.ts';
import { type LocalVolume, localVolumeText, readLocalVolumes } from '../health/state/local-volumes.ts';
import { fullName } from '../kubernetes/api/manifest.ts';
import { isMirrorPod, type Pod } from '../kubernetes/api/objects.ts';
import { podsOfSource } from '../render/static-pods/draft-static-pods.ts';
import { nameOnNode } from '../render/static-pods/static-pod.ts';
import { isEvictable } from '../rollout/drain.ts';
import { mapConcurrent } from '../util/concurrency.ts';

/** The data that stays behind if machines leave the cluster, in addition to what a drain loses. */
export interface MachineData {
  readonly volumes: readonly LocalVolume[];
  /** A text for each `hostPath` that a pod can write to. */
  readonly directories: readonly string[];
}

export const NO_MACHINE_DATA: MachineData = { volumes: [], directories: [] };

/**
 * @param entries nodes of the cluster file. They show the static pods whose mirror pods the API lacks, for example because Pod Security
 *   forbids a `hostPath` in their namespace
 * @throws ProbeError
 */
export async function readMachineData(
  api: Pick<ReadingApi, 'get' | 'list'>,
  nodes: readonly string[],
  signal: AbortSignal,
  entries: readonly ClusterNode[] = [],
): Promise<MachineData> {
  if (!nodes.length) return NO_MACHINE_DATA;

  const directories = await mapConcurrent(nodes, async (node) => {
    const running = (await listPodsOn(api, node, signal)).filter((pod) => isOfUser(pod, node));
    const declared = entries.filter(({ name }) => name === node).flatMap(staticPodsOf);
    return [...running, ...declared].flatMap((pod) =>
      dataDirectoriesOf(pod).map((path) => `${node} has the data of the pod ${fullName(pod)} in ${path} (hostPath)`),
    );
  });
  return { volumes: await readLocalVolumes(api, nodes, signal), directories: [...new Set(directories.flat())] };
}

/**
 * Whether the data of this pod counts. Bootstrap's static pods do not, because other guards protect the data of etcd. Finished
 * pods do not, nor do those of DaemonSets, which start again on every machine.
 */
function isOfUser(pod: Pod, node: string): boolean {
  if (!isMirrorPod(pod)) return isEvictable(pod);
  return !OWN_PODS.some((own) => fullName(pod) === `kube-system/${nameOnNode(own, node)}`);
}

/** The user's static pods of a node, including the stopped ones, whose data stays on the machine. */
function staticPodsOf({ name: node, staticPods }: ClusterNode): readonly Pod[] {
  return staticPods
    .flatMap(({ source }) => podsOfSource(source))
    .map(({ name, namespace, manifest }) => ({ ...manifest, metadata: { namespace, name: nameOnNode(name, node) } }));
}

export const machineDataLines = ({ volumes, directories }: MachineData): readonly string[] => [
  ...volumes.map(localVolumeText),
  ...directories,
];

/** @param force accepts the directories: like an emptyDir, a hostPath does not follow its pod to another node */
export function machineLosses(data: MachineData, force = false): readonly Loss[] {
  const lines = machineDataLines(force ? { ...data, directories: [] } : data);
  return lines.map((message) => ({ message, hint: 'move or back up the data first' }));
}

/** Paths that belong to the system. Agents mount them, and a new machine has its own. */
const SYSTEM_PATH =
  /^\/(?:$|(?:dev|proc|sys|run|tmp|etc|usr|lib|opt\/cni|var\/(?:run|log|tmp|cache|lib\/(?:kubelet|containerd|docker)))(?:\/|$))/;

/** The `hostPath` volumes that a pod can write to, except for system paths, sockets and devices. */
export function dataDirectoriesOf({ spec }: Pod): readonly string[] {
  const mounts = [...(spec?.initContainers ?? []), ...(spec?.containers ?? [])].flatMap(
    ({ volumeMounts = [] }) => volumeMounts,
  );
  return (spec?.volumes ?? []).flatMap(({ name, hostPath }) => {
    const { path = '/', type = '' } = hostPath ?? {};
    const isWritable = mounts.some((mount) => mount.name === name && !mount.readOnly);
    return isWritable && !SYSTEM_PATH.test(path) && !/Socket|Device/.test(type) ? path : [];
  });
}
