import { allNodes, type Cluster, type ClusterNode } from '../config/cluster.ts';
import { BootstrapError } from '../util/errors.ts';
import { shellQuoted } from '../util/posix-quote.ts';
import { didYouMean } from '../util/text.ts';

/** The control-plane node or worker with this name. @throws BootstrapError `usage` with the most similar name */
export function nodeNamed(cluster: Cluster, name: string): ClusterNode {
  const nodes = allNodes(cluster);
  const node = nodes.find((each) => each.name === name);
  if (node) return node;
  const names = nodes.map((each) => each.name);
  throw new BootstrapError('usage', `node ${JSON.stringify(name)} does not exist`, {
    hint: didYouMean(name, names) ?? `nodes: ${names.join(', ')}`,
  });
}

/** The nodes selected with `--node`; default: all nodes, including workers. */
export function chosenNodes(cluster: Cluster, names: readonly string[] | undefined): ReadonlySet<string> {
  if (!names?.length) return new Set(allNodes(cluster).map((node) => node.name));
  return new Set(names.map((name) => nodeNamed(cluster, name).name));
}

/**
 * The chosen nodes that must be reachable: every control-plane node, and workers that were selected by name. Other unreachable
 * workers are skipped and reported at the end.
 */
export function neededNodes(
  cluster: Cluster,
  chosen: ReadonlySet<string>,
  names: readonly string[] | undefined,
): ReadonlySet<string> {
  if (names?.length) return chosen;
  return new Set(cluster.controlPlaneNodes.map(({ name }) => name).filter((name) => chosen.has(name)));
}

/**
 * The machines that a rollout checks: the chosen ones, and all control-plane nodes if one of them is chosen, because they depend
 * on each other.
 */
export function machinesFor(cluster: Cluster, chosen: ReadonlySet<string>): ReadonlySet<string> {
  const controlPlane = cluster.controlPlaneNodes.some(({ name }) => chosen.has(name)) ? cluster.controlPlaneNodes : [];
  const workers = cluster.workers.filter(({ name }) => chosen.has(name));
  return new Set([...controlPlane, ...workers].map(({ name }) => name));
}

/** ` --node cp1 --node cp2`, or nothing for all nodes. */
export const nodeOptions = (nodes: readonly string[] | undefined): string =>
  (nodes ?? []).map((node) => ` --node ${shellQuoted(node)}`).join('');
