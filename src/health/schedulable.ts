import { type JsonMap, listAt, textAt } from '../util/json.ts';

export const NO_SCHEDULABLE_NODE =
  'No node runs ordinary pods, because all have taints. Add a worker with `bootstrap nodes add w1=ADDRESS --role worker`, or set `taints: []` for nodes in the cluster file and run `bootstrap apply`.';

/** Taints that Kubernetes sets temporarily: while a node starts, is cordoned or has a problem. */
const TEMPORARY = /^node\.(?:cloudprovider\.)?kubernetes\.io\//;

/** Whether a node with these taints accepts pods without tolerations. */
export const isSchedulable = (taints: readonly { readonly key: string; readonly effect: string }[]): boolean =>
  taints.every(({ key, effect }) => effect === 'PreferNoSchedule' || TEMPORARY.test(key));

/** @param nodes Node objects */
export const hasSchedulableNode = (nodes: readonly JsonMap[]): boolean =>
  nodes.some((node) =>
    isSchedulable(
      listAt(node, 'spec', 'taints').map((taint) => ({ key: textAt(taint, 'key'), effect: textAt(taint, 'effect') })),
    ),
  );
