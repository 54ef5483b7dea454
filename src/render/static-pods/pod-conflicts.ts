import type { ClusterNode } from '../../config/cluster.ts';
import { locate } from '../../config/tree.ts';
import { isWildcard } from '../../kubernetes/values/addresses.ts';
import { type Diagnostic, errorAt, warningAt } from '../../util/errors.ts';
import { POD_COMPONENTS } from '../layout.ts';
import type { Listener } from '../machine/listeners.ts';
import type { DraftStaticPod, StaticPod } from './static-pod.ts';

/** Conflicts between the user's static pods and the other pods of their node. */

/** `the pod default/web (web.yaml:4)`. */
function described({ namespace, name, tree }: StaticPod): string {
  const { origin } = locate(tree, ['metadata', 'name']);
  const place = 'place' in origin ? ` (${origin.place.file}:${origin.place.line})` : '';
  return `the pod ${namespace}/${name}${place}`;
}

/** The host ports of the user's running pods. */
export const staticPodListeners = (pods: readonly DraftStaticPod[]): readonly Listener[] =>
  pods
    .filter(({ isStopped }) => !isStopped)
    .flatMap(({ pod }) =>
      pod.ports.map(({ port, protocol, hostIP, at }) => ({
        who: described(pod),
        component: 'static pod',
        // the kubelet treats `0.0.0.0` and '' the same (kube-scheduler framework, HostPortInfo)
        address: isWildcard(hostIP) ? '' : hostIP,
        port,
        protocol,
        scheme: 'HTTP',
        at,
        isChosen: true,
      })),
    );

/**
 * Reports pods of the user that have the same name as another pod on the node. Stopped pods count too, because they can be started.
 */
export function checkPodNames(
  { name: node, role }: Pick<ClusterNode, 'name' | 'role'>,
  pods: readonly DraftStaticPod[],
): readonly Diagnostic[] {
  const components = role === 'control-plane' ? POD_COMPONENTS : [];
  const controlPlanePods = components.map((name) => ({
    key: `kube-system/${name}`,
    who: `the control plane's ${name}`,
    via: 'file',
    isStopped: false,
  }));
  const userPods = pods.map(({ pod, via, isStopped }) => ({
    key: `${pod.namespace}/${pod.name}`,
    who: described(pod),
    via,
    isStopped,
    pod,
  }));

  return userPods.flatMap((userPod, i) => {
    const earlier = [...controlPlanePods, ...userPods.slice(0, i)];
    const other = earlier.find(({ key }) => key === userPod.key);
    if (!other) return [];

    const condition = userPod.isStopped || other.isStopped ? 'when both are started, ' : '';
    const consequence =
      other.via === userPod.via
        ? 'the kubelet would run only one of them, and could switch between them'
        : 'with one from a file and one by URL, the kubelet would run both, and they would conflict';
    const message = `${node} has two pods with the name ${userPod.key}: this and ${other.who}; ${condition}${consequence}`;
    return errorAt(locate(userPod.pod.tree, ['metadata', 'name']), message, 'use a different name or node');
  });
}

/** Reports pods of the user that have the name of a load-balancer pod, which the kubelet may then stop. */
export function checkBalancerNames(
  { name: node }: Pick<ClusterNode, 'name'>,
  balancers: readonly string[],
  pods: readonly DraftStaticPod[],
): readonly Diagnostic[] {
  return pods
    .filter(({ pod }) => pod.namespace === 'kube-system' && balancers.includes(pod.name))
    .map(({ pod, isStopped }) => {
      const message = `${node} has two pods with the name kube-system/${pod.name}: this and the one of spec.loadBalancer, which holds the address of the API`;
      const report = isStopped ? warningAt : errorAt;
      return report(locate(pod.tree, ['metadata', 'name']), message, 'use a different name or node');
    });
}
