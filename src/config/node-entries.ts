import { asList, asText, at, type Tree } from './tree.ts';

/** The roles of the entries in `spec.nodes`, for code that runs before the `Cluster` is built. */

/** `role: node` is an older name for `role: worker`. */
export function isWorker(node: Tree): boolean {
  return ['worker', 'node'].includes(asText(at(node, ['role'])) ?? '');
}

export function controlPlaneTrees(spec: Tree): readonly Tree[] {
  return asList(at(spec, ['nodes'])).filter((node) => !isWorker(node));
}
