import { suggest } from '../../util/advice.ts';
import type { Node, NodeTaint, Toleration } from './objects.ts';

/** The advice for a running cluster. It uses kubectl, because `apply` does not remove taints. */
export const NO_SCHEDULABLE_NODE = `No node runs ordinary pods, because all have taints. Add a worker with ${suggest('bootstrap nodes add w1=ADDRESS --role worker')}, or run \`kubectl taint nodes --all node-role.kubernetes.io/control-plane-\`.`;

/** Taints that Kubernetes or Cilium sets temporarily: while a node starts, is cordoned or has a problem. */
export const TEMPORARY_TAINT = /^node\.(?:(?:cloudprovider\.)?kubernetes|cilium)\.io\//;

/** The taint of a node until the cloud controller has initialized it. */
export const UNINITIALIZED = 'node.cloudprovider.kubernetes.io/uninitialized';

/** Whether a node with these taints accepts pods without tolerations. */
export const isSchedulable = (taints: readonly { readonly key?: string; readonly effect?: string }[]): boolean =>
  taints.every(({ key = '', effect }) => effect === 'PreferNoSchedule' || TEMPORARY_TAINT.test(key));

/** The rules of k8s.io/api, ToleratesTaint. */
export const tolerates = ({ key, effect, operator, value = '' }: Toleration, taint: NodeTaint): boolean =>
  (!key || key === taint.key) &&
  (!effect || effect === taint.effect) &&
  (operator === 'Exists' || value === (taint.value ?? ''));

/** Whether one of these Node objects accepts pods with these tolerations. */
export function hasSchedulableNode(nodes: readonly Node[], tolerations: readonly Toleration[] = []): boolean {
  const isTolerated = (taint: NodeTaint) => tolerations.some((each) => tolerates(each, taint));
  return nodes.some(({ spec }) => isSchedulable((spec?.taints ?? []).filter((taint) => !isTolerated(taint))));
}
