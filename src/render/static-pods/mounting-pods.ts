import type { ClusterNode } from '../../config/cluster.ts';
import { textAt } from '../../util/json.ts';
import { KUBERNETES, MANIFESTS } from '../layout.ts';
import { isWithin, normalPath } from '../view/common.ts';
import { podsOfSource } from './draft-static-pods.ts';
import { manifestFile, nameOnNode, parsePodName, podNameOf } from './static-pod.ts';

/** Finds the user's static pods that may need a restart after a rendered file, such as a certificate, has changed. */

/** A pod of `spec.staticPods` on one node that mounts rendered files. Its manifest does not change with them. */
export interface MountingPod {
  readonly node: string;
  /** `second-scheduler`; outside of kube-system `default/static-web`. */
  readonly name: string;
  /** Its path on the node; undefined if the kubelet gets the pod by URL. */
  readonly manifest: string | undefined;
  /** It mounts the files only as part of `/` or `/etc`, as monitoring agents do, so it is unlikely to use them. */
  readonly isIncidental: boolean;
  /** Its restart policy lets it exit permanently. */
  readonly mayFinish: boolean;
}

/** The user's static pods on a node that mount one of these files, or a directory above it. Stopped pods are left out. */
export function findMountingPods(node: ClusterNode, paths: readonly string[]): readonly MountingPod[] {
  const found: MountingPod[] = [];
  for (const { source } of node.staticPods.filter(({ isStopped }) => !isStopped))
    for (const pod of podsOfSource(source)) {
      const mounts = pod.hostPaths
        .map(({ path }) => normalPath(path))
        .filter((mount) => paths.some((path) => isWithin(path, mount)));
      if (!mounts.length) continue;

      found.push({
        node: node.name,
        name: podNameOf(pod.namespace, pod.name),
        manifest: source.via === 'file' ? manifestFile(pod) : undefined,
        isIncidental: !mounts.some((mount) => isWithin(mount, KUBERNETES)),
        mayFinish: ['Never', 'OnFailure'].includes(textAt(pod.manifest, 'spec', 'restartPolicy')),
      });
    }
  return found;
}

/** Its namespace and name in the container runtime and the API. */
export const runtimeNameOf = ({ name, node }: MountingPod) => parsePodName(nameOnNode(name, node));

/** The shell command that restarts the pod, to be run on its node. Deleting the mirror pod would not restart it. */
export function restartCommandOf(pod: MountingPod): string {
  if (pod.manifest === undefined) {
    const { namespace, name } = runtimeNameOf(pod);
    const labels = `--label io.kubernetes.pod.namespace=${namespace} --label io.kubernetes.pod.name=${name}`;
    return `crictl stop --timeout 30 $(crictl ps -q ${labels})`;
  }

  const file = pod.manifest.slice(MANIFESTS.length + 1);
  // the kubelet ignores dot files, and reads the directory at least every 20 s (fileCheckFrequency)
  return `cd ${MANIFESTS} && mv ${file} .${file} && sleep 20; mv .${file} ${file}`;
}
